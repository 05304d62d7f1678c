//! A machine in one of its node's lives, whose beginning it need not execute.

mod serialized;

pub(super) use serialized::SerializedVmBackend;

use std::sync::Arc;

use super::backend::{BackendSnapshot, Incarnation, NodeBackend};
use super::factory::VmFactory;
use crate::disk::VirtualDisk;
use crate::engine::EngineError;
use crate::machine::{
    BreakpointSet, HashComponent, ImageId, Machine, MachineConfig, MachineError, MachineInput,
    MachineOutput, MachineStop, ReplayedBoot, VmSnapshot,
};
use crate::time::VirtTime;

/// A machine in a life.
pub(super) struct VmBackend {
    factory: Arc<VmFactory>,
    incarnation: Incarnation,
    /// Whether something from outside has changed what it executes before its guest asked who it is, so that
    /// its beginning does not follow from its image.
    diverged: bool,
    /// What it waits for as soon as it executes.
    breakpoints: Option<BreakpointSet>,
    stage: VmStage,
}

/// How far it is.
enum VmStage {
    /// It does what is known.
    Replaying(Box<ReplayedBoot>),
    /// It executes.
    Machine(Box<Machine>),
    /// It could not be made, which whoever runs it next is told.
    Failed(EngineError),
}

/// What is saved of it.
struct VmBackendSnapshot {
    /// What the node's machines boot, so that a fork need not find it out again.
    image: Option<ImageId>,
    incarnation: Incarnation,
    diverged: bool,
    stage: VmStageSnapshot,
}

enum VmStageSnapshot {
    Replaying(Box<ReplayedBoot>),
    Machine(Box<VmSnapshot>),
}

/// Making a machine failed in the middle of a life.
fn engine_error(error: MachineError) -> EngineError {
    match error {
        MachineError::Engine(error) => error,
        other => EngineError::NotMade {
            why: other.to_string(),
        },
    }
}

impl VmBackend {
    /// A machine at power-on.
    pub fn new(
        factory: &Arc<VmFactory>,
        incarnation: Incarnation,
        disks: Vec<VirtualDisk>,
    ) -> Result<Self, MachineError> {
        let config = factory.power_on_config(incarnation, disks);
        let known = |image| factory.boots.snapshot(&config, image);
        let snapshot = config.image.and_then(known);
        let stage = match snapshot {
            Some(snapshot) => VmStage::Replaying(Box::new(ReplayedBoot::new(&config, snapshot))),
            None => VmStage::Machine(Box::new(Machine::new(&config)?)),
        };
        Ok(Self {
            factory: Arc::clone(factory),
            incarnation,
            diverged: false,
            breakpoints: None,
            stage,
        })
    }

    /// A machine that goes on where one of its node was saved.
    pub fn resume(
        factory: &Arc<VmFactory>,
        incarnation: Incarnation,
        saved: &BackendSnapshot,
    ) -> Result<Self, MachineError> {
        let mut backend = Self {
            factory: Arc::clone(factory),
            incarnation,
            diverged: false,
            breakpoints: None,
            stage: VmStage::Failed(EngineError::Poisoned),
        };
        backend.restore_from(saved)?;
        Ok(backend)
    }

    fn restore_from(&mut self, saved: &BackendSnapshot) -> Result<(), MachineError> {
        let VmBackendSnapshot {
            image,
            incarnation,
            diverged,
            stage,
        } = saved
            .downcast_ref()
            .expect("what is put back into a machine was saved of one");
        if let Some(image) = image {
            self.factory.image.get_or_init(|| *image);
        }
        self.incarnation = *incarnation;
        self.diverged = *diverged;
        self.breakpoints = None;
        match (&mut self.stage, stage) {
            (VmStage::Machine(machine), VmStageSnapshot::Machine(saved)) => {
                machine.set_tape(&self.factory.tape());
                machine.restore(saved)?;
            }
            (_, VmStageSnapshot::Machine(saved)) => {
                let config = self.factory.machine_config(*incarnation, Vec::new());
                self.stage = VmStage::Machine(Box::new(Machine::resume(&config, saved)?));
            }
            (_, VmStageSnapshot::Replaying(saved)) => {
                let mut replay = saved.clone();
                replay.set_tape(&self.factory.tape());
                self.stage = VmStage::Replaying(replay);
            }
        }
        Ok(())
    }

