//! Flag liveness analysis and deferred flags for JIT code.
//!
//! Most flags are overwritten before they are read, and need not be stored. But an op in between
//! may fall back to the interpreter, for example for a page fault, and the guest's handler then
//! sees them. Because that is rare, such flags are recomputed at the fallback from the values left
//! in the registers.

use super::arith::ShiftKind;
use super::binary::BinaryKind;
use super::select::JitOp;
use super::trace::{HostFlagUse, TraceGuard};
use crate::cpu::{Cpu, gpr};
use crate::exec::{alu, shift};
use crate::flags::LazyFlags;
use crate::lower::OperandForm;
use crate::op::Op;
use crate::word::OperandInt;

/// How the flags that an op sets are handled.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FlagLiveness {
    /// The flags may be read, so they are stored.
    Live,
    /// The flags are computed only on a fallback to the interpreter.
    Deferred,
    /// The flags are never observed.
    Dead,
}

/// An op whose flags are computed only on a fallback.
#[derive(Clone, Copy)]
pub(super) struct DeferredFlags {
    jit_op: JitOp,
    op: Op,
}

/// A bit set of guest general registers.
type RegisterSet = u16;

fn register(offset: u8) -> RegisterSet {
    1 << (offset / 8)
}

/// Computes the flag liveness of a sequence of ops. `uses` is empty except for a trace.
pub(super) fn analyze(
    jit_ops: &[Option<JitOp>],
    ops: &[Op],
    uses: &[HostFlagUse],
) -> Vec<FlagLiveness> {
    let mut liveness = vec![FlagLiveness::Live; jit_ops.len()];
    let mut live = true;
    for (index, jit_op) in jit_ops.iter().enumerate().rev() {
        let Some(jit_op) = jit_op else {
            live = true;
            continue;
        };
        if !live && (jit_op.sets_flags() || jit_op.changes_flags()) {
            liveness[index] = classify(index, jit_ops, ops, uses);
        }
        if jit_op.reads_flags() && !uses.get(index).is_some_and(|it| it.consumes) {
            live = true;
        } else if jit_op.sets_flags() {
            live = false;
        } else if jit_op.changes_flags() {
            // A partial flag update merges with the stored flags, so the earlier ones must be
            // stored too.
            live |= liveness[index] == FlagLiveness::Live;
        }
    }
    liveness
}

/// Classifies the flags of op `index`, given that only a fallback could observe them.
fn classify(
    index: usize,
    jit_ops: &[Option<JitOp>],
    ops: &[Op],
    uses: &[HostFlagUse],
) -> FlagLiveness {
    let needed = jit_ops[index].and_then(|jit_op| recovery_registers(jit_op, &ops[index]));
    let (mut changed, mut result) = (0, FlagLiveness::Dead);
    for (later, (jit_op, op)) in jit_ops.iter().zip(ops).enumerate().skip(index + 1) {
        let Some(jit_op) = jit_op else {
            return FlagLiveness::Live;
        };
        if jit_op.may_fall_back() && !uses.get(later).is_some_and(|it| it.is_safe) {
            result = FlagLiveness::Deferred;
            if needed.is_none_or(|needed| needed & changed != 0) {
                return FlagLiveness::Live;
            }
        }
        if jit_op.sets_flags() {
            break;
        }
        changed |= clobbers(*jit_op, op);
    }
    result
}

/// The registers from which an op's flags can be recomputed afterwards, or `None` if that is
/// impossible.
fn recovery_registers(jit_op: JitOp, op: &Op) -> Option<RegisterSet> {
    let own = register(op.dst);
    match jit_op {
        JitOp::Binary(kind, form, _) => match form {
            OperandForm::RI => Some(own),
            // The first operand can be derived from the result and the second operand, unless they
            // are the same register.
            OperandForm::RR if kind.is_logic() && kind.writes() => Some(own),
            OperandForm::RR if kind.writes() && register(op.src) == own => None,
            OperandForm::RR => Some(own | register(op.src)),
            OperandForm::RM if kind.is_logic() && kind.writes() => Some(own),
            _ => None,
        },
        JitOp::Zero
        | JitOp::Negate(_)
        | JitOp::Shift(..)
        | JitOp::Rotate { .. }
        | JitOp::IncDec { memory: false, .. } => Some(own),
        _ => None,
    }
}

