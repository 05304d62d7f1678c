//! JIT code generation for SSE instructions. Each becomes the same host instruction, on [the same
//! registers](super::vectors).
//!
//! Operands are described by the [`SimdShape`] that the interpreter also uses. Floating-point
//! instructions run under [the guest's MXCSR](super::mxcsr).

use dynasmrt::DynasmApi;
use iced_x86::{
    Instruction, MandatoryPrefix, Mnemonic, OpCodeOperandKind as Kind, OpCodeTableKind, OpKind,
};

use super::access::{MemAccess, MemOperand};
use super::emit::{Emitter, R11, RAX, RCX, RDX};
use super::encode::HostOperand;
use super::state::JitFeature;
use crate::cpu::gpr;
use crate::exec::operand::offset;
use crate::lower;
use crate::simd::{self, ImplicitSource, SimdOutput, SimdShape};

/// Not compiled, because their results differ between CPU vendors (Intel SDM vol. 2, RCPPS and
/// DPPS).
const VENDOR_SPECIFIC: [Mnemonic; 6] = {
    use Mnemonic::*;
    [Rcpps, Rcpss, Rsqrtps, Rsqrtss, Dpps, Dppd]
};

/// Not compiled, because they access MXCSR itself, have an implicit memory operand, or have a form
/// that uses MMX registers.
const SPECIAL: [Mnemonic; 5] = {
    use Mnemonic::*;
    [Ldmxcsr, Stmxcsr, Maskmovdqu, Cvtpi2ps, Cvtpi2pd]
};

/// An SSE instruction, split into the fields of its encoding (Intel SDM vol. 2, 2.1).
#[derive(Clone, Copy)]
pub(super) struct SseOp {
    prefix: Option<u8>,
    /// The byte after 0F in a three-byte opcode.
    escape: Option<u8>,
    opcode: u8,
    /// Whether REX.W is set.
    is_wide: bool,
    /// The operand in the `reg` field of ModRM.
    register: ModRmField,
    /// The operand in the `r/m` field, unless that is memory.
    other: Option<ModRmField>,
    immediate: Option<u8>,
    /// Whether the instruction uses MXCSR.
    floats: bool,
    /// Whether the instruction reads string lengths from RAX and RDX.
    takes_lengths: bool,
    /// Whether the instruction writes a string index to RCX.
    gives_index: bool,
    /// The memory operand, if any.
    pub mem: Option<MemOperand>,
    /// Whether the instruction overwrites all arithmetic flags.
    pub sets_flags: bool,
}

#[derive(Clone, Copy)]
enum ModRmField {
    /// An XMM register or an opcode extension.
    Number(u8),
    /// The general register at this offset is read.
    From(u8),
    /// The general register at this offset is written in full.
    To(u8),
}

impl SseOp {
    /// Prepares an instruction, or returns `None` if it stays with the interpreter.
    pub(super) fn of(ins: &Instruction) -> Option<Self> {
        use Mnemonic::*;
        let (name, shape) = (ins.mnemonic(), simd::shape(ins)?);
        let is_special = VENDOR_SPECIFIC.contains(&name) || SPECIAL.contains(&name);
        if !shape.sse || shape.mmx || is_special {
            return None;
        }
        let code = ins.code().op_code();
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
            // Non-temporal stores are weakly ordered on the host, so they become MOVDQA, MOVAPS or
            // MOVAPD.
            opcode: match name {
                Movntdq => 0x7f,
                Movntps | Movntpd => 0x29,
                _ => code.op_code() as u8,
            },
            is_wide: code.operand_size() == 64,
            register: ModRmField::Number(code.group_index() as u8),
            other: None,
            immediate: None,
            floats: shape.mxcsr,
            takes_lengths: shape.extra == ImplicitSource::Lengths,
            gives_index: shape.output == SimdOutput::Rcx,
            mem: None,
            // Only the flag-setting comparisons do not write their first operand.
            sets_flags: shape.output != SimdOutput::Dst,
        };
        for n in 0..ins.op_count() {
            match (ins.op_kind(n), code.op_kind(n)) {
                (OpKind::Immediate8, _) => op.immediate = Some(ins.immediate8()),
                (OpKind::Memory, _) => op.mem = Some(mem_operand(ins, n, &shape)?),
                (_, Kind::xmm_reg | Kind::r32_reg | Kind::r64_reg) => op.register = field(ins, n),
                _ => op.other = Some(field(ins, n)),
            }
        }
        is_x86_feature_detected!("sse4.2").then_some(op)
    }

    /// The offset of the general register that the instruction writes, if any.
    pub(super) fn written(&self) -> Option<u8> {
        match (self.register, self.other) {
            (ModRmField::To(to), _) | (_, Some(ModRmField::To(to))) => Some(to),
            _ => self.gives_index.then_some(gpr::RCX as u8 * 8),
        }
    }
}

