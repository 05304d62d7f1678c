//! A machine's run loop: schedules vCPUs, delivers interrupts, services devices and skips idle
//! time.

use std::io::Write;
use std::sync::Arc;

use chaosrun_x86::{ActivityState, CodeStore, CpuExit, CpuModel};

use super::acpi;
use super::boot::{self, BootLayout, BootSource};
use super::boot_snapshot::IdleJump;
use super::config::{MachineConfig, MachineError, power_on};
use super::image::ImageId;
use super::inspect::BreakpointState;
use super::io::{MachineEvent, MachineOutputKind};
use super::log::MachineLog;
use super::platform::{MachinePlatform, ShutdownRequest, TimeslicePlan, VcpuSignals};
use super::sched::{Timeslice, VcpuScheduler};
use super::stop::{MachineStop, VcpuPosition};
use crate::devices::DeviceDeadline;
use crate::devices::virtio::VirtioState;
use crate::dlog::{DlogError, DlogEvent};
use crate::engine::{self, Engine, EngineError, EngineKind, EngineOptions};
use crate::invariant::invariant;
use crate::model::MachineModel;
use crate::ram::GuestRam;
use crate::time::VirtTime;

/// RFLAGS.IF.
const INTERRUPT_FLAG: u64 = 1 << 9;

/// A deterministic x86-64 virtual machine.
pub struct Machine {
    pub(super) engine: Box<dyn Engine>,
    pub(super) ram: GuestRam,
    pub(super) platform: MachinePlatform,
    pub(super) scheduler: VcpuScheduler,
    pub(super) chain: u128,
    pub(super) model: CpuModel,
    pub(super) machine_model: MachineModel,
    pub(super) code: CodeStore,
    pub(super) booted: BootLayout,
    pub(super) external_input: bool,
    /// Bitmask of the vCPUs with an interrupt-window request.
    pub(super) interrupt_windows: u32,
    /// Why the machine stopped permanently, once it has.
    pub(super) halted: Option<MachineStop>,
    /// Whether a restore failed partway.
    pub(super) poisoned: bool,
    /// The image id, if the machine boots with a hidden identity.
    pub(super) image: Option<ImageId>,
    /// The log of idle jumps, while a boot snapshot is being recorded.
    pub(super) idle_jumps: Option<Vec<IdleJump>>,
    /// Whether to stop before serving the guest's identity request, to record a boot snapshot.
    pub(super) stop_at_identity_request: bool,
    /// The debugger's breakpoints and their hits.
    pub(super) breakpoints: BreakpointState,
}

/// The prefix of the scheduler's streams until the guest requests its identity.
const BOOT_SCHED_STREAM: &str = "boot/sched";

/// The seed for the guest kernel's random number generator: derived from the image if the identity
/// is hidden, otherwise drawn from the tape.
fn boot_seed(config: &MachineConfig<'_>) -> [u8; 32] {
    if let Some(image) = config.boot_image() {
        return image.kernel_seed();
    }
    let mut stream = config.tape.stream(&format!("{}/boot-seed", config.name));
    let mut seed = [0; 32];
    for chunk in seed.chunks_exact_mut(8) {
        chunk.copy_from_slice(&stream.any().to_le_bytes());
    }
    seed
}

impl Machine {
    /// Creates a machine and loads its kernel, without executing anything.
    ///
    /// # Errors
    /// If the configuration is invalid or the kernel or initrd cannot be loaded.
    pub fn new(config: &MachineConfig<'_>) -> Result<Self, MachineError> {
        config.check_vcpus()?;
        let mut ram = GuestRam::new(config.memory)?;
        let rsdp = acpi::install(&mut ram, config.vcpus, &config.virtio())?;
        let source = BootSource {
            kernel: config.kernel,
            initrd: config.initrd,
            cmdline: &config.cmdline,
            rsdp,
            random: boot_seed(config),
        };
        let booted = boot::load(&mut ram, &source)?;
        let model = config.cpu_model();
        let mut engine =
            engine::build(config.engine, &model, &config.engine_options, &config.code)?;
        let entry = booted.entry_state(engine.state(0)?);
        engine.set_state(0, &entry)?;
        Ok(Self::assemble(config, engine, ram, booted))
    }

