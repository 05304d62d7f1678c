//! The serializable result of a branch (a continuation of a run from a snapshot), and its
//! construction from the output of a worker's simulation.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use chaosrun_policies::trials::{MAX_MOMENTS, MAX_STRIKES, TrialRecord};
use chaosrun_vmm::engine::EdgeHit;
use chaosrun_vmm::tape::Tape;
use serde::{Deserialize, Serialize};

use super::assertions::AssertionCounts;
use super::interface::{ExecutorError, Request};
use super::request::BranchRequest;
use crate::outcome::{PropertyKind, Verdict};
use crate::plan::ModelRule;
use crate::plan::Plan;
use crate::plan::property::PropertyCheck;
use crate::property::history::OperationOutcome;
use crate::property::{CheckResult, ReachabilityTally};
use crate::run::MAX_OVERTIME_NS;
use crate::run::failure::ObservedFailure;
use crate::run::monitor::operations::undecided_recovery;
use crate::run::observed::ObservedState;
use crate::run::{
    BranchOutcome, BranchRunner, BranchSnapshot, DrawRanges, PeakState, RandomDecision,
    RunEndReason, SiteVisit,
};
use crate::validation::require;

impl Request for BranchRequest {
    type Output = BranchResult;
    type Error = ExecutorError;
}

/// The result of a branch. It contains no machine state, only hashes of it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct BranchResult {
    /// The [state hash](BranchSnapshot::state_hash) at the start of the branch.
    pub start_hash: u64,
    /// The state hash at the end of the branch.
    pub state_hash: u64,
    /// What happened in the branch.
    pub summary: BranchSummary,
    /// The tape in effect at the end, which differs from the requested one after a fork of the plan.
    pub tape: Tape,
    /// Whether the checkers saw everything that happened: see [`BranchOutcome::unchecked_reason`].
    pub fully_checked: bool,
    /// The properties whose verdict is inconclusive at the end of the branch.
    pub inconclusive: BTreeSet<String>,
    /// The individual random decisions, if the request asked for them.
    pub decisions: Vec<RandomDecision>,
    /// The call sites, if the request asked for them.
    #[serde(default)]
    pub sites: Vec<SiteVisit>,
    /// The states in which published numbers turned around.
    #[serde(default)]
    pub peaks: Vec<PeakState>,
    /// What is known about each of the summary's failures.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub causes: BTreeMap<String, ObservedFailure>,
    /// The edges hit before the timeline's first fault, if the request observed edges.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub faultless_edges: Vec<u32>,
    /// In an exhaustive search, the ways in which it changed something outside the mounted disks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outside_routes: Vec<u64>,
    /// Whether the cluster was ready before the crash that the request put into its start.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub missed_start_crash: bool,
    /// The most threads that a server had at once, if the request asked for call sites. Zero if unknown.
    #[serde(default)]
    pub most_threads: u64,
    /// What the branch's trial has recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trial: Option<TrialRecord>,
    /// The instructions before each fault of that trial, and before its quiet period.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub trial_marks: Vec<u64>,
}

/// The feedback that a search receives from one branch.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct BranchSummary {
    /// When the branch ended, in nanoseconds of virtual time since power-on.
    pub at_ns: u64,
    /// Whether the run has ended, so that no branch can continue from here.
    #[serde(rename = "over")]
    pub run_ended: bool,
    /// Whether the run ended because it reached its full duration.
    pub complete: bool,
    /// Which `sometimes` and `reachable` properties have been satisfied.
    pub tally: ReachabilityTally,
    /// The guests' assertions on the whole path from power-on.
    pub assertions: AssertionCounts,
    /// The properties that are certainly violated, each with the time of its violation.
    pub failures: BTreeMap<String, u64>,
    /// Why the branch was not fully checked, if so: a reason from [`BranchOutcome::unchecked_reason`], or a
    /// check of a history or of recovery that could not be decided.
    #[serde(rename = "unjudged")]
    pub unchecked_reason: Option<String>,
    /// The properties that are inconclusive although the run is complete.
    pub undecided: Vec<String>,
    /// The guests' observable state at the end.
    #[serde(rename = "sights")]
    pub observed: ObservedState,
    /// The edges hit during the branch, if coverage is enabled.
    pub coverage: Vec<EdgeHit>,
    /// The decisions drawn during the branch.
    pub drawn: DrawRanges,
    /// The number of crashes that an ambush could still inject from the end.
    pub crashes: u64,
    /// The number of faults injected since the cluster became ready.
    pub faults: u64,
    /// The instructions that all nodes executed during the branch.
    pub instructions: u64,
    /// The number of steps counted, if the branch was a PCT pass.
    pub steps: u32,
}

