//! A machine's virtual clock: retired instructions at a configured rate, plus skipped idle time.
//!
//! All arithmetic is on integers, so both conversions are exact and the same on every host. The
//! time since the last idle jump is `floor(retired * 1000 / rate)` nanoseconds, and the instruction
//! count until a given time is the matching ceiling.

use serde::{Deserialize, Serialize};

use crate::invariant::invariant;
use crate::time::VirtTime;
use crate::validate::{SPEEDUP_MAX, TIME_MAX, Validity, require, require_counters};

/// Nanoseconds per microsecond. Rates are in instructions per microsecond.
const NANOS_PER_MICRO: u128 = 1000;

/// The virtual clock of one machine, shared by its vCPUs, which run one at a time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineClock {
    /// Instructions per microsecond.
    rate: u64,
    /// Instructions that all vCPUs together have retired.
    retired: u64,
    /// The time and the instruction count at the last idle jump or rate change.
    base: VirtTime,
    base_retired: u64,
}

impl MachineClock {
    /// A clock at power-on that runs at `rate` instructions per microsecond; zero counts as one.
    pub fn new(rate: u64) -> Self {
        Self {
            rate: rate.max(1),
            retired: 0,
            base: VirtTime(0),
            base_retired: 0,
        }
    }

    /// Instructions retired by all vCPUs since power-on.
    pub fn retired(&self) -> u64 {
        self.retired
    }

    /// The current machine time.
    pub fn now(&self) -> VirtTime {
        self.at(self.retired)
    }

    /// The time at which the instruction count reaches `retired`, assuming no idling until then. A
    /// count before the last idle jump gives the time of that jump.
    pub fn at(&self, retired: u64) -> VirtTime {
        let run = retired.saturating_sub(self.base_retired);
        // Fast path for the default rate, which avoids a 128-bit division.
        if u128::from(self.rate) == NANOS_PER_MICRO {
            return self.base.after(run);
        }
        let nanos = u128::from(run) * NANOS_PER_MICRO / u128::from(self.rate);
        self.base.after(u64::try_from(nanos).unwrap_or(u64::MAX))
    }

    /// The smallest number of further instructions that reaches `time`; zero if it has passed.
    /// Saturates at `u64::MAX`, meaning never.
    pub fn instructions_until(&self, time: VirtTime) -> u64 {
        let nanos = u128::from(time.0.saturating_sub(self.base.0));
        let needed = (nanos * u128::from(self.rate)).div_ceil(NANOS_PER_MICRO);
        invariant!(
            self.base_retired <= self.retired,
            "the last idle jump is in the future"
        );
        let run = u128::from(self.retired - self.base_retired);
        u64::try_from(needed.saturating_sub(run)).unwrap_or(u64::MAX)
    }

    /// Changes the rate; zero counts as one. Any fraction of a nanosecond is discarded.
    pub fn set_rate(&mut self, rate: u64) {
        self.base = self.now();
        self.base_retired = self.retired;
        self.rate = rate.max(1);
    }

    /// Counts `instructions` as retired.
    pub fn advance(&mut self, instructions: u64) {
        self.retired = self.retired.saturating_add(instructions);
    }

    /// Skips ahead to `time` while all vCPUs are idle. Does nothing if `time` has passed.
    pub fn jump(&mut self, time: VirtTime) {
        if time > self.now() {
            self.base = time;
            self.base_retired = self.retired;
        }
    }

    pub(super) fn validate(&self, configured_rate: u64) -> Validity {
        let fastest = configured_rate.max(1).saturating_mul(SPEEDUP_MAX);
        require(
            (1..=fastest).contains(&self.rate),
            "a machine's rate is out of range",
        )?;
        require(
            self.base_retired <= self.retired && self.now() <= TIME_MAX,
            "a machine's time is out of range",
        )?;
        require_counters(&[self.retired])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_instruction_is_one_nanosecond_at_the_default_rate() {
        let mut clock = MachineClock::new(1000);
        clock.advance(12_345);
        assert_eq!(clock.now(), VirtTime(12_345));
    }

    #[test]
    fn budget_is_the_least_count_that_reaches_the_moment() {
        for rate in [1, 3, 7, 999, 1000, 1001, 4096, 3_000_000] {
            for start in [0u64, 1, 17, 1000, 123_457] {
                let mut clock = MachineClock::new(rate);
                clock.advance(start);
                for ahead in [0u64, 1, 2, 999, 1000, 1001, 123_456_789] {
                    let time = clock.now().after(ahead);
                    let budget = clock.instructions_until(time);
                    assert!(
                        clock.at(start + budget) >= time,
                        "rate {rate} ahead {ahead}"
                    );
                    assert!(
                        budget == 0 || clock.at(start + budget - 1) < time,
                        "rate {rate} start {start} ahead {ahead}: {budget} is not the least"
                    );
                }
            }
        }
    }

    #[test]
    fn another_rate_counts_from_the_moment_of_the_change() {
        let mut clock = MachineClock::new(1000);
        clock.advance(5000);
        clock.set_rate(100);
        assert_eq!(clock.now(), VirtTime(5000));
        clock.advance(100);
        assert_eq!(clock.now(), VirtTime(6000));
        clock.set_rate(0);
        assert_eq!(clock.instructions_until(VirtTime(8000)), 2);
    }

    #[test]
    fn idle_jump_lands_on_the_deadline_and_counts_on_from_there() {
        let mut clock = MachineClock::new(300);
        clock.advance(1000);
        clock.jump(VirtTime(1_000_000));
        assert_eq!(clock.now(), VirtTime(1_000_000));
        assert_eq!(clock.instructions_until(VirtTime(1_000_010)), 3);
        clock.advance(3);
        assert_eq!(clock.now(), VirtTime(1_000_010));
        assert_eq!(clock.retired(), 1003);
    }

    #[test]
    fn jumping_in_two_steps_equals_jumping_once() {
        let mut once = MachineClock::new(700);
        once.advance(999);
        let mut twice = once.clone();
        once.jump(VirtTime(5_000_001));
        twice.jump(VirtTime(4_000_000));
        twice.jump(VirtTime(5_000_001));
        assert_eq!(once, twice);
    }

    #[test]
    fn jump_into_the_past_changes_nothing() {
        let mut clock = MachineClock::new(1000);
        clock.advance(50);
        let before = clock.clone();
        clock.jump(VirtTime(49));
        assert_eq!(clock, before);
    }

    #[test]
    fn end_of_time_saturates() {
        let mut clock = MachineClock::new(u64::MAX);
        assert_eq!(clock.instructions_until(VirtTime(u64::MAX)), u64::MAX);
        clock.jump(VirtTime(u64::MAX));
        clock.advance(u64::MAX);
        clock.advance(1);
        assert_eq!(clock.now(), VirtTime(u64::MAX));
    }
}
