//! Tracking of each node's lifecycle: boots, crashes, kernel panics, lockups and reboots after a
//! guest reset.

use crate::property::no_panic::KERNEL_PANIC;

/// The delay between a guest's reset and its next boot, which is typical of a machine with minimal
/// firmware. It keeps a guest that resets at once from looping without virtual time passing.
const REBOOT_NS: u64 = 100_000_000;

/// The lifecycle state of one node.
#[derive(Debug, Clone, Default)]
pub(crate) struct LifecycleTracker {
    /// How often the node has booted.
    pub boots: u64,
    /// How often a fault has killed the node.
    pub crashes: u64,
    /// How the machine stopped by itself, unless it has been restarted since.
    pub ending: Option<String>,
    /// Whether the console has shown a kernel panic during this boot.
    panicked: bool,
    /// A bit mask of the vCPUs that are spinning with interrupts disabled.
    locked_up_vcpus: u32,
    /// When the node reboots after a guest reset.
    reboot_at: Option<u64>,
}

impl LifecycleTracker {
    /// Records a power-on. Returns whether it is the first.
    pub fn on_start(&mut self) -> bool {
        *self = Self {
            boots: self.boots + 1,
            crashes: self.crashes,
            ..Self::default()
        };
        self.boots == 1
    }

    /// Checks a console line for a kernel panic.
    pub fn on_console_line(&mut self, line: &str) {
        self.panicked |= line.contains(KERNEL_PANIC);
    }

    /// Whether the kernel has panicked during this boot.
    pub fn panicked(&self) -> bool {
        self.panicked
    }

    /// Schedules the reboot after a guest reset at `now`.
    pub fn on_reset(&mut self, now: u64) {
        debug_assert!(!self.panicked, "a node whose kernel panicked stays down");
        self.reboot_at = Some(now.saturating_add(REBOOT_NS));
    }

    /// The time of the pending reboot, if any.
    pub fn reboot_at(&self) -> Option<u64> {
        self.reboot_at
    }

    /// Returns `true` once when the pending reboot is due.
    pub fn take_due_reboot(&mut self, now: u64) -> bool {
        self.reboot_at.take_if(|time| *time <= now).is_some()
    }

    /// Records that a vCPU is spinning with interrupts disabled.
    pub fn on_lockup(&mut self, vcpu: u32) {
        debug_assert!(vcpu < u32::BITS, "vCPU {vcpu}");
        self.locked_up_vcpus |= 1 << vcpu;
    }

    /// Records that a vCPU takes interrupts again. Returns whether all vCPUs now do.
    pub fn on_lockup_end(&mut self, vcpu: u32) -> bool {
        self.locked_up_vcpus &= !(1 << vcpu);
        self.locked_up_vcpus == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_boot_resets_all_but_the_counters() {
        let mut node = LifecycleTracker::default();
        assert!(node.on_start());
        node.crashes = 3;
        node.on_reset(5);
        node.on_console_line("[    1.000000] Kernel panic - not syncing: fatal");
        node.ending = Some("reset".to_owned());
        assert!(node.panicked());
        assert!(!node.on_start());
        assert!(!node.panicked() && node.ending.is_none() && node.reboot_at().is_none());
        assert_eq!((node.boots, node.crashes), (2, 3));
    }

    #[test]
    fn a_reboot_comes_once_and_not_too_soon() {
        let mut node = LifecycleTracker::default();
        node.on_reset(7);
        let due = node.reboot_at().expect("a reboot is pending");
        assert!(!node.take_due_reboot(due - 1));
        assert!(node.take_due_reboot(due));
        assert!(!node.take_due_reboot(due));
    }

    #[test]
    fn a_lockup_ends_when_all_vcpus_take_interrupts() {
        let mut node = LifecycleTracker::default();
        node.on_lockup(0);
        node.on_lockup(2);
        assert!(!node.on_lockup_end(0));
        assert!(node.on_lockup_end(2));
    }
}
