//! The `always` checker: an SDK assertion is true at every evaluation, or every console line
//! matches a pattern.
//!
//! An assertion that is never reached has not been shown to hold. Like the SDK's `always`, it must
//! be reached in at least one run, unless the guest declares that it may be unreachable.

use std::collections::BTreeMap;

use super::check_result::CheckResult;
use super::checker::{Checker, ConsoleLine, RunEnd};
use super::observation::{AssertionKind, Observation};
use super::subject::{CheckSubject, EvidenceSample, at_least};
use crate::outcome::time::counted;
use crate::outcome::{FindingKind, PropertyKind};

const KIND: PropertyKind = PropertyKind::Always;

/// Checks an `always` property.
#[derive(Debug, Clone)]
pub struct AlwaysChecker {
    name: String,
    subject: CheckSubject,
    held: u64,
    violated: u64,
    first_violation: Option<EvidenceSample>,
    /// Per node, a long line that may have more chunks: its line number, and a sample chunk as
    /// evidence if none has matched yet.
    long_lines: BTreeMap<String, (u64, Option<EvidenceSample>)>,
}

impl AlwaysChecker {
    /// Creates a checker for an assertion or a console pattern.
    #[must_use]
    pub fn new(name: &str, subject: CheckSubject) -> Self {
        Self {
            name: name.to_owned(),
            subject,
            held: 0,
            violated: 0,
            first_violation: None,
            long_lines: BTreeMap::new(),
        }
    }

    fn count(&mut self, holds: bool, sample: impl FnOnce() -> EvidenceSample) {
        if holds {
            self.held += 1;
        } else {
            self.violated += 1;
            self.first_violation.get_or_insert_with(sample);
        }
    }

    /// Counts a complete line. `lacking` holds the evidence if the line did not match.
    fn count_line(&mut self, lacking: Option<EvidenceSample>) {
        self.held += u64::from(lacking.is_none());
        if let Some(sample) = lacking {
            self.count(false, || sample);
        }
    }

    /// The result when the subject was never evaluated.
    fn result_without_evaluations(&self, end: &RunEnd) -> CheckResult {
        let CheckSubject::Assertion(assertion) = &self.subject else {
            return CheckResult::inconclusive(
                &self.name,
                KIND,
                "the selected consoles printed nothing",
            );
        };
        match (assertion.kind(), end.cut_short()) {
            (Some(AssertionKind::AlwaysOrUnreachable | AssertionKind::Unreachable), _) => {
                CheckResult::pass(
                    &self.name,
                    KIND,
                    "the assertion was never reached, which is allowed",
                )
            }
            (_, Some(why)) => {
                let reason = format!("{}; {why}", assertion.absence_reason());
                mark_unreached(CheckResult::inconclusive(&self.name, KIND, reason))
            }
            (_, None) => mark_unreached(CheckResult::fail(
                &self.name,
                KIND,
                FindingKind::Unreached,
                assertion.absence_reason(),
            ))
            .at(end.time_ns),
        }
    }
}

/// Marks a result as "not reached in this run", which another run can still turn into a pass.
pub(super) fn mark_unreached(mut result: CheckResult) -> CheckResult {
    result.unreached = true;
    result
}

impl Checker for AlwaysChecker {
    fn observe(&mut self, observation: &Observation<'_>) {
        if let CheckSubject::Assertion(assertion) = &mut self.subject
            && let Some(hit) = assertion.observe(observation)
        {
            self.count(hit.condition, || EvidenceSample::of_hit(observation, hit));
        }
    }

    fn line(&mut self, line: &ConsoleLine<'_>) {
        let CheckSubject::Console { matcher, nodes } = &self.subject else {
            return;
        };
        if !nodes.contains(line.node) {
            return;
        }
        if !line.ended {
            // A long line is also delivered whole, just before its last chunk.
            if line.continued && line.rests && matcher.matches(line) {
                self.long_lines
                    .insert(line.node.to_owned(), (line.number, None));
            }
            return;
        }
        let mut shown = matcher.matches(line);
        // A long line arrives in chunks, and one matching chunk is enough.
        match self.long_lines.remove(line.node) {
            Some((number, lacking)) if number == line.number => shown |= lacking.is_none(),
            Some((_, lacking)) => self.count_line(lacking),
            None => {}
        }
        let lacking = (!shown).then(|| EvidenceSample::of_line(line));
        let may_continue = line.continued || line.text.len() >= super::lines::MAX_LINE_BYTES - 4;
        if may_continue {
            self.long_lines
                .insert(line.node.to_owned(), (line.number, lacking));
        } else {
            self.count_line(lacking);
        }
    }

    fn has_failed(&self) -> bool {
        self.first_violation.is_some()
    }

    fn finish(&mut self, end: &RunEnd) -> Vec<CheckResult> {
        for (_, lacking) in std::mem::take(&mut self.long_lines).into_values() {
            self.count_line(lacking);
        }
        let mut result = match &self.first_violation {
            Some(sample) => {
                let reason = match &self.subject {
                    CheckSubject::Assertion(_) => {
                        format!(
                            "the assertion was false {}, first on {}",
                            at_least(self.violated),
                            sample.seen.node_name()
                        )
                    }
                    CheckSubject::Console { matcher, .. } => format!(
                        "{} did not match {matcher}, first on {}",
                        counted(self.violated, "line", "lines"),
                        sample.seen.node_name()
                    ),
                };
                let failed = CheckResult::fail(&self.name, KIND, FindingKind::Invariant, reason);
                sample.attach_to(failed).because_of_line()
            }
            None if self.held == 0 => self.result_without_evaluations(end),
            None => CheckResult::pass(&self.name, KIND, "every evaluation was true"),
        }
        .with_counts(self.held, self.violated)
        .checked(self.subject.describe_amount(self.held + self.violated));
        if let CheckSubject::Assertion(assertion) = &self.subject {
            result.guest_location = assertion.location();
        }
        vec![result]
    }
}
