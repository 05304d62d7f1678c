//! One plan, one tape, one world: a run, from power-on to its outcome.
//!
//! A run is a loop over virtual time. The world runs a window; what it did becomes observations, which
//! go to the judges, to the director and to the record; and what the director decides goes back to the
//! world. Nothing here looks at the host's clock: whoever watches the run may, and may end it.

mod allowance;
pub mod campaign;
mod captures;
pub mod cluster;
mod collect;
pub mod compare;
mod decisions;
pub mod director;
mod drive;
pub mod errand;
mod evidence;
mod excerpt;
mod faults;
mod hints;
mod jumps;
mod kept;
mod lines;
mod lives;
mod mind;
mod notes;
mod outcome;
mod prospects;
mod readiness;
mod ready;
mod record;
pub mod report;
pub mod room;
pub mod sights;
mod travel;
mod walk;

pub use collect::Collected;
pub use decisions::{Decided, Decision};
pub use drive::{Progress, RunError, Setup, Unwatched, Watch, run};
pub use jumps::run_with_jumps;
pub use kept::{Halt, Kept};
pub use outcome::{End, Lost, Outcome};
pub use ready::{ReadyRuns, kept_start};
pub use record::OWN_EVENTS;
pub use travel::Traveller;
pub use walk::{Drawn, Moment, Start, Walked, Walker};

use crate::plan::Plan;
use chaosrun_vmm::model::{MachineModel, UnknownModel};
use chaosrun_vmm::tape::{Redraw, Tape};

/// The machine model of a plan.
///
/// # Errors
/// The plan was made by a newer chaosrun.
pub fn model(plan: &Plan) -> Result<MachineModel, UnknownModel> {
    MachineModel::try_from(plan.model)
}

/// What decides a run of a plan with this seed.
#[must_use]
pub fn tape(plan: &Plan, seed: u64) -> Tape {
    // No world is made of a plan whose model is unknown.
    let mut tape = Tape::new(seed).with_model(model(plan).unwrap_or_default());
    for decision in &plan.run.decisions {
        tape.set(&decision.stream, decision.number, decision.value);
    }
    for redraw in &plan.run.redraws {
        tape.redraw(Redraw {
            stream: redraw.stream.clone(),
            numbers: redraw.number..redraw.number.saturating_add(redraw.count),
            seed: redraw.seed,
        });
    }
    if let Some(first) = plan.ready.seed {
        tape.begin_by(first);
    }
    tape
}

/// Names the sources of the machines and of what drives them. A run that another build has kept may not be
/// where this one would have come.
#[must_use]
pub fn build() -> String {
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
