//! The events that a simulated cluster (a *world*) reports to its caller.

use serde::{Deserialize, Serialize};

use crate::machine::{MachineEvent, MachineStop};
use crate::time::VirtTime;

/// A timestamped event in a world.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorldEvent {
    /// The world time.
    pub time: VirtTime,
    /// The index of the node.
    pub node: Option<usize>,
    /// The content.
    pub kind: WorldEventKind,
}

/// The content of a [`WorldEvent`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum WorldEventKind {
    /// An event from the node's machine, such as console output or an SDK message.
    Machine(MachineEvent),
    /// The machine stopped by itself. The node is down until it is started again.
    Stopped(MachineStop),
    /// The node was powered on or reset.
    Started,
    /// The node's disks have unflushed writes. Reported only on
    /// [request](super::World::report_unflushed).
    Unflushed {
        /// The number of unflushed bytes.
        bytes: u64,
    },
}
