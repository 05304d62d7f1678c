//! The `no-hang` checker: every node becomes ready, and none spins with interrupts disabled or
//! halts forever.
//!
//! The machine reports when a node is stuck, and this checker measures for how long. Time under a
//! node or interrupt fault does not count: the timer restarts whenever such a fault begins or ends.
//! Crashes and panics are left to [`super::no_panic`].

use std::collections::{BTreeMap, BTreeSet};

use super::check_result::{CheckResult, ObservationRef};
use super::checker::{Checker, RunEnd, RunEndKind, StartupFailure};
use super::exit::loses_memory;
use super::observation::{NodeChange, Observation, ObservationKind, StuckKind};
use crate::outcome::cause::FailureCause;
use crate::outcome::time::{counted, human_duration};
use crate::outcome::{FindingKind, PropertyKind, TimelinePoint};

const KIND: PropertyKind = PropertyKind::NoHang;

/// Checks the `no-hang` property.
#[derive(Debug, Clone)]
pub struct NoHangChecker {
    name: String,
    nodes: BTreeSet<String>,
    within_ns: u64,
    /// The readiness timeout in nanoseconds. Used only in the failure message.
    ready_within_ns: u64,
    stuck: BTreeMap<String, (ObservationRef, StuckKind)>,
    paused: BTreeSet<String>,
    suspending_faults: BTreeMap<u64, Vec<String>>,
    observed_nodes: BTreeSet<String>,
    unimplemented: Option<(ObservationRef, String)>,
    hung: Option<(ObservationRef, StuckKind)>,
    now_ns: u64,
}

impl NoHangChecker {
    /// Creates a checker that fails if one of `nodes` is stuck for `within_ns`.
    #[must_use]
    pub fn new(name: &str, nodes: BTreeSet<String>, within_ns: u64, ready_within_ns: u64) -> Self {
        Self {
            name: name.to_owned(),
            nodes,
            within_ns,
            ready_within_ns,
            stuck: BTreeMap::new(),
            paused: BTreeSet::new(),
            suspending_faults: BTreeMap::new(),
            observed_nodes: BTreeSet::new(),
            unimplemented: None,
            hung: None,
            now_ns: 0,
        }
    }

    fn is_suspended(&self, node: &str) -> bool {
        let holds = |nodes: &Vec<String>| nodes.is_empty() || nodes.iter().any(|n| n == node);
        self.paused.contains(node) || self.suspending_faults.values().any(holds)
    }

    /// Restarts the stuck timers of `nodes` (all if empty), because a fault on them began or ended.
    fn restart_clocks(&mut self, nodes: &[String], now_ns: u64) {
        for (node, (observation, _)) in &mut self.stuck {
            if nodes.is_empty() || nodes.contains(node) {
                observation.time_ns = now_ns;
            }
        }
    }

    fn node_changed(&mut self, observation: &Observation<'_>, node: &str, change: &NodeChange) {
        match change {
            NodeChange::Stuck { kind } => {
                self.stuck
                    .entry(node.to_owned())
                    .or_insert_with(|| (ObservationRef::of(observation), *kind));
            }
            NodeChange::Unstuck => {
                self.stuck.remove(node);
            }
            NodeChange::Paused => {
                self.paused.insert(node.to_owned());
            }
            NodeChange::Resumed => {
                self.paused.remove(node);
                self.restart_clocks(&[node.to_owned()], observation.time_ns);
            }
            NodeChange::Unimplemented { feature } if self.unimplemented.is_none() => {
                self.unimplemented = Some((ObservationRef::of(observation), feature.clone()));
            }
            _ => {}
        }
        if loses_memory(change) {
            self.stuck.remove(node);
            self.paused.remove(node);
        }
    }

    /// The time and reason of the failure, if a selected node did not become ready.
    fn not_ready(&self, end: &RunEnd) -> Option<(TimelinePoint, String)> {
        let ours = |node: &&String| self.nodes.contains(*node);
        match &end.kind {
            RunEndKind::NotReady { nodes } => {
                let ours: Vec<&str> = nodes.iter().filter(ours).map(String::as_str).collect();
                let time = human_duration(self.ready_within_ns);
                let reason = format!("not ready {time} after power-on: {}", ours.join(", "));
                (!ours.is_empty()).then_some((TimelinePoint::at(end.time_ns), reason))
            }
            RunEndKind::NeverReady { nodes } => {
                let ours: Vec<&StartupFailure> = nodes
                    .iter()
                    .filter(|failure| ours(&&failure.node))
                    .collect();
                let moment = TimelinePoint {
                    vtime_ns: ours.first()?.at_ns,
                    node: Some(ours.first()?.node.clone()),
                };
                Some((moment, describe_startup_failures(&ours)))
            }
            RunEndKind::Completed | RunEndKind::Cut { .. } => None,
        }
    }
}

