//! The genealogy of moments: each was reached from an earlier one by a tape.

use chaosrun_vmm::tape::{StreamTopic, Tape};
use serde::{Deserialize, Serialize};

use crate::plan::model::ForkSpec;

/// The number of a moment in its tree.
pub type TreeNodeId = usize;

/// The moment at which all nodes are ready, from which all others come.
pub const ROOT: TreeNodeId = 0;

/// A moment, as the way that leads there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TreeNode {
    /// The moment before it; the root's is the root.
    pub parent: TreeNodeId,
    /// By which decisions it was reached from there; the root from power-on.
    pub tape: Tape,
    /// When it is, in nanoseconds of virtual time since power-on.
    pub at_ns: u64,
    /// How many forks lie before it.
    pub depth: u64,
}

/// All moments that were worth going on from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SearchTree {
    places: Vec<TreeNode>,
}

impl SearchTree {
    /// A tree of its root alone.
    #[must_use]
    pub fn new(tape: Tape, ready_ns: u64) -> Self {
        let root = TreeNode {
            parent: ROOT,
            tape,
            at_ns: ready_ns,
            depth: 0,
        };
        Self { places: vec![root] }
    }

    /// Adds a moment that was reached from `parent` by `tape`.
    pub fn add(&mut self, parent: TreeNodeId, tape: Tape, at_ns: u64) -> TreeNodeId {
        let depth = self.get(parent).depth + 1;
        assert!(self.get(parent).at_ns <= at_ns, "time goes on");
        self.places.push(TreeNode {
            parent,
            tape,
            at_ns,
            depth,
        });
        self.places.len() - 1
    }

    /// A moment.
    #[must_use]
    pub fn get(&self, id: TreeNodeId) -> &TreeNode {
        &self.places[id]
    }

    /// How many moments there are.
    #[must_use]
    pub fn count(&self) -> usize {
        self.places.len()
    }

    /// From when on which seeds are others on the way to a moment, and on from there by `tape`.
    #[must_use]
    pub fn forks(&self, id: TreeNodeId, tape: &Tape) -> Vec<ForkSpec> {
        let mut forks = vec![self.fork(id, tape)];
        let mut at = id;
        while at != ROOT {
            let node = self.get(at);
            forks.push(self.fork(node.parent, &node.tape));
            at = node.parent;
        }
        forks.reverse();
        forks.into_iter().flatten().collect()
    }

    /// What is other from a moment on if it goes on by `tape`; none if nothing is.
    fn fork(&self, from: TreeNodeId, tape: &Tape) -> Option<ForkSpec> {
        let node = self.get(from);
        let other = |topic| {
            let seed = tape.seed_of(topic);
            (seed != node.tape.seed_of(topic)).then_some(seed)
        };
        let turns = Some(tape.turns()).filter(|now| *now != node.tape.turns());
        let fork = ForkSpec {
            at_ns: node.at_ns - self.get(ROOT).at_ns,
            faults: other(StreamTopic::Faults),
            inputs: other(StreamTopic::Inputs),
            schedule: turns.map(|(seed, _)| seed),
            steps: turns.and_then(|(_, steps)| steps),
            storms: Some(tape.has_storms()).filter(|storms| *storms != node.tape.has_storms()),
            ambushes: Some(tape.has_ambushes()).filter(|now| *now != node.tape.has_ambushes()),
        };
        (ForkSpec { at_ns: 0, ..fork } != ForkSpec::default()).then_some(fork)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reseeded(tape: &Tape, topic: StreamTopic, seed: u64) -> Tape {
        let mut tape = tape.clone();
        tape.sow(topic, seed);
        tape
    }

    #[test]
    fn forks_list_every_seed_change_on_the_path_in_order() {
        let first = Tape::new(1);
        let mut tree = SearchTree::new(first.clone(), 100);
        let faults = reseeded(&first, StreamTopic::Faults, 2);
        let a = tree.add(ROOT, faults.clone(), 200);
        tree.add(ROOT, reseeded(&first, StreamTopic::Faults, 9), 250);
        let b = tree.add(a, faults.clone(), 300);
        let forks = tree.forks(b, &reseeded(&faults, StreamTopic::Inputs, 4));
        let none = ForkSpec::default();
        let expected = [
            ForkSpec {
                faults: Some(2),
                ..none
            },
            ForkSpec {
                at_ns: 200,
                inputs: Some(4),
                ..none
            },
        ];
        assert_eq!(forks, expected);
        assert_eq!((tree.get(b).depth, tree.count()), (2, 4));
    }
}
