//! What happened in a world, for those who watch it.

use serde::{Deserialize, Serialize};

use crate::machine::{MachineEvent, MachineStop};
use crate::time::VirtTime;

/// Something that happened.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorldEvent {
    /// When, in world time.
    pub time: VirtTime,
    /// The index of the node.
    pub node: Option<usize>,
    /// What.
    pub kind: WorldEventKind,
}

/// What happened.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum WorldEventKind {
    /// The node's machine gave something out that is not for another machine.
    Machine(MachineEvent),
    /// The machine ended by itself. It is down until it is started again.
    Stopped(MachineStop),
    /// The machine was switched on, for the first time or again.
    Started,
    /// Its disks have writes that a loss of power would take. That is told only on
    /// [request](super::World::report_unflushed).
    Unflushed {
        /// How many bytes.
        bytes: u64,
    },
}
