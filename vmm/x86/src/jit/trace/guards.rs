//! The op sequence of a trace: the ops of its blocks, with guards in place of their terminators.

use super::path::{PathBlock, TracePath};
use crate::code;
use crate::cpu::Cpu;
use crate::jit::select::JitOp;
use crate::jit::{MODE, compile};
use crate::memory::PAGE_SIZE;
use crate::op::Op;

/// An op between the blocks of a trace: a check that execution stays on the trace, a call or a
/// budget charge. Distances are in bytes from the start of its block.
#[derive(Clone, Copy)]
pub(in crate::jit) enum TraceGuard {
    /// Charges this many instructions, which covers everything up to the next charge.
    Charge(u8),
    /// A branch on condition `code`. `taken` is the direction that stays on the trace.
    Branch {
        code: u8,
        taken: bool,
        /// Whether the branch reads the host flags, which may not have been stored.
        host_flags: bool,
        exit: GuardExit,
    },
    /// An inlined call: pushes the return address.
    Call,
    /// An inlined return: pops the return address if it is at distance `to`.
    Return { to: i64 },
    /// Checks that the fast TLB maps the store page of `store_addr` at distance `to`.
    Page { to: i64, store_addr: u32 },
}

/// How the trace is left when a branch guard fails.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::jit) enum GuardExit {
    /// By a bailout. Used for an edge that has never been seen.
    Bail,
    /// By a chained jump. The instructions after the guard are charged separately, so there is
    /// nothing to refund.
    Jump,
    /// By a side exit after the loop body, which stores the flags and refunds the budget.
    SideExit,
}

/// The origin of an op in a trace.
#[derive(Clone, Copy)]
pub(super) struct OpSource<'a> {
    pub block: &'a PathBlock,
    /// The op's index in its block.
    pub index: usize,
    /// Instructions of later blocks that have already been charged.
    pub precharged: u8,
    /// Whether a branch guard reads this op's flags directly from the host.
    pub feeds_branch: bool,
}

/// The ops of a trace, as three parallel vectors. The last op is a terminator or falls back to the
/// interpreter.
#[derive(Default)]
pub(super) struct Trace<'a> {
    pub ops: Vec<Op>,
    pub jit_ops: Vec<Option<JitOp>>,
    pub sources: Vec<OpSource<'a>>,
    /// Whether the trace usually jumps back to its start.
    pub is_loop: bool,
}

impl<'a> Trace<'a> {
    /// Builds the trace for a path that was just selected on `cpu`.
    pub(super) fn from_path(path: &'a TracePath, cpu: &mut Cpu) -> Self {
        let exit = |path_block: &PathBlock| match path_block.profile.miss_percent() {
            0 => GuardExit::Bail,
            _ if path.is_loop => GuardExit::SideExit,
            _ => GuardExit::Jump,
        };
        let (mut trace, mut guarded, mut precharged) = (Self::default(), Vec::new(), 0);
        for (number, path_block) in path.blocks.iter().enumerate() {
            let (ops, jit_ops) = decode(path_block, cpu);
            let source = |index, precharged| OpSource {
                block: path_block,
                index,
                precharged,
                feeds_branch: false,
            };
            if precharged == 0 {
                let mut stretches = path.blocks[number..]
                    .split_inclusive(|path_block| exit(path_block) == GuardExit::Jump);
                precharged = stretches
                    .next()
                    .into_iter()
                    .flatten()
                    .map(|path_block| path_block.profile.len)
                    .sum();
                trace.push(
                    ops[0],
                    Some(JitOp::Guard(TraceGuard::Charge(precharged))),
                    source(0, 0),
                );
            }
            precharged -= path_block.profile.len;
            let last = jit_ops
                .iter()
                .position(Option::is_none)
                .unwrap_or(ops.len() - 1);
            (0..last).for_each(|index| {
                trace.push(ops[index], jit_ops[index], source(index, precharged))
            });
            let (op, source) = (ops[last], source(last, precharged));
            let Some(next) = path.blocks.get(number + 1) else {
                trace.push(op, jit_ops[last], source);
                break;
            };
            let to = next.start() - path_block.start();
            trace.join(op, jit_ops[last], source, to, exit(path_block));
            if next.origin.page != path_block.origin.page && !guarded.contains(&next.origin.page) {
                guarded.push(next.origin.page);
                trace.push(
                    op,
                    Some(JitOp::Guard(TraceGuard::Page {
                        to,
                        store_addr: next.origin.store_addr,
                    })),
                    source,
                );
            }
        }
        Self {
            is_loop: path.is_loop,
            ..trace
        }
    }

