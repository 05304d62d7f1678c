//! A puzzle for goal-guided search: a climb of 150 steps, each of which falls back to the bottom
//! with probability 1/4. A random attempt reaches the top about once in 10^18 tries.

use std::thread::sleep;
use std::time::Duration;

use chaosrun_sdk::{assert_unreachable, guide, publish, random};
use serde_json::json;

const TOP: i64 = 150;
/// The duration of one step.
const STEP: Duration = Duration::from_millis(5);

/// Climbs forever. The second argument selects how the height is reported.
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
