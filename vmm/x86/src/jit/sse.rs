//! The code of SSE instructions: the host executes them as they are, on [the same registers](super::vectors).
//!
//! Those of floating point need MXCSR as most guests have it: nothing but flags is set in it. The flags that
//! they raise are the host's until compiled code is left, which adds them to the guest's
//! ([`super::homes`]). Whoever has MXCSR otherwise is left to the interpreter.

use dynasmrt::DynasmApi;
use iced_x86::{
    Instruction, MandatoryPrefix, Mnemonic, OpCodeOperandKind as Kind, OpCodeTableKind, OpKind,
};

use super::access::{Access, Touch};
use super::emit::{Emitter, RCX, goal};
use super::encode::Operand;
use super::running::Part;
use crate::exec::operand::offset;
use crate::lower;

/// An instruction, by the parts of its encoding (Intel SDM vol. 2, 2.1).
#[derive(Clone, Copy)]
pub(super) struct SseOp {
    prefix: Option<u8>,
    /// The byte behind 0F of the opcodes that have three.
    escape: Option<u8>,
    opcode: u8,
    /// Whether it has REX.W.
    is_wide: bool,
    /// What the field `reg` of ModRM stands for.
    register: Field,
    /// What the field `r/m` does, if that is no memory.
    other: Option<Field>,
    immediate: Option<u8>,
    /// Whether MXCSR matters to it.
    floats: bool,
    /// Its operand in memory.
    pub touch: Option<Touch>,
    /// Whether it replaces all arithmetic flags.
    pub sets_flags: bool,
}

#[derive(Clone, Copy)]
enum Field {
    /// An XMM register, or a part of the opcode.
    Number(u8),
    /// The general register at this offset is read.
    From(u8),
    /// All of it is written.
    To(u8),
}

impl SseOp {
    /// The code of an instruction; `None` if its handler does it.
    pub(super) fn of(ins: &Instruction) -> Option<Self> {
        use Mnemonic::*;
        let (name, operands) = (ins.mnemonic(), 0..ins.op_count());
        let code = ins.code().op_code();
        // Instructions of MMX and for strings have the same names.
        let is_xmm = |kind: &Kind| matches!(kind, Kind::xmm_reg | Kind::xmm_rm | Kind::xmm_or_mem);
        if !code.op_kinds().iter().any(is_xmm) {
            return None;
        }
        let floats = FLOATS.contains(&name);
        if !floats && !MOVES.contains(&name) && !PLAIN.contains(&name) {
            return None;
        }
        let mut op = Self {
            prefix: match code.mandatory_prefix() {
                MandatoryPrefix::P66 => Some(0x66),
                MandatoryPrefix::PF3 => Some(0xf3),
                MandatoryPrefix::PF2 => Some(0xf2),
                _ => None,
            },
            escape: match code.table() {
                OpCodeTableKind::T0F38 => Some(0x38),
                OpCodeTableKind::T0F3A => Some(0x3a),
                _ => None,
            },
            // A store that passed the host's caches would not be ordered with others: it becomes MOVDQA.
            opcode: if name == Movntdq {
                0x7f
            } else {
                code.op_code() as u8
            },
            is_wide: code.operand_size() == 64,
            register: Field::Number(code.group_index() as u8),
            other: None,
            immediate: None,
            floats,
            touch: None,
            sets_flags: matches!(name, Comiss | Comisd | Ucomiss | Ucomisd | Ptest),
        };
        for n in operands {
            match (ins.op_kind(n), code.op_kind(n)) {
                (OpKind::Immediate8, _) => op.immediate = Some(ins.immediate8()),
                (OpKind::Memory, _) => op.touch = Some(touch(ins, n)?),
                (_, Kind::xmm_reg | Kind::r32_reg | Kind::r64_reg) => op.register = field(ins, n),
                _ => op.other = Some(field(ins, n)),
            }
        }
        is_x86_feature_detected!("sse4.2").then_some(op)
    }

    /// The offset of the general register that it writes.
    pub(super) fn written(&self) -> Option<u8> {
        match (self.register, self.other) {
            (Field::To(to), _) | (_, Some(Field::To(to))) => Some(to),
            _ => None,
        }
    }
}

fn field(ins: &Instruction, n: u32) -> Field {
    match ins.op_register(n) {
        register if register.is_xmm() => Field::Number(register.number() as u8),
        register if n == 0 => Field::To(offset(register)),
        register => Field::From(offset(register)),
    }
}

fn touch(ins: &Instruction, n: u32) -> Option<Touch> {
    use Mnemonic::*;
    let access = if n == 0 { Access::Write } else { Access::Read };
    let size = ins.memory_size().size() as u64;
    Some(Touch {
        is_aligned: size == 16 && !matches!(ins.mnemonic(), Movups | Movupd | Movdqu | Lddqu),
        ..Touch::new(lower::memory_operand(ins)?, access, size)
    })
}

