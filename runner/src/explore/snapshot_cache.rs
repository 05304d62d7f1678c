//! The moments of a search that are in memory.
//!
//! They stay as long as there is room. What is not there is derived again by going the way that leads there,
//! which gives the same moment, so that room makes no difference to what is found.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::tree::{ROOT, SearchTree, TreeNodeId};

/// See the module.
pub(super) struct SnapshotCache<M> {
    /// Each with when it was used last.
    moments: BTreeMap<TreeNodeId, (M, u64)>,
    uses: u64,
    /// How many were missing on the ways to those that were asked for.
    pub missed: u64,
    /// How many are kept at most, once that is known.
    most: usize,
    /// If the process takes more bytes than these, fewer are kept.
    memory: u64,
}

impl<M: Clone> SnapshotCache<M> {
    /// The root alone, in a process that may take so many bytes.
    pub fn new(root: M, memory: u64) -> Self {
        Self {
            moments: [(ROOT, (root, 0))].into(),
            uses: 0,
            missed: 0,
            most: usize::MAX,
            memory,
        }
    }

    pub fn add(&mut self, id: TreeNodeId, node_id: M) {
        self.moments.entry(id).or_insert((node_id, self.uses));
    }

    /// The last moment on the way to `id` that is here, and those that follow it up to `id`.
    pub fn nearest(&mut self, tree: &SearchTree, mut id: TreeNodeId) -> (M, Vec<TreeNodeId>) {
        self.uses += 1;
        let mut way = Vec::new();
        loop {
            if let Some((node_id, used)) = self.moments.get_mut(&id) {
                *used = self.uses;
                way.reverse();
                return (node_id.clone(), way);
            }
            way.push(id);
            self.missed += 1;
            id = tree.get(id).parent;
        }
    }

    /// Keeps only those that are `wanted`, as far as there is room now that the process takes `resident`
    /// bytes. The deepest go first, since the fewest others come from them, and of those the ones that were
    /// not used for longest; never one on the way to those that are `active`.
    pub fn tidy(
        &mut self,
        tree: &SearchTree,
        wanted: &BTreeSet<TreeNodeId>,
        active: impl Iterator<Item = TreeNodeId>,
        resident: u64,
    ) {
        self.moments.retain(|id, _| wanted.contains(id));
        if resident > self.memory {
            // Memory that is free again stays with the process, so that only further growth tells anything.
            self.memory = resident + resident / 100;
            self.most = self.most.min(self.moments.len() * 9 / 10).max(1);
        }
        let mut staying = BTreeSet::from([ROOT]);
        for mut id in active {
            while staying.insert(id) {
                id = tree.get(id).parent;
            }
        }
        let others = self.moments.iter().filter(|(id, _)| !staying.contains(id));
        let mut going: Vec<_> = others
            .map(|(id, (_, used))| (Reverse(tree.get(*id).depth), *used, *id))
            .collect();
        going.sort_unstable();
        going.truncate(self.moments.len().saturating_sub(self.most));
        for (.., id) in going {
            self.moments.remove(&id);
        }
    }
}

#[cfg(test)]
mod tests {
    use chaosrun_vmm::tape::Tape;

    use super::*;

    #[test]
    fn without_room_deep_and_unused_ones_go_and_no_more_as_long_as_the_process_does_not_grow() {
        let (mut tree, mut kept) = (
            SearchTree::new(Tape::new(1), 0),
            SnapshotCache::new(ROOT, 1000),
        );
        // A way to 16, with 17 and 18 beside its fifth moment, and 19 behind 18.
        for (id, parent) in (1..).zip((0..16).chain([4, 4, 18])) {
            kept.add(tree.add(parent, Tape::new(1), 0), id);
        }
        kept.nearest(&tree, 17);
        kept.nearest(&tree, 19);
        for _ in 0..50 {
            kept.tidy(&tree, &(0..20).collect(), [16].into_iter(), 1001);
        }
        assert_eq!(kept.nearest(&tree, 19), (4, vec![18, 19]));
        assert!((0..=17).all(|id| kept.nearest(&tree, id) == (id, vec![])));
    }
}
