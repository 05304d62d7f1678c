//! Checks of logged requests. A recording is untrusted, and a replay that has diverged meets its requests in
//! the wrong state.

use chaosrun_language::plan::Plan;

use crate::executor::effect::ResolvedEffect;
use crate::kinds::{
    ClockEffect, DiskEffect, InterruptEffect, NetworkEffect, NodeEffect, OperationFault,
};
use crate::{FaultExecutor, FaultRequest, ResolvedFault};

/// How deeply requests may nest. Each level takes stack space.
const MAX_DEPTH: u32 = 256;

impl FaultExecutor<'_> {
    /// Whether policies could have made this request now.
    pub(crate) fn can_repeat(&self, request: &FaultRequest) -> bool {
        let now = self.control.now;
        let is_node = |node: &usize| *node < self.plan.nodes.len();
        let may_act = self.is_advancing && self.cue_depth < MAX_DEPTH;
        let is_before_quiet = now < self.control.quiet_from_ns;
        match request {
            FaultRequest::StartFault(fault) => may_act && is_before_quiet && self.can_start(fault),
            FaultRequest::EndFault { .. } => may_act,
            FaultRequest::EndFaultAt { at_ns, .. } | FaultRequest::SetTimer { at_ns } => {
                *at_ns >= now
            }
            FaultRequest::MoveQuietPeriod { start_ns } => is_before_quiet && *start_ns >= now,
            FaultRequest::ArmTrap { nodes, .. } => nodes.iter().all(is_node),
            FaultRequest::RearmTrap { node, .. } | FaultRequest::InterruptVcpu { node, .. } => {
                is_node(node)
            }
            FaultRequest::SkipFault { .. }
            | FaultRequest::CancelTimer(_)
            | FaultRequest::DisarmTrap { .. }
            | FaultRequest::PollWrites(_)
            | FaultRequest::CountFiring(_)
            | FaultRequest::CountSite(_)
            | FaultRequest::ReportGap(_) => true,
        }
    }

    fn can_start(&self, fault: &ResolvedFault) -> bool {
        let mut nodes = fault.targets.iter().chain(&fault.missed);
        nodes.all(|node| *node < self.plan.nodes.len())
            && fault.effects.iter().all(|effect| effect.fits(self.plan))
            && (fault.surge.is_none() || self.index.has_workloads())
            && (!fault.uses_budget() || self.budget_allows(&fault.cost))
    }
}

impl ResolvedEffect {
    /// Whether the plan has the hardware that the effect names.
    fn fits(&self, plan: &Plan) -> bool {
        let is_node = |node: &usize| *node < plan.nodes.len();
        match self {
            Self::Network(NetworkEffect::Link(link)) => {
                link.network < plan.networks.len() && link.from.iter().chain(&link.to).all(is_node)
            }
            Self::Disk(DiskEffect::Arm { node, disk, .. } | DiskEffect::Full { node, disk }) => {
                has_disk(plan, *node, *disk)
            }
            Self::Node(effect) => effect.fits(plan),
            Self::Interrupt(InterruptEffect::Ticks { node, period_ns }) => {
                is_node(node) && *period_ns > 0
            }
            Self::Action(action) => is_node(&action.target) && is_node(&action.runner),
            Self::Clock(ClockEffect::Drift { node, .. } | ClockEffect::Skew { node, .. })
            | Self::Clock(ClockEffect::Jump { node, .. })
            | Self::Interrupt(
                InterruptEffect::Delay { node, .. } | InterruptEffect::Once { node, .. },
            )
            | Self::Operation(OperationFault::DamageFile { node, .. })
            | Self::Guest { node, .. } => is_node(node),
            // The executor passes these on, and the world checks them.
            Self::Network(_) | Self::Operation(_) => true,
        }
    }
}

impl NodeEffect {
    fn fits(&self, plan: &Plan) -> bool {
        match self {
            Self::Down {
                node, new_disks, ..
            } => {
                *node < plan.nodes.len()
                    && new_disks.iter().all(|disk| has_disk(plan, *node, *disk))
            }
            Self::WriteBack { node, then, .. } => {
                matches!(**then, Self::Down { node: other, .. } if other == *node)
                    && then.fits(plan)
            }
            Self::Reset { node, .. }
            | Self::Join { node }
            | Self::Pause { node }
            | Self::Resume { node }
            | Self::Throttle { node, .. } => *node < plan.nodes.len(),
        }
    }
}

fn has_disk(plan: &Plan, node: usize, disk: usize) -> bool {
    plan.nodes
        .get(node)
        .is_some_and(|node| disk < node.disks.len())
}
