//! The search tree. Each node describes a snapshot by its parent, a tape and an end time, which is
//! enough to re-derive it.

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;

use chaosrun_language::plan::model::ForkSpec;
use chaosrun_policies::TapePolicy;
use chaosrun_simulator::validation::require;
use chaosrun_vmm::tape::{StreamTopic, Tape};
use serde::{Deserialize, Serialize};

/// The index of a node in a [`SearchTree`].
pub type TreeNodeId = usize;

/// The root: the snapshot taken when the cluster became ready.
pub const ROOT: TreeNodeId = 0;

const MISPLACED_NODE: &str = "a snapshot is not between its parent and the end of the run";

/// A snapshot, described by the branch that leads to it from its parent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TreeNode {
    /// The node that the branch started from. The root is its own parent.
    pub parent: TreeNodeId,
    /// The tape of that branch. For the root, the tape of the run from power-on.
    pub tape: Tape,
    /// The snapshot's time, in nanoseconds of virtual time since power-on.
    pub at_ns: u64,
    /// The number of branches between the root and this node.
    pub depth: u64,
}

/// The paths to all snapshots that entered the corpus or belong to a long run. Nodes are never
/// removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SearchTree {
    #[serde(rename = "places")]
    nodes: Vec<TreeNode>,
    /// The state hashes of the nodes' snapshots, against which re-derived snapshots are checked. Older
    /// checkpoints have none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    state_hashes: BTreeMap<TreeNodeId, u64>,
}

/// Some nodes of a tree with all their ancestors and their state hashes, for use in another tree.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Subtree(BTreeMap<TreeNodeId, (TreeNode, Option<u64>)>);

impl Subtree {
    pub(super) fn clear_state_hashes(&mut self) {
        self.0.values_mut().for_each(|(_, hash)| *hash = None);
    }

    /// Checks that deserialized paths can be grafted onto a tree that covers `times`.
    pub(super) fn validate(&self, times: RangeInclusive<u64>) -> io::Result<()> {
        for (id, (node, _)) in &self.0 {
            let parent = self.0.get(&node.parent);
            let follows = parent.map_or(node.parent == ROOT, |(parent, _)| {
                parent.at_ns <= node.at_ns
            });
            require(
                follows && node.parent < *id && times.contains(&node.at_ns),
                MISPLACED_NODE,
            )?;
        }
        Ok(())
    }
}

impl SearchTree {
    /// Creates a tree that has only its root.
    #[must_use]
    pub fn new(tape: Tape, ready_ns: u64) -> Self {
        let root = TreeNode {
            parent: ROOT,
            tape,
            at_ns: ready_ns,
            depth: 0,
        };
        Self {
            nodes: vec![root],
            state_hashes: BTreeMap::new(),
        }
    }

    /// Adds the node that is reached from `parent` by running `tape` until `at_ns`.
    pub fn add(&mut self, parent: TreeNodeId, tape: Tape, at_ns: u64) -> TreeNodeId {
        let depth = self.get(parent).depth + 1;
        assert!(
            self.get(parent).at_ns <= at_ns,
            "a child is not earlier than its parent"
        );
        self.nodes.push(TreeNode {
            parent,
            tape,
            at_ns,
            depth,
        });
        self.nodes.len() - 1
    }

    /// The node with this ID.
    #[must_use]
    pub fn get(&self, id: TreeNodeId) -> &TreeNode {
        &self.nodes[id]
    }

    /// The number of nodes.
    #[must_use]
    pub fn count(&self) -> usize {
        self.nodes.len()
    }

    /// The nodes on the path to `id`, in order. The root is not included.
    pub(super) fn path(&self, mut id: TreeNodeId) -> Vec<TreeNodeId> {
        let mut path = Vec::new();
        while id != ROOT {
            path.push(id);
            id = self.get(id).parent;
        }
        path.reverse();
        path
    }

    /// Exports the paths to `ids`.
    pub(super) fn subtree(&self, ids: impl Iterator<Item = TreeNodeId>) -> Subtree {
        let mut nodes = BTreeMap::new();
        for id in ids.flat_map(|id| self.path(id)) {
            nodes
                .entry(id)
                .or_insert_with(|| (self.get(id).clone(), self.state_hash(id)));
        }
        Subtree(nodes)
    }

