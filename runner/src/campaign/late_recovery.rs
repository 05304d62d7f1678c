//! Tells a system that is stuck from one that is only slower to recover than its `quiet` period allows.

use chaosrun_language::plan::Plan;
use chaosrun_language::plan::property::PropertyCheck;
use chaosrun_outcome::outcome::model::{Evidence, RunReport};
use chaosrun_outcome::outcome::time::human_duration;
use chaosrun_outcome::outcome::{Finding, FindingKind, Verdict};
use chaosrun_simulator::run::RunOutcome;

use super::sweep::Sweep;

/// The longer quiet period is this multiple of the scenario's, and at least [`MIN_QUIET_NS`].
const QUIET_FACTOR: u64 = 2;
/// Longer than the common timeouts of 30 and 60 seconds.
const MIN_QUIET_NS: u64 = 75_000_000_000;

impl Sweep<'_> {
    /// Repeats this sweep's only run with a longer quiet period if it has failed to recover, and adds the
    /// result to each such finding. The verdict stays, because `quiet` is the user's limit.
    pub(super) fn check_late_recovery(&self, report: &mut RunReport) {
        let mut plan = self.selected.plan().clone();
        let mut unrecovered: Vec<&mut Finding> = report
            .findings
            .iter_mut()
            .filter(|finding| is_failed_recovery(&plan, finding))
            .collect();
        if unrecovered.is_empty() || self.campaign.is_cancelled() {
            return;
        }
        let quiet_from_ns = plan.faults.quiet_from_ns;
        let own_ns = plan.run.duration_ns.saturating_sub(quiet_from_ns);
        let longer_ns = own_ns.saturating_mul(QUIET_FACTOR).max(MIN_QUIET_NS);
        plan.run.duration_ns = quiet_from_ns.saturating_add(longer_ns);
        let run = || self.run_aside(self.images, &[(&plan, self.seeds[0])], |outcome| outcome);
        let mut outcomes = self
            .campaign
            .waiting_for("giving the system more time to recover", run);
        let Some(Ok(outcome)) = outcomes.pop() else {
            return;
        };
        for finding in &mut unrecovered {
            if let Some(text) = describe(&outcome, &finding.property, longer_ns) {
                finding.evidence.push(Evidence::new("with more time", text));
            }
        }
    }
}

/// Whether the finding's property was still waiting for the system when the run ended.
fn is_failed_recovery(plan: &Plan, finding: &Finding) -> bool {
    let checks_recovery = plan.properties.iter().any(|property| {
        property.name == finding.property
            && matches!(
                property.check,
                PropertyCheck::Recovery { .. } | PropertyCheck::ServicesRecover
            )
    });
    // A stack's run lasts as long as its checks, and costs as much as its whole search.
    checks_recovery && finding.kind == FindingKind::Liveness && !plan.is_tested_stack()
}

fn describe(outcome: &RunOutcome, property: &str, quiet_ns: u64) -> Option<String> {
    let result = outcome.results.iter().find(|it| it.name == property)?;
    let quiet = human_duration(quiet_ns);
    match result.verdict {
        Verdict::Pass => Some(format!(
            "the system is slow, not stuck: the property holds with a quiet period of {quiet}; \
             lengthen `quiet` if that is acceptable"
        )),
        Verdict::Fail => Some(format!("it still fails: {}", result.reason)),
        _ => None,
    }
}
