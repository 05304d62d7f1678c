//! Preparation of a fault for injection: resolving its targets, effects and cost in the budget.

use std::collections::BTreeSet;

use super::FaultInjector;
use super::budget::FaultCost;
use super::details::FaultDetail;
use super::effect::ResolvedEffect;
use crate::plan::fault::{FaultTarget, NodePick};

/// A fault whose targets and random parameters have been resolved.
#[derive(Debug, Default)]
pub(super) struct PreparedFault {
    pub effects: Vec<ResolvedEffect>,
    pub cost: FaultCost,
    pub targets: BTreeSet<usize>,
    /// Nodes of the target set that were skipped because their init was not accepting requests.
    pub missed: BTreeSet<usize>,
    pub details: Vec<FaultDetail>,
}

/// The state that a node must be in to be a fault's target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TargetRequirement {
    Nothing,
    Up,
    /// Up and not paused.
    Running,
    Paused,
    /// The node's init, which applies the fault, accepts requests.
    Init,
}

/// The properties of a fault that determine its targets and its cost in the budget.
#[derive(Debug, Clone, Copy)]
pub(super) struct FaultTraits {
    pub needs: TargetRequirement,
    /// Whether the fault makes its targets unavailable to the cluster.
    pub impairs: bool,
    /// Whether the fault has a duration.
    pub lasts: bool,
}

impl FaultInjector<'_> {
    pub(super) fn networks(&self, names: &[String]) -> Vec<usize> {
        let all = self.plan.networks.iter().enumerate();
        all.filter(|(_, network)| names.contains(&network.name))
            .map(|(i, _)| i)
            .collect()
    }

    /// The indices of the nodes on a network.
    pub(super) fn members(&self, network: usize) -> Vec<usize> {
        let names = &self.plan.networks[network].members;
        let all = self.plan.nodes.iter().enumerate();
        all.filter(|(_, node)| names.contains(&node.name))
            .map(|(i, _)| i)
            .collect()
    }

    /// Draws a fault's targets, and calls `effect` to resolve its effect on each.
    pub(super) fn prepare_on_nodes(
        &mut self,
        name: &str,
        target: &FaultTarget,
        traits: FaultTraits,
        mut effect: impl FnMut(&mut Self, usize) -> ResolvedEffect,
    ) -> Option<PreparedFault> {
        let nodes = self.pick_targets(name, target, |this, node| {
            this.is_eligible(node, traits.needs)
        })?;
        let mut prepared = PreparedFault::default();
        if traits.needs == TargetRequirement::Init && target.pick == NodePick::All {
            let all = self.node_set(&target.from).into_iter();
            prepared.missed = all.filter(|node| !nodes.contains(node)).collect();
        }
        for node in nodes {
            prepared.targets.insert(node);
            prepared.effects.push(effect(self, node));
        }
        if traits.impairs {
            prepared.cost.nodes = prepared.targets.clone();
        }
        prepared.cost.lasts = traits.lasts;
        Some(prepared)
    }

    fn is_eligible(&self, node: usize, needs: TargetRequirement) -> bool {
        match needs {
            TargetRequirement::Nothing => true,
            TargetRequirement::Up => self.nodes.is_up(node),
            TargetRequirement::Running => self.nodes.is_up(node) && !self.nodes.is_paused(node),
            TargetRequirement::Paused => self.nodes.is_paused(node),
            TargetRequirement::Init => self.nodes.accepts_requests(node),
        }
    }
}
