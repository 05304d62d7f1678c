//! The guest's clocks. No other module of this crate reads the time.

use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// The monotonic and real-time clocks. Monotonic time is measured from the creation of this value.
#[derive(Clone, Copy, Debug)]
pub struct GuestClock {
    start: Instant,
}

impl GuestClock {
    /// Creates a clock whose monotonic time starts at zero.
    pub fn new() -> Self {
        Self { start: now() }
    }

    /// CLOCK_MONOTONIC in microseconds since this clock was created.
    pub fn monotonic_us(&self) -> u64 {
        now().duration_since(self.start).as_micros() as u64
    }

    /// The offset of CLOCK_REALTIME from the monotonic time, in microseconds.
    pub fn wall_ahead_us(&self) -> i64 {
        date_ns() / 1_000 - self.monotonic_us() as i64
    }

    /// Sleeps until the monotonic time is the next multiple of `period_us`, and returns the
    /// oversleep in microseconds.
    pub fn sleep_to_multiple(&self, period_us: u64) -> u64 {
        let before = self.monotonic_us();
        let wanted = (before / period_us + 1) * period_us;
        thread::sleep(Duration::from_micros(wanted - before));
        self.monotonic_us().saturating_sub(wanted)
    }
}

/// CLOCK_REALTIME in nanoseconds since 1970.
pub fn date_ns() -> i64 {
    #[expect(
        clippy::disallowed_methods,
        reason = "this runs in the guest, where time is virtual"
    )]
    let wall = SystemTime::now().duration_since(UNIX_EPOCH);
    wall.unwrap_or_default().as_nanos() as i64
}

#[expect(
    clippy::disallowed_methods,
    reason = "this runs in the guest, where time is virtual"
)]
fn now() -> Instant {
    Instant::now()
}
