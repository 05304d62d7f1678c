//! The operations of a trace: those of its blocks, with joints in the place of what ends these.

use super::path::{PathBlock, TracePath};
use crate::code;
use crate::cpu::Cpu;
use crate::jit::select::JitOp;
use crate::jit::{MODE, compile};
use crate::memory::PAGE_SIZE;
use crate::op::Op;

/// What stands between blocks. Distances are from the start of the block that it is of, in bytes.
#[derive(Clone, Copy)]
pub(in crate::jit) enum TraceGuard {
    /// Pays for so many instructions, which are all up to the next of its kind.
    Charge(u8),
    /// A branch with the condition `code`; the trace goes on if it is `taken`, or if it is not.
    Branch {
        code: u8,
        taken: bool,
        /// Whether the flags are the host's, and may not have been stored.
        host_flags: bool,
        exit: GuardExit,
    },
    /// Pushes the address behind it.
    Call,
    /// Pops an address, if it is the one at this distance.
    Return { to: i64 },
    /// Looks whether there is a shortcut from a distance to a place of the store.
    Page { to: i64, store_addr: u32 },
}

/// How a trace is left at a branch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::jit) enum GuardExit {
    /// It never was, and bails out.
    Bail,
    /// By a jump, so that nothing behind it is paid for.
    Jump,
    /// By way of code behind the loop, which stores flags and pays back.
    SideExit,
}

/// Where an operation of a trace is from.
#[derive(Clone, Copy)]
pub(super) struct OpSource<'a> {
    pub block: &'a PathBlock,
    /// Its index in that block.
    pub index: usize,
    /// The instructions of later blocks that are paid for.
    pub precharged: u8,
    /// Whether a fork takes its flags from the host.
    pub feeds_branch: bool,
}

/// Three things of each operation. The last one ends a block, or is left to its handler.
#[derive(Default)]
pub(super) struct Trace<'a> {
    pub ops: Vec<Op>,
    pub jit_ops: Vec<Option<JitOp>>,
    pub sources: Vec<OpSource<'a>>,
    /// Whether it usually leads back to its start.
    pub is_loop: bool,
}

impl<'a> Trace<'a> {
    /// That of a path which a CPU has just found.
    pub(super) fn from_path(path: &'a TracePath, cpu: &mut Cpu) -> Self {
        let exit = |leg: &PathBlock| match leg.profile.miss_percent() {
            0 => GuardExit::Bail,
            _ if path.is_loop => GuardExit::SideExit,
            _ => GuardExit::Jump,
        };
        let (mut trace, mut guarded, mut precharged) = (Self::default(), Vec::new(), 0);
        for (number, leg) in path.blocks.iter().enumerate() {
            let (ops, jit_ops) = decode(leg, cpu);
            let source = |index, precharged| OpSource {
                block: leg,
                index,
                precharged,
                feeds_branch: false,
            };
            if precharged == 0 {
                let mut stretches =
                    path.blocks[number..].split_inclusive(|leg| exit(leg) == GuardExit::Jump);
                precharged = stretches
                    .next()
                    .into_iter()
                    .flatten()
                    .map(|leg| leg.profile.len)
                    .sum();
                trace.push(
                    ops[0],
                    Some(JitOp::Guard(TraceGuard::Charge(precharged))),
                    source(0, 0),
                );
            }
            precharged -= leg.profile.len;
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
            let to = next.start() - leg.start();
            trace.join(op, jit_ops[last], source, to, exit(leg));
            if next.origin.page != leg.origin.page && !guarded.contains(&next.origin.page) {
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

    /// Adds what ends a block behind which the trace goes on at the distance `to`.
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
            // It keeps rows within their blocks.
            Some(JitOp::End | JitOp::Jump) => return self.push(op, Some(JitOp::Nop), source),
            _ => unreachable!("a path ends there"),
        };
        self.push(op, Some(JitOp::Guard(guard)), source);
    }

    /// Whether the host has the flags of an operation on two operands at the end, which is tested then.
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

/// The operations of a block, which the machine need not have, and what they become.
fn decode(leg: &PathBlock, cpu: &mut Cpu) -> (Vec<Op>, Vec<Option<JitOp>>) {
    let mode = cpu.mode;
    let bytes =
        &cpu.memory().page(leg.offset & !(PAGE_SIZE - 1))[(leg.offset % PAGE_SIZE) as usize..];
    let block = code::build(bytes, leg.offset << 4 | MODE, mode, usize::MAX, true);
    let block = block
        .filter(|block| block.len == leg.profile.len)
        .expect("a bound page has what was compiled");
    let jit_ops = compile::select_ops(&block.ops, &bytes[..block.bytes.into()]);
    (block.ops, jit_ops)
}