    /// Adds the missing nodes of the path to `id` in `other`, and returns the ID that it has here.
    pub(super) fn graft(&mut self, other: &Subtree, id: TreeNodeId) -> TreeNodeId {
        let path = std::iter::successors(other.0.get(&id), |(node, _)| other.0.get(&node.parent));
        let path: Vec<_> = path.take(other.0.len()).collect();
        path.into_iter().rev().fold(ROOT, |parent, (node, hash)| {
            let is_same = |id: &TreeNodeId| {
                let own = self.get(*id);
                own.parent == parent && own.at_ns == node.at_ns && own.tape == node.tape
            };
            let known = (parent + 1..self.count()).find(is_same);
            let id = known.unwrap_or_else(|| self.add(parent, node.tape.clone(), node.at_ns));
            hash.iter().for_each(|hash| self.set_state_hash(id, *hash));
            id
        })
    }

    pub(super) fn state_hash(&self, id: TreeNodeId) -> Option<u64> {
        self.state_hashes.get(&id).copied()
    }

    /// Records the state hash of a node, unless it already has one.
    pub(super) fn set_state_hash(&mut self, id: TreeNodeId, hash: u64) {
        self.state_hashes.entry(id).or_insert(hash);
    }

    pub(super) fn clear_state_hashes(&mut self) {
        self.state_hashes.clear();
    }

    /// The seed changes, in order of time, along the path to `id` and a further branch from there
    /// with `tape`.
    #[must_use]
    pub fn forks(&self, id: TreeNodeId, tape: &Tape) -> Vec<ForkSpec> {
        let nodes = self.path(id).into_iter().map(|id| self.get(id));
        let branches = nodes
            .map(|node| (node.parent, &node.tape))
            .chain([(id, tape)]);
        branches
            .filter_map(|(from, tape)| self.fork(from, tape))
            .collect()
    }

    /// The seed changes between the tape of node `from` and `tape`, or `None` if there are none.
    fn fork(&self, from: TreeNodeId, tape: &Tape) -> Option<ForkSpec> {
        let node = self.get(from);
        let new_seed = |topic| {
            let seed = tape.seed_of(topic);
            (seed != node.tape.seed_of(topic)).then_some(seed)
        };
        let schedule = Some(tape.schedule()).filter(|now| *now != node.tape.schedule());
        let (hints, before) = (&tape.hints, &node.tape.hints);
        let fork = ForkSpec {
            at_ns: node.at_ns - self.get(ROOT).at_ns,
            faults: new_seed(StreamTopic::Faults),
            inputs: new_seed(StreamTopic::Inputs),
            schedule: schedule.map(|(seed, _)| seed),
            steps: schedule.and_then(|(_, steps)| steps),
            storms: Some(tape.hints.storms).filter(|storms| *storms != node.tape.hints.storms),
            ambushes: Some(tape.hints.ambushes).filter(|now| *now != node.tape.hints.ambushes),
            vary: Some(hints.vary).filter(|now| *now != before.vary),
            sequences: Some(hints.sequences).filter(|now| *now != before.sequences),
            calm: Some(hints.calm).filter(|now| *now != before.calm),
            dense: Some(hints.dense).filter(|now| *now != before.dense),
            bursts: Some(hints.bursts).filter(|now| *now != before.bursts),
            lag: Some(hints.lag).filter(|now| *now != before.lag),
            probe: new_seed(StreamTopic::Faults).and(hints.probe),
            trial: new_seed(StreamTopic::Faults).map_or_else(Vec::new, |_| hints.trial.clone()),
            quiet_after_ns: new_seed(StreamTopic::Faults).and(hints.quiet_after_ns),
            ..ForkSpec::default()
        };
        let unchanged = ForkSpec {
            at_ns: fork.at_ns,
            ..ForkSpec::default()
        };
        (fork != unchanged).then_some(fork)
    }

    /// Checks that deserialized nodes form a tree whose times ascend up to `end_ns`.
    pub(super) fn validate(&self, end_ns: u64) -> io::Result<()> {
        let is_root =
            |root: &TreeNode| root.parent == ROOT && root.depth == 0 && root.at_ns <= end_ns;
        require(
            self.nodes.first().is_some_and(is_root),
            "the tree of snapshots has no valid root",
        )?;
        for (id, node) in self.nodes.iter().enumerate().skip(1) {
            let follows = |parent: &TreeNode| {
                node.depth == parent.depth + 1 && (parent.at_ns..=end_ns).contains(&node.at_ns)
            };
            require(
                self.nodes[..id].get(node.parent).is_some_and(follows),
                MISPLACED_NODE,
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reseeded(tape: &Tape, topic: StreamTopic, seed: u64) -> Tape {
        let mut tape = tape.clone();
        tape.reseed_topic(topic, seed);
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
                ..none.clone()
            },
            ForkSpec {
                at_ns: 200,
                inputs: Some(4),
                ..none.clone()
            },
        ];
        assert_eq!(forks, expected);
        assert_eq!((tree.get(b).depth, tree.count()), (2, 4));
    }
}
