//! Execution of SSE operations on the host's SIMD unit through inline assembly, under the guest's
//! MXCSR.
//!
//! The host is at least x86-64-v2. `asm!` needs no target feature for the instructions that it
//! contains.

use super::unmasked::{self, FloatKind};
use super::{Quads, SimdFault, SimdFrame};
use core::arch::asm;
use core::arch::x86_64::__m128i;

/// The exception flags of MXCSR: IE, DE, ZE, OE, UE, PE.
pub(super) const FLAGS: u32 = 0x3f;
/// The flags of exceptions that are detected before computation: IE, DE, ZE.
pub(super) const EARLY: u32 = 7;
/// Overflow.
pub(super) const OE: u32 = 8;
/// Underflow.
pub(super) const UE: u32 = 0x10;
/// Inexact result.
pub(super) const PE: u32 = 0x20;
/// Denormals are zeros.
pub(super) const DAZ: u32 = 0x40;
/// The exception masks, in the order of the flags and seven bits above them.
pub(super) const MASKS: u32 = 0x1f80;

/// Converts a value to the type of an XMM register operand.
#[inline(always)]
pub(super) fn vector(value: Quads) -> __m128i {
    // SAFETY: both types are 16 bytes of plain data.
    unsafe { core::mem::transmute(value) }
}

/// The inverse of [`vector`].
#[inline(always)]
pub(super) fn quads(value: __m128i) -> Quads {
    // SAFETY: both types are 16 bytes of plain data.
    unsafe { core::mem::transmute(value) }
}

/// An operation that neither reads nor writes MXCSR.
pub(super) trait IntOp {
    /// Executes the instruction.
    fn run(dst: Quads, src: Quads) -> Quads;
}

/// Declares host instructions that ignore MXCSR, the guest forms that each one implements, and a
/// function `native_prim` that looks them up.
macro_rules! int_ops {
    ($($name:ident $op:literal { $($code:ident: $form:ident),+ $(,)? })+) => {
        $(
            struct $name;
            impl $crate::simd::host::IntOp for $name {
                #[inline(always)]
                fn run(dst: $crate::simd::Quads, src: $crate::simd::Quads) -> $crate::simd::Quads {
                    let mut d = $crate::simd::host::vector(dst);
                    // SAFETY: a register-to-register instruction without side effects, which every
                    // x86-64-v2 host has.
                    unsafe {
                        core::arch::asm!(
                            concat!($op, " {d}, {s}"),
                            d = inout(xmm_reg) d,
                            s = in(xmm_reg) $crate::simd::host::vector(src),
                            options(pure, nomem, nostack, preserves_flags),
                        );
                    }
                    $crate::simd::host::quads(d)
                }
            }
        )+

        /// The primitive of an instruction form that is one host instruction.
        fn native_prim(code: iced_x86::Code) -> Option<$crate::simd::SimdPrim> {
            Some(match code {
                $($(iced_x86::Code::$code => $form::<$name>,)+)+
                _ => return None,
            })
        }
    };
}
pub(super) use int_ops;

/// `dst = op(dst, src)`. It serves MM forms too if the low quadword of the result depends only on the
/// low quadwords of the operands.
pub(super) fn plain<O: IntOp>(f: &mut SimdFrame) -> Result<(), SimdFault> {
    f.dst = O::run(f.dst, f.src);
    Ok(())
}

/// For MM forms of operations that put a result made from `dst` below one made from `src` (packs and
/// horizontal operations): the low half of the XMM form on both operands concatenated.
pub(super) fn concatenated<O: IntOp>(f: &mut SimdFrame) -> Result<(), SimdFault> {
    let both = [f.dst[0], f.src[0]];
    f.dst = [O::run(both, both)[0], 0];
    Ok(())
}

/// An operation that uses MXCSR.
pub(super) trait FloatOp {
    /// The kind of arithmetic, which determines the flags if an exception is unmasked.
    const KIND: FloatKind;
    /// Executes under the host's MXCSR; the second result is MXCSR after it.
    fn under_host(dst: Quads, src: Quads) -> (Quads, u32);
    /// Executes under `mxcsr`, all of whose exceptions must be masked; the second result is MXCSR
    /// after it. The host's MXCSR is restored.
    fn under_guest(dst: Quads, src: Quads, mxcsr: u32) -> (Quads, u32);
}

/// One host instruction, then STMXCSR to `$csr`.
macro_rules! under_host {
    ($csr:ident, $op:expr, $($operand:tt)*) => {
        core::arch::asm!(
            $op,
            "stmxcsr [{csr}]",
            $($operand)*,
            csr = in(reg) core::ptr::from_mut(&mut $csr),
            options(nostack),
        )
    };
}
pub(super) use under_host;

/// One host instruction under the MXCSR in `$csr`, which receives MXCSR after it.
macro_rules! under_guest {
    ($csr:ident, $op:expr, $($operand:tt)*) => {
        let mut host = 0_u32;
        core::arch::asm!(
            "stmxcsr [{host}]",
            "ldmxcsr [{csr}]",
            $op,
            "stmxcsr [{csr}]",
            "ldmxcsr [{host}]",
            $($operand)*,
            host = in(reg) core::ptr::from_mut(&mut host),
            csr = in(reg) core::ptr::from_mut(&mut $csr),
            options(nostack),
        )
    };
}
pub(super) use under_guest;

