//! What is known of where a block leads. It decides what is compiled together, and nothing else.

use crate::jit::emit::BlockOrigin;
use crate::jit::select::JitOp;
use crate::op::Op;
use crate::tlb::BlockCounters;

/// With less heat too little is known of a block.
const MIN_SAMPLES: u32 = 32;

/// How a block ends, with distances from its start in bytes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum BlockEnding {
    /// With a handler, or with a jump to anywhere.
    Open,
    Jump(i64),
    /// Where it goes if the branch is not taken, and if it is.
    Branch([i64; 2]),
    Call {
        target: Option<i64>,
        return_to: i64,
    },
    Return,
}

/// What a trace has counted on in vain.
#[derive(Clone, Copy)]
pub(super) enum GuardFailure {
    /// That the block's branch always goes the same way.
    Branch,
    /// That what it calls returns without further ado.
    Call,
    /// That its accesses are in one page with later ones.
    CrossesPage,
}

/// See the module.
#[derive(Clone, Copy)]
pub(in crate::jit) struct BranchProfile {
    pub(super) ending: BlockEnding,
    /// Its instructions.
    pub(super) len: u8,
    /// Whether it is noted which ways its branch goes.
    pub(super) counts_edges: bool,
    /// Whether a trace begins with it, or could not be made.
    pub(super) has_trace: bool,
    /// Whether its code counts how often the branch is taken, and not how often it is not.
    counts_taken: bool,
    /// The heat with which it was not taken, and with which it was.
    edge_counts: [u32; 2],
    /// A bit for each [`GuardFailure`].
    failures: u8,
}

impl BranchProfile {
    /// Those of a block that is being compiled.
    pub(in crate::jit) fn new(origin: BlockOrigin, jit_ops: &[Option<JitOp>], ops: &[Op]) -> Self {
        let last = ops.last().expect("a block has a terminator");
        let (target, fall_through) = (last.imm as i64, last.end_offset());
        let ending = match jit_ops[ops.len() - 1] {
            _ if jit_ops.iter().any(Option::is_none) => BlockEnding::Open,
            Some(JitOp::End | JitOp::Jump) => BlockEnding::Jump(target),
            Some(JitOp::Branch { .. } | JitOp::CompareBranch { .. }) => {
                BlockEnding::Branch([fall_through, target])
            }
            Some(JitOp::Call) => BlockEnding::Call {
                target: Some(target),
                return_to: fall_through,
            },
            Some(JitOp::CallTo { .. }) => BlockEnding::Call {
                target: None,
                return_to: fall_through,
            },
            Some(JitOp::Return) if last.imm == 0 => BlockEnding::Return,
            _ => BlockEnding::Open,
        };
        Self {
            ending,
            len: ops[0].rest,
            counts_edges: origin.counts_edges,
            has_trace: false,
            counts_taken: origin.has_taken_last(last),
            edge_counts: [0; 2],
            failures: 0,
        }
    }

    /// Adds what a CPU has counted.
    pub(super) fn add_samples(&mut self, counters: BlockCounters) {
        let last = u32::from(counters.last_edge);
        // One execution may not have got to its end.
        let other = u32::from(counters.entered).saturating_sub(last + 1);
        let seen = if self.counts_taken {
            [other, last]
        } else {
            [last, other]
        };
        self.edge_counts = [0, 1].map(|way| self.edge_counts[way].saturating_add(seen[way]));
    }

    pub(super) fn has_enough_samples(&self) -> bool {
        self.edge_counts[0].max(self.edge_counts[1]) >= MIN_SAMPLES
    }

    /// Whether its branch is mostly taken.
    pub(super) fn is_taken(&self) -> bool {
        self.edge_counts[1] > self.edge_counts[0]
    }

    /// Of a hundred executions, how many go the other way.
    pub(super) fn miss_percent(&self) -> u64 {
        let [not, taken] = self.edge_counts.map(u64::from);
        match self.ending {
            BlockEnding::Branch(_) if !self.has_enough_samples() => 50,
            BlockEnding::Branch(_) => (100 * not.min(taken))
                .div_ceil(not + taken)
                .max(self.has(GuardFailure::Branch).into()),
            _ => 0,
        }
    }

    pub(super) fn has(&self, failure: GuardFailure) -> bool {
        self.failures >> failure as u8 & 1 != 0
    }

    pub(super) fn record(&mut self, failure: GuardFailure) {
        self.failures |= 1 << failure as u8;
    }
}
