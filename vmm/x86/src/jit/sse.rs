//! The code of SSE instructions: moves, and what the host's instruction does to whole registers.

use dynasmrt::DynasmApi;
use iced_x86::{Instruction, Mnemonic, OpCodeTableKind, OpKind};

use super::access::Access;
use super::decoded::Place;
use super::emit::{Emitter, RAX, RCX, asm};
use super::field;
use super::float::prefix;
use super::running::Part;
use crate::op::Op;

/// What the host does with two registers, bit for bit as the guest's processor does: an instruction that
/// is encoded as a prefix, 0F and this.
#[derive(Clone, Copy)]
pub(super) struct XmmOp {
    /// 0 for none.
    prefix: u8,
    /// The byte behind 0F of the opcodes that have three.
    escape: Option<u8>,
    opcode: u8,
    /// For XMM0 and XMM1.
    modrm: u8,
    immediate: Option<u8>,
}

impl XmmOp {
    /// The integer and bitwise instructions.
    pub(super) fn of(ins: &Instruction) -> Option<Self> {
        use Mnemonic::*;
        let shift = ins.op1_kind() == OpKind::Immediate8
            && matches!(
                ins.mnemonic(),
                Psllw | Pslld | Psllq | Psrlw | Psrld | Psrlq | Psraw | Psrad | Pslldq | Psrldq
            );
        if !shift && !is_plain(ins.mnemonic()) && !is_newer(ins.mnemonic()) {
            return None;
        }
        let code = ins.code().op_code();
        let group = code.group_index();
        let last = ins.op_count() - 1;
        Some(Self {
            prefix: prefix(ins),
            escape: match code.table() {
                OpCodeTableKind::T0F38 => Some(0x38),
                OpCodeTableKind::T0F3A => Some(0x3a),
                _ => None,
            },
            opcode: code.op_code() as u8,
            modrm: if shift {
                0xc0 | (group as u8) << 3
            } else {
                0xc1
            },
            immediate: (ins.op_kind(last) == OpKind::Immediate8).then(|| ins.immediate8()),
        })
    }
}

/// Whether an instruction makes its first operand something of both, and does not look at MXCSR.
fn is_plain(mnemonic: Mnemonic) -> bool {
    use Mnemonic::*;
    matches!(
        mnemonic,
        Movhlps
            | Movlhps
            | Xorps
            | Andps
            | Orps
            | Andnps
            | Xorpd
            | Andpd
            | Orpd
            | Andnpd
            | Pxor
            | Pand
            | Por
            | Pandn
            | Pcmpeqb
            | Pcmpeqw
            | Pcmpeqd
            | Pcmpgtb
            | Pcmpgtw
            | Pcmpgtd
            | Punpcklbw
            | Punpcklwd
            | Punpckldq
            | Punpcklqdq
            | Punpckhbw
            | Punpckhwd
            | Punpckhdq
            | Punpckhqdq
            | Paddb
            | Paddw
            | Paddd
            | Paddq
            | Psubb
            | Psubw
            | Psubd
            | Psubq
            | Pminub
            | Pmaxub
            | Pmuludq
            | Pshufd
            | Pshuflw
            | Pshufhw
            | Shufps
            | Shufpd
            | Unpcklps
            | Unpckhps
            | Unpcklpd
            | Unpckhpd
            | Pmullw
            | Pmulhw
            | Pmulhuw
            | Pmaddwd
            | Pminsw
            | Pmaxsw
            | Packuswb
            | Packsswb
            | Packssdw
            | Psadbw
            | Pavgb
            | Pavgw
            | Paddusb
            | Paddusw
            | Psubusb
            | Psubusw
    )
}

/// The same for instructions from SSSE3 on, if the host has them.
fn is_newer(mnemonic: Mnemonic) -> bool {
    use Mnemonic::*;
    const ALL: [Mnemonic; 14] = [
        Pshufb, Palignr, Pblendw, Pcmpeqq, Pcmpgtq, Pminsd, Pmaxsd, Pminud, Pmaxud, Pmulld, Pmuldq,
        Packusdw, Pmaddubsw, Pabsd,
    ];
    ALL.contains(&mnemonic) && is_x86_feature_detected!("sse4.2")
}

