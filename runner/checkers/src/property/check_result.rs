//! The result of checking one property in one run, and its conversion to report entries.

use serde::{Deserialize, Serialize};

use crate::outcome::cause::FailureCause;
use crate::outcome::finding::ANOMALY;
use crate::outcome::signature::FailureSignature;
use crate::outcome::text::cut;
use crate::outcome::{
    EvaluationCounts, Evidence, FaultSchedule, FileLocation, Finding, FindingKind, PropertyKind,
    PropertyOrigin, PropertyResult, RunEvent, TimelinePoint, Verdict,
};

use super::history::{ClientOperation, RecordedHistory};
use super::observation::{Observation, SourceLocation};

/// Maximum size of one piece of evidence, in bytes.
const MAX_EVIDENCE_BYTES: usize = 16 * 1024;
/// Maximum size of a reason, in bytes. Reasons can quote guest output.
const MAX_REASON_BYTES: usize = 1024;

/// Starts the label of evidence that counts what a passing property let go.
const EXCUSE_LABEL: &str = "excused: ";

/// The result of checking one property in one run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CheckResult {
    /// The property's name.
    pub name: String,
    /// The assertion's message, if the property is an SDK assertion. Unlike `name`, it never gets a
    /// suffix to avoid a collision, so it is the same in every run.
    pub message: Option<String>,
    /// The kind of check.
    pub kind: PropertyKind,
    /// The source of the declaration.
    pub origin: PropertyOrigin,
    /// Pass, fail or inconclusive.
    pub verdict: Verdict,
    /// A one-line explanation of the verdict, for display only.
    pub reason: String,
    /// The time and node of the deciding observation.
    #[serde(rename = "moment")]
    pub at: Option<TimelinePoint>,
    /// The assertion's location in the guest's source.
    pub guest_location: Option<FileLocation>,
    /// The observations that support the verdict.
    pub evidence: Vec<Evidence>,
    /// The sequence numbers of the deciding observations, in time order.
    pub seqs: Vec<u64>,
    /// The number of true and false evaluations.
    pub counts: EvaluationCounts,
    /// The amount of evidence checked, such as `1,204 operations on 8 keys`.
    pub checked: String,
    /// The class of failure, if the property failed.
    pub failure: Option<FindingKind>,
    /// Whether the property must be satisfied in at least one run and was not in this one.
    /// [`super::tally::ReachabilityTally`] resolves the final verdict.
    pub unreached: bool,
    /// The history that was checked, unless it was empty or incomplete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<RecordedHistory>,
    /// Why the property failed. The results that releases up to eecdd3a2 have stored lack it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<FailureCause>,
    /// If a history is wrong, the start of the last operation that the deciding one contradicts, such as a
    /// lost write. The damage was probably done around then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub contradicted_ns: Option<u64>,
}

impl CheckResult {
    /// A key that identifies the property across runs. Saved searches store it, so its format must
    /// not change.
    #[must_use]
    pub fn identity(&self) -> String {
        match &self.message {
            Some(message) => format!("{message} [{}]", self.kind.name()),
            None => format!("{} []", self.name),
        }
    }

    /// Whether this run alone proves a violation. An unreached property does not, because another
    /// run may reach it.
    #[must_use]
    pub fn is_violated(&self) -> bool {
        self.verdict == Verdict::Fail && !self.unreached
    }

