//! TLB lookups shared by nearby accesses in a trace, such as stack slots, fields of one struct,
//! globals in one page or neighboring array elements.
//!
//! The addresses in a group differ by constants. The first access looks up the whole range and
//! caches the host pointer. If the range is in one page, that page is in the TLB from then on, so
//! the skipped lookups would have had no effect. Reads and writes never share a lookup, because
//! they use separate TLB entries.

use super::guards::{Trace, TraceGuard};
use super::profile::GuardFailure;
use crate::cpu::{gpr, seg, slot};
use crate::jit::access::{MemAccess, MemOperand};
use crate::jit::binary::BinaryKind;
use crate::jit::decoded::RegOrMem;
use crate::jit::liveness;
use crate::jit::pinned::POINTERS;
use crate::jit::select::JitOp;
use crate::jit::stack_run::StackRun;
use crate::lower::OperandForm;
use crate::memory::PAGE_SIZE;
use crate::op::Op;

/// The maximum range of one lookup in bytes, unless the page boundaries are known.
const SPAN: i64 = 512;
/// The maximum range if a loop advances the address, so that the range regularly crosses a page
/// boundary.
const MOVING_SPAN: i64 = 256;

/// One op's part in a shared lookup.
#[derive(Clone, Copy)]
pub(in crate::jit) struct SharedLookup {
    /// The number of the [cached pointer](crate::jit::pinned::pointer) to the start of the range.
    pub pointer: u8,
    /// The operand's offset in the range, in bytes.
    pub distance: u16,
    /// The size of the range in bytes.
    pub span: u16,
    /// Whether this op performs the lookup.
    pub is_first: bool,
    /// Whether a loop advances the address.
    pub moves: bool,
    /// Whether the op reads or writes.
    pub access: MemAccess,
    /// The size of the operand in bytes.
    pub size: u16,
}

/// The symbolic value of a register: an unknown, identified by `symbol`, plus a constant.
#[derive(Clone, Copy)]
struct SymbolicValue {
    symbol: usize,
    offset: i64,
}

/// The address components that must be equal for accesses to share a lookup.
#[derive(PartialEq, Eq)]
struct AccessGroupKey {
    base: usize,
    index: (usize, u8),
    segment: u8,
    access: MemAccess,
    /// For aligned accesses, their size and their constant offset modulo that size.
    alignment: Option<(u16, i64)>,
    /// The page index of the constant offset, if the non-constant part is expected to be
    /// page-aligned.
    page: Option<i64>,
}

/// An access: the index of its op, the constant part of its address, and its size.
type GroupMember = (usize, i64, u16);

struct AccessGroup {
    key: AccessGroupKey,
    members: Vec<GroupMember>,
    bytes: (i64, i64),
    moves: bool,
}

/// Plans the shared lookups of a trace. Returns one entry per op.
pub(super) fn plan_lookups(trace: &Trace) -> Vec<Option<SharedLookup>> {
    let mut lookups = vec![None; trace.ops.len()];
    // For each cached pointer, the index of the last op that uses it.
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

/// Groups the accesses of a trace. Groups are ordered by their first members.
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
        let (op, block) = (&trace.ops[index], trace.sources[index].block);
        let run = StackRun::at_start(&trace.jit_ops[index..], &trace.ops[index..]);
        let count = run.map_or(1, StackRun::len);
        values.0[slot::RIP].offset = block.start();
        if let Some(mem) = mem_operand(jit_op, op, count)
            && let Some((key, constant)) = values.address(&mem)
        {
            let member = (index, constant, mem.size);
            let mut fitting = groups[open..].iter_mut().filter(|group| group.key == key);
            if !fitting.any(|group| group.try_add(member))
                && !block.profile.has(GuardFailure::CrossesPage)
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
        // Close all groups: a helper may change the TLB, and SWAPGS changes a segment base.
        if matches!(jit_op, JitOp::Helper(_) | JitOp::SwapGs) {
            open = groups.len();
        }
        (index..index + count).for_each(|index| values.apply(index, jit_op, &trace.ops[index]));
        index += count;
    }
    groups
}

impl AccessGroup {
    /// Adds an access to the group if the range stays small enough.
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

/// The only memory operand of an op, or of a run of `count` pushes or pops. `None` for uncommon
/// ops.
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
        JitOp::AddByFlag {
            from: RegOrMem::Memory(at),
            size,
            ..
        }
        | JitOp::MultiplyPair {
            by: RegOrMem::Memory(at),
            size,
            ..
        } => return Some(MemOperand::new(at, MemAccess::Read, size)),
        JitOp::Sse(op) => return op.mem,
        JitOp::Native(op) => return op.mem,
        _ => return None,
    };
    Some(MemOperand::new(*op, access, size))
}

/// The symbolic values of the general registers and of the zero and RIP slots. Offsets cannot
/// overflow, because a trace adds only a few 32-bit constants.
struct SymbolicRegisters([SymbolicValue; slot::RIP + 1]);

impl SymbolicRegisters {
    fn of(&self, offset: u8) -> SymbolicValue {
        self.0[usize::from(offset / 8)]
    }

    /// Splits a 64-bit address into its symbolic part and its constant offset.
    fn address(&self, mem: &MemOperand) -> Option<(AccessGroupKey, i64)> {
        let MemOperand {
            at, access, size, ..
        } = *mem;
        // The first access subtracts up to a page from its displacement, which must not overflow.
        at.disp
            .checked_sub(PAGE_SIZE as i32)
            .filter(|_| is_long(&at))?;
        let (base, index) = (self.of(at.base), self.of(at.index));
        let constant = base.offset + (index.offset << at.scale) + i64::from(at.disp);
        let fs = (slot::SEGMENTS + seg::FS) as u8 * 8;
        // Kernels use a page-aligned GS base. If it is not aligned, the lookup detects the page
        // crossing.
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

    /// Applies the effect of op `index` to the symbolic values.
    fn apply(&mut self, index: usize, jit_op: JitOp, op: &Op) {
        const RSP: u8 = gpr::RSP as u8 * 8;
        let constant = i64::from(op.imm as i32);
        // The ops of the form `to = from + constant`.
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

/// Whether the op uses 64-bit addressing.
fn is_long(op: &Op) -> bool {
    op.asize & 3 == 2
}
