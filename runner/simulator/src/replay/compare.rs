//! Determinism checks: comparison of two runs that had the same inputs, and location of their first
//! difference.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

use chaosrun_vmm::machine::StateHash;

use crate::outcome::time::human_duration;
use crate::run::RunOutcome;
use crate::run::hash_chain::same_link;

/// The result of comparing the state hashes of a run and its replay.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReplayResult {
    /// All state hashes are equal.
    Identical {
        /// The number of state hashes compared.
        hashes: usize,
    },
    /// The runs differ.
    Differs(HashDivergence),
}

/// The first point at which the hash chains of two runs differ.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HashDivergence {
    /// The zero-based index of the first link that differs.
    pub index: usize,
    /// When the difference was detected, in nanoseconds of virtual time since power-on.
    pub time_ns: u64,
    /// The state components that differ, such as `ram`.
    pub parts: Vec<String>,
}

/// Finds the first difference in the common length of two chains.
fn first_divergence(first: &[StateHash], second: &[StateHash]) -> Option<HashDivergence> {
    let pairs = first.iter().zip(second);
    let index = pairs.clone().position(|(a, b)| !same_link(a, b))?;
    let time = first[index].time.min(second[index].time);
    let mut later = pairs.skip(index).enumerate();
    let detailed = later.find(|(_, (a, b))| !a.components.is_empty() && !b.components.is_empty());
    let mut parts = Vec::new();
    if let Some((distance, (a, b))) = detailed {
        parts.extend(a.differences(b).into_iter().map(str::to_owned));
        if let Some(last) = parts.last_mut().filter(|_| distance > 0) {
            *last += &format!(" (as of {})", human_duration(a.time.as_nanos()));
        }
    }
    if parts.is_empty() && detailed.is_none_or(|(distance, _)| distance > 0) {
        parts.push("an unknown component".to_owned());
    }
    Some(HashDivergence {
        index,
        time_ns: time.as_nanos(),
        parts,
    })
}

/// Shrinks the chain of a run that will not be compared to the links that its report quotes: the
/// last one, and the first one at or after each verdict. This saves memory in a sweep, which holds
/// the outcomes of all its runs.
pub fn keep_reported_links(outcome: &mut RunOutcome) {
    let chain = std::mem::take(&mut outcome.chain);
    let moments = outcome.results.iter().filter_map(|one| one.at.as_ref());
    let times = moments
        .map(|moment| moment.vtime_ns)
        .chain([0, outcome.end_ns]);
    let indices = times.map(|time| chain.partition_point(|link| link.time.as_nanos() < time));
    let indices: BTreeSet<usize> = indices.chain(chain.len().checked_sub(1)).collect();
    let links = indices.into_iter().filter_map(|index| chain.get(index));
    let bare = |link: &StateHash| StateHash {
        components: Vec::new(),
        ..*link
    };
    outcome.chain = links.map(bare).collect();
}

/// Compares the hash chains of two runs.
#[must_use]
pub fn compare(first: &[StateHash], second: &[StateHash]) -> ReplayResult {
    if let Some(divergence) = first_divergence(first, second) {
        return ReplayResult::Differs(divergence);
    }
    let index = first.len().min(second.len());
    let longer = if first.len() > index { first } else { second };
    match longer.get(index) {
        None => ReplayResult::Identical { hashes: index },
        Some(hash) => ReplayResult::Differs(HashDivergence {
            index,
            time_ns: hash.time.as_nanos(),
            parts: vec!["the length of the run".to_owned()],
        }),
    }
}

/// Compares runs with their replays as soon as both have ended, so that a sweep need not keep their chains.
#[derive(Debug, Default)]
pub struct ReplayPairs(Mutex<BTreeMap<usize, ReplayPair>>);

#[derive(Debug)]
enum ReplayPair {
    Waiting(Vec<StateHash>),
    Compared(ReplayResult),
}

impl ReplayPairs {
    /// Adds the chain of either run of the pair with this number.
    pub fn add(&self, number: usize, chain: &[StateHash]) {
        let mut pairs = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let pair = match pairs.remove(&number) {
            Some(ReplayPair::Waiting(other)) => ReplayPair::Compared(compare(&other, chain)),
            _ => ReplayPair::Waiting(chain.to_vec()),
        };
        pairs.insert(number, pair);
    }

    /// Takes the comparison of a pair, if both of its chains were added.
    pub fn take(&self, number: usize) -> Option<ReplayResult> {
        let mut pairs = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match pairs.remove(&number)? {
            ReplayPair::Compared(replay) => Some(replay),
            ReplayPair::Waiting(_) => None,
        }
    }
}

