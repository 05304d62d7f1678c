//! A stand-in for a VM during the early boot, which all nodes with the same image share. It plays
//! back the boot snapshot's recorded output instead of executing guest code.

use std::sync::Arc;

use super::BootSnapshot;
use crate::disk::VirtualDisk;
use crate::engine::EngineError;
use crate::machine::config::{MachineConfig, MachineError, power_on};
use crate::machine::hash::HashComponent;
use crate::machine::image::ImageId;
use crate::machine::io::{
    MachineEvent, MachineInput, MachineOutput, MachineOutputKind, OutputBuffer,
};
use crate::machine::platform::{PlatformState, entropy_stream};
use crate::machine::state_hash::{BootingMachine, boot_components};
use crate::machine::vm::Machine;
use crate::tape::{StreamState, Tape};
use crate::time::VirtTime;

/// A booting machine that is replayed from a [`BootSnapshot`]. It buffers device input until the
/// real machine is created.
#[derive(Clone)]
pub struct ReplayedBoot {
    snapshot: Arc<BootSnapshot>,
    state: ReplayedBootState,
}

/// The per-node state of a [`ReplayedBoot`], without the shared boot snapshot.
#[derive(Clone)]
pub struct ReplayedBootState {
    pub(in crate::machine) image: ImageId,
    /// The time up to which the boot has been replayed.
    pub(in crate::machine) until: VirtTime,
    /// The number of recorded outputs emitted so far.
    pub(in crate::machine) emitted: usize,
    pub(in crate::machine) outputs: OutputBuffer,
    /// The devices in their power-on state, plus any buffered input.
    pub(in crate::machine) devices: PlatformState,
    pub(in crate::machine) disks: Vec<VirtualDisk>,
    pub(in crate::machine) entropy: StreamState,
}

impl ReplayedBoot {
    /// Starts a replay at power-on.
    ///
    /// # Panics
    /// If `config` has no [`MachineConfig::identity`].
    pub fn new(config: &MachineConfig<'_>, snapshot: Arc<BootSnapshot>) -> Self {
        let image = config.boot_image();
        let state = ReplayedBootState {
            image: image.expect("only a machine with a deferred identity has a shared boot"),
            until: VirtTime(0),
            emitted: 0,
            outputs: OutputBuffer::default(),
            devices: power_on(config),
            disks: config.attached_disks(),
            entropy: entropy_stream(&config.tape, &config.name).state().clone(),
        };
        Self { snapshot, state }
    }

    /// Resumes a saved replay. Returns `None` if the saved state does not match this configuration
    /// and boot snapshot.
    pub fn resume(
        config: &MachineConfig<'_>,
        snapshot: Arc<BootSnapshot>,
        state: ReplayedBootState,
    ) -> Option<Self> {
        let fits = config.boot_image() == Some(state.image)
            && state.until < snapshot.end
            && state.emitted <= snapshot.outputs.len();
        fits.then_some(Self { snapshot, state })
    }

    /// The per-node state, for saving.
    pub fn state(&self) -> &ReplayedBootState {
        &self.state
    }

    /// The current machine time.
    pub fn now(&self) -> VirtTime {
        self.snapshot.progress_at(self.state.until).now
    }

    /// Instructions retired since power-on.
    pub fn retired(&self) -> u64 {
        self.snapshot.progress_at(self.state.until).retired
    }

    /// The time of the next event, or `None` if a vCPU is running.
    pub fn next_event(&self) -> Option<VirtTime> {
        self.snapshot.progress_at(self.state.until).idle_until
    }

    /// Advances the replay to `until`. Returns `false` and does nothing if the recording ends by
    /// then; the caller must then call [`Self::into_machine`].
    pub fn advance(&mut self, until: VirtTime) -> bool {
        if until >= self.snapshot.end {
            return false;
        }
        if until > self.state.until {
            self.state.until = until;
            self.emit_until(until);
        }
        true
    }

    /// Emits the recorded outputs that precede `end`.
    fn emit_until(&mut self, end: VirtTime) {
        let rest = &self.snapshot.outputs[self.state.emitted..];
        let due = rest.iter().take_while(|output| output.time < end);
        for MachineOutput { time, kind } in due {
            self.state.emitted += 1;
            match kind {
                MachineOutputKind::Event(MachineEvent::Console(bytes)) => {
                    self.state.outputs.print(*time, bytes)
                }
                other => self.state.outputs.push(*time, other.clone()),
            }
        }
    }

