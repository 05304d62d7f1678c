//! Lookups in a plan, by the indices of its nodes and networks.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::resolver::nearby::NearbyFaults;
use chaosrun_language::plan::Plan;
use chaosrun_language::plan::fault::FaultSpec;
use chaosrun_language::plan::model::{NodeSpec, ReadinessProbe};
use chaosrun_language::plan::property::PropertyCheck;
use chaosrun_language::plan::suite::SuiteRole;
use chaosrun_language::plan::workload::SYSTEM_NODES;

/// A plan with its node sets resolved. Clones share them.
#[derive(Debug, Clone)]
pub struct PlanIndex<'p> {
    pub(crate) plan: &'p Plan,
    pub(crate) sets: Arc<BTreeMap<&'p str, Vec<usize>>>,
    /// How this run varies the plan's faults. `sets` already have the nodes that it chose.
    pub(crate) nearby: Option<Arc<NearbyFaults>>,
    /// See [`Plan::is_tested_stack`].
    pub is_stack: bool,
}

impl<'p> PlanIndex<'p> {
    pub(crate) fn new(plan: &'p Plan) -> Self {
        Self::with_variation(plan, None)
    }

    /// The plan's faults as a run with this seed varies them.
    pub fn for_seed(plan: &'p Plan, seed: u64) -> Self {
        Self::with_variation(plan, NearbyFaults::draw(plan, seed).map(Arc::new))
    }

    fn with_variation(plan: &'p Plan, nearby: Option<Arc<NearbyFaults>>) -> Self {
        let names = plan.nodes.iter().map(|node| node.name.as_str());
        let index: BTreeMap<&str, usize> = names.zip(0..).collect();
        let sets = plan.node_sets.iter().map(|(name, members)| {
            let known = members.iter().filter_map(|name| index.get(name.as_str()));
            let varied = known.map(|node| nearby.as_ref().map_or(*node, |it| it.nodes[*node]));
            (name.as_str(), varied.collect())
        });
        let sets = Arc::new(sets.collect());
        Self {
            plan,
            sets,
            nearby,
            is_stack: plan.is_tested_stack(),
        }
    }

    /// When a trigger is due that the plan has at `at_ns`.
    pub fn time(&self, at_ns: u64) -> u64 {
        self.nearby
            .as_ref()
            .map_or(at_ns, |nearby| nearby.time(at_ns))
    }

    /// The length of a fault or a delay that starts at `now`, and has `ns` in the plan.
    pub fn duration(&self, now: u64, ns: u64) -> u64 {
        let varied_ns = self
            .nearby
            .as_ref()
            .map_or(ns, |nearby| nearby.duration(now, ns));
        match self.plan.faults.deployment.downtime_ns {
            0 => varied_ns,
            promised_ns => varied_ns.min(promised_ns.max(ns)),
        }
    }

