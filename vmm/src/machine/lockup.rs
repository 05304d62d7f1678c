//! The hard-lockup watchdog: detects a vCPU that spins with interrupts disabled.
//!
//! All vCPUs are checked every [`LOCKUP_CHECK_INTERVAL_NS`]. One that is running with interrupts
//! disabled becomes *watched*: it exits as soon as it enables them. If it is still watched at the
//! next check, a lockup is reported. Checks happen at fixed multiples of the interval on the
//! machine's clock, so they do not depend on how a run is split into steps.

use serde::{Deserialize, Serialize};

use crate::time::VirtTime;

/// The interval between lockup checks, in nanoseconds of machine time. A lockup is reported after
/// one to two intervals, several times longer than a healthy kernel disables interrupts, even while
/// booting or printing.
pub const LOCKUP_CHECK_INTERVAL_NS: u64 = 1_000_000_000;

/// The state of the hard-lockup watchdog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockupWatchdog {
    /// The time of the next check.
    next: VirtTime,
    /// Bitmask of the vCPUs that have had interrupts disabled since the last check.
    watched: u32,
    /// Bitmask of the vCPUs that were reported as locked up.
    reported: u32,
}

impl Default for LockupWatchdog {
    fn default() -> Self {
        Self {
            next: VirtTime(LOCKUP_CHECK_INTERVAL_NS),
            watched: 0,
            reported: 0,
        }
    }
}

impl LockupWatchdog {
    /// The time of the next check.
    pub(super) fn next(&self) -> VirtTime {
        self.next
    }

    /// Performs the check at `now`. `masked` is the bitmask of running vCPUs with interrupts
    /// disabled. Returns the vCPUs to report.
    pub(super) fn check(&mut self, now: VirtTime, masked: u32) -> u32 {
        self.schedule(now);
        let lost = masked & self.watched & !self.reported;
        self.reported |= lost;
        self.watched = masked;
        lost
    }

    /// Whether `vcpu` must exit as soon as it enables interrupts.
    pub(super) fn is_watched(&self, vcpu: u32) -> bool {
        self.watched >> vcpu & 1 != 0
    }

    /// Records that `vcpu` is interruptible. Returns whether it had been reported as locked up.
    pub(super) fn clear(&mut self, vcpu: u32) -> bool {
        let reported = self.reported >> vcpu & 1 != 0;
        self.watched &= !(1 << vcpu);
        self.reported &= !(1 << vcpu);
        reported
    }

    /// Restarts the measurement after a pause that ended at `now`.
    pub(super) fn restart_after_pause(&mut self, now: VirtTime) {
        self.schedule(now);
        self.watched &= self.reported;
    }

    fn schedule(&mut self, now: VirtTime) {
        self.next = VirtTime(
            (now.0 / LOCKUP_CHECK_INTERVAL_NS + 1).saturating_mul(LOCKUP_CHECK_INTERVAL_NS),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_checks_report_a_lockup_and_one_interrupt_clears_it() {
        let mut watchdog = LockupWatchdog::default();
        let at = |checks: u64| VirtTime(checks * LOCKUP_CHECK_INTERVAL_NS);
        assert_eq!(watchdog.check(at(1), 0b011), 0);
        assert!(!watchdog.clear(0), "nothing was reported");
        assert_eq!(watchdog.check(at(2), 0b111), 0b010);
        assert_eq!(
            watchdog.check(at(3), 0b110),
            0b100,
            "a lockup is reported only once"
        );
        assert!(watchdog.is_watched(1) && !watchdog.is_watched(0));
        assert!(watchdog.clear(1));
        assert_eq!(watchdog.next(), at(4));
    }

    #[test]
    fn a_pause_is_not_a_lockup() {
        let mut watchdog = LockupWatchdog::default();
        watchdog.check(VirtTime(LOCKUP_CHECK_INTERVAL_NS), 1);
        watchdog.restart_after_pause(VirtTime(9 * LOCKUP_CHECK_INTERVAL_NS + 5));
        assert_eq!(watchdog.next(), VirtTime(10 * LOCKUP_CHECK_INTERVAL_NS));
        assert_eq!(watchdog.check(watchdog.next(), 1), 0);
        assert_eq!(watchdog.check(watchdog.next(), 1), 1);
    }
}
