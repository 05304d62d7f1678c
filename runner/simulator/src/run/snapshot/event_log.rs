//! The log of the events that a run's controller has received. Replaying it rebuilds the controller,
//! so snapshots store this log instead of the controller's state.

use std::io::Read;

use chaosrun_vmm::machine::{MachineEvent, StateHash};
use chaosrun_vmm::time::VirtTime;
use chaosrun_vmm::trace::CallEvent;
use chaosrun_vmm::world::{SnapshotReadError, WorldEvent, WorldEventKind};
use serde::{Deserialize, Serialize};

use crate::plan::Plan;
use crate::run::logs::captures::PartialCaptures;
use chaosrun_faults::FaultLedger;

/// The limit on a serialized event log, which includes all console output and SDK messages.
const MAX_EVENT_LOG_BYTES: u64 = 4 << 30;
/// The limit on the events held in memory for a snapshot. Guests can produce any amount of output.
pub(crate) const MAX_BATCH_BYTES: usize = 2 << 30;

/// The world's events from one window.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct EventBatch {
    pub(super) now: VirtTime,
    pub(super) events: Vec<WorldEvent>,
    pub(super) traps: Vec<CallEvent>,
}

impl EventBatch {
    /// Copies the events of the window that ended at `now`.
    pub fn new(now: VirtTime, events: &[WorldEvent], traps: &[CallEvent]) -> Self {
        let events = events.to_vec();
        let traps = traps.to_vec();
        Self { now, events, traps }
    }

    /// The approximate memory use of the batch.
    pub fn approximate_bytes(&self) -> usize {
        let weight = |event: &WorldEvent| match &event.kind {
            WorldEventKind::Machine(
                MachineEvent::Sdk(bytes)
                | MachineEvent::Control(bytes)
                | MachineEvent::Console(bytes),
            ) => bytes.len(),
            _ => 0,
        };
        let events = self.events.iter().map(weight).sum::<usize>();
        events + (1 + self.events.len()) * size_of::<WorldEvent>()
    }
}

/// Everything about a run up to a snapshot except the world's state: events, state hashes and
/// packet captures.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct EventLog {
    pub(super) batches: Vec<EventBatch>,
    pub(super) chain: Vec<StateHash>,
    pub(super) next_hash: u64,
    /// The effects of faults, which no event shows.
    pub(super) ledger: FaultLedger,
    /// The packets captured so far.
    pub traffic: PartialCaptures,
}

impl EventLog {
    /// Reads an event log, and leaves `input` at the world snapshot that follows it.
    ///
    /// # Errors
    /// Fails if the log is truncated or malformed.
    pub fn read(input: &mut dyn Read) -> Result<Self, SnapshotReadError> {
        let mut length = [0; 8];
        input.read_exact(&mut length)?;
        let length = u64::from_le_bytes(length);
        let mut bytes = Vec::new();
        input
            .take(length.min(MAX_EVENT_LOG_BYTES))
            .read_to_end(&mut bytes)?;
        Ok(postcard::from_bytes(&bytes)?)
    }

    /// Checks that the log could be that of a run of `plan` up to the time `end`.
    pub fn validate(&self, plan: &Plan, end: VirtTime) -> Result<(), &'static str> {
        let require = |condition: bool, problem| if condition { Ok(()) } else { Err(problem) };
        let mut start = VirtTime(0);
        for EventBatch { now, events, traps } in &self.batches {
            let times = [start]
                .into_iter()
                .chain(events.iter().map(|event| event.time));
            require(
                times.chain([*now, end]).is_sorted(),
                "its events are out of order",
            )?;
            let are_known = events.iter().all(|event| has_known_source(event, plan))
                && traps.iter().all(|trap| trap.node < plan.nodes.len());
            require(are_known, "it has an event of an unknown node or vCPU")?;
            start = *now;
        }
        require(
            start == end,
            "its events do not reach the time of its machines",
        )?;
        let is_past = |hash: &StateHash| hash.time <= end && hash.time.as_nanos() < self.next_hash;
        require(
            self.chain.iter().all(is_past),
            "it has a state hash from a later time",
        )
    }
}

fn has_known_source(event: &WorldEvent, plan: &Plan) -> bool {
    let vcpu = match event.kind {
        WorldEventKind::Machine(
            MachineEvent::IgnoresInterrupts { vcpu, .. } | MachineEvent::TakesInterrupts { vcpu },
        ) => vcpu,
        _ => 0,
    };
    event
        .node
        .is_none_or(|node| plan.nodes.get(node).is_some_and(|node| vcpu < node.vcpus))
}