    /// Takes the outputs since the last call, in time order.
    pub fn take_outputs(&mut self) -> Vec<MachineOutput> {
        self.state.outputs.take()
    }

    /// Accepts an input that the guest cannot see yet: frames are dropped, and control bytes are
    /// queued.
    ///
    /// # Panics
    /// If the input is an interrupt, which would change the boot.
    pub fn input(&mut self, input: MachineInput) {
        match input {
            MachineInput::Frame { nic, .. } => self.state.devices.virtio.drop_frame(nic),
            MachineInput::Control(bytes) => self.state.devices.virtio.queue_control(&bytes),
            MachineInput::Irq { .. } | MachineInput::Nmi { .. } | MachineInput::TimerNow { .. } => {
                panic!("a replayed boot cannot receive an interrupt")
            }
        }
    }

    /// Sets the total offset that clock faults apply to the guest's date.
    pub fn set_realtime_offset(&mut self, moved_ns: i64) {
        self.state.devices.wall.set_offset(moved_ns);
    }

    /// Disk number `index`.
    pub fn disk_mut(&mut self, index: usize) -> Option<&mut VirtualDisk> {
        self.state.disks.get_mut(index)
    }

    /// Powers off and returns the disks.
    pub fn into_disks(self) -> Vec<VirtualDisk> {
        self.state.disks
    }

    /// Switches to `tape`, keeping the stream positions.
    pub fn set_tape(&mut self, tape: &Tape) {
        for disk in &mut self.state.disks {
            disk.set_tape(tape);
        }
    }

    /// The components of the state hash.
    pub fn components(&mut self) -> Vec<HashComponent> {
        boot_components(BootingMachine {
            image: self.state.image,
            now: self.now(),
            retired: self.retired(),
            devices: &self.state.devices,
            disks: &mut self.state.disks,
            entropy: &self.state.entropy,
        })
    }

    /// Creates the real machine in its state at the end of the boot snapshot.
    ///
    /// # Errors
    /// If the machine cannot be created.
    pub fn into_machine(mut self, config: &MachineConfig<'_>) -> Result<Machine, MachineError> {
        self.emit_until(self.snapshot.end.after(1));
        let config = MachineConfig {
            disks: self.state.disks,
            ..config.clone()
        };
        let mut machine = Machine::from_boot_snapshot(&config, &self.snapshot.machine)?;
        machine.platform.state.virtio = self.state.devices.virtio;
        machine.platform.state.wall = self.state.devices.wall;
        machine.platform.outputs = self.state.outputs;
        Ok(machine)
    }

    /// Creates the real machine in its state at the current time, by executing the boot from
    /// power-on.
    ///
    /// # Errors
    /// If the machine cannot be created or the engine fails.
    pub fn execute(self, config: &MachineConfig<'_>) -> Result<Machine, MachineError> {
        let config = MachineConfig {
            disks: self.state.disks,
            ..config.clone()
        };
        let mut machine = Machine::new(&config)?;
        machine.platform.state.virtio = self.state.devices.virtio;
        machine.platform.state.wall = self.state.devices.wall;
        // Run in steps, so that the output buffer does not overflow.
        let mut late = Vec::new();
        while machine.now() < self.state.until {
            let next = machine.now().after(super::STEP_NS).min(self.state.until);
            if machine.run_until(next)? != crate::machine::MachineStop::Reached {
                break;
            }
            late = machine.take_outputs();
            late.retain(|output| output.time >= self.state.until);
        }
        machine.platform.outputs = self.state.outputs;
        for MachineOutput { time, kind } in late {
            machine.platform.outputs.push(time, kind);
        }
        Ok(machine)
    }
}

impl Machine {
    /// The components of the state hash. Until the guest requests its identity, they are the same
    /// as those of a [`ReplayedBoot`], because the image and the elapsed time determine the state.
    /// Pass `diverged` if an external event has changed the boot, which forces a full hash.
    ///
    /// # Errors
    /// If the engine itself failed.
    pub fn components(&mut self, diverged: bool) -> Result<Vec<HashComponent>, EngineError> {
        let image = self
            .image
            .filter(|_| !diverged && !self.platform.state.introduced);
        let Some(image) = image else {
            return Ok(self.state_hash()?.components);
        };
        Ok(boot_components(BootingMachine {
            image,
            now: self.now(),
            retired: self.retired(),
            devices: &self.platform.state,
            disks: &mut self.platform.disks,
            entropy: self.platform.entropy.state(),
        }))
    }
}
