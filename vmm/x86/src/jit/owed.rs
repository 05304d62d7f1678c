//! Flags that compiled code owes.
//!
//! Most flags are replaced before anybody asks for them. But a handler may have to take over in between,
//! because an access to memory fails, and whoever it calls sees them. As that is rare, the flags are computed
//! then, from what the operations have left in the registers.

use super::arith::Shift;
use super::binary::Binary;
use super::select::Act;
use super::trace::Joint;
use crate::cpu::{Cpu, gpr};
use crate::exec::{alu, shift};
use crate::flags::Lazy;
use crate::lower::Form;
use crate::op::Op;
use crate::word::Word;

/// What becomes of the flags that an operation sets.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    /// They are stored.
    Stored,
    /// They are computed if a handler takes over.
    Owed,
    /// Nobody sees them.
    Unseen,
}

/// An operation whose flags are owed.
#[derive(Clone, Copy)]
pub(super) struct Owed {
    act: Act,
    op: Op,
}

/// Registers of the guest, a bit for each.
type Registers = u16;

fn register(offset: u8) -> Registers {
    1 << (offset / 8)
}

/// What becomes of the flags of operations in a row. Those for whose index `is_safe` holds never need their
/// handlers, whatever they are.
pub(super) fn fates(
    acts: &[Option<Act>],
    ops: &[Op],
    is_safe: &dyn Fn(usize) -> bool,
) -> Vec<Fate> {
    let mut fates = vec![Fate::Stored; acts.len()];
    let mut wanted = true;
    for (index, act) in acts.iter().enumerate().rev() {
        let Some(act) = act else {
            wanted = true;
            continue;
        };
        if !wanted && (act.sets_flags() || act.changes_flags()) {
            fates[index] = fate(index, acts, ops, is_safe);
        }
        if act.reads_flags() {
            wanted = true;
        } else if act.sets_flags() {
            wanted = false;
        } else if act.changes_flags() {
            // What is stored of some flags is stored beside the others.
            wanted |= fates[index] == Fate::Stored;
        }
    }
    fates
}

/// What becomes of the flags of operation `index`, which nobody asks for but handlers that take over.
fn fate(index: usize, acts: &[Option<Act>], ops: &[Op], is_safe: &dyn Fn(usize) -> bool) -> Fate {
    let left = acts[index].and_then(|act| left(act, &ops[index]));
    let (mut changed, mut fate) = (0, Fate::Unseen);
    for (later, (act, op)) in acts.iter().zip(ops).enumerate().skip(index + 1) {
        let Some(act) = act else {
            return Fate::Stored;
        };
        if act.may_hand_over() && !is_safe(later) {
            fate = Fate::Owed;
            if left.is_none_or(|left| left & changed != 0) {
                return Fate::Stored;
            }
        }
        if act.sets_flags() {
            break;
        }
        changed |= changes(*act, op);
    }
    fate
}

/// The registers by which the flags of an operation can be computed behind it, if they can.
fn left(act: Act, op: &Op) -> Option<Registers> {
    let own = register(op.dst);
    match act {
        Act::Binary(kind, form, _) => match form {
            Form::RI => Some(own),
            // The result and the second operand say what the first one was, unless it was the same.
            Form::RR if kind.is_logic() && kind.writes() => Some(own),
            Form::RR if kind.writes() && register(op.src) == own => None,
            Form::RR => Some(own | register(op.src)),
            Form::RM if kind.is_logic() && kind.writes() => Some(own),
            _ => None,
        },
        Act::Zero
        | Act::Negate(_)
        | Act::Shift(..)
        | Act::Rotate { .. }
        | Act::Step { memory: false, .. } => Some(own),
        _ => None,
    }
}

