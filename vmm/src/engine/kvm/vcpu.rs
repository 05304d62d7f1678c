//! One KVM vCPU: its run loop, its exit handling, and the state that KVM does not hold.

use chaosrun_x86::{
    ActivityState, Bus, BusAccess, Cpu, CpuExit, CpuMemory, CpuModel, CpuState, MsrAccess,
};
use kvm_ioctls::{Kvm, VcpuFd, VmFd};

use super::exit::{self, KvmExit, KvmExitClass};
use super::host::{KvmHostError, errno_message};
use super::kick::ExitWatchdog;
use super::preempt::{ExactPreemption, NoPreemption};
use super::{cpuid, msr, state};
use crate::engine::{EngineError, EngineOptions};
use crate::model::MachineModel;

/// The longest instruction of the architecture, in bytes.
const CODE_BYTES: u64 = 15;
const PAGE_BYTES: u64 = 4096;

/// Exit statistics of a vCPU.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct KvmExitCounters {
    /// The number of exits of each [`KvmExitClass`].
    pub exits: [u64; 4],
    /// How often the watchdog stopped the guest at a nondeterministic point.
    pub late_stops: u64,
}

/// A KVM vCPU.
pub(super) struct KvmVcpu {
    id: u32,
    fd: VcpuFd,
    /// The size of the `kvm_run` mapping in bytes.
    mapping: usize,
    /// Whether this host's interrupt-window exits are exact.
    exact_windows: bool,
    /// The state that KVM does not hold. KVM's own registers are stale here; use [`Self::state`].
    shadow: CpuState,
    /// A software CPU that emulates MSR accesses, INIT and SIPI.
    model: Cpu,
    activity: ActivityState,
    progress: u64,
    interruptible: bool,
    window: bool,
    /// The task priority (CR8) at the last VM entry.
    priority: u64,
    pub(super) preemption: Box<dyn ExactPreemption>,
    pub(super) counters: KvmExitCounters,
}

/// The result of handling one exit.
struct ExitOutcome {
    /// The exit to return to the machine, if any.
    exit: Option<CpuExit>,
    /// Whether a device asked the vCPU to stop.
    stop: bool,
}

impl KvmVcpu {
    /// Creates vCPU `id` in its power-on state.
    pub(super) fn new(
        kvm: &Kvm,
        vm: &VmFd,
        machine: MachineModel,
        model: &CpuModel,
        id: u32,
        exact_windows: bool,
    ) -> Result<Self, KvmHostError> {
        let fd = vm
            .create_vcpu(id.into())
            .map_err(KvmHostError::call("create a vCPU"))?;
        let mapping = kvm
            .get_vcpu_mmap_size()
            .map_err(KvmHostError::call("report the size of `kvm_run`"))?;
        cpuid::install(&fd, machine, model, id)?;
        let mut cpu = Cpu::new(id, model.clone());
        if id > 0 {
            cpu.init();
        }
        let kept = cpu.state();
        let mut vcpu = Self {
            id,
            fd,
            mapping,
            exact_windows,
            activity: kept.activity,
            shadow: kept.clone(),
            model: cpu,
            progress: 0,
            interruptible: false,
            window: false,
            priority: 0,
            preemption: Box::new(NoPreemption),
            counters: KvmExitCounters::default(),
        };
        vcpu.store(&kept).map_err(|why| KvmHostError::Call {
            action: "set a vCPU's power-on state",
            why,
        })?;
        Ok(vcpu)
    }

    pub(super) fn progress(&self) -> u64 {
        self.progress
    }

    pub(super) fn activity(&self) -> ActivityState {
        self.activity
    }

    pub(super) fn interruptible(&self) -> bool {
        self.interruptible
    }

    pub(super) fn request_window(&mut self, wanted: bool) {
        self.window = wanted;
    }

    /// Whether an NMI would be taken.
    pub(super) fn nmi_acceptable(&self) -> bool {
        self.fd
            .get_vcpu_events()
            .is_ok_and(|events| events.nmi.masked == 0 && !state::is_busy(&events))
    }

