//! The `never` checker: an SDK assertion is never reached, or no console line matches a pattern.
//!
//! An unreached assertion passes only if a guest declares it, because a misspelled message would
//! never be reached either.

use super::check_result::CheckResult;
use super::checker::{Checker, ConsoleLine, RunEnd};
use super::observation::Observation;
use super::subject::{CheckSubject, EvidenceSample, at_least};
use crate::outcome::{FindingKind, PropertyKind};

const KIND: PropertyKind = PropertyKind::Never;

/// Checks a `never` property.
#[derive(Debug, Clone)]
pub struct NeverChecker {
    name: String,
    subject: CheckSubject,
    clean_lines: u64,
    violated: u64,
    first: Option<EvidenceSample>,
}

impl NeverChecker {
    /// Creates a checker for an assertion or a console pattern.
    #[must_use]
    pub fn new(name: &str, subject: CheckSubject) -> Self {
        Self {
            name: name.to_owned(),
            subject,
            clean_lines: 0,
            violated: 0,
            first: None,
        }
    }

    fn violation(&self, sample: &EvidenceSample) -> CheckResult {
        let node = sample.seen.node_name();
        let reason = match &self.subject {
            CheckSubject::Assertion(_) => {
                format!(
                    "the assertion was reached {}, first on {node}",
                    at_least(self.violated)
                )
            }
            CheckSubject::Console { matcher, .. } => {
                format!("the console of {node} printed {matcher}")
            }
        };
        let failed = CheckResult::fail(&self.name, KIND, FindingKind::Invariant, reason);
        sample.attach_to(failed).because_of_line()
    }
}

impl Checker for NeverChecker {
    fn observe(&mut self, observation: &Observation<'_>) {
        if let CheckSubject::Assertion(assertion) = &mut self.subject
            && let Some(hit) = assertion.observe(observation)
        {
            self.violated += 1;
            self.first
                .get_or_insert_with(|| EvidenceSample::of_hit(observation, hit));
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
            self.violated += 1;
        } else if line.ended {
            self.clean_lines += 1;
        }
    }

    fn has_failed(&self) -> bool {
        self.first.is_some()
    }

    fn finish(&mut self, end: &RunEnd) -> Vec<CheckResult> {
        let mut result = match (&self.first, &self.subject) {
            (Some(sample), _) => self.violation(sample),
            (None, CheckSubject::Assertion(assertion)) if assertion.kind().is_some() => {
                CheckResult::pass(&self.name, KIND, "the assertion was never reached")
            }
            (None, CheckSubject::Assertion(assertion)) => {
                let reason = match end.cut_short() {
                    Some(why) => format!("{}; {why}", assertion.absence_reason()),
                    None => assertion.absence_reason().to_owned(),
                };
                CheckResult::inconclusive(&self.name, KIND, reason)
            }
            (None, CheckSubject::Console { .. }) if self.clean_lines == 0 => {
                CheckResult::inconclusive(&self.name, KIND, "the selected consoles printed nothing")
            }
            (None, CheckSubject::Console { matcher, .. }) => CheckResult::pass(
                &self.name,
                KIND,
                format!("no console line matched {matcher}"),
            ),
        }
        .with_counts(self.clean_lines, self.violated)
        .checked(
            self.subject
                .describe_amount(self.clean_lines + self.violated),
        );
        if let CheckSubject::Assertion(assertion) = &self.subject {
            result.guest_location = assertion.location();
        }
        vec![result]
    }
}
