//! Numbers about nodes, networks and the search, and the files beside a report.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What one node did, over all timelines.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NodeSummary {
    /// Its name.
    pub name: String,
    /// How many virtual CPUs it has.
    pub vcpus: u32,
    /// Its memory in bytes.
    pub memory_bytes: u64,
    /// The instructions it retired.
    pub instructions: u64,
    /// How often it was started.
    pub boots: u64,
    /// How often it was killed or lost power.
    pub crashes: u64,
    /// Lines on its console.
    pub console_lines: u64,
    /// Bytes read from its disks.
    pub disk_read_bytes: u64,
    /// Bytes written to its disks.
    pub disk_written_bytes: u64,
    /// How it ended, as in `running` or `exited with code 1`.
    pub end_state: String,
}

/// What one network carried, over all timelines.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NetworkSummary {
    /// Its name.
    pub name: String,
    /// Frames that were sent.
    pub frames_sent: u64,
    /// Frames that arrived.
    pub frames_delivered: u64,
    /// Frames lost to loss, full queues or partitions.
    pub frames_dropped: u64,
    /// Bytes that arrived.
    pub bytes_delivered: u64,
}

impl NetworkSummary {
    /// What was carried since `before`, which is of the same network.
    #[must_use]
    pub fn since(&self, before: &Self) -> Self {
        Self {
            name: self.name.clone(),
            frames_sent: self.frames_sent.saturating_sub(before.frames_sent),
            frames_delivered: self
                .frames_delivered
                .saturating_sub(before.frames_delivered),
            frames_dropped: self.frames_dropped.saturating_sub(before.frames_dropped),
            bytes_delivered: self.bytes_delivered.saturating_sub(before.bytes_delivered),
        }
    }

    /// Adds what was carried elsewhere.
    pub fn add(&mut self, other: &Self) {
        self.frames_sent += other.frames_sent;
        self.frames_delivered += other.frames_delivered;
        self.frames_dropped += other.frames_dropped;
        self.bytes_delivered += other.bytes_delivered;
    }
}

/// How much was explored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Exploration")]
pub struct ExplorationSummary {
    /// The mode, as in `hybrid`.
    pub mode: String,
    /// The seed of the search.
    pub seed: String,
    /// Branches that were run.
    pub branches: u64,
    /// Moments that were worth going on from.
    pub checkpoints: u64,
    /// States of the guests that were told apart.
    pub cells: u64,
    /// Ways of branches in programs that were executed, if that was looked at: each counts twice, taken and
    /// not.
    pub coverage: u64,
    /// The virtual time of all branches together, in nanoseconds.
    pub virtual_time_ns: u64,
    /// The instructions of all branches together.
    pub instructions: u64,
    /// How likely another branch is to show a new state, in thousandths.
    pub news_per_mille: u64,
    /// The published values that were to go as far as possible.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub goals: Vec<GoalSummary>,
    /// What networks carried in all branches together.
    #[serde(default)]
    pub networks: Vec<NetworkSummary>,
    /// What each kind of change was good for.
    pub arms: BTreeMap<String, StrategySummary>,
    /// What each round brought, in order.
    pub rounds: Vec<RoundSummary>,
    /// The first moments that were worth going on from, in the order in which they were reached. The first
    /// one is when all nodes were ready.
    #[serde(default)]
    pub moments: Vec<SnapshotSummary>,
    /// Where properties were violated first.
    #[serde(default)]
    pub violations: Vec<ViolationSummary>,
    /// Why it ended, as a clause.
    pub ended: String,
}

/// A published value that a search drove up or down.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GoalSummary {
    /// `highest` or `lowest`, and the value's name.
    pub goal: String,
    /// The furthest that any node showed at the end of a branch. None if none did.
    pub value: Option<i64>,
}

/// What a kind of change was good for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "ArmSummary")]
pub struct StrategySummary {
    /// Branches that it made.
    pub branches: u64,
    /// Their instructions.
    pub instructions: u64,
    /// States of the guests and outcomes of assertions that it showed first.
    pub new: u64,
    /// Branches of it that violated a property.
    pub failed: u64,
}

/// What a round of a search brought.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RoundSummary {
    /// States of the guests that were told apart after it.
    pub cells: u64,
    /// Ways of branches in programs that were executed up to its end.
    pub coverage: u64,
    /// States and outcomes of assertions that it showed first.
    pub new: u64,
    /// Branches of it that violated a property.
    pub failed: u64,
}

/// A moment that a search went on from.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "MomentSummary")]
pub struct SnapshotSummary {
    /// The number of the moment from which it was reached, from zero; the first one's is its own.
    pub from: u64,
    /// When it was, in nanoseconds of virtual time since power-on.
    pub at_ns: u64,
}

/// The first violation of a property in a search.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ViolationSummary {
    /// The property.
    pub property: String,
    /// The number of the moment from which the branch went on.
    pub from: u64,
    /// When it was violated, in nanoseconds of virtual time since power-on.
    pub at_ns: u64,
}

/// A file that belongs to a report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Attachment")]
pub struct ReportAttachment {
    /// What it is, as in `console of n1`.
    pub name: String,
    /// Where it is: relative to the report, or absolute.
    pub path: String,
    /// Its media type.
    pub content_type: String,
}
