//! Preparation of a fault for injection: resolving its targets, effects and cost in the budget.

use std::collections::BTreeSet;

use super::ambush::AmbushState;
use super::budget::FaultCost;
use super::calls::CallTraps;
use super::details::FaultDetail;
use super::effect::ResolvedEffect;
use super::nodes::NodeFaultStates;
use super::plan_index::PlanIndex;
use super::roles::RoleTable;
use super::storm::StormState;
use super::streams::FaultStreams;
use crate::plan::ModelRule;
use crate::plan::Plan;
use crate::plan::fault::{FaultTarget, NodePick};
use crate::plan::model::DurationRange;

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
    /// A spare that has not joined.
    Spare,
    /// Its clock does not drift yet.
    SteadyClock,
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

/// Decides what the plan leaves open about a fault. It can change nothing but the positions of streams, so a
/// fault that the budget then refuses has no other effect.
pub(super) struct FaultResolver<'a> {
    pub plan: &'a Plan,
    pub index: &'a PlanIndex<'a>,
    pub nodes: &'a NodeFaultStates,
    pub calls: &'a CallTraps,
    pub roles: &'a RoleTable,
    pub ambush: &'a AmbushState,
    pub storm: Option<StormState>,
    pub now: u64,
    /// The node that a fault with one random target must hit.
    pub victim: Option<usize>,
    pub random: &'a mut FaultStreams,
}

impl FaultResolver<'_> {
    /// Draws a fault's targets, and calls `effect` to resolve its effect on each.
    pub(super) fn prepare_on_nodes(
        &mut self,
        name: &str,
        target: &FaultTarget,
        traits: FaultTraits,
        mut effect: impl FnMut(&mut Self, usize) -> ResolvedEffect,
    ) -> Option<PreparedFault> {
        let spares_boots = matches!(
            traits.needs,
            TargetRequirement::Up | TargetRequirement::Running
        ) && self.plan.has(ModelRule::SparedBoots)
            && self
                .plan
                .faults
                .random
                .iter()
                .any(|generator| generator.name == name);
        let nodes = self.pick_targets(name, target, |this, node| {
            this.is_eligible(node, traits.needs) && !(spares_boots && this.nodes.is_booting(node))
        })?;
        let mut prepared = PreparedFault::default();
        if traits.needs == TargetRequirement::Init && target.pick == NodePick::All {
            let all = self.members(&target.from).into_iter();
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
            TargetRequirement::Spare => self.nodes.awaits_join(node),
            TargetRequirement::SteadyClock => !self.nodes.is_drifting(node),
            TargetRequirement::Up => self.nodes.is_up(node),
            TargetRequirement::Running => self.nodes.is_up(node) && !self.nodes.is_paused(node),
            TargetRequirement::Paused => self.nodes.is_paused(node),
            TargetRequirement::Init => self.nodes.accepts_requests(node),
        }
    }

    pub(super) fn draw_duration(&mut self, name: &str, range: &DurationRange) -> u64 {
        let drawn = self.random.stream(name).range(range.min_ns, range.max_ns);
        self.index
            .duration(self.now, self.shorten_duration(drawn, range))
    }
}