    /// Builds a machine around an existing engine and RAM.
    pub(super) fn assemble(
        config: &MachineConfig<'_>,
        engine: Box<dyn Engine>,
        ram: GuestRam,
        booted: BootLayout,
    ) -> Self {
        let stream = |what: &str| format!("{}/{what}", config.name);
        let disks = config.attached_disks();
        let image = config.boot_image();
        let mut platform =
            MachinePlatform::new(power_on(config), disks, &config.tape, &config.name);
        let mut scheduler = VcpuScheduler::new(config.interleaving, &config.tape, &stream("sched"));
        if let (Some(identity), Some(image)) = (&config.identity, image) {
            let tape = image.tape();
            scheduler.switch_streams(&tape, BOOT_SCHED_STREAM);
            platform = platform.with_identity(Arc::clone(identity), tape);
        }
        Self {
            engine,
            ram,
            platform,
            scheduler,
            chain: 0,
            image,
            stop_at_identity_request: false,
            breakpoints: BreakpointState::default(),
            idle_jumps: None,
            model: config.model.clone(),
            machine_model: config.tape.model(),
            code: config.code.clone(),
            booted,
            external_input: config.external_input,
            interrupt_windows: 0,
            halted: None,
            poisoned: false,
        }
    }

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
            if let Some(stop) = &self.halted {
                return Ok(stop.clone());
            }
            let mut deadline = self.platform.expire();
            if self.now() >= self.platform.state.attention.next() {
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
            }
            self.apply_signals()?;
            if let Some(shutdown) = self.platform.state.shutdown {
                self.end(match shutdown {
                    ShutdownRequest::PowerOff => MachineStop::PowerOff,
                    ShutdownRequest::Reset => MachineStop::Reset,
                });
            } else if self.now() >= until {
                return Ok(MachineStop::Reached);
            } else if let Some(timeslice) = self.scheduler.next_timeslice(self.runnable()) {
                let next_check = self.platform.state.attention.next();
                self.run_timeslice(timeslice, deadline, until.min(next_check))?;
            } else {
                self.idle(deadline, until)?;
            }
        }
    }

    /// The current machine time.
    pub fn now(&self) -> VirtTime {
        self.platform.now()
    }

    /// Instructions that all vCPUs together have retired.
    pub fn retired(&self) -> u64 {
        self.platform.state.clock.retired()
    }

    /// The instructions retired before the guest requested its identity; `None` until it has.
    pub fn boot_instructions(&self) -> Option<u64> {
        let state = &self.platform.state;
        state.introduced.then_some(state.introduced_at)
    }

    /// Starts a pass of probabilistic concurrency testing (PCT), or ends it with `None`. A step is
    /// an atomic instruction or futex call in user mode. `Some(0)` starts the first pass, which
    /// counts the steps; `Some(k)` changes vCPU priorities at random points among the next `k`
    /// steps.
    ///
    /// Has no effect on a machine that is still booting, has one vCPU, or whose interleaving has no
    /// preemption points.
    pub fn set_pct_pass(&mut self, steps: Option<u32>) {
        let contends = self.engine.vcpus() > 1 && self.scheduler.uses_preemption_points();
        if contends && self.platform.state.introduced {
            self.scheduler.set_pct_pass(steps);
        }
    }

    /// The number of steps in the PCT pass that was started since the last restore, or zero.
    pub fn pct_steps(&self) -> u32 {
        self.scheduler.pct_steps()
    }

    /// The number of guest TSC reads since power-on. An engine that cannot trap RDTSC does not
    /// count them.
    pub fn tsc_reads(&self) -> u64 {
        self.platform.tsc_reads
    }

    /// The number of vCPU switches.
    pub fn switches(&self) -> u64 {
        self.scheduler.switches()
    }

    /// Accesses that no device claimed.
    pub fn unclaimed(&self) -> u64 {
        self.platform.state.unclaimed
    }

    /// The sources of nondeterminism in this run: see [`Engine::caveats`].
    pub fn caveats(&self) -> Vec<String> {
        self.engine.caveats()
    }

    /// Saves the state of every vCPU and restores it on a fresh engine, which may be of another kind.
    /// RAM and devices stay as they are.
    ///
    /// # Errors
    /// If the host can't run the engine, or the state can't be read or set.
    pub fn change_engine(
        &mut self,
        kind: EngineKind,
        options: &EngineOptions,
    ) -> Result<(), EngineError> {
        let model = CpuModel {
            cpus: self.engine.vcpus(),
            ..self.model.clone()
        };
        // The dirty log belongs to the old engine.
        self.engine.collect_dirty(&mut self.ram)?;
        let mut engine = engine::build(kind, &model, options, &self.code)?;
        for vcpu in 0..self.engine.vcpus() {
            engine.set_state(vcpu, &self.engine.state(vcpu)?)?;
        }
        self.engine = engine;
        self.interrupt_windows = 0;
        Ok(())
    }

    /// The machine model that it implements.
    pub fn machine_model(&self) -> MachineModel {
        self.machine_model
    }

    /// The load addresses of the kernel and the initrd.
    pub fn booted(&self) -> &BootLayout {
        &self.booted
    }

    /// The position and activity of each vCPU.
    ///
    /// # Errors
    /// If the engine itself failed.
    pub fn vcpus(&self) -> Result<Vec<VcpuPosition>, EngineError> {
        (0..self.engine.vcpus())
            .map(|vcpu| self.vcpu_position(vcpu))
            .collect()
    }

    /// Takes the console output since the last call.
    pub fn take_console(&mut self) -> Vec<u8> {
        self.platform.outputs.take_console()
    }

    /// Bytes of console output dropped because the 16 MiB buffer was full.
    pub fn console_lost(&self) -> u64 {
        self.platform.outputs.console_lost()
    }

    /// Types `bytes` on the console and returns how many the serial port had room for.
    pub fn type_console(&mut self, bytes: &[u8]) -> usize {
        self.platform
            .step(|state, effects| state.serial.enqueue(bytes, effects))
    }

    /// Starts a determinism log. Any previous log is closed and its errors are discarded.
    ///
    /// # Errors
    /// If `out` cannot be written.
    pub fn start_log(&mut self, out: Box<dyn Write + Send>, title: &str) -> Result<(), DlogError> {
        self.platform.log = Some(MachineLog::new(out, title)?);
        Ok(())
    }

    /// Ends the determinism log, if there is one.
    ///
    /// # Errors
    /// If it could not be written completely.
    pub fn finish_log(&mut self) -> Result<(), DlogError> {
        self.platform.log.take().map_or(Ok(()), MachineLog::finish)
    }

    /// Whether the machine has stopped permanently.
    pub(super) fn has_stopped(&self) -> bool {
        self.halted.is_some()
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
    fn run_timeslice(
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
            exit = Some(
                self.engine
                    .run(vcpu, &mut self.ram, &mut self.platform, budget)?,
            );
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
        let (wanted, interruptible) = (
            self.platform.has_interrupt(vcpu),
            self.engine.interruptible(vcpu),
        );
        if interruptible {
            self.clear_lockup(vcpu);
        }
        // Another interrupt is already deliverable, or an NMI is blocked by the previous one: check
        // again after one instruction.
        let at_once = wanted && interruptible || self.platform.state.signals[vcpu as usize].nmi;
        let watched = self.platform.state.attention.is_watched(vcpu);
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
        let lost: u32 = self.platform.state.attention.check(now, masked);
        for vcpu in (0..self.engine.vcpus()).filter(|vcpu| lost >> vcpu & 1 != 0) {
            let rip = self.engine.state(vcpu)?.rip;
            let kind = MachineOutputKind::Event(MachineEvent::IgnoresInterrupts { vcpu, rip });
            self.platform.outputs.push(now, kind);
        }
        Ok(())
    }

    /// Tells the lockup watchdog that `vcpu` is interruptible, and reports the end of a lockup.
    fn clear_lockup(&mut self, vcpu: u32) {
        if self.platform.state.attention.clear(vcpu) {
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

    fn vcpu_position(&self, vcpu: u32) -> Result<VcpuPosition, EngineError> {
        let state = self.engine.state(vcpu)?;
        let interrupts = state.rflags & INTERRUPT_FLAG != 0;
        Ok(VcpuPosition {
            vcpu,
            activity: state.activity,
            rip: state.rip,
            interrupts,
        })
    }

    fn end(&mut self, stop: MachineStop) {
        self.platform.log_event(|| DlogEvent::End {
            why: stop.to_string(),
        });
        self.halted = Some(stop);
    }
}
