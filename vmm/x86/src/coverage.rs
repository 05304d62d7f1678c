//! Edge coverage: hit counts for both outcomes of the guest's conditional branches.
//!
//! Coverage is not machine state. Collecting it costs host time but does not change what the guest
//! does.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::memory::PAGE_SIZE;

/// Log2 of the number of distinct branch IDs. IDs are hashes, so branches occasionally collide.
const BRANCHES_LOG2: u32 = 16;
/// The number of edge IDs that the CPU assigns, and also the number that guests can report.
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
    Told,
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
    /// that the guest reported.
    pub way: u32,
    /// The hit count modulo 2^32. For a guest-reported edge, the highest count reported.
    pub times: u32,
}

impl EdgeHit {
    /// The ID that the guest reported, or `None` if the CPU counted this edge.
    pub fn guest_id(self) -> Option<u32> {
        self.way.checked_sub(EDGES as u32)
    }
}

/// The coverage counters, in three sections: CPU-counted edges, guest-reported edges, and a scratch
/// section for edges that are to be ignored. Clones share the counters. Counts are exact as long as
/// one thread counts at a time.
#[derive(Clone, Default)]
pub(crate) struct CoverageMap {
    pub scope: CoverageScope,
    counters: Arc<[AtomicU32]>,
}

impl CoverageMap {
    pub(crate) fn new(scope: CoverageScope) -> Self {
        let parts = match scope {
            CoverageScope::Nothing => 0,
            CoverageScope::Told => 2,
            CoverageScope::Chosen | CoverageScope::Programs | CoverageScope::Kernel => 3,
        };
        let counters = (0..parts * EDGES).map(|_| AtomicU32::new(0)).collect();
        Self { scope, counters }
    }

    /// The counters for CPU-counted edges, indexed by edge ID (the scratch section if
    /// `is_ignored`), or null if the CPU counts none.
    pub(crate) fn counters(&self, is_ignored: bool) -> *const AtomicU32 {
        match self.scope {
            CoverageScope::Nothing | CoverageScope::Told => std::ptr::null(),
            _ if is_ignored => self.counters[2 * EDGES..].as_ptr(),
            _ => self.counters.as_ptr(),
        }
    }

    /// Records an edge that the guest reported; see [`CoverageScope::Told`].
    pub(crate) fn record_guest_edge(&self, report: u32) {
        if let Some(counter) = self.counters.get(EDGES + report as usize % EDGES) {
            counter.fetch_max(report >> 24, Ordering::Relaxed);
        }
    }

    /// Returns the edges hit since the last call, in ascending order, and resets their counters.
    pub(crate) fn take(&self) -> Vec<EdgeHit> {
        let mut edges = Vec::new();
        for (way, counter) in (0..2 * EDGES as u32).zip(self.counters.iter()) {
            if let times @ 1.. = counter.load(Ordering::Relaxed) {
                counter.store(0, Ordering::Relaxed);
                edges.push(EdgeHit { way, times });
            }
        }
        edges
    }
}

/// Computes an edge ID. The load address of a program differs from boot to boot, so the ID hashes
/// only position-independent values: the page offset of the instruction after the branch
/// (`next_rip`) and the `distance` from there to the target.
pub(crate) fn edge_id(next_rip: u64, distance: u64, taken: bool) -> usize {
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
