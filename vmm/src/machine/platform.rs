//! The platform: all devices of a machine, with their interrupt wiring and deadlines.

use std::sync::Arc;

use chaosrun_model::ModelRule;
use chaosrun_protocol::store::DirectWrite;
use chaosrun_x86::{BusAccess, CpuMemory, CpuState};
use serde::{Deserialize, Serialize};

use super::clock::MachineClock;
use super::config::{IMAGE_DATE_NS, MachineConfig};
use super::io::{MachineEvent, MachineOutputKind, OutputBuffer};
use super::lockup::LockupWatchdog;
use super::log::MachineLog;
use super::probe::AttachedProbe;
use crate::devices::ioapic::{self, IoapicState};
use crate::devices::lapic::{self, IpiOutcome, LapicState};
use crate::devices::pic::PicState;
use crate::devices::pit::PitState;
use crate::devices::reset::ResetState;
use crate::devices::rtc::RtcState;
use crate::devices::sdk::{self, RealtimeClock, SdkState};
use crate::devices::serial::SerialState;
use crate::devices::virtio::{VirtioContext, VirtioState};
use crate::devices::{DeviceDeadline, DeviceEffect};
use crate::disk::VirtualDisk;
use crate::dlog::DlogEvent;
use crate::invariant::invariant;
use crate::tape::{Stream, Tape};
use crate::time::{TscClock, VirtTime};
use crate::trace::SyscallTracer;
use crate::validate::{Validity, require, require_counters};

/// The stream for RDRAND and RDSEED until the guest requests its identity.
const BOOT_RDRAND_STREAM: &str = "boot/rdrand";

/// The number of ISA interrupt lines, which reach both the PIC and the I/O APIC.
const ISA_LINES: u32 = 16;

/// The NMI, INIT and SIPI signals pending for a vCPU, applied between timeslices.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VcpuSignals {
    /// Whether an NMI is pending.
    pub nmi: bool,
    /// Whether an INIT is pending.
    pub init: bool,
    /// The start page of a pending SIPI, applied after INIT.
    pub startup: Option<u8>,
}

/// A guest's request to stop the machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShutdownRequest {
    /// Power off.
    PowerOff,
    /// Reset.
    Reset,
}

/// The state of a machine other than vCPUs, RAM, disks and the scheduler.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlatformState {
    /// Virtual time.
    pub clock: MachineClock,
    /// The time stamp counter of all vCPUs.
    pub tsc: TscClock,
    /// The local APICs in the order of the vCPUs.
    pub lapics: Vec<LapicState>,
    /// The I/O APIC.
    pub ioapic: IoapicState,
    /// The legacy interrupt controllers.
    pub pic: PicState,
    /// The interval timer.
    pub pit: PitState,
    /// The CMOS clock.
    pub rtc: RtcState,
    /// The guest's date, with finer resolution than the RTC.
    pub wall: RealtimeClock,
    /// The serial port.
    pub serial: SerialState,
    /// The virtio devices.
    pub virtio: VirtioState,
    /// The SDK port.
    pub sdk: SdkState,
    /// Reset and power-off.
    pub reset: ResetState,
    /// The pending signals of each vCPU.
    pub signals: Vec<VcpuSignals>,
    /// The guest's request to power off or reset, if any.
    pub shutdown: Option<ShutdownRequest>,
    /// Accesses that no device claimed.
    pub unclaimed: u64,
    /// The injected delay of the local APIC timers, in nanoseconds.
    pub timer_delay: u64,
    /// The hard-lockup watchdog.
    #[serde(rename = "attention")]
    pub watchdog: LockupWatchdog,
    /// When the guest last read the TSC, if the engine intercepts that.
    pub tsc_read: Option<VirtTime>,
    /// Whether the node's identity is visible: the guest has requested it, or it was never hidden.
    pub introduced: bool,
    /// The instructions retired before the identity request. A statistic that does not affect
    /// behavior.
    pub introduced_at: u64,
}

impl PlatformState {
    pub(super) fn validate(&self, config: &MachineConfig<'_>) -> Validity {
        let per_vcpu = [self.lapics.len(), self.signals.len()];
        require(
            per_vcpu == [config.vcpus as usize; 2],
            "a node has different vCPUs",
        )?;
        self.clock.validate(config.rate)?;
        require(
            self.introduced_at <= self.clock.retired(),
            "a boot ends in the future",
        )?;
        self.lapics.iter().try_for_each(LapicState::validate)?;
        self.pic.validate()?;
        self.pit.validate()?;
        self.rtc.validate()?;
        self.virtio.validate()?;
        self.sdk.validate(config.vcpus)?;
        require_counters(&[self.unclaimed])
    }
}