/// Describes the first difference between two runs of a cluster, in state hashes, consoles, events,
/// instruction counts, verdicts or counters. Returns `None` if they are identical.
#[must_use]
pub fn difference(first: &RunOutcome, second: &RunOutcome) -> Option<String> {
    if let ReplayResult::Differs(divergence) = compare(&first.chain, &second.chain) {
        return Some(format!(
            "state hash {} at {} differs in {}",
            divergence.index + 1,
            human_duration(divergence.time_ns),
            divergence.parts.join(", ")
        ));
    }
    let parts = [
        ("the consoles", first.consoles != second.consoles),
        ("the events", first.events != second.events),
        (
            "the instruction counts",
            first.instructions != second.instructions,
        ),
        ("the verdicts", first.results != second.results),
        ("the counters", first.counters != second.counters),
    ];
    let differing: Vec<&str> = parts
        .into_iter()
        .filter(|(_, differs)| *differs)
        .map(|(name, _)| name)
        .collect();
    (!differing.is_empty()).then(|| format!("{} differ", differing.join(", ")))
}

/// The results of running a single machine, for comparison with another run. `E` describes how a
/// run ended.
#[derive(Debug)]
pub struct MachineRun<E> {
    /// The chain of state hashes.
    pub hashes: Vec<StateHash>,
    /// The hash of the console output.
    pub console: blake3::Hash,
    /// The number of instructions executed.
    pub retired: u64,
    /// How the run ended.
    pub end: E,
    /// Whether the run was stopped early, by the user or because it had diverged from the first
    /// run.
    pub interrupted: bool,
}

/// The first difference between two runs of a single machine.
#[derive(Debug, PartialEq, Eq)]
pub enum MachineRunDifference<E> {
    /// A state hash differs.
    State(HashDivergence),
    /// The common state hashes match, but one run has more of them.
    Length {
        /// The number of hashes in the first run.
        first: usize,
        /// The number of hashes in the other run.
        other: usize,
    },
    /// The runs ended in different ways.
    End {
        /// How the first run ended.
        first: E,
        /// How the other run ended.
        other: E,
    },
    /// The console output differs.
    Console,
    /// The instruction counts differ.
    Retired {
        /// The count of the first run.
        first: u64,
        /// The count of the other run.
        other: u64,
    },
    /// Nothing differs so far, but the other run was stopped early.
    Interrupted,
}

impl<E: Clone + PartialEq> MachineRun<E> {
    /// Finds the first difference between this run and a later one.
    #[must_use]
    pub fn difference(&self, other: &Self) -> Option<MachineRunDifference<E>> {
        if let Some(divergence) = first_divergence(&self.hashes, &other.hashes) {
            return Some(MachineRunDifference::State(divergence));
        }
        if other.interrupted && other.hashes.len() <= self.hashes.len() {
            return Some(MachineRunDifference::Interrupted);
        }
        if self.end != other.end {
            let (first, other) = (self.end.clone(), other.end.clone());
            return Some(MachineRunDifference::End { first, other });
        }
        if self.hashes.len() != other.hashes.len() {
            let (first, other) = (self.hashes.len(), other.hashes.len());
            return Some(MachineRunDifference::Length { first, other });
        }
        if self.retired != other.retired {
            let (first, other) = (self.retired, other.retired);
            return Some(MachineRunDifference::Retired { first, other });
        }
        (self.console != other.console).then_some(MachineRunDifference::Console)
    }
}

impl<E> MachineRunDifference<E> {
    /// Describes the difference as a clause about the later run. `ending` describes how a run
    /// ended.
    #[must_use]
    pub fn describe(&self, ending: impl Fn(&E) -> String) -> String {
        match self {
            Self::State(HashDivergence { time_ns, parts, .. }) => {
                let parts = match parts.as_slice() {
                    [] => "the preceding hash chain".to_owned(),
                    parts => parts.join(", "),
                };
                format!("the state hash at {time_ns} ns of virtual time differs in {parts}")
            }
            Self::Length { first, other } => {
                format!("it has {other} state hashes instead of {first}")
            }
            Self::End { first, other } => {
                let (first, other) = (ending(first), ending(other));
                format!("it ended differently: {other}, not {first}")
            }
            Self::Console => "the console output differs".to_owned(),
            Self::Retired { first, other } => {
                format!("it executed {other} instructions instead of {first}")
            }
            Self::Interrupted => "it was interrupted".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use chaosrun_vmm::machine::HashComponent;
    use chaosrun_vmm::time::VirtTime;

    use super::*;
    use crate::run::hash_chain::{DETAILED_LINKS, push_link};

    fn hash(time: u64, ram: u128) -> StateHash {
        let component = |name: &str, digest| HashComponent {
            name: name.to_owned(),
            digest,
        };
        let components = vec![component("vcpu0", 1), component("ram", ram)];
        StateHash {
            time: VirtTime(time),
            chain: ram,
            components,
        }
    }

    fn boot(rams: &[u128]) -> MachineRun<&'static str> {
        let hashes = rams.iter().zip(1..);
        MachineRun {
            hashes: hashes.map(|(ram, time)| hash(time, *ram)).collect(),
            console: blake3::hash(b""),
            retired: 7,
            end: "powered off",
            interrupted: false,
        }
    }

    fn interrupted(rams: &[u128]) -> MachineRun<&'static str> {
        MachineRun {
            end: "interrupted",
            interrupted: true,
            ..boot(rams)
        }
    }

