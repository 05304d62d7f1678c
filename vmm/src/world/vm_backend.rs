//! The production [`NodeBackend`], which runs a node on a VM. If the boot of the node's image is
//! cached, it plays back that boot's recorded output, and creates the real VM only when guest code
//! must run.

mod serialized;

pub(super) use serialized::SerializedVmBackend;

use std::sync::Arc;

use super::backend::{BackendSnapshot, Incarnation, NodeBackend};
use super::factory::VmFactory;
use crate::disk::VirtualDisk;
use crate::engine::EngineError;
use crate::machine::{
    AttachedProbe, BreakpointSet, HashComponent, ImageId, Machine, MachineConfig, MachineError,
    MachineInput, MachineOutput, MachineStop, ReplayedBoot, VmSnapshot,
};
use crate::time::VirtTime;
use crate::trace::SyscallTracer;

/// A node's machine for one incarnation.
pub(super) struct VmBackend {
    factory: Arc<VmFactory>,
    incarnation: Incarnation,
    /// Whether an external event changed execution before the identity request, so that the boot no
    /// longer matches the boot snapshot.
    diverged: bool,
    /// Breakpoints to set once the real machine exists.
    breakpoints: Option<BreakpointSet>,
    probe: Option<Arc<AttachedProbe>>,
    stage: VmStage,
}

/// The current representation of the machine.
enum VmStage {
    /// Replaying the boot snapshot.
    Replaying(Box<ReplayedBoot>),
    /// Executing.
    Machine(Box<Machine>),
    /// Creating the machine failed. The next run returns the error.
    Failed(EngineError),
}

/// The snapshot of a [`VmBackend`].
struct VmBackendSnapshot {
    /// The node's image id, so that a fork need not hash the image again.
    image: Option<ImageId>,
    incarnation: Incarnation,
    diverged: bool,
    stage: VmStageSnapshot,
}

enum VmStageSnapshot {
    Replaying(Box<ReplayedBoot>),
    Machine(Box<VmSnapshot>),
}

/// Converts a failure to create the machine partway through an incarnation.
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
        let cached = |image| factory.boots.snapshot(&config, image);
        let snapshot = config.image.and_then(cached);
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
            probe: None,
        })
    }

    /// Creates a machine from a snapshot of the same node.
    pub fn resume(
        factory: &Arc<VmFactory>,
        incarnation: Incarnation,
        saved: &BackendSnapshot,
    ) -> Result<Self, MachineError> {
        let mut backend = Self {
            factory: Arc::clone(factory),
            incarnation,
            diverged: false,
            probe: None,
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
            .expect("the snapshot was taken of a `VmBackend`");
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

    /// Leaves the replay because of an event that changes execution, and returns the real machine.
    /// `None` if it cannot be created.
    fn diverge(&mut self) -> Option<&mut Machine> {
        self.diverged |= self
            .machine_mut()
            .and_then(|it| it.boot_instructions())
            .is_none();
        self.materialize(ReplayedBoot::execute)
    }

    /// Returns the real machine, creating it with `make` if the boot is being replayed. `None` if
    /// that fails.
    fn materialize(
        &mut self,
        make: impl FnOnce(ReplayedBoot, &MachineConfig<'_>) -> Result<Machine, MachineError>,
    ) -> Option<&mut Machine> {
        let stage = std::mem::replace(&mut self.stage, VmStage::Failed(EngineError::Poisoned));
        self.stage = match stage {
            VmStage::Replaying(replay) => {
                let config = self.factory.machine_config(self.incarnation, Vec::new());
                let breakpoints = self.breakpoints.take();
                let created = make(*replay, &config).and_then(|mut machine| {
                    let waits =
                        breakpoints.map_or(Ok(()), |breakpoints| machine.watch(&breakpoints));
                    waits.map(|()| machine).map_err(MachineError::Engine)
                });
                match created {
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

    fn run_until(
        &mut self,
        until: VirtTime,
        tracer: &mut Option<Box<SyscallTracer>>,
    ) -> Result<MachineStop, EngineError> {
        if let VmStage::Replaying(replay) = &mut self.stage
            && replay.advance(until)
        {
            return Ok(MachineStop::Reached);
        }
        self.materialize(ReplayedBoot::into_machine);
        match &mut self.stage {
            VmStage::Machine(machine) => {
                machine.attach_probe(self.probe.as_ref())?;
                machine.run_traced(until, tracer)
            }
            VmStage::Failed(error) => Err(error.clone()),
            VmStage::Replaying(_) => unreachable!("`materialize` ends the replay"),
        }
    }

    fn next_event(&self) -> Option<VirtTime> {
        match &self.stage {
            VmStage::Replaying(replay) => replay.next_event(),
            VmStage::Machine(machine) => machine.next_event(),
            // Appear runnable, so that `run_until` reports the error.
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
        // A pause of zero length must not end the replay.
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

    fn set_probe(&mut self, probe: Option<AttachedProbe>) {
        self.probe = probe.map(Arc::new);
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
            // Only the exact engine replays boots, and it has no caveats.
            VmStage::Replaying(_) | VmStage::Failed(_) => Vec::new(),
        }
    }

    fn dropped_output(&self) -> (u64, u64) {
        match &self.stage {
            VmStage::Machine(machine) => (machine.outputs_dropped(), machine.console_lost()),
            // Recording drains outputs before the buffer overflows, so a replay drops none.
            VmStage::Replaying(_) | VmStage::Failed(_) => (0, 0),
        }
    }
}
