//! A built-in checker for Maelstrom's set and counter workloads: every acknowledged update reaches
//! every node.
//!
//! The clients send updates until the run ends, so the last ones are always still in flight. They
//! report their reads with two events:
//!
//! | event | details |
//! |---|---|
//! | `chaosrun.replicas` | `nodes`: the names of all nodes |
//! | `chaosrun.replica-read` | `node` had the first `present` of `acknowledged` updates; `seen` is evidence |
//!
//! The property passes if every node has caught up since the last fault, and its final lag is
//! consistent with earlier delays. It fails if a node still lacks an update after [`RECOVERY_NS`]
//! without faults. Anything in between is inconclusive, because a slow node cannot be distinguished
//! from one that lost the update.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::Value;

use super::check_result::{CheckResult, ObservationRef};
use super::checker::{Checker, RunEnd};
use super::observation::{Observation, ObservationKind};
use super::subject::details;
use crate::outcome::time::{counted, human_duration};
use crate::outcome::{FindingKind, PropertyKind, PropertyOrigin, Verdict};
use chaosrun_language::plan::workload::RECOVERY_NS;

/// The property's name.
pub(super) const NAME: &str = "acknowledged updates reach every node";
const KIND: PropertyKind = PropertyKind::Convergence;
/// An update may be in flight at the end for this long, or for twice the longest delay seen before.
const IN_FLIGHT_NS: u64 = 1_000_000_000;
/// A read this close to the end of the run counts as the node's final read.
const FINAL_READ_NS: u64 = 2_000_000_000;

#[derive(Deserialize)]
struct ReplicaList {
    nodes: Vec<String>,
}

#[derive(Debug, Clone, Deserialize)]
struct ReplicaRead {
    node: String,
    acknowledged: u64,
    present: u64,
    seen: Value,
}

#[derive(Debug, Clone, Default)]
struct ReplicaState {
    last: Option<(ObservationRef, ReplicaRead)>,
    /// The highest number of updates that the node has ever had.
    confirmed: u64,
    /// The number of updates that the node must have to count as caught up; set by the first read
    /// after a fault.
    target: Option<u64>,
    /// The last time that the node caught up, or that a fault began or ended.
    since_ns: u64,
    caught_up: bool,
}

/// Checks replication. It produces no result unless a client sends `chaosrun.replicas`.
#[derive(Debug, Clone, Default)]
pub(super) struct ReplicationChecker {
    replicas: BTreeMap<String, ReplicaState>,
    active_faults: BTreeSet<u64>,
    /// The longest that a node took to catch up.
    slowest_ns: u64,
    reads: u64,
}

impl ReplicationChecker {
    fn on_read(&mut self, observation: &Observation<'_>, read: ReplicaRead) {
        let Some(replica) = self.replicas.get_mut(&read.node) else {
            return;
        };
        self.reads += 1;
        replica.confirmed = replica.confirmed.max(read.present);
        if read.present >= *replica.target.get_or_insert(read.acknowledged.max(1)) {
            let delay_ns = observation.time_ns.saturating_sub(replica.since_ns);
            self.slowest_ns = self.slowest_ns.max(delay_ns);
            replica.target = Some(read.acknowledged);
            replica.since_ns = observation.time_ns;
            replica.caught_up = true;
        }
        replica.last = Some((ObservationRef::of(observation), read));
    }

    fn on_fault(&mut self, time_ns: u64) {
        for replica in self.replicas.values_mut() {
            replica.target = None;
            replica.since_ns = time_ns;
            replica.caught_up = false;
        }
    }

