//! A machine's run loop: schedules vCPUs, delivers interrupts, services devices and skips idle
//! time.

use chaosrun_model::ModelRule;
use chaosrun_x86::{ActivityState, CpuExit};

use super::boot_snapshot::IdleJump;
use super::io::{MachineEvent, MachineOutputKind};
use super::platform::{ShutdownRequest, TimeslicePlan, VcpuSignals};
use super::sched::Timeslice;
use super::stop::MachineStop;
use super::vm::Machine;
use crate::devices::DeviceDeadline;
use crate::devices::virtio::VirtioState;
use crate::dlog::DlogEvent;
use crate::engine::EngineError;
use crate::invariant::invariant;
use crate::time::VirtTime;

impl Machine {
    /// Runs until machine time `until`, or until the machine stops. The result does not depend on
    /// how a period is split into calls.
    ///
    /// # Errors
    /// If the engine itself failed.
    pub fn run_until(&mut self, until: VirtTime) -> Result<MachineStop, EngineError> {
        if self.poisoned {
            return Err(EngineError::Poisoned);
        }
        let mut before = self.now();
        loop {
            let now = self.now();
            invariant!(
                before <= now,
                "time ran backwards from {before:?} to {now:?}"
            );
            before = now;
            if let Some(stop) = &self.stopped {
                return Ok(stop.clone());
            }
            if self.waits_at_trap(until) {
                return Ok(MachineStop::Reached);
            }
            let mut deadline = self.platform.expire();
            if self.now() >= self.platform.state.watchdog.next() {
                self.check_lockups()?;
            }
            if self.identity_requested()? {
                if self.stop_at_identity_request {
                    return Ok(MachineStop::Reached);
                }
                self.assign_identity();
            }
            if self.serve_devices()? {
                deadline = self.platform.deadline();
                self.probe_device_writes();
            }
            self.apply_signals()?;
            if let Some(shutdown) = self.platform.state.shutdown {
                self.end(match shutdown {
                    ShutdownRequest::PowerOff => MachineStop::PowerOff,
                    ShutdownRequest::Reset => MachineStop::Reset,
                });
            } else if self.now() >= until {
                return Ok(MachineStop::Reached);
            } else if let Some(timeslice) = self.next_timeslice() {
                let until = self
                    .scheduler
                    .stall_end()
                    .map_or(until, |end| end.min(until));
                let next_check = self.platform.state.watchdog.next();
                let until = until.min(next_check);
                match self.platform.probe.clone() {
                    Some(probe) => self.run_probed_timeslice(&probe, timeslice, deadline, until)?,
                    None => self.run_timeslice(timeslice, deadline, until)?,
                }
            } else if let Some(end) = self.scheduler.stall_end() {
                let next = deadline
                    .map_or(end, |deadline| deadline.min(end))
                    .min(until);
                self.platform
                    .state
                    .clock
                    .jump(next.max(self.now().after(1)));
            } else {
                self.idle(deadline, until)?;
            }
        }
    }

    fn next_timeslice(&mut self) -> Option<Timeslice> {
        let runnable = self.runnable();
        match self.machine_model.has(ModelRule::LoneVcpuStalls)
            && self.platform.state.introduced
            && self.engine.vcpus() > 1
        {
            true => self
                .scheduler
                .next_timeslice_with_stalls(runnable, self.now()),
            false => self.scheduler.next_timeslice(runnable),
        }
    }

    /// Whether the machine has stopped permanently.
    pub(super) fn has_stopped(&self) -> bool {
        self.stopped.is_some()
    }

    /// Whether the machine has work to do at the current time.
    pub(super) fn is_busy(&self) -> bool {
        let state = &self.platform.state;
        let signalled = |signals: &VcpuSignals| signals.init || signals.startup.is_some();
        self.platform.has_work()
            || self.runnable() != 0
            || state.shutdown.is_some()
            || state.signals.iter().any(signalled)
            // No vCPU can be woken, so the next run stops the machine.
            || self.wakeable() == 0
    }

    /// Bitmask of the vCPUs that are running, or halted with a deliverable interrupt.
    fn runnable(&self) -> u32 {
        (0..self.engine.vcpus())
            .filter(|vcpu| self.is_runnable(*vcpu))
            .fold(0, |set, vcpu| set | 1 << vcpu)
    }

    fn is_runnable(&self, vcpu: u32) -> bool {
        match self.engine.activity(vcpu) {
            ActivityState::Running => true,
            ActivityState::Halted => {
                let nmi = self.platform.state.signals[vcpu as usize].nmi;
                nmi && self.engine.nmi_acceptable(vcpu)
                    || self.platform.has_interrupt(vcpu) && self.engine.interruptible(vcpu)
            }
            ActivityState::WaitForSipi | ActivityState::Shutdown => false,
        }
    }