/// Explains in one sentence why nodes can no longer become ready.
pub fn describe_startup_failures(failure: &[&StartupFailure]) -> String {
    let names: Vec<&str> = failure
        .iter()
        .map(|failure| failure.node.as_str())
        .collect();
    let reasons: Vec<&str> = failure.iter().map(|failure| failure.why.as_str()).collect();
    format!(
        "{} can no longer become ready: {}",
        names.join(", "),
        reasons.join("; ")
    )
}

impl Checker for NoHangChecker {
    fn observe(&mut self, observation: &Observation<'_>) {
        match &observation.kind {
            ObservationKind::FaultBegan { id, class, nodes }
                if matches!(class.as_str(), "node" | "interrupt") =>
            {
                self.restart_clocks(nodes, observation.time_ns);
                self.suspending_faults.insert(*id, nodes.clone());
            }
            ObservationKind::FaultEnded { id } => {
                if let Some(nodes) = self.suspending_faults.remove(id) {
                    self.restart_clocks(&nodes, observation.time_ns);
                }
            }
            _ => {}
        }
        let Some(node) = observation.node.filter(|node| self.nodes.contains(*node)) else {
            return;
        };
        if !self.observed_nodes.contains(node) {
            self.observed_nodes.insert(node.to_owned());
        }
        if let ObservationKind::Node(change) = &observation.kind {
            self.node_changed(observation, node, change);
        }
    }

    fn advance(&mut self, now_ns: u64) {
        self.now_ns = now_ns;
        if self.hung.is_some() || self.stuck.is_empty() {
            return;
        }
        let long = |observation: &ObservationRef| {
            now_ns.saturating_sub(observation.time_ns) >= self.within_ns
        };
        self.hung = self
            .stuck
            .iter()
            .find(|(node, (observation, _))| long(observation) && !self.is_suspended(node))
            .map(|(_, stuck)| stuck.clone());
    }

    fn has_failed(&self) -> bool {
        self.hung.is_some()
    }

    fn finish(&mut self, end: &RunEnd) -> Vec<CheckResult> {
        self.advance(end.time_ns);
        // A node that nothing can wake has hung, even if the run ended before the time limit.
        let dead = |(_, (_, how)): &(&String, &(ObservationRef, StuckKind))| {
            *how == StuckKind::HaltedForever
        };
        if self.hung.is_none() {
            let mut stuck = self.stuck.iter().filter(dead);
            let found = stuck.find(|(node, _)| !self.is_suspended(node));
            self.hung = found.map(|(_, stuck)| stuck.clone());
        }
        let fail = |reason: String| CheckResult::fail(&self.name, KIND, FindingKind::Hang, reason);
        let inconclusive = |reason: String| CheckResult::inconclusive(&self.name, KIND, reason);
        let unseen: Vec<&str> = self
            .nodes
            .difference(&self.observed_nodes)
            .map(String::as_str)
            .collect();
        let result = if let Some((observation, how)) = &self.hung {
            let for_long = human_duration(self.within_ns);
            let reason = match how {
                StuckKind::HaltedForever => format!(
                    "{} halted, and no interrupt can wake it",
                    observation.node_name()
                ),
                StuckKind::InterruptsOff { vcpu, rip } => format!(
                    "vCPU {vcpu} of {} spun at {rip:#x} with interrupts disabled for at \
                     least {for_long}",
                    observation.node_name()
                ),
            };
            let stall = match how {
                StuckKind::HaltedForever => "halted",
                StuckKind::InterruptsOff { .. } => "spins with interrupts disabled",
            };
            fail(reason)
                .because(FailureCause::Stall(stall.to_owned()))
                .observed_at(observation)
        } else if let Some((observation, what)) = &self.unimplemented {
            let node = observation.node_name();
            inconclusive(format!(
                "{node} used a feature that chaosrun does not implement: {what}"
            ))
            .observed_at(observation)
        } else if let Some((moment, reason)) = self.not_ready(end) {
            let mut result = fail(reason).because(FailureCause::Stall("never ready".to_owned()));
            result.at = Some(moment);
            result
        } else if let Some((observation, _)) = self.stuck.values().next() {
            let time = human_duration(end.time_ns.saturating_sub(observation.time_ns));
            inconclusive(format!(
                "{} had been stuck for {time} when the run ended",
                observation.node_name()
            ))
            .observed_at(observation)
        } else if !unseen.is_empty() || self.nodes.is_empty() {
            inconclusive(format!("no activity was observed on {}", unseen.join(", ")))
        } else {
            CheckResult::pass(&self.name, KIND, "no node hung")
        };
        let hung = u64::from(self.hung.is_some());
        let all = self.nodes.len() as u64;
        let nodes = counted(self.observed_nodes.len() as u64, "node", "nodes");
        let checked = format!("{nodes} for {}", human_duration(end.time_ns));
        vec![
            result
                .with_counts(all.saturating_sub(hung), hung)
                .checked(checked),
        ]
    }
}