fn field(ins: &Instruction, n: u32) -> ModRmField {
    match ins.op_register(n) {
        register if register.is_xmm() => ModRmField::Number(register.number() as u8),
        register if n == 0 => ModRmField::To(offset(register)),
        register => ModRmField::From(offset(register)),
    }
}

fn mem_operand(ins: &Instruction, n: u32, shape: &SimdShape) -> Option<MemOperand> {
    let access = if n == 0 {
        MemAccess::Write
    } else {
        MemAccess::Read
    };
    let memory = shape.memory?;
    Some(MemOperand {
        is_aligned: memory.aligned,
        ..MemOperand::new(lower::memory_operand(ins)?, access, memory.bytes.into())
    })
}

impl Emitter<'_> {
    pub(super) fn sse(&mut self, index: usize, op: &SseOp, flags: bool) {
        self.require(index, JitFeature::Xmm);
        if op.floats {
            self.require_or_retry(index, JitFeature::Floats);
        }
        let mut other = match (op.other, op.mem) {
            (Some(field), _) => HostOperand::Host(self.host_for(field)),
            (None, mem) => self.operand(
                index,
                mem.expect("the second operand is a register or memory"),
            ),
        };
        if op.takes_lengths {
            other = self.load_lengths(other);
        }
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
            let result = if op.gives_index {
                RCX
            } else {
                self.dest_register(to, 8, RCX)
            };
            self.put(to, result, 8);
        }
        if flags && op.sets_flags {
            self.capture_flags();
        }
    }

    /// Loads the guest's RAX and RDX into the host's. Returns `operand`, rebased on R11 if it is in
    /// memory.
    fn load_lengths(&mut self, mut operand: HostOperand) -> HostOperand {
        if let HostOperand::At(base, _) = &mut operand {
            self.load(R11, 8, HostOperand::Host(*base));
            *base = R11;
        }
        self.get(RAX, gpr::RAX as u8 * 8, 8);
        self.get(RDX, gpr::RDX as u8 * 8, 8);
        self.in_rax = None;
        operand
    }

    /// The host register or opcode extension for a ModRM field. At most one of the two fields is a
    /// general register.
    fn host_for(&mut self, field: ModRmField) -> u8 {
        match field {
            ModRmField::Number(number) => number,
            ModRmField::From(from) => self.source(from, 8, RCX),
            ModRmField::To(to) => self.dest_register(to, 8, RCX),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use iced_x86::{Decoder, DecoderOptions};

    use super::*;

    #[test]
    fn all_but_a_few_instructions_on_xmm_registers_are_compiled() {
        let (mut all, mut left) = (BTreeSet::new(), BTreeSet::new());
        for prefixes in [&[][..], &[0x66], &[0xf2], &[0xf3], &[0x66, 0x48]] {
            for escape in [&[0x0f][..], &[0x0f, 0x38], &[0x0f, 0x3a]] {
                for [opcode, modrm] in (0..=u16::MAX).map(u16::to_be_bytes) {
                    let bytes = [prefixes, escape, &[opcode, modrm], &[0; 6]].concat();
                    let ins = Decoder::new(64, &bytes, DecoderOptions::NONE).decode();
                    if simd::shape(&ins).is_some_and(|shape| shape.sse && !shape.mmx) {
                        all.insert(ins.mnemonic());
                        left.extend(SseOp::of(&ins).is_none().then_some(ins.mnemonic()));
                    }
                }
            }
        }
        assert!(all.len() > 200, "only {} mnemonics were checked", all.len());
        let expected = VENDOR_SPECIFIC.into_iter().chain(SPECIAL);
        assert_eq!(left, expected.collect());
    }
}
