//! Which ways conditional branches went, and how often.
//!
//! It is no state of a machine, and that it is noted changes nothing but the time that things take.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::memory::PAGE_SIZE;

/// The binary logarithm of how many branches are told apart. Two share a number now and then.
const BRANCHES_LOG2: u32 = 16;
/// How many ways the processor tells apart, and how many guests can tell of.
const EDGES: usize = 2 << BRANCHES_LOG2;
/// At which of the open ports guests tell of ways, counted from the first.
pub(crate) const COVERAGE_PORT: u16 = 4;

/// Of which code it is noted how it went. Each has all that those before it have.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum CoverageScope {
    /// Of none.
    #[default]
    Nothing,
    /// What instrumented guests tell by writing 32 bits to the fifth of the [`OpenPorts`](crate::OpenPorts):
    /// a number in the lowest 17, and a count in the highest 8.
    Told,
    /// The conditional branches of the programs to which the kernel has given that port, by the bitmap in the
    /// TSS. Threads and children inherit that, also behind an exec.
    Chosen,
    /// All conditional branches at privilege level 3.
    Programs,
    /// Those of the kernel, but for handlers of interrupts: timers and other machines' frames lead these
    /// anywhere at any time.
    Kernel,
}

impl CoverageScope {
    /// Whether the processor counts the branches of programs, or those of the kernel.
    pub(crate) fn counts(self, is_user: bool) -> bool {
        self == Self::Kernel || self >= Self::Chosen && is_user
    }
}

/// A way that was gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EdgeHit {
    /// `2 n` if branch `n` was not taken and `2 n + 1` if it was, or a number that a guest told plus 2^17.
    pub way: u32,
    /// How often, modulo 2^32; of what is told, the highest count.
    pub times: u32,
}

impl EdgeHit {
    /// The number that a guest told, if it did.
    pub fn guest_id(self) -> Option<u32> {
        self.way.checked_sub(EDGES as u32)
    }
}

/// A counter for each way, one for each number that can be told, and again one for each way, at which nobody
/// looks. Copies are the same one. Counts are exact as long as one thread counts at a time.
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

    /// Where the processor counts ways, each at its number; null if it does not.
    pub(crate) fn counters(&self, is_ignored: bool) -> *const AtomicU32 {
        match self.scope {
            CoverageScope::Nothing | CoverageScope::Told => std::ptr::null(),
            _ if is_ignored => self.counters[2 * EDGES..].as_ptr(),
            _ => self.counters.as_ptr(),
        }
    }

    /// A guest tells of a way: see [`CoverageScope::Told`].
    pub(crate) fn record_guest_edge(&self, report: u32) {
        if let Some(counter) = self.counters.get(EDGES + report as usize % EDGES) {
            counter.fetch_max(report >> 24, Ordering::Relaxed);
        }
    }

    /// The ways since the last time, ascending.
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

/// The number of a way. The branch is known by what does not depend on where its program was loaded, which
/// differs in each life of a node: the position in its page of what is `behind` it, and how far from there it
/// leads when it is taken.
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
