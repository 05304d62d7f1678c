//! The `reachable` checker: an SDK assertion is reached in at least one run, whatever its
//! condition.
//!
//! Results from several runs combine as for [`super::sometimes`].

use super::always::mark_unreached;
use super::check_result::CheckResult;
use super::checker::{Checker, RunEnd};
use super::observation::Observation;
use super::subject::{AssertionTracker, EvidenceSample, reported};
use crate::outcome::time::human_duration;
use crate::outcome::{FindingKind, PropertyKind};

const KIND: PropertyKind = PropertyKind::Reachable;

/// Checks a `reachable` property.
#[derive(Debug, Clone)]
pub struct ReachableChecker {
    name: String,
    assertion: AssertionTracker,
    reached: u64,
    first: Option<EvidenceSample>,
}

impl ReachableChecker {
    /// Creates a checker for the assertions with this message.
    #[must_use]
    pub fn new(name: &str, message: &str) -> Self {
        Self {
            name: name.to_owned(),
            assertion: AssertionTracker::new(message),
            reached: 0,
            first: None,
        }
    }
}

impl Checker for ReachableChecker {
    fn observe(&mut self, observation: &Observation<'_>) {
        if let Some(hit) = self.assertion.observe(observation) {
            self.reached += 1;
            self.first
                .get_or_insert_with(|| EvidenceSample::of_hit(observation, hit));
        }
    }

    fn has_failed(&self) -> bool {
        false
    }

    fn finish(&mut self, end: &RunEnd) -> Vec<CheckResult> {
        let absence = self.assertion.absence_reason();
        let mut result = match (&self.first, end.cut_short()) {
            (Some(sample), _) => {
                let time = human_duration(sample.seen.time_ns);
                let reason = format!("first reached on {} at {time}", sample.seen.node_name());
                sample.attach_to(CheckResult::pass(&self.name, KIND, reason))
            }
            (None, Some(why)) => {
                let reason = format!("{absence}; {why}");
                mark_unreached(CheckResult::inconclusive(&self.name, KIND, reason))
            }
            (None, None) => {
                let failed = CheckResult::fail(&self.name, KIND, FindingKind::Unreached, absence);
                mark_unreached(failed).at(end.time_ns)
            }
        }
        .with_counts(self.reached, 0)
        .checked(reported(self.reached));
        result.guest_location = self.assertion.location();
        vec![result]
    }
}
