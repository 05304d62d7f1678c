//! The division of a round among fresh runs, mutated long runs and short branches.
//!
//! Short branches work well where every step shows something new, as in a maze. Bugs in clusters
//! often take seconds without any novelty, and need runs that continue regardless. Each kind gets a
//! share in proportion to its recent rate of novelty.

use std::io;

use serde::{Deserialize, Serialize};

use crate::validation::require;

/// A long run's branch is this many times as long as a short branch. A few runs that get far
/// quickly find more than many that advance side by side.
pub(super) const LONG_BRANCH_FACTOR: u64 = 4;
/// Fresh runs, the control group, get at least one part in this many of a round's virtual time.
const CONTROL_DIVISOR: u64 = 5;
/// The approximate number of branches over which a novelty rate is averaged.
const AVERAGING_WINDOW: u64 = 64;
/// The fixed-point value of a novelty rate of 100%.
const RATE_SCALE: u64 = 1 << 24;

/// The numbers of long-run branches in a round. The remaining branches are short.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RoundSplit {
    /// Branches of fresh runs.
    pub fresh: u64,
    /// Branches of mutated long runs.
    pub long: u64,
}

/// Moving averages of the novelty rates of short and long branches, scaled by [`RATE_SCALE`].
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
    /// Updates the averages with a mutated branch.
    pub fn record(&mut self, is_long: bool, is_new: bool) {
        let rate = if is_long {
            &mut self.long
        } else {
            &mut self.short
        };
        *rate =
            *rate - *rate / AVERAGING_WINDOW + u64::from(is_new) * RATE_SCALE / AVERAGING_WINDOW;
    }

    /// Splits a round of `all` branches. With three or more, every kind gets at least one.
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

    /// Checks deserialized rates. Rounding lets them exceed their scale slightly.
    pub fn validate(self) -> io::Result<()> {
        require(
            self.short.max(self.long) <= 2 * RATE_SCALE,
            "a rate of discoveries is out of range",
        )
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
