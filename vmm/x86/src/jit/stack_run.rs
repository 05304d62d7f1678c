//! Consecutive pushes or pops, as in function prologues and epilogues, compiled with a single TLB
//! lookup.

use super::emit::{Emitter, RCX};
use super::select::JitOp;
use crate::cpu::gpr;
use crate::op::Op;

/// The maximum number of pushes or pops in one run.
const MAX_LEN: usize = 8;

const RSP: u8 = gpr::RSP as u8 * 8;

/// A run of consecutive register pushes or pops, with its length.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StackRun {
    Pushes(usize),
    Pops(usize),
}

impl StackRun {
    /// The number of ops in the run.
    pub(super) fn len(self) -> usize {
        let (Self::Pushes(len) | Self::Pops(len)) = self;
        len
    }

    /// Finds the run at the start of `ops`, if any. Pushes and pops of RSP are excluded, because
    /// RSP changes within the run.
    pub(super) fn at_start(jit_ops: &[Option<JitOp>], ops: &[Op]) -> Option<Self> {
        let both = || jit_ops.iter().zip(ops).take(MAX_LEN);
        let push = |&(jit_op, op): &(&Option<JitOp>, &Op)| {
            matches!(jit_op, Some(JitOp::PushRegister)) && op.src != RSP
        };
        let pop = |&(jit_op, op): &(&Option<JitOp>, &Op)| {
            matches!(jit_op, Some(JitOp::Pop)) && op.dst != RSP
        };
        let (pushes, pops) = (
            both().take_while(push).count(),
            both().take_while(pop).count(),
        );
        match (pushes, pops) {
            (1.., _) => Some(Self::Pushes(pushes)),
            (_, 1..) => Some(Self::Pops(pops)),
            _ => None,
        }
    }
}

impl Emitter<'_> {
    /// Emits a run. If the stack lookup fails, the whole run falls back to the interpreter.
    pub(super) fn stack_run(&mut self, index: usize, run: StackRun) {
        let ops = &self.ops[index..index + run.len()];
        match run {
            StackRun::Pushes(len) => {
                let slots = self.reserve_push_slots(index, len);
                for (position, op) in ops.iter().rev().enumerate() {
                    let from = self.source(op.src, 8, RCX);
                    self.save(from, 8, slots.plus(8 * position));
                }
            }
            StackRun::Pops(len) => {
                let slots = self.release_pop_slots(index, len);
                for (position, op) in ops.iter().enumerate() {
                    let to = self.dest_register(op.dst, 8, RCX);
                    self.load(to, 8, slots.plus(8 * position));
                    self.put(op.dst, to, 8);
                }
            }
        }
    }
}