    /// The machine, which has to execute from now on although its beginning is known. None if it could not be
    /// made.
    fn diverge(&mut self) -> Option<&mut Machine> {
        self.diverged |= self
            .machine_mut()
            .and_then(|it| it.boot_instructions())
            .is_none();
        self.materialize(ReplayedBoot::execute)
    }

    /// The machine, which `make` makes if it has only begun. None if it could not be made.
    fn materialize(
        &mut self,
        make: impl FnOnce(ReplayedBoot, &MachineConfig<'_>) -> Result<Machine, MachineError>,
    ) -> Option<&mut Machine> {
        let stage = std::mem::replace(&mut self.stage, VmStage::Failed(EngineError::Poisoned));
        self.stage = match stage {
            VmStage::Replaying(replay) => {
                let config = self.factory.machine_config(self.incarnation, Vec::new());
                let breakpoints = self.breakpoints.take();
                let made = make(*replay, &config).and_then(|mut machine| {
                    let waits =
                        breakpoints.map_or(Ok(()), |breakpoints| machine.watch(&breakpoints));
                    waits.map(|()| machine).map_err(MachineError::Engine)
                });
                match made {
                    Ok(machine) => VmStage::Machine(Box::new(machine)),
                    Err(error) => VmStage::Failed(engine_error(error)),
                }
            }
            other => other,
        };
        match &mut self.stage {
            VmStage::Machine(machine) => Some(machine),
            VmStage::Replaying(_) | VmStage::Failed(_) => None,
        }
    }
}

impl NodeBackend for VmBackend {
    fn now(&self) -> VirtTime {
        match &self.stage {
            VmStage::Replaying(replay) => replay.now(),
            VmStage::Machine(machine) => machine.now(),
            VmStage::Failed(_) => VirtTime(0),
        }
    }

    fn run_until(&mut self, until: VirtTime) -> Result<MachineStop, EngineError> {
        if let VmStage::Replaying(replay) = &mut self.stage
            && replay.advance(until)
        {
            return Ok(MachineStop::Reached);
        }
        self.materialize(ReplayedBoot::into_machine);
        match &mut self.stage {
            VmStage::Machine(machine) => machine.run_until(until),
            VmStage::Failed(error) => Err(error.clone()),
            VmStage::Replaying(_) => unreachable!("the machine was made or has failed"),
        }
    }

    fn next_event(&self) -> Option<VirtTime> {
        match &self.stage {
            VmStage::Replaying(replay) => replay.next_event(),
            VmStage::Machine(machine) => machine.next_event(),
            // Whoever runs it is told.
            VmStage::Failed(_) => None,
        }
    }

    fn take_outputs(&mut self) -> Vec<MachineOutput> {
        match &mut self.stage {
            VmStage::Replaying(replay) => replay.take_outputs(),
            VmStage::Machine(machine) => machine.take_outputs(),
            VmStage::Failed(_) => Vec::new(),
        }
    }

    fn input(&mut self, input: MachineInput) {
        if input.is_interrupt() {
            if let Some(machine) = self.diverge() {
                machine.input(input);
            }
            return;
        }
        match &mut self.stage {
            VmStage::Replaying(replay) => replay.input(input),
            VmStage::Machine(machine) => machine.input(input),
            VmStage::Failed(_) => {}
        }
    }

    fn skip_to(&mut self, time: VirtTime) {
        // Standing still for no time changes nothing.
        if time > self.now()
            && let Some(machine) = self.diverge()
        {
            machine.skip_to(time);
        }
    }

    fn set_rate(&mut self, instructions_per_us: u64) {
        if let Some(machine) = self.diverge() {
            machine.set_rate(instructions_per_us);
        }
    }

