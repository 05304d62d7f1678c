//! SSE floating-point arithmetic and rounding.

use super::host::{FloatOp, apply, float, float_op};
use super::shuffles::{doubles, from_doubles};
use super::unmasked::{FloatKind, LaneArithmetic};
use super::{SimdFault, SimdFrame, SimdPrim};
use iced_x86::Code;

/// Declares the arithmetic operations, and a function that maps instruction forms to them.
macro_rules! arithmetic {
    ($($name:ident $op:literal $kind:expr => $code:ident;)+) => {
        $(float_op!($name $op $kind);)+

        /// The primitive of an arithmetic instruction.
        fn arithmetic(code: Code) -> Option<SimdPrim> {
            Some(match code {
                $(Code::$code => float::<$name>,)+
                _ => return None,
            })
        }
    };
}

arithmetic! {
    Addps "addps" FloatKind::ps(LaneArithmetic::Add) => Addps_xmm_xmmm128;
    Addpd "addpd" FloatKind::pd(LaneArithmetic::Add) => Addpd_xmm_xmmm128;
    Addss "addss" FloatKind::ss(LaneArithmetic::Add) => Addss_xmm_xmmm32;
    Addsd "addsd" FloatKind::sd(LaneArithmetic::Add) => Addsd_xmm_xmmm64;
    Subps "subps" FloatKind::ps(LaneArithmetic::Sub) => Subps_xmm_xmmm128;
    Subpd "subpd" FloatKind::pd(LaneArithmetic::Sub) => Subpd_xmm_xmmm128;
    Subss "subss" FloatKind::ss(LaneArithmetic::Sub) => Subss_xmm_xmmm32;
    Subsd "subsd" FloatKind::sd(LaneArithmetic::Sub) => Subsd_xmm_xmmm64;
    Mulps "mulps" FloatKind::ps(LaneArithmetic::Mul) => Mulps_xmm_xmmm128;
    Mulpd "mulpd" FloatKind::pd(LaneArithmetic::Mul) => Mulpd_xmm_xmmm128;
    Mulss "mulss" FloatKind::ss(LaneArithmetic::Mul) => Mulss_xmm_xmmm32;
    Mulsd "mulsd" FloatKind::sd(LaneArithmetic::Mul) => Mulsd_xmm_xmmm64;
    Divps "divps" FloatKind::ps(LaneArithmetic::Div) => Divps_xmm_xmmm128;
    Divpd "divpd" FloatKind::pd(LaneArithmetic::Div) => Divpd_xmm_xmmm128;
    Divss "divss" FloatKind::ss(LaneArithmetic::Div) => Divss_xmm_xmmm32;
    Divsd "divsd" FloatKind::sd(LaneArithmetic::Div) => Divsd_xmm_xmmm64;
    Sqrtps "sqrtps" FloatKind::BOUNDED => Sqrtps_xmm_xmmm128;
    Sqrtpd "sqrtpd" FloatKind::BOUNDED => Sqrtpd_xmm_xmmm128;
    Sqrtss "sqrtss" FloatKind::BOUNDED => Sqrtss_xmm_xmmm32;
    Sqrtsd "sqrtsd" FloatKind::BOUNDED => Sqrtsd_xmm_xmmm64;
    Minps "minps" FloatKind::BOUNDED => Minps_xmm_xmmm128;
    Minpd "minpd" FloatKind::BOUNDED => Minpd_xmm_xmmm128;
    Minss "minss" FloatKind::BOUNDED => Minss_xmm_xmmm32;
    Minsd "minsd" FloatKind::BOUNDED => Minsd_xmm_xmmm64;
    Maxps "maxps" FloatKind::BOUNDED => Maxps_xmm_xmmm128;
    Maxpd "maxpd" FloatKind::BOUNDED => Maxpd_xmm_xmmm128;
    Maxss "maxss" FloatKind::BOUNDED => Maxss_xmm_xmmm32;
    Maxsd "maxsd" FloatKind::BOUNDED => Maxsd_xmm_xmmm64;
    Addsubps "addsubps" FloatKind::ps(LaneArithmetic::SubAdd) => Addsubps_xmm_xmmm128;
    Addsubpd "addsubpd" FloatKind::pd(LaneArithmetic::SubAdd) => Addsubpd_xmm_xmmm128;
}

float_op!(Roundps<I> "roundps" FloatKind::BOUNDED);
float_op!(Roundpd<I> "roundpd" FloatKind::BOUNDED);
float_op!(Roundss<I> "roundss" FloatKind::BOUNDED);
float_op!(Roundsd<I> "roundsd" FloatKind::BOUNDED);

/// The instance of a generic operation for a ROUND immediate: bits 0-1 the mode, bit 2 to use
/// MXCSR's mode instead, bit 3 to suppress the inexact exception. Other bits are ignored.
macro_rules! rounding {
    ($op:ident, $imm:expr) => {
        match $imm & 15 {
            0 => float::<$op<0>>,
            1 => float::<$op<1>>,
            2 => float::<$op<2>>,
            3 => float::<$op<3>>,
            4..8 => float::<$op<4>>,
            8 => float::<$op<8>>,
            9 => float::<$op<9>>,
            10 => float::<$op<10>>,
            11 => float::<$op<11>>,
            _ => float::<$op<12>>,
        }
    };
}

/// The primitive of a float arithmetic instruction.
pub(super) fn prim(code: Code, imm: u8) -> Option<SimdPrim> {
    Some(match code {
        Code::Roundps_xmm_xmmm128_imm8 => rounding!(Roundps, imm),
        Code::Roundpd_xmm_xmmm128_imm8 => rounding!(Roundpd, imm),
        Code::Roundss_xmm_xmmm32_imm8 => rounding!(Roundss, imm),
        Code::Roundsd_xmm_xmmm64_imm8 => rounding!(Roundsd, imm),
        Code::Haddps_xmm_xmmm128 => horizontal_ps::<Addps>,
        Code::Hsubps_xmm_xmmm128 => horizontal_ps::<Subps>,
        Code::Haddpd_xmm_xmmm128 => horizontal_pd::<Addpd>,
        Code::Hsubpd_xmm_xmmm128 => horizontal_pd::<Subpd>,
        _ => return arithmetic(code),
    })
}

/// HADDPS and HSUBPS, with the even lanes as the first operands. The order decides which of two
/// NaNs is returned. The architecture leaves it unspecified, so the host's horizontal instruction
/// is not used.
fn horizontal_ps<O: FloatOp>(f: &mut SimdFrame) -> Result<(), SimdFault> {
    let (dst, src) = (doubles(f.dst), doubles(f.src));
    let lanes = |odd: usize| from_doubles([dst[odd], dst[2 + odd], src[odd], src[2 + odd]]);
    f.dst = apply::<O>(lanes(0), lanes(1), &mut f.mxcsr)?;
    Ok(())
}

/// HADDPD and HSUBPD, as [`horizontal_ps`].
fn horizontal_pd<O: FloatOp>(f: &mut SimdFrame) -> Result<(), SimdFault> {
    f.dst = apply::<O>([f.dst[0], f.src[0]], [f.dst[1], f.src[1]], &mut f.mxcsr)?;
    Ok(())
}
