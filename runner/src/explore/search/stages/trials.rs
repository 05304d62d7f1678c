//! The stage that works through the list of [trials](crate::explore::search::trials).

use chaosrun_faults::log_uniform_over;
use chaosrun_language::plan::model::SearchTechnique;
use chaosrun_outcome::outcome::summary::{TrialSummary, TriedCount};
use chaosrun_policies::trials::weights::{TURNS, VARIED_ODDS};
use chaosrun_simulator::executor::BranchResult;
use chaosrun_vmm::tape::Stream;

use super::{MAX_EXTENSION_NS, SearchStage, StagePlan};
use crate::explore::search::{PlannedBranch, Search};
use crate::explore::strategy::Strategy;
use crate::explore::tree::ROOT;

pub(super) struct TrialStage;

impl SearchStage for TrialStage {
    fn is_ready(&self, _: &Search) -> bool {
        true
    }

    fn plan(&self, search: &mut Search, draws: &mut Stream) -> StagePlan {
        let (settings, portfolio) = (&search.settings, &search.portfolio);
        let mut branch = search.whole_run(SearchTechnique::Trials.name());
        branch.tape = Strategy::Fresh.mutate(&branch.tape, draws);
        let hints = &mut branch.tape.hints;
        hints.trial = search.choose_trial(draws);
        (hints.dense, hints.bursts) = (true, true);
        hints.vary = portfolio.uses(SearchTechnique::Environment) && draws.below(VARIED_ODDS) == 0;
        let load_ns = (settings.quiet_ns).saturating_sub(search.tree.get(ROOT).at_ns);
        hints.quiet_after_ns = Some(load_ns.saturating_add(MAX_EXTENSION_NS));
        branch.until_ns = branch.until_ns.saturating_add(MAX_EXTENSION_NS);
        branch.into()
    }

    fn owns(&self, branch: &PlannedBranch) -> bool {
        branch.technique.as_deref() == Some(SearchTechnique::Trials.name())
    }
}

impl Search {
    fn choose_trial(&self, draws: &mut Stream) -> Vec<[u32; 4]> {
        let pending = self.planned.iter().flat_map(|it| &it.tape.hints.trial);
        // The first ones are short, because the search knows few moments yet.
        let turns = log_uniform_over(draws, TURNS.0, TURNS.1)
            .min(self.branches.saturating_mul(2).saturating_add(TURNS.0));
        self.portfolio.trials.choose(turns, pending, draws)
    }

    /// What the trials have covered, if the search has any.
    pub fn trial_summary(&self) -> Option<TrialSummary> {
        let table = &self.portfolio.trials;
        table.list.summary(&table.actions)
    }

    /// The same as counts of single faults and of interruptions.
    pub fn trial_totals(&self) -> [TriedCount; 2] {
        self.portfolio.trials.list.totals()
    }

    /// Whether each entry of the list has been tried. Without interruptions, nothing could be observed.
    pub fn has_finished_trials(&self) -> bool {
        let mut totals = self.trial_totals().into_iter();
        totals.all(|it| it.all > 0 && it.tried == it.all)
    }

    /// Admits the result of a trial, and returns the number of its new moments.
    pub(in crate::explore::search) fn admit_trial(
        &mut self,
        branch: &PlannedBranch,
        result: &BranchResult,
    ) -> u64 {
        let (table, steps) = (&mut self.portfolio.trials, &branch.tape.hints.trial);
        let record = result.trial.as_ref();
        record.map_or(0, |record| table.finish(steps, record, &result.trial_marks))
    }
}
