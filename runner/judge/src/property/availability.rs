//! The `available` checker: while a majority of the servers is healthy and connected, writes succeed.
//!
//! The time of an outage starts again at each successful write, and whenever a fault begins or ends. Clients
//! can be stuck at a server that is cut off. So the property fails only once the workload has also tried each
//! healthy server after the deadline.

use std::collections::{BTreeMap, BTreeSet};

use chaosrun_language::plan::Plan;
use chaosrun_language::plan::workload::WORKLOAD_NODE;
use serde::Deserialize;

use super::CheckResult;
use super::checker::{Checker, RunEnd};
use super::observation::{HistoryStepKind, Observation, ObservationKind, RunPhase};
use crate::outcome::cause::FailureCause;

use crate::outcome::time::{counted, human_duration};
use crate::outcome::{FindingKind, PropertyKind};

/// The event with which the run names the healthy majority, or `null` if there is none. It has no node.
pub const MAJORITY_EVENT: &str = "chaosrun.majority";
/// The event with which a workload announces an attempt to write at a server during an outage.
pub const ATTEMPT_EVENT: &str = "chaosrun.attempt";
/// The time that the last server has to answer its attempt.
const ANSWER_NS: u64 = 1_000_000_000;
const MAX_PENDING: usize = 4_096;
pub(super) const KIND: PropertyKind = PropertyKind::Liveness;

#[derive(Debug, Clone)]
pub(super) struct AvailabilityChecker {
    name: String,
    workload: String,
    servers: BTreeSet<String>,
    within_ns: u64,
    /// The workload's servers in the healthy majority. It is empty if there is no such majority.
    healthy: BTreeSet<String>,
    since_ns: u64,
    /// The first attempt at each healthy server after the deadline.
    late_attempts: BTreeMap<String, u64>,
    /// The processes that wait for a write.
    writers: BTreeSet<u64>,
    /// The writes that succeeded with a healthy majority, and those of them while a server was not in it.
    served: (u64, u64),
    is_quiet: bool,
    failure: Option<(u64, String)>,
}

impl AvailabilityChecker {
    pub fn new(name: &str, plan: &Plan, workload: &str, within_ns: u64) -> Self {
        let servers = plan
            .workload(workload)
            .into_iter()
            .flat_map(|spec| &spec.servers);
        let servers = servers.map(|server| server.node.clone());
        Self::of_servers(name, workload, servers.collect(), within_ns)
    }

    fn of_servers(name: &str, workload: &str, servers: BTreeSet<String>, within_ns: u64) -> Self {
        Self {
            name: name.to_owned(),
            workload: workload.to_owned(),
            servers,
            within_ns,
            healthy: BTreeSet::new(),
            since_ns: 0,
            late_attempts: BTreeMap::new(),
            writers: BTreeSet::new(),
            served: (0, 0),
            is_quiet: false,
            failure: None,
        }
    }

    fn restart(&mut self, now_ns: u64) {
        self.since_ns = now_ns;
        self.late_attempts.clear();
    }

    fn on_write(&mut self, now_ns: u64) {
        self.restart(now_ns);
        if !self.healthy.is_empty() {
            self.served.0 += 1;
            self.served.1 += u64::from(self.healthy.len() < self.servers.len());
        }
    }
}

impl Checker for AvailabilityChecker {
    fn observe(&mut self, observation: &Observation<'_>) {
        let now_ns = observation.time_ns;
        match (&observation.kind, observation.node) {
            // The checks of recovery take over.
            (ObservationKind::Phase(RunPhase::Quiet), _) => {
                self.is_quiet = true;
                self.healthy.clear();
            }
            (ObservationKind::Event { name, details }, None)
                if name == MAJORITY_EVENT && !self.is_quiet =>
            {
                self.healthy = &BTreeSet::deserialize(details).unwrap_or_default() & &self.servers;
                self.restart(now_ns);
            }
            (ObservationKind::Event { name, details }, Some(WORKLOAD_NODE))
                if name == ATTEMPT_EVENT =>
            {
                let server = details["server"].as_str().unwrap_or_default();
                if details["workload"] == *self.workload
                    && self.healthy.contains(server)
                    && now_ns >= self.since_ns.saturating_add(self.within_ns)
                {
                    self.late_attempts
                        .entry(server.to_owned())
                        .or_insert(now_ns);
                }
            }
            (ObservationKind::History(step), Some(WORKLOAD_NODE))
                if step.history == self.workload =>
            {
                let was_writing = self.writers.remove(&step.process);
                match step.step {
                    HistoryStepKind::Invoke
                        if step.is_write() && self.writers.len() < MAX_PENDING =>
                    {
                        self.writers.insert(step.process);
                    }
                    HistoryStepKind::Ok if was_writing => self.on_write(now_ns),
                    _ => {}
                }
            }
            _ => {}
        }
    }

