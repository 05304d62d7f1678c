//! Saves a machine and puts it back.

use super::boot::BootLayout;
use super::config::{MachineConfig, MachineError};
use super::inspect::BreakpointState;
use super::io::OutputBuffer;
use super::platform::{MachinePlatform, PlatformState};
use super::run_loop::Machine;
use super::sched::SchedState;
use super::stop::MachineStop;
use crate::disk::VirtualDisk;
use crate::engine::{self, EngineError, EngineKind, VcpuSnapshot};
use crate::ram::{GuestRam, RamSnapshot};
use crate::tape::{StreamState, Tape};

/// A machine at a moment, with everything that decides what it does next, and what nobody has taken out of it
/// yet. It shares all pages of RAM and of disks with other moments as far as they are the same.
#[derive(Clone)]
pub struct VmSnapshot {
    pub(super) vcpus: Vec<VcpuSnapshot>,
    pub(super) ram: RamSnapshot,
    pub(super) platform: PlatformSnapshot,
    pub(super) scheduler: SchedState,
    pub(super) chain: u128,
    pub(super) booted: BootLayout,
    pub(super) windows: u32,
    pub(super) over: Option<MachineStop>,
}

/// What surrounds the vCPUs.
#[derive(Clone)]
pub(super) struct PlatformSnapshot {
    pub state: PlatformState,
    pub random: StreamState,
    pub entropy: StreamState,
    pub tsc_reads: u64,
    pub outputs: OutputBuffer,
    pub disks: Vec<VirtualDisk>,
}

impl Machine {
    /// Saves the machine. Its cost is that of what changed since it was saved or put back last. A determinism
    /// log is no part of it.
    ///
    /// # Errors
    /// If the engine itself failed.
    pub fn save(&mut self) -> Result<VmSnapshot, EngineError> {
        // Every field is named, so that a new one can't be forgotten.
        let Self {
            engine,
            ram,
            platform,
            scheduler,
            chain,
            // What it is, and where its code is.
            model: _,
            machine_model: _,
            image: _,
            code: _,
            booted,
            external_input: _,
            interrupt_windows: windows,
            halted: over,
            poisoned,
            // Is about how it is run, and by whom.
            breakpoints: _,
            stop_at_identity_request: _,
            idle_jumps: _,
        } = self;
        if *poisoned {
            return Err(EngineError::Poisoned);
        }
        engine.collect_dirty(ram)?;
        let vcpus = (0..engine.vcpus()).map(|vcpu| engine.save(vcpu));
        Ok(VmSnapshot {
            vcpus: vcpus.collect::<Result<_, _>>()?,
            ram: ram.save(),
            platform: platform.save(),
            scheduler: scheduler.state(),
            chain: *chain,
            booted: booted.clone(),
            windows: *windows,
            over: over.clone(),
        })
    }

    /// Has machines that are made of what is saved from now on share with each other what RAM holds now,
    /// until they write. That costs once what it holds, and makes each of them cheaper; no effect on results.
    ///
    /// # Errors
    /// If the engine itself failed.
    pub fn share_ram(&mut self) -> Result<(), EngineError> {
        self.engine.collect_dirty(&mut self.ram)?;
        self.ram.share();
        Ok(())
    }

    /// How many pages of RAM were written since the machine was saved or put back last: what the next time
    /// costs.
    ///
    /// # Errors
    /// If the engine itself failed.
    pub fn dirty_pages(&mut self) -> Result<usize, EngineError> {
        self.engine.collect_dirty(&mut self.ram)?;
        Ok(self.ram.dirty_pages())
    }

    /// Puts back what was saved of this machine, or of another one of the same configuration. Later decisions
    /// are those of this machine's tape. Its cost is that of what differs. Code that was decoded or compiled
    /// is kept where memory is the same. A determinism log goes on.
    ///
    /// # Errors
    /// If the engine itself failed. The machine is then poisoned: it can only be dropped.
    ///
    /// # Panics
    /// If the other one has another number of vCPUs or another size of RAM.
    pub fn restore(&mut self, saved: &VmSnapshot) -> Result<(), EngineError> {
        let VmSnapshot {
            vcpus,
            ram,
            platform,
            scheduler,
            chain,
            booted,
            windows,
            over,
        } = saved;
        assert_eq!(
            vcpus.len(),
            self.engine.vcpus() as usize,
            "what is put back is of the same configuration"
        );
        self.poisoned = true;
        self.breakpoints = BreakpointState::default();
        self.engine.collect_dirty(&mut self.ram)?;
        self.ram.restore(ram);
        self.restore_vcpus(vcpus, *windows)?;
        self.platform.restore(platform);
        self.scheduler
            .set_state(scheduler, self.platform.active_tape());
        self.chain = *chain;
        self.booted = booted.clone();
        self.halted = over.clone();
        self.poisoned = false;
        Ok(())
    }

    /// What is put back into it from now on decides by another tape.
    pub(crate) fn set_tape(&mut self, tape: &Tape) {
        self.platform.tape.clone_from(tape);
    }

