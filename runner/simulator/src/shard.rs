//! `--partition I/N`: divides the seeds or islands of every scenario among jobs whose results are merged.

use serde::{Deserialize, Serialize};

/// One job's part of one scenario.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardId {
    /// This shard, from 1.
    pub number: u64,
    /// The number of shards.
    pub shards: u64,
    /// The index of the scenario among the selected ones.
    pub scenario: u64,
    /// The number of selected scenarios.
    pub scenarios: u64,
}

impl ShardId {
    /// Whether this shard runs the seed or island at `index`. Each scenario starts at another shard, which
    /// spreads those with a single seed.
    pub const fn owns(self, index: u64) -> bool {
        (index + self.scenario) % self.shards + 1 == self.number
    }

    /// Whether the numbers of a deserialized ID are in range.
    pub fn is_valid(self) -> bool {
        (1..=self.shards).contains(&self.number)
            && self.scenario < self.scenarios.min(u32::MAX.into())
    }
}
