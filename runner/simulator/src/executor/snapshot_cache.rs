//! The in-memory snapshot cache of a local executor.
//!
//! A miss is resolved by replaying the path from the nearest cached ancestor. That produces the same
//! snapshot, so the size of the cache affects only speed. Under memory pressure, the deepest snapshots are
//! evicted first, because the fewest others derive from them, and then the least recently used.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::request::SnapshotId;

/// Snapshots by the ID of their path. The root is always present.
pub(super) struct SnapshotCache<S> {
    root: S,
    entries: BTreeMap<SnapshotId, CachedSnapshot<S>>,
    /// A logical clock that advances with each lookup.
    clock: u64,
    /// The number of snapshots that lookups have found missing.
    pub misses: u64,
    /// The maximum number of snapshots, including the root. Unlimited until memory first runs short.
    capacity: usize,
    /// The resident size of the process, in bytes, above which `capacity` is reduced.
    memory_limit: u64,
}

struct CachedSnapshot<S> {
    snapshot: S,
    /// The length of the snapshot's path.
    depth: usize,
    last_used: u64,
}

impl<S: Clone> SnapshotCache<S> {
    pub fn new(root: S, memory_limit: u64) -> Self {
        Self {
            root,
            entries: BTreeMap::new(),
            clock: 0,
            misses: 0,
            capacity: usize::MAX,
            memory_limit,
        }
    }

    pub fn insert(&mut self, id: SnapshotId, depth: usize, snapshot: S) {
        self.entries.entry(id).or_insert(CachedSnapshot {
            snapshot,
            depth,
            last_used: self.clock,
        });
    }

    /// Returns the last cached snapshot on a path and its depth. `path` has the IDs after the root.
    pub fn nearest(&mut self, path: &[SnapshotId]) -> (S, usize) {
        self.clock += 1;
        for (index, id) in path.iter().enumerate().rev() {
            if let Some(entry) = self.entries.get_mut(id) {
                entry.last_used = self.clock;
                return (entry.snapshot.clone(), index + 1);
            }
            self.misses += 1;
        }
        (self.root.clone(), 0)
    }

    pub fn remove(&mut self, id: SnapshotId) {
        self.entries.remove(&id);
    }

    /// Evicts snapshots that are not `pinned` until the cache is within its capacity. The capacity shrinks by
    /// a tenth if the process, which now uses `resident` bytes, has outgrown the memory limit.
    pub fn evict(&mut self, pinned: &BTreeSet<SnapshotId>, resident: u64) {
        let len = self.entries.len() + 1;
        if resident > self.memory_limit {
            // Freed memory stays with the process, so only further growth is a reason to shrink again.
            self.memory_limit = resident + resident / 100;
            self.capacity = self.capacity.min(len * 9 / 10).max(1);
            tracing::debug!(resident, self.capacity, "shrinking the snapshot cache");
        }
        let unpinned = self.entries.iter().filter(|(id, _)| !pinned.contains(id));
        let mut victims: Vec<_> = unpinned
            .map(|(id, entry)| (Reverse(entry.depth), entry.last_used, *id))
            .collect();
        victims.sort_unstable();
        victims.truncate(len.saturating_sub(self.capacity));
        for (.., id) in victims {
            self.remove(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::executor::{Segment, SegmentTape};

    #[test]
    fn deep_and_unused_snapshots_are_evicted_only_while_the_process_grows() {
        let mut cache = SnapshotCache::new(0, 1000);
        let mut paths: Vec<Vec<SnapshotId>> = vec![Vec::new()];
        // A chain from 1 to 16. 17 and 18 are children of 4, and 19 is a child of 18.
        for (node, parent) in (1..).zip((0..16).chain([4, 4, 18])) {
            let tape = SegmentTape::Inherit {
                list_decisions: false,
            };
            let segment = Segment {
                tape,
                until_ns: node as u64,
            };
            let mut path = paths[parent].clone();
            let id = path.last().unwrap_or(&SnapshotId::ROOT).child(&segment);
            path.push(id);
            cache.insert(id, path.len(), node);
            paths.push(path);
        }
        cache.nearest(&paths[17]);
        cache.nearest(&paths[19]);
        for _ in 0..50 {
            cache.evict(&paths[16].iter().copied().collect(), 1001);
        }
        assert_eq!((cache.nearest(&paths[19]), cache.misses), ((4, 4), 2));
        assert!((0..=17).all(|node| cache.nearest(&paths[node]) == (node, paths[node].len())));
    }
}
