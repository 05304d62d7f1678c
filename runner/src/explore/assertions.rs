//! The guests' assertions over all timelines of a search: in how many each was true, and in how many false.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::outcome::model::{Counts, FileLocation, Origin, Property, PropertyKind, Verdict};
use crate::outcome::time::{counted, thousands};
use crate::property::Judgement;

/// An assertion in several timelines.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Assertion {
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
pub struct Assertions {
    timelines: u64,
    /// By their [identities](Judgement::identity).
    known: BTreeMap<String, Assertion>,
}

impl Assertions {
    /// Those of one timeline, of which this was judged.
    #[must_use]
    pub fn of(judgements: &[Judgement]) -> Self {
        let own = judgements.iter().filter(|j| j.origin == Origin::Sdk);
        let known = own.map(|judgement| {
            let assertion = Assertion {
                name: judgement.name.clone(),
                kind: judgement.kind,
                place: judgement.guest_location.clone(),
                held: u64::from(judgement.counts.passed > 0),
                not: u64::from(judgement.counts.failed > 0),
            };
            (judgement.identity(), assertion)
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
    pub fn properties(&self) -> Vec<Property> {
        let all = counted(self.timelines, "timeline", "timelines");
        let property = |assertion: &Assertion| {
            let Assertion {
                name,
                kind,
                place,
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
            Property {
                origin: Origin::Sdk,
                reason,
                guest_location: place.clone(),
                counts: Counts {
                    passed: *held,
                    failed: *not,
                },
                ..Property::new(name, *kind, verdict(*kind, *held, *not))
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

    fn timeline(kind: PropertyKind, passed: u64, failed: u64) -> Assertions {
        let mut judgement = Judgement::pass("it", kind, "").counted(passed, failed);
        judgement.origin = Origin::Sdk;
        let other = Judgement::pass("of the scenario", kind, "");
        Assertions::of(&[judgement, other])
    }

    fn verdict_of(kind: PropertyKind, timelines: &[(u64, u64)]) -> (Verdict, String) {
        let mut all = Assertions::default();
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
    fn one_timeline_in_which_it_was_false_is_enough() {
        let (verdict, reason) = verdict_of(PropertyKind::Always, &[(5, 0), (3, 1), (0, 0)]);
        assert_eq!(verdict, Verdict::Fail);
        assert_eq!(reason, "true in 2 and false in 1 of 3 timelines");
    }

    #[test]
    fn one_timeline_in_which_it_was_true_is_enough_for_what_may_be_false() {
        let sometimes = |timelines| verdict_of(PropertyKind::Sometimes, timelines).0;
        assert_eq!(sometimes(&[(0, 9), (1, 4)]), Verdict::Pass);
        assert_eq!(sometimes(&[(0, 9), (0, 4)]), Verdict::Inconclusive);
    }

    #[test]
    fn what_was_never_reached_is_no_pass_unless_it_must_not_be_reached() {
        let never = [(0, 0), (0, 0)];
        let (verdict, reason) = verdict_of(PropertyKind::Always, &never);
        assert_eq!(verdict, Verdict::Inconclusive);
        assert_eq!(reason, "never reached in 2 timelines");
        let unreachable = verdict_of(PropertyKind::Unreachable, &never).0;
        assert_eq!(unreachable, Verdict::Pass);
    }
}
