//! Accesses of a trace that share one lookup: those to the stack, to fields of one structure, to variables of
//! one page, to neighbours in an array.
//!
//! Their addresses differ by constants. The first one looks up all bytes from the lowest to the highest, and
//! keeps the host's address. If these are in one page, the TLB has it from then on, so that the others would
//! only have found it there. Reads and writes don't share, as they have their own entries.

use super::guards::{Trace, TraceGuard};
use super::profile::GuardFailure;
use crate::cpu::{gpr, seg, slot};
use crate::jit::access::{MemAccess, MemOperand};
use crate::jit::binary::BinaryKind;
use crate::jit::liveness;
use crate::jit::pinned::POINTERS;
use crate::jit::select::JitOp;
use crate::jit::stack_run::StackRun;
use crate::lower::OperandForm;
use crate::memory::PAGE_SIZE;
use crate::op::Op;

/// The most bytes of one lookup, unless it is known where pages end.
const SPAN: i64 = 512;
/// The same if a loop moves them along, so that they will be in two pages every so often.
const MOVING_SPAN: i64 = 256;

/// An operation's part in a lookup.
#[derive(Clone, Copy)]
pub(in crate::jit) struct SharedLookup {
    /// The number of the [pointer](crate::jit::pinned::pointer) that has the lowest byte.
    pub pointer: u8,
    /// From there to the operand, in bytes.
    pub distance: u16,
    /// The bytes that are looked up.
    pub span: u16,
    /// Whether it is the one that looks.
    pub is_first: bool,
    /// Whether a loop moves them along.
    pub moves: bool,
    /// What it does to its operand.
    pub access: MemAccess,
    /// The bytes of that.
    pub size: u16,
}

/// What a register holds: something that is not known but by a number, and a constant more.
#[derive(Clone, Copy)]
struct SymbolicValue {
    symbol: usize,
    offset: i64,
}

/// What accesses that share a lookup have in common.
#[derive(PartialEq, Eq)]
struct AccessGroupKey {
    base: usize,
    index: (usize, u8),
    segment: u8,
    access: MemAccess,
    /// The size of those that have to be aligned, and by how much their constants are not.
    alignment: Option<(u16, i64)>,
    /// The page, counted from where the constant is, if that is the start of one.
    page: Option<i64>,
}

/// An access: the index of its operation, the constant of its address, and its size.
type GroupMember = (usize, i64, u16);

struct AccessGroup {
    key: AccessGroupKey,
    members: Vec<GroupMember>,
    bytes: (i64, i64),
    moves: bool,
}

/// For each operation of a trace, how it shares its lookup.
pub(super) fn plan_lookups(trace: &Trace) -> Vec<Option<SharedLookup>> {
    let mut lookups = vec![None; trace.ops.len()];
    // The last operation that needs each.
    let mut pointers = [0; POINTERS];
    for group in groups(trace) {
        let [(first, ..), .., (last, ..)] = group.members[..] else {
            continue;
        };
        let Some(pointer) = pointers.iter().position(|needed| *needed < first) else {
            continue;
        };
        pointers[pointer] = last;
        for (index, constant, size) in group.members {
            lookups[index] = Some(SharedLookup {
                pointer: pointer as u8,
                distance: (constant - group.bytes.0) as u16,
                span: (group.bytes.1 - group.bytes.0) as u16,
                is_first: index == first,
                moves: group.moves,
                access: group.key.access,
                size,
            });
        }
    }
    lookups
}

/// In the order of their first members.
fn groups(trace: &Trace) -> Vec<AccessGroup> {
    let mut values = SymbolicRegisters(std::array::from_fn(|unknown| SymbolicValue {
        symbol: unknown,
        offset: 0,
    }));
    let (mut groups, mut open, mut index) = (Vec::<AccessGroup>::new(), 0, 0);
    let looped = trace
        .jit_ops
        .iter()
        .flatten()
        .zip(&trace.ops)
        .take(if trace.is_loop {
            trace.ops.len() - 1
        } else {
            0
        });
    let moving = u32::from(
        looped.fold(0, |all, (jit_op, op)| all | liveness::clobbers(*jit_op, op))
            & !(1 << gpr::RSP),
    );
    while let Some(&Some(jit_op)) = trace.jit_ops.get(index) {
        let (op, leg) = (&trace.ops[index], trace.sources[index].block);
        let run = StackRun::at_start(&trace.jit_ops[index..], &trace.ops[index..]);
        let count = run.map_or(1, StackRun::len);
        values.0[slot::RIP].offset = leg.start();
        if let Some(mem) = mem_operand(jit_op, op, count)
            && let Some((key, constant)) = values.address(&mem)
        {
            let member = (index, constant, mem.size);
            let mut fitting = groups[open..].iter_mut().filter(|group| group.key == key);
            if !fitting.any(|group| group.try_add(member))
                && !leg.profile.has(GuardFailure::CrossesPage)
            {
                let bytes = (constant, constant + i64::from(mem.size));
                groups.push(AccessGroup {
                    key,
                    members: vec![member],
                    bytes,
                    moves: [mem.at.base, mem.at.index]
                        .iter()
                        .any(|offset| moving >> (offset / 8) & 1 != 0),
                });
            }
        }
        // The one may change the TLB, and the other the base of a segment.
        if matches!(jit_op, JitOp::Helper(_) | JitOp::SwapGs) {
            open = groups.len();
        }
        (index..index + count).for_each(|index| values.apply(index, jit_op, &trace.ops[index]));
        index += count;
    }
    groups
}

