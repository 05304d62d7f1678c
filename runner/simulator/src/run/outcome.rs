//! The outcome of a run: why it ended, its verdicts, its logs and its statistics.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use crate::outcome::ToolError;
use chaosrun_faults::InjectionLog;
use chaosrun_vmm::machine::StateHash;
use chaosrun_vmm::world::WorldCounters;
use chaosrun_vmm::world::fabric::LinkCounters;

use super::collect::CollectedFile;
use super::monitor::evidence::{flood_errors, incomplete_reason};
use crate::outcome::event::RunEvent;
use crate::outcome::summary::NetworkSummary;
use crate::plan::Plan;
use crate::plan::model::NetworkSpec;
use crate::property::{CheckResult, StartupFailure};
use crate::validation::require;

/// Why a run ended.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum RunEndReason {
    /// The run reached the plan's duration.
    Complete,
    /// A property failed, and the plan has `stop-on-failure`.
    Failed,
    /// These nodes did not become ready before the deadline.
    NotReady(Vec<usize>),
    /// These nodes can no longer become ready, so the run ended before the deadline.
    NeverReady(Vec<FailedToStart>),
    /// The run's observer or a resource limit stopped it, for this reason.
    Stopped(String),
    /// A guest used a feature that chaosrun does not implement.
    Unimplemented(String),
    /// A state hash differed from the expected one.
    Diverged,
}

/// A node that can no longer become ready.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct FailedToStart {
    /// The node's index in the plan.
    pub node: usize,
    /// When that became certain, in nanoseconds of virtual time since power-on.
    pub at_ns: u64,
    /// The reason, as a clause that names the node.
    pub why: String,
}

impl FailedToStart {
    /// Converts to the checkers' type, which identifies the node by name.
    #[must_use]
    pub fn named(&self, plan: &Plan) -> StartupFailure {
        StartupFailure {
            node: plan.nodes[self.node].name.clone(),
            at_ns: self.at_ns,
            why: self.why.clone(),
        }
    }
}

impl RunEndReason {
    /// The nodes that ended the run by not becoming ready.
    #[must_use]
    pub fn unready_nodes(&self) -> Vec<usize> {
        match self {
            Self::NotReady(nodes) => nodes.clone(),
            Self::NeverReady(lost) => lost.iter().map(|lost| lost.node).collect(),
            _ => Vec::new(),
        }
    }
}

/// The result of a run. Times are nanoseconds of virtual time since power-on. Per-node lists are in
/// the order of the plan.
#[derive(Debug, serde::Serialize, serde::Deserialize)]
pub struct RunOutcome {
    /// Why the run ended.
    pub end: RunEndReason,
    /// When all nodes became ready, if they did.
    pub ready_ns: Option<u64>,
    /// When the run ended.
    pub end_ns: u64,
    /// The instructions that all nodes executed.
    pub instructions: u64,
    /// The chain of state hashes. The last one was taken at the end of the run.
    pub chain: Vec<StateHash>,
    /// The result of each property.
    #[serde(rename = "judgements")]
    pub results: Vec<CheckResult>,
    /// The event log.
    pub events: Vec<RunEvent>,
    /// The number of events dropped from the log, by node name.
    pub events_dropped: BTreeMap<String, u64>,
    /// The number of SDK messages that the rate limit dropped, per node.
    #[serde(rename = "unheard")]
    pub dropped_messages: Vec<u64>,
    /// The networks whose packet capture reached its size limit.
    pub captures_cut: Vec<String>,
    /// The bytes that each console printed, including those not saved.
    pub console_bytes: Vec<u64>,
    /// The lines that each console printed, including those not saved.
    pub console_lines: Vec<u64>,
    /// The number of injected faults, by kind.
    pub faults: BTreeMap<String, u64>,
    /// The saved output of each console.
    pub consoles: Vec<Vec<u8>>,
    /// The files collected from the nodes.
    pub files: Vec<CollectedFile>,
    /// How often each node booted.
    pub boots: Vec<u64>,
    /// How often a fault killed each node.
    pub crashes: Vec<u64>,
    /// How each node's machine stopped by itself, if it did.
    pub endings: Vec<Option<String>>,
    /// Host behavior that an engine could not hide from a guest, with the node's index.
    pub caveats: BTreeSet<(usize, String)>,
    /// Notes for the report that do not affect the verdicts.
    pub notes: Vec<String>,
    /// Errors on the host that did not stop the run.
    #[serde(rename = "trouble")]
    pub host_errors: Vec<String>,
    /// A message for each fault that could not be undone.
    pub unhealed: Vec<String>,
    /// Statistics of the nodes, networks and disks.
    pub counters: WorldCounters,
    /// What the policies asked for, unless that exceeded the limit. A recording stores it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requests: Option<InjectionLog>,
}

