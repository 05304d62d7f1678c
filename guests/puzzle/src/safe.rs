//! A puzzle for coverage-guided search: a safe with twelve wheels of four digits each, which jams
//! at the first wrong digit. It publishes nothing, so only code coverage shows progress. A random
//! attempt opens it once in 4^12 tries.

use std::hint::black_box;
use std::thread::sleep;
use std::time::Duration;

use chaosrun_sdk::{assert_unreachable, random};

/// The time to turn one wheel.
const TURN: Duration = Duration::from_millis(100);

/// Expands to a separate branch for each wheel, so that each has its own coverage edge.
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

/// Makes one attempt and then blocks forever.
pub fn play() {
    if wheels!(3 1 0 1 2 2 0 3 1 3 0 2) {
        assert_unreachable!("the safe is open");
    }
    loop {
        std::thread::park();
    }
}
