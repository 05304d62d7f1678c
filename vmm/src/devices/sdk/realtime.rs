//! The guest's real-time clock, with nanosecond resolution.
//!
//! The RTC has whole seconds only, and a booting kernel assumes that the second has just begun. The
//! machine therefore also tracks the exact date, and guest init reads it through the SDK port: once
//! before it starts any program, and again whenever a fault moves the clock.

use serde::{Deserialize, Serialize};

use crate::time::VirtTime;

/// A machine's date in nanoseconds since 1970, UTC. It saturates at the limits of `i64`, the years
/// 1678 and 2261.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RealtimeClock {
    /// The date at power-on, without faults.
    start_ns: i64,
    /// The total offset that clock faults have applied.
    offset_ns: i64,
}

impl RealtimeClock {
    /// A clock that reads `start_ns + moved_ns` at power-on, where `moved_ns` is the offset from
    /// clock faults.
    pub fn new(start_ns: i64, moved_ns: i64) -> Self {
        Self {
            start_ns,
            offset_ns: moved_ns,
        }
    }

    /// The date at machine time `now`.
    pub fn at(&self, now: VirtTime) -> i64 {
        let passed = i64::try_from(now.0).unwrap_or(i64::MAX);
        let moved = self.start_ns.saturating_add(self.offset_ns);
        moved.saturating_add(passed)
    }

    /// The total offset from clock faults, in nanoseconds.
    pub fn offset_ns(&self) -> i64 {
        self.offset_ns
    }

    /// Sets the total offset from clock faults. Returns the resulting step in nanoseconds.
    pub fn set_offset(&mut self, moved_ns: i64) -> i64 {
        let by = moved_ns.saturating_sub(self.offset_ns);
        self.offset_ns = moved_ns;
        by
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offset_changes_step_the_clock() {
        let mut clock = RealtimeClock::new(1_000, 0);
        assert_eq!(clock.at(VirtTime(7)), 1_007);
        assert_eq!(clock.set_offset(-2_000), -2_000);
        assert_eq!(clock.at(VirtTime(7)), -993);
        assert_eq!(clock.set_offset(5), 2_005);
        assert_eq!((clock.at(VirtTime(7)), clock.offset_ns()), (1_012, 5));
    }

    #[test]
    fn extreme_values_saturate() {
        let mut clock = RealtimeClock::new(i64::MAX, 1);
        assert_eq!(clock.at(VirtTime(u64::MAX)), i64::MAX);
        clock.set_offset(i64::MIN);
        assert_eq!(clock.at(VirtTime(0)), -1);
        assert_eq!(clock.set_offset(i64::MAX), i64::MAX);
    }
}
