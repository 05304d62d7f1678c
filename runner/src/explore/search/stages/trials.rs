//! The stage that works through the list of [trials](crate::explore::search::trials).

use chaosrun_faults::log_uniform_over;
use chaosrun_language::plan::model::SearchTechnique;
use chaosrun_outcome::outcome::summary::{TrialSummary, TriedCount};
use chaosrun_policies::trials::weights::{TURNS, VARIED_ODDS};
use chaosrun_simulator::executor::BranchResult;
use chaosrun_vmm::tape::Stream;

use super::{SearchStage, StagePlan};
use crate::explore::search::{PlannedBranch, Search};
use crate::explore::strategy::Strategy;
use crate::explore::tree::ROOT;

/// A default search of a stack ends after this many instructions, which take about ten CPU minutes, but not
/// before this many trials.
const STACK_INSTRUCTIONS: u64 = 300_000_000_000;
const MIN_STACK_TRIALS: u64 = 8;

pub(super) struct TrialStage;

impl SearchStage for TrialStage {
    fn is_ready(&self, _: &Search) -> bool {
        true
    }

    fn plan(&self, search: &mut Search, draws: &mut Stream) -> StagePlan {
        let prefix = search.portfolio.trials.take_prefix();
        let (from, replayed) = prefix.unwrap_or((ROOT, 0));
        let (start, portfolio) = (search.tree.get(from), &search.portfolio);
        let mut branch = search.whole_run(SearchTechnique::Trials.name());
        (branch.from, branch.tape) = (from, Strategy::Fresh.mutate(&start.tape, draws));
        let hints = &mut branch.tape.hints;
        hints.trial = search.choose_trial(prefix.is_some(), draws);
        (hints.dense, hints.bursts) = (true, portfolio.has_workloads);
        if prefix.is_none() {
            hints.vary =
                portfolio.uses(SearchTechnique::Environment) && draws.below(VARIED_ODDS) == 0;
        }
        let quiet_ns = search
            .settings
            .quiet_ns
            .saturating_add(portfolio.max_extension_ns());
        hints.quiet_after_ns = Some(quiet_ns.saturating_sub(start.at_ns));
        branch.until_ns = branch.until_ns.saturating_add(portfolio.max_extension_ns());
        StagePlan {
            replayed,
            ..branch.into()
        }
    }

    fn owns(&self, branch: &PlannedBranch) -> bool {
        branch.technique.as_deref() == Some(SearchTechnique::Trials.name())
    }
}

impl Search {
    fn choose_trial(&self, follows_surge: bool, draws: &mut Stream) -> Vec<[u32; 4]> {
        let pending = self.planned.iter().flat_map(|it| &it.tape.hints.trial);
        if let Some(steps) = (self.portfolio.trials).choose_for_stack(pending.clone(), draws) {
            return steps;
        }
        // The first ones are short, because the search knows few moments yet.
        let turns = log_uniform_over(draws, TURNS.0, TURNS.1)
            .min(self.branches.saturating_mul(2).saturating_add(2 * TURNS.0));
        self.portfolio
            .trials
            .choose(turns, follows_surge, pending, draws)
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

    /// Whether each entry of the list has been tried. Without interruptions, nothing could be observed. The
    /// list of a stack is so short that its entries are worth further tries.
    pub fn has_finished_trials(&self) -> bool {
        let mut totals = self.trial_totals().into_iter();
        !self.portfolio.trials.is_for_stack() && totals.all(|it| it.all > 0 && it.tried == it.all)
    }

    /// Whether the trials of a stack have taken as long as a user should wait for a default search.
    pub fn has_spent_stack_budget(&self) -> bool {
        self.portfolio.trials.is_for_stack()
            && self.branches >= MIN_STACK_TRIALS
            && self.instructions() >= STACK_INSTRUCTIONS
    }

    /// Admits the result of a trial, and returns the number of its new moments. Further trials may start
    /// inside one that `has_passed`.
    pub(in crate::explore::search) fn admit_trial(
        &mut self,
        branch: &PlannedBranch,
        result: &BranchResult,
        has_passed: bool,
    ) -> u64 {
        let Some(record) = &result.trial else {
            return 0;
        };
        let (table, marks) = (&mut self.portfolio.trials, &result.trial_marks);
        if let Some(surge) = record.surge.filter(|_| has_passed && branch.from == ROOT) {
            let at_ns = self.tree.get(ROOT).at_ns.saturating_add(surge.at_ns);
            if at_ns < self.settings.quiet_ns {
                let node = self.tree.add(ROOT, branch.tape.clone(), at_ns);
                let instructions = marks.get(surge.faults).copied().unwrap_or(0);
                table.prefixes.add(surge.fault, node, instructions);
            }
        }
        table.finish(&branch.tape.hints.trial, record, marks)
    }
}