    /// Finds the result for `property` in `all`, if it is a definite violation.
    #[must_use]
    pub fn violated<'j>(all: &'j [Self], property: &str) -> Option<&'j Self> {
        all.iter()
            .find(|result| result.name == property && result.is_violated())
    }

    /// Creates a result with only a verdict and a reason.
    #[must_use]
    pub fn new(
        name: &str,
        kind: PropertyKind,
        verdict: Verdict,
        reason: impl Into<String>,
    ) -> Self {
        let origin = if PropertyKind::BUILT_IN.contains(&kind) {
            PropertyOrigin::BuiltIn
        } else {
            PropertyOrigin::Scenario
        };
        let mut reason = reason.into();
        cut(&mut reason, MAX_REASON_BYTES);
        Self {
            name: name.to_owned(),
            message: None,
            kind,
            origin,
            verdict,
            reason,
            at: None,
            guest_location: None,
            evidence: Vec::new(),
            seqs: Vec::new(),
            counts: EvaluationCounts::default(),
            checked: String::new(),
            failure: None,
            unreached: false,
            history: None,
            cause: None,
            contradicted_ns: None,
        }
    }

    /// Creates a passing result.
    #[must_use]
    pub fn pass(name: &str, kind: PropertyKind, reason: impl Into<String>) -> Self {
        Self::new(name, kind, Verdict::Pass, reason)
    }

    /// Creates a failing result.
    #[must_use]
    pub fn fail(
        name: &str,
        kind: PropertyKind,
        failure: FindingKind,
        reason: impl Into<String>,
    ) -> Self {
        let mut result = Self::new(name, kind, Verdict::Fail, reason);
        result.failure = Some(failure);
        result.because(FailureCause::Sole(failure))
    }

    /// Sets the cause of a failure whose property can fail in several ways.
    #[must_use]
    pub(super) fn because(mut self, cause: FailureCause) -> Self {
        self.cause = (self.verdict == Verdict::Fail).then_some(cause);
        self
    }

    /// Makes wrong data the cause of a failure.
    #[must_use]
    pub(super) fn anomaly(self, name: &str) -> Self {
        self.evidence(ANOMALY, name)
            .because(FailureCause::Anomaly(name.to_owned()))
    }

    /// Creates an inconclusive result.
    #[must_use]
    pub fn inconclusive(name: &str, kind: PropertyKind, reason: impl Into<String>) -> Self {
        Self::new(name, kind, Verdict::Inconclusive, reason)
    }

    /// Creates the result of a property that had no chance to fail in this run. Other runs may decide it.
    #[must_use]
    pub(super) fn untested(name: &str, kind: PropertyKind, reason: impl Into<String>) -> Self {
        Self {
            unreached: true,
            ..Self::inconclusive(name, kind, reason)
        }
    }

    /// Sets the result's time and node from an observation, and records it as a deciding
    /// observation.
    #[must_use]
    pub fn observed_at(mut self, observation: &ObservationRef) -> Self {
        self.at = Some(observation.point());
        self.seqs.push(observation.seq);
        self
    }

    /// Sets the result's time and node from the end of the `deciding` operation of a history. That
    /// contradicts the other `involved` ones. Both are indices into `operations`.
    #[must_use]
    pub(super) fn decided_by(
        mut self,
        operations: &[ClientOperation],
        deciding: usize,
        involved: impl Iterator<Item = usize>,
    ) -> Self {
        let operation = &operations[deciding];
        let others = involved.filter(|index| *index != deciding);
        let latest = others.map(|index| operations[index].invoked).max();
        self.contradicted_ns = Some(latest.unwrap_or(operation.invoked).time_ns);
        let end = operation.returned.unwrap_or(operation.invoked);
        self.observed_at(&ObservationRef {
            seq: end.seq,
            time_ns: end.time_ns,
            node: Some(operation.node.clone()),
        })
    }

    /// Sets the result's time, without a node.
    #[must_use]
    pub fn at(mut self, time_ns: u64) -> Self {
        self.at = Some(TimelinePoint::at(time_ns));
        self
    }

    /// Adds evidence, truncated to 16 KiB. Empty text is ignored.
    #[must_use]
    pub fn evidence(mut self, label: &str, text: impl Into<String>) -> Self {
        let mut text = text.into();
        cut(&mut text, MAX_EVIDENCE_BYTES);
        if !text.is_empty() {
            self.evidence.push(Evidence::new(label, text));
        }
        self
    }

    /// Records that the check let `count` things go, such as writes that no read covered.
    #[must_use]
    pub fn excusing(self, what: &str, count: u64) -> Self {
        match count {
            0 => self,
            _ => self.evidence(&format!("{EXCUSE_LABEL}{what}"), count.to_string()),
        }
    }

    /// What the check let go, with the counts.
    pub fn excuses(&self) -> impl Iterator<Item = (&str, u64)> {
        self.evidence.iter().filter_map(|evidence| {
            Some((
                evidence.label.strip_prefix(EXCUSE_LABEL)?,
                evidence.text.parse().ok()?,
            ))
        })
    }

    /// Sets the evaluation counts.
    #[must_use]
    pub const fn with_counts(mut self, passed: u64, failed: u64) -> Self {
        self.counts = EvaluationCounts { passed, failed };
        self
    }

    /// Sets the description of how much evidence was checked.
    #[must_use]
    pub fn checked(mut self, amount: impl Into<String>) -> Self {
        self.checked = amount.into();
        self
    }

    /// Converts the result to a report entry.
    #[must_use]
    pub fn to_property(&self, declared_at: Option<FileLocation>) -> PropertyResult {
        let mut property = PropertyResult::new(self.name.clone(), self.kind, self.verdict);
        property.origin = self.origin;
        property.reason.clone_from(&self.reason);
        property.declared_at = declared_at;
        property.guest_location.clone_from(&self.guest_location);
        property.at.clone_from(&self.at);
        property.evidence.clone_from(&self.evidence);
        property.counts = self.counts;
        property.checked.clone_from(&self.checked);
        property
    }

    /// Converts a failed result to a finding; returns `None` for other verdicts.
    ///
    /// `number` starts at 1. `nearest_events` are the events before the failure, oldest first.
    #[must_use]
    pub fn to_finding(
        &self,
        number: u32,
        seed: u64,
        nearest_events: Vec<RunEvent>,
        faults: FaultSchedule,
        replay_command: String,
    ) -> Option<Finding> {
        if self.verdict != Verdict::Fail {
            return None;
        }
        Some(Finding {
            number,
            property: self.name.clone(),
            kind: self.failure.unwrap_or(FindingKind::Invariant),
            summary: self.reason.clone(),
            at: self.at.clone().unwrap_or_default(),
            seed: seed.to_string(),
            evidence: self.evidence.clone(),
            nearest_events,
            faults,
            replay_command,
            recording: None,
            state_hash: None,
            seen_in_timelines: 1,
            later_faults: Vec::new(),
            cause: self.cause.clone(),
            signature: FailureSignature {
                symptom: self.symptom(),
                ..FailureSignature::default()
            },
        })
    }
}

