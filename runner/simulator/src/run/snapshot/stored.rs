//! The serializable form of a run, from which another process can resume it.
//!
//! The simulated cluster is stored as state. The controller (checkers, logs and fault injector) is
//! not: it is a function of the events that it has received, so those are stored instead and
//! replayed into a new controller.

use std::io::{self, Write};
use std::path::Path;
use std::sync::Mutex;

use chaosrun_vmm::world::WorldSnapshot;

use super::branch::ReadySnapshot;
use super::event_log::{EventBatch, EventLog, MAX_BATCH_BYTES};
use crate::outcome::time::human_duration;
use crate::run::logs::captures;
use crate::run::outcome::{RunEndReason, RunOutcome};
use crate::run::simulation::{RunError, RunObserver, RunSetup, Simulation};

/// The fastest level: guest RAM is large, and most of it compresses well even so.
const ZSTD_LEVEL: i32 = 1;

/// A serializable snapshot of a run: a world snapshot and the event log that leads up to it.
#[derive(Clone)]
pub struct StoredRun {
    pub(in crate::run) log: EventLog,
    pub(in crate::run) world: WorldSnapshot,
}

impl StoredRun {
    /// The time of the snapshot, in nanoseconds of virtual time since power-on.
    #[must_use]
    pub fn at_ns(&self) -> u64 {
        self.world.time().as_nanos()
    }

    /// Releases the pages of the snapshot.
    pub(crate) fn into_log(self) -> EventLog {
        self.log
    }

    /// The run as a start for branches, if it was stored when its cluster became ready.
    pub(super) fn as_ready(&self) -> ReadySnapshot {
        ReadySnapshot {
            batches: self.log.batches.clone(),
            next_hash: self.log.next_hash,
            world: self.world.clone(),
        }
    }

    /// Serializes and compresses the run. The result has no file header or checksum; the caller
    /// adds them.
    ///
    /// # Errors
    /// Fails if serialization or compression fails.
    pub fn to_bytes(&self) -> io::Result<Vec<u8>> {
        let log = postcard::to_vec(&self.log).map_err(io::Error::other)?;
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
    pub(crate) fn store(&mut self, captures: Option<&Path>) -> Result<StoredRun, RunError> {
        // Name every field, so that a new one does not compile until it is handled.
        let Self {
            world,
            // Apart from its ledger, it is rebuilt by replaying the events.
            controller,
            chain,
            // Constant, from the plan.
            hash_every: _,
            next_hash,
            event_batches,
            // Rebuilt from the plan during that replay.
            tape: _,
            forks: _,
            // Settings of the caller, not state of the run.
            takes_hashes: _,
            pause_ns: _,
            // A run with a canary is stored only before it is ready.
            canary: _,
            // Only a cache.
            trail: _,
            // Only for advice.
            costs: _,
        } = self;
        let traffic = captures.map(|dir| captures::read_partial(world, dir));
        let traffic = traffic.transpose().map_err(RunError::Traffic)?;
        let log = EventLog {
            batches: event_batches.clone().unwrap_or_default(),
            chain: chain.clone(),
            next_hash: *next_hash,
            ledger: controller.ledger().clone(),
            traffic: traffic.unwrap_or_default(),
        };
        tracing::debug!(at_ns = world.now().as_nanos(), "storing the run");
        let world = world.snapshot()?;
        Ok(StoredRun { log, world })
    }

    /// Rebuilds the controller and the hash chain from the event log of a stored run.
    pub(crate) fn replay_log(&mut self, log: EventLog) -> Result<(), RunError> {
        let EventLog {
            batches,
            chain,
            next_hash,
            ledger,
            // Already written to the capture files.
            traffic: _,
        } = log;
        if self.replay_batches(batches)? {
            self.reseed_world()?;
        }
        self.chain = chain;
        self.next_hash = next_hash;
        self.controller.ledger().adopt(ledger);
        Ok(())
    }

    /// Replays stored events into the controller without running the world. Returns whether the
    /// seeds changed during the replay.
    pub(crate) fn replay_batches(
        &mut self,
        batches: impl IntoIterator<Item = EventBatch>,
    ) -> Result<bool, RunError> {
        let mut before = None;
        let mut reseeded = false;
        for EventBatch { now, events, traps } in batches {
            if let Some(before) = before {
                self.controller.check_ready();
                reseeded |= self.reseed_controller(before);
                // The restored world already reflects these commands.
                drop(self.controller.due_commands());
                drop(self.controller.take_operations());
                // Windows end when a fault is due. Catching up on skipped ones could take forever.
                let skips_fault = self
                    .controller
                    .next_fault_ns()
                    .is_some_and(|due| due < now.as_nanos());
                if skips_fault || self.controller.end_reason().is_some() {
                    return Err(RunError::OtherPlan);
                }
            }
            self.controller.advance(now.as_nanos(), traps, events);
            before = Some(now.as_nanos());
        }
        Ok(reseeded)
    }
}

/// Runs a plan to the requested time and stores the run there. Stores nothing if the run ends
/// earlier.
///
/// # Errors
/// Fails if the VMM fails, if the guests produce too much output, or if the packet captures in
/// `captures` cannot be read.
pub(crate) fn run_to_snapshot(
    setup: RunSetup<'_>,
    request: &SnapshotRequest,
    captures: Option<&Path>,
    observer: &mut dyn RunObserver,
) -> Result<RunOutcome, RunError> {
    let mut simulation = Simulation::new(setup);
    simulation.event_batches = Some(Vec::new());
    simulation.deliver_events();
    let mut logged_bytes = 0;
    loop {
        let last = simulation
            .event_batches
            .as_ref()
            .and_then(|batches| batches.last());
        logged_bytes += last.map_or(0, EventBatch::approximate_bytes);
        if logged_bytes > MAX_BATCH_BYTES {
            return Err(RunError::OutputTooLarge);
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
pub(crate) fn resume_run(
    setup: RunSetup<'_>,
    log: EventLog,
    observer: &mut dyn RunObserver,
) -> Result<RunOutcome, RunError> {
    let mut simulation = Simulation::new(setup);
    tracing::info!(at_ns = simulation.now(), "resuming from a snapshot");
    simulation.replay_log(log)?;
    simulation.run_to_end(observer)
}
