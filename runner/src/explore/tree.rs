//! The genealogy of moments: each was reached from an earlier one by a tape.

use chaosrun_vmm::tape::{Tape, Topic};
use serde::{Deserialize, Serialize};

use crate::plan::model::Fork;

/// The number of a moment in its tree.
pub type MomentId = usize;

/// The moment at which all nodes are ready, from which all others come.
pub const ROOT: MomentId = 0;

/// A moment, as the way that leads there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    /// The moment before it; the root's is the root.
    pub parent: MomentId,
    /// By which decisions it was reached from there; the root from power-on.
    pub tape: Tape,
    /// When it is, in nanoseconds of virtual time since power-on.
    pub at_ns: u64,
    /// How many forks lie before it.
    pub depth: u64,
}

/// All moments that were worth going on from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tree {
    places: Vec<Place>,
}

impl Tree {
    /// A tree of its root alone.
    #[must_use]
    pub fn new(tape: Tape, ready_ns: u64) -> Self {
        let root = Place {
            parent: ROOT,
            tape,
            at_ns: ready_ns,
            depth: 0,
        };
        Self { places: vec![root] }
    }

    /// Adds a moment that was reached from `parent` by `tape`.
    pub fn add(&mut self, parent: MomentId, tape: Tape, at_ns: u64) -> MomentId {
        let depth = self.get(parent).depth + 1;
        assert!(self.get(parent).at_ns <= at_ns, "time goes on");
        self.places.push(Place {
            parent,
            tape,
            at_ns,
            depth,
        });
        self.places.len() - 1
    }

    /// A moment.
    #[must_use]
    pub fn get(&self, id: MomentId) -> &Place {
        &self.places[id]
    }

    /// How many moments there are.
    #[must_use]
    pub fn count(&self) -> usize {
        self.places.len()
    }

    /// From when on which seeds are others on the way to a moment, and on from there by `tape`.
    #[must_use]
    pub fn forks(&self, id: MomentId, tape: &Tape) -> Vec<Fork> {
        let mut forks = vec![self.fork(id, tape)];
        let mut at = id;
        while at != ROOT {
            let place = self.get(at);
            forks.push(self.fork(place.parent, &place.tape));
            at = place.parent;
        }
        forks.reverse();
        forks.into_iter().flatten().collect()
    }

    /// What is other from a moment on if it goes on by `tape`; none if nothing is.
    fn fork(&self, from: MomentId, tape: &Tape) -> Option<Fork> {
        let place = self.get(from);
        let other = |topic| {
            let seed = tape.seed_of(topic);
            (seed != place.tape.seed_of(topic)).then_some(seed)
        };
        let turns = Some(tape.turns()).filter(|now| *now != place.tape.turns());
        let fork = Fork {
            at_ns: place.at_ns - self.get(ROOT).at_ns,
            faults: other(Topic::Faults),
            inputs: other(Topic::Inputs),
            schedule: turns.map(|(seed, _)| seed),
            steps: turns.and_then(|(_, steps)| steps),
            storms: Some(tape.has_storms()).filter(|storms| *storms != place.tape.has_storms()),
            ambushes: Some(tape.has_ambushes()).filter(|now| *now != place.tape.has_ambushes()),
        };
        (Fork { at_ns: 0, ..fork } != Fork::default()).then_some(fork)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sown(tape: &Tape, topic: Topic, seed: u64) -> Tape {
        let mut tape = tape.clone();
        tape.sow(topic, seed);
        tape
    }

    #[test]
    fn a_way_has_each_moment_at_which_seeds_change_in_order() {
        let first = Tape::new(1);
        let mut tree = Tree::new(first.clone(), 100);
        let faults = sown(&first, Topic::Faults, 2);
        let a = tree.add(ROOT, faults.clone(), 200);
        tree.add(ROOT, sown(&first, Topic::Faults, 9), 250);
        let b = tree.add(a, faults.clone(), 300);
        let forks = tree.forks(b, &sown(&faults, Topic::Inputs, 4));
        let none = Fork::default();
        let expected = [
            Fork {
                faults: Some(2),
                ..none
            },
            Fork {
                at_ns: 200,
                inputs: Some(4),
                ..none
            },
        ];
        assert_eq!(forks, expected);
        assert_eq!((tree.get(b).depth, tree.count()), (2, 4));
    }
}
