//! One simulation, run from power-on to a [`RunOutcome`]. Its inputs are a *plan* (a compiled
//! scenario) and a *tape* (the seeded source of random decisions). It drives a *world*, the VMM's
//! simulated cluster.
//!
//! The run loop advances the world by one window of virtual time and delivers the window's events to
//! the controller. The controller passes them to the checkers, the monitors, the logs and the
//! [fault injector](chaosrun_policies::FaultInjector), and returns commands for the world. No result depends
//! on the host's clock. A [`RunObserver`] may read it and stop the run, and `costs` reads it for advice.
//!
//! To execute a plan, build its [`tape`] and its [world](cluster::world), and call [`run`]. The module
//! [`snapshot`] saves and restores runs. docs/design/simulation.md describes the design.

mod activity;
mod branch;
pub mod call_contexts;
pub mod call_sites;
mod canary;
pub mod cluster;
mod collect;
mod controller;
pub mod costs;
mod decisions;
mod early_checks;
mod exhaustive_probe;
pub mod failure;
pub mod fuzz;
pub mod hash_chain;
pub mod logs;
pub mod monitor;
pub mod observed;
pub mod outcome;
pub mod outside_changes;
mod peaks;
pub mod probes;
mod simulation;
pub mod snapshot;
pub mod suspects;

pub use branch::{BranchOutcome, BranchRunner, DrawRanges};
pub use call_sites::SiteVisit;
pub use collect::CollectedFile;
pub use controller::overtime::MAX_OVERTIME_NS;
pub use decisions::{DecisionKind, RandomDecision};
pub use logs::recorder::BUILT_IN_EVENTS;
pub use outcome::{FailedToStart, RunEndReason, RunOutcome};
pub use peaks::PeakState;
pub use simulation::{NodeOutput, NoopObserver, RunError, RunObserver, RunProgress, RunSetup, run};
pub(crate) use snapshot::RunTrail;
pub use snapshot::{
    BranchSnapshot, CachedStart, ReadyCache, ReadySnapshot, SnapshotRequest, StoredRun,
};

pub(crate) use simulation::Simulation;

use crate::plan::{ModelRule, Plan};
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
        // A rebuild changes the start too. Three variations share each, because starts can be slow.
        let start =
            chaosrun_faults::variation_number(plan, seed).map_or(0, |number| number.div_ceil(3));
        tape.set_boot_seed(first.wrapping_add(start));
    }
    tape
}

/// A fingerprint of the sources of the VMM, the fault injector and this module. Only a build with the same
/// fingerprint loads a stored run, because another build might not have reached the same state.
#[must_use]
pub fn build_id() -> String {
    format!("{}{}", chaosrun_vmm::SOURCES, env!("CHAOSRUN_DRIVING"))
}

/// A fingerprint of the code that chooses the faults of `plan`. It is empty if the machine model fixes them.
#[must_use]
pub fn policies_id(plan: &Plan) -> &'static str {
    match plan.has(ModelRule::OpenPolicies) {
        true => env!("CHAOSRUN_POLICIES"),
        false => "",
    }
}