    /// The architectural state.
    pub(super) fn state(&self) -> Result<CpuState, String> {
        let mut state = self.shadow.clone();
        state::load(&self.fd, &mut state)?;
        state.activity = self.activity;
        state.retired = self.progress;
        Ok(state)
    }

    /// Replaces the architectural state.
    pub(super) fn store(&mut self, state: &CpuState) -> Result<(), String> {
        state::store(&self.fd, state, self.id == 0)?;
        self.shadow = state.clone();
        self.activity = state.activity;
        self.progress = state.retired;
        self.interruptible = state.rflags & 1 << 9 != 0 && state.interrupt_shadow == 0;
        Ok(())
    }

    /// Handles an INIT IPI.
    pub(super) fn init(&mut self) -> Result<(), String> {
        self.change(Cpu::init)
    }

    /// Handles a start-up IPI.
    pub(super) fn sipi(&mut self, vector: u8) -> Result<(), String> {
        if self.activity != ActivityState::WaitForSipi {
            return Ok(());
        }
        self.change(|cpu| cpu.sipi(vector))
    }

    /// Applies `change` to the vCPU's state by running it on the software CPU.
    fn change(&mut self, change: impl FnOnce(&mut Cpu)) -> Result<(), String> {
        let before = self.state()?;
        self.model.set_state(&before);
        change(&mut self.model);
        let mut state = self.model.state();
        // The software CPU may not hold these, and neither INIT nor SIPI changes them.
        state.ymm_high = before.ymm_high;
        self.store(&state)
    }

    /// Queues the maskable interrupt `vector`, which the next entry delivers.
    pub(super) fn interrupt(&mut self, vector: u8) -> Result<(), String> {
        super::ioctl::interrupt(&self.fd, vector).map_err(|error| error.to_string())?;
        self.wake();
        Ok(())
    }

    /// Queues an NMI, which the next entry delivers.
    pub(super) fn nmi(&mut self) -> Result<(), String> {
        self.fd.nmi().map_err(errno_message)?;
        self.wake();
        Ok(())
    }

    fn wake(&mut self) {
        self.interruptible = false;
        if self.activity == ActivityState::Halted {
            self.activity = ActivityState::Running;
        }
    }

    /// Runs until an exit that the machine must handle, or until the first exit that uses up
    /// `budget`.
    pub(super) fn run(
        &mut self,
        memory: &mut CpuMemory,
        bus: &mut dyn Bus,
        budget: u64,
        options: &EngineOptions,
    ) -> Result<CpuExit, EngineError> {
        let mut end = self.progress.saturating_add(budget);
        let flag = &raw mut self.fd.get_kvm_run().immediate_exit;
        let mut watch = ExitWatchdog::start(flag, options.watchdog_ms)
            .map_err(|error| self.host_error(error.to_string()))?;
        loop {
            let exit = self.until_exit(memory, bus, end, options, &mut watch)?;
            if exit == CpuExit::TripleFault {
                return Ok(exit);
            }
            self.finish(memory, bus)?;
            if !self.is_busy()? {
                let run = self.fd.get_kvm_run();
                self.interruptible = run.if_flag != 0 && run.ready_for_interrupt_injection != 0;
                return Ok(exit);
            }
            // The instruction raised an exception that KVM has yet to inject, and a snapshot cannot
            // represent that. Run on to the next exit.
            end = self.progress;
        }
    }

    fn until_exit(
        &mut self,
        memory: &mut CpuMemory,
        bus: &mut dyn Bus,
        end: u64,
        options: &EngineOptions,
        watch: &mut ExitWatchdog,
    ) -> Result<CpuExit, EngineError> {
        let armed = self.preemption.arm(end.saturating_sub(self.progress));
        loop {
            self.prepare(bus);
            let left = exit::enter(&mut self.fd);
            if left == KvmExit::Interrupted {
                self.fd.set_kvm_immediate_exit(0);
                if armed && self.preemption.arrived() {
                    self.progress = end;
                    return Ok(CpuExit::Budget);
                }
                if let Some(ran_ms) = watch.interrupted() {
                    return self.handle_timeout(end, ran_ms, options);
                }
                continue;
            }
            watch.exited();
            let ExitOutcome { exit, stop } = self.serve(left, memory, bus)?;
            if let Some(exit) = exit {
                return Ok(exit);
            } else if stop {
                return Ok(CpuExit::Stop);
            } else if self.progress >= end {
                return Ok(CpuExit::Budget);
            } else if self.window && self.fd.get_kvm_run().ready_for_interrupt_injection != 0 {
                return Ok(CpuExit::InterruptWindow);
            }
        }
    }

