//! What the machine probes of runs and of replays have in common.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use chaosrun_vmm::machine::{MachineProbe, ProbedThread};

/// A probe that its owner can read while a world has it.
pub struct SharedProbe<P>(Arc<Mutex<P>>);

impl<P: MachineProbe + 'static> SharedProbe<P> {
    /// Wraps a probe.
    pub fn new(probe: P) -> Self {
        Self(Arc::new(Mutex::new(probe)))
    }

    /// The handle to attach to a machine.
    pub fn handle(&self) -> Option<Arc<Mutex<dyn MachineProbe>>> {
        Some(self.0.clone())
    }

    /// Locks the probe.
    pub fn get(&self) -> MutexGuard<'_, P> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A system call, or a return to user mode. The fields are those of [`ProbedThread`].
#[derive(Debug, Clone, Copy)]
pub struct ThreadTransition {
    /// Whether this is a system call.
    pub is_call: bool,
    /// The virtual time.
    pub at_ns: u64,
    /// The index of the vCPU.
    pub vcpu: usize,
    /// The thread's identity.
    pub thread: u64,
}

impl ThreadTransition {
    /// The transition that a probed thread is making.
    pub fn of(thread: &ProbedThread<'_>) -> Self {
        Self {
            is_call: thread.is_call,
            at_ns: thread.at_ns,
            vcpu: thread.vcpu as usize,
            thread: thread.identity.thread,
        }
    }
}
