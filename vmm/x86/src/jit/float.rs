//! The code of floating-point instructions of SSE.
//!
//! The host executes them as they are, with MXCSR as most guests have it: nothing but flags is set in it. The
//! flags that they raise are the host's until compiled code is left, which adds them to the guest's
//! ([`super::homes`]). Whoever has MXCSR otherwise is left to the interpreter.

use dynasmrt::DynasmApi;
use iced_x86::{Code, Instruction, MandatoryPrefix, Mnemonic, OpKind};

use super::access::Access;
use super::decoded::Place;
use super::emit::{AT_RAX, Emitter, RAX, RCX, goal};
use super::encode::{Operand, address};
use super::field;
use super::running::Part;
use crate::exec::operand::{offset, operand_size};
use crate::lower;
use crate::op::Op;

/// An instruction of the host on XMM0 or a general register, and an operand.
#[derive(Clone, Copy)]
pub(super) struct FloatOp {
    /// 0 for none.
    prefix: u8,
    opcode: u8,
    /// How much of the first operand is read and written, in bytes.
    first: u64,
    /// How much there is of the second.
    second: u64,
}

/// Where an operand is.
#[derive(Clone, Copy)]
pub(super) enum Source {
    /// The XMM register with this number.
    Register(u8),
    /// Memory, which the operation has the fields of.
    Memory(Op),
}

/// What an instruction does.
#[derive(Clone, Copy)]
pub(super) enum Float {
    /// An XMM register becomes something that depends on itself and the operand.
    Change(u8, Source),
    /// Two are compared, and flags tell.
    Compare(u8, Source),
    /// An XMM register becomes an integer's value.
    FromInteger(u8, Place),
    /// The general register at this offset becomes a number's value.
    ToInteger(u8, Source),
}

/// What an instruction does to a register by an operand.
type Kind = fn(u8, Source) -> Float;

/// What becomes of an instruction; `None` if its handler does it.
pub(super) fn select(ins: &Instruction) -> Option<(FloatOp, Float)> {
    use Mnemonic::*;
    let first = ins.op0_register();
    let (sizes, kind): ((u64, u64), Kind) = match ins.mnemonic() {
        Addss | Subss | Mulss | Divss | Sqrtss | Minss | Maxss => ((4, 4), Float::Change),
        Addsd | Subsd | Mulsd | Divsd | Sqrtsd | Minsd | Maxsd => ((8, 8), Float::Change),
        Addps | Subps | Mulps | Divps | Sqrtps | Minps | Maxps | Addpd | Subpd | Mulpd | Divpd
        | Sqrtpd | Minpd | Maxpd | Cvtdq2ps | Cvttps2dq | Cvtps2dq => ((16, 16), Float::Change),
        // A move between registers leaves the rest of the first as these do.
        Movss if ins.op0_kind() == OpKind::Register && ins.op1_register().is_xmm() => {
            ((4, 4), Float::Change)
        }
        Movsd if ins.op0_kind() == OpKind::Register && ins.op1_register().is_xmm() => {
            ((8, 8), Float::Change)
        }
        Cvtss2sd => ((8, 4), Float::Change),
        Cvtsd2ss => ((4, 8), Float::Change),
        Cvtps2pd | Cvtdq2pd => ((16, 8), Float::Change),
        Ucomiss | Comiss => ((4, 4), Float::Compare),
        Ucomisd | Comisd => ((8, 8), Float::Compare),
        Cvttss2si | Cvtss2si => ((operand_size(ins, 0), 4), Float::ToInteger),
        Cvttsd2si | Cvtsd2si => ((operand_size(ins, 0), 8), Float::ToInteger),
        Cvtsi2ss => return integer(ins, 4),
        Cvtsi2sd => return integer(ins, 8),
        _ => return None,
    };
    let source = match ins.op1_kind() {
        OpKind::Register if ins.op1_register().is_xmm() => {
            Source::Register(ins.op1_register().number() as u8)
        }
        OpKind::Memory => Source::Memory(lower::memory_operand(ins)?),
        _ => return None,
    };
    let first = match first.is_xmm() {
        true => first.number() as u8,
        false if first.is_gpr() => offset(first),
        false => return None,
    };
    Some((op(ins, sizes), kind(first, source)))
}

