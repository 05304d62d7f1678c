//! Branch profiles of compiled blocks. They guide trace selection and never affect results.

use crate::jit::emit::BlockOrigin;
use crate::jit::select::JitOp;
use crate::op::Op;
use crate::tlb::BlockCounters;

/// The count that an edge needs before the profile is trusted.
const MIN_SAMPLES: u32 = 32;

/// The terminator of a block. Targets are in bytes from the block's start.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum BlockEnding {
    /// An indirect jump, or a block that needs the interpreter. It ends a trace.
    Open,
    Jump(i64),
    /// A conditional branch, with its fall-through and taken targets.
    Branch([i64; 2]),
    Call {
        target: Option<i64>,
        return_to: i64,
    },
    Return,
}

/// An assumption of a trace that failed too often.
#[derive(Clone, Copy)]
pub(super) enum GuardFailure {
    /// The block's branch does not always go in the same direction.
    Branch,
    /// The block's inlined callee does not always run to its return within the trace.
    Call,
    /// The block's accesses are not always in the same page as the later ones that share their
    /// lookup.
    CrossesPage,
}

/// The terminator, edge counts and guard failures of a compiled block.
#[derive(Clone, Copy)]
pub(in crate::jit) struct BranchProfile {
    pub(super) ending: BlockEnding,
    /// The number of instructions in the block.
    pub(super) len: u8,
    /// The coverage counters that the block's branch updates.
    pub(super) edge_counters: crate::coverage::EdgeCounters,
    /// Whether a trace starts at this block, or building one has been attempted.
    pub(super) has_trace: bool,
    /// Whether the block's code counts the taken edge rather than the fall-through.
    counts_taken: bool,
    /// The counts of the fall-through and the taken edge.
    edge_counts: [u32; 2],
    /// One bit per [`GuardFailure`].
    failures: u8,
}

impl BranchProfile {
    /// Creates the empty profile of a block that is being compiled.
    pub(in crate::jit) fn new(origin: BlockOrigin, jit_ops: &[Option<JitOp>], ops: &[Op]) -> Self {
        let last = ops.last().expect("every block has a terminator");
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
            edge_counters: origin.edge_counters,
            has_trace: false,
            counts_taken: origin.has_taken_last(last),
            edge_counts: [0; 2],
            failures: 0,
        }
    }

    /// Adds one CPU's counters to the profile.
    pub(super) fn add_samples(&mut self, counters: BlockCounters) {
        let last = u32::from(counters.last_edge);
        // The current execution may not have reached the branch yet.
        let other = u32::from(counters.entered).saturating_sub(last + 1);
        let seen = if self.counts_taken {
            [other, last]
        } else {
            [last, other]
        };
        self.edge_counts = [0, 1].map(|edge| self.edge_counts[edge].saturating_add(seen[edge]));
    }

    pub(super) fn has_enough_samples(&self) -> bool {
        self.edge_counts[0].max(self.edge_counts[1]) >= MIN_SAMPLES
    }

    /// Whether the branch is usually taken.
    pub(super) fn is_taken(&self) -> bool {
        self.edge_counts[1] > self.edge_counts[0]
    }

    /// The percentage of executions that take the less frequent edge.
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
