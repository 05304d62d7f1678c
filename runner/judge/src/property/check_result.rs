//! What was decided about one property in one run, and how it becomes part of a report.

use crate::outcome::text::cut;
use crate::outcome::{
    EvaluationCounts, Evidence, FaultSchedule, FileLocation, Finding, FindingKind, PropertyKind,
    PropertyOrigin, PropertyResult, RunEvent, TimelinePoint, Verdict,
};

use super::observation::{Observation, SourceLocation};

/// The longest text of one piece of evidence, in bytes.
const MAX_EVIDENCE_BYTES: usize = 16 * 1024;
/// The longest reason, in bytes; a reason quotes what guests wrote.
const MAX_REASON_BYTES: usize = 1024;

/// What was decided about one property.
#[derive(Debug, Clone, PartialEq)]
pub struct CheckResult {
    /// The property's name.
    pub name: String,
    /// The message, if it is an assertion of a guest. Its name has more in runs in which another property has
    /// that name, too.
    pub message: Option<String>,
    /// What it asks for.
    pub kind: PropertyKind,
    /// Who declared it.
    pub origin: PropertyOrigin,
    /// What was decided.
    pub verdict: Verdict,
    /// Why, in one line.
    pub reason: String,
    /// When and where it was decided.
    pub moment: Option<TimelinePoint>,
    /// Where the guest's source declares it.
    pub guest_location: Option<FileLocation>,
    /// What was seen.
    pub evidence: Vec<Evidence>,
    /// The observations that decided it, by their numbers, in the order of time.
    pub seqs: Vec<u64>,
    /// How often it was looked at.
    pub counts: EvaluationCounts,
    /// How much evidence was checked, as in `1,204 operations on 8 keys`.
    pub checked: String,
    /// What kind of failure it is, if it failed.
    pub failure: Option<FindingKind>,
    /// Whether it asks for something that has to happen in one of all runs, and did not in this one.
    /// [`super::tally::ReachabilityTally`] settles what that means.
    pub unreached: bool,
}

impl CheckResult {
    /// What tells its property from all others, and is the same in every run.
    #[must_use]
    pub fn identity(&self) -> String {
        match &self.message {
            Some(message) => format!("{message} [{}]", self.kind.name()),
            None => format!("{} []", self.name),
        }
    }

    /// Whether it was certainly violated in this run. What was not reached may be in another one.
    #[must_use]
    pub fn is_violated(&self) -> bool {
        self.verdict == Verdict::Fail && !self.unreached
    }

    /// The judgement of `property` among those of a run, if it was certainly violated.
    #[must_use]
    pub fn violated<'j>(all: &'j [Self], property: &str) -> Option<&'j Self> {
        all.iter()
            .find(|result| result.name == property && result.is_violated())
    }

    /// A judgement with nothing but the verdict and its reason.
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
            moment: None,
            guest_location: None,
            evidence: Vec::new(),
            seqs: Vec::new(),
            counts: EvaluationCounts::default(),
            checked: String::new(),
            failure: None,
            unreached: false,
        }
    }

    /// It held.
    #[must_use]
    pub fn pass(name: &str, kind: PropertyKind, reason: impl Into<String>) -> Self {
        Self::new(name, kind, Verdict::Pass, reason)
    }

    /// It was violated.
    #[must_use]
    pub fn fail(
        name: &str,
        kind: PropertyKind,
        failure: FindingKind,
        reason: impl Into<String>,
    ) -> Self {
        let mut result = Self::new(name, kind, Verdict::Fail, reason);
        result.failure = Some(failure);
        result
    }

    /// It could not be decided.
    #[must_use]
    pub fn inconclusive(name: &str, kind: PropertyKind, reason: impl Into<String>) -> Self {
        Self::new(name, kind, Verdict::Inconclusive, reason)
    }

    /// Says when and where, and that the observation of this moment belongs to the evidence.
    #[must_use]
    pub fn observed_at(mut self, seen: &ObservationRef) -> Self {
        self.moment = Some(seen.point());
        self.seqs.push(seen.seq);
        self
    }

    /// Says when.
    #[must_use]
    pub fn at(mut self, time_ns: u64) -> Self {
        self.moment = Some(TimelinePoint::at(time_ns));
        self
    }

    /// Adds evidence, cut to a bounded length. Empty text is left out.
    #[must_use]
    pub fn evidence(mut self, label: &str, text: impl Into<String>) -> Self {
        let mut text = text.into();
        cut(&mut text, MAX_EVIDENCE_BYTES);
        if !text.is_empty() {
            self.evidence.push(Evidence::new(label, text));
        }
        self
    }

    /// Says how often it was looked at.
    #[must_use]
    pub const fn with_counts(mut self, passed: u64, failed: u64) -> Self {
        self.counts = EvaluationCounts { passed, failed };
        self
    }

    /// Says how much evidence was checked.
    #[must_use]
    pub fn checked(mut self, amount: impl Into<String>) -> Self {
        self.checked = amount.into();
        self
    }

    /// The report's entry for it.
    #[must_use]
    pub fn to_property(&self, declared_at: Option<FileLocation>) -> PropertyResult {
        let mut property = PropertyResult::new(self.name.clone(), self.kind, self.verdict);
        property.origin = self.origin;
        property.reason.clone_from(&self.reason);
        property.declared_at = declared_at;
        property.guest_location.clone_from(&self.guest_location);
        property.moment.clone_from(&self.moment);
        property.evidence.clone_from(&self.evidence);
        property.counts = self.counts;
        property.checked.clone_from(&self.checked);
        property
    }

    /// The report's finding, if it failed.
    ///
    /// `number` counts from 1; `nearest_events` are those before the failure, oldest first.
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
            moment: self.moment.clone().unwrap_or_default(),
            seed: seed.to_string(),
            evidence: self.evidence.clone(),
            nearest_events,
            faults,
            replay_command,
            recording: None,
            state_hash: None,
            seen_in_timelines: 1,
        })
    }
}

/// Where and when something was seen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservationRef {
    /// The observation's number.
    pub seq: u64,
    /// World time in nanoseconds.
    pub time_ns: u64,
    /// The node, if it is about one.
    pub node: Option<String>,
}

impl ObservationRef {
    /// Where and when an observation was made.
    #[must_use]
    pub fn of(observation: &Observation<'_>) -> Self {
        Self {
            seq: observation.seq,
            time_ns: observation.time_ns,
            node: observation.node.map(str::to_owned),
        }
    }

    /// The moment of it.
    #[must_use]
    pub fn point(&self) -> TimelinePoint {
        TimelinePoint {
            vtime_ns: self.time_ns,
            node: self.node.clone(),
        }
    }

    /// The node's name, or `the world`.
    #[must_use]
    pub fn node_name(&self) -> &str {
        self.node.as_deref().unwrap_or("the world")
    }
}

/// A place in a guest's source as reports have it.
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