impl BranchResult {
    /// Whether `property` was violated, or `None` if a violation may have gone unnoticed.
    #[must_use]
    pub fn violates(&self, property: &str) -> Option<bool> {
        let violated = self.summary.failures.contains_key(property);
        (violated || self.fully_checked).then_some(violated)
    }

    /// Like [`Self::violates`], but a violation with another symptom leaves the question open.
    pub(super) fn shows(&self, property: &str, symptom: Option<&str>) -> Option<bool> {
        let has_symptom = |(cause, wanted): (&ObservedFailure, &str)| {
            cause.symptom == wanted || cause.others.iter().any(|other| other == wanted)
        };
        let is_same = self
            .causes
            .get(property)
            .zip(symptom)
            .is_none_or(has_symptom);
        if is_same {
            self.violates(property)
        } else {
            None
        }
    }

    /// Splits the outcome of a branch from `start` into its result and its final snapshot.
    ///
    /// # Errors
    /// The branch was stopped before its end.
    pub(super) fn new<'a>(
        runner: &mut BranchRunner<'_>,
        start: &BranchSnapshot<'_>,
        outcome: BranchOutcome<'a>,
    ) -> Result<(Self, BranchSnapshot<'a>), ExecutorError> {
        let BranchOutcome {
            end,
            snapshot,
            verdicts,
            unchecked_reason,
            instructions,
            ..
        } = outcome;
        if let Some(RunEndReason::Stopped(reason)) = end {
            return Err(ExecutorError::Stopped(reason));
        }
        let at_ns = snapshot.at_ns();
        let complete = end == Some(RunEndReason::Complete);
        let mut tally = ReachabilityTally::default();
        match complete {
            true => tally.add(&verdicts),
            false => tally.add_branch(&verdicts),
        }
        tally.exercised = runner.take_account();
        let is_short = snapshot.tape().hints.quiet_after_ns.is_some();
        let undecidable = match complete {
            true => undecided_at_end(runner.plan(), &verdicts, is_short),
            false => None,
        };
        let inconclusive = verdicts
            .iter()
            .filter(|one| one.verdict == Verdict::Inconclusive);
        // An unreached property may be reached in another branch, which the tally accounts for.
        let undecided = inconclusive
            .clone()
            .filter(|one| complete && !one.unreached);
        let violated = verdicts.iter().filter(|one| one.is_violated());
        let result = Self {
            start_hash: start.state_hash(),
            state_hash: snapshot.state_hash(),
            tape: snapshot.tape().clone(),
            fully_checked: unchecked_reason.is_none(),
            inconclusive: inconclusive.map(|one| one.name.clone()).collect(),
            decisions: Vec::new(),
            sites: Vec::new(),
            peaks: Vec::new(),
            faultless_edges: std::mem::take(&mut runner.faultless_edges),
            outside_routes: runner.take_outside_routes(),
            missed_start_crash: false,
            most_threads: std::mem::take(&mut runner.most_threads),
            trial: runner.trial_record(),
            trial_marks: std::mem::take(&mut runner.trial_marks),
            causes: violated
                .map(|one| (one.name.clone(), runner.describe_failure(one, instructions)))
                .collect(),
            summary: BranchSummary {
                at_ns,
                run_ended: end.is_some(),
                complete,
                tally,
                assertions: AssertionCounts::from_results(&verdicts),
                failures: failures(&verdicts, at_ns),
                unchecked_reason: unchecked_reason.or(undecidable),
                undecided: undecided.map(|one| one.name.clone()).collect(),
                observed: outcome.observed,
                coverage: outcome.coverage,
                drawn: outcome.drawn,
                crashes: outcome.crashes,
                faults: outcome.faults,
                instructions,
                steps: outcome.steps,
            },
        };
        Ok((result, snapshot))
    }

    /// Checks that a deserialized result could be that of `request`.
    pub fn validate(&self, request: &BranchRequest) -> io::Result<()> {
        let summary = &self.summary;
        let overtime_ns = MAX_OVERTIME_NS * u64::from(summary.run_ended);
        let latest_ns = request.segment.until_ns.saturating_add(overtime_ns);
        let is_inside = |start_ns| (start_ns..=latest_ns).contains(&summary.at_ns);
        require(
            request.start_ns.is_none_or(is_inside),
            "the result ends outside the time of its branch",
        )?;
        require(
            summary.drawn.values().all(|range| !range.is_empty()),
            "the result has an empty range of draws",
        )?;
        require(
            (self.trial.iter()).all(|it| {
                it.moments.len().max(it.requests.len()) <= MAX_MOMENTS
                    && it.injected.len().max(it.aimed.len() + it.missed.len()) <= MAX_STRIKES
            }),
            "the result has too many moments or faults",
        )?;
        self.sites
            .iter()
            .try_for_each(|site| site.validate(summary.at_ns))
    }
}

