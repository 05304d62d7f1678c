//! The serializable form of a run, from which another process can resume it.
//!
//! The world is stored as state. The controller is not: it is a function of the events that it has
//! received, so those are stored instead and replayed into a new controller.

use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::Mutex;

use chaosrun_vmm::machine::{MachineEvent, StateHash};
use chaosrun_vmm::time::VirtTime;
use chaosrun_vmm::world::{SnapshotReadError, WorldEvent, WorldEventKind, WorldSnapshot};
use serde::{Deserialize, Serialize};

use super::branch::ReadySnapshot;
use super::captures::{self, PartialCaptures};
use super::outcome::{RunEndReason, RunOutcome};
use super::simulation::{RunError, RunObserver, RunSetup, Simulation};
use crate::outcome::time::human_duration;

/// The limit on a serialized event log, which includes all console output and SDK messages.
const MAX_EVENT_LOG_BYTES: u64 = 4 << 30;
/// The limit on the events held in memory for a snapshot. Guests can produce any amount of output.
pub(super) const MAX_BATCH_BYTES: usize = 2 << 30;
/// The fastest level: guest RAM is large, and most of it compresses well even so.
const ZSTD_LEVEL: i32 = 1;

/// The world's events from one window.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct EventBatch {
    now: VirtTime,
    events: Vec<WorldEvent>,
}

impl EventBatch {
    /// Copies the events of the window that ended at `now`.
    pub fn new(now: VirtTime, events: &[WorldEvent]) -> Self {
        let events = events.to_vec();
        Self { now, events }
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
#[derive(Serialize, Deserialize)]
pub(super) struct EventLog {
    shown: Vec<EventBatch>,
    chain: Vec<StateHash>,
    next_hash: u64,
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

    /// Combines the log with the snapshot of a `world` whose nodes have all become ready.
    pub fn into_ready_snapshot(self, world: WorldSnapshot) -> ReadySnapshot {
        ReadySnapshot {
            batches: self.shown,
            next_hash: self.next_hash,
            world,
        }
    }
}

/// A serializable snapshot of a run: a world snapshot and the event log that leads up to it.
pub struct StoredRun {
    log: EventLog,
    world: WorldSnapshot,
}

impl StoredRun {
    /// The time of the snapshot, in nanoseconds of virtual time since power-on.
    #[must_use]
    pub fn at_ns(&self) -> u64 {
        self.world.time().as_nanos()
    }

    /// Serializes and compresses the run. The result has no file header or checksum; the caller
    /// adds them.
    ///
    /// # Errors
    /// Fails if serialization or compression fails.
    pub fn to_bytes(&self) -> io::Result<Vec<u8>> {
        let log = postcard::to_allocvec(&self.log).map_err(io::Error::other)?;
        let mut out = zstd::Encoder::new(Vec::new(), ZSTD_LEVEL)?;
        out.write_all(&(log.len() as u64).to_le_bytes())?;
        out.write_all(&log)?;
        self.world.write(&mut out)?;
        out.finish()
    }
}

/// A request to stop a run at a given time and store it.
pub struct SnapshotRequest {
    /// The time, in nanoseconds of virtual time since power-on. The run stops at the first window
    /// boundary at or after it.
    pub at_ns: u64,
    /// Receives the stored run, unless the run ends earlier.
    pub kept: Mutex<Option<StoredRun>>,
}

impl Simulation<'_> {
    /// Takes a serializable snapshot between two steps. `captures` is the directory of the packet
    /// captures.
    pub(super) fn store(&mut self, captures: Option<&Path>) -> Result<StoredRun, RunError> {
        // Name every field, so that a new one does not compile until it is handled.
        let Self {
            world,
            // Rebuilt by replaying the events.
            controller: _,
            chain,
            // Constant, from the plan.
            hash_every: _,
            next_hash,
            event_batches: shown,
            // Rebuilt from the plan during that replay.
            tape: _,
            forks: _,
            // Settings of the caller, not state of the run.
            takes_hashes: _,
            pause_ns: _,
        } = self;
        let traffic = captures.map(|dir| captures::read_partial(world, dir));
        let traffic = traffic.transpose().map_err(RunError::Traffic)?;
        let log = EventLog {
            shown: shown.clone().unwrap_or_default(),
            chain: chain.clone(),
            next_hash: *next_hash,
            traffic: traffic.unwrap_or_default(),
        };
        let world = world.snapshot()?;
        Ok(StoredRun { log, world })
    }

    /// Rebuilds the controller and the hash chain from the event log of a stored run.
    fn replay_log(&mut self, log: EventLog) -> Result<(), RunError> {
        let EventLog {
            shown,
            chain,
            next_hash,
            // Already written to the capture files.
            traffic: _,
        } = log;
        if self.replay_batches(shown)? {
            self.reseed_world()?;
        }
        (self.chain, self.next_hash) = (chain, next_hash);
        Ok(())
    }

    /// Replays stored events into the controller without running the world. Returns whether the
    /// seeds changed during the replay.
    pub(super) fn replay_batches(
        &mut self,
        shown: impl IntoIterator<Item = EventBatch>,
    ) -> Result<bool, RunError> {
        let (mut before, mut forks) = (None, false);
        for EventBatch { now, events } in shown {
            if let Some(before) = before {
                self.controller.check_ready();
                forks |= self.reseed_controller(before);
                // The restored world already reflects these commands.
                drop(self.controller.due_commands());
                if self.controller.end_reason().is_some() {
                    return Err(RunError::OtherCourse);
                }
            }
            self.controller.advance(now.as_nanos(), events);
            before = Some(now.as_nanos());
        }
        Ok(forks)
    }
}

/// Runs a plan to the requested time and stores the run there. Stores nothing if the run ends
/// earlier.
///
/// # Errors
/// Fails if the VMM fails, if the guests produce too much output, or if the packet captures in
/// `captures` cannot be read.
pub(super) fn run_to_snapshot(
    setup: RunSetup<'_>,
    request: &SnapshotRequest,
    captures: Option<&Path>,
    observer: &mut dyn RunObserver,
) -> Result<RunOutcome, RunError> {
    let mut simulation = Simulation::new(setup);
    simulation.event_batches = Some(Vec::new());
    simulation.deliver_events();
    let mut shown = 0;
    loop {
        let last = simulation
            .event_batches
            .as_ref()
            .and_then(|shown| shown.last());
        shown += last.map_or(0, EventBatch::approximate_bytes);
        if shown > MAX_BATCH_BYTES {
            return Err(RunError::TooMuch);
        }
        if simulation.now() >= request.at_ns {
            let stored = simulation.store(captures)?;
            let why = format!("a snapshot was taken at {}", human_duration(stored.at_ns()));
            *request.kept.lock().unwrap_or_else(|lock| lock.into_inner()) = Some(stored);
            return simulation.finish(RunEndReason::Stopped(why));
        }
        if let Some(end) = simulation.step(observer)? {
            return simulation.finish(end);
        }
    }
}

/// Resumes a stored run and runs it to its end. `setup` must hold the restored world.
///
/// # Errors
/// Fails if the VMM fails, or if this plan would have ended the run before the snapshot.
pub(super) fn resume_run(
    setup: RunSetup<'_>,
    log: EventLog,
    observer: &mut dyn RunObserver,
) -> Result<RunOutcome, RunError> {
    let mut simulation = Simulation::new(setup);
    simulation.replay_log(log)?;
    loop {
        if let Some(end) = simulation.step(observer)? {
            return simulation.finish(end);
        }
    }
}
