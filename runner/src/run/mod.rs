//! One plan, one tape, one world: a run, from power-on to its outcome.
//!
//! A run is a loop over virtual time. The world runs a window; what it did becomes observations, which
//! go to the judges, to the director and to the record; and what the director decides goes back to the
//! world. Nothing here looks at the host's clock: whoever watches the run may, and may end it.

pub mod batch;
mod branch;
mod captures;
pub mod cluster;
mod collect;
pub mod compare;
mod console;
mod controller;
mod decisions;
mod evidence;
mod excerpt;
mod fault_log;
pub mod guest_exec;
mod hints;
pub mod host_memory;
pub mod injector;
mod lifecycle;
mod notes;
pub mod observed;
mod outcome;
mod rate_limit;
mod readiness;
mod ready_cache;
mod recorder;
pub mod report;
mod restore_stress;
mod simulation;
mod startup;
mod stored;
mod timeline;

pub use branch::{BranchOutcome, BranchRunner, BranchSnapshot, DrawRanges, ReadySnapshot};
pub use collect::CollectedFile;
pub use decisions::{DecisionKind, RandomDecision};
pub use outcome::{FailedToStart, RunEndReason, RunOutcome};
pub use ready_cache::{ReadyCache, load_ready_snapshot};
pub use recorder::BUILT_IN_EVENTS;
pub use restore_stress::run_with_restores;
pub use simulation::{NoopObserver, RunError, RunObserver, RunProgress, RunSetup, run};
pub use stored::{SnapshotRequest, StoredRun};
pub use timeline::ReplayTimeline;

use crate::plan::Plan;
use chaosrun_vmm::model::{MachineModel, UnknownModel};
use chaosrun_vmm::tape::{Tape, TapeRedraw};

/// The machine model of a plan.
///
/// # Errors
/// Fails if the plan names a model that is newer than this version of chaosrun.
pub fn model(plan: &Plan) -> Result<MachineModel, UnknownModel> {
    MachineModel::try_from(plan.model)
}

/// Builds the tape for running a plan with `seed`, including the plan's overrides and boot seed.
#[must_use]
pub fn tape(plan: &Plan, seed: u64) -> Tape {
    // An unknown model is rejected when the world is created, so the default is never used for a
    // run.
    let mut tape = Tape::new(seed).with_model(model(plan).unwrap_or_default());
    for decision in &plan.run.decisions {
        tape.set(&decision.stream, decision.number, decision.value);
    }
    for redraw in &plan.run.redraws {
        tape.redraw(TapeRedraw {
            stream: redraw.stream.clone(),
            numbers: redraw.number..redraw.number.saturating_add(redraw.count),
            seed: redraw.seed,
        });
    }
    if let Some(first) = plan.ready.seed {
        tape.set_boot_seed(first);
    }
    tape
}

/// A fingerprint of the sources of the VMM and of this module. A stored run can be loaded only by a
/// build with the same fingerprint, because another build might not have reached the same state.
#[must_use]
pub fn build_id() -> String {
    format!("{}{}", chaosrun_vmm::SOURCES, env!("CHAOSRUN_DRIVING"))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_language_and_the_machines_agree_on_the_newest_model() {
        let newest = crate::scenario::vocab::NEWEST_MODEL;
        assert_eq!(super::MachineModel::NEWEST.number(), newest);
    }
}
