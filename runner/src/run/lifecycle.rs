//! What is known of the nodes from their machines and consoles: how often they started, how they ended,
//! and whether they still listen.

use crate::property::no_panic::KERNEL_PANIC;

/// Nanoseconds from a node's reset by itself to its next start: what a machine without much firmware
/// takes, so that one that resets at once does not do so without end in no time.
const REBOOT_NS: u64 = 100_000_000;

/// One node.
#[derive(Debug, Clone, Default)]
pub(super) struct LifecycleTracker {
    /// How often it was started.
    pub boots: u64,
    /// How often a fault killed it.
    pub crashes: u64,
    /// How its machine ended by itself, unless it was started again since.
    pub ending: Option<String>,
    /// Whether its console showed a panic of the kernel since it was started.
    panicked: bool,
    /// The processors that ignore interrupts.
    locked_up_vcpus: u32,
    /// When it starts again after a reset by itself.
    reboot_at: Option<u64>,
}

impl LifecycleTracker {
    /// It was switched on. Returns whether that is the first time.
    pub fn on_start(&mut self) -> bool {
        *self = Self {
            boots: self.boots + 1,
            crashes: self.crashes,
            ..Self::default()
        };
        self.boots == 1
    }

    /// Its console showed a line.
    pub fn on_console_line(&mut self, line: &str) {
        self.panicked |= line.contains(KERNEL_PANIC);
    }

    /// Whether its kernel said that it panicked.
    pub fn panicked(&self) -> bool {
        self.panicked
    }

    /// It reset itself at `now`.
    pub fn on_reset(&mut self, now: u64) {
        debug_assert!(!self.panicked, "a node whose kernel panicked stays down");
        self.reboot_at = Some(now.saturating_add(REBOOT_NS));
    }

    /// When it starts again by itself.
    pub fn reboot_at(&self) -> Option<u64> {
        self.reboot_at
    }

    /// Whether it has to start again by itself now, which is told once.
    pub fn take_due_reboot(&mut self, now: u64) -> bool {
        self.reboot_at.take_if(|time| *time <= now).is_some()
    }

    /// A processor ignores interrupts.
    pub fn on_lockup(&mut self, vcpu: u32) {
        debug_assert!(vcpu < u32::BITS, "vCPU {vcpu}");
        self.locked_up_vcpus |= 1 << vcpu;
    }

    /// A processor takes interrupts again. Returns whether all do now.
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
        let due = node.reboot_at().expect("it is to start again");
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
