//! Software fallback for AVX instructions that apply the SSE instruction with the same opcode to
//! each 128-bit lane.

use iced_x86::{
    Decoder, DecoderOptions, Instruction, MandatoryPrefix, Mnemonic, OpCodeTableKind, OpKind,
};

use super::{SoftOperands, Vector};
use crate::simd::{self, SimdPrim};

/// The SSE primitives for the low and the high lane.
#[derive(Debug, Clone, Copy)]
pub(in crate::native) struct PerLaneSse([SimdPrim; 2]);

impl PerLaneSse {
    pub(super) fn of(ins: &Instruction) -> Option<Self> {
        let [low, high] = immediates(ins).map(|immediate| simd::prim(&legacy(ins, immediate)));
        Some(Self([low?, high?]))
    }

    pub(super) fn run(&self, v: &mut SoftOperands<'_>) -> Vector {
        let is_shift_by_immediate = v.ins.op_code().is_group();
        let first = v.of[if is_shift_by_immediate { 1 } else { v.last - 1 }];
        let mut result = [0; 4];
        for half in 0..v.bytes.div_ceil(16) {
            let mut frame = simd::SimdFrame {
                dst: [first[2 * half], first[2 * half + 1]],
                src: source(v, half),
                imm: immediates(v.ins)[half],
                mxcsr: v.frame.mxcsr,
                ..simd::SimdFrame::default()
            };
            self.0[half](&mut frame).expect("all exceptions are masked");
            v.frame.mxcsr = frame.mxcsr;
            v.frame.flags = frame.flags.unwrap_or(0).into();
            result[2 * half..][..2].copy_from_slice(&frame.dst);
        }
        match v.bytes == 32 && v.ins.op0_register().is_xmm() {
            // A conversion to smaller elements.
            true => [result[0], result[2], 0, 0],
            false => result,
        }
    }
}

/// The part of the last operand that belongs to lane `half`.
fn source(v: &SoftOperands<'_>, half: usize) -> [u64; 2] {
    let [a, b, c, d] = v.of[v.last];
    match (half, v.ins.memory_size().size(), v.last) {
        // Both lanes are shifted by the same count.
        (0, _, _) | (_, 16, 2) => [a, b],
        // A conversion to larger elements.
        (_, bytes @ 1..=16, _) => [v.get(v.last, bytes / 2, 1), 0],
        _ => [c, d],
    }
}

/// The immediate for each lane.
fn immediates(ins: &Instruction) -> [u8; 2] {
    let used = match ins.mnemonic() {
        Mnemonic::Vblendps => 4,
        Mnemonic::Vmpsadbw => 3,
        Mnemonic::Vblendpd | Mnemonic::Vshufpd => 2,
        _ => 0,
    };
    [ins.immediate8(), ins.immediate8() >> used]
}

/// The legacy SSE instruction with the prefixes that the VEX prefix of `ins` encodes (Intel SDM
/// vol. 2, 2.3.5).
fn legacy(ins: &Instruction, immediate: u8) -> Instruction {
    let code = ins.op_code();
    let prefix: &[u8] = match code.mandatory_prefix() {
        MandatoryPrefix::P66 => &[0x66],
        MandatoryPrefix::PF3 => &[0xf3],
        MandatoryPrefix::PF2 => &[0xf2],
        _ => &[],
    };
    let escape: &[u8] = match code.table() {
        OpCodeTableKind::T0F38 => &[0x0f, 0x38],
        OpCodeTableKind::T0F3A => &[0x0f, 0x3a],
        _ => &[0x0f],
    };
    let rex = 0x40 | (code.w() as u8) << 3;
    let in_memory = ins.op_kinds().any(|kind| kind == OpKind::Memory);
    let modrm = if in_memory { 0 } else { 0xc0 } | (code.group_index().max(0) as u8) << 3;
    let bytes = [
        prefix,
        &[rex],
        escape,
        &[code.op_code() as u8, modrm, immediate],
    ]
    .concat();
    Decoder::new(64, &bytes, DecoderOptions::NONE).decode()
}
