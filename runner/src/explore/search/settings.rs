//! The parameters of a search, which are fixed when it starts and stored in its checkpoint.

use chaosrun_language::plan::model::SearchGoal;
use serde::{Deserialize, Serialize};

use crate::explore::strategy::Strategy;

/// A mutated long run continues into the quiet period with probability 1 in this, and snapshots in
/// that period get this much less weight. A healthy cluster executes the most instructions and
/// shows the least novelty. Fresh runs always continue.
pub(super) const QUIET_ODDS: u64 = 8;

/// The parameters of a search.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SearchSettings {
    /// The number of branches in a round, which is also the size of the planning window.
    pub branches: u64,
    /// Only tree nodes with a smaller depth than this are forked.
    pub depth: u64,
    /// The minimum length of a branch, in nanoseconds of virtual time.
    #[serde(rename = "stretch_ns")]
    pub min_branch_ns: u64,
    /// Branches end at multiples of this since power-on, in nanoseconds. Every run of the plan
    /// pauses at those times, so an uninterrupted run along the same path behaves identically.
    pub grid_ns: u64,
    /// When a run ends, in nanoseconds of virtual time since power-on.
    pub end_ns: u64,
    /// When the quiet period without faults begins, in the same unit. Equal to `end_ns` if the plan
    /// has no faults or no quiet period.
    pub quiet_ns: u64,
    /// The seed of the search's own random choices.
    pub seed: u64,
    /// The enabled mutation strategies, besides [`Strategy::Fresh`].
    #[serde(rename = "arms")]
    pub strategies: Vec<Strategy>,
    /// Published values to maximize or minimize.
    #[serde(default)]
    pub goals: Vec<SearchGoal>,
}

/// Rounds a time up to a multiple of `grid_ns`, saturating.
pub(super) fn round_up(time_ns: u64, grid_ns: u64) -> u64 {
    time_ns
        .checked_next_multiple_of(grid_ns)
        .unwrap_or(u64::MAX)
}