    /// The node whose faults `node` takes in this run.
    fn planned_for(&self, node: usize) -> &'p NodeSpec {
        let planned = self
            .nearby
            .as_ref()
            .and_then(|it| it.nodes.iter().position(|other| *other == node));
        &self.plan.nodes[planned.unwrap_or(node)]
    }

    /// The disk of `node` that stands for the one that a fault calls `name`.
    pub(crate) fn disk_on<'a>(&'a self, node: usize, name: &'a str) -> &'a str {
        let mut pairs = self
            .planned_for(node)
            .disks
            .iter()
            .zip(&self.plan.nodes[node].disks);
        pairs
            .find(|(planned, _)| planned.name == name)
            .map_or(name, |(_, own)| &own.name)
    }

    /// The guest of `node` that stands for the one that a fault calls `name`.
    pub(crate) fn guest_on<'a>(&'a self, node: usize, name: &'a str) -> &'a str {
        let mut pairs = self
            .planned_for(node)
            .workloads
            .iter()
            .zip(&self.plan.nodes[node].workloads);
        pairs
            .find(|(planned, _)| planned.guest == name)
            .map_or(name, |(_, own)| &own.guest)
    }

    /// The guests that have test commands, with their nodes.
    pub(crate) fn guests_with_tests(&self) -> impl Iterator<Item = (usize, &str)> {
        let nodes = self.plan.nodes.iter().enumerate();
        let all =
            nodes.flat_map(|(index, node)| node.workloads.iter().map(move |w| (index, &*w.guest)));
        all.filter(|(_, name)| {
            self.plan
                .guests
                .get(*name)
                .is_some_and(|guest| guest.tests.is_some())
        })
    }

    pub(crate) fn has_quiet_period(&self) -> bool {
        self.plan.faults.quiet_from_ns < self.plan.run.duration_ns
    }

    /// The name of the set of all nodes but the workload's.
    pub fn system_nodes(&self) -> &'static str {
        if self.sets.contains_key(SYSTEM_NODES) {
            SYSTEM_NODES
        } else {
            "all"
        }
    }

    /// Whether the plan is that of a crash test.
    pub fn is_exhaustive(&self) -> bool {
        !self.plan.faults.exhaustive.is_empty()
    }

    /// One of the faults of a trigger.
    pub fn fault(&self, trigger: usize, index: usize) -> &'p FaultSpec {
        &self.plan.faults.schedule[trigger].faults[index]
    }

    /// The further calls that a call trigger lets pass, if this run is a variation.
    pub fn extra_calls(&self) -> Option<u64> {
        self.nearby.as_ref().map(|nearby| nearby.extra_calls)
    }

    /// Whether a node set has this member.
    pub fn has_member(&self, set: &str, node: usize) -> bool {
        self.sets.get(set).is_some_and(|set| set.contains(&node))
    }

    /// The members of a node set.
    pub fn node_set(&self, name: &str) -> Vec<usize> {
        self.sets.get(name).cloned().unwrap_or_default()
    }

    pub(crate) fn networks(&self, names: &[String]) -> Vec<usize> {
        let all = self.plan.networks.iter().enumerate();
        all.filter(|(_, network)| names.contains(&network.name))
            .map(|(i, _)| i)
            .collect()
    }

    /// The indices of the nodes on a network.
    pub(crate) fn members(&self, network: usize) -> Vec<usize> {
        let names = &self.plan.networks[network].members;
        let all = self.plan.nodes.iter().enumerate();
        all.filter(|(_, node)| names.contains(&node.name))
            .map(|(i, _)| i)
            .collect()
    }

    pub(crate) fn checks_services(&self) -> bool {
        self.plan
            .properties
            .iter()
            .any(|property| property.check == PropertyCheck::ServicesRecover)
    }

    pub(crate) fn suite_nodes(&self) -> impl Iterator<Item = usize> {
        (0..self.plan.nodes.len()).filter(|index| self.plan.nodes[*index].runs_suite)
    }

    pub(crate) fn loads(&self) -> Vec<usize> {
        let suite = &self.plan.suite;
        (0..suite.len())
            .filter(|index| suite[*index].role == SuiteRole::Load)
            .collect()
    }

    /// Whether any program of the node has a `ready` condition for which `is_wanted` holds.
    pub(crate) fn has_probe(
        &self,
        node: &NodeSpec,
        is_wanted: fn(&ReadinessProbe) -> bool,
    ) -> bool {
        let mut guests = node
            .workloads
            .iter()
            .filter_map(|process| self.plan.guests.get(&process.guest));
        guests.any(|guest| guest.ready.as_ref().is_some_and(is_wanted))
    }

    /// Whether a `tolerates` block has derived faults.
    pub fn has_promises(&self) -> bool {
        self.plan
            .faults
            .random
            .iter()
            .any(|generator| generator.sizes.is_some())
    }

    /// Whether a program of the node may complete, and then stay down at a restart.
    pub(crate) fn has_jobs(&self, node: usize) -> bool {
        let mut processes = self.plan.nodes[node].workloads.iter();
        processes.any(|process| {
            self.plan
                .guests
                .get(&process.guest)
                .is_some_and(|guest| guest.may_complete())
        })
    }

    /// Whether the plan has a workload.
    pub fn has_workloads(&self) -> bool {
        self.sets.contains_key(SYSTEM_NODES)
    }

    /// The index of the workloads' node, which comes last.
    pub(crate) fn workload_node(&self) -> usize {
        self.plan.selectable_nodes().len() - 1
    }
}
