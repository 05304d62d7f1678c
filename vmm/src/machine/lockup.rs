//! Whether the vCPUs let interrupts in.
//!
//! A vCPU that loops with interrupts off looks busy, and would for ever. So all vCPUs are looked at every
//! [`LOCKUP_CHECK_INTERVAL_NS`]: one that executes with interrupts off is watched, which means that it stops as soon as
//! it would take an interrupt; if it has not by the next look, that is reported. The looks are at multiples
//! of that time on the machine's clock, so that it makes no difference where a run is cut.

use serde::{Deserialize, Serialize};

use crate::time::VirtTime;

/// The distance of two looks in nanoseconds of the machine's time. A vCPU has to execute with
/// interrupts off for at least so long, and at most twice, before that is reported: a multiple of what
/// a kernel in good health needs, even one that starts or that prints with interrupts off.
pub const LOCKUP_CHECK_INTERVAL_NS: u64 = 1_000_000_000;

/// Which vCPUs ignore interrupts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockupWatchdog {
    /// When the next look is due.
    next: VirtTime,
    /// The vCPUs that have not taken an interrupt since the last look, and could not.
    watched: u32,
    /// The vCPUs of which that was reported.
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
    /// When the next look is due.
    pub(super) fn next(&self) -> VirtTime {
        self.next
    }

    /// A look at `now`, at which the vCPUs in `deaf` execute and would not take an interrupt. Returns
    /// those that are to be reported.
    pub(super) fn check(&mut self, now: VirtTime, masked: u32) -> u32 {
        self.schedule(now);
        let lost = masked & self.watched & !self.reported;
        self.reported |= lost;
        self.watched = masked;
        lost
    }

    /// Whether `vcpu` has to stop as soon as it would take an interrupt.
    pub(super) fn is_watched(&self, vcpu: u32) -> bool {
        self.watched >> vcpu & 1 != 0
    }

    /// `vcpu` would take an interrupt. Returns whether it was reported that it would not.
    pub(super) fn clear(&mut self, vcpu: u32) -> bool {
        let reported = self.reported >> vcpu & 1 != 0;
        self.watched &= !(1 << vcpu);
        self.reported &= !(1 << vcpu);
        reported
    }

    /// Time passed up to `now` in which nothing was executed: patience begins anew.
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
        let mut attention = LockupWatchdog::default();
        let at = |looks: u64| VirtTime(looks * LOCKUP_CHECK_INTERVAL_NS);
        assert_eq!(attention.check(at(1), 0b011), 0);
        assert!(!attention.clear(0), "nothing was reported");
        assert_eq!(attention.check(at(2), 0b111), 0b010);
        assert_eq!(
            attention.check(at(3), 0b110),
            0b100,
            "what was reported is not reported again"
        );
        assert!(attention.is_watched(1) && !attention.is_watched(0));
        assert!(attention.clear(1));
        assert_eq!(attention.next(), at(4));
    }

    #[test]
    fn a_pause_is_not_a_lockup() {
        let mut attention = LockupWatchdog::default();
        attention.check(VirtTime(LOCKUP_CHECK_INTERVAL_NS), 1);
        attention.restart_after_pause(VirtTime(9 * LOCKUP_CHECK_INTERVAL_NS + 5));
        assert_eq!(attention.next(), VirtTime(10 * LOCKUP_CHECK_INTERVAL_NS));
        assert_eq!(attention.check(attention.next(), 1), 0);
        assert_eq!(attention.check(attention.next(), 1), 1);
    }
}
