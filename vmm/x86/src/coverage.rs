//! Edge coverage: hit counts for both outcomes of the guest's conditional branches.
//!
//! Coverage is not machine state. Collecting it costs host time but does not change what the guest
//! does.

mod pages;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::memory::PAGE_SIZE;
pub use pages::ProgramPages;
pub(crate) use pages::{exact_edge, page_of_edge};

/// Log2 of the number of hashed branch IDs, which the kernel gets, and programs without [`ProgramPages`].
const BRANCHES_LOG2: u32 = 16;
/// The number of counters for edges with exact IDs. Further edges are not counted.
const EXACT_EDGES: usize = 1 << 21;
/// The number of hashed edge IDs, and also the number that guests can report.
const EDGES: usize = 2 << BRANCHES_LOG2;
/// The port through which guests report edges, as an offset from the first open port.
pub(crate) const COVERAGE_PORT: u16 = 4;

/// The guest code whose edges are counted. Each scope includes the previous ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum CoverageScope {
    /// No coverage.
    #[default]
    Nothing,
    /// Only the edges that instrumented guests report by writing 32 bits to the fifth of the
    /// [`OpenPorts`](crate::OpenPorts): an ID in the low 17 bits and a count in the high 8.
    Reported,
    /// Conditional branches of processes whose TSS I/O permission bitmap grants the coverage port.
    /// Threads and child processes inherit the permission, even across exec.
    Chosen,
    /// All conditional branches at privilege level 3.
    Programs,
    /// Kernel branches as well, except in interrupt handlers, where timers and incoming packets
    /// would produce arbitrary edges at arbitrary times.
    Kernel,
}

impl CoverageScope {
    /// Whether the CPU counts branches of user code (`is_user`) or of kernel code.
    pub(crate) fn counts(self, is_user: bool) -> bool {
        self == Self::Kernel || self >= Self::Chosen && is_user
    }
}

/// A coverage edge and its hit count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct EdgeHit {
    /// The edge ID: `2n` if branch `n` was not taken and `2n + 1` if it was, or 2^17 plus an ID
    /// that the guest reported. IDs below 2^17 are hashes, and those from 2^18 are exact.
    #[serde(rename = "way")]
    pub edge: u32,
    /// The hit count modulo 2^32. For a guest-reported edge, the highest count reported.
    pub times: u32,
}

impl EdgeHit {
    /// The ID that the guest reported, or `None` if the CPU counted this edge.
    pub fn guest_id(self) -> Option<u32> {
        self.edge
            .checked_sub(EDGES as u32)
            .filter(|id| *id < EDGES as u32)
    }
}

/// Where the edges of a block's branch are counted.
#[derive(Clone, Copy)]
pub(crate) enum EdgeCounters {
    None,
    Hashed,
    /// At this index and the next.
    At(u32),
}

impl EdgeCounters {
    /// The index of the counter of the fall-through edge. The arguments are those of [`edge_id`].
    pub(crate) fn index(self, next_rip: u64, distance: u64) -> Option<usize> {
        match self {
            Self::None => None,
            Self::Hashed => Some(edge_id(next_rip, distance, false)),
            Self::At(index) => Some(index as usize),
        }
    }
}

/// The coverage counters: of hashed edges, of guest-reported edges and of exact edges, and then as many
/// scratch counters for edges that are to be ignored. Clones share the counters. Counts are exact as long as
/// one thread counts at a time.
#[derive(Clone, Default)]
pub(crate) struct CoverageMap {
    pub scope: CoverageScope,
    pub pages: Option<Arc<ProgramPages>>,
    counters: Arc<[AtomicU32]>,
    /// The counter of each exact fall-through edge. JIT code contains these, so they are shared with it.
    indices: Arc<Mutex<BTreeMap<u32, u32>>>,
}

impl CoverageMap {
    pub(crate) fn new(scope: CoverageScope, pages: Option<Arc<ProgramPages>>) -> Self {
        let length = match scope {
            CoverageScope::Nothing => 0,
            CoverageScope::Reported => 2 * EDGES,
            _ => 2 * (2 * EDGES + pages.as_ref().map_or(0, |_| EXACT_EDGES)),
        };
        Self {
            scope,
            pages,
            // SAFETY: zero is a valid counter.
            counters: unsafe { Arc::new_zeroed_slice(length).assume_init() },
            indices: Arc::default(),
        }
    }

