//! FPREM, FPREM1, FSCALE and FXTRACT: exact manipulations of exponent and significand.

use super::convert::from_integer;
use super::number::{
    BIAS, FloatClass, FpuResult, ONE, class, denormal_flag, flag, infinity, negative, pack, round,
    round_any, special_one, special_two, unpack, zero,
};
use crate::state::F80;

/// A remainder and the quotient bits that the condition codes report.
pub(super) struct PartialRemainder {
    pub out: FpuResult,
    /// The reduction is incomplete (C2).
    pub partial: bool,
    /// The three low bits of the quotient.
    pub quotient: u8,
}

impl PartialRemainder {
    fn plain(out: FpuResult) -> Self {
        Self {
            out,
            partial: false,
            quotient: 0,
        }
    }
}

/// FPREM (`nearest` is false: the quotient is truncated) and FPREM1 (`nearest` is true: it is
/// rounded to nearest even). If the exponents differ by D >= 64, one step reduces the difference by
/// (D mod 32) + 32. The SDM allows a range; this is what real CPUs choose.
pub(super) fn remainder(a: F80, b: F80, nearest: bool, control: u16) -> PartialRemainder {
    if let Some(out) = special_two(a, b) {
        return PartialRemainder::plain(out);
    }
    let flags = denormal_flag(a, b);
    match (class(a), class(b)) {
        (FloatClass::Infinity, _) | (_, FloatClass::Zero) => {
            return PartialRemainder::plain(FpuResult::invalid());
        }
        (FloatClass::Zero, _) => return PartialRemainder::plain(FpuResult::exact(a).with(flags)),
        (_, FloatClass::Infinity) => {
            return PartialRemainder::plain(unchanged(a, control).with(flags));
        }
        _ => {}
    }
    let (x, y) = (unpack(a), unpack(b));
    let difference = x.exp - y.exp;
    if difference < -1 || difference == -1 && !nearest {
        return PartialRemainder::plain(unchanged(a, control).with(flags));
    }
    let partial = difference >= 64;
    let steps = if partial {
        (difference & 31) | 32
    } else {
        difference.max(0)
    };
    // With a difference of -1 the divisor is scaled instead, to keep everything an integer.
    let divisor = u128::from(y.sig) << i32::from(difference < 0);
    let dividend = u128::from(x.sig) << steps;
    let exp = if difference < 0 {
        x.exp
    } else {
        y.exp + difference - steps
    };
    let (mut quotient, mut rest) = (dividend / divisor, dividend % divisor);
    let mut neg = x.neg;
    let past_half = rest > divisor - rest || rest == divisor - rest && quotient & 1 != 0;
    if nearest && !partial && past_half {
        rest = divisor - rest;
        quotient += 1;
        neg = !neg;
    }
    let out = if rest == 0 {
        FpuResult::exact(zero(x.neg))
    } else {
        round_any(neg, exp + 64, rest, 64, control)
    };
    let quotient = if partial { 0 } else { quotient as u8 & 7 };
    PartialRemainder {
        out: out.with(flags),
        partial,
        quotient,
    }
}

/// Returns the operand as the result. A tiny operand still signals an unmasked underflow.
fn unchanged(a: F80, control: u16) -> FpuResult {
    let x = unpack(a);
    round(x.neg, x.exp, u128::from(x.sig) << 64, 64, control)
}

/// FSCALE: `a * 2^trunc(b)`.
pub(super) fn scale(a: F80, b: F80, control: u16) -> FpuResult {
    if let Some(out) = special_two(a, b) {
        return out;
    }
    let neg = negative(a);
    let flags = denormal_flag(a, b);
    match (class(a), class(b)) {
        (FloatClass::Zero, FloatClass::Infinity) if !negative(b) => return FpuResult::invalid(),
        (FloatClass::Infinity, FloatClass::Infinity) if negative(b) => return FpuResult::invalid(),
        (_, FloatClass::Infinity) if negative(b) => return FpuResult::exact(zero(neg)).with(flags),
        (_, FloatClass::Infinity) => return FpuResult::exact(infinity(neg)).with(flags),
        (FloatClass::Infinity | FloatClass::Zero, _) => return FpuResult::exact(a).with(flags),
        _ => {}
    }
    let x = unpack(a);
    let power = truncated(b);
    if power == 0 {
        // Nothing is computed, so nothing underflows. Pseudo-denormals are normalized.
        let value = if x.exp == 1 { pack(x.neg, 1, x.sig) } else { a };
        return FpuResult::exact(value).with(flags);
    }
    let exp = x.exp + power;
    round(x.neg, exp, u128::from(x.sig) << 64, 64, control).with(flags)
}

/// The integer part of a scale factor, clamped to a value at which every result overflows or
/// underflows even after exponent wrapping.
fn truncated(b: F80) -> i32 {
    const LIMIT: i32 = 0x1_0000;
    if class(b) == FloatClass::Zero {
        return 0;
    }
    let y = unpack(b);
    let power = y.exp - BIAS;
    let magnitude = match power {
        ..0 => 0,
        0..16 => (y.sig >> (63 - power)) as i32,
        _ => LIMIT,
    };
    if y.neg { -magnitude } else { magnitude }
}

/// FXTRACT: the exponent (which replaces the operand) and the significand (which is pushed). The
/// flags are those of the first.
pub(super) fn extract(a: F80) -> (FpuResult, F80) {
    if let Some(out) = special_one(a) {
        return (out, out.value);
    }
    match class(a) {
        FloatClass::Infinity => (FpuResult::exact(infinity(false)), a),
        FloatClass::Zero => (FpuResult::exact(infinity(true)).with(flag::ZERO_DIVIDE), a),
        _ => {
            let x = unpack(a);
            let exponent = from_integer(i64::from(x.exp - BIAS));
            (
                FpuResult::exact(exponent).with(denormal_flag(a, a)),
                pack(x.neg, i32::from(ONE.sign_exponent), x.sig),
            )
        }
    }
}
