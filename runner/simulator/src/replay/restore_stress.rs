//! Restore stress test for `check-determinism --restore`: a run that repeatedly restores earlier snapshots
//! must have the same outcome as an uninterrupted one.

use chaosrun_vmm::tape::Stream;
use chaosrun_vmm::world::{World, WorldSnapshot};

use crate::run::cluster::ClusterError;
use crate::run::snapshot::RunSnapshot;
use crate::run::{RunError, RunObserver, RunOutcome, RunSetup, Simulation};

/// The longest virtual time between two snapshots.
const MAX_INTERVAL_NS: u64 = 600_000_000;
/// How many of the latest snapshots are candidates for a restore.
const MAX_SNAPSHOTS: usize = 4;
/// The limit on restores, which ensures that the run ends.
const MAX_RESTORES: u32 = 40;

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