impl Emitter<'_> {
    pub(super) fn sse(&mut self, index: usize, op: &SseOp, flags: bool) {
        self.need(index, Part::Xmm);
        if op.floats {
            self.prefer(index, Part::Floats);
        }
        let other = match (op.other, op.touch) {
            (Some(field), _) => Operand::Host(self.host_for(field)),
            (None, touch) => self.operand(index, touch.expect("it has two operands")),
        };
        let register = self.host_for(op.register);
        op.prefix
            .into_iter()
            .for_each(|prefix| self.asm.push(prefix));
        let opcode: &[u8] = match op.escape {
            Some(escape) => &[0x0f, escape, op.opcode],
            None => &[0x0f, op.opcode],
        };
        self.instruction(if op.is_wide { 8 } else { 4 }, opcode, register, other);
        self.asm.extend(op.immediate.as_slice());
        if let Some(to) = op.written() {
            self.put(to, goal(to, 8, RCX), 8);
        }
        if flags && op.sets_flags {
            self.take_flags();
        }
    }

    /// What the host's instruction has in a field. At most one of them is a general register.
    fn host_for(&mut self, field: Field) -> u8 {
        match field {
            Field::Number(number) => number,
            Field::From(from) => self.source(from, 8, RCX),
            Field::To(to) => goal(to, 8, RCX),
        }
    }
}

/// Moves of registers and of their parts.
const MOVES: &[Mnemonic] = {
    use Mnemonic::*;
    &[
        Movups, Movupd, Movdqu, Movaps, Movapd, Movdqa, Lddqu, Movd, Movq, Movss, Movsd, Movlps,
        Movlpd, Movhps, Movhpd, Movhlps, Movlhps, Movddup, Movshdup, Movsldup, Movmskps, Movmskpd,
        Pmovmskb, Pinsrb, Pinsrw, Pinsrd, Pinsrq, Pextrb, Pextrw, Pextrd, Pextrq, Insertps,
        Extractps, Pmovzxbw, Pmovzxbd, Pmovzxbq, Pmovzxwd, Pmovzxwq, Pmovzxdq, Pmovsxbw, Pmovsxbd,
        Pmovsxbq, Pmovsxwd, Pmovsxwq, Pmovsxdq, Movntdq,
    ]
};

/// Integer and bitwise instructions.
const PLAIN: &[Mnemonic] = {
    use Mnemonic::*;
    &[
        Xorps, Andps, Orps, Andnps, Xorpd, Andpd, Orpd, Andnpd, Pxor, Pand, Por, Pandn, Ptest,
        Pcmpeqb, Pcmpeqw, Pcmpeqd, Pcmpeqq, Pcmpgtb, Pcmpgtw, Pcmpgtd, Pcmpgtq, Punpcklbw,
        Punpcklwd, Punpckldq, Punpcklqdq, Punpckhbw, Punpckhwd, Punpckhdq, Punpckhqdq, Paddb,
        Paddw, Paddd, Paddq, Psubb, Psubw, Psubd, Psubq, Pminub, Pmaxub, Pmuludq, Pshufd, Pshuflw,
        Pshufhw, Shufps, Shufpd, Unpcklps, Unpckhps, Unpcklpd, Unpckhpd, Pmullw, Pmulhw, Pmulhuw,
        Pmaddwd, Pminsw, Pmaxsw, Packuswb, Packsswb, Packssdw, Psadbw, Pavgb, Pavgw, Paddusb,
        Paddusw, Psubusb, Psubusw, Paddsw, Psubsw, Pshufb, Palignr, Pblendw, Pblendvb, Blendps,
        Blendpd, Blendvps, Blendvpd, Pminsd, Pmaxsd, Pminud, Pmaxud, Pmulld, Pmuldq, Packusdw,
        Pmaddubsw, Pabsd, Psllw, Pslld, Psllq, Psrlw, Psrld, Psrlq, Psraw, Psrad, Pslldq, Psrldq,
    ]
};

/// Floating-point instructions whose results IEEE 754 and the SDM fix to the bit.
const FLOATS: &[Mnemonic] = {
    use Mnemonic::*;
    &[
        Addss, Subss, Mulss, Divss, Sqrtss, Minss, Maxss, Addsd, Subsd, Mulsd, Divsd, Sqrtsd,
        Minsd, Maxsd, Addps, Subps, Mulps, Divps, Sqrtps, Minps, Maxps, Addpd, Subpd, Mulpd, Divpd,
        Sqrtpd, Minpd, Maxpd, Cvtdq2ps, Cvttps2dq, Cvtps2dq, Cvtss2sd, Cvtsd2ss, Cvtps2pd,
        Cvtpd2ps, Cvtdq2pd, Cvttpd2dq, Ucomiss, Comiss, Ucomisd, Comisd, Cvttss2si, Cvtss2si,
        Cvttsd2si, Cvtsd2si, Cvtsi2ss, Cvtsi2sd, Cmpss, Cmpsd, Cmpps, Cmppd, Roundss, Roundsd,
        Roundps, Roundpd,
    ]
};
