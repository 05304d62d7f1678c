//! Accesses of a trace that share one lookup: those to the stack, to fields of one structure, to variables of
//! one page, to neighbours in an array.
//!
//! Their addresses differ by constants. The first one looks up all bytes from the lowest to the highest, and
//! keeps the host's address. If these are in one page, the TLB has it from then on, so that the others would
//! only have found it there. Reads and writes don't share, as they have their own entries.

use super::habits::Trouble;
use super::joints::{Joint, Trace};
use crate::cpu::{gpr, seg, slot};
use crate::jit::access::{Access, Touch};
use crate::jit::binary::Binary;
use crate::jit::homes::POINTERS;
use crate::jit::owed;
use crate::jit::row::Row;
use crate::jit::select::Act;
use crate::lower::Form;
use crate::memory::PAGE_SIZE;
use crate::op::Op;

/// The most bytes of one lookup, unless it is known where pages end.
const SPAN: i64 = 512;
/// The same if a loop moves them along, so that they will be in two pages every so often.
const MOVING_SPAN: i64 = 256;

/// An operation's part in a lookup.
#[derive(Clone, Copy)]
pub(in crate::jit) struct Share {
    /// The number of the [pointer](crate::jit::homes::pointer) that has the lowest byte.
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
    pub access: Access,
    /// The bytes of that.
    pub size: u16,
}

/// What a register holds: something that is not known but by a number, and a constant more.
#[derive(Clone, Copy)]
struct Value {
    unknown: usize,
    more: i64,
}

/// What accesses that share a lookup have in common.
#[derive(PartialEq, Eq)]
struct Kin {
    base: usize,
    index: (usize, u8),
    segment: u8,
    access: Access,
    /// The size of those that have to be aligned, and by how much their constants are not.
    alignment: Option<(u16, i64)>,
    /// The page, counted from where the constant is, if that is the start of one.
    page: Option<i64>,
}

/// An access: the index of its operation, the constant of its address, and its size.
type Member = (usize, i64, u16);

struct Group {
    kin: Kin,
    members: Vec<Member>,
    bytes: (i64, i64),
    moves: bool,
}

/// For each operation of a trace, how it shares its lookup.
pub(super) fn shares(trace: &Trace) -> Vec<Option<Share>> {
    let mut shares = vec![None; trace.ops.len()];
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
            shares[index] = Some(Share {
                pointer: pointer as u8,
                distance: (constant - group.bytes.0) as u16,
                span: (group.bytes.1 - group.bytes.0) as u16,
                is_first: index == first,
                moves: group.moves,
                access: group.kin.access,
                size,
            });
        }
    }
    shares
}

/// In the order of their first members.
fn groups(trace: &Trace) -> Vec<Group> {
    let mut values = Values(std::array::from_fn(|unknown| Value { unknown, more: 0 }));
    let (mut groups, mut open, mut index) = (Vec::<Group>::new(), 0, 0);
    let looped = trace
        .acts
        .iter()
        .flatten()
        .zip(&trace.ops)
        .take(if trace.is_loop {
            trace.ops.len() - 1
        } else {
            0
        });
    let moving = u32::from(
        looped.fold(0, |all, (act, op)| all | owed::changes(*act, op)) & !(1 << gpr::RSP),
    );
    while let Some(&Some(act)) = trace.acts.get(index) {
        let (op, leg) = (&trace.ops[index], trace.sources[index].leg);
        let row = Row::at_start(&trace.acts[index..], &trace.ops[index..]);
        let count = row.map_or(1, Row::len);
        values.0[slot::RIP].more = leg.start();
        if let Some(touch) = touch(act, op, count)
            && let Some((kin, constant)) = values.address(&touch)
        {
            let member = (index, constant, touch.size);
            let mut fitting = groups[open..].iter_mut().filter(|group| group.kin == kin);
            if !fitting.any(|group| group.admit(member)) && !leg.habits.has(Trouble::Straddles) {
                let bytes = (constant, constant + i64::from(touch.size));
                groups.push(Group {
                    kin,
                    members: vec![member],
                    bytes,
                    moves: [touch.at.base, touch.at.index]
                        .iter()
                        .any(|offset| moving >> (offset / 8) & 1 != 0),
                });
            }
        }
        // The one may change the TLB, and the other the base of a segment.
        if matches!(act, Act::Errand(_) | Act::SwapGs) {
            open = groups.len();
        }
        (index..index + count).for_each(|index| values.follow(index, act, &trace.ops[index]));
        index += count;
    }
    groups
}