/// The sequence number, time and node of an observation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservationRef {
    /// The observation's sequence number.
    pub seq: u64,
    /// Virtual time in nanoseconds.
    pub time_ns: u64,
    /// The node, unless the observation is cluster-wide.
    pub node: Option<String>,
}

impl ObservationRef {
    /// Refers to `observation`.
    #[must_use]
    pub fn of(observation: &Observation<'_>) -> Self {
        Self {
            seq: observation.seq,
            time_ns: observation.time_ns,
            node: observation.node.map(str::to_owned),
        }
    }

    /// The time and node in report form.
    #[must_use]
    pub fn point(&self) -> TimelinePoint {
        TimelinePoint {
            vtime_ns: self.time_ns,
            node: self.node.clone(),
        }
    }

    /// The node's name, or `the cluster`.
    #[must_use]
    pub fn node_name(&self) -> &str {
        self.node.as_deref().unwrap_or("the cluster")
    }
}

/// Converts a guest source location to its report form.
#[must_use]
pub fn file_location(location: &SourceLocation) -> FileLocation {
    FileLocation {
        file: location.file.clone(),
        line: location.line,
        column: (location.column > 0).then_some(location.column),
        function: (!location.function.is_empty()).then(|| location.function.clone()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failures_become_findings() {
        let held = CheckResult::pass("p", PropertyKind::Always, "fine");
        let broken = CheckResult::fail("p", PropertyKind::Always, FindingKind::Invariant, "broken");
        let finding = |j: &CheckResult| {
            j.to_finding(1, 7, Vec::new(), FaultSchedule::default(), String::new())
        };
        assert!(finding(&held).is_none());
        let found = finding(&broken).unwrap();
        assert_eq!(found.seed, "7");
        assert_eq!(found.summary, "broken");
    }

    #[test]
    fn guest_text_is_truncated() {
        let long = "ä".repeat(40_000);
        let result = CheckResult::fail("p", PropertyKind::Always, FindingKind::Invariant, &*long)
            .evidence("details", &*long)
            .evidence("nothing", "");
        assert!(result.reason.len() <= MAX_REASON_BYTES + 3);
        assert!(result.evidence[0].text.len() <= MAX_EVIDENCE_BYTES + 3);
        assert_eq!(result.evidence.len(), 1);
    }
}
