//! A climb of 150 steps, of which each fourth ends at the bottom. Whoever climbs by chance comes to the top
//! once in 10^18 times.

use std::thread::sleep;
use std::time::Duration;

use chaosrun_sdk::{assert_unreachable, guide, publish, random};
use serde_json::json;

const TOP: i64 = 150;
/// How long a step takes.
const STEP: Duration = Duration::from_millis(5);

/// Climbs for ever.
pub fn play() {
    let how = std::env::args().nth(2).unwrap_or_default();
    let mut height = 0;
    loop {
        sleep(STEP);
        height = if random::u64().is_multiple_of(4) {
            0
        } else {
            height + 1
        };
        match how.as_str() {
            "guided" => guide::maximize("height", height),
            "logged" => println!("at {height} m"),
            _ => publish("height", height),
        }
        if height == TOP {
            assert_unreachable!("the top is reached", &json!({ "height": TOP }));
            height = 0;
        }
    }
}
