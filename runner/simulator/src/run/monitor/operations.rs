//! The part of a run's account that guests and checkers supply: operations, the servers that answered them,
//! and the checks of recovery.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::outcome::Verdict;
use crate::outcome::exercise::ExerciseAccount;
use crate::plan::Plan;
use crate::plan::model::GuestSource;
use crate::plan::property::{PropertyCheck, PropertySpec};
use crate::property::CheckResult;
use crate::property::observation::{HistoryStep, HistoryStepKind};

/// Longer names of histories and operations are not counted.
const MAX_NAME_BYTES: usize = 128;

/// The operations of a run, or of its current branch.
#[derive(Debug, Clone, Default)]
pub(crate) struct OperationMonitor(ExerciseAccount);

impl OperationMonitor {
    pub fn on_history_step(&mut self, node: &str, step: &HistoryStep) {
        if !self.0.clients.contains(node) {
            self.0.clients.insert(node.to_owned());
        }
        if step.history.len().max(step.f.len()) <= MAX_NAME_BYTES
            && let Some(counts) = self.0.operation(&step.history, &step.f)
        {
            match step.step {
                HistoryStepKind::Invoke => counts.invoked += 1,
                HistoryStepKind::Ok => counts.ok += 1,
                HistoryStepKind::Fail => counts.failed += 1,
                HistoryStepKind::Info => {}
            }
        }
    }

    /// Handles the details of the event `chaosrun.workload`, which list the servers that never answered.
    pub fn on_workload_status(&mut self, plan: &Plan, details: &Value) {
        let guest = details["workload"]
            .as_str()
            .and_then(|name| plan.guests.get(&format!("workload-{name}")));
        if let Some(GuestSource::Workload { spec }) = guest.map(|guest| &guest.program)
            && let Some(silent) = details["unreached"].as_array()
        {
            let servers = spec.servers.iter().map(|server| &server.node);
            let reached =
                servers.map(|node| (node.clone(), silent.iter().all(|name| name != node)));
            self.0.servers.insert(spec.name.clone(), reached.collect());
        }
    }

    /// Starts the count of a branch.
    pub fn restart(&mut self) {
        self.0.operations.clear();
    }

    /// Completes the account of one timeline. `results` are those of a run that reached its end.
    pub fn complete(
        &self,
        plan: &Plan,
        account: &mut ExerciseAccount,
        results: Option<&[CheckResult]>,
    ) {
        account.merge(&self.0);
        account.timelines = 1;
        let Some(results) = results else {
            return;
        };
        account.complete = 1;
        if plan
            .properties
            .iter()
            .any(|property| checks_recovery(&property.check))
        {
            account.recovery_due = 1;
            account.recovery_checked = undecided_recovery(plan, results).next().is_none().into();
        }
        for result in undecided_recovery(plan, results).filter(|result| result.unreached) {
            let excuse = ("timelines with a damaged file system".to_owned(), 1);
            account.excuses.insert(result.name.clone(), [excuse].into());
        }
        for result in results {
            let excuses: BTreeMap<_, _> = result
                .excuses()
                .map(|(what, count)| (what.to_owned(), count))
                .collect();
            account
                .excuses
                .extend((!excuses.is_empty()).then(|| (result.name.clone(), excuses)));
        }
    }
}

fn checks_recovery(check: &PropertyCheck) -> bool {
    matches!(
        check,
        PropertyCheck::Recovery { .. }
            | PropertyCheck::ServicesRecover
            | PropertyCheck::Store { .. }
    )
}

/// The checks of recovery that are inconclusive.
pub(crate) fn undecided_recovery<'a>(
    plan: &Plan,
    results: &'a [CheckResult],
) -> impl Iterator<Item = &'a CheckResult> {
    results.iter().filter(|result| {
        let is_recovery = |property: &PropertySpec| {
            property.name == result.name && checks_recovery(&property.check)
        };
        result.verdict == Verdict::Inconclusive && plan.properties.iter().any(is_recovery)
    })
}
