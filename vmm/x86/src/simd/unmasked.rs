//! The MXCSR exception flags of SSE arithmetic when overflow or underflow is unmasked.
//!
//! The host always executes with all exceptions masked. That raises the same flags, with two
//! differences (Intel SDM vol. 1, 4.9.1.4 to 4.9.1.6). An unmasked underflow is raised by every
//! tiny result, and a masked one only by inexact tiny results. And with an unmasked overflow or
//! underflow, the inexact flag refers to the result with an unbounded exponent.

use super::Quads;
use super::convert::Cvtsd2ss;
use super::float::{Addsd, Addss, Divsd, Divss, Mulsd, Mulss, Subsd, Subss};
use super::host::{DAZ, FLAGS, FloatOp, OE, PE, UE};

/// The arithmetic of one lane, as far as it affects the overflow and underflow flags.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LaneArithmetic {
    /// Neither overflow nor underflow is possible.
    Bounded,
    /// `dst + src`.
    Add,
    /// `dst - src`.
    Sub,
    /// `dst * src`.
    Mul,
    /// `dst / src`.
    Div,
    /// `src` from binary64 to binary32.
    Narrow,
    /// `dst - src` in even lanes, `dst + src` in odd lanes.
    SubAdd,
}

/// The arithmetic of an operation, the width of its operands' lanes and how many of them it uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FloatKind {
    arithmetic: LaneArithmetic,
    wide: bool,
    lanes: usize,
}

impl FloatKind {
    /// Neither overflow nor underflow is possible.
    pub(super) const BOUNDED: Self = Self {
        arithmetic: LaneArithmetic::Bounded,
        wide: false,
        lanes: 0,
    };

    /// Four lanes of binary32.
    pub(super) const fn ps(arithmetic: LaneArithmetic) -> Self {
        Self {
            arithmetic,
            wide: false,
            lanes: 4,
        }
    }

    /// Two lanes of binary64.
    pub(super) const fn pd(arithmetic: LaneArithmetic) -> Self {
        Self {
            arithmetic,
            wide: true,
            lanes: 2,
        }
    }

    /// One lane of binary32.
    pub(super) const fn ss(arithmetic: LaneArithmetic) -> Self {
        Self {
            arithmetic,
            wide: false,
            lanes: 1,
        }
    }

    /// One lane of binary64.
    pub(super) const fn sd(arithmetic: LaneArithmetic) -> Self {
        Self {
            arithmetic,
            wide: true,
            lanes: 1,
        }
    }
}

/// The flags that an operation raises with the exceptions `unmasked` unmasked. `control` holds the
/// other MXCSR controls, with all exceptions masked. Returns `None` if unmasking cannot change the
/// flags.
pub(super) fn flags(
    kind: FloatKind,
    dst: Quads,
    src: Quads,
    control: u32,
    unmasked: u32,
) -> Option<u32> {
    if kind.arithmetic == LaneArithmetic::Bounded {
        return None;
    }
    let all = (0..kind.lanes).map(|lane| {
        let (arithmetic, a, b) = scalar(kind, dst, src, lane);
        lane_flags(arithmetic, kind.wide, a, b, control, unmasked)
    });
    Some(all.fold(0, |union, one| union | one))
}

/// One lane of a value, as its bits.
fn lane(value: Quads, wide: bool, index: usize) -> u64 {
    if wide {
        value[index & 1]
    } else {
        u64::from((value[(index / 2) & 1] >> (index % 2 * 32)) as u32)
    }
}

/// The scalar operation that makes one lane of the result, with its operands.
fn scalar(kind: FloatKind, dst: Quads, src: Quads, index: usize) -> (LaneArithmetic, u64, u64) {
    let vertical = |arithmetic| {
        (
            arithmetic,
            lane(dst, kind.wide, index),
            lane(src, kind.wide, index),
        )
    };
    match kind.arithmetic {
        LaneArithmetic::SubAdd if index.is_multiple_of(2) => vertical(LaneArithmetic::Sub),
        LaneArithmetic::SubAdd => vertical(LaneArithmetic::Add),
        other => vertical(other),
    }
}