impl Emitter<'_> {
    pub(super) fn xmm_move(&mut self, index: usize) {
        let op = self.ops[index];
        let (dst, src) = (field::xmm(op.dst), field::xmm(op.src));
        self.need(index, Part::Sse);
        asm!(self, movups xmm0, [rdi + src]; movups [rdi + dst], xmm0);
    }

    pub(super) fn xmm_load(&mut self, index: usize) {
        let op = self.ops[index];
        self.need(index, Part::Sse);
        self.address(&op, true);
        self.translate_vector(index, Access::Read, 16, op.aux != 0);
        let dst = field::xmm(op.dst);
        asm!(self, movups xmm0, [rax]; movups [rdi + dst], xmm0);
    }

    pub(super) fn xmm_store(&mut self, index: usize) {
        let op = self.ops[index];
        self.need(index, Part::Sse);
        self.address(&op, true);
        self.translate_vector(index, Access::Write, 16, op.aux != 0);
        let src = field::xmm(op.dst);
        asm!(self, movups xmm0, [rdi + src]; movups [rax], xmm0);
    }

    pub(super) fn xmm_memory(&mut self, index: usize, kind: XmmOp, dst: u8, operand: &Op) {
        self.need(index, Part::Sse);
        self.address(operand, true);
        // All of these want their operand aligned.
        self.translate_vector(index, Access::Read, 16, true);
        let dst = field::xmm(dst);
        asm!(self, movups xmm0, [rdi + dst]; movups xmm1, [rax]);
        self.apply(kind);
        asm!(self, movups[rdi + dst], xmm0);
    }

    pub(super) fn xmm_mask(&mut self, index: usize, dst: u8, src: u8) {
        self.need(index, Part::Sse);
        let src = field::xmm(src);
        asm!(self, movups xmm0, [rdi + src]; pmovmskb eax, xmm0);
        self.put(dst, RAX, 8);
    }

    pub(super) fn xmm(&mut self, index: usize, kind: XmmOp, dst: u8, src: u8) {
        let (dst, src) = (field::xmm(dst), field::xmm(src));
        self.need(index, Part::Sse);
        asm!(self, movups xmm0, [rdi + dst]; movups xmm1, [rdi + src]);
        self.apply(kind);
        asm!(self, movups[rdi + dst], xmm0);
    }

    /// XMM0 = XMM0 op XMM1.
    fn apply(&mut self, kind: XmmOp) {
        if kind.prefix != 0 {
            self.asm.push(kind.prefix);
        }
        self.asm.push(0x0f);
        self.asm.extend(kind.escape.as_slice());
        self.asm.extend(&[kind.opcode, kind.modrm]);
        self.asm.extend(kind.immediate.as_slice());
    }

    pub(super) fn xmm_set(&mut self, index: usize, dst: u8, from: Place, size: u64) {
        self.need(index, Part::Sse);
        self.fetch(index, RAX, from, size);
        let dst = field::xmm(dst);
        asm!(self, mov QWORD [rdi + dst], rax; mov QWORD [rdi + dst + 8], 0);
    }

    pub(super) fn xmm_insert(&mut self, index: usize, (dst, at): (u8, u8), from: Place, size: u64) {
        self.need(index, Part::Sse);
        self.fetch(index, RAX, from, size);
        let dst = field::xmm(dst) + i32::from(at);
        match size {
            2 => asm!(self, mov WORD [rdi + dst], ax),
            4 => asm!(self, mov DWORD [rdi + dst], eax),
            _ => asm!(self, mov QWORD [rdi + dst], rax),
        }
    }

    pub(super) fn xmm_get(&mut self, index: usize, to: Place, (src, at): (u8, u8), size: u64) {
        let src = field::xmm(src) + i32::from(at);
        self.need(index, Part::Sse);
        if let Place::Memory(op) = to {
            self.address(&op, true);
            self.translate(index, Access::Write, size);
        }
        match size {
            4 => asm!(self, mov ecx, DWORD [rdi + src]),
            _ => asm!(self, mov rcx, QWORD [rdi + src]),
        }
        match to {
            Place::Register(register) => self.put(register, RCX, 8),
            Place::Memory(_) => self.write(RCX, size),
        }
    }
}
