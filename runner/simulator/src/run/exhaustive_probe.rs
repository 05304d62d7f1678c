//! What an exhaustive search observes of a node's calls, in addition to the tracer's events.

use std::collections::BTreeMap;

use chaosrun_vmm::machine::{MachineProbe, ProbedThread};
use chaosrun_vmm::trace::CallKind;

use super::outside_changes::{OutsideChangeProbe, RAX};

/// Identifies a read on one node by the time and site of its `CallEvent`.
pub(super) type ReadId = (u64, u32);

#[derive(Default)]
pub(super) struct ExhaustiveProbe {
    pub outside: OutsideChangeProbe,
    /// The reads that have returned, each with whether it was at the end of its file.
    pub finished_reads: Vec<(ReadId, bool)>,
    /// The reads in progress by thread, each with its return address.
    reads: BTreeMap<u64, (ReadId, u64)>,
}

impl MachineProbe for ExhaustiveProbe {
    fn describes_calls(&self) -> bool {
        true
    }

    fn on_transition(&mut self, thread: &mut ProbedThread<'_>) {
        self.outside.on_transition(thread);
        if let Some((read, rip)) = self.reads.remove(&thread.identity.thread) {
            // A signal handler also starts with 0 in RAX.
            let is_at_end = !thread.is_call && thread.rip == rip && thread.regs[RAX] == 0;
            self.finished_reads.push((read, is_at_end));
        }
        if let Some(call) = &thread.identity.call
            && call.kind == CallKind::Read
        {
            let read = (thread.at_ns, call.site);
            self.reads
                .insert(thread.identity.thread, (read, thread.rip));
        }
    }
}
