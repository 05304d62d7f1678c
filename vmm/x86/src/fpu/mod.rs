//! The x87 FPU: all instructions with opcodes D8-DF, EMMS, and the memory images of the x87 and SSE
//! state (Intel SDM vol. 1, chapters 8, 10.5 and 13).
//!
//! All arithmetic uses integers rather than the host's FPU, so results, flags and condition codes
//! are identical on every host. The tests compare them with a real x87.
//!
//! Where the architecture leaves a choice:
//! - FIP, FDP and FOP describe the last non-control instruction, whether or not it signaled. FDP is
//!   preserved by instructions without a memory operand. FCS and FDS are deprecated (CPUID.7.0:EBX
//!   bit 13) and are stored as zero.
//! - Condition codes that the SDM calls undefined are preserved, except that every instruction that
//!   can set C1 also clears it.
//! - For partial remainders, the value of pi in trigonometric functions and operands outside the
//!   domain of a transcendental function, see [`remainder`], [`trig`] and [`explog`].

mod arith;
mod convert;
mod env;
mod exec;
mod explog;
mod forms;
mod image;
mod mmx;
mod number;
mod remainder;
mod significand;
mod stack;
#[cfg(test)]
mod tests;
mod trig;
mod xsave;

use crate::state::X87;
use iced_x86::{Code, Instruction};

pub(crate) use env::{EnvFormat, load_environment, restore, save, store_environment};
pub(crate) use exec::execute;
pub(crate) use image::{FXSAVE_SIZE, FpStateMut, FxsaveFormat, fxrstor, fxsave};
pub(crate) use mmx::{emms, mmx_enter, mmx_read, mmx_write};
pub(crate) use xsave::{AVX_COMPONENT, XSAVE_AVX_SIZE, XSAVE_SIZE, XsaveKind, xrstor, xsave};

/// A memory operand that was read or is to be written, little-endian.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FpuMemOperand {
    /// The bytes, of which the instruction uses the first [`FpuOp::mem_size`].
    pub bytes: [u8; 16],
    /// The offset within its segment, for the last-data pointer.
    pub address: u64,
}

/// The effect of an x87 instruction outside the x87 state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FpuEffect {
    /// Nothing; also when an unmasked exception suppresses a store.
    None,
    /// Write this many bytes of the operand to memory.
    StoreMem(u8),
    /// FNSTSW AX.
    SetAx(u16),
    /// FCOMI and its variants: the bits of RFLAGS in `mask` become those of `value`.
    SetFlags {
        /// The bits that change.
        mask: u64,
        /// The new values of these bits.
        value: u64,
    },
}

/// An instruction, resolved once at decode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FpuOp {
    op: forms::FpuOperation,
    /// The number of the register operand ST(i), if there is one.
    sti: u8,
    /// The size of the memory operand in bytes, or zero.
    pub mem_size: u8,
    /// The memory operand is to be read before [`execute`].
    pub reads_mem: bool,
    /// Whether [`execute`] may produce a result for the memory operand. The caller must handle a
    /// fault of that store, because `execute` has already popped the stack.
    pub writes_mem: bool,
    /// The instruction first raises #MF if [`pending_exception`].
    pub waits: bool,
    /// The eleven bits that identify the instruction in FOP.
    opcode: u16,
}

/// Resolves a decoded x87 instruction. `bytes` is its whole encoding, including prefixes. Returns
/// `None` for non-x87 instructions and for those that save or load state images, which have
/// separate functions (see [`mod@forms`]).
pub(crate) fn lower(instruction: &Instruction, bytes: &[u8]) -> Option<FpuOp> {
    let op = forms::operation(instruction.code())?;
    let opcode = fop(bytes);
    let (mem_size, writes) = op.memory().unwrap_or((0, false));
    Some(FpuOp {
        op,
        sti: operand_register(instruction.code(), opcode),
        mem_size,
        reads_mem: mem_size != 0 && !writes,
        writes_mem: writes,
        waits: op.is_waiting(),
        opcode,
    })
}

/// The ST(i) of a register form. FCOMPP and FUCOMPP name ST(1) by their encoding.
fn operand_register(code: Code, opcode: u16) -> u8 {
    if matches!(code, Code::Fcompp | Code::Fucompp) {
        1
    } else {
        (opcode & 7) as u8
    }
}

/// The opcode as stored in FOP: three bits of the first byte, and the ModRM byte. No prefix is in
/// the range D8-DF, so searching for the first byte is unambiguous.
fn fop(bytes: &[u8]) -> u16 {
    let start = bytes.iter().position(|byte| (0xd8..=0xdf).contains(byte));
    let pair = start.and_then(|at| Some((bytes[at], *bytes.get(at + 1)?)));
    pair.map_or(0, |(first, modrm)| {
        u16::from(first & 7) << 8 | u16::from(modrm)
    })
}

/// Every instruction form that this module implements.
pub fn forms() -> impl Iterator<Item = Code> {
    let images = forms::IMAGE_FORMS
        .into_iter()
        .chain(forms::MORE_IMAGE_FORMS);
    Code::values()
        .filter(|code| forms::operation(*code).is_some())
        .chain(images)
}

/// Whether an unmasked exception is pending. The next waiting x87 instruction (all but the FN
/// forms), FWAIT or MMX instruction reports it as #MF.
pub(crate) fn pending_exception(fpu: &X87) -> bool {
    fpu.status & stack::SUMMARY != 0
}