    /// The vCPUs that are halted and would take a maskable interrupt.
    fn wakeable(&self) -> u32 {
        (0..self.engine.vcpus())
            .filter(|vcpu| self.engine.activity(*vcpu) == ActivityState::Halted)
            .filter(|vcpu| self.engine.interruptible(*vcpu))
            .fold(0, |set, vcpu| set | 1 << vcpu)
    }

    /// Serves pending SDK calls and virtio work, which need RAM or registers and so cannot run
    /// inside a bus access. No virtual time passes in between. Returns whether there was any work.
    pub(super) fn serve_devices(&mut self) -> Result<bool, EngineError> {
        if !self.platform.has_work() {
            return Ok(false);
        }
        if let Some(vcpu) = self.platform.state.sdk.caller() {
            let caller = self.engine.state(vcpu)?;
            self.platform.serve_sdk(&caller, &mut self.ram);
        }
        self.platform
            .with_virtio(&mut self.ram, VirtioState::service);
        Ok(true)
    }

    /// Whether the guest's first identity request is pending.
    pub(super) fn identity_requested(&self) -> Result<bool, EngineError> {
        let state = &self.platform.state;
        match state.sdk.caller() {
            Some(vcpu) if !state.introduced => {
                let caller = self.engine.state(vcpu)?;
                Ok(state.sdk.needs_identity(&caller, &self.ram))
            }
            _ => Ok(false),
        }
    }

    /// Reveals the node's identity to the guest and switches to the node's own streams.
    pub(super) fn assign_identity(&mut self) {
        self.platform.assign_identity();
        let sched_stream = format!("{}/sched", self.platform.state.sdk.node());
        self.scheduler
            .switch_streams(&self.platform.tape, &sched_stream);
    }

    /// Carries out INIT and start-up IPIs.
    fn apply_signals(&mut self) -> Result<(), EngineError> {
        for vcpu in 0..self.engine.vcpus() {
            let signals = &mut self.platform.state.signals[vcpu as usize];
            let VcpuSignals { nmi, init, startup } = *signals;
            *signals = VcpuSignals {
                nmi,
                ..VcpuSignals::default()
            };
            if init {
                self.engine.init(vcpu)?;
                self.interrupt_windows &= !(1 << vcpu);
                self.platform.log_event(|| DlogEvent::Init { vcpu });
            }
            if let Some(page) = startup {
                self.engine.sipi(vcpu, page)?;
                self.platform
                    .log_event(|| DlogEvent::Startup { vcpu, page });
            }
        }
        Ok(())
    }

    /// Runs a vCPU for its timeslice, stopping early at `until` or at the next device deadline.
    pub(super) fn run_timeslice(
        &mut self,
        timeslice: Timeslice,
        deadline: DeviceDeadline,
        until: VirtTime,
    ) -> Result<(), EngineError> {
        let Timeslice {
            vcpu,
            budget,
            pauses,
            switched,
        } = timeslice;
        if switched {
            self.platform
                .log_event(|| DlogEvent::Slice { vcpu, budget });
        }
        let before = self.engine.retired(vcpu);
        let clock = &self.platform.state.clock;
        let skew = clock.retired().wrapping_sub(before);
        let until_deadline = deadline.map_or(u64::MAX, |time| clock.instructions_until(time));
        let budget = budget
            .min(until_deadline)
            .min(clock.instructions_until(until))
            .max(1);
        let wakeable = self.wakeable() & !(1 << vcpu);
        self.platform.plan = TimeslicePlan {
            skew,
            deadline,
            window: false,
            wakeable,
        };
        // No coverage during the shared boot, or it would depend on whether the boot was replayed.
        self.engine.cover(vcpu, self.platform.state.introduced);
        let mut exit = self.deliver(vcpu)?;
        if exit.is_none() && self.engine.activity(vcpu) == ActivityState::Running {
            let budget = self.prepare_interrupt_window(vcpu, budget);
            self.engine.pause_at(vcpu, pauses);
            if self.scheduler.awaits_shared_access() {
                self.engine.pause_at_shared_access(vcpu);
            }
            exit = Some(self.run_vcpu(vcpu, budget)?);
        }
        let retired = self.engine.retired(vcpu);
        // Virtual time is derived from this count and must not run backwards.
        assert!(
            retired >= before,
            "the instruction count of vCPU {vcpu} decreased from {before} to {retired}"
        );
        let ran = retired - before;
        self.platform.state.clock.advance(ran);
        self.scheduler.charge(ran);
        match exit {
            Some(exit) => self.handle(vcpu, exit),
            None => Ok(()),
        }
    }

