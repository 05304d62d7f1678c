//! Runs that are kept at a moment, and go on from there later and elsewhere.
//!
//! Of the world its state is kept. Of what observes it and decides, nothing is: that is a function of what it
//! was shown, which is kept instead and shown to it again.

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

/// The longest course of a run, in bytes. Its consoles and messages are in it.
const MAX_EVENT_LOG_BYTES: u64 = 4 << 30;
/// The most that is remembered of what a world showed, in bytes. Guests may say any number of things.
pub(super) const MAX_BATCH_BYTES: usize = 2 << 30;
/// How much is spent on compressing: memories are large, and most of what is in them is packed well at once.
const ZSTD_LEVEL: i32 = 1;

/// What the world did up to the end of a window.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct EventBatch {
    now: VirtTime,
    events: Vec<WorldEvent>,
}

impl EventBatch {
    /// Time has come to `now`, and this is what the world did until then.
    pub fn new(now: VirtTime, events: &[WorldEvent]) -> Self {
        let events = events.to_vec();
        Self { now, events }
    }

    /// About how much memory it takes, in bytes.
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

/// A run up to a moment, without the state of its world.
#[derive(Serialize, Deserialize)]
pub(super) struct EventLog {
    shown: Vec<EventBatch>,
    chain: Vec<StateHash>,
    next_hash: u64,
    /// What was recorded of the networks.
    pub traffic: PartialCaptures,
}

impl EventLog {
    /// Reads the course of a run, behind which its world is.
    ///
    /// # Errors
    /// It is not there, or is not understood.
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

    /// It as the way to a `world` whose nodes are all ready.
    pub fn into_ready_snapshot(self, world: WorldSnapshot) -> ReadySnapshot {
        ReadySnapshot {
            batches: self.shown,
            next_hash: self.next_hash,
            world,
        }
    }
}

/// A run at a moment.
pub struct StoredRun {
    log: EventLog,
    world: WorldSnapshot,
}

impl StoredRun {
    /// The moment, in nanoseconds of virtual time since power-on.
    #[must_use]
    pub fn at_ns(&self) -> u64 {
        self.world.time().as_nanos()
    }

    /// The run for a file, compressed. Whoever writes it seals it.
    ///
    /// # Errors
    /// There is no room for it.
    pub fn to_bytes(&self) -> io::Result<Vec<u8>> {
        let log = postcard::to_allocvec(&self.log).map_err(io::Error::other)?;
        let mut out = zstd::Encoder::new(Vec::new(), ZSTD_LEVEL)?;
        out.write_all(&(log.len() as u64).to_le_bytes())?;
        out.write_all(&log)?;
        self.world.write(&mut out)?;
        out.finish()
    }
}

/// Where a run is to end and be kept.
pub struct SnapshotRequest {
    /// The moment, in nanoseconds of virtual time since power-on. The run ends where it looks around next.
    pub at_ns: u64,
    /// The run, once it has come there.
    pub kept: Mutex<Option<StoredRun>>,
}

impl Simulation<'_> {
    /// The run as it is now, between two turns. `captures` is the folder of what is recorded of networks.
    pub(super) fn store(&mut self, captures: Option<&Path>) -> Result<StoredRun, RunError> {
        // Every field is named, so that a new one can't be forgotten.
        let Self {
            world,
            // Comes to the same when it is shown the same.
            controller: _,
            chain,
            // Is the plan's.
            hash_every: _,
            next_hash,
            event_batches: shown,
            // Follow from the plan.
            tape: _,
            forks: _,
            // Are whoever's who drives.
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

    /// Shows the mind what it was shown in a run that was kept.
    fn replay_log(&mut self, log: EventLog) -> Result<(), RunError> {
        let EventLog {
            shown,
            chain,
            next_hash,
            // Is in the files already.
            traffic: _,
        } = log;
        if self.replay_batches(shown)? {
            self.reseed_world()?;
        }
        (self.chain, self.next_hash) = (chain, next_hash);
        Ok(())
    }

    /// Shows the mind what a world did that it did not observe. Returns whether other seeds decide since.
    pub(super) fn replay_batches(
        &mut self,
        shown: impl IntoIterator<Item = EventBatch>,
    ) -> Result<bool, RunError> {
        let (mut before, mut forks) = (None, false);
        for EventBatch { now, events } in shown {
            if let Some(before) = before {
                self.controller.check_ready();
                forks |= self.reseed_controller(before);
                // The world has done what it was told then.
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

/// Runs a plan up to a moment, and keeps the run there. If it is over before, nothing is kept.
///
/// # Errors
/// If the world fails, or what is recorded in the folder `captures` can't be kept.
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
            let why = format!("it was kept at {}", human_duration(stored.at_ns()));
            *request.kept.lock().unwrap_or_else(|lock| lock.into_inner()) = Some(stored);
            return simulation.finish(RunEndReason::Stopped(why));
        }
        if let Some(end) = simulation.step(observer)? {
            return simulation.finish(end);
        }
    }
}

/// Runs a plan to its end from where a run of it was kept, whose world is in `setup`.
///
/// # Errors
/// If the world fails, or the run that was kept is one of another plan.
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
