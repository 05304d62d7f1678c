//! Branch requests, which name their starting snapshot by the path that leads to it, and the hints with
//! which a client guides an executor's snapshot cache.

use std::collections::BTreeSet;

use chaosrun_vmm::tape::Tape;
use serde::{Deserialize, Serialize};

use crate::plan::model::StartSpec;

/// A request to run one branch: follow `path` from the root, which is the ready cluster, then run `segment`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BranchRequest {
    /// The expected state hash of the root, if the client knows it.
    pub root_hash: Option<u64>,
    /// The segments that lead from the root to the start of the branch. The executor runs only those after
    /// the last snapshot that it has cached.
    pub path: Vec<PathStep>,
    /// The branch itself.
    pub segment: Segment,
    /// Whether later requests may start from the end of this branch, so that its snapshot is worth caching.
    pub cache_end: bool,
    /// Whether the result lists the call sites of the branch.
    #[serde(default)]
    pub list_sites: bool,
    /// The start of a search's branch. A worker's result must end between it and the segment's end.
    #[serde(default)]
    pub start_ns: Option<u64>,
    /// Whether the branch continues past failures that leave all programs running.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub survives_failures: bool,
    /// The coverage edges to list among the call sites.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_edges: Option<Vec<u32>>,
    /// If set, the branch begins with another start of the cluster instead of the root.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub own_start: Option<StartSpec>,
}

impl BranchRequest {
    /// A request whose final snapshot is not cached.
    #[must_use]
    pub const fn new(path: Vec<PathStep>, segment: Segment) -> Self {
        Self {
            root_hash: None,
            path,
            segment,
            cache_end: false,
            list_sites: false,
            start_ns: None,
            survives_failures: false,
            observed_edges: None,
            own_start: None,
        }
    }
}

/// A segment of a path, with the state that it is known to produce.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathStep {
    /// The segment, which ends exactly at its `until_ns`.
    pub segment: Segment,
    /// The state hash at the end of the segment, if the client knows it. An executor that reaches another
    /// state fails the request with an internal error.
    pub state_hash: Option<u64>,
}

/// One stretch of execution from a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Segment {
    /// The source of its random decisions.
    pub tape: SegmentTape,
    /// When it ends, in nanoseconds of virtual time since power-on. It ends earlier if the run does.
    pub until_ns: u64,
}

/// The source of a segment's random decisions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SegmentTape {
    /// Switch to this tape and ignore the plan's forks. The segment ends at the first certain violation.
    Replace(Tape),
    /// Like `Replace`, but the plan's forks still change the seeds, as in a plain run.
    ReplaceKeepingForks(Tape),
    /// Continue exactly as the snapshot's own run does. That includes finishing the current window, so the
    /// segment ends exactly at `until_ns` only if that is a multiple of the plan's `hash-every`.
    Inherit {
        /// Whether the result lists the individual decisions of the segment.
        list_decisions: bool,
    },
}

/// The key of a cached snapshot: a hash of the path that leads to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SnapshotId(u64);

impl SnapshotId {
    /// The ID of the ready cluster.
    pub const ROOT: Self = Self(0);

    /// The ID of the snapshot that results from running `segment` from this one.
    #[must_use]
    pub fn child(self, segment: &Segment) -> Self {
        // Tapes omit default fields, so only a self-describing format is unambiguous.
        let bytes = serde_json::to_vec(&(self, segment)).expect("a segment is serializable");
        let hash = blake3::hash(&bytes);
        let (first, _) = hash
            .as_bytes()
            .split_first_chunk()
            .expect("a hash has 32 bytes");
        Self(u64::from_le_bytes(*first))
    }
}

/// Advice from a client about which snapshots are worth caching. It never affects results.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CacheHint {
    /// No future branch will start from these snapshots.
    Release(Vec<SnapshotId>),
    /// Now is a good time to evict snapshots if memory is short.
    Evict {
        /// The snapshots that outstanding requests need or produce, which must stay.
        pinned: BTreeSet<SnapshotId>,
    },
}
