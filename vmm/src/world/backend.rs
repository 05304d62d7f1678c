//! What the world needs of a machine, so that it can be tested with scripted ones.

use std::any::Any;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::disk::VirtualDisk;
use crate::engine::EngineError;
use crate::machine::{
    BreakpointSet, HashComponent, Machine, MachineError, MachineInput, MachineOutput, MachineStop,
};
use crate::tape::Tape;
use crate::time::VirtTime;

/// A machine at a moment, which only machines of the same kind can make something of.
pub(super) type BackendSnapshot = Arc<dyn Any + Send + Sync>;

/// A machine in its own time, which begins at its power-on.
pub(super) trait NodeBackend: Send {
    /// The present moment.
    fn now(&self) -> VirtTime;

    /// Runs until `until`, or a little further if that lies within an instruction, or until the
    /// machine is over.
    fn run_until(&mut self, until: VirtTime) -> Result<MachineStop, EngineError>;

    /// When something happens next if nothing comes from outside, the end of time for never; `None`
    /// if a vCPU runs.
    fn next_event(&self) -> Option<VirtTime>;

    /// Takes what it gave out since the last time, in the order of time.
    fn take_outputs(&mut self) -> Vec<MachineOutput>;

    /// Gives it something at the present moment.
    fn input(&mut self, input: MachineInput);

    /// Lets time pass in which nothing executes.
    fn skip_to(&mut self, time: VirtTime);

    /// Sets how many instructions a microsecond has from now on.
    fn set_rate(&mut self, instructions_per_us: u64);

    /// Lets timers expire so many nanoseconds late from now on.
    fn delay_timers(&mut self, by_ns: u64);

    /// From now on faults have moved its date so many nanoseconds from what it would be without them.
    fn set_realtime_offset(&mut self, moved_ns: i64);

    /// One of its disks.
    fn disk_mut(&mut self, index: usize) -> Option<&mut VirtualDisk>;

    /// Ends it at once and takes its disks out.
    fn into_disks(self: Box<Self>) -> Vec<VirtualDisk>;

    /// Saves everything that decides what it does next, and what it gave out and nobody took.
    fn save(&mut self) -> Result<BackendSnapshot, EngineError>;

    /// Puts back what was saved of this machine, or of another one of its node.
    fn restore(&mut self, saved: &BackendSnapshot) -> Result<(), EngineError>;

    /// The digests of everything that decides what it does next.
    fn components(&mut self) -> Result<Vec<HashComponent>, EngineError>;

    /// Instructions retired since power-on.
    fn retired(&self) -> u64;

    /// Those of them that follow from its image, whether its boot is executed or not.
    fn boot_instructions(&self) -> u64 {
        0
    }

    /// The machine as it is now, to be looked at. One whose boot is not executed is executed for that, which
    /// whoever looks has to undo. None if there is none.
    fn inspect(&mut self) -> Option<&Machine> {
        None
    }

    /// Waits for something from now on, or from when it begins to execute, until it is put back.
    fn watch(&mut self, _: &BreakpointSet) -> Result<(), EngineError> {
        Ok(())
    }

    /// The machine, if it executes.
    fn machine_mut(&mut self) -> Option<&mut Machine> {
        None
    }

    /// What its engine can't promise on this host.
    fn caveats(&self) -> Vec<String>;

    /// Outputs that were lost because there were too many, and bytes of the console.
    fn dropped_output(&self) -> (u64, u64);
}

/// One time that a node is on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Incarnation {
    /// Its number, from zero.
    pub number: u64,
    /// What the node's clock shows when it begins, counted from the beginning of the first one.
    pub born: VirtTime,
    /// How far faults have moved the node's date, in nanoseconds.
    pub moved_ns: i64,
}

/// Makes the machines of a node.
pub(super) trait MachineFactory: Send {
    /// Gets what machines with these disks begin with, unless another thread is at it.
    fn prepare(&self, _: &[VirtualDisk]) {}

    /// The machine of a life, with these disks.
    fn create(
        &self,
        incarnation: Incarnation,
        disks: Vec<VirtualDisk>,
    ) -> Result<Box<dyn NodeBackend>, MachineError>;

    /// A machine that goes on where one of this node was saved, in the life in which that was.
    fn resume(
        &self,
        incarnation: Incarnation,
        saved: &BackendSnapshot,
    ) -> Result<Box<dyn NodeBackend>, MachineError>;

    /// Machines that are made or put back from now on decide by another tape.
    fn set_tape(&self, tape: &Arc<Tape>);

    /// Instructions per microsecond when nothing throttles the node.
    fn rate(&self) -> u64;
}
