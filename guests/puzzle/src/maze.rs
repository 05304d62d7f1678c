//! A puzzle for state-guided search: a row of 24 rooms with three doors each. One door leads to the
//! next room and the others back to the first, so a random attempt reaches the end once in 3^24
//! tries.

use std::thread::sleep;
use std::time::Duration;

use chaosrun_sdk::{assert_unreachable, publish, random};
use serde_json::json;

const ROOMS: u64 = 24;
/// The time to pass through one door.
const STEP: Duration = Duration::from_millis(20);

/// Walks through the rooms forever.
pub fn play() {
    let mut room = 0;
    loop {
        sleep(STEP);
        let right = room * 7 % 3;
        room = if random::u64() % 3 == right {
            room + 1
        } else {
            0
        };
        // The search distinguishes states by this value.
        publish("room", room);
        if room == ROOMS {
            assert_unreachable!("the last room is reached", &json!({ "rooms": ROOMS }));
            room = 0;
        }
    }
}
