//! Faults in a plan: triggers, targets, random generators and the fault budget.
//!
//! Each fault family (network, disk, node and so on) has a submodule with its actions and the code
//! that lowers them from a scenario.

mod action;
mod canary;
mod clock;
mod disk;
mod interrupt;
mod maintenance;
mod memory;
mod network;
mod node;
mod operation;
mod process;
mod role;
mod tolerance;

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::model::{ConsolePattern, DurationRange, EventRate};
use crate::scenario::vocab::FaultKind;
use action::FaultScope;

pub use action::FaultEffect;
pub use canary::{Canary, CanaryHarm};
pub use clock::ClockAction;
pub use disk::{DiskAction, DiskOpFilter};
pub use interrupt::InterruptAction;
pub use maintenance::{ActionMethod, ActionSpec, ActionUse};
pub use memory::MemoryAction;
pub use network::{FrameFilter, NetworkAction, PartitionLayout, PartitionShape};
pub use node::{CrashState, NodeAction};
pub use operation::{ConnectionFilter, InjectableError, OperationAction};
pub use process::ProcessAction;
pub use role::{FOLLOWER_SET, LEADER, LiveSet, RoleEvidence, RoleSpec};
pub use tolerance::{DeploymentFaults, FaultSizes, ToleratedFaults, Upgrade};

/// All faults of a plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Faults")]
pub struct FaultPlan {
    /// Faults with an explicit trigger, sorted by earliest possible time and then by name.
    pub schedule: Vec<ScheduledFaults>,
    /// Generators of random faults, sorted by name.
    pub random: Vec<FaultGenerator>,
    /// Limits on concurrent faults.
    pub budget: FaultBudget,
    /// The start of the quiet period: all faults are healed and no new ones begin.
    pub quiet_from_ns: u64,
    /// Whether each seed draws its own latencies, CPU speeds and subset of fault kinds.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub vary: bool,
    /// Whether each seed is a dense timeline, with load in bursts.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dense: bool,
    /// The time that was added to the run's `duration` to complete the default quiet period.
    #[serde(default, skip_serializing_if = "super::compat::is_default")]
    pub overtime_ns: u64,
    /// The faults that a search tries at every call on a mounted disk, in place of its usual techniques.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(with = "Vec<String>")]
    pub exhaustive: Vec<FaultKind>,
    /// Whether that search also fails syncs, although `exhaustive` has no `call-error`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exhaustive_sync_errors: bool,
    /// The actions that triggers and generators can start, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub actions: BTreeMap<String, ActionSpec>,
    /// Makes the plan a regression test, whose seeds inject these faults in different ways.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub variations: Option<FaultVariations>,
    /// The roles that move between nodes, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub roles: BTreeMap<String, RoleSpec>,
    /// The node sets that the run narrows each time they are used, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub live_sets: BTreeMap<String, LiveSet>,
    /// Whether a fault may give a server new addresses.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub moves_addresses: bool,
    /// The faults that excuse no outage, because `tolerates` promises them beside one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tolerated: Option<ToleratedFaults>,
    /// What a stack promises about its deployment.
    #[serde(default, skip_serializing_if = "super::compat::is_default")]
    pub deployment: DeploymentFaults,
    /// The canary of a run of `--canaries`. Such a run is never stored.
    #[serde(skip)]
    pub canary: Option<Canary>,
}

/// The variations of a failure's faults: on other replicas, and at nearby times and calls.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FaultVariations {
    /// The property that failed.
    pub property: String,
    /// The seed that injects the faults as they are. Each other seed is a variation.
    pub seed: u64,
    /// How many of the plan's variations failed before the fix.
    pub failures: u64,
    /// Whether the faults came after a write or a load had succeeded.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub follows_writes: bool,
    /// The canary that the test caught before the fix.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub canary: Option<String>,
    /// The first seed whose faults wait for system calls of the programs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub aimed_from: Option<u64>,
}

impl FaultVariations {
    /// The failures that the old programs must show. If a change fixes nothing, the same variations then all
    /// pass about once in a thousand times.
    pub const NEEDED_FAILURES: u64 = 10;

    /// Variations that have not been tried yet.
    #[must_use]
    pub fn new(property: &str, seed: u64) -> Self {
        Self {
            property: property.to_owned(),
            seed,
            failures: 0,
            follows_writes: false,
            canary: None,
            aimed_from: None,
        }
    }
}

/// A trigger with the faults that it injects together.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Scheduled")]
pub struct ScheduledFaults {
    /// A unique name derived from the trigger and its faults. It also names the trigger's random
    /// stream.
    pub name: String,
    /// When the faults are injected.
    pub trigger: FaultTrigger,
    /// The faults, in injection order.
    pub faults: Vec<FaultSpec>,
    /// The name of a fault that must begin before each time that the trigger fires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub follows: Option<String>,
}

