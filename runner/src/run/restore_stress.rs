//! Restore stress test for `verify --restore`: a run that repeatedly restores earlier snapshots
//! must have the same outcome as an uninterrupted one.

use chaosrun_vmm::tape::{Stream, Tape};
use chaosrun_vmm::world::{World, WorldSnapshot};

use super::cluster::ClusterError;
use super::controller::RunController;
use super::outcome::RunOutcome;
use super::simulation::{RunError, RunObserver, RunSetup, Simulation};
use crate::plan::model::ForkSpec;

/// The longest virtual time between two snapshots.
const MAX_INTERVAL_NS: u64 = 600_000_000;
/// How many of the latest snapshots are candidates for a restore.
const MAX_SNAPSHOTS: usize = 4;
/// The limit on restores, which ensures that the run ends.
const MAX_RESTORES: u32 = 40;

/// An in-memory snapshot of a run: the world, the controller and the position in the plan.
#[derive(Clone)]
pub(super) struct RunSnapshot<'a> {
    pub(super) world: WorldSnapshot,
    pub(super) controller: RunController<'a>,
    chain_len: usize,
    next_hash: u64,
    pub(super) tape: Tape,
    forks: &'a [ForkSpec],
}

impl<'a> Simulation<'a> {
    /// Takes a snapshot. This does not affect the run.
    ///
    /// # Errors
    /// Fails if an engine fails.
    pub(super) fn snapshot(&mut self) -> Result<RunSnapshot<'a>, RunError> {
        let controller = self.controller.clone();
        self.snapshot_with(controller)
    }

    /// Like [`Simulation::snapshot`], but omits the console and event logs, which make up most of a
    /// long run's state.
    ///
    /// # Errors
    /// Fails if an engine fails.
    pub(super) fn snapshot_without_logs(&mut self) -> Result<RunSnapshot<'a>, RunError> {
        let controller = self.controller.clone_without_logs();
        self.snapshot_with(controller)
    }

    fn snapshot_with(
        &mut self,
        controller: RunController<'a>,
    ) -> Result<RunSnapshot<'a>, RunError> {
        // Name every field, so that a new one does not compile until it is handled.
        let Self {
            world,
            // The caller clones it.
            controller: _,
            chain,
            // Constant, from the plan.
            hash_every: _,
            next_hash,
            tape,
            forks,
            // Settings of the caller, not state of the run.
            takes_hashes: _,
            pause_ns: _,
            // Used only while a run is being stored, and such a run never restores.
            event_batches: _,
        } = self;
        Ok(RunSnapshot {
            world: world.snapshot()?,
            controller,
            chain_len: chain.len(),
            next_hash: *next_hash,
            tape: tape.clone(),
            forks,
        })
    }

    /// Restores a snapshot of the same plan, and continues from it with another tape.
    ///
    /// # Errors
    /// Fails if a machine cannot be created or its engine fails.
    pub(super) fn branch(&mut self, from: &RunSnapshot<'a>, tape: &Tape) -> Result<(), RunError> {
        self.restore_host_state(from);
        self.tape = match self.controller.ready_ns() {
            Some(_) => tape.without_boot_seed(),
            None => tape.clone(),
        };
        self.world.branch(&from.world, &self.tape)?;
        self.update_pct_pass(from.tape.turns());
        self.controller.switch_tape(&self.tape);
        Ok(())
    }

    /// Restores a snapshot. If `world` is given, it must have been forked from that snapshot, and
    /// it replaces the current world.
    ///
    /// # Errors
    /// Fails if a machine cannot be created or its engine fails.
    pub(super) fn restore(
        &mut self,
        to: &RunSnapshot<'a>,
        world: Option<World>,
    ) -> Result<(), RunError> {
        if let Some(world) = world {
            self.world = world;
        }
        // Restore the tape too: the run may have switched seeds since the snapshot.
        self.world.branch(&to.world, &to.tape)?;
        self.restore_host_state(to);
        Ok(())
    }

    /// Restores everything except the world.
    fn restore_host_state(&mut self, to: &RunSnapshot<'a>) {
        let RunSnapshot {
            world: _,
            controller,
            chain_len: hashes,
            next_hash,
            tape,
            forks,
        } = to;
        self.controller = controller.clone();
        self.chain.truncate(*hashes);
        self.next_hash = *next_hash;
        self.tape.clone_from(tape);
        self.forks = forks;
    }
}

/// Runs a plan to its end, restoring earlier snapshots at times drawn from `choices`. Each restore
/// reuses the current world or creates a new one with `fork_world`. Returns the outcome and the
/// number of restores.
///
/// # Errors
/// Fails if a world cannot be created, or if the VMM fails.
pub fn run_with_restores(
    setup: RunSetup<'_>,
    fork_world: &dyn Fn(&WorldSnapshot) -> Result<World, ClusterError>,
    choices: &mut Stream,
    observer: &mut dyn RunObserver,
) -> Result<(RunOutcome, u32), RunError> {
    let mut simulation = Simulation::new(setup);
    simulation.deliver_events();
    let mut snapshots: Vec<RunSnapshot<'_>> = Vec::new();
    let (mut next_snapshot, mut restores) = (choices.below(MAX_INTERVAL_NS), 0);
    loop {
        if simulation.now() >= next_snapshot {
            snapshots.push(simulation.snapshot()?);
            if snapshots.len() > MAX_SNAPSHOTS {
                snapshots.remove(0);
            }
            if restores < MAX_RESTORES && choices.below(2) == 0 {
                restores += 1;
                // Snapshots later than the restored one become invalid.
                snapshots.truncate(1 + choices.below(snapshots.len() as u64) as usize);
                let snapshot = &snapshots[snapshots.len() - 1];
                let other = match choices.below(2) {
                    0 => None,
                    _ => Some(fork_world(&snapshot.world)?),
                };
                simulation.restore(snapshot, other)?;
            }
            next_snapshot = simulation.now() + 1 + choices.below(MAX_INTERVAL_NS);
        }
        if let Some(end) = simulation.step(observer)? {
            return Ok((simulation.finish(end)?, restores));
        }
    }
}
