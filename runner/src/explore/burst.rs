//! Failures that need a few crashes at just the right moments.
//!
//! Nothing before such crashes can be taken away without moving what they have to hit, so that all faults
//! seem to be needed. But by themselves, as far apart as they were and at the beginning of a run, they take
//! so little time that they can be tried hundreds of times.

use std::collections::BTreeSet;

use chaosrun_vmm::tape::Tape;

use super::minimize::{AT_ONCE, First, Shows, Smallest};
use super::written::{Difference, Step};
use crate::plan::model::Fork;
use crate::run::director::is_crash;
use crate::scenario::vocab::FaultKind;

/// The most crashes of a burst.
const CRASHES: usize = 3;
/// In how many ways it is tried at most.
const WAYS: usize = 1024;
/// How long before the failure they are at most, in nanoseconds.
const BEFORE_NS: u64 = 3_000_000_000;
/// The first one is tried up to so many microseconds after all nodes are ready.
const LATEST_US: u64 = 300_000;

/// The last crashes before a failure.
pub struct Burst {
    crashes: Vec<Step>,
    /// All nodes that ever crashed, any of which may have another's role at the beginning of a run.
    nodes: Vec<String>,
}

impl Burst {
    /// Of the faults before a failure at `at_ns` since all nodes were ready; none if there were none lately.
    #[must_use]
    pub fn of(steps: &[Step], at_ns: u64) -> Option<Self> {
        let all = steps
            .iter()
            .filter(|step| FaultKind::from_name(&step.fault.name).is_some_and(is_crash));
        let nodes: BTreeSet<_> = all
            .clone()
            .flat_map(|step| step.fault.affected_nodes.clone())
            .collect();
        let mut crashes: Vec<Step> = all
            .filter(|step| step.at_ns + BEFORE_NS >= at_ns)
            .cloned()
            .collect();
        crashes.drain(..crashes.len().saturating_sub(CRASHES));
        let nodes = nodes.into_iter().collect();
        (!crashes.is_empty()).then_some(Self { crashes, nodes })
    }

    /// When the last one was, in nanoseconds since all nodes were ready.
    #[must_use]
    pub fn last_ns(&self) -> u64 {
        self.crashes.last().map_or(0, |step| step.at_ns)
    }

    /// Takes the place of the `smallest` so far if that has more faults than a burst can, and one of many
    /// runs `like` this shows the finding.
    ///
    /// # Errors
    /// As `shows`.
    pub fn reduce<E>(
        &self,
        like: &Difference,
        smallest: &mut Smallest,
        shows: Shows<'_, E>,
    ) -> Result<(), E> {
        if smallest.difference.faults.iter().flatten().count() <= CRASHES {
            return Ok(());
        }
        let ways: Vec<Difference> = self.ways(like).take(WAYS).collect();
        for some in ways.chunks(AT_ONCE) {
            match shows(some)? {
                First::None => smallest.tried += some.len(),
                First::Unknown => break,
                First::Shows(found) => {
                    smallest.tried += found + 1;
                    (smallest.difference, smallest.complete) = (some[found].clone(), false);
                    break;
                }
            }
        }
        Ok(())
    }

    /// Endlessly many runs like `of` that have nothing but these crashes.
    fn ways(&self, of: &Difference) -> impl Iterator<Item = Difference> {
        let mut draws = Tape::new(0).stream("burst");
        std::iter::repeat_with(move || {
            let (first_ns, mut roles) = (draws.range(1, LATEST_US) * 1_000, self.nodes.clone());
            for last in 1..roles.len() {
                roles.swap(last, draws.range(0, last as u64) as usize);
            }
            let mut steps = self.crashes.clone();
            for step in &mut steps {
                step.at_ns = step.at_ns - self.crashes[0].at_ns + first_ns;
                for node in &mut step.fault.affected_nodes {
                    node.clone_from(
                        &roles[self.nodes.binary_search(node).expect("it has crashed")],
                    );
                }
            }
            // What a loss of power tears is drawn, too.
            let fork = Fork {
                faults: Some(draws.below(1_000)),
                ..Fork::default()
            };
            Difference {
                faults: Some(steps),
                seed: of.seed,
                forks: vec![fork],
                duration_ns: of.duration_ns,
                ..Difference::default()
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outcome::event::Fault;

    #[test]
    fn many_faults_give_way_to_a_burst_that_hits_a_rare_moment() {
        let kill = |second: u64| Step {
            at_ns: second * 1_000_000_000,
            fault: Fault::new("kill", "node", &["a"]),
        };
        let steps = [1, 2, 3, 9].map(kill).to_vec();
        let burst = Burst::of(&steps, steps[3].at_ns).unwrap();
        let left = |window: std::ops::Range<u64>| {
            let difference = Difference {
                faults: Some(steps.clone()),
                ..Difference::default()
            };
            let mut smallest = Smallest {
                difference,
                faults_before: 4,
                tried: 0,
                complete: true,
            };
            let hits = |one: &Difference| {
                one.faults
                    .iter()
                    .flatten()
                    .any(|step| window.contains(&step.at_ns))
            };
            let mut shows = |some: &[Difference]| {
                Ok(some.iter().position(hits).map_or(First::None, First::Shows))
            };
            burst
                .reduce::<()>(&Difference::default(), &mut smallest, &mut shows)
                .unwrap();
            smallest.difference.faults.unwrap().len()
        };
        assert_eq!((left(50_000_000..53_000_000), left(0..0)), (1, 4));
    }

    #[test]
    fn the_last_crashes_stay_as_far_apart_and_hit_nodes_in_every_role() {
        const MS: u64 = 1_000_000;
        let steps = [
            (1, "kill", "a"),
            (9_000, "kill", "b"),
            (9_004, "pause", "d"),
            (9_007, "power-loss", "c"),
        ];
        let steps = steps.map(|(ms, kind, node)| Step {
            at_ns: ms * MS,
            fault: Fault::new(kind, "node", &[node]),
        });
        assert!(Burst::of(&steps, 20_000 * MS).is_none());
        let (burst, mut pairs) = (Burst::of(&steps, 9_500 * MS).unwrap(), BTreeSet::new());
        for way in burst.ways(&Difference::default()).take(100) {
            let [first, second] = <[Step; 2]>::try_from(way.faults.unwrap()).unwrap();
            assert!(first.at_ns < 1_000 * MS && second.at_ns - first.at_ns == 7 * MS);
            pairs.insert(
                [first, second]
                    .map(|step| step.fault.affected_nodes.concat())
                    .concat(),
            );
        }
        assert_eq!(Vec::from_iter(pairs), ["ab", "ac", "ba", "bc", "ca", "cb"]);
    }
}