/// The condition on which scheduled faults are injected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
#[schemars(rename = "Trigger")]
pub enum FaultTrigger {
    /// Once, at a fixed time.
    At {
        /// The time.
        at_ns: u64,
    },
    /// Periodically.
    Every {
        /// The interval between occurrences.
        period_ns: u64,
        /// The maximum random delay of each occurrence.
        jitter_ns: u64,
        /// The time of the first occurrence.
        start_ns: u64,
        /// The exclusive end of the occurrences.
        until_ns: u64,
        /// The maximum number of occurrences.
        times: Option<u64>,
    },
    /// At random times within an interval.
    Between {
        /// The inclusive start of the interval.
        start_ns: u64,
        /// The exclusive end of the interval.
        end_ns: u64,
        /// The number of occurrences.
        times: u64,
    },
    /// After an event on a node.
    After {
        /// The event to wait for.
        signal: TriggerSignal,
        /// The name of the node set to watch.
        on: String,
        /// The delay between the event and the faults.
        delay: DurationRange,
        /// The maximum number of occurrences.
        times: u64,
    },
    /// At a system call.
    Call(CallTrigger),
}

/// The system calls that a `before` or `after` trigger waits for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CallTrigger {
    /// The kinds of call.
    pub syscalls: Vec<String>,
    /// Whether the trigger fires when the call has succeeded, rather than before it runs.
    pub after: bool,
    /// Fires just before the call's disk flush with this number instead.
    pub flush: Option<u8>,
    /// A glob pattern for the program's file name.
    pub program: Option<String>,
    /// A glob pattern for the file's path.
    pub file: Option<String>,
    /// The server's port.
    pub port: Option<u16>,
    /// The ID of the call site.
    pub site: Option<u32>,
    /// Fires at every nth matching call of a node.
    pub nth: u64,
    /// The time from which calls count.
    pub start_ns: u64,
    /// The name of the node set to watch.
    pub on: String,
    /// The maximum number of occurrences.
    pub times: u64,
}

/// The event that an `after` trigger waits for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
#[schemars(rename = "Signal")]
pub enum TriggerSignal {
    /// A guest sends an SDK event.
    Event {
        /// The event name.
        name: String,
    },
    /// A console line matches a pattern.
    Console {
        /// The pattern to match.
        pattern: ConsolePattern,
    },
    /// A fault of one of the given kinds ends.
    FaultEnded {
        /// The fault kinds.
        #[schemars(with = "Vec<String>")]
        kinds: Vec<FaultKind>,
    },
    /// A node takes a role.
    Role {
        /// The role's name.
        name: String,
    },
    /// The fault that the trigger follows begins.
    Followed,
}

/// A single scheduled fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Fault")]
pub struct FaultSpec {
    /// A unique name, which also names the fault's random stream.
    pub name: String,
    /// The effect of the fault.
    pub action: FaultEffect,
    /// How long the fault lasts. If absent, it is instantaneous or lasts until healed, depending on
    /// the action.
    pub duration: Option<DurationRange>,
    /// Set if workloads write as fast as they can while the fault lasts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub surge: Option<WriteSurge>,
}

/// Writes at full speed, which leave the target of a fault behind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WriteSurge {
    /// The number of successful writes after which the fault ends.
    pub writes: Option<u64>,
}

/// How many nodes of a set a fault affects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
#[schemars(rename = "Pick")]
pub enum NodePick {
    /// Every node.
    All,
    /// A fixed number of nodes, chosen at random each time.
    Any {
        /// The number of nodes.
        count: u64,
    },
    /// At least one node and fewer than half, chosen at random each time.
    Minority,
    /// More than half of the nodes, chosen at random each time.
    Majority,
}

/// The nodes that a fault affects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Target")]
pub struct FaultTarget {
    /// The name of the node set to choose from.
    pub from: String,
    /// How many of its nodes are chosen.
    pub pick: NodePick,
}

/// A source of faults with random kinds, targets and times (a `random` block).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Generator")]
pub struct FaultGenerator {
    /// A unique name, which also names the generator's random stream.
    pub name: String,
    /// The average fault rate.
    pub rate: EventRate,
    /// The fault kinds to choose from, in vocabulary order.
    #[schemars(with = "Vec<String>")]
    pub kinds: Vec<FaultKind>,
    /// The nodes that may be affected.
    pub target: FaultTarget,
    /// The time at which the generator starts.
    pub start_ns: u64,
    /// The time at which the generator stops.
    pub until_ns: u64,
    /// The range of each fault's duration.
    pub duration: DurationRange,
    /// Whether a search may exceed that range, because the scenario has not chosen it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_open_ended: bool,
    /// The sizes of its faults, if it stands for a `tolerates` block.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sizes: Option<FaultSizes>,
}

/// Limits on concurrent faults. A fault that would exceed them is postponed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Budget")]
pub struct FaultBudget {
    /// The maximum number of nodes that are down, paused or isolated at once.
    pub nodes: Option<u64>,
    /// The maximum number of nodes whose disks are damaged over the whole run.
    pub disks: Option<u64>,
    /// The maximum number of faults that are active at once.
    pub faults: Option<u64>,
    /// The minimum pause after each fault.
    pub gap_ns: u64,
}
