//! In-memory snapshots of a machine: save, restore, and creating a machine from a snapshot.

use super::boot::BootLayout;
use super::config::{MachineConfig, MachineError};
use super::inspect::BreakpointState;
use super::io::OutputBuffer;
use super::platform::{MachinePlatform, PlatformState};
use super::sched::SchedState;
use super::stop::MachineStop;
use super::vm::Machine;
use crate::disk::VirtualDisk;
use crate::engine::{self, EngineError, EngineKind, VcpuSnapshot};
use crate::ram::{GuestRam, RamSnapshot};
use crate::tape::{StreamState, Tape};

/// A snapshot of a machine: all state that affects its future behavior, plus its untaken outputs.
/// Unchanged RAM and disk pages are shared with other snapshots.
#[derive(Clone)]
pub struct VmSnapshot {
    pub(super) vcpus: Vec<VcpuSnapshot>,
    pub(super) ram: RamSnapshot,
    pub(super) platform: PlatformSnapshot,
    pub(super) scheduler: SchedState,
    pub(super) chain: u128,
    pub(super) booted: BootLayout,
    pub(super) windows: u32,
    pub(super) stopped: Option<MachineStop>,
}

/// The platform's part of a [`VmSnapshot`].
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
    /// Takes a snapshot. The cost is proportional to the changes since the last save or restore.
    /// The determinism log is not included.
    ///
    /// # Errors
    /// If the engine itself failed.
    pub fn save(&mut self) -> Result<VmSnapshot, EngineError> {
        // Exhaustive destructuring: a new field fails to compile until it is handled.
        let Self {
            engine,
            ram,
            platform,
            scheduler,
            chain,
            // Configuration and caches.
            model: _,
            machine_model: _,
            image: _,
            code: _,
            booted,
            external_input: _,
            interrupt_windows: windows,
            stopped,
            poisoned,
            // Debugger and boot-recording settings.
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
            stopped: stopped.clone(),
        })
    }

    /// Moves the current RAM contents into a shared image, which machines created from later
    /// snapshots map copy-on-write. This copies RAM once and makes each such machine cheaper.
    /// Results are unaffected.
    ///
    /// # Errors
    /// If the engine itself failed.
    pub fn share_ram(&mut self) -> Result<(), EngineError> {
        self.engine.collect_dirty(&mut self.ram)?;
        self.ram.share();
        Ok(())
    }

    /// The number of RAM pages written since the last save or restore, which determines the cost of
    /// the next one.
    ///
    /// # Errors
    /// If the engine itself failed.
    pub fn dirty_pages(&mut self) -> Result<usize, EngineError> {
        self.engine.collect_dirty(&mut self.ram)?;
        Ok(self.ram.dirty_pages())
    }

    /// Restores a snapshot of this machine or of one with the same configuration. Later decisions
    /// come from this machine's tape. The cost is proportional to the differences, and decoded or
    /// compiled code stays valid where memory is unchanged. An open determinism log continues.
    ///
    /// # Errors
    /// If the engine itself failed. The machine is then poisoned and can only be dropped.
    ///
    /// # Panics
    /// If the snapshot has a different number of vCPUs or RAM size.
    pub fn restore(&mut self, saved: &VmSnapshot) -> Result<(), EngineError> {
        let VmSnapshot {
            vcpus,
            ram,
            platform,
            scheduler,
            chain,
            booted,
            windows,
            stopped,
        } = saved;
        assert_eq!(
            vcpus.len(),
            self.engine.vcpus() as usize,
            "the snapshot has a different number of vCPUs"
        );
        self.poisoned = true;
        self.breakpoints = BreakpointState::default();
        self.ram.watch_writes(&[]);
        self.engine.collect_dirty(&mut self.ram)?;
        self.ram.restore(ram);
        self.restore_vcpus(vcpus, *windows)?;
        self.platform.restore(platform);
        self.scheduler
            .set_state(scheduler, self.platform.active_tape());
        self.chain = *chain;
        self.booted = booted.clone();
        self.stopped = stopped.clone();
        self.poisoned = false;
        Ok(())
    }

    /// Sets the tape that takes effect at the next restore.
    pub(crate) fn set_tape(&mut self, tape: &Tape) {
        self.platform.tape.clone_from(tape);
    }

    /// Creates a machine from a snapshot with the same configuration. Later decisions come from
    /// `config.tape`.
    ///
    /// # Errors
    /// If the configuration is invalid or the engine fails.
    pub fn resume(config: &MachineConfig<'_>, saved: &VmSnapshot) -> Result<Self, MachineError> {
        config.check_vcpus()?;
        let mut machine = Self::from_ram(config, &saved.ram, &saved.booted)?;
        machine.restore(saved)?;
        Ok(machine)
    }
}

impl Machine {
    /// Creates a machine with the given RAM contents, reusing warm caches if possible. The caller
    /// restores the vCPUs and the platform.
    fn from_ram(
        config: &MachineConfig<'_>,
        pages: &RamSnapshot,
        booted: &BootLayout,
    ) -> Result<Self, MachineError> {
        let model = config.cpu_model();
        let options = &config.engine_options;
        let code = &config.code;
        let mut ram = GuestRam::from_pages(pages, code)?;
        let mut caches = ram.take_warm_caches();
        if config.engine != EngineKind::Exact {
            caches = None;
        }
        let engine = match caches
            .and_then(|caches| engine::build_from_warm_caches(caches, &model, options, code))
        {
            Some(heir) => heir,
            None => engine::build(config.tape.model(), config.engine, &model, options, code)?,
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

    /// Creates a node's machine from its image's boot snapshot, which stopped just before the
    /// identity request was served.
    pub(super) fn from_boot_snapshot(
        config: &MachineConfig<'_>,
        saved: &VmSnapshot,
    ) -> Result<Self, MachineError> {
        let VmSnapshot {
            vcpus,
            ram,
            platform,
            scheduler,
            // No state hash has been taken yet.
            chain: _,
            booted,
            windows,
            // The machine has not stopped.
            stopped: _,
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
    /// Recycles the RAM mapping for the next machine with the same image, unless its contents are
    /// uncertain.
    fn drop(&mut self) {
        let known = !self.poisoned && !std::thread::panicking();
        if known && self.engine.collect_dirty(&mut self.ram).is_ok() {
            self.ram.recycle_on_drop(self.engine.bequeath());
        }
    }
}

impl MachinePlatform {
    /// Restores the image-wide state from a boot snapshot, keeping the node-specific state.
    fn restore_boot(&mut self, saved: &PlatformSnapshot) {
        let PlatformSnapshot {
            state,
            random,
            tsc_reads,
            // The replay has emitted the outputs, and the boot uses neither entropy nor disks.
            outputs: _,
            entropy: _,
            disks: _,
        } = saved;
        let own = &self.state;
        // No `..`: a new field must be assigned to either the image or the node.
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
            watchdog: state.watchdog.clone(),
            tsc_read: state.tsc_read,
            introduced: state.introduced,
            introduced_at: state.introduced_at,
            // The pending call comes from the snapshot; the rest is node-specific.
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
            // Not machine state.
            log: _,
            // Recomputed for each timeslice.
            plan: _,
            outputs,
            disks,
            entropy,
            // Configuration.
            tape: _,
            image_tape: _,
            identity: _,
            effects,
            // Saved with the node.
            tracer: _,
            probe: _,
            edited_call: _,
            probe_write: _,
        } = self;
        debug_assert!(effects.is_empty(), "effects are pending between steps");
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
