//! The traits through which a simulated cluster (a *world*) creates and runs its nodes' VMs. Tests
//! implement them with scripted machines.

use std::any::Any;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::disk::VirtualDisk;
use crate::engine::EngineError;
use crate::machine::{
    AttachedProbe, BreakpointSet, HashComponent, Machine, MachineError, MachineInput,
    MachineOutput, MachineStop,
};
use crate::tape::Tape;
use crate::time::VirtTime;
use crate::trace::SyscallTracer;

/// A type-erased snapshot, which only a backend of the same type can restore.
pub(super) type BackendSnapshot = Arc<dyn Any + Send + Sync>;

/// The machine that a node runs on. Its times are machine time, which starts at power-on.
pub(super) trait NodeBackend: Send {
    /// The current machine time.
    fn now(&self) -> VirtTime;

    /// Runs until `until` or until the machine stops. May overshoot by part of an instruction.
    fn run_until(
        &mut self,
        until: VirtTime,
        tracer: &mut Option<Box<SyscallTracer>>,
    ) -> Result<MachineStop, EngineError>;

    /// The time of the next event in the absence of input: `None` if a vCPU is runnable,
    /// `VirtTime(u64::MAX)` if nothing is scheduled.
    fn next_event(&self) -> Option<VirtTime>;

    /// Takes the outputs since the last call, in time order.
    fn take_outputs(&mut self) -> Vec<MachineOutput>;

    /// Delivers an input at the current time.
    fn input(&mut self, input: MachineInput);

    /// Advances the clock without executing.
    fn skip_to(&mut self, time: VirtTime);

    /// Sets the execution rate.
    fn set_rate(&mut self, instructions_per_us: u64);

    /// Delays timer interrupts by `by_ns` nanoseconds.
    fn delay_timers(&mut self, by_ns: u64);

    /// Sets the total offset that clock faults apply to the guest's date.
    fn set_realtime_offset(&mut self, moved_ns: i64);

    /// Disk number `index`.
    fn disk_mut(&mut self, index: usize) -> Option<&mut VirtualDisk>;

    /// Powers off and returns the disks.
    fn into_disks(self: Box<Self>) -> Vec<VirtualDisk>;

    /// Takes a snapshot, including the untaken outputs.
    fn save(&mut self) -> Result<BackendSnapshot, EngineError>;

    /// Restores a snapshot from any incarnation of the same node.
    fn restore(&mut self, saved: &BackendSnapshot) -> Result<(), EngineError>;

    /// The components of the state hash.
    fn components(&mut self) -> Result<Vec<HashComponent>, EngineError>;

    /// Instructions retired since power-on.
    fn retired(&self) -> u64;

    /// The retired instructions that belong to the image's shared boot, whether that was executed
    /// or replayed.
    fn boot_instructions(&self) -> u64 {
        0
    }

    /// The real machine, for inspection; `None` if there is none. A replayed boot is executed
    /// first, so the caller must restore a snapshot afterwards.
    fn inspect(&mut self) -> Option<&Machine> {
        None
    }

    /// Sets breakpoints until the next restore. During a replayed boot, they take effect when
    /// execution starts.
    fn watch(&mut self, _: &BreakpointSet) -> Result<(), EngineError> {
        Ok(())
    }

    /// Sets or removes the probe for the following runs.
    fn set_probe(&mut self, _: Option<AttachedProbe>) {}

    /// The real machine, or `None` during a replayed boot.
    fn machine_mut(&mut self) -> Option<&mut Machine> {
        None
    }

    /// The engine's sources of nondeterminism on this host.
    fn caveats(&self) -> Vec<String>;

    /// The number of outputs and of console bytes dropped because a buffer was full.
    fn dropped_output(&self) -> (u64, u64);
}

/// One power-on period of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Incarnation {
    /// The zero-based sequence number.
    pub number: u64,
    /// The node's local time at this power-on.
    pub started_at: VirtTime,
    /// The offset from clock faults at this power-on, in nanoseconds.
    pub moved_ns: i64,
}

/// Creates a node's machine for each incarnation.
pub(super) trait MachineFactory: Send {
    /// Loads or records the boot snapshot ahead of time, unless another thread is already doing so.
    fn prepare(&self, _: &[VirtualDisk]) {}

    /// Creates the machine for an incarnation, at power-on.
    fn create(
        &self,
        incarnation: Incarnation,
        disks: Vec<VirtualDisk>,
    ) -> Result<Box<dyn NodeBackend>, MachineError>;

    /// Creates a machine from a snapshot that was taken during the given incarnation.
    fn resume(
        &self,
        incarnation: Incarnation,
        saved: &BackendSnapshot,
    ) -> Result<Box<dyn NodeBackend>, MachineError>;

    /// Sets the tape for machines that are created or restored from now on.
    fn set_tape(&self, tape: &Arc<Tape>);

    /// Instructions per microsecond when nothing throttles the node.
    fn rate(&self) -> u64;
}
