//! The connection between a machine and the [tracer](crate::trace) that its node lends it.

use chaosrun_x86::CpuExit;

use super::{Machine, MachineStop};
use crate::disk::VirtualDisk;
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

    /// Runs a vCPU with the tracer's edges watched, and halts it if it has returned to a held thread.
    pub(super) fn run_vcpu(&mut self, vcpu: u32, budget: u64) -> Result<CpuExit, EngineError> {
        let edges = self
            .platform
            .tracer
            .as_ref()
            .map(|tracer| tracer.watched_edges());
        self.engine.watch_edges(&edges.unwrap_or_default());
        let exit = self
            .engine
            .run(vcpu, &mut self.ram, &mut self.platform, budget)?;
        if self
            .platform
            .tracer
            .as_mut()
            .is_some_and(|tracer| tracer.edges.take_halt())
        {
            self.engine.halt(vcpu);
        }
        Ok(exit)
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
            match tracer.hold_at_edge(fate.hold_ns) {
                true => self.engine.halt(vcpu),
                false => self
                    .engine
                    .edit_registers(vcpu, &mut |regs, rip| tracer.divert(fate, regs, rip)),
            }
            if fate.drops_pages && tracer.fails_writes() {
                self.platform
                    .disks
                    .iter_mut()
                    .for_each(VirtualDisk::begin_failing_sync);
            }
        }
    }
}