    fn delay_timers(&mut self, by_ns: u64) {
        if let Some(machine) = self.diverge() {
            machine.delay_timers(by_ns);
        }
    }

    fn set_realtime_offset(&mut self, moved_ns: i64) {
        match &mut self.stage {
            VmStage::Replaying(replay) => replay.set_realtime_offset(moved_ns),
            VmStage::Machine(machine) => machine.set_realtime_offset(moved_ns),
            VmStage::Failed(_) => {}
        }
    }

    fn disk_mut(&mut self, index: usize) -> Option<&mut VirtualDisk> {
        match &mut self.stage {
            VmStage::Replaying(replay) => replay.disk_mut(index),
            VmStage::Machine(machine) => machine.disk_mut(index),
            VmStage::Failed(_) => None,
        }
    }

    fn into_disks(self: Box<Self>) -> Vec<VirtualDisk> {
        match self.stage {
            VmStage::Replaying(replay) => replay.into_disks(),
            VmStage::Machine(machine) => machine.into_disks(),
            VmStage::Failed(_) => Vec::new(),
        }
    }

    fn save(&mut self) -> Result<BackendSnapshot, EngineError> {
        let stage = match &mut self.stage {
            VmStage::Replaying(replay) => VmStageSnapshot::Replaying(replay.clone()),
            VmStage::Machine(machine) => VmStageSnapshot::Machine(Box::new(machine.save()?)),
            VmStage::Failed(error) => return Err(error.clone()),
        };
        Ok(Arc::new(VmBackendSnapshot {
            image: self.factory.image.get().copied(),
            incarnation: self.incarnation,
            diverged: self.diverged,
            stage,
        }))
    }

    fn restore(&mut self, saved: &BackendSnapshot) -> Result<(), EngineError> {
        self.restore_from(saved).map_err(engine_error)
    }

    fn components(&mut self) -> Result<Vec<HashComponent>, EngineError> {
        match &mut self.stage {
            VmStage::Replaying(replay) => Ok(replay.components()),
            VmStage::Machine(machine) => machine.components(self.diverged),
            VmStage::Failed(error) => Err(error.clone()),
        }
    }

    fn retired(&self) -> u64 {
        match &self.stage {
            VmStage::Replaying(replay) => replay.retired(),
            VmStage::Machine(machine) => machine.retired(),
            VmStage::Failed(_) => 0,
        }
    }

    fn boot_instructions(&self) -> u64 {
        match &self.stage {
            _ if self.diverged => 0,
            VmStage::Machine(machine) => machine.boot_instructions().unwrap_or(machine.retired()),
            VmStage::Replaying(_) | VmStage::Failed(_) => self.retired(),
        }
    }

    fn watch(&mut self, breakpoints: &BreakpointSet) -> Result<(), EngineError> {
        match &mut self.stage {
            VmStage::Machine(machine) => machine.watch(breakpoints),
            VmStage::Replaying(_) => {
                self.breakpoints = Some(breakpoints.clone());
                Ok(())
            }
            VmStage::Failed(_) => Ok(()),
        }
    }

    fn machine_mut(&mut self) -> Option<&mut Machine> {
        match &mut self.stage {
            VmStage::Machine(machine) => Some(machine),
            VmStage::Replaying(_) | VmStage::Failed(_) => None,
        }
    }

    fn inspect(&mut self) -> Option<&Machine> {
        self.materialize(ReplayedBoot::execute)
            .map(|machine| &*machine)
    }

    fn caveats(&self) -> Vec<String> {
        match &self.stage {
            VmStage::Machine(machine) => machine.caveats(),
            // Only the exact engine begins so, which can promise everything.
            VmStage::Replaying(_) | VmStage::Failed(_) => Vec::new(),
        }
    }

    fn dropped_output(&self) -> (u64, u64) {
        match &self.stage {
            VmStage::Machine(machine) => (machine.outputs_dropped(), machine.console_lost()),
            // A record with losses would have lost as much in each life; its outputs are taken in time.
            VmStage::Replaying(_) | VmStage::Failed(_) => (0, 0),
        }
    }
}
