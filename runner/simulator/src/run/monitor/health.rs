//! Whether all services are healthy, for the checks that wait for that.

use std::collections::{BTreeMap, BTreeSet};

use chaosrun_protocol::setup::PORTS_EVENT;
use serde::Deserialize;

use crate::plan::ModelRule;
use crate::plan::Plan;
use crate::property::ServicesChecker;
use crate::property::checker::Checker;
use crate::property::observation::{InitObservation, NodeChange, Observation, ObservationKind};

/// A service may close a port for good, so it has this long after its start to open them all again.
const PORT_GRACE_NS: u64 = 30_000_000_000;

#[derive(Debug, Clone)]
pub(crate) struct HealthMonitor {
    services: ServicesChecker,
    ports: BTreeMap<String, NodePorts>,
}

/// The TCP listeners of a node. They stand in for the health checks that its services lack.
#[derive(Debug, Clone, Default)]
struct NodePorts {
    open: BTreeSet<u16>,
    ever: BTreeSet<u16>,
    started_ns: u64,
}

impl HealthMonitor {
    /// Returns `None` if nothing in the plan waits for health.
    pub fn new(plan: &Plan) -> Option<Self> {
        let has_tests = plan.has(ModelRule::RecoveryChecks)
            && plan.guests.values().any(|guest| guest.tests.is_some());
        (has_tests || plan.has_checks()).then(|| Self {
            services: ServicesChecker::new("", plan),
            ports: BTreeMap::new(),
        })
    }

    pub fn observe(&mut self, observation: &Observation<'_>) {
        self.services.observe(observation);
        let Some(node) = observation.node else { return };
        match (&observation.kind, self.ports.get_mut(node)) {
            (ObservationKind::Event { name, details }, _) if name == PORTS_EVENT => {
                let ports = self.ports.entry(node.to_owned()).or_default();
                ports.open = BTreeSet::deserialize(&details["ports"]).unwrap_or_default();
                ports.ever.extend(&ports.open);
            }
            (ObservationKind::Node(NodeChange::Crashed | NodeChange::Restarted), Some(ports)) => {
                ports.open.clear()
            }
            (ObservationKind::Init(InitObservation::Started { .. }), Some(ports)) => {
                ports.started_ns = observation.time_ns;
            }
            _ => {}
        }
    }

    /// Why the cluster is not healthy.
    pub fn problem(&self, now_ns: u64) -> Option<String> {
        let closed = |(node, ports): (&String, &NodePorts)| {
            let port = ports.ever.difference(&ports.open).next()?;
            (now_ns.saturating_sub(ports.started_ns) < PORT_GRACE_NS)
                .then(|| format!("{node} does not listen on port {port} again"))
        };
        self.services
            .first_problem(now_ns)
            .or_else(|| self.ports.iter().find_map(closed))
    }
}
