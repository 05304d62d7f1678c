//! The extension point for exact preemption: stopping a guest that does not exit at a chosen
//! instruction. Not implemented.
//!
//! An implementation would, like rr, program a retired-branch counter to overflow shortly before
//! the target and single-step the rest. `chaosrun doctor` probes for both. Without it, the watchdog
//! stops such a guest, and the run is reported as nondeterministic.

/// A mechanism that stops a guest at an exact instruction.
pub(super) trait ExactPreemption: Send {
    /// Arms an interrupt after `units` more progress. Returns whether that is supported.
    fn arm(&mut self, units: u64) -> bool;

    /// Whether the guest, just interrupted, is at the target.
    fn arrived(&mut self) -> bool;
}

/// The only production implementation, which never preempts.
pub(super) struct NoPreemption;

impl ExactPreemption for NoPreemption {
    fn arm(&mut self, _units: u64) -> bool {
        false
    }

    fn arrived(&mut self) -> bool {
        false
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Treats any interruption as reaching the target.
    pub(in crate::engine::kvm) struct PreemptAnywhere {
        armed: bool,
    }

    impl PreemptAnywhere {
        pub(in crate::engine::kvm) fn new() -> Self {
            Self { armed: false }
        }
    }

    impl ExactPreemption for PreemptAnywhere {
        fn arm(&mut self, units: u64) -> bool {
            self.armed = units < u64::MAX / 2;
            self.armed
        }

        fn arrived(&mut self) -> bool {
            self.armed
        }
    }
}