    #[test]
    fn equal_runs_have_no_difference() {
        let (first, other) = (boot(&[1, 2]), boot(&[1, 2]));
        assert_eq!(first.difference(&other), None);
        let replay = compare(&first.hashes, &other.hashes);
        assert_eq!(replay, ReplayResult::Identical { hashes: 2 });
    }

    #[test]
    fn the_first_state_that_differs_is_named_with_its_part() {
        let (first, other) = (boot(&[1, 2, 3]), boot(&[1, 5, 6]));
        let divergence = HashDivergence {
            index: 1,
            time_ns: 2,
            parts: vec!["ram".to_owned()],
        };
        let replay = compare(&first.hashes, &other.hashes);
        assert_eq!(replay, ReplayResult::Differs(divergence.clone()));
        let found = first.difference(&other);
        assert_eq!(found, Some(MachineRunDifference::State(divergence)));
    }

    /// A chain of `length` links whose RAM hash changes at link `diverges`.
    fn long_chain(length: u64, diverges: u64) -> Vec<StateHash> {
        let mut chain = Vec::new();
        for index in 0..length {
            push_link(&mut chain, hash(index, u128::from(index >= diverges)));
        }
        chain
    }

    #[test]
    fn a_long_chain_keeps_few_components() {
        let chain = long_chain(1 << 17, 0);
        let detailed = chain.iter().filter(|link| !link.components.is_empty());
        assert_eq!(detailed.count(), DETAILED_LINKS + 8 * 64);
    }

    #[test]
    fn a_late_difference_has_its_exact_link_and_the_parts_of_the_next_detailed_one() {
        let parts_at = |diverges| {
            let ReplayResult::Differs(divergence) =
                compare(&long_chain(5000, 5000), &long_chain(5000, diverges))
            else {
                panic!("the chains differ");
            };
            assert_eq!(
                (divergence.index as u64, divergence.time_ns),
                (diverges, diverges)
            );
            divergence.parts
        };
        assert_eq!(parts_at(2048), ["ram"]);
        assert_eq!(
            parts_at(2049),
            [format!("ram (as of {})", human_duration(2080))]
        );
        assert_eq!(parts_at(4999), ["an unknown component"]);
    }

    #[test]
    fn pairs_are_compared_in_whichever_order_their_runs_end() {
        let pairs = ReplayPairs::default();
        for (number, rams) in [
            (0, [1, 2]),
            (2, [1, 2]),
            (4, [1, 2]),
            (2, [1, 3]),
            (0, [1, 2]),
        ] {
            pairs.add(number, &boot(&rams).hashes);
        }
        assert_eq!(pairs.take(0), Some(ReplayResult::Identical { hashes: 2 }));
        assert!(
            matches!(pairs.take(2), Some(ReplayResult::Differs(divergence)) if divergence.index == 1)
        );
        assert_eq!(pairs.take(4), None);
    }

    #[test]
    fn a_chain_with_all_components_equals_one_without() {
        let full: Vec<_> = (0..1000).map(|time| hash(time, 1)).collect();
        let replay = compare(&full, &long_chain(1000, 0));
        assert_eq!(replay, ReplayResult::Identical { hashes: 1000 });
    }

    #[test]
    fn a_longer_chain_differs_after_the_end_of_the_shorter() {
        for (first, other) in [(&[1, 2, 3][..], &[1, 2][..]), (&[1, 2], &[1, 2, 3])] {
            let replay = compare(&boot(first).hashes, &boot(other).hashes);
            let divergence = HashDivergence {
                index: 2,
                time_ns: 3,
                parts: vec!["the length of the run".to_owned()],
            };
            assert_eq!(replay, ReplayResult::Differs(divergence));
        }
    }

    #[test]
    fn everything_else_is_compared_too() {
        let first = boot(&[1, 2]);
        let length = MachineRunDifference::Length { first: 2, other: 1 };
        assert_eq!(first.difference(&boot(&[1])), Some(length));
        let more = MachineRun {
            retired: 8,
            ..boot(&[1, 2])
        };
        let retired = MachineRunDifference::Retired { first: 7, other: 8 };
        assert_eq!(first.difference(&more), Some(retired));
        let console = MachineRun {
            console: blake3::hash(b"x"),
            ..boot(&[1, 2])
        };
        assert_eq!(
            first.difference(&console),
            Some(MachineRunDifference::Console)
        );
        let reset = MachineRun {
            end: "reset",
            ..boot(&[1, 2])
        };
        let (first_end, other) = ("powered off", "reset");
        let end = MachineRunDifference::End {
            first: first_end,
            other,
        };
        assert_eq!(first.difference(&reset), Some(end));
    }

    #[test]
    fn an_interrupted_run_is_not_taken_for_a_different_one() {
        let found = boot(&[1, 2]).difference(&interrupted(&[1]));
        assert_eq!(found, Some(MachineRunDifference::Interrupted));
    }

    #[test]
    fn a_run_that_diverges_is_not_taken_for_interrupted() {
        let found = boot(&[1, 2]).difference(&interrupted(&[9]));
        assert!(matches!(found, Some(MachineRunDifference::State(_))));
    }
}
