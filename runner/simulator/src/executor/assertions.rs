//! Counts of the guests' SDK assertions across the branches of a search: in how many timelines each
//! was true, and in how many it was false.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::outcome::model::{
    EvaluationCounts, FileLocation, PropertyKind, PropertyOrigin, PropertyResult, Verdict,
};
use crate::outcome::time::{counted, thousands};
use crate::property::CheckResult;

/// The counts of one assertion.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct AssertionCount {
    name: String,
    kind: PropertyKind,
    #[serde(rename = "place")]
    location: Option<FileLocation>,
    /// The number of timelines in which it was true at least once.
    #[serde(rename = "held")]
    true_in: u64,
    /// The number of timelines in which it was false at least once.
    #[serde(rename = "not")]
    false_in: u64,
}

/// For each SDK assertion, the number of timelines in which it was true and in which it was false.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssertionCounts {
    timelines: u64,
    /// Keyed by [identity](CheckResult::identity).
    #[serde(rename = "known")]
    by_identity: BTreeMap<String, AssertionCount>,
}

impl AssertionCounts {
    /// The counts for a single timeline with these check results.
    #[must_use]
    pub fn from_results(results: &[CheckResult]) -> Self {
        let from_sdk = results
            .iter()
            .filter(|result| result.origin == PropertyOrigin::Sdk);
        let known = from_sdk.map(|result| {
            let assertion = AssertionCount {
                name: result.name.clone(),
                kind: result.kind,
                location: result.guest_location.clone(),
                true_in: u64::from(result.counts.passed > 0),
                false_in: u64::from(result.counts.failed > 0),
            };
            (result.identity(), assertion)
        });
        Self {
            timelines: 1,
            by_identity: known.collect(),
        }
    }

    /// Adds the counts of other timelines.
    pub fn merge(&mut self, other: &Self) {
        self.timelines = self.timelines.saturating_add(other.timelines);
        for (name, theirs) in &other.by_identity {
            match self.by_identity.get_mut(name) {
                Some(own) => {
                    own.true_in = own.true_in.saturating_add(theirs.true_in);
                    own.false_in = own.false_in.saturating_add(theirs.false_in);
                }
                None => {
                    self.by_identity.insert(name.clone(), theirs.clone());
                }
            }
        }
    }

    /// Converts the assertions to property results whose counts are timelines. An assertion that
    /// was never reached is inconclusive rather than failed, because few branches of a search reach
    /// the end of the run.
    #[must_use]
    pub fn properties(&self) -> Vec<PropertyResult> {
        let all = counted(self.timelines, "timeline", "timelines");
        let property = |assertion: &AssertionCount| {
            let AssertionCount {
                name,
                kind,
                location,
                true_in,
                false_in,
            } = assertion;
            let reason = match (true_in, false_in) {
                (0, 0) => format!("never reached in {all}"),
                _ => format!(
                    "true in {} and false in {} of {all}",
                    thousands(*true_in),
                    thousands(*false_in)
                ),
            };
            PropertyResult {
                origin: PropertyOrigin::Sdk,
                reason,
                guest_location: location.clone(),
                counts: EvaluationCounts {
                    passed: *true_in,
                    failed: *false_in,
                },
                ..PropertyResult::new(name, *kind, verdict(*kind, *true_in, *false_in))
            }
        };
        self.by_identity.values().map(property).collect()
    }
}

fn verdict(kind: PropertyKind, true_in: u64, false_in: u64) -> Verdict {
    use PropertyKind::{AlwaysOrUnreachable, Reachable, Sometimes, Unreachable};
    match kind {
        Sometimes | Reachable if true_in > 0 => Verdict::Pass,
        Sometimes | Reachable => Verdict::Inconclusive,
        _ if false_in > 0 => Verdict::Fail,
        AlwaysOrUnreachable | Unreachable => Verdict::Pass,
        _ if true_in > 0 => Verdict::Pass,
        _ => Verdict::Inconclusive,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timeline(kind: PropertyKind, passed: u64, failed: u64) -> AssertionCounts {
        let mut result = CheckResult::pass("it", kind, "").with_counts(passed, failed);
        result.origin = PropertyOrigin::Sdk;
        let other = CheckResult::pass("a scenario property", kind, "");
        AssertionCounts::from_results(&[result, other])
    }

    fn verdict_of(kind: PropertyKind, timelines: &[(u64, u64)]) -> (Verdict, String) {
        let mut all = AssertionCounts::default();
        for (passed, failed) in timelines {
            all.merge(&timeline(kind, *passed, *failed));
        }
        let properties = all.properties();
        let [property] = properties.as_slice() else {
            panic!("expected one property: {properties:?}");
        };
        (property.verdict, property.reason.clone())
    }

    #[test]
    fn always_fails_if_false_in_any_timeline() {
        let (verdict, reason) = verdict_of(PropertyKind::Always, &[(5, 0), (3, 1), (0, 0)]);
        assert_eq!(verdict, Verdict::Fail);
        assert_eq!(reason, "true in 2 and false in 1 of 3 timelines");
    }

    #[test]
    fn sometimes_passes_if_true_in_any_timeline() {
        let sometimes = |timelines| verdict_of(PropertyKind::Sometimes, timelines).0;
        assert_eq!(sometimes(&[(0, 9), (1, 4)]), Verdict::Pass);
        assert_eq!(sometimes(&[(0, 9), (0, 4)]), Verdict::Inconclusive);
    }

    #[test]
    fn an_unreached_assertion_passes_only_if_it_must_be_unreachable() {
        let never = [(0, 0), (0, 0)];
        let (verdict, reason) = verdict_of(PropertyKind::Always, &never);
        assert_eq!(verdict, Verdict::Inconclusive);
        assert_eq!(reason, "never reached in 2 timelines");
        let unreachable = verdict_of(PropertyKind::Unreachable, &never).0;
        assert_eq!(unreachable, Verdict::Pass);
    }
}
