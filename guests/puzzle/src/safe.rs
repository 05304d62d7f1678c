//! A safe with twelve wheels of four digits, which jams at the first wrong one. It tells nobody how far it
//! is: only the code that is executed does. Chance opens it once in 4^12 times.

use std::hint::black_box;
use std::thread::sleep;
use std::time::Duration;

use chaosrun_sdk::{assert_unreachable, random};

/// How long it takes to turn a wheel.
const TURN: Duration = Duration::from_millis(100);

/// Has code of its own for each wheel.
macro_rules! wheels {
    ($($digit:literal)+) => {
        $(turn() == black_box($digit))&&+
    };
}

#[inline(never)]
fn turn() -> u64 {
    sleep(TURN);
    random::u64() % 4
}

/// Tries once.
pub fn play() {
    if wheels!(3 1 0 1 2 2 0 3 1 3 0 2) {
        assert_unreachable!("the safe is open");
    }
    loop {
        std::thread::park();
    }
}