/// The assumptions under which the current timeslice started. The bus stops the vCPU when an access
/// invalidates one.
#[derive(Debug, Clone, Copy)]
pub(super) struct TimeslicePlan {
    /// The machine's instruction count minus the vCPU's, wrapping.
    pub skew: u64,
    /// The device deadline that bounds the budget.
    pub deadline: DeviceDeadline,
    /// Whether an interrupt window is already requested.
    pub window: bool,
    /// Bitmask of the other vCPUs that are halted with interrupts enabled.
    pub wakeable: u32,
}

/// The stream that feeds the virtio entropy device.
pub(super) fn entropy_stream(tape: &Tape, name: &str) -> Stream {
    tape.stream(&format!("{name}/entropy"))
}

/// The platform state together with its streams, disks, log and output buffer.
pub(super) struct MachinePlatform {
    pub state: PlatformState,
    /// The stream for RDRAND and RDSEED.
    pub random: Stream,
    /// The number of TSC reads. A statistic that does not affect behavior.
    pub tsc_reads: u64,
    pub log: Option<MachineLog>,
    pub plan: TimeslicePlan,
    /// Outputs that have not been taken yet.
    pub outputs: OutputBuffer,
    pub disks: Vec<VirtualDisk>,
    /// The stream for the virtio entropy device.
    pub entropy: Stream,
    /// The node's tape.
    pub tape: Tape,
    /// The tape that is used until the guest requests its identity.
    pub image_tape: Tape,
    /// The node's identity blob.
    pub identity: Option<Arc<[u8]>>,
    pub(super) effects: Vec<DeviceEffect>,
    /// The node's tracer, while the machine runs.
    pub tracer: Option<Box<SyscallTracer>>,
    /// The node's probe.
    pub probe: Option<Arc<AttachedProbe>>,
    /// The registers that the probe has given a system call, until the vCPU has stopped.
    pub edited_call: Option<[u64; 16]>,
    /// Likewise, the page table, address and bytes of its write to the thread's memory.
    pub probe_write: Option<(u64, u64, Vec<u8>)>,
}

impl MachinePlatform {
    pub fn new(state: PlatformState, disks: Vec<VirtualDisk>, tape: &Tape, name: &str) -> Self {
        let plan = TimeslicePlan {
            skew: 0,
            deadline: None,
            window: false,
            wakeable: 0,
        };
        Self {
            state,
            random: tape.stream(&format!("{name}/rdrand")),
            tsc_reads: 0,
            log: None,
            plan,
            outputs: OutputBuffer::default(),
            disks,
            entropy: entropy_stream(tape, name),
            tape: tape.clone(),
            image_tape: Tape::default(),
            identity: None,
            effects: Vec::new(),
            tracer: None,
            probe: None,
            edited_call: None,
            probe_write: None,
        }
    }

    /// Sets the identity blob. Until the guest requests it, RDRAND draws from `image_tape`.
    pub fn with_identity(self, identity: Arc<[u8]>, image_tape: Tape) -> Self {
        Self {
            random: image_tape.stream(BOOT_RDRAND_STREAM),
            image_tape,
            identity: Some(identity),
            ..self
        }
    }

    /// Reveals the node's identity: switches RDRAND to the node's stream, sets the RTC to the
    /// node's date and shows the virtio devices.
    pub fn assign_identity(&mut self) {
        self.state.introduced = true;
        self.state.introduced_at = self.state.clock.retired();
        self.random = self
            .tape
            .stream(&format!("{}/rdrand", self.state.sdk.node()));
        self.step(|state, effects| {
            let by = state.wall.at(VirtTime(0)).saturating_sub(IMAGE_DATE_NS);
            state.rtc.shift(by, state.clock.now(), effects);
            state.virtio.set_hidden(false);
        });
    }

    /// The tape in effect: the image's until the identity request, then the node's.
    pub fn active_tape(&self) -> &Tape {
        if self.state.introduced {
            &self.tape
        } else {
            &self.image_tape
        }
    }

    pub fn now(&self) -> VirtTime {
        self.state.clock.now()
    }

    /// The machine's instruction count at an access.
    pub fn retired_at(&self, at: &BusAccess) -> u64 {
        let retired = at.retired.wrapping_add(self.plan.skew);
        invariant!(
            retired >= self.state.clock.retired(),
            "an access precedes the start of its vCPU's timeslice"
        );
        retired
    }

    /// The virtual time of an access.
    pub fn access_time(&self, at: &BusAccess) -> VirtTime {
        self.state.clock.at(self.retired_at(at))
    }

    /// Writes `event` to the determinism log, if there is one.
    pub fn log_event(&mut self, event: impl FnOnce() -> DlogEvent) {
        let clock = &self.state.clock;
        if let Some(log) = &mut self.log {
            log.write(clock.now(), clock.retired(), &event());
        }
    }