/// The violated properties with the times of their violations, or `end_ns` for those that have no time.
fn failures(results: &[CheckResult], end_ns: u64) -> BTreeMap<String, u64> {
    let violated = results.iter().filter(|result| result.is_violated());
    let with_time = violated.map(|result| {
        let at_ns = result.at.as_ref().map_or(end_ns, |point| point.vtime_ns);
        (result.name.clone(), at_ns)
    });
    with_time.collect()
}

/// Whether so few operations of a history succeeded that it can only be undecided for lack of them.
fn is_thin(result: &CheckResult) -> bool {
    const ENOUGH_OPERATIONS: usize = 32;
    let Some(history) = &result.history else {
        return result.counts.passed == 0;
    };
    let outcomes = history.operations.iter().map(|operation| operation.outcome);
    outcomes
        .filter(|outcome| *outcome == OperationOutcome::Ok)
        .count()
        < ENOUGH_OPERATIONS
}

/// A property with a deadline that has stayed undecided, although the run would have waited for it.
fn undecided_deadline<'a>(plan: &Plan, results: &'a [CheckResult]) -> Option<&'a CheckResult> {
    use PropertyCheck::{Available, Converge, Eventually, Progress};
    let has_deadline = |name: &String| {
        let mut own = plan.properties.iter().filter(|it| it.name == *name);
        own.any(|it| {
            matches!(
                it.check,
                Eventually { .. } | Progress { .. } | Converge { .. } | Available { .. }
            )
        })
    };
    let mut undecided = results
        .iter()
        .filter(|it| it.verdict == Verdict::Inconclusive && !it.unreached);
    undecided.find(|it| plan.has(ModelRule::OpenPolicies) && has_deadline(&it.name))
}

/// The error for an undecided check of a history, of recovery or of a deadline. These are decided only at the
/// end of a run, so one that stays undecided can hide a violation. A short timeline may merely have had too
/// little load.
fn undecided_at_end(plan: &Plan, results: &[CheckResult], is_short: bool) -> Option<String> {
    let history = results.iter().find(|result| {
        let is_history = matches!(
            result.kind,
            PropertyKind::Linearizable | PropertyKind::AppendList | PropertyKind::History
        );
        is_history
            && result.verdict == Verdict::Inconclusive
            && !result.unreached
            && !(is_short && is_thin(result))
    });
    let recovery = undecided_recovery(plan, results).find(|result| !result.unreached);
    let result = history
        .or(recovery)
        .or_else(|| undecided_deadline(plan, results))?;
    Some(format!(
        "`{}` could not be decided: {}",
        result.name, result.reason
    ))
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::plan::sample_plan;

    #[test]
    fn only_a_short_timeline_may_have_too_few_operations() {
        let text = r#"scenario s schema=1 { node n; run duration="1s" }"#;
        let plan = sample_plan(text);
        let is_error = |operations, is_short| {
            let result = CheckResult::inconclusive("h", PropertyKind::History, "why");
            undecided_at_end(&plan, &[result.with_counts(operations, 0)], is_short).is_some()
        };
        assert!(!is_error(0, true));
        assert!(is_error(0, false));
        assert!(is_error(1_000_000, true));
    }
}
