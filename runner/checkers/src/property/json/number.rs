//! JSON numbers that compare by exact value.
//!
//! RFC 8259 §6 limits neither the size nor the precision of a number. Comparing doubles would
//! confuse 10^23 + 1 with 10^23 + 2, and comparing text would distinguish `1` from `1.0`. A number
//! is therefore stored in a canonical form: decimal digits and a power of ten.

/// A decimal number: digits without leading or trailing zeros, times a power of ten.
///
/// Equality is equality of values. The derived order is total, but is not the numeric order.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ExactNumber {
    negative: bool,
    digits: SignificantDigits,
    /// The power of ten; 0 for zero.
    exponent: i64,
}

/// Nearly all numbers in histories are small, and need no allocation.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum SignificantDigits {
    Small(u64),
    /// Only digits that do not fit `Small`.
    Large(Box<str>),
}

/// Maximum number of digits to print before switching to exponent notation.
const MAX_PLAIN_DIGITS: i64 = 40;

impl ExactNumber {
    /// Parses `text`, which must already be a valid JSON number.
    ///
    /// # Errors
    /// Fails if the exponent overflows 64 bits, since such numbers could not be compared exactly.
    pub fn parse(text: &str) -> Result<Self, String> {
        if let Ok(mut digits @ 1..) = text.parse::<u64>() {
            let mut exponent = 0;
            while digits % 10 == 0 {
                (digits, exponent) = (digits / 10, exponent + 1);
            }
            return Ok(Self {
                negative: false,
                digits: SignificantDigits::Small(digits),
                exponent,
            });
        }
        let (negative, text) = match text.strip_prefix('-') {
            Some(rest) => (true, rest),
            None => (false, text),
        };
        let (mantissa, power) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let joined = format!("{whole}{fraction}");
        let digits = joined.trim_start_matches('0').trim_end_matches('0');
        if digits.is_empty() {
            return Ok(Self::zero());
        }
        let trailing = joined.len() - joined.trim_end_matches('0').len();
        let exponent = power
            .parse::<i64>()
            .ok()
            .and_then(|power| power.checked_sub(fraction.len() as i64))
            .and_then(|power| power.checked_add(trailing as i64))
            .ok_or("the exponent of a number is too large")?;
        Ok(Self {
            negative,
            digits: digits.parse().map_or_else(
                |_| SignificantDigits::Large(digits.into()),
                SignificantDigits::Small,
            ),
            exponent,
        })
    }

    const fn zero() -> Self {
        Self {
            negative: false,
            digits: SignificantDigits::Small(0),
            exponent: 0,
        }
    }

    pub(super) fn as_integer(&self) -> Option<i128> {
        let SignificantDigits::Small(digits) = self.digits else {
            return None;
        };
        let scale = 10_u64.checked_pow(self.exponent.try_into().ok()?)?;
        let magnitude = i128::from(digits.checked_mul(scale)?);
        Some(if self.negative { -magnitude } else { magnitude })
    }

    /// The memory used by the digits, in bytes.
    #[must_use]
    pub const fn heap_size(&self) -> usize {
        match &self.digits {
            SignificantDigits::Small(_) => 0,
            SignificantDigits::Large(digits) => digits.len(),
        }
    }
}

impl std::fmt::Display for ExactNumber {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let digits = match &self.digits {
            SignificantDigits::Small(digits) => digits.to_string(),
            SignificantDigits::Large(digits) => digits.to_string(),
        };
        if self.negative {
            f.write_str("-")?;
        }
        let count = digits.len() as i64;
        // The position of the decimal point, counted from the first digit.
        let point = self.exponent.saturating_add(count);
        if self.exponent >= 0 && point <= MAX_PLAIN_DIGITS.max(count) {
            let zeros = "0".repeat(self.exponent as usize);
            write!(f, "{digits}{zeros}")
        } else if self.exponent < 0 && point > 0 {
            let (whole, fraction) = digits.split_at(point as usize);
            write!(f, "{whole}.{fraction}")
        } else if self.exponent < 0 && point > -MAX_PLAIN_DIGITS {
            let zeros = "0".repeat(point.unsigned_abs() as usize);
            write!(f, "0.{zeros}{digits}")
        } else {
            let (first, rest) = digits.split_at(1);
            let dot = if rest.is_empty() { "" } else { "." };
            write!(f, "{first}{dot}{rest}e{}", point.saturating_sub(1))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn number(text: &str) -> ExactNumber {
        ExactNumber::parse(text).expect("a valid number")
    }

    #[test]
    fn equal_values_compare_equal() {
        for same in [
            ["1", "1.0", "1e0", "10e-1", "0.1E+1"].as_slice(),
            &["100", "1e2", "1.00e2", "1000E-1"],
            &["0", "-0", "0.0", "-0e99999999999999999999", "0e-5"],
            &["-2.50", "-25e-1", "-0.25e1"],
            &["1e23", "100000000000000000000000"],
            &["1e999999999", "10e999999998", "0.1e1000000000"],
        ] {
            for text in same {
                assert_eq!(number(text), number(same[0]), "{text} and {}", same[0]);
                assert_eq!(number(text).to_string(), number(same[0]).to_string());
            }
        }
    }

    #[test]
    fn values_that_round_to_one_double_differ() {
        for (a, b) in [
            ("100000000000000000000001", "100000000000000000000002"),
            ("18446744073709551616", "18446744073709551617"),
            ("9007199254740993.0", "9007199254740992.0"),
            ("0.1", "0.1000000000000000000000000001"),
            ("1e999999999", "1e999999998"),
            ("1e-999999999", "0"),
            ("1", "-1"),
        ] {
            assert_ne!(number(a), number(b));
        }
    }

    #[test]
    fn numbers_are_shown_as_people_write_them_and_read_back() {
        for (text, shown) in [
            ("-0.0", "0"),
            ("1.50", "1.5"),
            ("1e2", "100"),
            ("1e39", "1000000000000000000000000000000000000000"),
            ("1e999999999", "1e999999999"),
            ("12e999999999", "1.2e1000000000"),
            ("0.00012", "0.00012"),
            ("12e-100", "1.2e-99"),
            ("-18446744073709551617", "-18446744073709551617"),
        ] {
            assert_eq!(number(text).to_string(), shown);
            assert_eq!(number(shown), number(text));
        }
    }

    #[test]
    fn an_exponent_without_bounds_is_refused() {
        for text in ["1e99999999999999999999", "1e-99999999999999999999"] {
            assert!(ExactNumber::parse(text).is_err());
        }
        assert!(ExactNumber::parse("0.1e-9223372036854775808").is_err());
    }
}
