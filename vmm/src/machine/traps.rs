//! The connection between a machine and the [tracer](crate::trace) that its node lends it.

use super::{Machine, MachineStop};
use crate::engine::EngineError;
use crate::time::VirtTime;
use crate::trace::{CallFate, SyscallTracer};

impl Machine {
    /// Like [`Self::run_until`], but reports system calls and flushes to `tracer`.
    pub(crate) fn run_traced(
        &mut self,
        until: VirtTime,
        tracer: &mut Option<Box<SyscallTracer>>,
    ) -> Result<MachineStop, EngineError> {
        self.platform.tracer = tracer.take();
        let stop = self.run_until(until);
        *tracer = self.platform.tracer.take();
        stop
    }

    /// Reports a flush that is due, and lets time pass during a trap's stop. Returns whether the machine is
    /// still stopped at `until`.
    pub(super) fn waits_at_trap(&mut self, until: VirtTime) -> bool {
        let Some(tracer) = &mut self.platform.tracer else {
            return false;
        };
        let (state, disks) = (&mut self.platform.state, &self.platform.disks);
        loop {
            if let Some(end) = tracer.stopped_until() {
                state.clock.jump(end.min(until));
                if until <= end {
                    return true;
                }
                if tracer.end_stop() {
                    return false;
                }
            }
            let now = state.clock.now();
            if state.virtio.has_flush_due(now) {
                tracer.on_flush(now, || {
                    disks
                        .iter()
                        .map(|disk| disk.changed_pages().len() as u64)
                        .sum()
                });
            }
            if tracer.stopped_until().is_none() {
                return false;
            }
        }
    }

    /// Continues after a trap.
    pub(crate) fn release(&mut self, tracer: &mut SyscallTracer, fate: CallFate) {
        if let Some(vcpu) = tracer
            .release(self.now())
            .filter(|_| fate != CallFate::default())
        {
            self.engine
                .edit_registers(vcpu, &mut |regs, rip| tracer.divert(fate, regs, rip));
        }
    }
}
