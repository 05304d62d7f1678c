//! How many branches of a round belong to long runs, and how many are short.
//!
//! Short branches climb where each step shows something new, as in a maze. Bugs of clusters take seconds in
//! which nothing new is seen, and need runs that go on regardless. Each kind gets branches as it has lately
//! ended in something new.

use serde::{Deserialize, Serialize};

/// How much longer a branch of a run is than a short one: few runs that get far soon find more than many that
/// go on side by side.
pub(super) const STRIDE: u64 = 4;
/// Runs of fresh seeds have at least one of so many seconds of a round.
const CONTROL: u64 = 5;
/// About so many branches of a kind are remembered.
const MEMORY: u64 = 64;
/// What a kind is worth each of whose branches ends in something new.
const ALWAYS: u64 = 1 << 24;

/// The branches of a round that are not short.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Split {
    /// Those of runs of fresh seeds.
    pub fresh: u64,
    /// Those of runs from moments of the tree.
    pub long: u64,
}

/// How often branches have lately ended in something new, in parts of [`ALWAYS`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Shares {
    short: u64,
    long: u64,
}

impl Default for Shares {
    fn default() -> Self {
        Self {
            short: ALWAYS / 8,
            long: ALWAYS / 8,
        }
    }
}

impl Shares {
    /// Counts a branch from a moment of the tree.
    pub fn count(&mut self, is_long: bool, is_new: bool) {
        let worth = if is_long {
            &mut self.long
        } else {
            &mut self.short
        };
        *worth = *worth - *worth / MEMORY + u64::from(is_new) * ALWAYS / MEMORY;
    }

    /// Splits a round of so many branches. Of three or more, each kind has one.
    pub fn split(self, all: u64) -> Split {
        let with = |fresh: u64| {
            let (others, both) = (all - fresh, self.long + self.short);
            let long = (others * self.long + both / 2) / both.max(1);
            Split {
                fresh,
                long: long.max(1).min(others.saturating_sub(1)),
            }
        };
        let has_control = |&Split { fresh, long }: &Split| {
            fresh * STRIDE * CONTROL >= all + (fresh + long) * (STRIDE - 1)
        };
        (1..all)
            .map(with)
            .find(has_control)
            .unwrap_or_else(|| with(all))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(long_brings: bool) -> Shares {
        let mut shares = Shares::default();
        for _ in 0..500 {
            shares.count(true, long_brings);
            shares.count(false, !long_brings);
        }
        shares
    }

    #[test]
    fn what_brings_something_gets_the_branches_and_nothing_is_given_up() {
        assert_eq!(after(true).split(16), Split { fresh: 4, long: 11 });
        assert_eq!(after(false).split(16), Split { fresh: 2, long: 1 });
        assert_eq!(after(true).split(3), Split { fresh: 1, long: 1 });
        assert_eq!(after(true).split(2), Split { fresh: 1, long: 0 });
        assert_eq!(after(true).split(1), Split { fresh: 1, long: 0 });
    }
}