    /// Makes a machine that goes on where another one of the same configuration was saved, with the decisions
    /// of its own tape.
    ///
    /// # Errors
    /// If the configuration is not possible, or the engine failed.
    pub fn resume(config: &MachineConfig<'_>, saved: &VmSnapshot) -> Result<Self, MachineError> {
        config.check_vcpus()?;
        let mut machine = Self::from_ram(config, &saved.ram, &saved.booted)?;
        machine.restore(saved)?;
        Ok(machine)
    }
}

impl Machine {
    /// A machine whose RAM holds what was saved.
    fn from_ram(
        config: &MachineConfig<'_>,
        pages: &RamSnapshot,
        booted: &BootLayout,
    ) -> Result<Self, MachineError> {
        let model = config.cpu_model();
        let (options, code) = (&config.engine_options, &config.code);
        let mut ram = GuestRam::from_pages(pages, code)?;
        let caches = ram
            .take_warm_caches()
            .filter(|_| config.engine == EngineKind::Exact);
        let engine = match caches
            .and_then(|caches| engine::build_from_warm_caches(caches, &model, options, code))
        {
            Some(heir) => heir,
            None => engine::build(config.engine, &model, options, code)?,
        };
        Ok(Self::assemble(config, engine, ram, booted.clone()))
    }

    fn restore_vcpus(&mut self, vcpus: &[VcpuSnapshot], windows: u32) -> Result<(), EngineError> {
        for (vcpu, saved) in (0..).zip(vcpus) {
            self.engine.restore(vcpu, saved)?;
            let wanted = windows >> vcpu & 1 != 0;
            self.engine.request_interrupt_window(vcpu, wanted);
        }
        self.interrupt_windows = windows;
        Ok(())
    }

    /// Makes a machine that goes on where another one with its image was saved in front of the answer to the
    /// question who it is.
    pub(super) fn from_boot_snapshot(
        config: &MachineConfig<'_>,
        saved: &VmSnapshot,
    ) -> Result<Self, MachineError> {
        let VmSnapshot {
            vcpus,
            ram,
            platform,
            scheduler,
            // Nothing was hashed yet.
            chain: _,
            booted,
            windows,
            // It goes on.
            over: _,
        } = saved;
        let mut machine = Self::from_ram(config, ram, booted)?;
        machine.restore_vcpus(vcpus, *windows)?;
        machine.platform.restore_boot(platform);
        machine
            .scheduler
            .set_state(scheduler, &machine.platform.image_tape);
        Ok(machine)
    }
}

impl Drop for Machine {
    /// Has the next machine with the same image go on with its RAM, unless it is not known what that holds.
    fn drop(&mut self) {
        let known = !self.poisoned && !std::thread::panicking();
        if known && self.engine.collect_dirty(&mut self.ram).is_ok() {
            self.ram.recycle_on_drop(self.engine.bequeath());
        }
    }
}

impl MachinePlatform {
    /// Goes on where a platform with the same image was saved, with what this one has of its node and its
    /// life.
    fn restore_boot(&mut self, saved: &PlatformSnapshot) {
        let PlatformSnapshot {
            state,
            random,
            tsc_reads,
            // Were given out already, or have not been drawn from.
            outputs: _,
            entropy: _,
            disks: _,
        } = saved;
        let own = &self.state;
        // Every field is named, so that it is said of a new one whose it is.
        self.state = PlatformState {
            clock: state.clock.clone(),
            tsc: state.tsc,
            lapics: state.lapics.clone(),
            ioapic: state.ioapic.clone(),
            pic: state.pic.clone(),
            pit: state.pit.clone(),
            rtc: state.rtc.clone(),
            serial: state.serial.clone(),
            reset: state.reset.clone(),
            signals: state.signals.clone(),
            shutdown: state.shutdown,
            unclaimed: state.unclaimed,
            timer_delay: state.timer_delay,
            attention: state.attention.clone(),
            tsc_read: state.tsc_read,
            introduced: state.introduced,
            introduced_at: state.introduced_at,
            // The call is the guest's, and all else the node's.
            sdk: own.sdk.clone().with_pending_call_from(&state.sdk),
            wall: own.wall,
            virtio: own.virtio.clone(),
        };
        self.random = self.image_tape.resume(random);
        self.tsc_reads = *tsc_reads;
    }

    fn save(&self) -> PlatformSnapshot {
        let Self {
            state,
            random,
            tsc_reads,
            // Is no part of the machine.
            log: _,
            // Is made for each turn.
            plan: _,
            outputs,
            disks,
            entropy,
            // What it is.
            tape: _,
            image_tape: _,
            identity: _,
            effects,
        } = self;
        debug_assert!(effects.is_empty(), "a step has carried out its effects");
        PlatformSnapshot {
            state: state.clone(),
            random: random.state().clone(),
            entropy: entropy.state().clone(),
            tsc_reads: *tsc_reads,
            outputs: outputs.clone(),
            disks: disks.clone(),
        }
    }

    fn restore(&mut self, saved: &PlatformSnapshot) {
        let PlatformSnapshot {
            state,
            random,
            entropy,
            tsc_reads,
            outputs,
            disks,
        } = saved;
        self.state.clone_from(state);
        self.random = self.active_tape().resume(random);
        self.entropy = self.tape.resume(entropy);
        self.tsc_reads = *tsc_reads;
        self.outputs.clone_from(outputs);
        self.disks.clone_from(disks);
        for disk in &mut self.disks {
            disk.set_tape(&self.tape);
        }
    }
}
