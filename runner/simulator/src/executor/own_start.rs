//! Branches that start the cluster themselves, with other vCPUs or a crash. Nothing is forked from them.

use super::branches::RootState;
use super::cluster::ClusterSpec;
use super::interface::ExecutorError;
use super::request::{BranchRequest, SegmentTape};
use super::result::BranchResult;
use crate::plan::model::StartSpec;
use crate::run::{BranchOutcome, BranchRunner, BranchSnapshot, RunError, RunObserver};

/// Runs such a branch. The result has the times that it would have if the cluster were ready with the root.
pub(super) fn run(
    (spec, root): (ClusterSpec<'_>, &RootState),
    (request, start): (&BranchRequest, StartSpec),
    observer: &mut dyn RunObserver,
) -> Result<BranchResult, ExecutorError> {
    let mut plan = spec.plan.clone();
    plan.change_start(start);
    let spec = ClusterSpec {
        plan: &plan,
        ..spec
    };
    let mut runner = spec.runner(spec.world()?);
    let started = runner.start(observer)?;
    let (start_cost, is_missed) = (runner.executed(), runner.awaits_start_crash());
    let until_ns = request.segment.until_ns.max(root.ready_ns);
    let (from, outcome) = match started {
        Ok(from) => {
            let length_ns = if is_missed {
                0
            } else {
                until_ns - root.ready_ns
            };
            let outcome = run_from_ready(&mut runner, &from, request, length_ns, observer)?;
            (from, outcome)
        }
        Err(end) => {
            let (here, mut outcome) = runner.failed_start(end)?;
            if !outcome.verdicts.iter().any(|result| result.is_violated()) {
                outcome.unchecked_reason = Some("the cluster did not become ready".to_owned());
            }
            (here, outcome)
        }
    };
    let (mut result, _) = BranchResult::new(&mut runner, &from, outcome)?;
    let summary = &mut result.summary;
    for at_ns in summary.failures.values_mut().chain([&mut summary.at_ns]) {
        *at_ns = at_ns
            .saturating_sub(from.at_ns())
            .saturating_add(root.ready_ns)
            .min(until_ns);
    }
    summary.instructions += start_cost;
    summary.coverage.clear();
    (result.start_hash, result.missed_start_crash) = (root.state_hash, is_missed);
    Ok(result)
}

fn run_from_ready<'a>(
    runner: &mut BranchRunner<'a>,
    from: &BranchSnapshot<'a>,
    request: &BranchRequest,
    length_ns: u64,
    observer: &mut dyn RunObserver,
) -> Result<BranchOutcome<'a>, RunError> {
    let tape = match &request.segment.tape {
        SegmentTape::Replace(tape) | SegmentTape::ReplaceKeepingForks(tape) => tape,
        SegmentTape::Inherit { .. } => from.tape(),
    };
    runner.survives_failures = request.survives_failures;
    runner.run_branch(from, tape, from.at_ns().saturating_add(length_ns), observer)
}