fn integer(ins: &Instruction, size: u64) -> Option<(FloatOp, Float)> {
    let sizes = (size, operand_size(ins, 1));
    let first = ins.op0_register().number() as u8;
    Some((
        op(ins, sizes),
        Float::FromInteger(first, Place::of(ins, 1)?),
    ))
}

fn op(ins: &Instruction, (first, second): (u64, u64)) -> FloatOp {
    let opcode = match ins.code() {
        // The same moves, written the other way round.
        Code::Movss_xmmm32_xmm | Code::Movsd_xmmm64_xmm => 0x10,
        code => code.op_code().op_code() as u8,
    };
    FloatOp {
        prefix: prefix(ins),
        opcode,
        first,
        second,
    }
}

/// The prefix that belongs to an instruction's opcode; 0 for none.
pub(super) fn prefix(ins: &Instruction) -> u8 {
    match ins.code().op_code().mandatory_prefix() {
        MandatoryPrefix::P66 => 0x66,
        MandatoryPrefix::PF3 => 0xf3,
        MandatoryPrefix::PF2 => 0xf2,
        _ => 0,
    }
}

impl Emitter<'_> {
    pub(super) fn float(&mut self, index: usize, op: FloatOp, float: Float, flags: bool) {
        self.prefer(index, Part::Floats);
        match float {
            Float::Change(first, source) => {
                let operand = self.operand(index, op, source);
                self.xmm0(0x10, op.first, first);
                self.execute(op, 0, 4, operand);
                self.xmm0(0x11, op.first, first);
            }
            Float::Compare(first, source) => {
                let operand = self.operand(index, op, source);
                self.xmm0(0x10, op.first, first);
                self.execute(op, 0, 4, operand);
                if flags {
                    self.take_flags();
                }
            }
            Float::FromInteger(first, from) => {
                self.fetch(index, RCX, from, op.second);
                self.xmm0(0x10, op.first, first);
                self.execute(op, 0, op.second, Operand::Host(RCX));
                self.xmm0(0x11, op.first, first);
            }
            Float::ToInteger(to, source) => {
                let operand = self.operand(index, op, source);
                let host = goal(to, op.first, RAX);
                self.execute(op, host, op.first, operand);
                self.put(to, host, op.first);
            }
        }
    }

    /// Where the host finds the second operand: at RAX, in the CPU, or in XMM1 if it wants that aligned.
    fn operand(&mut self, index: usize, op: FloatOp, source: Source) -> Operand {
        let place = match source {
            Source::Register(number) => Operand::At(field::CPU, field::xmm(number)),
            Source::Memory(op_at) => {
                self.address(&op_at, true);
                self.translate_vector(index, Access::Read, op.second, true);
                AT_RAX
            }
        };
        if op.second < 16 {
            return place;
        }
        // MOVUPS.
        self.asm.extend(&[0x0f, 0x10]);
        address(&mut self.asm, 1, place);
        Operand::Host(1)
    }

    /// MOVSS, MOVSD or MOVUPS between XMM0 and the lowest bytes of a register of the guest: only these, as
    /// what was written in parts is slow to read as a whole.
    fn xmm0(&mut self, opcode: u8, size: u64, number: u8) {
        let prefix: &[u8] = match size {
            4 => &[0xf3],
            8 => &[0xf2],
            _ => &[],
        };
        self.asm.extend(prefix);
        self.asm.extend(&[0x0f, opcode]);
        let place = Operand::At(field::CPU, field::xmm(number));
        address(&mut self.asm, 0, place);
    }

    /// The host's instruction, on XMM0 or a general register, which has `size` bytes.
    fn execute(&mut self, op: FloatOp, first: u8, size: u64, second: Operand) {
        if op.prefix != 0 {
            self.asm.push(op.prefix);
        }
        let prefix = u8::from(size == 8) << 3 | (first >> 3) << 2;
        if prefix != 0 {
            self.asm.push(0x40 | prefix);
        }
        self.asm.extend(&[0x0f, op.opcode]);
        address(&mut self.asm, first, second);
    }
}
