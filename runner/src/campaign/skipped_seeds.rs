//! What it means for a sweep's verdict that some of its seeds were not run.

use chaosrun_outcome::outcome::model::RunReport;
use chaosrun_outcome::outcome::time::counted;

use super::sweep::{Sweep, mark_interrupted};

impl Sweep<'_> {
    /// Says in the last report how many seeds were skipped, and why.
    pub(super) fn note_skipped_seeds(&self, reports: &mut [RunReport]) {
        let missing = self.seeds.len() - reports.len();
        if missing == 0 {
            return;
        }
        let has_failure = reports.iter().any(|report| report.totals.failed > 0);
        let Some(last) = reports.last_mut() else {
            return;
        };
        let what = format!(
            "{missing} of {}",
            counted(self.seeds.len() as u64, "seed", "seeds")
        );
        let is_time_up =
            self.limits_seeds && self.deadline.has_passed() && !(self.fail_fast && has_failure);
        if self.campaign.is_cancelled() || !self.fail_fast && !is_time_up {
            mark_interrupted(last, &what);
        } else if !is_time_up {
            last.notes
                .push(format!("{what} were not run because of --fail-fast"));
        } else if self.has_own_seeds() {
            let message = format!("the time was up: {what} of the scenario were not run");
            let help = "raise the budget, or choose seeds with `--seeds`";
            last.add_gap("chaosrun::run::interrupted", message, Some(help));
        } else {
            last.notes
                .push(format!("{what} were not run because the time was up"));
        }
    }

    /// Whether the scenario itself asks for these seeds, so that it cannot pass with fewer.
    fn has_own_seeds(&self) -> bool {
        let plan = self.selected.plan();
        let own = plan.run.seed_first..=plan.run.seed_last;
        plan.faults.variations.is_some() || self.seeds.iter().all(|seed| own.contains(seed))
    }
}