    /// Injects one pending NMI or interrupt, if `vcpu` can take it now.
    fn deliver(&mut self, vcpu: u32) -> Result<Option<CpuExit>, EngineError> {
        if self.platform.state.signals[vcpu as usize].nmi && self.engine.nmi_acceptable(vcpu) {
            self.platform.state.signals[vcpu as usize].nmi = false;
            self.platform.log_event(|| DlogEvent::Nmi { vcpu });
            self.engine
                .inject_nmi(vcpu, &mut self.ram, &mut self.platform)
        } else if self.platform.has_interrupt(vcpu) && self.engine.interruptible(vcpu) {
            self.clear_lockup(vcpu);
            let vector = self.platform.acknowledge(vcpu);
            self.platform
                .log_event(|| DlogEvent::Interrupt { vcpu, vector });
            self.engine
                .inject_interrupt(vcpu, &mut self.ram, &mut self.platform, vector)
        } else {
            Ok(None)
        }
    }

    /// Updates the interrupt-window request, so that `vcpu` stops when it can take a pending
    /// interrupt. Returns the adjusted budget.
    fn prepare_interrupt_window(&mut self, vcpu: u32, budget: u64) -> u64 {
        let wanted = self.platform.has_interrupt(vcpu);
        let interruptible = self.engine.interruptible(vcpu);
        if interruptible {
            self.clear_lockup(vcpu);
        }
        // Another interrupt is already deliverable, or an NMI is blocked by the previous one: check
        // again after one instruction.
        let at_once = wanted && interruptible || self.platform.state.signals[vcpu as usize].nmi;
        let watched = self.platform.state.watchdog.is_watched(vcpu);
        let window = (wanted || watched) && !at_once;
        if window != (self.interrupt_windows >> vcpu & 1 != 0) {
            self.engine.request_interrupt_window(vcpu, window);
            self.interrupt_windows ^= 1 << vcpu;
        }
        self.platform.plan.window = window;
        if at_once { 1 } else { budget }
    }

    /// Runs the lockup watchdog's check and reports vCPUs that have had interrupts disabled since
    /// the previous one.
    fn check_lockups(&mut self) -> Result<(), EngineError> {
        let now = self.now();
        let masked = (0..self.engine.vcpus())
            .filter(|vcpu| self.engine.activity(*vcpu) == ActivityState::Running)
            .filter(|vcpu| !self.engine.interruptible(*vcpu))
            .fold(0, |set, vcpu| set | 1 << vcpu);
        let lost: u32 = self.platform.state.watchdog.check(now, masked);
        for vcpu in (0..self.engine.vcpus()).filter(|vcpu| lost >> vcpu & 1 != 0) {
            let rip = self.engine.state(vcpu)?.rip;
            let kind = MachineOutputKind::Event(MachineEvent::IgnoresInterrupts { vcpu, rip });
            self.platform.outputs.push(now, kind);
        }
        Ok(())
    }

    /// Tells the lockup watchdog that `vcpu` is interruptible, and reports the end of a lockup.
    fn clear_lockup(&mut self, vcpu: u32) {
        if self.platform.state.watchdog.clear(vcpu) {
            let kind = MachineOutputKind::Event(MachineEvent::TakesInterrupts { vcpu });
            self.platform.outputs.push(self.now(), kind);
        }
    }

    fn handle(&mut self, vcpu: u32, exit: CpuExit) -> Result<(), EngineError> {
        match exit {
            CpuExit::Budget | CpuExit::Stop | CpuExit::InterruptWindow | CpuExit::Halt => {}
            CpuExit::Paused => self.scheduler.preempt(),
            CpuExit::Watched(data) => self.record_hit(vcpu, data)?,
            CpuExit::TripleFault => {
                let state = self.engine.state(vcpu)?;
                self.end(MachineStop::TripleFault {
                    vcpu,
                    rip: state.rip,
                    cr2: state.cr2,
                });
            }
            CpuExit::Unimplemented(what) => self.end(MachineStop::Unimplemented(what)),
        }
        Ok(())
    }

    /// Skips to the next deadline or `until` when no vCPU is runnable, or stops the machine if
    /// nothing can wake it.
    fn idle(&mut self, deadline: DeviceDeadline, until: VirtTime) -> Result<(), EngineError> {
        if self.wakeable() == 0 || (deadline.is_none() && !self.external_input) {
            let vcpus = self.vcpus()?;
            self.end(MachineStop::HaltedForever { vcpus });
            return Ok(());
        }
        // Advance by at least 1 ns, so that a stuck deadline cannot freeze time.
        let from = self.now();
        let soonest = from.after(1);
        let clock = &mut self.platform.state.clock;
        match deadline.filter(|time| *time <= until) {
            Some(time) => {
                clock.jump(time.max(soonest));
                self.platform.log_event(|| DlogEvent::Idle { until: time });
            }
            None => clock.jump(until),
        }
        if let Some(jumps) = &mut self.idle_jumps {
            jumps.push(IdleJump {
                from,
                deadline: deadline.unwrap_or(VirtTime(u64::MAX)),
                clock: self.platform.state.clock.clone(),
            });
        }
        Ok(())
    }

    fn end(&mut self, stop: MachineStop) {
        self.platform.log_event(|| DlogEvent::End {
            why: stop.to_string(),
        });
        self.stopped = Some(stop);
    }
}
