//! A run that is saved, dropped and put back again and again, which has to come to the same as one that is
//! not.

use chaosrun_vmm::tape::{Stream, Tape};
use chaosrun_vmm::world::{World, WorldSnapshot};

use super::cluster::ClusterError;
use super::controller::RunController;
use super::outcome::RunOutcome;
use super::simulation::{RunError, RunObserver, RunSetup, Simulation};
use crate::plan::model::ForkSpec;

/// The longest time between two moments at which a run is saved, in nanoseconds.
const MAX_INTERVAL_NS: u64 = 600_000_000;
/// How many of the last moments it can go back to.
const MAX_SNAPSHOTS: usize = 4;
/// How often it goes back at most, so that it comes to an end.
const MAX_RESTORES: u32 = 40;

/// A run at a moment: the world, and all that observes it and decides.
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
    /// Saves the run. It goes on as if nothing had happened.
    ///
    /// # Errors
    /// If an engine failed.
    pub(super) fn snapshot(&mut self) -> Result<RunSnapshot<'a>, RunError> {
        let controller = self.controller.clone();
        self.snapshot_with(controller)
    }

    /// As [`Simulation::snapshot`], without what was kept for reports, which is most of it in a long run.
    ///
    /// # Errors
    /// If an engine failed.
    pub(super) fn snapshot_without_logs(&mut self) -> Result<RunSnapshot<'a>, RunError> {
        let controller = self.controller.clone_without_logs();
        self.snapshot_with(controller)
    }

    fn snapshot_with(
        &mut self,
        controller: RunController<'a>,
    ) -> Result<RunSnapshot<'a>, RunError> {
        // Every field is named, so that a new one can't be forgotten.
        let Self {
            world,
            // Is copied by whoever calls.
            controller: _,
            chain,
            // Is the plan's.
            hash_every: _,
            next_hash,
            tape,
            forks,
            // Are whoever's who drives.
            takes_hashes: _,
            pause_ns: _,
            // Is for runs that are kept, which do not jump.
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

    /// Goes back to where a run of this plan was saved, and on from there by another tape.
    ///
    /// # Errors
    /// If a machine can't be made or its engine failed.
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

    /// Goes back to where it was saved, in this world or in another one that was made there.
    ///
    /// # Errors
    /// If a machine can't be made or its engine failed.
    pub(super) fn restore(
        &mut self,
        to: &RunSnapshot<'a>,
        world: Option<World>,
    ) -> Result<(), RunError> {
        if let Some(world) = world {
            self.world = world;
        }
        // It may have gone on by other seeds since.
        self.world.branch(&to.world, &to.tape)?;
        self.restore_host_state(to);
        Ok(())
    }

    /// Puts back what observes the world and decides.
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

/// Runs a plan to its end, and goes back to earlier moments of it as `choices` says: in its world, or in
/// another one, which `make` makes of a checkpoint. How often is in the second part of the result.
///
/// # Errors
/// If a world can't be made, or fails.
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
                // What comes behind it is not there any more.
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
