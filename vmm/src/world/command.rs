//! The commands by which a caller injects faults and input into a simulated cluster (a *world*).

use super::fabric::{Chance, LinkFault};
use crate::disk::DiskFault;
use crate::machine::MachineInput;

/// An action that takes effect at the world's current time. A command for an unknown node, or one
/// that does not apply in the node's state, does nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WorldCommand {
    /// Kills a node immediately. RAM and unflushed disk writes are lost.
    Kill {
        /// The node's index.
        node: usize,
    },
    /// Like [`WorldCommand::Kill`], but unflushed writes may be torn instead of lost. For a node
    /// that is already down, only the disks change.
    PowerLoss {
        /// The node's index.
        node: usize,
        /// The probability that an unflushed write is partly persisted.
        torn: Chance,
    },
    /// Powers a node on, or resets it if it is on. A reset loses RAM but keeps the disks' write
    /// caches.
    Start {
        /// The node's index.
        node: usize,
    },
    /// Pauses a node. Its clock advances, but it executes nothing and its input is queued.
    Pause {
        /// The node's index.
        node: usize,
    },
    /// Ends a pause.
    Resume {
        /// The node's index.
        node: usize,
    },
    /// Runs a node at `num / den` of its normal speed, across restarts; `1 / 1` ends that.
    Throttle {
        /// The node's index.
        node: usize,
        /// Numerator.
        num: u64,
        /// Denominator.
        den: u64,
    },
    /// Sets the drift of a node's clock, which drives its CPUs and timers.
    Drift {
        /// The node's index.
        node: usize,
        /// Parts per billion; 0 ends the drift.
        ppb: i64,
    },
    /// Sets the total offset of a node's date, across restarts. A running kernel does not reread
    /// the date, so the caller must also notify the guest.
    SetDateOffset {
        /// The node's index.
        node: usize,
        /// The offset in nanoseconds; 0 removes it.
        moved_ns: i64,
    },
    /// Delivers an input to a node's machine.
    Input {
        /// The node's index.
        node: usize,
        /// The input.
        input: MachineInput,
    },
    /// Bytes for a machine's control console.
    Control {
        /// The node's index.
        node: usize,
        /// The bytes.
        bytes: Vec<u8>,
    },
    /// Delays a node's local APIC timer interrupts, across restarts.
    DelayTimers {
        /// The node's index.
        node: usize,
        /// The delay in nanoseconds; 0 ends it.
        by_ns: u64,
    },
    /// Arms a disk fault.
    ArmDisk {
        /// The node's index.
        node: usize,
        /// The index of the disk.
        disk: usize,
        /// The id for disarming the fault.
        id: u64,
        /// The fault.
        fault: DiskFault,
    },
    /// Disarms a disk fault.
    DisarmDisk {
        /// The node's index.
        node: usize,
        /// The index of the disk.
        disk: usize,
        /// The fault's id.
        id: u64,
    },
    /// Arms a link fault.
    ArmLink {
        /// The id for disarming the fault. It must be unique among the armed link faults of all
        /// networks.
        id: u64,
        /// The fault.
        fault: LinkFault,
    },
    /// Disarms a link fault.
    DisarmLink {
        /// The fault's id.
        id: u64,
    },
}
