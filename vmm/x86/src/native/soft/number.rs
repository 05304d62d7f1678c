//! Soft-float IEEE 754 arithmetic under an MXCSR with all exceptions masked (Intel SDM vol. 1, 4.8,
//! 4.9 and 10.2.3).

use super::ones;

/// Flags of MXCSR.
pub(super) const INVALID: u32 = 1;
const DENORMAL: u32 = 2;
const OVERFLOW: u32 = 8;
const UNDERFLOW: u32 = 0x10;
const INEXACT: u32 = 0x20;
/// Denormals are zeros.
const DAZ: u32 = 0x40;
/// The bit position of the rounding control field, and two of its values.
pub(super) const ROUNDING: u32 = 13;
const DOWN: u32 = 1;
const UP: u32 = 2;
/// Flush to zero.
const FTZ: u32 = 0x8000;

/// An IEEE 754 binary format.
#[derive(Clone, Copy)]
pub(super) struct IeeeFormat {
    pub bytes: usize,
    /// The number of fraction bits.
    pub fraction: usize,
}

pub(super) const HALF: IeeeFormat = IeeeFormat {
    bytes: 2,
    fraction: 10,
};
pub(super) const SINGLE: IeeeFormat = IeeeFormat {
    bytes: 4,
    fraction: 23,
};
pub(super) const DOUBLE: IeeeFormat = IeeeFormat {
    bytes: 8,
    fraction: 52,
};

/// The finite number `digits * 2^exponent`.
#[derive(Clone, Copy)]
pub(super) struct SoftFloat {
    pub negative: bool,
    pub digits: u128,
    pub exponent: i32,
}

impl SoftFloat {
    /// The exponent of the highest set bit.
    fn magnitude(self) -> i32 {
        self.exponent + 127 - self.digits.leading_zeros() as i32
    }

    /// The significand rescaled to `exponent`. Bit 0 is a sticky bit for lost bits.
    fn digits_at(self, exponent: i32) -> u128 {
        let by = exponent.abs_diff(self.exponent);
        if exponent <= self.exponent {
            return self.digits.unbounded_shl(by);
        }
        let kept = self.digits.unbounded_shr(by);
        kept | u128::from(kept.unbounded_shl(by) != self.digits)
    }

    /// Adds two numbers with up to 106 significant bits. The result rounds as the exact sum would.
    pub fn plus(self, other: Self, mxcsr: u32) -> Self {
        let both = [self, other];
        let highest = both
            .iter()
            .filter(|one| one.digits != 0)
            .map(|one| one.magnitude())
            .max();
        let exponent = highest.unwrap_or(0) - 124;
        let signed =
            |one: Self| one.digits_at(exponent) as i128 * if one.negative { -1 } else { 1 };
        let sum = signed(self) + signed(other);
        let negative = match sum {
            0 if self.negative == other.negative => self.negative,
            0 => mxcsr >> ROUNDING & 3 == DOWN,
            _ => sum < 0,
        };
        Self {
            negative,
            digits: sum.unsigned_abs(),
            exponent,
        }
    }

    /// The significand rounded at `exponent`, and whether it is inexact.
    fn rounded_at(self, exponent: i32, mxcsr: u32) -> (u64, bool) {
        let more = self.digits_at(exponent - 2) as u64;
        let (digits, rest) = (more >> 2, more & 3);
        let away = match mxcsr >> ROUNDING & 3 {
            0 => rest + (digits & 1) > 2,
            _ => rest != 0 && self.may_round_away(mxcsr),
        };
        (digits + u64::from(away), rest != 0)
    }

    /// Whether the rounding mode can round this number away from zero.
    fn may_round_away(self, mxcsr: u32) -> bool {
        [0, if self.negative { DOWN } else { UP }].contains(&(mxcsr >> ROUNDING & 3))
    }
}

impl IeeeFormat {
    pub fn sign(self) -> u64 {
        1 << (8 * self.bytes - 1)
    }

    pub fn infinity(self) -> u64 {
        self.sign() - (1 << self.fraction)
    }

    /// The bit that makes a NaN quiet.
    pub fn quiet(self) -> u64 {
        1 << (self.fraction - 1)
    }

    pub fn absolute(self, bits: u64) -> u64 {
        bits & !self.sign()
    }

    /// The exponent of the smallest number above zero.
    fn least(self) -> i32 {
        1 - (self.infinity() >> self.fraction) as i32 / 2 - self.fraction as i32
    }

    /// The first NaN among the operands, quieted. Raises the invalid exception if any is signaling.
    pub fn first_nan(self, operands: &[u64], mxcsr: &mut u32) -> Option<u64> {
        let mut nans = operands
            .iter()
            .filter(|bits| self.absolute(**bits) > self.infinity());
        if nans.clone().any(|bits| bits & self.quiet() == 0) {
            *mxcsr |= INVALID;
        }
        nans.next().map(|bits| bits | self.quiet())
    }

    /// Applies DAZ to a denormal operand, or else raises the denormal exception for it.
    pub fn operand(self, bits: u64, mxcsr: &mut u32) -> u64 {
        if (1..1 << self.fraction).contains(&self.absolute(bits)) {
            if *mxcsr & DAZ != 0 {
                return bits & self.sign();
            }
            *mxcsr |= DENORMAL;
        }
        bits
    }

    pub fn decode(self, bits: u64) -> SoftFloat {
        let biased = (self.absolute(bits) >> self.fraction) as i32;
        SoftFloat {
            negative: bits & self.sign() != 0,
            digits: (bits & ones(self.fraction) | u64::from(biased > 0) << self.fraction).into(),
            exponent: self.least() + (biased - 1).max(0),
        }
    }

    pub fn round(self, number: SoftFloat, mxcsr: &mut u32) -> u64 {
        let sign = u64::from(number.negative) * self.sign();
        if number.digits == 0 {
            return sign;
        }
        // Tininess is detected after rounding with an unbounded exponent.
        let unbounded = number.magnitude() - self.fraction as i32;
        let carry = number.rounded_at(unbounded, *mxcsr).0 >> (self.fraction + 1);
        let is_tiny = unbounded + (carry as i32) < self.least();
        if is_tiny && *mxcsr & FTZ != 0 {
            *mxcsr |= UNDERFLOW | INEXACT;
            return sign;
        }
        let exponent = unbounded.max(self.least());
        let (digits, is_inexact) = number.rounded_at(exponent, *mxcsr);
        if is_inexact {
            *mxcsr |= INEXACT | if is_tiny { UNDERFLOW } else { 0 };
        }
        // The integer bit adds one to the exponent field, and so does a rounding carry.
        let bits = (((exponent - self.least()) as u64) << self.fraction) + digits;
        if bits < self.infinity() {
            return sign | bits;
        }
        *mxcsr |= OVERFLOW | INEXACT;
        sign | (self.infinity() - u64::from(!number.may_round_away(*mxcsr)))
    }
}
