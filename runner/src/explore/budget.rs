//! How many branches of a round belong to long runs, and how many are short.
//!
//! Short branches climb where each step shows something new, as in a maze. Bugs of clusters take seconds in
//! which nothing new is seen, and need runs that go on regardless. Each kind gets branches as it has lately
//! ended in something new.

use serde::{Deserialize, Serialize};

/// How much longer a branch of a run is than a short one: few runs that get far soon find more than many that
/// go on side by side.
pub(super) const LONG_BRANCH_FACTOR: u64 = 4;
/// Runs of fresh seeds have at least one of so many seconds of a round.
const CONTROL_DIVISOR: u64 = 5;
/// About so many branches of a kind are remembered.
const AVERAGING_WINDOW: u64 = 64;
/// What a kind is worth each of whose branches ends in something new.
const RATE_SCALE: u64 = 1 << 24;

/// The branches of a round that are not short.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RoundSplit {
    /// Those of runs of fresh seeds.
    pub fresh: u64,
    /// Those of runs from moments of the tree.
    pub long: u64,
}

/// How often branches have lately ended in something new, in parts of [`RATE_SCALE`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BudgetSplit {
    short: u64,
    long: u64,
}

impl Default for BudgetSplit {
    fn default() -> Self {
        Self {
            short: RATE_SCALE / 8,
            long: RATE_SCALE / 8,
        }
    }
}

impl BudgetSplit {
    /// Counts a branch from a moment of the tree.
    pub fn record(&mut self, is_long: bool, is_new: bool) {
        let rate = if is_long {
            &mut self.long
        } else {
            &mut self.short
        };
        *rate =
            *rate - *rate / AVERAGING_WINDOW + u64::from(is_new) * RATE_SCALE / AVERAGING_WINDOW;
    }

    /// Splits a round of so many branches. Of three or more, each kind has one.
    pub fn split(self, all: u64) -> RoundSplit {
        let with = |fresh: u64| {
            let (others, both) = (all - fresh, self.long + self.short);
            let long = (others * self.long + both / 2) / both.max(1);
            RoundSplit {
                fresh,
                long: long.max(1).min(others.saturating_sub(1)),
            }
        };
        let has_control = |&RoundSplit { fresh, long }: &RoundSplit| {
            fresh * LONG_BRANCH_FACTOR * CONTROL_DIVISOR
                >= all + (fresh + long) * (LONG_BRANCH_FACTOR - 1)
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

    fn after(long_is_productive: bool) -> BudgetSplit {
        let mut budget = BudgetSplit::default();
        for _ in 0..500 {
            budget.record(true, long_is_productive);
            budget.record(false, !long_is_productive);
        }
        budget
    }

    #[test]
    fn the_productive_kind_gets_most_branches_but_none_starves() {
        assert_eq!(after(true).split(16), RoundSplit { fresh: 4, long: 11 });
        assert_eq!(after(false).split(16), RoundSplit { fresh: 2, long: 1 });
        assert_eq!(after(true).split(3), RoundSplit { fresh: 1, long: 1 });
        assert_eq!(after(true).split(2), RoundSplit { fresh: 1, long: 0 });
        assert_eq!(after(true).split(1), RoundSplit { fresh: 1, long: 0 });
    }
}
