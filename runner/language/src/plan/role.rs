//! The part that a node or guest plays in a scenario.

use super::ModelRule;
use super::model::{GuestSource, NodeSpec, Plan};
use super::workload::{WORKLOAD_NODE, WorkloadSpec};
use crate::scenario::vocab::FaultKind;

/// Docker's default. A program that ignores its signal would use up a timeline in any much longer time.
const STOP_GRACE_NS: u64 = 10_000_000_000;
const MAX_STOP_GRACE_NS: u64 = 30_000_000_000;

/// The name of the set of the nodes that a kind of fault spares.
pub(super) fn spared_set(kind: FaultKind) -> String {
    format!("spared from {}", kind.name())
}

/// The part that a node plays.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeRole {
    /// It belongs to the system under test.
    Server,
    /// It has test commands, and may belong to the system as well.
    Tester,
    /// The scenario gives it the role `client`.
    Client,
    /// It runs the workloads.
    Workload,
    /// It runs `load` and `check` commands.
    Suite,
    /// It stores the shared volumes.
    Volumes,
}

impl NodeSpec {
    pub(super) fn is_client(&self) -> bool {
        self.roles.iter().any(|role| role == "client")
    }
}

impl Plan {
    /// The part of one of the plan's nodes.
    pub fn role_of(&self, node: &NodeSpec) -> NodeRole {
        let mut guests = node
            .workloads
            .iter()
            .filter_map(|process| self.guests.get(&process.guest));
        if node.runs_suite {
            NodeRole::Suite
        } else if self.volume_node().is_some_and(|it| it.name == node.name) {
            NodeRole::Volumes
        } else if node.name == WORKLOAD_NODE {
            NodeRole::Workload
        } else if node.is_client() {
            NodeRole::Client
        } else if guests.any(|guest| guest.tests.is_some()) {
            NodeRole::Tester
        } else {
            NodeRole::Server
        }
    }

    /// Whether the node with this index may belong to the system under test.
    pub fn is_server(&self, index: usize) -> bool {
        let role = self.nodes.get(index).map(|node| self.role_of(node));
        matches!(role, Some(NodeRole::Server | NodeRole::Tester))
    }

    /// Whether faults of this kind must not hit the node with this index.
    pub fn is_spared_from(&self, index: usize, kind: FaultKind) -> bool {
        let spared = self.node_sets.get(&spared_set(kind));
        spared
            .zip(self.nodes.get(index))
            .is_some_and(|(all, node)| all.contains(&node.name))
    }

    /// The time that the programs of the node with this index get to exit after their stop signal.
    pub fn stop_grace_ns(&self, index: usize) -> u64 {
        let programs = self.nodes[index].workloads.iter();
        let own = programs.filter_map(|it| self.guests.get(&it.guest)?.container.stop_grace_ns);
        own.max().unwrap_or(STOP_GRACE_NS).min(MAX_STOP_GRACE_NS)
    }

    /// Whether the node is a Compose service, which finds the others through DNS.
    pub fn discovers_services(&self, node: &NodeSpec) -> bool {
        let mut guests = node
            .workloads
            .iter()
            .filter_map(|process| self.guests.get(&process.guest));
        self.has(ModelRule::ServiceDiscovery)
            && node.roles.iter().any(|role| role == "service")
            && guests.any(|guest| matches!(guest.program, GuestSource::Image { .. }))
    }

    /// The workloads that run on a node of their own.
    pub fn workloads(&self) -> impl Iterator<Item = &WorkloadSpec> {
        self.guests
            .values()
            .filter_map(|guest| match &guest.program {
                GuestSource::Workload { spec } => Some(&**spec),
                _ => None,
            })
    }

    /// The one of these that has this name.
    pub fn workload(&self, name: &str) -> Option<&WorkloadSpec> {
        self.workloads().find(|workload| workload.name == name)
    }

    /// Whether a guest is the embedded adapter of a workload.
    pub fn is_adapter(&self, guest: &str) -> bool {
        self.workloads()
            .any(|workload| workload.adapter_guest() == guest)
    }
}

impl WorkloadSpec {
    /// Whether the client encrypts its connections.
    #[must_use]
    pub fn uses_tls(&self) -> bool {
        self.options.get("tls").is_some_and(|value| value == "true")
    }

    /// The name of the guest that runs its embedded adapter.
    pub(super) fn adapter_guest(&self) -> String {
        format!("adapter-{}", self.name)
    }
}
