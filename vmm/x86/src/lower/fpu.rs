//! Lowering of x87 instructions.

use iced_x86::Instruction;

use super::{BlockEnd, LoweredInsn};
use crate::exec::{InsnData, fpu};

/// Lowers an x87 instruction, whose encoding is `bytes`.
pub(super) fn lower(ins: &Instruction, bytes: &[u8]) -> Option<LoweredInsn> {
    let extra = InsnData::Fpu(crate::fpu::lower(ins, bytes)?);
    Some(LoweredInsn::decoded_with(fpu::x87, extra, BlockEnd::No))
}
