//! What sets a timeline of a search apart from the scenario's own run: how it starts, and where it forks.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Plan;
use super::model::InterleaveSpec;

/// The most faults that one fork can ask of a trial.
pub const MAX_TRIAL_STEPS: usize = 256;

/// A point in time from which random choices come from other seeds. Absent fields keep their
/// previous setting.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Fork")]
pub struct ForkSpec {
    /// The time of the fork, counted from when all nodes are ready.
    pub at_ns: u64,
    /// The seed for faults and for random network and disk behavior.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub faults: Option<u64>,
    /// The seed for the guests' random numbers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inputs: Option<u64>,
    /// The seed for vCPU scheduling.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<u64>,
    /// Starts a PCT pass that expects this many synchronization steps. Zero starts the pass that
    /// counts them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub steps: Option<u32>,
    /// Whether random faults come in storms: bursts that mostly hit one node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storms: Option<bool>,
    /// Whether randomly timed crashes become ambushes, which wait for unflushed writes or rare
    /// events on a node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ambushes: Option<bool>,
    /// Whether an environment is drawn.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vary: Option<bool>,
    /// Whether faults come in sequences that follow rare activity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sequences: Option<bool>,
    /// Whether `random` and `every` blocks start nothing but actions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub calm: Option<bool>,
    /// Whether aimed faults replace the scenario's, each as soon as the system has recovered from the last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dense: Option<bool>,
    /// Whether workloads send their load in bursts around each fault.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bursts: Option<bool>,
    /// Whether one server is cut off under full load, in place of the faults of a dense timeline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag: Option<bool>,
    /// A fault at a call site: the numbers of the node, site, phase and attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probe: Option<[u32; 4]>,
    /// The steps of a trial, each with the numbers of its class, node, aim and moment.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub trial: Vec<[u32; 4]>,
    /// Begins the quiet period this long after the fork, and ends the run once everything is decided.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quiet_after_ns: Option<u64>,
    /// How the cluster started, in the first fork of a search's timeline. A plan has this in `ready`.
    #[serde(default, skip_serializing_if = "super::compat::is_default")]
    #[schemars(skip)]
    pub start: StartSpec,
}

impl ForkSpec {
    /// Whether a dense timeline or a trial begins here, or goes on after a server has fallen behind.
    #[must_use]
    pub const fn starts_dense_faults(&self) -> bool {
        matches!((self.dense, self.lag), (Some(true), _) | (_, Some(false)))
            || !self.trial.is_empty()
    }
}

/// Changes to the first start of a cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Start")]
pub struct StartSpec {
    /// The vCPUs that were given to the servers that had the default of one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vcpus: Option<u32>,
    /// A crash before the cluster is ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub crash: Option<StartCrash>,
}

/// A `kill` of a node during its first start. The node boots again at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StartCrash {
    /// The index of the node.
    pub node: usize,
    /// The number of syncs that its programs complete first.
    pub after_sync: u64,
}

impl Plan {
    /// The indices of the servers whose vCPUs the scenario leaves at the default.
    pub fn single_vcpu_servers(&self) -> Vec<usize> {
        let has_default = |index: &usize| {
            let node = &self.nodes[*index];
            node.vcpus == 1 && node.interleave == InterleaveSpec::DEFAULT && self.is_server(*index)
        };
        (0..self.nodes.len()).filter(has_default).collect()
    }

    /// Applies changes to the first start, in addition to any that the plan has.
    pub fn change_start(&mut self, start: StartSpec) {
        if let Some(vcpus) = start.vcpus {
            for index in self.single_vcpu_servers() {
                let node = &mut self.nodes[index];
                node.vcpus = vcpus;
                node.interleave = InterleaveSpec::Races {
                    max: InterleaveSpec::DEFAULT_MAX,
                };
            }
        }
        let own = &mut self.ready.start;
        own.vcpus = start.vcpus.or(own.vcpus);
        own.crash = start.crash.or(own.crash);
    }
}

impl InterleaveSpec {
    pub(super) const DEFAULT: Self = Self::RoundRobin { quantum: 10_000 };
    pub(super) const DEFAULT_MAX: u64 = 1_000_000;
}
