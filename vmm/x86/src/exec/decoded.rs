//! The representation of instructions that have no specialized handler.

use iced_x86::Instruction;

use super::DecodedFn;

/// An instruction that is too rare for a specialized handler. Its handler inspects the decoded
/// operands on every execution.
///
/// Dereferences to the iced-x86 instruction, whose IP is relative to the start of the block.
pub(crate) struct DecodedInsn {
    /// The handler.
    pub func: DecodedFn,
    /// Data precomputed at decode time.
    pub extra: InsnData,
    instruction: Instruction,
}

impl DecodedInsn {
    pub(crate) fn new(func: DecodedFn, extra: InsnData, instruction: Instruction) -> Self {
        Self {
            func,
            extra,
            instruction,
        }
    }
}

impl std::ops::Deref for DecodedInsn {
    type Target = Instruction;

    fn deref(&self) -> &Instruction {
        &self.instruction
    }
}

/// Data that an instruction family precomputes at decode time.
#[derive(Clone, Copy)]
pub(crate) enum InsnData {
    /// Nothing.
    None,
    /// An x87 instruction.
    Fpu(crate::fpu::FpuOp),
    /// An MMX or SSE instruction.
    Simd(crate::simd::SimdPrim, crate::simd::SimdShape),
    /// An x86-64-v3 instruction that the host CPU executes natively.
    Native(crate::native::NativeInsn),
}
