//! The `services-recover` checker: every guest with a readiness probe is ready at the end of the run,
//! unless a fault still keeps it down.

use std::collections::{BTreeMap, BTreeSet};

use chaosrun_language::plan::Plan;

use super::check_result::CheckResult;
use super::checker::{Checker, RunEnd};
use super::observation::{
    InitObservation, NodeChange, Observation, ObservationKind, ProcessExitStatus, RunPhase,
};
use super::recovery::unrecovered;
use crate::outcome::time::counted;
use crate::outcome::{PropertyKind, PropertyOrigin};

const KIND: PropertyKind = PropertyKind::Liveness;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ServiceHealth {
    NotStarted,
    Starting {
        pid: u32,
    },
    Ready,
    Exited(ProcessExitStatus),
    StoppedByFault,
    /// A job that has done its work.
    Completed,
}

#[derive(Debug, Clone)]
pub(super) struct ServicesChecker {
    name: String,
    /// The services of each node.
    services: BTreeMap<String, BTreeMap<String, ServiceHealth>>,
    /// The guests that may exit with code 0.
    jobs: BTreeSet<String>,
    active_faults: BTreeSet<u64>,
    /// When the scenario started or the last fault ended.
    healed_ns: u64,
    starts: u64,
    /// The first error of each node's init since it booted, which can explain why a service did not start.
    init_errors: BTreeMap<String, String>,
}

impl ServicesChecker {
    pub fn new(name: &str, plan: &Plan) -> Self {
        let has_probe = |guest: &&String| {
            plan.guests
                .get(*guest)
                .is_some_and(|spec| spec.ready.is_some())
        };
        let services = plan.nodes.iter().map(|node| {
            let guests = node
                .workloads
                .iter()
                .map(|process| &process.guest)
                .filter(has_probe);
            let states = guests.map(|guest| (guest.clone(), ServiceHealth::NotStarted));
            (node.name.clone(), states.collect())
        });
        Self {
            name: name.to_owned(),
            services: services.collect(),
            jobs: plan
                .guests
                .keys()
                .filter(|name| plan.guests[*name].may_complete())
                .cloned()
                .collect(),
            active_faults: BTreeSet::new(),
            healed_ns: 0,
            starts: 0,
            init_errors: BTreeMap::new(),
        }
    }

    fn first_problem(&self) -> Option<String> {
        self.services.iter().find_map(|(node, services)| {
            services.iter().find_map(|(service, health)| match health {
                ServiceHealth::Ready | ServiceHealth::Completed | ServiceHealth::StoppedByFault => {
                    None
                }
                ServiceHealth::NotStarted => {
                    let cause = self
                        .init_errors
                        .get(node)
                        .map_or(String::new(), |error| format!(": {error}"));
                    Some(format!("{service} on {node} has not started again{cause}"))
                }
                ServiceHealth::Starting { .. } => {
                    Some(format!("{service} on {node} is running but not ready"))
                }
                ServiceHealth::Exited(status) => {
                    Some(format!("{service} on {node} is down with {status}"))
                }
            })
        })
    }
}

/// The state that an observation on its node puts a service in, if it concerns the service.
fn next_health(
    service: &str,
    health: ServiceHealth,
    observation: &Observation<'_>,
) -> Option<ServiceHealth> {
    Some(match &observation.kind {
        ObservationKind::Node(_) if health == ServiceHealth::Completed => return None,
        ObservationKind::Node(NodeChange::Crashed) => ServiceHealth::StoppedByFault,
        ObservationKind::Node(NodeChange::Restarted | NodeChange::Reset | NodeChange::Exited) => {
            ServiceHealth::NotStarted
        }
        ObservationKind::Init(InitObservation::NotStarted { process, .. })
            if process == service =>
        {
            ServiceHealth::NotStarted
        }
        ObservationKind::Init(InitObservation::Started { process, pid }) if process == service => {
            ServiceHealth::Starting { pid: *pid }
        }
        ObservationKind::Init(InitObservation::Ended {
            process,
            status,
            by_fault,
            ..
        }) if process == service => match by_fault {
            true => ServiceHealth::StoppedByFault,
            false => ServiceHealth::Exited(*status),
        },
        ObservationKind::Setup { .. }
            if health
                == (ServiceHealth::Starting {
                    pid: observation.pid?,
                }) =>
        {
            ServiceHealth::Ready
        }
        _ => return None,
    })
}

impl Checker for ServicesChecker {
    fn observe(&mut self, observation: &Observation<'_>) {
        match &observation.kind {
            ObservationKind::FaultBegan { id, .. } => _ = self.active_faults.insert(*id),
            ObservationKind::FaultEnded { id } => {
                self.active_faults.remove(id);
                self.healed_ns = observation.time_ns;
            }
            ObservationKind::Phase(RunPhase::Ready)
            | ObservationKind::Node(NodeChange::Restarted) => {
                self.healed_ns = observation.time_ns;
                self.init_errors
                    .remove(observation.node.unwrap_or_default());
            }
            ObservationKind::Init(InitObservation::Trouble(error)) => {
                let node = observation.node.unwrap_or_default().to_owned();
                self.init_errors
                    .entry(node)
                    .or_insert_with(|| error.clone());
            }
            _ => {}
        }
        let services = observation
            .node
            .and_then(|node| self.services.get_mut(node));
        for (service, health) in services.into_iter().flatten() {
            if let Some(next) = next_health(service, *health, observation) {
                self.starts += u64::from(next == ServiceHealth::Ready);
                let is_done = next == ServiceHealth::Exited(ProcessExitStatus::Code(0))
                    && self.jobs.contains(service);
                *health = if is_done {
                    ServiceHealth::Completed
                } else {
                    next
                };
            }
        }
    }

    fn has_failed(&self) -> bool {
        false
    }

    fn finish(&mut self, end: &RunEnd) -> Vec<CheckResult> {
        let mut result = match (end.cut_short(), self.first_problem()) {
            (Some(why), _) => CheckResult::inconclusive(&self.name, KIND, why),
            (None, None) => CheckResult::pass(
                &self.name,
                KIND,
                "every service is ready, unless a fault keeps it down",
            ),
            (None, Some(problem)) => {
                let healed_ns = match self.active_faults.is_empty() {
                    true => end.time_ns.saturating_sub(self.healed_ns),
                    false => 0,
                };
                unrecovered(&self.name, KIND, &problem, healed_ns).at(end.time_ns)
            }
        };
        result.origin = PropertyOrigin::BuiltIn;
        vec![result.checked(counted(self.starts, "start", "starts"))]
    }
}
