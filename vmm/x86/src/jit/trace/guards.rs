//! The op sequence of a trace: the ops of its blocks, with guards in place of their terminators.

use super::path::{PathBlock, TracePath};
use super::registers::RegisterCosts;
use crate::code;
use crate::cpu::Cpu;
use crate::jit::pinned::RegisterMap;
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
        exit: GuardExit,
    },
    /// An inlined call: pushes the return address.
    Call,
    /// An inlined return: pops the return address if it is at distance `to`.
    Return { to: i64 },
    /// Checks that the fast TLB maps the store page of `store_addr` at distance `to`.
    Page { to: i64, store_addr: u32 },
    /// The back edge of a loop that has its own registers.
    Repeat,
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
}

/// The ops of a trace, as three parallel vectors. The last op is a terminator or falls back to the
/// interpreter.
pub(super) struct Trace<'a> {
    pub ops: Vec<Op>,
    pub jit_ops: Vec<Option<JitOp>>,
    pub sources: Vec<OpSource<'a>>,
    /// Whether the trace usually jumps back to its start.
    pub is_loop: bool,
    pub registers: RegisterMap,
}

impl<'a> Trace<'a> {
    /// Builds the trace for a path that was just selected on `cpu`.
    pub(super) fn from_path(path: &'a TracePath, cpu: &mut Cpu) -> Self {
        let exit = |path_block: &PathBlock| match path_block.profile.miss_percent() {
            0 => GuardExit::Bail,
            _ if path.is_loop => GuardExit::SideExit,
            _ => GuardExit::Jump,
        };
        let mut trace = Self {
            ops: Vec::new(),
            jit_ops: Vec::new(),
            sources: Vec::new(),
            is_loop: path.is_loop,
            registers: RegisterMap::DEFAULT,
        };
        let (mut guarded, mut precharged, mut costs) = (Vec::new(), 0, RegisterCosts::default());
        for (number, path_block) in path.blocks.iter().enumerate() {
            let (code, ops, jit_ops) = decode(path_block, cpu);
            if path.is_loop {
                costs.add_block(code, &ops, &jit_ops);
            }
            let source = |index, precharged| OpSource {
                block: path_block,
                index,
                precharged,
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
                trace.registers = costs.choose(path.exit_percent());
                trace.finish(op, jit_ops[last], source);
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
        trace
    }

    /// Adds the last block's terminator.
    fn finish(&mut self, op: Op, jit_op: Option<JitOp>, source: OpSource<'a>) {
        if self.registers == RegisterMap::DEFAULT {
            return self.push(op, jit_op, source);
        }
        let to = self.sources[0].block.start() - source.block.start();
        self.join(op, jit_op, source, to, GuardExit::SideExit);
        self.push(op, Some(JitOp::Guard(TraceGuard::Repeat)), source);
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
            Some(JitOp::Branch { code }) => TraceGuard::Branch {
                code,
                taken: source.block.profile.is_taken(),
                exit,
            },
            Some(JitOp::Call) => TraceGuard::Call,
            Some(JitOp::Return) => TraceGuard::Return { to },
            // The NOP keeps runs of pushes or pops from spanning blocks.
            Some(JitOp::End | JitOp::Jump) => return self.push(op, Some(JitOp::Nop), source),
            _ => unreachable!("any other terminator ends the path"),
        };
        self.push(op, Some(JitOp::Guard(guard)), source);
    }
}

/// Decodes a block again, since this machine may not have it cached, and selects its [`JitOp`]s.
fn decode<'c>(path_block: &PathBlock, cpu: &'c mut Cpu) -> (&'c [u8], Vec<Op>, Vec<Option<JitOp>>) {
    let mode = cpu.mode;
    let bytes = &cpu.memory().page(path_block.offset & !(PAGE_SIZE - 1))
        [(path_block.offset % PAGE_SIZE) as usize..];
    let block = code::build(bytes, path_block.offset << 4 | MODE, mode, usize::MAX, true);
    let block = block
        .filter(|block| block.len == path_block.profile.len)
        .expect("a bound page contains the code that was compiled");
    let code = &bytes[..block.bytes.into()];
    let jit_ops = compile::select_ops(&block.ops, code);
    (code, block.ops, jit_ops)
}