impl AccessGroup {
    /// Takes one more in, if it is near enough.
    fn try_add(&mut self, member: GroupMember) -> bool {
        let (_, constant, size) = member;
        let bytes = (
            self.bytes.0.min(constant),
            self.bytes.1.max(constant + i64::from(size)),
        );
        let most = match self.key.page {
            Some(_) => PAGE_SIZE as i64,
            None if self.moves => MOVING_SPAN,
            None => SPAN,
        };
        let fits = bytes.1 - bytes.0 <= most;
        if fits {
            self.bytes = bytes;
            self.members.push(member);
        }
        fits
    }
}

/// The only operand in memory of `count` operations in a row, if they are of the common kinds.
fn mem_operand(jit_op: JitOp, op: &Op, count: usize) -> Option<MemOperand> {
    let (access, size) = match jit_op {
        JitOp::Move(OperandForm::RM, size)
        | JitOp::Binary(_, OperandForm::RM, size)
        | JitOp::Multiply(OperandForm::RM, size)
        | JitOp::WithCarry {
            form: OperandForm::RM,
            size,
            ..
        }
        | JitOp::Cmov { memory: true, size }
        | JitOp::Extend {
            memory: true,
            from: size,
            ..
        } => (MemAccess::Read, size),
        JitOp::Move(OperandForm::MR | OperandForm::MI, size)
        | JitOp::IncDec {
            memory: true, size, ..
        } => (MemAccess::Write, size),
        JitOp::Binary(kind, OperandForm::MR | OperandForm::MI, size) => (kind.access(), size),
        JitOp::PushRegister
        | JitOp::PushConstant
        | JitOp::PushFlags
        | JitOp::Call
        | JitOp::Guard(TraceGuard::Call) => {
            return Some(MemOperand::stack(op, MemAccess::Write, count));
        }
        JitOp::Pop | JitOp::Guard(TraceGuard::Return { .. }) => {
            return Some(MemOperand::stack(op, MemAccess::Read, count));
        }
        JitOp::Sse(op) => return op.mem,
        JitOp::Native(op) => return op.mem,
        _ => return None,
    };
    Some(MemOperand::new(*op, access, size))
}

/// Those of the general registers, and of the slots for zero and for RIP. Constants have 32 bits, and a trace
/// adds too few of them for an overflow.
struct SymbolicRegisters([SymbolicValue; slot::RIP + 1]);

impl SymbolicRegisters {
    fn of(&self, offset: u8) -> SymbolicValue {
        self.0[usize::from(offset / 8)]
    }

    /// What is not constant of an address of 64 bits, and what is.
    fn address(&self, mem: &MemOperand) -> Option<(AccessGroupKey, i64)> {
        let MemOperand {
            at, access, size, ..
        } = *mem;
        // The first one's displacement is changed by less than a page.
        at.disp
            .checked_sub(PAGE_SIZE as i32)
            .filter(|_| is_long(&at))?;
        let (base, index) = (self.of(at.base), self.of(at.index));
        let constant = base.offset + (index.offset << at.scale) + i64::from(at.disp);
        let fs = (slot::SEGMENTS + seg::FS) as u8 * 8;
        // The base of GS is the start of a page in kernels. If it is not, the lookup tells.
        let is_fixed = [slot::ZERO, slot::RIP].contains(&base.symbol)
            && index.symbol == slot::ZERO
            && at.seg != fs;
        let key = AccessGroupKey {
            base: base.symbol,
            index: (index.symbol, at.scale),
            segment: if at.seg >= fs { at.seg } else { 0 },
            access,
            alignment: mem
                .is_aligned
                .then(|| (size, constant.rem_euclid(size.into()))),
            page: is_fixed.then(|| constant.div_euclid(PAGE_SIZE as i64)),
        };
        Some((key, constant))
    }

    /// Operation `index` is executed.
    fn apply(&mut self, index: usize, jit_op: JitOp, op: &Op) {
        const RSP: u8 = gpr::RSP as u8 * 8;
        let constant = i64::from(op.imm as i32);
        // A register becomes another one and a constant.
        let known = match jit_op {
            JitOp::Move(OperandForm::RR, 8) => Some((op.dst, op.src, 0)),
            JitOp::Binary(BinaryKind::Add, OperandForm::RI, 8) => Some((op.dst, op.dst, constant)),
            JitOp::Binary(BinaryKind::Sub, OperandForm::RI, 8) => Some((op.dst, op.dst, -constant)),
            JitOp::IncDec {
                up,
                memory: false,
                size: 8,
            } => Some((op.dst, op.dst, if up { 1 } else { -1 })),
            JitOp::Lea(8) if is_long(op) && usize::from(op.index / 8) == slot::ZERO => {
                Some((op.dst, op.base, op.disp.into()))
            }
            JitOp::PushRegister
            | JitOp::PushConstant
            | JitOp::PushMemory
            | JitOp::PushFlags
            | JitOp::Guard(TraceGuard::Call) => Some((RSP, RSP, -8)),
            JitOp::Pop if op.dst == RSP => None,
            JitOp::Pop | JitOp::Guard(TraceGuard::Return { .. }) => Some((RSP, RSP, 8)),
            _ => None,
        };
        let known = known.map(|(to, from, more)| (to, self.of(from), more));
        let changed = liveness::clobbers(jit_op, op);
        for register in (0..16).filter(|register| changed >> register & 1 != 0) {
            self.0[register] = SymbolicValue {
                symbol: (index + 1) * slot::COUNT + register,
                offset: 0,
            };
        }
        if let Some((to, from, more)) = known {
            self.0[usize::from(to / 8)] = SymbolicValue {
                offset: from.offset + more,
                ..from
            };
        }
    }
}

/// Whether its address has 64 bits.
fn is_long(op: &Op) -> bool {
    op.asize & 3 == 2
}
