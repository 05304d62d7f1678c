//! The tracer's state for coverage edges: which are observed, and which threads are held at one.
//!
//! A held thread keeps its registers, so signal handlers and garbage collectors see nothing unusual. Its vCPU
//! halts whenever the kernel returns to it, and the kernel takes it for a thread that spins.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::tracer::CallKey;
use crate::time::VirtTime;

/// An observed edge is reported this often. Until then, its page is interpreted.
const OBSERVED_HITS: u8 = 8;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct EdgeTracer {
    /// The observed edges, with the hits that remain to be reported.
    #[serde(skip)]
    pub(super) observed: BTreeMap<u32, u8>,
    /// The address at which each thread is held, and the end of the hold.
    held: BTreeMap<CallKey, (u64, VirtTime)>,
    /// Whether the running vCPU has just returned to a held thread.
    #[serde(skip)]
    must_halt: bool,
}

impl EdgeTracer {
    pub fn observe(&mut self, edges: &[u32]) {
        self.observed = edges.iter().map(|edge| (*edge, OBSERVED_HITS)).collect();
    }

    /// Counts a hit, and returns whether the edge was still observed.
    pub(super) fn count_hit(&mut self, edge: u32) -> bool {
        let left = self.observed.remove(&edge);
        self.observed
            .extend(left.filter(|left| *left > 1).map(|left| (edge, left - 1)));
        left.is_some()
    }

    pub(super) fn hold(&mut self, thread: CallKey, rip: u64, now: VirtTime, ns: u64) {
        self.held.retain(|_, (_, until)| now < *until);
        self.held.insert(thread, (rip, now.after(ns)));
    }

    /// Handles a return to user mode, and returns whether the thread is held.
    pub(super) fn on_return(
        &mut self,
        thread: CallKey,
        rip: u64,
        now: impl Fn() -> VirtTime,
    ) -> bool {
        self.must_halt = self
            .held
            .get(&thread)
            .is_some_and(|&(at, until)| at == rip && now() < until);
        self.must_halt
    }

    pub fn take_halt(&mut self) -> bool {
        std::mem::take(&mut self.must_halt)
    }

    pub(super) fn power_off(&mut self) {
        self.held.clear();
    }
}
