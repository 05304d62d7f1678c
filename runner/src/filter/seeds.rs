//! `--seeds A..B`: the inclusive range of seeds in a sweep.

use std::str::FromStr;

use chaosrun_language::scenario::wording::clipped;
use miette::Diagnostic;
use thiserror::Error;

/// An inclusive range of seeds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SeedRange {
    first: u64,
    last: u64,
}

impl SeedRange {
    /// A single seed.
    pub const fn one(seed: u64) -> Self {
        Self {
            first: seed,
            last: seed,
        }
    }

    /// The seeds in ascending order.
    pub fn iter(self) -> impl Iterator<Item = u64> {
        self.first..=self.last
    }

    /// The seeds from `first` to `last`, both included; `first` alone if `last` is smaller.
    pub const fn between(first: u64, last: u64) -> Self {
        let last = if last < first { first } else { last };
        Self { first, last }
    }

    /// The number of seeds.
    pub const fn count(self) -> u128 {
        (self.last - self.first) as u128 + 1
    }
}

/// An invalid `--seeds` value.
#[derive(Debug, Clone, PartialEq, Eq, Error, Diagnostic)]
pub enum SeedRangeError {
    /// The text is neither a number nor `A..B`.
    #[error("invalid seed range `{0}`; expected the first and last seed, as in `1..20`")]
    #[diagnostic(code(chaosrun::seeds::syntax))]
    Syntax(String),
    /// The first seed is greater than the last.
    #[error("the seed range `{0}` is empty; put the smaller number first")]
    #[diagnostic(code(chaosrun::seeds::empty))]
    Empty(String),
}

impl FromStr for SeedRange {
    type Err = SeedRangeError;

    fn from_str(text: &str) -> Result<Self, SeedRangeError> {
        let shown = || clipped(text, 60);
        let number = |part: &str| -> Result<u64, SeedRangeError> {
            part.trim()
                .replace('_', "")
                .parse()
                .map_err(|_| SeedRangeError::Syntax(shown()))
        };
        let Some((first, end)) = text.split_once("..") else {
            return number(text).map(Self::one);
        };
        // Both ends are included, as in a scenario's `seeds`. `..=` is accepted too.
        let first = number(first)?;
        let last = number(end.strip_prefix('=').unwrap_or(end))?;
        if last < first {
            return Err(SeedRangeError::Empty(shown()));
        }
        Ok(Self { first, last })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(text: &str) -> Vec<u64> {
        text.parse::<SeedRange>().expect(text).iter().collect()
    }

    #[test]
    fn both_ends_are_included() {
        assert_eq!(list("3..6"), [3, 4, 5, 6]);
        assert_eq!(list("5..5"), [5]);
        assert_eq!(list("3..=6"), [3, 4, 5, 6]);
        assert_eq!(list("7"), [7]);
    }

    #[test]
    fn the_whole_range_of_seeds_can_be_named_and_counted() {
        let all: SeedRange = "0..18446744073709551615"
            .parse()
            .expect("the range is valid");
        assert_eq!(all.count(), 1 << 64);
    }

    #[test]
    fn empty_and_broken_ranges_are_refused() {
        for text in ["", "..", "1..", "..3", "a..b", "6..5", "-1..3", "1...3"] {
            assert!(text.parse::<SeedRange>().is_err(), "{text}");
        }
    }
}
