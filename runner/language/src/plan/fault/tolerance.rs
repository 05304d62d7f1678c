//! The sizes of the faults that a `tolerates` block derives.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What a system promises to survive, where that is more than a kind of fault.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FaultSizes {
    /// The largest rate error of a clock, in parts per billion.
    pub drift_ppb: u64,
    /// The largest step of a date.
    pub skew_ns: u64,
    /// Whether a `kill` may replace the disks.
    pub replaces_disks: bool,
    /// What a `restart` changes.
    pub upgrade: Option<Upgrade>,
}

/// The faults during which a system must stay available.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ToleratedFaults {
    /// The largest rate error of a clock, in parts per billion.
    pub drift_ppb: u64,
    /// The largest error of a date.
    pub skew_ns: u64,
    /// Whether the disks of a minority may return errors, or be full.
    pub failing_disks: bool,
    /// Whether they may lose or change data.
    pub damaged_disks: bool,
}

/// Two versions that may run side by side.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Upgrade {
    /// The guest with which nodes start.
    pub old: String,
    /// The guest that replaces it.
    pub new: String,
    /// Whether a node may return to the old guest.
    pub rolls_back: bool,
}

/// What the search of a stack may do to the services that random faults hit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeploymentFaults {
    /// How long it may keep one down or paused.
    pub downtime_ns: u64,
    /// Whether it may answer their requests with errors.
    pub error_replies: bool,
    /// The largest step of a date.
    pub clock_step_ns: u64,
    /// Whether it may restart one while another is down, even if the budget allows only one.
    pub any_start_order: bool,
}