    /// A map for the same JIT code, with counters of its own.
    pub(crate) fn separate(&self, pages: Option<Arc<ProgramPages>>) -> Self {
        Self {
            indices: Arc::clone(&self.indices),
            ..Self::new(self.scope, pages)
        }
    }

    fn indices(&self) -> MutexGuard<'_, BTreeMap<u32, u32>> {
        self.indices.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The counters of a branch of user or kernel code, given its [exact ID](exact_edge) if it has one.
    pub(crate) fn locate(&self, is_user: bool, edge: Option<u32>) -> EdgeCounters {
        match edge {
            _ if !self.scope.counts(is_user) => EdgeCounters::None,
            _ if !is_user || self.pages.is_none() => EdgeCounters::Hashed,
            None => EdgeCounters::None,
            Some(edge) => {
                let mut indices = self.indices();
                let used = 2 * indices.len();
                if used < EXACT_EDGES {
                    indices.entry(edge).or_insert((2 * EDGES + used) as u32);
                }
                indices
                    .get(&edge)
                    .map_or(EdgeCounters::None, |index| EdgeCounters::At(*index))
            }
        }
    }

    /// The counters for CPU-counted edges (the scratch counters if `is_ignored`), or null if the CPU
    /// counts none.
    pub(crate) fn counters(&self, is_ignored: bool) -> *const AtomicU32 {
        match self.scope {
            CoverageScope::Nothing | CoverageScope::Reported => std::ptr::null(),
            _ if is_ignored => self.counters[self.counters.len() / 2..].as_ptr(),
            _ => self.counters.as_ptr(),
        }
    }

    /// Records an edge that the guest reported; see [`CoverageScope::Reported`].
    pub(crate) fn record_guest_edge(&self, report: u32) {
        if let Some(counter) = self.counters.get(EDGES + report as usize % EDGES) {
            counter.fetch_max(report >> 24, Ordering::Relaxed);
        }
    }

    /// Returns the edges hit since the last reset, in ascending order.
    pub(crate) fn hits(&self, resets: bool) -> Vec<EdgeHit> {
        let mut edges = Vec::new();
        let mut read = |way: u32, counter: &AtomicU32| {
            if let times @ 1.. = counter.load(Ordering::Relaxed) {
                counter.store(if resets { 0 } else { times }, Ordering::Relaxed);
                edges.push(EdgeHit { edge: way, times });
            }
        };
        for (way, counter) in (0..2 * EDGES as u32).zip(self.counters.iter()) {
            read(way, counter);
        }
        for (&edge, &index) in self.indices().iter() {
            read(edge, &self.counters[index as usize]);
            read(edge + 1, &self.counters[index as usize + 1]);
        }
        edges
    }
}

/// Computes a hashed edge ID. The load address of a program differs from boot to boot, so the ID hashes
/// only position-independent values: the page offset of the instruction after the branch
/// (`next_rip`) and the `distance` from there to the target.
fn edge_id(next_rip: u64, distance: u64, taken: bool) -> usize {
    let branch = (next_rip % PAGE_SIZE) | (distance << PAGE_SIZE.trailing_zeros());
    let mixed = branch.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - BRANCHES_LOG2);
    (mixed as usize) << 1 | usize::from(taken)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edge_ids_depend_on_page_offset_and_distance() {
        let number = edge_id(0x40_1010, 0x20, true);
        assert_eq!(number, edge_id(0x7f00_0000_1010, 0x20, true));
        let others = [
            edge_id(0x40_1010, 0x20, false),
            edge_id(0x40_1011, 0x20, true),
            edge_id(0x40_1010, 0x21, true),
            edge_id(0x40_1010, 0x20_u64.wrapping_neg(), true),
        ];
        assert!(!others.contains(&number), "{number} is one of {others:?}");
    }
}
