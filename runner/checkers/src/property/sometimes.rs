//! The `sometimes` checker: in at least one run, an SDK assertion is true or a console line matches
//! a pattern.
//!
//! A complete run without a match fails on its own. With several runs,
//! [`super::tally::ReachabilityTally`] resolves the final verdict.

use super::always::mark_unreached;
use super::check_result::CheckResult;
use super::checker::{Checker, ConsoleLine, RunEnd};
use super::observation::Observation;
use super::subject::{CheckSubject, EvidenceSample};
use crate::outcome::time::human_duration;
use crate::outcome::{FindingKind, PropertyKind};

const KIND: PropertyKind = PropertyKind::Sometimes;

/// Checks a `sometimes` property.
#[derive(Debug, Clone)]
pub struct SometimesChecker {
    name: String,
    subject: CheckSubject,
    held: u64,
    failed: u64,
    first: Option<EvidenceSample>,
}

impl SometimesChecker {
    /// Creates a checker for an assertion or a console pattern.
    #[must_use]
    pub fn new(name: &str, subject: CheckSubject) -> Self {
        Self {
            name: name.to_owned(),
            subject,
            held: 0,
            failed: 0,
            first: None,
        }
    }

    fn result_without_match(&self, end: &RunEnd) -> CheckResult {
        let reason = match &self.subject {
            CheckSubject::Assertion(_) if self.failed > 0 => {
                "the assertion was reached, but was never true".to_owned()
            }
            CheckSubject::Assertion(assertion) => assertion.absence_reason().to_owned(),
            CheckSubject::Console { matcher, .. } => {
                format!("no console line matched {matcher}")
            }
        };
        mark_unreached(match end.cut_short() {
            Some(why) => CheckResult::inconclusive(&self.name, KIND, format!("{reason}; {why}")),
            None => {
                CheckResult::fail(&self.name, KIND, FindingKind::Unreached, reason).at(end.time_ns)
            }
        })
    }
}

impl Checker for SometimesChecker {
    fn observe(&mut self, observation: &Observation<'_>) {
        if let CheckSubject::Assertion(assertion) = &mut self.subject
            && let Some(hit) = assertion.observe(observation)
        {
            if hit.condition {
                self.held += 1;
                self.first
                    .get_or_insert_with(|| EvidenceSample::of_hit(observation, hit));
            } else {
                self.failed += 1;
            }
        }
    }

    fn line(&mut self, line: &ConsoleLine<'_>) {
        let Some(shown) = self.subject.matches(line) else {
            return;
        };
        if shown {
            self.first
                .get_or_insert_with(|| EvidenceSample::of_line(line));
        }
        if line.ended && shown {
            self.held += 1;
        } else if line.ended {
            self.failed += 1;
        }
    }

    fn has_failed(&self) -> bool {
        false
    }

    fn finish(&mut self, end: &RunEnd) -> Vec<CheckResult> {
        let mut result = match &self.first {
            Some(sample) => {
                let reason = format!(
                    "first satisfied on {} at {}",
                    sample.seen.node_name(),
                    human_duration(sample.seen.time_ns)
                );
                sample.attach_to(CheckResult::pass(&self.name, KIND, reason))
            }
            None => self.result_without_match(end),
        }
        .with_counts(self.held, self.failed)
        .checked(self.subject.describe_amount(self.held + self.failed));
        if let CheckSubject::Assertion(assertion) = &self.subject {
            result.guest_location = assertion.location();
        }
        vec![result]
    }
}