    /// Writes the task priority and the interrupt-window request before a VM entry.
    fn prepare(&mut self, bus: &mut dyn Bus) {
        let priority = bus.read_cr8(&mut self.access());
        let window = self.window && self.exact_windows;
        self.priority = priority;
        let run = self.fd.get_kvm_run();
        run.cr8 = priority;
        run.request_interrupt_window = window.into();
    }

    fn access(&self) -> BusAccess {
        BusAccess {
            vcpu: self.id,
            retired: self.progress,
            stop: false,
        }
    }

    /// Handles a guest that exceeded the watchdog's limit: fails, or charges the host time if
    /// nondeterminism is allowed.
    fn handle_timeout(
        &mut self,
        end: u64,
        ran_ms: u64,
        options: &EngineOptions,
    ) -> Result<CpuExit, EngineError> {
        if !options.allow_nondeterminism {
            let rip = self.fd.get_regs().map_or(0, |regs| regs.rip);
            return Err(EngineError::NotDeterministic {
                vcpu: self.id,
                ran_ms,
                rip,
            });
        }
        self.counters.late_stops += 1;
        let ran = ran_ms.saturating_mul(1_000_000).max(1);
        self.progress += ran.min(end.saturating_sub(self.progress)).max(1);
        Ok(CpuExit::Budget)
    }

    /// Completes the instruction that caused the last exit, without executing another.
    fn finish(&mut self, memory: &mut CpuMemory, bus: &mut dyn Bus) -> Result<(), EngineError> {
        loop {
            self.prepare(bus);
            self.fd.set_kvm_immediate_exit(1);
            let left = exit::enter(&mut self.fd);
            self.fd.set_kvm_immediate_exit(0);
            if left == KvmExit::Interrupted {
                return Ok(());
            }
            // A split access exits once for each part.
            if !left.is_unfinished() {
                return Err(self.host_error(format!("KVM ignored `immediate_exit`: {left:?}")));
            }
            self.serve(left, memory, bus)?;
        }
    }

    fn is_busy(&self) -> Result<bool, EngineError> {
        let events = self
            .fd
            .get_vcpu_events()
            .map_err(|error| self.host_error(errno_message(error)))?;
        Ok(state::is_busy(&events))
    }

    /// Handles one exit and charges its cost to virtual time.
    fn serve(
        &mut self,
        left: KvmExit,
        memory: &mut CpuMemory,
        bus: &mut dyn Bus,
    ) -> Result<ExitOutcome, EngineError> {
        let kind = left.kind();
        let mut access = self.access();
        let mut exit = None;
        self.sync_task_priority(bus, &mut access);
        match left {
            KvmExit::PortRead { port, size, count } => {
                let bytes: Vec<u8> = (0..count)
                    .map(|_| bus.read_port(&mut access, port, size).to_le_bytes())
                    .flat_map(|value| value.into_iter().take(size.into()))
                    .collect();
                exit::answer_port(&mut self.fd, &bytes, self.mapping);
            }
            KvmExit::PortWrite { port, size, bytes } => {
                for element in bytes.chunks(size.into()) {
                    let mut value = [0; 4];
                    value[..element.len()].copy_from_slice(element);
                    bus.write_port(&mut access, port, size, u32::from_le_bytes(value));
                }
            }
            KvmExit::MemoryRead { gpa, size } => {
                let value = read_memory(bus, &mut access, gpa, size);
                exit::answer_memory(&mut self.fd, value);
            }
            KvmExit::MemoryWrite { gpa, size, value } => {
                write_memory(bus, &mut access, gpa, size, value);
            }
            KvmExit::MsrRead { index } => {
                let done = self.msr(index, |cpu| cpu.rdmsr(memory, bus, index));
                access.stop |= done.stop;
                exit::answer_msr(&mut self.fd, done.value);
            }
            KvmExit::MsrWrite { index, value } => {
                let done = self.msr(index, |cpu| cpu.wrmsr(memory, bus, index, value));
                access.stop |= done.stop;
                self.shadow = self.model.state();
                exit::answer_msr(&mut self.fd, done.value);
            }
            KvmExit::Halt => {
                self.activity = ActivityState::Halted;
                exit = Some(CpuExit::Halt);
            }
            KvmExit::Window => exit = Some(CpuExit::InterruptWindow),
            KvmExit::Shutdown => {
                self.activity = ActivityState::Shutdown;
                exit = Some(CpuExit::TripleFault);
            }
            KvmExit::Priority | KvmExit::Interrupted => {}
            KvmExit::Failed(failure) => {
                let (rip, code) = self.rip_and_code(memory);
                return Err(self.host_error(failure.describe(rip, &code)));
            }
        }
        if let Some(kind) = kind {
            self.progress += kind.cost();
            self.counters.exits[kind as usize] += 1;
        }
        Ok(ExitOutcome {
            exit,
            stop: access.stop,
        })
    }

