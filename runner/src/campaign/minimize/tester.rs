//! Runs the minimizer's candidates as trials, within a budget of instructions.

use chaosrun_outcome::outcome::time::counted;
use chaosrun_simulator::executor::{ExecutorError, TrialBatchResult, TrialRequest};

use super::passes::FindingMinimizer;
use crate::campaign::remote::Dispatcher;
use crate::campaign::{CampaignEvent, SearchEvent};
use crate::explore::minimize::BatchOutcome;
use crate::explore::reproducer::Reproducer;

/// The instruction budget of one stage, which takes about a minute.
const INSTRUCTION_BUDGET: u64 = 12_000_000_000;
/// The budget is raised if necessary to cover this many runs of the unminimized finding.
const BUDGET_RUNS: u64 = 60;

/// Runs batches of candidates as trials, and accounts for their cost in instructions, which unlike host time
/// is deterministic. It emits the minimizer's progress events during its lifetime.
pub(super) struct BudgetedTester<'a> {
    minimizer: &'a FindingMinimizer<'a>,
    executor: Dispatcher<'a, TrialRequest>,
    /// What was spent before the first stage, and the budget of each. They are known after its first batch.
    budget: Option<(u64, u64)>,
    spent: u64,
    /// The cost of the last run that has shown the failure.
    failure_cost: u64,
    /// The number of candidates submitted so far.
    runs: usize,
    /// The fewest faults with which a candidate has shown the failure.
    fewest_faults: Option<usize>,
}

impl<'a> BudgetedTester<'a> {
    pub fn new(
        minimizer: &'a FindingMinimizer<'a>,
        executor: Dispatcher<'a, TrialRequest>,
    ) -> Self {
        let tester = Self {
            minimizer,
            executor,
            budget: None,
            failure_cost: 0,
            spent: 0,
            runs: 0,
            fewest_faults: None,
        };
        let property = &minimizer.finding.property;
        tester.emit(SearchEvent::MinimizeStarted { property });
        tester
    }

    fn emit(&self, event: SearchEvent<'_>) {
        self.minimizer.campaign.emit(CampaignEvent::Search(event));
    }

    fn show_progress(&mut self, failing: Option<&Reproducer>) {
        let faults = failing.and_then(|it| it.faults.as_ref()).map(Vec::len);
        self.fewest_faults = self.fewest_faults.into_iter().chain(faults).min();
        if let Some(fewest) = self.fewest_faults {
            let faults = counted(fewest as u64, "fault", "faults");
            self.minimizer
                .campaign
                .set_step_status(&format!("down to {faults}"));
        }
    }

    pub const fn spent(&self) -> u64 {
        self.spent
    }

    /// Like [`Self::run`], unless the budgets of stages 1 to `stage` are spent.
    pub fn test(
        &mut self,
        batch: &[Reproducer],
        tail_ns: Option<u64>,
        stage: u64,
    ) -> Result<(BatchOutcome, bool), ExecutorError> {
        let before = self.spent;
        if (self.budget).is_some_and(|(start, each)| before > start + stage * each) {
            return Ok((BatchOutcome::Unknown, false));
        }
        let outcome = self.run(batch, tail_ns)?;
        // A dense timeline may be several times as long as the scenario.
        let lengths = batch[0].duration_ns / self.minimizer.finding.plan().run.duration_ns.max(1);
        let run_cost = (self.spent - before) / batch.len() as u64;
        let each = BUDGET_RUNS * run_cost / lengths.max(1);
        self.budget
            .get_or_insert((before, INSTRUCTION_BUDGET.max(each)));
        Ok(outcome)
    }

    /// Like [`Self::run`], unless the batch would probably take the instructions spent beyond `limit`.
    pub fn test_up_to(
        &mut self,
        batch: &[Reproducer],
        limit: u64,
    ) -> Result<BatchOutcome, ExecutorError> {
        match self.spent + batch.len() as u64 * self.failure_cost > limit {
            true => Ok(BatchOutcome::Unknown),
            false => Ok(self.run(batch, None)?.0),
        }
    }

    /// Finds the first candidate that reproduces the failure. Also returns whether one was inconclusive.
    pub fn run(
        &mut self,
        batch: &[Reproducer],
        tail_ns: Option<u64>,
    ) -> Result<(BatchOutcome, bool), ExecutorError> {
        let minimizer = self.minimizer;
        let is_first = self.runs == 0;
        // The first batch runs even if the time is up.
        let is_out_of_time = || !is_first && minimizer.must_stop();
        if is_out_of_time() {
            return Ok((BatchOutcome::Unknown, false));
        }
        self.emit(SearchEvent::MinimizeProgress {
            faults: batch[0].faults.as_ref().map_or(0, Vec::len),
            runs: self.runs,
        });
        let FindingMinimizer {
            campaign, finding, ..
        } = *self.minimizer;
        let trials = Vec::from_iter(batch.iter().map(|one| self.minimizer.trial(one, tail_ns)));
        let stop =
            || (campaign.is_cancelled() || is_out_of_time()).then(|| "interrupted".to_owned());
        let result = match TrialBatchResult::find_first(
            &mut self.executor,
            &trials,
            (
                &finding.property,
                minimizer.symptom.get().map(String::as_str),
            ),
            &stop,
        ) {
            Err(ExecutorError::Stopped(_)) if is_out_of_time() => {
                return Ok((BatchOutcome::Unknown, false));
            }
            result => result?,
        };
        if result.found.is_some() {
            self.failure_cost = result.last_instructions;
        }
        self.spent += result.instructions;
        self.runs += batch.len();
        self.show_progress(result.found.map(|index| &batch[index]));
        Ok((
            result
                .found
                .map_or(BatchOutcome::None, BatchOutcome::Reproduces),
            result.inconclusive,
        ))
    }
}

impl Drop for BudgetedTester<'_> {
    fn drop(&mut self) {
        self.emit(SearchEvent::MinimizeFinished);
    }
}
