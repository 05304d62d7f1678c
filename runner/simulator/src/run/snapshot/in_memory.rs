//! In-memory snapshots of a run, which pair a snapshot of the cluster with a clone of the
//! controller (checkers, logs and fault injector), and the methods of [`Simulation`] that take and
//! restore them.

use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::world::{World, WorldSnapshot};

use crate::plan::model::ForkSpec;
use crate::run::controller::RunController;
use crate::run::simulation::{RunError, Simulation};
use chaosrun_policies::TapePolicy;

/// An in-memory snapshot of a run: the world, the controller and the position in the plan.
#[derive(Clone)]
pub(crate) struct RunSnapshot<'a> {
    pub(crate) world: WorldSnapshot,
    pub(in crate::run) controller: RunController<'a>,
    chain_len: usize,
    next_hash: u64,
    pub(crate) tape: Tape,
    pub(in crate::run) forks: &'a [ForkSpec],
}

impl<'a> Simulation<'a> {
    /// Takes a snapshot. This does not affect the run.
    ///
    /// # Errors
    /// Fails if an engine fails.
    pub(crate) fn snapshot(&mut self) -> Result<RunSnapshot<'a>, RunError> {
        let controller = self.controller.clone();
        self.snapshot_with(controller)
    }

    /// Like [`Simulation::snapshot`], but omits the console and event logs, which make up most of a
    /// long run's state.
    ///
    /// # Errors
    /// Fails if an engine fails.
    pub(crate) fn snapshot_without_logs(&mut self) -> Result<RunSnapshot<'a>, RunError> {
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
            // Nor does a run with a canary.
            canary: _,
            // Only a cache.
            trail: _,
            // Only for advice.
            costs: _,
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
    pub(crate) fn branch(&mut self, from: &RunSnapshot<'a>, tape: &Tape) -> Result<(), RunError> {
        self.restore_host_state(from);
        self.tape = match self.controller.ready_ns() {
            Some(_) => tape.without_boot_seed(),
            None => tape.clone(),
        };
        self.world.branch(&from.world, &self.tape)?;
        self.update_pct_pass(from.tape.schedule());
        self.controller.leave_recording();
        self.controller.switch_tape(&self.tape);
        Ok(())
    }

    /// Restores a snapshot. If `world` is given, it must have been forked from that snapshot, and
    /// it replaces the current world.
    ///
    /// # Errors
    /// Fails if a machine cannot be created or its engine fails.
    pub(crate) fn restore(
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
            chain_len,
            next_hash,
            tape,
            forks,
        } = to;
        self.controller = controller.clone();
        self.chain.truncate(*chain_len);
        self.next_hash = *next_hash;
        self.tape.clone_from(tape);
        self.forks = forks;
    }
}