    fn advance(&mut self, now_ns: u64) {
        let Some(last_ns) = self.late_attempts.values().max() else {
            return;
        };
        let due_ns = last_ns.saturating_add(ANSWER_NS);
        if self.failure.is_none()
            && self.late_attempts.len() == self.healthy.len()
            && now_ns >= due_ns
        {
            let servers = Vec::from_iter(self.healthy.iter().map(String::as_str)).join(", ");
            let [outage, promise] = [due_ns - self.since_ns, self.within_ns].map(human_duration);
            let reason = format!(
                "no write succeeded for {outage}, although {servers} were healthy and connected; the \
                 promise is {promise}"
            );
            self.failure = Some((due_ns, reason));
        }
    }

    fn has_failed(&self) -> bool {
        self.failure.is_some()
    }

    fn finish(&mut self, end: &RunEnd) -> Vec<CheckResult> {
        let (served, in_faults) = self.served;
        vec![match (&self.failure, end.cut_short()) {
            (Some((at_ns, reason)), _) => {
                CheckResult::fail(&self.name, KIND, FindingKind::Liveness, reason)
                    .because(FailureCause::Stall(
                        "a healthy majority does not serve".to_owned(),
                    ))
                    .at(*at_ns)
            }
            (None, Some(why)) => CheckResult::inconclusive(&self.name, KIND, why),
            (None, None) if served == 0 => {
                let mut result = CheckResult::inconclusive(
                    &self.name,
                    KIND,
                    "no write succeeded while a majority was healthy",
                );
                result.unreached = true;
                result
            }
            (None, None) => {
                let writes = counted(served, "write", "writes");
                let reason = format!(
                    "a healthy majority took {writes}, {in_faults} while a server was away"
                );
                CheckResult::pass(&self.name, KIND, reason).with_counts(served, 0)
            }
        }]
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::outcome::Verdict;
    use crate::property::json::ExactJson;
    use crate::property::observation::HistoryStep;

    const SECOND: u64 = 1_000_000_000;

    /// The verdict with a promise of 2 s, a write at 1 s, and these events at whole seconds.
    fn verdict(events: &[(u64, &str)]) -> Verdict {
        let servers = ["a", "b", "c"].map(str::to_owned).into();
        let mut checker = AvailabilityChecker::of_servers("available", "w", servers, 2 * SECOND);
        let event = |name: &str, details: Value| ObservationKind::Event {
            name: name.to_owned(),
            details,
        };
        let write = |step| {
            let (history, f) = ("w".to_owned(), "write".to_owned());
            ObservationKind::History(HistoryStep {
                history,
                process: 0,
                step,
                f,
                key: None,
                value: ExactJson::Null,
            })
        };
        for &(second, what) in [(0, "majority"), (1, "write")].iter().chain(events) {
            let (node, kinds) = match what {
                "majority" => (None, vec![event(MAJORITY_EVENT, json!(["a", "b"]))]),
                "no majority" => (None, vec![event(MAJORITY_EVENT, Value::Null)]),
                "write" => (
                    Some(WORKLOAD_NODE),
                    [HistoryStepKind::Invoke, HistoryStepKind::Ok]
                        .map(write)
                        .into(),
                ),
                server => (
                    Some(WORKLOAD_NODE),
                    vec![event(
                        ATTEMPT_EVENT,
                        json!({ "workload": "w", "server": server }),
                    )],
                ),
            };
            checker.advance(second * SECOND);
            for kind in kinds {
                checker.observe(&Observation {
                    seq: 0,
                    time_ns: second * SECOND,
                    node,
                    pid: None,
                    kind,
                });
            }
        }
        checker.advance(20 * SECOND);
        checker.finish(&RunEnd::completed(20 * SECOND))[0].verdict
    }

    #[test]
    fn an_outage_fails_only_if_each_healthy_server_was_tried_after_the_deadline() {
        assert_eq!(verdict(&[(3, "a"), (4, "b"), (5, "write")]), Verdict::Fail);
        for events in [
            &[(2, "a"), (4, "b"), (4, "c")][..],
            &[(3, "a"), (4, "b"), (4, "write")],
            &[(2, "majority"), (3, "a"), (4, "b")],
            &[(2, "no majority"), (5, "a"), (5, "b")],
        ] {
            assert_eq!(verdict(events), Verdict::Pass, "{events:?}");
        }
    }
}