impl Group {
    /// Takes one more in, if it is near enough.
    fn admit(&mut self, member: Member) -> bool {
        let (_, constant, size) = member;
        let bytes = (
            self.bytes.0.min(constant),
            self.bytes.1.max(constant + i64::from(size)),
        );
        let most = match self.kin.page {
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
fn touch(act: Act, op: &Op, count: usize) -> Option<Touch> {
    let (access, size) = match act {
        Act::Move(Form::RM, size)
        | Act::Binary(_, Form::RM, size)
        | Act::Multiply(Form::RM, size)
        | Act::WithCarry {
            form: Form::RM,
            size,
            ..
        }
        | Act::Choose { memory: true, size }
        | Act::Extend {
            memory: true,
            from: size,
            ..
        } => (Access::Read, size),
        Act::Move(Form::MR | Form::MI, size)
        | Act::Step {
            memory: true, size, ..
        } => (Access::Write, size),
        Act::Binary(kind, Form::MR | Form::MI, size) => (kind.access(), size),
        Act::PushRegister
        | Act::PushConstant
        | Act::PushFlags
        | Act::Call
        | Act::Joint(Joint::Call) => {
            return Some(Touch::stack(op, Access::Write, count));
        }
        Act::Pop | Act::Joint(Joint::Return { .. }) => {
            return Some(Touch::stack(op, Access::Read, count));
        }
        Act::Sse(op) => return op.touch,
        Act::Hosted(op) => return op.touch,
        _ => return None,
    };
    Some(Touch::new(*op, access, size))
}

/// Those of the general registers, and of the slots for zero and for RIP. Constants have 32 bits, and a trace
/// adds too few of them for an overflow.
struct Values([Value; slot::RIP + 1]);

impl Values {
    fn of(&self, offset: u8) -> Value {
        self.0[usize::from(offset / 8)]
    }

    /// What is not constant of an address of 64 bits, and what is.
    fn address(&self, touch: &Touch) -> Option<(Kin, i64)> {
        let Touch {
            at, access, size, ..
        } = *touch;
        // The first one's displacement is changed by less than a page.
        at.disp
            .checked_sub(PAGE_SIZE as i32)
            .filter(|_| is_long(&at))?;
        let (base, index) = (self.of(at.base), self.of(at.index));
        let constant = base.more + (index.more << at.scale) + i64::from(at.disp);
        let fs = (slot::SEGMENTS + seg::FS) as u8 * 8;
        // The base of GS is the start of a page in kernels. If it is not, the lookup tells.
        let is_fixed = [slot::ZERO, slot::RIP].contains(&base.unknown)
            && index.unknown == slot::ZERO
            && at.seg != fs;
        let kin = Kin {
            base: base.unknown,
            index: (index.unknown, at.scale),
            segment: if at.seg >= fs { at.seg } else { 0 },
            access,
            alignment: touch
                .is_aligned
                .then(|| (size, constant.rem_euclid(size.into()))),
            page: is_fixed.then(|| constant.div_euclid(PAGE_SIZE as i64)),
        };
        Some((kin, constant))
    }

    /// Operation `index` is executed.
    fn follow(&mut self, index: usize, act: Act, op: &Op) {
        const RSP: u8 = gpr::RSP as u8 * 8;
        let constant = i64::from(op.imm as i32);
        // A register becomes another one and a constant.
        let known = match act {
            Act::Move(Form::RR, 8) => Some((op.dst, op.src, 0)),
            Act::Binary(Binary::Add, Form::RI, 8) => Some((op.dst, op.dst, constant)),
            Act::Binary(Binary::Sub, Form::RI, 8) => Some((op.dst, op.dst, -constant)),
            Act::Step {
                up,
                memory: false,
                size: 8,
            } => Some((op.dst, op.dst, if up { 1 } else { -1 })),
            Act::Address(8) if is_long(op) && usize::from(op.index / 8) == slot::ZERO => {
                Some((op.dst, op.base, op.disp.into()))
            }
            Act::PushRegister
            | Act::PushConstant
            | Act::PushMemory
            | Act::PushFlags
            | Act::Joint(Joint::Call) => Some((RSP, RSP, -8)),
            Act::Pop if op.dst == RSP => None,
            Act::Pop | Act::Joint(Joint::Return { .. }) => Some((RSP, RSP, 8)),
            _ => None,
        };
        let known = known.map(|(to, from, more)| (to, self.of(from), more));
        let changed = owed::changes(act, op);
        for register in (0..16).filter(|register| changed >> register & 1 != 0) {
            self.0[register] = Value {
                unknown: (index + 1) * slot::COUNT + register,
                more: 0,
            };
        }
        if let Some((to, from, more)) = known {
            self.0[usize::from(to / 8)] = Value {
                more: from.more + more,
                ..from
            };
        }
    }
}

/// Whether its address has 64 bits.
fn is_long(op: &Op) -> bool {
    op.asize & 3 == 2
}