/// Why the results of a run or a branch do not cover everything that has happened in it.
pub(super) fn unchecked_reason(
    end: &RunEndReason,
    floods: Vec<ToolError>,
    unhealed: &[String],
    results: &[CheckResult],
) -> Option<String> {
    if let RunEndReason::Unimplemented(what) = end {
        return Some(what.clone());
    }
    let floods = floods.into_iter().map(|error| error.message);
    floods
        .chain(unhealed.iter().cloned())
        .next()
        .or_else(|| incomplete_reason(results))
}

impl RunOutcome {
    /// Why the verdicts do not cover the whole plan, as a clause, or `None` if they do. A run that
    /// stops at a failure, or whose nodes do not become ready, counts as fully checked.
    #[must_use]
    pub fn inconclusive_reason(&self, plan: &Plan) -> Option<String> {
        if let RunEndReason::Stopped(why) = &self.end {
            return Some(why.clone());
        }
        let floods = flood_errors(plan, &self.dropped_messages, &self.counters);
        unchecked_reason(&self.end, floods, &self.unhealed, &self.results)
    }

    /// Whether the run violated `property`. Returns `None` if it did not, but ended early or was
    /// not fully checked.
    #[must_use]
    pub fn violates(&self, plan: &Plan, property: &str) -> Option<bool> {
        let is_violated = CheckResult::violated(&self.results, property).is_some();
        let is_whole =
            self.end == RunEndReason::Complete && self.inconclusive_reason(plan).is_none();
        (is_violated || is_whole).then_some(is_violated)
    }

    /// Checks that a deserialized outcome has the nodes of `plan`, and no events after its end.
    pub fn validate(&self, plan: &Plan) -> io::Result<()> {
        let count = plan.nodes.len();
        let lengths = [
            self.dropped_messages.len(),
            self.console_bytes.len(),
            self.console_lines.len(),
            self.consoles.len(),
            self.boots.len(),
            self.crashes.len(),
            self.endings.len(),
        ];
        require(
            lengths == [count; 7],
            "the result is for a different number of nodes",
        )?;
        let mut nodes = self
            .files
            .iter()
            .map(|file| file.node)
            .chain(self.end.unready_nodes());
        require(
            nodes.all(|node| node < count),
            "the result refers to an unknown node",
        )?;
        require(
            self.events
                .iter()
                .all(|event| event.vtime_ns <= self.end_ns),
            "the result has an event after its end",
        )
    }
}

/// Sums the frame counters of each network's links.
pub fn network_summaries(plan: &Plan, counters: &WorldCounters) -> Vec<NetworkSummary> {
    let summarize = |(index, network): (usize, &NetworkSpec)| {
        let counters = counters.networks.get(index);
        let sum = |field: fn(&LinkCounters) -> u64| {
            counters.map_or(0, |counters| {
                counters
                    .links
                    .iter()
                    .map(|pair| field(&pair.counters))
                    .fold(0, u64::saturating_add)
            })
        };
        NetworkSummary {
            name: network.name.clone(),
            frames_sent: sum(|link| link.sent),
            frames_delivered: sum(|link| link.delivered),
            frames_dropped: sum(LinkCounters::dropped),
            bytes_delivered: sum(|link| link.delivered_bytes),
        }
    };
    plan.networks.iter().enumerate().map(summarize).collect()
}