/// The flags of one scalar operation.
fn lane_flags(
    arithmetic: LaneArithmetic,
    wide: bool,
    a: u64,
    b: u64,
    control: u32,
    unmasked: u32,
) -> u32 {
    let execute = match (arithmetic, wide) {
        (LaneArithmetic::Add, false) => Addss::under_guest,
        (LaneArithmetic::Add, true) => Addsd::under_guest,
        (LaneArithmetic::Sub, false) => Subss::under_guest,
        (LaneArithmetic::Sub, true) => Subsd::under_guest,
        (LaneArithmetic::Mul, false) => Mulss::under_guest,
        (LaneArithmetic::Mul, true) => Mulsd::under_guest,
        (LaneArithmetic::Div, false) => Divss::under_guest,
        (LaneArithmetic::Div, true) => Divsd::under_guest,
        _ => Cvtsd2ss::under_guest,
    };
    let (result, csr) = execute([a, 0], [b, 0], control);
    let mut raised = csr & FLAGS;
    let wide_result = wide && arithmetic != LaneArithmetic::Narrow;
    let tiny = raised & UE != 0 || is_denormal(lane(result, wide_result, 0), wide_result);
    if unmasked & OE & raised != 0 || (unmasked & UE != 0 && tiny) {
        raised |= if tiny { UE } else { 0 };
        raised &= !PE;
        if !exact(arithmetic, wide, a, b, control & DAZ != 0) {
            raised |= PE;
        }
    }
    raised
}

/// Whether a float is denormal; zero is not.
fn is_denormal(bits: u64, wide: bool) -> bool {
    let fraction_bits = if wide { 52 } else { 23 };
    let magnitude = bits & !(1 << if wide { 63 } else { 31 });
    magnitude != 0 && magnitude >> fraction_bits == 0
}

/// A finite float as its sign, significand and the exponent of the significand's unit.
fn unpack(bits: u64, wide: bool, daz: bool) -> (bool, u64, i32) {
    let (fraction_bits, exponent_bits) = if wide { (52, 11) } else { (23, 8) };
    let fraction = bits & ((1 << fraction_bits) - 1);
    let exponent = (bits >> fraction_bits & ((1 << exponent_bits) - 1)) as i32;
    let negative = bits >> (fraction_bits + exponent_bits) & 1 != 0;
    match exponent {
        0 if daz => (negative, 0, 1),
        0 => (negative, fraction, 1),
        _ => (negative, fraction | 1 << fraction_bits, exponent),
    }
}

/// Whether the result of an operation on finite operands, rounded to the destination's precision with
/// an unbounded exponent, is exact.
fn exact(arithmetic: LaneArithmetic, wide: bool, a: u64, b: u64, daz: bool) -> bool {
    let precision = if wide && arithmetic != LaneArithmetic::Narrow {
        53
    } else {
        24
    };
    let (a_negative, a, a_exponent) = unpack(a, wide, daz);
    let (b_negative, b, b_exponent) = unpack(b, wide, daz);
    match arithmetic {
        LaneArithmetic::Mul => significant_bits(u128::from(a) * u128::from(b)) <= precision,
        LaneArithmetic::Narrow => significant_bits(u128::from(b)) <= precision,
        LaneArithmetic::Div if b != 0 => a.is_multiple_of(b >> b.trailing_zeros()),
        LaneArithmetic::Div => true,
        _ if a == 0 || b == 0 => true,
        _ => {
            let subtract = (a_negative != b_negative) != (arithmetic == LaneArithmetic::Sub);
            let (high, low) = if a_exponent >= b_exponent {
                (a, b)
            } else {
                (b, a)
            };
            let distance = a_exponent.abs_diff(b_exponent);
            if distance > 64 {
                return false;
            }
            let high = u128::from(high) << distance;
            let low = u128::from(low);
            let sum = if subtract {
                high.abs_diff(low)
            } else {
                high + low
            };
            significant_bits(sum) <= precision
        }
    }
}

/// How many bits lie between the highest and the lowest one that is set, inclusive.
fn significant_bits(value: u128) -> u32 {
    if value == 0 {
        0
    } else {
        128 - value.leading_zeros() - value.trailing_zeros()
    }
}
