//! Is a run a function of its inputs? What two runs with the same inputs differ in.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

use chaosrun_vmm::machine::StateHash;

use super::RunOutcome;
use crate::outcome::time::human_duration;

/// What came of running again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReplayResult {
    /// All state hashes are equal.
    Identical {
        /// How many there are.
        hashes: usize,
    },
    /// The runs differ.
    Differs(HashDivergence),
}

/// Where the chains of two runs part.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HashDivergence {
    /// The number of the first link of the chain that differs, from zero.
    pub index: usize,
    /// Virtual time since power-on in nanoseconds at which the difference was seen.
    pub time_ns: u64,
    /// The parts of the world that differ.
    pub parts: Vec<String>,
}

/// How many links at the start of a chain keep their components, which take kilobytes for each node.
const DETAILED_LINKS: usize = 512;

/// Whether link `index` keeps its components: the first ones do, and then 64 in each doubling of the
/// chain's length. It depends on the index alone, so that any two chains have them in the same places.
fn keeps_components(index: usize) -> bool {
    index < DETAILED_LINKS || index.is_multiple_of(1 << (index.ilog2() - 6))
}

/// Appends a link to a chain. Its hash covers its components, so they are only needed to name the parts
/// in which runs differ, and most links of a long chain drop them.
pub(crate) fn push_link(chain: &mut Vec<StateHash>, mut hash: StateHash) {
    if !keeps_components(chain.len()) {
        hash.components = Vec::new();
    }
    chain.push(hash);
}

/// Whether two links are equal, whichever of them has kept its components.
pub(crate) fn same_link(first: &StateHash, second: &StateHash) -> bool {
    (first.time, first.chain) == (second.time, second.chain)
}

/// Where two chains part, as far as both go.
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
        parts.push("an unknown part".to_owned());
    }
    Some(HashDivergence {
        index,
        time_ns: time.as_nanos(),
        parts,
    })
}

/// Reduces the chain of a run that will not be compared to the links that its report quotes: the last one,
/// and the first one from the time of each verdict. A sweep holds the outcomes of all its runs.
pub(crate) fn keep_reported_links(outcome: &mut RunOutcome) {
    let chain = std::mem::take(&mut outcome.chain);
    let moments = outcome
        .judgements
        .iter()
        .filter_map(|one| one.moment.as_ref());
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

/// Compares the chain of a run with the one of the run before.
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
pub(crate) struct ReplayPairs(Mutex<BTreeMap<usize, ReplayPair>>);

#[derive(Debug)]
enum ReplayPair {
    Waiting(Vec<StateHash>),
    Compared(ReplayResult),
}

impl ReplayPairs {
    /// Adds the chain of either run of the pair with this number.
    pub(crate) fn add(&self, number: usize, chain: &[StateHash]) {
        let mut pairs = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let pair = match pairs.remove(&number) {
            Some(ReplayPair::Waiting(other)) => ReplayPair::Compared(compare(&other, chain)),
            _ => ReplayPair::Waiting(chain.to_vec()),
        };
        pairs.insert(number, pair);
    }

    /// Takes the comparison of a pair, if both of its chains were added.
    pub(crate) fn take(&self, number: usize) -> Option<ReplayResult> {
        let mut pairs = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match pairs.remove(&number)? {
            ReplayPair::Compared(replay) => Some(replay),
            ReplayPair::Waiting(_) => None,
        }
    }
}

/// The first difference of two runs of a cluster, whose states, consoles, events and verdicts have to be
/// equal, in words.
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
            "the number of instructions",
            first.instructions != second.instructions,
        ),
        ("the verdicts", first.judgements != second.judgements),
        ("the counters", first.counters != second.counters),
    ];
    let differing: Vec<&str> = parts
        .into_iter()
        .filter(|(_, differs)| *differs)
        .map(|(name, _)| name)
        .collect();
    (!differing.is_empty()).then(|| format!("{} differ", differing.join(", ")))
}

/// All that is compared of the run of a single machine. How it ended is of whatever type the caller has.
#[derive(Debug)]
pub struct MachineRun<E> {
    /// Its chain of state hashes.
    pub hashes: Vec<StateHash>,
    /// The hash of what its console showed.
    pub console: blake3::Hash,
    /// How many instructions it executed.
    pub retired: u64,
    /// How it ended.
    pub end: E,
    /// Whether it was ended before its time, by its user or because it had parted from the first run.
    pub interrupted: bool,
}

/// What differs first between two runs of a machine.
#[derive(Debug, PartialEq, Eq)]
pub enum MachineRunDifference<E> {
    /// A state hash.
    State(HashDivergence),
    /// Everything but the state hashes is the same, yet one has more of them.
    Length {
        /// How many the first run has.
        first: usize,
        /// How many the other has.
        other: usize,
    },
    /// How they ended.
    End {
        /// How the first run ended.
        first: E,
        /// How the other did.
        other: E,
    },
    /// The console's output.
    Console,
    /// The number of instructions.
    Retired {
        /// Those of the first run.
        first: u64,
        /// Those of the other.
        other: u64,
    },
    /// Nothing differs, but the other one was ended before its time.
    Interrupted,
}

impl<E: Clone + PartialEq> MachineRun<E> {
    /// What differs first between this run, which came first, and another one.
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
    /// The difference as a clause about the other run, with the words for how runs end.
    #[must_use]
    pub fn describe(&self, ending: impl Fn(&E) -> String) -> String {
        match self {
            Self::State(HashDivergence { time_ns, parts, .. }) => {
                let parts = match parts.as_slice() {
                    [] => "the chain before it".to_owned(),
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
            Self::Console => "the console's output differs".to_owned(),
            Self::Retired { first, other } => {
                format!("it retired {other} instructions instead of {first}")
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

    /// A chain of `length` links whose RAM is another from link `diverges` on.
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
        assert_eq!(parts_at(4999), ["an unknown part"]);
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
