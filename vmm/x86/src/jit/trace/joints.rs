//! The operations of a trace: those of its blocks, with joints in the place of what ends these.

use super::path::{Leg, Path};
use crate::code;
use crate::cpu::Cpu;
use crate::jit::select::Act;
use crate::jit::{MODE, compile};
use crate::memory::PAGE_SIZE;
use crate::op::Op;

/// What stands between blocks. Distances are from the start of the block that it is of, in bytes.
#[derive(Clone, Copy)]
pub(in crate::jit) enum Joint {
    /// Pays for so many instructions, which are all up to the next of its kind.
    Pay(u8),
    /// A branch with the condition `code`; the trace goes on if it is `taken`, or if it is not.
    Fork {
        code: u8,
        taken: bool,
        /// Whether the flags are the host's, and may not have been stored.
        by_host: bool,
        exit: Exit,
    },
    /// Pushes the address behind it.
    Call,
    /// Pops an address, if it is the one at this distance.
    Return { to: i64 },
    /// Looks whether there is a shortcut from a distance to a place of the store.
    Guard { to: i64, place: u32 },
}

/// How a trace is left at a branch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::jit) enum Exit {
    /// It never was, and bails out.
    Bail,
    /// By a jump, so that nothing behind it is paid for.
    Jump,
    /// By way of code behind the loop, which stores flags and pays back.
    Ramp,
}

/// Where an operation of a trace is from.
#[derive(Clone, Copy)]
pub(super) struct Source<'a> {
    pub leg: &'a Leg,
    /// Its index in that block.
    pub index: usize,
    /// The instructions of later blocks that are paid for.
    pub prepaid: u8,
    /// Whether a fork takes its flags from the host.
    pub is_tested: bool,
}

/// Three things of each operation. The last one ends a block, or is left to its handler.
#[derive(Default)]
pub(super) struct Trace<'a> {
    pub ops: Vec<Op>,
    pub acts: Vec<Option<Act>>,
    pub sources: Vec<Source<'a>>,
    /// Whether it usually leads back to its start.
    pub is_loop: bool,
}

impl<'a> Trace<'a> {
    /// That of a path which a CPU has just found.
    pub(super) fn along(path: &'a Path, cpu: &mut Cpu) -> Self {
        let exit = |leg: &Leg| match leg.habits.strays() {
            0 => Exit::Bail,
            _ if path.is_loop => Exit::Ramp,
            _ => Exit::Jump,
        };
        let (mut trace, mut guarded, mut prepaid) = (Self::default(), Vec::new(), 0);
        for (number, leg) in path.legs.iter().enumerate() {
            let (ops, acts) = decode(leg, cpu);
            let source = |index, prepaid| Source {
                leg,
                index,
                prepaid,
                is_tested: false,
            };
            if prepaid == 0 {
                let mut stretches =
                    path.legs[number..].split_inclusive(|leg| exit(leg) == Exit::Jump);
                prepaid = stretches
                    .next()
                    .into_iter()
                    .flatten()
                    .map(|leg| leg.habits.len)
                    .sum();
                trace.push(ops[0], Some(Act::Joint(Joint::Pay(prepaid))), source(0, 0));
            }
            prepaid -= leg.habits.len;
            let last = acts
                .iter()
                .position(Option::is_none)
                .unwrap_or(ops.len() - 1);
            (0..last).for_each(|index| trace.push(ops[index], acts[index], source(index, prepaid)));
            let (op, source) = (ops[last], source(last, prepaid));
            let Some(next) = path.legs.get(number + 1) else {
                trace.push(op, acts[last], source);
                break;
            };
            let to = next.start() - leg.start();
            trace.join(op, acts[last], source, to, exit(leg));
            if next.origin.page != leg.origin.page && !guarded.contains(&next.origin.page) {
                guarded.push(next.origin.page);
                trace.push(
                    op,
                    Some(Act::Joint(Joint::Guard {
                        to,
                        place: next.origin.place,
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

    fn push(&mut self, op: Op, act: Option<Act>, source: Source<'a>) {
        self.ops.push(Op {
            rest: op.rest + source.prepaid,
            ..op
        });
        self.acts.push(act);
        self.sources.push(source);
    }

    /// Adds what ends a block behind which the trace goes on at the distance `to`.
    fn join(&mut self, op: Op, act: Option<Act>, source: Source<'a>, to: i64, exit: Exit) {
        let joint = match act {
            Some(Act::CompareBranch {
                op: kind,
                form,
                size,
                code,
            }) => {
                let compare = Op {
                    imm: i64::from(op.fused_imm()) as u64,
                    ..op
                };
                self.push(compare, Some(Act::Binary(kind, form, size)), source);
                return self.join(op, Some(Act::Branch { code }), source, to, exit);
            }
            Some(Act::Branch { code }) => {
                let by_host = exit != Exit::Jump && self.test_last();
                Joint::Fork {
                    code,
                    taken: source.leg.habits.is_taken(),
                    by_host,
                    exit,
                }
            }
            Some(Act::Call) => Joint::Call,
            Some(Act::Return) => Joint::Return { to },
            // It keeps rows within their blocks.
            Some(Act::End | Act::Jump) => return self.push(op, Some(Act::Nop), source),
            _ => unreachable!("a path ends there"),
        };
        self.push(op, Some(Act::Joint(joint)), source);
    }

    /// Whether the host has the flags of an operation on two operands at the end, which is tested then.
    fn test_last(&mut self) -> bool {
        let passes = |act: Act| {
            matches!(act, Act::Joint(Joint::Fork { by_host: true, .. }))
                || act.keeps_host_flags() && !act.takes_host_flags()
        };
        let last = self.acts.iter().rposition(|act| !act.is_some_and(passes));
        let last = last.filter(|last| matches!(self.acts[*last], Some(Act::Binary(..))));
        last.inspect(|last| self.sources[*last].is_tested = true)
            .is_some()
    }
}

/// The operations of a block, which the machine need not have, and what they become.
fn decode(leg: &Leg, cpu: &mut Cpu) -> (Vec<Op>, Vec<Option<Act>>) {
    let mode = cpu.mode;
    let bytes =
        &cpu.memory().page(leg.offset & !(PAGE_SIZE - 1))[(leg.offset % PAGE_SIZE) as usize..];
    let block = code::build(bytes, leg.offset << 4 | MODE, mode, usize::MAX, true);
    let block = block
        .filter(|block| block.len == leg.habits.len)
        .expect("a bound page has what was compiled");
    let acts = compile::acts(&block.ops, &bytes[..block.bytes.into()]);
    (block.ops, acts)
}