    /// The earliest deadline of any device.
    pub fn deadline(&self) -> DeviceDeadline {
        let state = &self.state;
        let lapics = state.lapics.iter().filter_map(LapicState::deadline).min();
        let lapics = lapics.map(|time| time.after(state.timer_delay));
        let sooner = |one: DeviceDeadline, other: DeviceDeadline| match (one, other) {
            (Some(one), Some(other)) => Some(one.min(other)),
            _ => one.or(other),
        };
        let legacy = sooner(state.pit.deadline(), state.rtc.deadline());
        sooner(sooner(lapics, state.virtio.deadline()), legacy)
    }

    /// Fires the timers that are due and returns the next deadline.
    pub fn expire(&mut self) -> DeviceDeadline {
        let now = self.now();
        let due = match self.deadline() {
            Some(due) if due <= now => due,
            later => return later,
        };
        self.log_event(|| DlogEvent::Timer { due });
        let is_due = |deadline: DeviceDeadline| deadline.is_some_and(|time| time <= now);
        let delay = self.state.timer_delay;
        for lapic in &mut self.state.lapics {
            if is_due(lapic.deadline().map(|time| time.after(delay))) {
                lapic.expire(now);
            }
        }
        if is_due(self.state.pit.deadline()) {
            self.state.pit.expire(now, &mut self.effects);
        }
        if is_due(self.state.rtc.deadline()) {
            self.state.rtc.expire(now, &mut self.effects);
        }
        self.apply(now, self.state.clock.retired());
        self.deadline()
    }

    /// Whether a maskable interrupt is pending for `vcpu`.
    pub fn has_interrupt(&self, vcpu: u32) -> bool {
        let lapic = &self.state.lapics[vcpu as usize];
        lapic.extint_pending() || lapic.pending().is_some()
    }

    /// Acknowledges the pending interrupt of `vcpu` and returns its vector.
    pub fn acknowledge(&mut self, vcpu: u32) -> u8 {
        let lapic = &mut self.state.lapics[vcpu as usize];
        if !lapic.extint_pending() {
            return lapic.acknowledge();
        }
        lapic.acknowledge_extint();
        let vector = self.state.pic.acknowledge(&mut self.effects);
        self.apply(self.now(), self.state.clock.retired());
        vector
    }

    /// Whether an SDK call or virtio work is pending.
    pub fn has_work(&self) -> bool {
        let virtio = &self.state.virtio;
        virtio.is_notified()
            || self.state.sdk.caller().is_some()
            || virtio.deadline().is_some_and(|due| due <= self.now())
    }