    /// Emulates an access to a non-native MSR on the software CPU.
    fn msr(&mut self, index: u32, access: impl FnOnce(&mut Cpu) -> MsrAccess) -> MsrAccess {
        self.shadow.retired = self.progress;
        self.model.set_state(&self.shadow);
        if msr::is_native(index) || index == msr::TSC_DEADLINE {
            // Both raise #GP: a native MSR exits only if KVM rejected the value, and TSC-deadline
            // is hidden.
            return MsrAccess {
                value: None,
                stop: false,
            };
        }
        access(&mut self.model)
    }

    /// Forwards a guest change of CR8 to the local APIC.
    fn sync_task_priority(&mut self, bus: &mut dyn Bus, access: &mut BusAccess) {
        let priority = self.fd.get_kvm_run().cr8;
        if priority != self.priority {
            self.priority = priority;
            bus.write_cr8(access, priority);
        }
    }

    fn host_error(&self, description: String) -> EngineError {
        EngineError::Host {
            engine: super::NAME,
            vcpu: self.id,
            description,
        }
    }

    /// The guest's RIP and the code bytes there, up to the end of the page.
    fn rip_and_code(&self, memory: &CpuMemory) -> (u64, Vec<u8>) {
        let (Ok(regs), Ok(sregs)) = (self.fd.get_regs(), self.fd.get_sregs()) else {
            return (0, Vec::new());
        };
        let linear = sregs.cs.base.wrapping_add(regs.rip);
        let physical = match self.fd.translate_gva(linear) {
            Ok(found) if found.valid != 0 => found.physical_address,
            _ => return (regs.rip, Vec::new()),
        };
        let in_page = PAGE_BYTES - physical % PAGE_BYTES;
        let mut bytes = vec![0; in_page.min(CODE_BYTES) as usize];
        if !memory.read(physical, &mut bytes) {
            bytes.clear();
        }
        (regs.rip, bytes)
    }
}

/// Whether the bus accepts an access of this size; others are split into bytes.
fn is_plain(size: u8) -> bool {
    matches!(size, 1 | 2 | 4 | 8)
}

fn read_memory(bus: &mut dyn Bus, access: &mut BusAccess, gpa: u64, size: u8) -> u64 {
    if is_plain(size) {
        return bus.read_mmio(access, gpa, size);
    }
    (0..size).fold(0, |value, index| {
        let byte = bus.read_mmio(access, gpa.wrapping_add(index.into()), 1) & 0xff;
        value | byte << (8 * index)
    })
}

fn write_memory(bus: &mut dyn Bus, access: &mut BusAccess, gpa: u64, size: u8, value: u64) {
    if is_plain(size) {
        bus.write_mmio(access, gpa, size, value);
        return;
    }
    for index in 0..size {
        let byte = value >> (8 * index) & 0xff;
        bus.write_mmio(access, gpa.wrapping_add(index.into()), 1, byte);
    }
}

const _: () = assert!(
    KvmExitClass::Other as usize == 3,
    "`KvmExitCounters::exits` has an entry for every class"
);
