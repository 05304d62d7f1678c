//! Searches for the points at which threads enter and leave the kernel.

use std::ops::Range;
use std::sync::Arc;

use chaosrun_vmm::CpuState;
use chaosrun_vmm::machine::{MachineProbe, ProbedSlice, ProbedThread};

use super::ReplayTimeline;
use super::observe::COARSE_INSTRUCTIONS;
use crate::run::RunError;
use crate::run::probes::ThreadTransition;

/// Whether a vCPU is at privilege level 3.
pub fn in_user_mode(cpu: &CpuState) -> bool {
    cpu.segments[1].selector & 3 == 3
}

struct TransitionProbe<F> {
    is_wanted: Arc<F>,
    keeps_first: bool,
    found: Option<ThreadTransition>,
}

impl<F: Fn(&ProbedThread<'_>) -> bool + Send + Sync> MachineProbe for TransitionProbe<F> {
    fn on_transition(&mut self, thread: &mut ProbedThread<'_>) {
        if !(self.keeps_first && self.found.is_some()) && (self.is_wanted)(thread) {
            self.found = Some(ThreadTransition::of(thread));
        }
    }
}

/// Finds the first slice in which a vCPU leaves user mode.
struct KernelEntryProbe {
    vcpu: usize,
    max_instructions: u64,
    has_left: bool,
    found: Option<Range<u64>>,
}

impl MachineProbe for KernelEntryProbe {
    fn max_instructions(&self) -> u64 {
        if self.found.is_some() {
            u64::MAX
        } else {
            self.max_instructions
        }
    }

    fn on_transition(&mut self, thread: &mut ProbedThread<'_>) {
        self.has_left |= thread.vcpu as usize == self.vcpu;
    }

    fn on_slice(&mut self, slice: &ProbedSlice<'_>) {
        let is_in_kernel = || {
            slice
                .machine
                .cpu_states()
                .is_ok_and(|cpus| !in_user_mode(&cpus[self.vcpu]))
        };
        if self.found.is_none() && (self.has_left || is_in_kernel()) {
            self.found = Some(slice.span_ns.clone());
        }
    }
}

impl ReplayTimeline<'_> {
    /// Finds the nearest wanted transition between the current time and `limit`, within the node's boot.
    pub fn find_transition(
        &mut self,
        node: usize,
        limit: u64,
        is_wanted: impl Fn(&ProbedThread<'_>) -> bool + Send + Sync + 'static,
    ) -> Result<Option<ThreadTransition>, RunError> {
        let (boot, is_wanted, forward) = (
            self.boot_span(node),
            Arc::new(is_wanted),
            limit > self.now_ns(),
        );
        self.search(limit.max(boot.start).min(boot.end), |timeline, span| {
            let is_wanted = Arc::clone(&is_wanted);
            let probe = TransitionProbe {
                is_wanted,
                keeps_first: forward,
                found: None,
            };
            let probe = timeline.observe(node, span, probe, &mut |probe| {
                forward && probe.found.is_some()
            })?;
            Ok(probe.get().found)
        })
    }

    /// The last time before a vCPU, which is in user mode, next enters the kernel.
    pub fn find_kernel_entry(&mut self, node: usize, vcpu: usize) -> Result<Option<u64>, RunError> {
        self.search(self.boot_span(node).end, |timeline, mut span| {
            for max_instructions in [COARSE_INSTRUCTIONS, 1] {
                let probe = KernelEntryProbe {
                    vcpu,
                    max_instructions,
                    has_left: false,
                    found: None,
                };
                let probe =
                    timeline.observe(node, span, probe, &mut |probe| probe.found.is_some())?;
                let Some(found) = probe.get().found.take() else {
                    return Ok(None);
                };
                span = found.start..found.end + 1;
            }
            Ok(Some(span.start))
        })
    }
}