/// The registers that an operation may change.
pub(super) fn changes(act: Act, op: &Op) -> Registers {
    const STACK: Registers = 1 << gpr::RSP;
    match act {
        Act::Nop
        | Act::Move(Form::MR | Form::MI, _)
        | Act::Binary(_, Form::MR | Form::MI, _)
        | Act::Binary(Binary::Cmp | Binary::Test, ..)
        | Act::Step { memory: true, .. }
        | Act::BitTest(_)
        | Act::BitMemory { .. }
        | Act::SetMemory
        | Act::ShiftMemory(..)
        | Act::ClearInterrupts
        | Act::SetInterrupts
        | Act::Joint(Joint::Pay(_) | Joint::Fork { .. } | Joint::Guard { .. })
        | Act::ZeroUpper => 0,
        Act::Sse(op) => op.written().map_or(0, register),
        Act::Joint(Joint::Call | Joint::Return { .. }) => STACK,
        Act::Hosted(op) => op.changed_registers(),
        Act::Move(..)
        | Act::Binary(..)
        | Act::Step { .. }
        | Act::Extend { .. }
        | Act::Address(_)
        | Act::Zero
        | Act::Negate(_)
        | Act::Not(_)
        | Act::Shift(..)
        | Act::ShiftByCl(..)
        | Act::Rotate { .. }
        | Act::Multiply(..)
        | Act::MultiplyBy { .. }
        | Act::WithCarry { .. }
        | Act::BitRegister(..)
        | Act::Swap(_)
        | Act::Set
        | Act::Choose { .. } => register(op.dst),
        Act::PushRegister | Act::PushConstant | Act::PushMemory | Act::PushFlags => STACK,
        Act::Scan { dst, .. }
        | Act::CountOnes { dst, .. }
        | Act::Checksum { dst, .. }
        | Act::AddByFlag { dst, .. }
        | Act::ShiftDouble { dst, .. } => register(dst),
        Act::ExchangeAdd(_) | Act::ExchangeMemory(_) => register(op.src),
        Act::WidenA { .. } | Act::CompareExchange(_) => 1 << gpr::RAX,
        Act::WidenD(_) | Act::MultiplyPair { .. } | Act::Divide { .. } => {
            1 << gpr::RAX | 1 << gpr::RDX
        }
        Act::Pop => register(op.dst) | STACK,
        _ => Registers::MAX,
    }
}

/// What is owed where the handler of operation `index` takes over, in the order in which it is to be
/// computed.
pub(super) fn before(index: usize, fates: &[Fate], acts: &[Option<Act>], ops: &[Op]) -> Vec<Owed> {
    let mut owed = Vec::new();
    for index in (0..index).rev() {
        let Some(act) = acts[index] else {
            break;
        };
        let changes = act.sets_flags() || act.changes_flags();
        match fates[index] {
            Fate::Owed if changes => owed.push(Owed {
                act,
                op: ops[index],
            }),
            Fate::Stored if changes => break,
            _ => {}
        }
        if act.sets_flags() {
            break;
        }
    }
    owed.reverse();
    owed
}

impl Owed {
    /// Sets the flags as the operation would have. Doing so again changes nothing.
    pub(super) fn pay(&self, cpu: &mut Cpu) {
        let size = match self.act {
            Act::Binary(_, _, size)
            | Act::Negate(size)
            | Act::Shift(_, size)
            | Act::Rotate { size, .. }
            | Act::Step { size, .. } => size,
            _ => 8,
        };
        match size {
            1 => self.pay_as::<u8>(cpu),
            2 => self.pay_as::<u16>(cpu),
            4 => self.pay_as::<u32>(cpu),
            _ => self.pay_as::<u64>(cpu),
        }
    }

    fn pay_as<T: Word>(&self, cpu: &mut Cpu) {
        let op = &self.op;
        let own = cpu.reg::<T>(op.dst);
        let less = |a: T, b: T| T::low(a.wide().wrapping_sub(b.wide()));
        cpu.lazy = match self.act {
            Act::Binary(kind, form, _) => {
                let second = match form {
                    Form::RR => cpu.reg::<T>(op.src),
                    _ => T::low(op.imm),
                };
                match kind {
                    Binary::Add => Lazy::added(own, second),
                    Binary::Sub => Lazy::subtracted(own, second),
                    Binary::Cmp => Lazy::subtracted(less(own, second), second),
                    Binary::Test => Lazy::logic(own & second),
                    Binary::And | Binary::Or | Binary::Xor => Lazy::logic(own),
                }
            }
            Act::Negate(_) => Lazy::subtracted(own, less(T::low(0), own)),
            Act::Shift(kind, _) => {
                let (before, count) = (T::low(cpu.shifted), op.aux.into());
                match kind {
                    Shift::Left => <shift::Shl as shift::Shift>::apply(cpu, before, count),
                    Shift::Right => <shift::Shr as shift::Shift>::apply(cpu, before, count),
                    Shift::Arithmetic => <shift::Sar as shift::Shift>::apply(cpu, before, count),
                };
                return;
            }
            Act::Rotate { left, .. } => {
                let (low, high) = (own.wide() & 1 != 0, own.sign() < 0);
                let next = own.wide() >> (T::TOP - 1) & 1 != 0;
                match left {
                    true => cpu.lazy.replace_carry(low, low != high),
                    false => cpu.lazy.replace_carry(high, high != next),
                }
            }
            Act::Step { up: true, .. } => {
                <alu::Inc as alu::Unary>::apply(cpu, less(own, T::low(1)));
                return;
            }
            Act::Step { .. } => {
                let before = T::low(own.wide().wrapping_add(1));
                <alu::Dec as alu::Unary>::apply(cpu, before);
                return;
            }
            Act::Zero => Lazy::logic(own),
            _ => unreachable!("its flags are stored"),
        };
    }
}
