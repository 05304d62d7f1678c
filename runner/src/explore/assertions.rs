//! The guests' assertions over all timelines of a search: in how many each was true, and in how many false.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::outcome::model::{
    EvaluationCounts, FileLocation, PropertyKind, PropertyOrigin, PropertyResult, Verdict,
};
use crate::outcome::time::{counted, thousands};
use crate::property::CheckResult;

/// An assertion in several timelines.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct AssertionCount {
    name: String,
    kind: PropertyKind,
    place: Option<FileLocation>,
    /// In how many it was true at least once.
    held: u64,
    /// In how many it was false at least once.
    not: u64,
}

/// See the module.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssertionCounts {
    timelines: u64,
    /// By their [identities](CheckResult::identity).
    known: BTreeMap<String, AssertionCount>,
}

impl AssertionCounts {
    /// Those of one timeline, of which this was judged.
    #[must_use]
    pub fn from_results(results: &[CheckResult]) -> Self {
        let own = results.iter().filter(|j| j.origin == PropertyOrigin::Sdk);
        let known = own.map(|result| {
            let assertion = AssertionCount {
                name: result.name.clone(),
                kind: result.kind,
                place: result.guest_location.clone(),
                held: u64::from(result.counts.passed > 0),
                not: u64::from(result.counts.failed > 0),
            };
            (result.identity(), assertion)
        });
        Self {
            timelines: 1,
            known: known.collect(),
        }
    }

    /// Adds those of other timelines.
    pub fn merge(&mut self, other: &Self) {
        self.timelines += other.timelines;
        for (name, theirs) in &other.known {
            match self.known.get_mut(name) {
                Some(own) => {
                    own.held += theirs.held;
                    own.not += theirs.not;
                }
                None => {
                    self.known.insert(name.clone(), theirs.clone());
                }
            }
        }
    }

    /// The same as properties, whose counts are timelines. What was never reached is not decided: a search
    /// goes on from moments, and few of its timelines come to the end.
    #[must_use]
    pub fn properties(&self) -> Vec<PropertyResult> {
        let all = counted(self.timelines, "timeline", "timelines");
        let property = |assertion: &AssertionCount| {
            let AssertionCount {
                name,
                kind,
                place: location,
                held,
                not,
            } = assertion;
            let reason = match (held, not) {
                (0, 0) => format!("never reached in {all}"),
                _ => format!(
                    "true in {} and false in {} of {all}",
                    thousands(*held),
                    thousands(*not)
                ),
            };
            PropertyResult {
                origin: PropertyOrigin::Sdk,
                reason,
                guest_location: location.clone(),
                counts: EvaluationCounts {
                    passed: *held,
                    failed: *not,
                },
                ..PropertyResult::new(name, *kind, verdict(*kind, *held, *not))
            }
        };
        self.known.values().map(property).collect()
    }
}

fn verdict(kind: PropertyKind, held: u64, not: u64) -> Verdict {
    use PropertyKind::{AlwaysOrUnreachable, Reachable, Sometimes, Unreachable};
    match kind {
        Sometimes | Reachable if held > 0 => Verdict::Pass,
        Sometimes | Reachable => Verdict::Inconclusive,
        _ if not > 0 => Verdict::Fail,
        AlwaysOrUnreachable | Unreachable => Verdict::Pass,
        _ if held > 0 => Verdict::Pass,
        _ => Verdict::Inconclusive,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timeline(kind: PropertyKind, passed: u64, failed: u64) -> AssertionCounts {
        let mut result = CheckResult::pass("it", kind, "").with_counts(passed, failed);
        result.origin = PropertyOrigin::Sdk;
        let other = CheckResult::pass("of the scenario", kind, "");
        AssertionCounts::from_results(&[result, other])
    }

    fn verdict_of(kind: PropertyKind, timelines: &[(u64, u64)]) -> (Verdict, String) {
        let mut all = AssertionCounts::default();
        for (passed, failed) in timelines {
            all.merge(&timeline(kind, *passed, *failed));
        }
        let properties = all.properties();
        let [property] = properties.as_slice() else {
            panic!("there is one: {properties:?}");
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
