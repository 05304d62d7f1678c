//! The guest's clocks. No other module of this crate reads the time.

use std::time::{Instant, SystemTime, UNIX_EPOCH};

use crate::protocol::Timestamp;

/// The monotonic clock and the wall clock.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    start: Instant,
}

impl Clock {
    /// Creates a clock whose monotonic time starts at zero.
    pub fn new() -> Clock {
        Clock { start: now() }
    }

    /// Returns the monotonic time in nanoseconds.
    pub fn steady(&self) -> u64 {
        now().duration_since(self.start).as_nanos() as u64
    }

    /// Reads both clocks.
    pub fn timestamp(&self) -> Timestamp {
        #[expect(
            clippy::disallowed_methods,
            reason = "this runs in the guest, where time is virtual"
        )]
        let wall = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        Timestamp {
            steady: self.steady(),
            wall: wall.as_nanos() as u64,
        }
    }
}

impl Default for Clock {
    fn default() -> Clock {
        Clock::new()
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "this runs in the guest, where time is virtual"
)]
fn now() -> Instant {
    Instant::now()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_monotonic_clock_does_not_go_back() {
        let clock = Clock::new();
        let times = [clock.timestamp(), clock.timestamp(), clock.timestamp()];
        assert!(times.is_sorted_by_key(|moment| moment.steady));
        assert!(times[0].wall > 0);
    }
}