    /// Runs a virtio step with access to guest RAM, then applies its effects.
    pub fn with_virtio<T>(
        &mut self,
        memory: &mut CpuMemory,
        step: impl FnOnce(&mut VirtioState, &mut VirtioContext<'_>, &mut Vec<DeviceEffect>) -> T,
    ) -> T {
        let mut env = VirtioContext {
            now: self.state.clock.now(),
            memory,
            disks: &mut self.disks,
            entropy: &mut self.entropy,
        };
        let result = step(&mut self.state.virtio, &mut env, &mut self.effects);
        self.apply(self.now(), self.state.clock.retired());
        result
    }

    /// Serves the pending SDK call. `caller` is the state of the calling vCPU.
    pub fn serve_sdk(&mut self, caller: &CpuState, memory: &mut CpuMemory) {
        let world = sdk::SdkContext {
            tape: &self.tape,
            wall: &self.state.wall,
            tsc_read: self.state.tsc_read,
            identity: self.identity.as_deref(),
            now: self.state.clock.now(),
        };
        self.state
            .sdk
            .serve(caller, memory, &world, &mut self.effects);
        if self.tape.model().has(ModelRule::DirectDiskWrites) {
            self.effects
                .retain(|effect| !write_directly(effect, &mut self.disks));
        }
        self.apply(self.now(), self.state.clock.retired());
    }

    /// Runs a device step outside any bus access, then applies its effects.
    pub fn step<T>(
        &mut self,
        step: impl FnOnce(&mut PlatformState, &mut Vec<DeviceEffect>) -> T,
    ) -> T {
        let result = step(&mut self.state, &mut self.effects);
        self.apply(self.now(), self.state.clock.retired());
        result
    }

    /// Runs a device step for a bus access, applies its effects, and stops the vCPU if the run loop
    /// must react.
    pub fn serve<T>(
        &mut self,
        at: &mut BusAccess,
        step: impl FnOnce(&mut PlatformState, VirtTime, &mut Vec<DeviceEffect>) -> T,
    ) -> T {
        invariant!(
            self.effects.is_empty(),
            "effects of another step are left over"
        );
        let now = self.access_time(at);
        let result = step(&mut self.state, now, &mut self.effects);
        self.apply(now, self.retired_at(at));
        at.stop |= self.must_stop(at.vcpu);
        result
    }

    /// Whether the last access created work for the run loop or invalidated the [`TimeslicePlan`].
    fn must_stop(&self, vcpu: u32) -> bool {
        let state = &self.state;
        let signalled = |signals: &VcpuSignals| *signals != VcpuSignals::default();
        let wakes = |other: u32| self.plan.wakeable >> other & 1 != 0 && self.has_interrupt(other);
        state.virtio.is_notified()
            || state.sdk.caller().is_some()
            || state.shutdown.is_some()
            || state.signals.iter().any(signalled)
            || (!self.plan.window && self.has_interrupt(vcpu))
            || (self.plan.wakeable != 0 && (0..state.lapics.len() as u32).any(wakes))
            || self.has_earlier_deadline()
    }

    /// Whether a device deadline now precedes the planned one.
    fn has_earlier_deadline(&self) -> bool {
        match (self.deadline(), self.plan.deadline) {
            (Some(new), Some(planned)) => new < planned,
            (new, planned) => new.is_some() && planned.is_none(),
        }
    }

    /// Applies the queued effects, including any that they cause.
    fn apply(&mut self, now: VirtTime, retired: u64) {
        let mut next = 0;
        while let Some(effect) = self.effects.get_mut(next) {
            let effect = std::mem::replace(effect, DeviceEffect::PowerOff);
            next += 1;
            self.apply_effect(effect, now, retired);
        }
        self.effects.clear();
    }

    fn apply_effect(&mut self, effect: DeviceEffect, now: VirtTime, retired: u64) {
        let state = &mut self.state;
        match effect {
            DeviceEffect::Irq { line, asserted } => {
                if line < ISA_LINES {
                    state.pic.set_line(line, asserted, &mut self.effects);
                }
                state
                    .ioapic
                    .set_line(ioapic::pin_of_line(line), asserted, &mut self.effects);
            }
            DeviceEffect::Ipi(ipi) => {
                for (vcpu, accepted) in lapic::deliver(&mut state.lapics, &ipi) {
                    signal(&mut state.signals[vcpu], accepted);
                }
            }
            DeviceEffect::Intr { asserted } => {
                for (lapic, signals) in state.lapics.iter_mut().zip(&mut state.signals) {
                    signal(signals, lapic.set_lint(0, asserted));
                }
            }
            DeviceEffect::Eoi { vector } => state.ioapic.eoi(vector, &mut self.effects),
            DeviceEffect::Console(bytes) => self.print(&bytes, now, retired),
            DeviceEffect::Frame { nic, bytes } => {
                self.outputs
                    .push(now, MachineOutputKind::Frame { nic, bytes });
            }
            DeviceEffect::Control(bytes) => self
                .outputs
                .push(now, MachineOutputKind::Event(MachineEvent::Control(bytes))),
            DeviceEffect::Sdk(payload) => self
                .outputs
                .push(now, MachineOutputKind::Event(MachineEvent::Sdk(payload))),
            DeviceEffect::BadSdkCall(why) => self.outputs.push(
                now,
                MachineOutputKind::Event(MachineEvent::BadSdkCall(why.to_owned())),
            ),
            DeviceEffect::PowerOff => state.shutdown = Some(ShutdownRequest::PowerOff),
            // Power-off takes precedence over reset.
            DeviceEffect::Reset => state.shutdown = state.shutdown.or(Some(ShutdownRequest::Reset)),
        }
    }

    fn print(&mut self, bytes: &[u8], now: VirtTime, retired: u64) {
        if let Some(log) = &mut self.log {
            log.write(now, retired, &DlogEvent::Console(bytes.to_vec()));
        }
        self.outputs.print(now, bytes);
    }
}

/// Records the NMI, INIT or SIPI that an IPI caused. Maskable interrupts stay pending in the local
/// APIC.
fn signal(signals: &mut VcpuSignals, accepted: IpiOutcome) {
    match accepted {
        IpiOutcome::Nmi => signals.nmi = true,
        IpiOutcome::Init => {
            *signals = VcpuSignals {
                init: true,
                ..VcpuSignals::default()
            }
        }
        IpiOutcome::Startup(page) => signals.startup = Some(page),
        // SMIs are ignored: without firmware there is no SMM handler.
        IpiOutcome::Smi | IpiOutcome::Ignored | IpiOutcome::Interrupt | IpiOutcome::ExtInt => {}
    }
}

/// Performs an SDK message that is a valid [`DirectWrite`], and returns whether it is one.
fn write_directly(effect: &DeviceEffect, disks: &mut [VirtualDisk]) -> bool {
    let DeviceEffect::Sdk(payload) = effect else {
        return false;
    };
    DirectWrite::decode(payload).is_some_and(|write| {
        let disk = disks.iter_mut().find(|disk| disk.serial() == write.disk);
        disk.is_some_and(|disk| disk.write(write.offset, write.data, true).is_ok())
    })
}