    fn push(&mut self, op: Op, jit_op: Option<JitOp>, source: OpSource<'a>) {
        self.ops.push(Op {
            rest: op.rest + source.precharged,
            ..op
        });
        self.jit_ops.push(jit_op);
        self.sources.push(source);
    }

    /// Adds the guard that replaces a block's terminator. The trace continues at distance `to`.
    fn join(
        &mut self,
        op: Op,
        jit_op: Option<JitOp>,
        source: OpSource<'a>,
        to: i64,
        exit: GuardExit,
    ) {
        let guard = match jit_op {
            Some(JitOp::CompareBranch {
                op: kind,
                form,
                size,
                code,
            }) => {
                let compare = Op {
                    imm: i64::from(op.fused_imm()) as u64,
                    ..op
                };
                self.push(compare, Some(JitOp::Binary(kind, form, size)), source);
                return self.join(op, Some(JitOp::Branch { code }), source, to, exit);
            }
            Some(JitOp::Branch { code }) => {
                let by_host = exit != GuardExit::Jump && self.mark_flag_producer();
                TraceGuard::Branch {
                    code,
                    taken: source.block.profile.is_taken(),
                    host_flags: by_host,
                    exit,
                }
            }
            Some(JitOp::Call) => TraceGuard::Call,
            Some(JitOp::Return) => TraceGuard::Return { to },
            // The NOP keeps runs of pushes or pops from spanning blocks.
            Some(JitOp::End | JitOp::Jump) => return self.push(op, Some(JitOp::Nop), source),
            _ => unreachable!("any other terminator ends the path"),
        };
        self.push(op, Some(JitOp::Guard(guard)), source);
    }

    /// Whether the host flags still hold those of a preceding binary op. If so, marks that op as
    /// feeding the branch.
    fn mark_flag_producer(&mut self) -> bool {
        let passes = |jit_op: JitOp| {
            matches!(
                jit_op,
                JitOp::Guard(TraceGuard::Branch {
                    host_flags: true,
                    ..
                })
            ) || jit_op.preserves_host_flags() && !jit_op.uses_host_flags()
        };
        let last = self
            .jit_ops
            .iter()
            .rposition(|jit_op| !jit_op.is_some_and(passes));
        let last = last.filter(|last| matches!(self.jit_ops[*last], Some(JitOp::Binary(..))));
        last.inspect(|last| self.sources[*last].feeds_branch = true)
            .is_some()
    }
}

/// Decodes a block again, since this machine may not have it cached, and selects its [`JitOp`]s.
fn decode(path_block: &PathBlock, cpu: &mut Cpu) -> (Vec<Op>, Vec<Option<JitOp>>) {
    let mode = cpu.mode;
    let bytes = &cpu.memory().page(path_block.offset & !(PAGE_SIZE - 1))
        [(path_block.offset % PAGE_SIZE) as usize..];
    let block = code::build(bytes, path_block.offset << 4 | MODE, mode, usize::MAX, true);
    let block = block
        .filter(|block| block.len == path_block.profile.len)
        .expect("a bound page contains the code that was compiled");
    let jit_ops = compile::select_ops(&block.ops, &bytes[..block.bytes.into()]);
    (block.ops, jit_ops)
}