/// Declares float operations from one XMM register to another. With `<I>`, the operation is generic
/// in its immediate.
macro_rules! float_op {
    ($name:ident $op:literal $kind:expr) => {
        float_op!(@ $name [] $kind, concat!($op, " {d}, {s}"), []);
    };
    ($name:ident<I> $op:literal $kind:expr) => {
        float_op!(@ $name [I] $kind, concat!($op, " {d}, {s}, {i}"), [, i = const I]);
    };
    (@ $name:ident [$($i:ident)?] $kind:expr, $op:expr, [$($extra:tt)*]) => {
        pub(super) struct $name$(<const $i: u8>)?;
        impl$(<const $i: u8>)? $crate::simd::host::FloatOp for $name$(<$i>)? {
            const KIND: $crate::simd::unmasked::FloatKind = $kind;
            #[inline(always)]
            fn under_host(dst: $crate::simd::Quads, src: $crate::simd::Quads) -> ($crate::simd::Quads, u32) {
                let mut d = $crate::simd::host::vector(dst);
                let mut csr = 0_u32;
                // SAFETY: the instruction works on registers, STMXCSR writes a local; every
                // x86-64-v2 host has both. MXCSR's control bits do not change.
                unsafe {
                    $crate::simd::host::under_host!(
                        csr, $op, d = inout(xmm_reg) d,
                        s = in(xmm_reg) $crate::simd::host::vector(src) $($extra)*
                    );
                }
                ($crate::simd::host::quads(d), csr)
            }
            #[inline(always)]
            fn under_guest(
                dst: $crate::simd::Quads,
                src: $crate::simd::Quads,
                mut csr: u32,
            ) -> ($crate::simd::Quads, u32) {
                let mut d = $crate::simd::host::vector(dst);
                // SAFETY: as above; all exceptions are masked in `csr`, which has no reserved bit
                // set, and the host's MXCSR is restored.
                unsafe {
                    $crate::simd::host::under_guest!(
                        csr, $op, d = inout(xmm_reg) d,
                        s = in(xmm_reg) $crate::simd::host::vector(src) $($extra)*
                    );
                }
                ($crate::simd::host::quads(d), csr)
            }
        }
    };
}
pub(super) use float_op;

/// Executes a floating-point operation under the guest's MXCSR, and adds the raised flags to it.
///
/// Most guests use the host's control bits and soon have all the flags set that their operations
/// raise. So this first executes under the host's MXCSR and then checks whether that was
/// equivalent.
///
/// # Errors
/// [`SimdFault::FloatingPoint`] if the operation raises an exception that `mxcsr` does not mask.
#[inline(always)]
pub(super) fn apply<O: FloatOp>(
    dst: Quads,
    src: Quads,
    mxcsr: &mut u32,
) -> Result<Quads, SimdFault> {
    let (result, after) = O::under_host(dst, src);
    if (after ^ *mxcsr) & !(*mxcsr & FLAGS) == 0 {
        // The control bits match, and every flag set on the host, new or old, is already set in the
        // guest's MXCSR.
        return Ok(result);
    }
    apply_again::<O>(dst, src, mxcsr, after)
}

/// The slow path of [`apply`], for when the host's MXCSR (`host`) was not equivalent to the
/// guest's.
#[cold]
#[inline(never)]
fn apply_again<O: FloatOp>(
    dst: Quads,
    src: Quads,
    mxcsr: &mut u32,
    host: u32,
) -> Result<Quads, SimdFault> {
    if (host ^ *mxcsr) & !FLAGS != 0 {
        return apply_under_guest::<O>(dst, src, mxcsr);
    }
    let clean = host & !FLAGS;
    // SAFETY: only exception flags change, which no Rust code relies on.
    unsafe {
        asm!("ldmxcsr [{}]", in(reg) core::ptr::from_ref(&clean), options(nostack));
    }
    let (result, after) = O::under_host(dst, src);
    *mxcsr |= after & FLAGS;
    Ok(result)
}

/// [`apply`] with control bits that differ from the host's.
///
/// Unmasked exceptions follow the two phases of SDM vol. 1, 11.5.2: an unmasked pre-computation
/// exception suppresses the post-computation ones.
fn apply_under_guest<O: FloatOp>(
    dst: Quads,
    src: Quads,
    mxcsr: &mut u32,
) -> Result<Quads, SimdFault> {
    let unmasked = !(*mxcsr >> 7) & FLAGS;
    // Flushing to zero belongs to the masked response to an underflow (SDM vol. 1, 10.2.3.3). It
    // need not be cleared if that is unmasked: a tiny result raises the exception either way.
    let control = (*mxcsr & super::MXCSR_MASK & !FLAGS) | MASKS;
    let (result, csr) = O::under_guest(dst, src, control);
    let mut raised = csr & FLAGS;
    if raised & unmasked & EARLY != 0 {
        *mxcsr |= raised & EARLY;
        return Err(SimdFault::FloatingPoint);
    }
    if unmasked & (OE | UE) != 0
        && let Some(exact) = unmasked::flags(O::KIND, dst, src, control, unmasked)
    {
        raised = exact;
    }
    *mxcsr |= raised;
    if raised & unmasked == 0 {
        Ok(result)
    } else {
        Err(SimdFault::FloatingPoint)
    }
}

/// The primitive of a float operation from XMM to XMM.
pub(super) fn float<O: FloatOp>(f: &mut SimdFrame) -> Result<(), SimdFault> {
    f.dst = apply::<O>(f.dst, f.src, &mut f.mxcsr)?;
    Ok(())
}
