//! A machine whose guest has not asked yet who it is, and which need not exist.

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
use crate::machine::run_loop::Machine;
use crate::machine::state_hash::{BootingMachine, boot_components};
use crate::tape::{StreamState, Tape};
use crate::time::VirtTime;

/// A machine in its beginning. All that reaches its devices meanwhile is kept here.
#[derive(Clone)]
pub struct ReplayedBoot {
    snapshot: Arc<BootSnapshot>,
    state: ReplayedBootState,
}

/// What a machine in its beginning has besides the record of it, which all with its image share.
#[derive(Clone)]
pub struct ReplayedBootState {
    pub(in crate::machine) image: ImageId,
    /// Until when it was run.
    pub(in crate::machine) until: VirtTime,
    /// How many outputs of the record have been given out.
    pub(in crate::machine) emitted: usize,
    pub(in crate::machine) outputs: OutputBuffer,
    /// The devices, as they are after power-on but for what came from outside.
    pub(in crate::machine) devices: PlatformState,
    pub(in crate::machine) disks: Vec<VirtualDisk>,
    pub(in crate::machine) entropy: StreamState,
}

impl ReplayedBoot {
    /// A machine of this configuration at power-on.
    ///
    /// # Panics
    /// If the machine knows itself from power-on.
    pub fn new(config: &MachineConfig<'_>, snapshot: Arc<BootSnapshot>) -> Self {
        let image = config.boot_image();
        let state = ReplayedBootState {
            image: image.expect("only a machine that has to be told who it is begins as others"),
            until: VirtTime(0),
            emitted: 0,
            outputs: OutputBuffer::default(),
            devices: power_on(config),
            disks: config.attached_disks(),
            entropy: entropy_stream(&config.tape, &config.name).state().clone(),
        };
        Self { snapshot, state }
    }

    /// A machine of this configuration that goes on where another one was. None if that can't have been
    /// within this beginning.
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

    /// What it has besides the record of its beginning.
    pub fn state(&self) -> &ReplayedBootState {
        &self.state
    }

    /// The present moment.
    pub fn now(&self) -> VirtTime {
        self.snapshot.progress_at(self.state.until).now
    }

    /// Instructions retired since power-on.
    pub fn retired(&self) -> u64 {
        self.snapshot.progress_at(self.state.until).retired
    }

    /// When something happens next: none if a vCPU runs.
    pub fn next_event(&self) -> Option<VirtTime> {
        self.snapshot.progress_at(self.state.until).idle_until
    }

    /// Lets time pass. False, and nothing happens, if the beginning is over by then: the machine has to be
    /// [made](Self::into_machine).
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

    /// Gives out what comes before `moment`.
    fn emit_until(&mut self, moment: VirtTime) {
        let rest = &self.snapshot.outputs[self.state.emitted..];
        let due = rest.iter().take_while(|output| output.time < moment);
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

    /// Takes what it gave out since the last call, in the order of the times.
    pub fn take_outputs(&mut self) -> Vec<MachineOutput> {
        self.state.outputs.take()
    }

    /// Takes an input that the guest can't see yet.
    ///
    /// # Panics
    /// If it is an interrupt, which changes what is executed.
    pub fn input(&mut self, input: MachineInput) {
        match input {
            MachineInput::Frame { nic, .. } => self.state.devices.virtio.drop_frame(nic),
            MachineInput::Control(bytes) => self.state.devices.virtio.queue_control(&bytes),
            MachineInput::Irq { .. } | MachineInput::Nmi { .. } | MachineInput::TimerNow { .. } => {
                panic!("a machine that is not executed was given an interrupt")
            }
        }
    }

    /// From now on faults have moved the date so far.
    pub fn set_realtime_offset(&mut self, moved_ns: i64) {
        self.state.devices.wall.set_offset(moved_ns);
    }

    /// Disk number `index`.
    pub fn disk_mut(&mut self, index: usize) -> Option<&mut VirtualDisk> {
        self.state.disks.get_mut(index)
    }

    /// Ends it and gives back its disks.
    pub fn into_disks(self) -> Vec<VirtualDisk> {
        self.state.disks
    }

    /// Goes on with the decisions of `tape`.
    pub fn set_tape(&mut self, tape: &Tape) {
        for disk in &mut self.state.disks {
            disk.set_tape(tape);
        }
    }

    /// The digests of what decides what it does next.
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

    /// Makes the machine as it is at the end of the beginning.
    ///
    /// # Errors
    /// If it can't be made.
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

    /// Makes the machine as it is now, by executing what it did.
    ///
    /// # Errors
    /// If it can't be made, or the engine failed.
    pub fn execute(self, config: &MachineConfig<'_>) -> Result<Machine, MachineError> {
        let config = MachineConfig {
            disks: self.state.disks,
            ..config.clone()
        };
        let mut machine = Machine::new(&config)?;
        machine.platform.state.virtio = self.state.devices.virtio;
        machine.platform.state.wall = self.state.devices.wall;
        // In steps, so that no output is lost.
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
    /// The digests of everything that decides what the machine does next. As long as its guest has not asked
    /// who it is, that follows from its image and its age, and `touched` tells whether anything from outside
    /// has changed what it executes.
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
