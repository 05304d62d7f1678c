//! The operations of a run's clients over time, for plots.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The operations that ended in each of a run's intervals.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClientTraffic {
    /// The length of each interval. The first begins at power-on.
    pub interval_ns: u64,
    /// The intervals, up to the last with an operation.
    pub intervals: Vec<TrafficInterval>,
}

/// The operations that ended in one interval.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TrafficInterval {
    /// Those that succeeded.
    pub ok: u64,
    /// Those that failed, or whose outcome is unknown.
    pub errors: u64,
    /// The longest time that one of the successful ones took.
    pub latency_ns: u64,
}
