//! A scenario's known findings during one campaign: which failures repeat them, and which are suppressed.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::Path;

use chaosrun_outcome::outcome::Verdict;
use chaosrun_outcome::outcome::finding::{Finding, FindingKind};
use chaosrun_outcome::outcome::model::{ErrorCause, RunReport, SkippedProperty, ToolError};
use chaosrun_outcome::outcome::signature::FailureSignature;
use chaosrun_simulator::run::{RunEndReason, RunOutcome};

use super::findings_store::{FindingStatus, FindingsStore, StoredFinding};

/// The failures that one run proves, as opposed to properties that no run has reached.
pub(super) fn violations(report: &RunReport) -> impl Iterator<Item = &Finding> {
    let findings = report.findings.iter();
    findings.filter(|finding| {
        !matches!(
            finding.kind,
            FindingKind::Unreached | FindingKind::Nondeterminism
        )
    })
}

pub(super) struct KnownFindings<'a> {
    pub store: &'a FindingsStore,
    pub scenario: String,
    /// The scenario's findings at the start of the campaign, by ID.
    pub earlier: BTreeMap<String, StoredFinding>,
    /// A shard leaves the reproducers and the store to `merge`.
    pub is_shard: bool,
    /// The reports of the reproducers that still violate a property.
    pub failing: Vec<RunReport>,
    /// The IDs of the findings whose reproducers gave no verdict, with the reason.
    pub undecided: BTreeMap<String, &'static str>,
}

impl KnownFindings<'_> {
    /// The IDs of the findings that a reproducer has shown, so that a search need not report them again.
    pub fn reproducing(&self) -> Vec<String> {
        let failures = self.failing.iter().flat_map(violations);
        let stored = failures
            .filter_map(|failure| self.explaining(&failure.property, Some(&failure.observed())));
        stored.map(|finding| finding.id.clone()).collect()
    }

    /// The stored finding that a failure repeats. Such a failure is no reason to stop searching. If several
    /// explain it, an open one wins, so that a suppression cannot hide it, and then the most specific.
    pub fn explaining(
        &self,
        property: &str,
        observed: Option<&FailureSignature>,
    ) -> Option<&StoredFinding> {
        let matches = self
            .earlier
            .values()
            .filter(|finding| finding.explains(property, observed));
        matches.min_by_key(|it| {
            (
                it.status == FindingStatus::NotReproducing,
                it.suppressed.is_some(),
                Reverse(
                    it.signature
                        .as_ref()
                        .map(|it| (it.site.is_some(), it.faults.len())),
                ),
            )
        })
    }

    /// The store's directory, if it suppresses a finding of this scenario.
    pub fn suppressing_store(&self) -> Option<&Path> {
        self.earlier
            .values()
            .any(|finding| finding.suppressed.is_some())
            .then(|| self.store.path())
    }

    /// An error if the cluster never became ready. Such a run tested nothing, and must not pass.
    pub fn hidden_startup_failure(&self, outcome: &RunOutcome) -> Option<ToolError> {
        self.suppressing_store()?;
        let is_unready =
            outcome.ready_ns.is_none() && !matches!(outcome.end, RunEndReason::Stopped(_));
        is_unready.then(|| ToolError {
            cause: ErrorCause::Interrupted,
            code: "chaosrun::findings::not_ready".to_owned(),
            message: "the cluster never became ready, which no suppression covers".to_owned(),
            help: None,
        })
    }

    fn suppression(&self, failure: &Finding) -> Option<&str> {
        self.suppression_of(&failure.property, &failure.observed())
    }

    /// The reason for which a failure is suppressed, if it is.
    pub fn suppression_of(&self, property: &str, observed: &FailureSignature) -> Option<&str> {
        if observed.is_catch_all() {
            return None;
        }
        self.explaining(property, Some(observed))?
            .suppressed
            .as_deref()
    }

    /// Turns each suppressed failure into a later one of its property that is not suppressed, if any.
    pub fn expose(&self, report: &mut RunReport) {
        for failure in &mut report.findings {
            if self.suppression(failure).is_some() {
                let mut whole = failure.clone();
                whole.refocus(|_| true);
                let property = &whole.property;
                let observed = whole.observed();
                failure.refocus(|symptom| {
                    let later = FailureSignature {
                        symptom: symptom.to_owned(),
                        ..observed.clone()
                    };
                    self.suppression_of(property, &later).is_none()
                });
            }
        }
    }

    /// Whether a reproducer's report shows nothing but suppressed failures.
    pub fn is_suppressed(&self, report: &RunReport) -> bool {
        let mut failures = violations(report).peekable();
        failures.peek().is_some() && failures.all(|finding| self.suppression(finding).is_some())
    }

    /// Reports properties with a suppressed finding as skipped, since they neither fail the campaign nor
    /// hold. One that fails for another cause still fails.
    pub fn suppress(&self, report: &mut RunReport) {
        for property in std::mem::take(&mut report.properties) {
            let mut stored = self
                .earlier
                .values()
                .filter(|it| it.property == property.name);
            let reason = match report.finding_of(&property) {
                Some(failure) => self.suppression(failure),
                None if property.verdict == Verdict::Inconclusive => None,
                None => stored.find_map(|it| it.suppressed.as_deref()),
            };
            match reason {
                None => report.properties.push(property),
                Some(reason) => report.skipped.push(SkippedProperty {
                    name: property.name,
                    kind: property.kind,
                    reason: format!("suppressed: {reason}"),
                }),
            }
        }
        report
            .findings
            .retain(|finding| self.suppression(finding).is_none());
        *report = report.clone().finish();
    }
}