    /// Returns a failed or inconclusive result if `node` prevents a pass.
    fn check_replica(
        &self,
        node: &str,
        replica: &ReplicaState,
        end: &RunEnd,
    ) -> Option<CheckResult> {
        let inconclusive = |reason: String| CheckResult::inconclusive(NAME, KIND, reason);
        let Some((observation, read)) = &replica.last else {
            return Some(inconclusive(format!("{node} never answered a read")));
        };
        if read.acknowledged == 0 {
            return Some(inconclusive("no update was acknowledged".to_owned()));
        }
        let behind_ns = end.time_ns.saturating_sub(replica.since_ns);
        let in_flight = behind_ns <= IN_FLIGHT_NS.max(self.slowest_ns.saturating_mul(2));
        if replica.caught_up && in_flight && read.present >= replica.confirmed {
            return None;
        }
        let behind = human_duration(behind_ns);
        let silent_ns = end.time_ns.saturating_sub(observation.time_ns);
        let result = if read.present >= read.acknowledged || silent_ns > FINAL_READ_NS {
            let silent = human_duration(silent_ns);
            inconclusive(format!(
                "{node} was last read {silent} before the end, too early to show that it kept its updates"
            ))
        } else if behind_ns >= RECOVERY_NS
            && self.active_faults.is_empty()
            && end.cut_short().is_none()
        {
            let reason =
                format!("{node} still lacks acknowledged updates after {behind} without faults");
            CheckResult::fail(NAME, KIND, FindingKind::Liveness, reason)
        } else {
            inconclusive(format!(
                "{node} lacks acknowledged updates at the end of the run, but had only \
                 {behind} to catch up; add a `quiet` period of {} to distinguish a slow node \
                 from a lost update",
                human_duration(RECOVERY_NS)
            ))
        };
        Some(
            result
                .observed_at(observation)
                .evidence("last read", details(&read.seen)),
        )
    }
}

impl Checker for ReplicationChecker {
    fn observe(&mut self, observation: &Observation<'_>) {
        match &observation.kind {
            ObservationKind::Event { name, details } if name == "chaosrun.replicas" => {
                if let Ok(ReplicaList { nodes }) = ReplicaList::deserialize(details) {
                    let replica = ReplicaState {
                        since_ns: observation.time_ns,
                        ..ReplicaState::default()
                    };
                    self.replicas = nodes
                        .into_iter()
                        .map(|node| (node, replica.clone()))
                        .collect();
                }
            }
            ObservationKind::Event { name, details } if name == "chaosrun.replica-read" => {
                if let Ok(read) = ReplicaRead::deserialize(details) {
                    self.on_read(observation, read);
                }
            }
            ObservationKind::FaultBegan { id, .. } => {
                self.active_faults.insert(*id);
                self.on_fault(observation.time_ns);
            }
            ObservationKind::FaultEnded { id } => {
                self.active_faults.remove(id);
                self.on_fault(observation.time_ns);
            }
            _ => {}
        }
    }

    fn has_failed(&self) -> bool {
        // A node can catch up until the run ends.
        false
    }

    fn finish(&mut self, end: &RunEnd) -> Vec<CheckResult> {
        let present =
            |replica: &ReplicaState| replica.last.as_ref().map_or(0, |(_, read)| read.present);
        let Some(everywhere) = self.replicas.values().map(present).min() else {
            return Vec::new();
        };
        let check = |(node, replica): (&String, _)| self.check_replica(node, replica, end);
        let problems: Vec<CheckResult> = self.replicas.iter().filter_map(check).collect();
        let (nodes, behind) = (self.replicas.len() as u64, problems.len() as u64);
        let worst = problems
            .into_iter()
            .min_by_key(|one| one.verdict != Verdict::Fail);
        let mut result = worst.unwrap_or_else(|| {
            let updates = counted(everywhere, "update", "updates");
            CheckResult::pass(NAME, KIND, format!("every node has the first {updates}"))
        });
        result.origin = PropertyOrigin::BuiltIn;
        let reads = counted(self.reads, "read", "reads");
        let checked = format!("{reads} of {}", counted(nodes, "node", "nodes"));
        vec![result.with_counts(nodes - behind, behind).checked(checked)]
    }
}