/// The registers that an op may change.
pub(super) fn clobbers(jit_op: JitOp, op: &Op) -> RegisterSet {
    const STACK: RegisterSet = 1 << gpr::RSP;
    match jit_op {
        JitOp::Nop
        | JitOp::Move(OperandForm::MR | OperandForm::MI, _)
        | JitOp::Binary(_, OperandForm::MR | OperandForm::MI, _)
        | JitOp::Binary(BinaryKind::Cmp | BinaryKind::Test, ..)
        | JitOp::IncDec { memory: true, .. }
        | JitOp::BitTest(_)
        | JitOp::BitMemory { .. }
        | JitOp::SetMemory
        | JitOp::ShiftMemory(..)
        | JitOp::ClearInterrupts
        | JitOp::SetInterrupts
        | JitOp::Guard(
            TraceGuard::Charge(_) | TraceGuard::Branch { .. } | TraceGuard::Page { .. },
        )
        | JitOp::ZeroUpper => 0,
        JitOp::Sse(op) => op.written().map_or(0, register),
        JitOp::Guard(TraceGuard::Call | TraceGuard::Return { .. }) => STACK,
        JitOp::Native(op) => op.changed_registers(),
        JitOp::Move(..)
        | JitOp::Binary(..)
        | JitOp::IncDec { .. }
        | JitOp::Extend { .. }
        | JitOp::Lea(_)
        | JitOp::Zero
        | JitOp::Negate(_)
        | JitOp::Not(_)
        | JitOp::Shift(..)
        | JitOp::ShiftByCl(..)
        | JitOp::Rotate { .. }
        | JitOp::Multiply(..)
        | JitOp::MultiplyBy { .. }
        | JitOp::WithCarry { .. }
        | JitOp::BitRegister(..)
        | JitOp::Swap(_)
        | JitOp::Set
        | JitOp::Cmov { .. } => register(op.dst),
        JitOp::PushRegister | JitOp::PushConstant | JitOp::PushMemory | JitOp::PushFlags => STACK,
        JitOp::Scan { dst, .. }
        | JitOp::CountOnes { dst, .. }
        | JitOp::Crc32 { dst, .. }
        | JitOp::AddByFlag { dst, .. }
        | JitOp::ShiftDouble { dst, .. } => register(dst),
        JitOp::ExchangeAdd(_) | JitOp::ExchangeMemory(_) => register(op.src),
        JitOp::WidenA { .. } | JitOp::CompareExchange(_) => 1 << gpr::RAX,
        JitOp::WidenD(_) | JitOp::MultiplyPair { .. } | JitOp::Divide { .. } => {
            1 << gpr::RAX | 1 << gpr::RDX
        }
        JitOp::Pop => register(op.dst) | STACK,
        _ => RegisterSet::MAX,
    }
}

/// The deferred flags to compute, in order, when op `index` falls back to the interpreter.
pub(super) fn deferred_before(
    index: usize,
    liveness: &[FlagLiveness],
    jit_ops: &[Option<JitOp>],
    ops: &[Op],
) -> Vec<DeferredFlags> {
    let mut deferred = Vec::new();
    for index in (0..index).rev() {
        let Some(jit_op) = jit_ops[index] else {
            break;
        };
        let changes = jit_op.sets_flags() || jit_op.changes_flags();
        match liveness[index] {
            FlagLiveness::Deferred if changes => deferred.push(DeferredFlags {
                jit_op,
                op: ops[index],
            }),
            FlagLiveness::Live if changes => break,
            _ => {}
        }
        if jit_op.sets_flags() {
            break;
        }
    }
    deferred.reverse();
    deferred
}

impl DeferredFlags {
    /// Sets the flags as the op would have. Idempotent.
    pub(super) fn materialize(&self, cpu: &mut Cpu) {
        let size = match self.jit_op {
            JitOp::Binary(_, _, size)
            | JitOp::Negate(size)
            | JitOp::Shift(_, size)
            | JitOp::Rotate { size, .. }
            | JitOp::IncDec { size, .. } => size,
            _ => 8,
        };
        match size {
            1 => self.materialize_as::<u8>(cpu),
            2 => self.materialize_as::<u16>(cpu),
            4 => self.materialize_as::<u32>(cpu),
            _ => self.materialize_as::<u64>(cpu),
        }
    }

    fn materialize_as<T: OperandInt>(&self, cpu: &mut Cpu) {
        let op = &self.op;
        let own = cpu.reg::<T>(op.dst);
        let less = |a: T, b: T| T::low(a.wide().wrapping_sub(b.wide()));
        cpu.lazy = match self.jit_op {
            JitOp::Binary(kind, form, _) => {
                let second = match form {
                    OperandForm::RR => cpu.reg::<T>(op.src),
                    _ => T::low(op.imm),
                };
                match kind {
                    BinaryKind::Add => LazyFlags::added(own, second),
                    BinaryKind::Sub => LazyFlags::subtracted(own, second),
                    BinaryKind::Cmp => LazyFlags::subtracted(less(own, second), second),
                    BinaryKind::Test => LazyFlags::logic(own & second),
                    BinaryKind::And | BinaryKind::Or | BinaryKind::Xor => LazyFlags::logic(own),
                }
            }
            JitOp::Negate(_) => LazyFlags::subtracted(own, less(T::low(0), own)),
            JitOp::Shift(kind, _) => {
                let (before, count) = (T::low(cpu.shift_operand), op.aux.into());
                match kind {
                    ShiftKind::Left => <shift::Shl as shift::ShiftAlu>::apply(cpu, before, count),
                    ShiftKind::Right => <shift::Shr as shift::ShiftAlu>::apply(cpu, before, count),
                    ShiftKind::Arithmetic => {
                        <shift::Sar as shift::ShiftAlu>::apply(cpu, before, count)
                    }
                };
                return;
            }
            JitOp::Rotate { left: needed, .. } => {
                let (low, high) = (own.wide() & 1 != 0, own.sign() < 0);
                let next = own.wide() >> (T::TOP - 1) & 1 != 0;
                match needed {
                    true => cpu.lazy.replace_carry(low, low != high),
                    false => cpu.lazy.replace_carry(high, high != next),
                }
            }
            JitOp::IncDec { up: true, .. } => {
                <alu::Inc as alu::UnaryAlu>::apply(cpu, less(own, T::low(1)));
                return;
            }
            JitOp::IncDec { .. } => {
                let before = T::low(own.wide().wrapping_add(1));
                <alu::Dec as alu::UnaryAlu>::apply(cpu, before);
                return;
            }
            JitOp::Zero => LazyFlags::logic(own),
            _ => unreachable!("the flags of this op are never deferred"),
        };
    }
}
