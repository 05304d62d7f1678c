//! The faults that a search may inject at a time and node of its own choice.
//!
//! A failure is only a bug under faults that the scenario says the system tolerates. So each such fault is
//! one that a `random`, `every` or `between` block could have injected, or a milder form of it.

use super::budget::FaultCost;
use super::calls::one_of;
use super::queue::ScheduledEvent;
use super::storm::log_uniform_over;
use super::{FaultInjector, is_crash};
use crate::plan::ModelRule;
use crate::plan::Plan;
use crate::plan::fault::{
    FaultEffect, FaultGenerator, FaultSpec, FaultTrigger, NetworkAction, NodeAction,
    PartitionLayout, ProcessAction,
};
use crate::plan::model::DurationRange;
use crate::scenario::vocab::{FaultKind, NodeKind};

/// A kind of fault that the plan allows now.
#[derive(Debug, Clone, Copy)]
pub(super) struct FaultPermit<'p> {
    pub kind: FaultKind,
    /// How long the fault may last, or keep its target down.
    pub duration: DurationRange,
    pub source: PermitSource<'p>,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum PermitSource<'p> {
    Generator(&'p FaultGenerator),
    /// A scheduled fault, and the event that injecting it uses up.
    Scheduled(&'p FaultSpec, Option<ScheduledEvent>),
}

/// Whether faults with this source come from permits, and so stand in for those of the plan.
pub fn is_search_source(source: &str) -> bool {
    [super::SEQUENCE, super::probe::PROBE].contains(&source)
}

/// The node set of a fault that can be aimed at one of its members.
fn target_set(action: &FaultEffect) -> Option<&str> {
    let target = match action {
        FaultEffect::Node(action) => action.target(),
        FaultEffect::Process(action) => action.target(),
        FaultEffect::Operation(action) => action.target(),
        FaultEffect::Network(NetworkAction::Partition { split, .. }) => match split {
            PartitionLayout::Isolate { target, .. } => target,
            PartitionLayout::Groups { among, .. } => return Some(among),
            PartitionLayout::Sides { .. } => return None,
        },
        _ => return None,
    };
    Some(&target.from)
}

/// A block's fault with its duration and target set, if it can be injected at other times. Faults in one
/// block may depend on each other, and one without an end on a later `heal`.
pub(super) fn standalone(faults: &[FaultSpec]) -> Option<(&FaultSpec, DurationRange, &str)> {
    let [fault] = faults else { return None };
    let duration = fault.duration.or(fault.action.restart_after().copied())?;
    Some((fault, duration, target_set(&fault.action)?))
}

/// Whether the plan lets `node` crash at any time from the start of a run.
pub(crate) fn allows_early_crash(plan: &Plan, node: &String) -> bool {
    let has_node = |set: &str| {
        plan.node_sets
            .get(set)
            .is_some_and(|set| set.contains(node))
    };
    let stops_node =
        |kind: &FaultKind| matches!(kind, FaultKind::Node(NodeKind::Kill | NodeKind::PowerLoss));
    let mut random = plan
        .faults
        .random
        .iter()
        .filter(|generator| generator.start_ns == 0);
    let periodic = plan.faults.schedule.iter().filter(|scheduled| {
        matches!(scheduled.trigger, FaultTrigger::Every { period_ns, start_ns, .. } if start_ns <= period_ns)
    });
    random
        .any(|generator| has_node(&generator.target.from) && generator.kinds.iter().any(stops_node))
        || periodic
            .filter_map(|scheduled| standalone(&scheduled.faults))
            .any(|(fault, _, set)| has_node(set) && stops_node(&fault.action.kind()))
}

/// The longest of the least times for which the plan's crashes keep a node down.
pub(crate) fn least_downtime_ns(plan: &Plan) -> u64 {
    let random = plan.faults.random.iter();
    let random = random.filter(|generator| generator.kinds.iter().copied().any(is_crash));
    let scheduled = plan
        .faults
        .schedule
        .iter()
        .filter_map(|block| standalone(&block.faults));
    let scheduled = scheduled.filter(|(fault, ..)| is_crash(fault.action.kind()));
    let durations = random
        .map(|generator| generator.duration)
        .chain(scheduled.map(|it| it.1));
    durations.map(|duration| duration.min_ns).max().unwrap_or(0)
}

/// Whether a search's crashes last no longer than they must. Only other nodes could notice.
pub(crate) fn restarts_at_once(plan: &Plan) -> bool {
    plan.has(ModelRule::InstantLoneRestart) && plan.nodes.len() == 1
}

impl<'p> FaultInjector<'p> {
    /// The permits for `node` at time `at`, one for each kind. They do not consider the budget.
    pub(super) fn permits(&self, at: u64, node: usize) -> Vec<FaultPermit<'p>> {
        let has_node = |set: &str| {
            self.index
                .sets
                .get(set)
                .is_some_and(|set| set.contains(&node))
        };
        let mut permits = Vec::new();
        for generator in &self.plan.faults.random {
            if has_node(&generator.target.from)
                && (generator.start_ns..generator.until_ns).contains(&at)
            {
                let (duration, source) = (generator.duration, PermitSource::Generator(generator));
                let kinds = generator
                    .kinds
                    .iter()
                    .filter(|kind| self.is_possible(**kind));
                permits.extend(kinds.map(|&kind| FaultPermit {
                    kind,
                    duration,
                    source,
                }));
            }
        }
        for (index, scheduled) in self.plan.faults.schedule.iter().enumerate() {
            let event = ScheduledEvent::Trigger(index);
            let uses_up = match scheduled.trigger {
                FaultTrigger::Every {
                    period_ns,
                    start_ns,
                    until_ns,
                    times: None,
                    ..
                } if at < until_ns && (start_ns <= at || start_ns == period_ns) => None,
                FaultTrigger::Between { start_ns, .. }
                    if start_ns <= at && self.queue.iter().any(|queued| queued == event) =>
                {
                    Some(event)
                }
                _ => continue,
            };
            if let Some((fault, duration, set)) = standalone(&scheduled.faults)
                && has_node(set)
                && permits
                    .iter()
                    .all(|permit| permit.kind != fault.action.kind())
            {
                let (kind, source) = (fault.action.kind(), PermitSource::Scheduled(fault, uses_up));
                permits.push(FaultPermit {
                    kind,
                    duration,
                    source,
                });
            }
        }
        permits
    }

    /// Whether the budget allows making these nodes unavailable.
    pub(super) fn may_impair(&self, at: u64, nodes: &[usize]) -> bool {
        let cost = FaultCost {
            nodes: nodes.iter().copied().collect(),
            ..FaultCost::default()
        };
        (self.stopped_until..self.quiet_from_ns).contains(&at)
            && !self.holds_faults()
            && self.budget.allows(at, &cost, 0, &self.control.nodes.down())
    }

    /// Draws a fault called `name` from a permit.
    pub(super) fn use_permit(&mut self, name: &str, permit: FaultPermit<'_>) -> Option<FaultSpec> {
        let mut fault = match permit.source {
            PermitSource::Generator(generator) => {
                let mut fault = self.draw_fault(generator, permit.kind)?;
                if let FaultEffect::Network(NetworkAction::Partition { split, .. }) =
                    &mut fault.action
                {
                    // Clients keep reaching the node, so that they can see it misbehave.
                    let set = &generator.target.from;
                    let among = if self.index.node_set(set).len() > 1 {
                        set
                    } else {
                        "all"
                    }
                    .to_owned();
                    *split = PartitionLayout::Isolate {
                        target: one_of(set),
                        among,
                    };
                }
                fault
            }
            PermitSource::Scheduled(fault, uses_up) => {
                uses_up
                    .into_iter()
                    .for_each(|event| self.queue.remove_first(event));
                fault.clone()
            }
        };
        if let FaultEffect::Node(
            NodeAction::Kill { restart_after, .. } | NodeAction::PowerLoss { restart_after, .. },
        )
        | FaultEffect::Process(ProcessAction::ProcessKill { restart_after, .. }) =
            &mut fault.action
        {
            // Mostly restart while the peers still rely on the node's earlier state.
            let DurationRange { min_ns, max_ns } = permit.duration;
            let least_ns = min_ns.max(1_000_000).min(max_ns);
            let ns = match restarts_at_once(self.plan) {
                true => least_ns,
                false => log_uniform_over(self.random.stream(name), least_ns, max_ns),
            };
            *restart_after = Some((ns, ns).into());
        }
        name.clone_into(&mut fault.name);
        Some(fault)
    }
}
