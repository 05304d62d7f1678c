//! Offsets of the `Cpu` fields that JIT code accesses, relative to RDI. RDI points [`BIAS`] bytes
//! into the struct, so that all frequently used fields are reachable with an 8-bit displacement.

use std::mem::offset_of;

use super::{JitState, JumpCache};
use crate::cpu::{Cpu, SystemRegisters, seg, slot as slots};
use crate::state::{Msrs, SegmentRegister};

/// The distance from the start of the `Cpu` struct to the address in RDI.
pub(super) const BIAS: i32 = 128;
/// The encoding of RDI.
pub(super) const CPU: u8 = 7;

const fn field(offset: usize) -> i32 {
    offset as i32 - BIAS
}

/// The offset of a field that must be reachable with an 8-bit displacement.
const fn near(offset: usize) -> i8 {
    let offset = field(offset);
    assert!(offset >= i8::MIN as i32 && offset <= i8::MAX as i32);
    offset as i8
}

const fn slot(index: usize) -> i8 {
    near(offset_of!(Cpu, regs) + index * 8)
}

/// A register or slot by its byte offset in `Cpu::regs`.
pub(super) const fn register(offset: u8) -> i8 {
    (offset_of!(Cpu, regs) as i32 + offset as i32 - BIAS) as i8
}

const _: () = assert!(offset_of!(Cpu, regs) == 0);

/// See [`JitState::page_end`].
pub(super) const PAGE_END: i8 = near(offset_of!(Cpu, jit_state) + offset_of!(JitState, page_end));
/// See [`JitState::flags`].
pub(super) const FLAGS: i8 = near(offset_of!(Cpu, jit_state) + offset_of!(JitState, flags));
/// See [`JitState::usable`].
pub(super) const USABLE: i8 = near(offset_of!(Cpu, jit_state) + offset_of!(JitState, usable));
/// The operand of the last shift by a constant.
pub(super) const SHIFTED: i8 = near(offset_of!(Cpu, shift_operand));
/// The remaining instruction budget.
pub(super) const BUDGET: i8 = near(offset_of!(Cpu, budget));
/// The return cache.
pub(super) const RETURN_CACHE: i32 =
    field(offset_of!(Cpu, jump_cache) + offset_of!(JumpCache, returns));
/// The indirect jump cache.
pub(super) const JUMP_TARGETS: i32 =
    field(offset_of!(Cpu, jump_cache) + offset_of!(JumpCache, targets));
/// The pointer to the coverage counters.
pub(super) const COVERED: i32 = field(offset_of!(Cpu, coverage_counters));
/// RFLAGS without the arithmetic flags.
pub(super) const RFLAGS: i32 = field(offset_of!(Cpu, rflags));
/// Whether the CPU model is x86-64-v3.
pub(super) const V3: i32 = field(offset_of!(Cpu, v3));
/// MXCSR.
pub(super) const MXCSR: i32 = field(offset_of!(Cpu, mxcsr));
/// The base of GS that SWAPGS swaps.
pub(super) const GS_BASE: i32 = segment(seg::GS) + offset_of!(SegmentRegister, base) as i32;
/// IA32_KERNEL_GS_BASE.
pub(super) const KERNEL_GS_BASE: i32 = field(
    offset_of!(Cpu, system) + offset_of!(SystemRegisters, msrs) + offset_of!(Msrs, kernel_gs_base),
);
/// The base of GS that is added to addresses.
pub(super) const GS: i8 = slot(slots::SEGMENTS + seg::GS);

const fn segment(index: usize) -> i32 {
    let first = field(offset_of!(Cpu, system) + offset_of!(SystemRegisters, segments));
    first + (index * size_of::<SegmentRegister>()) as i32
}

/// The selector of a segment register.
pub(super) const fn selector(index: usize) -> i32 {
    segment(index) + offset_of!(SegmentRegister, selector) as i32
}

/// An XMM register.
pub(super) const fn xmm(index: u8) -> i32 {
    field(offset_of!(Cpu, xmm)) + index as i32 * 16
}
/// The upper half of a YMM register.
pub(super) const fn ymm_high(index: u8) -> i32 {
    field(offset_of!(Cpu, ymm_high)) + index as i32 * 16
}
