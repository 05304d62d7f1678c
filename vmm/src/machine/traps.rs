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

    /// Runs a vCPU with the tracer's edges and stores watched. Halts it if it has returned to a held thread.
    pub(super) fn run_vcpu(&mut self, vcpu: u32, mut budget: u64) -> Result<CpuExit, EngineError> {
        let probe = self.platform.probe.as_ref();
        let wants_stores = probe.is_some_and(|probe| probe.watches_stores());
        let tracer = self.platform.tracer.as_mut();
        self.engine.watch_edges(
            &tracer
                .as_ref()
                .map(|it| it.watched_edges())
                .unwrap_or_default(),
        );
        if let Some(tracer) = tracer {
            let ranges = tracer.guarded_ranges(wants_stores);
            if tracer.stores.take_step(vcpu) {
                budget = 1;
            } else if !ranges.is_empty() {
                self.engine.guard_stores(vcpu, ranges);
            }
        }
        let exit = self
            .engine
            .run(vcpu, &mut self.ram, &mut self.platform, budget)?;
        if let Some(tracer) = &mut self.platform.tracer {
            if tracer.edges.take_halt() {
                self.engine.halt(vcpu);
            }
            if tracer.has_replacement() {
                self.engine
                    .edit_registers(vcpu, &mut |regs, _| tracer.load_replacement(regs));
            }
        }
        Ok(exit)
    }

    /// Reports a flush that is due, and lets time pass during a trap's stop. Returns whether the machine is
    /// still stopped at `until`.
    pub(super) fn waits_at_trap(&mut self, until: VirtTime) -> bool {
        let Some(tracer) = &mut self.platform.tracer else {
            return false;
        };
        let state = &mut self.platform.state;
        let disks = &self.platform.disks;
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
        if let Some(vcpu) = tracer.release(self.now())
            && fate != CallFate::default()
        {
            match tracer.hold_in_user_mode(fate.hold_ns) {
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
