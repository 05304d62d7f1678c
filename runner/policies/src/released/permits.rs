//! The faults that a search may inject at a time and node of its own choice.
//!
//! A failure is only a bug under faults that the scenario says the system tolerates. So each such fault is
//! one that a `random`, `every` or `between` block could have injected, or a milder form of it.

use crate::released::aimed::AimedFaults;
use crate::released::dense::are_servers_back;
use crate::schedule::ScheduleTimer;
use crate::{PolicyContext, is_crash};
use chaosrun_faults::{FaultCost, draw_partial_layout, log_uniform_over, one_of};
use chaosrun_language::plan::fault::{
    FaultEffect, FaultGenerator, FaultSpec, FaultTarget, FaultTrigger, NetworkAction, NodeAction,
    NodePick, PartitionLayout, ProcessAction, ScheduledFaults, Upgrade,
};
use chaosrun_language::plan::model::DurationRange;
use chaosrun_language::plan::{ModelRule, Plan};
use chaosrun_language::scenario::vocab::{
    DiskKind, Family, FaultKind, NetworkKind, NodeKind, OperationFaultKind,
};

/// One in this many crashes of a dense timeline lasts longer than it must. A boot outlasts most timeouts.
const LONGER_DOWNTIME_ODDS: u64 = 4;

/// A kind of fault that the plan allows now.
#[derive(Debug, Clone, Copy)]
pub(super) struct FaultPermit<'p> {
    pub kind: FaultKind,
    /// How long the fault may last, or keep its target down.
    pub duration: DurationRange,
    pub source: PermitSource<'p>,
}

impl<'p> FaultPermit<'p> {
    pub const fn generator(&self) -> Option<&'p FaultGenerator> {
        match self.source {
            PermitSource::Generator(generator) => Some(generator),
            PermitSource::Scheduled(..) => None,
        }
    }

    pub fn upgrade(&self) -> Option<&'p Upgrade> {
        self.generator()?.sizes.as_ref()?.upgrade.as_ref()
    }

    /// Whether a fault may last longer than its range, for example until the system has reacted.
    pub const fn is_open_ended(&self) -> bool {
        matches!(self.source, PermitSource::Generator(generator) if generator.is_open_ended)
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) enum PermitSource<'p> {
    Generator(&'p FaultGenerator),
    /// A scheduled fault, and the event that injecting it uses up.
    Scheduled(&'p FaultSpec, Option<ScheduleTimer>),
}

/// Whether faults with this source come from permits, and so stand in for those of the plan.
pub fn is_search_source(source: &str) -> bool {
    [super::SEQUENCE, super::probe::PROBE].contains(&source)
}

/// The node set of a fault that can be aimed at one of its members.
fn target_set(action: &FaultEffect) -> Option<&str> {
    match action {
        FaultEffect::Network(NetworkAction::Partition {
            split: PartitionLayout::Groups { among, .. },
            ..
        }) => Some(among),
        _ => Some(&fault_target(action)?.from),
    }
}

pub(super) fn fault_target(action: &FaultEffect) -> Option<&FaultTarget> {
    match action {
        FaultEffect::Node(action) => Some(action.target()),
        FaultEffect::Process(action) => Some(action.target()),
        FaultEffect::Operation(action) => Some(action.target()),
        FaultEffect::Network(NetworkAction::Partition {
            split: PartitionLayout::Isolate { target, .. },
            ..
        }) => Some(target),
        _ => None,
    }
}

/// A block's only fault and its duration, if it ends by itself.
fn self_ending(faults: &[FaultSpec]) -> Option<(&FaultSpec, DurationRange)> {
    let [fault] = faults else { return None };
    Some((
        fault,
        fault.duration.or(fault.action.restart_after().copied())?,
    ))
}

/// Whether clients expect faults until the quiet period. Otherwise they may count on the calm that follows
/// the scenario's last fault.
fn expects_late_faults(plan: &Plan) -> bool {
    let faults = &plan.faults;
    let scheduled = faults
        .schedule
        .iter()
        .filter_map(|block| match block.trigger {
            FaultTrigger::Between { end_ns, .. } => Some(end_ns),
            FaultTrigger::Every {
                until_ns,
                times: None,
                ..
            } => Some(until_ns),
            _ => None,
        });
    let mut ends = scheduled.chain(faults.random.iter().map(|generator| generator.until_ns));
    faults.dense
        || plan.workloads().next().is_some()
        || ends.any(|end_ns| end_ns >= faults.quiet_from_ns)
}

/// Whether a dense timeline repeats the scheduled faults at times of its own. Any other schedule is a script
/// whose steps may depend on each other, and runs as it is written.
pub(super) fn has_repeatable_schedule(plan: &Plan) -> bool {
    expects_late_faults(plan)
        && plan.faults.schedule.iter().all(|block| {
            matches!(
                block.trigger,
                FaultTrigger::At { .. } | FaultTrigger::Between { .. } | FaultTrigger::Every { .. }
            ) && self_ending(&block.faults)
                .is_some_and(|(fault, _)| suits_dense_timelines(plan, fault.action.kind()))
        })
}

/// Whether a dense timeline may use a kind of fault. No write shows that a system has repaired a damaged
/// disk, so the damage of many faults would add up, unless the budget limits it.
pub fn suits_dense_timelines(plan: &Plan, kind: FaultKind) -> bool {
    use DiskKind::{BitFlip, LostFlush, MisdirectedWrite, TornWrite};
    use OperationFaultKind::{FileCorrupt, FileTruncate};
    match kind {
        FaultKind::Disk(BitFlip | LostFlush | MisdirectedWrite | TornWrite)
        | FaultKind::Operation(FileCorrupt | FileTruncate) => plan.faults.budget.disks.is_some(),
        _ => kind.family() != Family::Action,
    }
}

/// Whether a dense timeline has any fault to draw from.
pub fn allows_dense_faults(plan: &Plan) -> bool {
    let mut drawn = plan
        .faults
        .random
        .iter()
        .flat_map(|generator| &generator.kinds);
    drawn.any(|kind| suits_dense_timelines(plan, *kind))
        || !plan.faults.schedule.is_empty() && has_repeatable_schedule(plan)
}

/// Whether a search may keep a server away until it is far behind.
pub fn allows_lag(plan: &Plan) -> bool {
    let cuts_off = |generator: &FaultGenerator| {
        generator.is_open_ended
            && generator
                .kinds
                .contains(&FaultKind::Network(NetworkKind::Partition))
            && (generator.start_ns, generator.until_ns) == (0, plan.faults.quiet_from_ns)
    };
    plan.workloads().any(|workload| workload.servers.len() > 1)
        && plan.faults.random.iter().any(cuts_off)
}

/// A block's fault with its duration and target set, if it can be injected at other times. Faults in one
/// block may depend on each other, and one without an end on a later `heal`.
pub(crate) fn standalone(faults: &[FaultSpec]) -> Option<(&FaultSpec, DurationRange, &str)> {
    let (fault, duration) = self_ending(faults)?;
    Some((fault, duration, target_set(&fault.action)?))
}

/// Whether the plan lets `node` crash at any time from the start of a run.
pub fn allows_early_crash(plan: &Plan, node: &String) -> bool {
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
pub fn least_downtime_ns(plan: &Plan) -> u64 {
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
pub fn restarts_at_once(plan: &Plan) -> bool {
    plan.has(ModelRule::InstantLoneRestart) && plan.nodes.len() == 1
}

impl AimedFaults {
    /// The permits for `node` at time `at`, one for each kind. They do not consider the budget.
    pub(super) fn permits<'p>(
        &self,
        at: u64,
        node: usize,
        cx: &PolicyContext<'_, 'p>,
    ) -> Vec<FaultPermit<'p>> {
        let has_node = |set: &str| cx.schedule.index.has_member(set, node);
        let mut permits = Vec::new();
        for generator in &cx.plan.faults.random {
            if has_node(&generator.target.from)
                && (generator.start_ns..cx.window_end(generator.until_ns)).contains(&at)
            {
                let duration = generator.duration;
                let source = PermitSource::Generator(generator);
                let kinds = generator.kinds.iter().filter(|kind| cx.is_possible(**kind));
                permits.extend(kinds.map(|&kind| FaultPermit {
                    kind,
                    duration,
                    source,
                }));
            }
        }
        if cx.repeats_schedule() {
            let blocks = cx.plan.faults.schedule.iter();
            permits.extend(blocks.filter_map(|block| self.repeated_permit(at, node, block, cx)));
            return permits;
        }
        for (index, scheduled) in cx.plan.faults.schedule.iter().enumerate() {
            let event = ScheduleTimer::Trigger(index);
            let uses_up = match scheduled.trigger {
                FaultTrigger::Every {
                    period_ns,
                    start_ns,
                    until_ns,
                    times: None,
                    ..
                } if at < cx.window_end(until_ns) && (start_ns <= at || start_ns == period_ns) => {
                    None
                }
                FaultTrigger::Between { start_ns, .. }
                    if start_ns <= at
                        && cx.schedule.timers.pending().any(|queued| queued == event) =>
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
                let kind = fault.action.kind();
                let source = PermitSource::Scheduled(fault, uses_up);
                permits.push(FaultPermit {
                    kind,
                    duration,
                    source,
                });
            }
        }
        permits
    }

    /// The permit of a block that a dense timeline repeats. Its fault keeps its targets and its earliest
    /// time. It overlaps another only as a crash during a restart, and only if the block itself could.
    fn repeated_permit<'p>(
        &self,
        at: u64,
        node: usize,
        block: &'p ScheduledFaults,
        cx: &PolicyContext<'_, 'p>,
    ) -> Option<FaultPermit<'p>> {
        let (fault, duration) = self_ending(&block.faults)?;
        let (window, times) = match block.trigger {
            FaultTrigger::At { at_ns } => (at_ns..u64::MAX, 1),
            FaultTrigger::Between {
                start_ns, times, ..
            } => (start_ns..u64::MAX, times),
            FaultTrigger::Every {
                period_ns,
                start_ns,
                until_ns,
                times,
                ..
            } => {
                let start_ns = if start_ns == period_ns { 0 } else { start_ns };
                (start_ns..cx.window_end(until_ns), times.unwrap_or(u64::MAX))
            }
            _ => return None,
        };
        let kind = fault.action.kind();
        let set = target_set(&fault.action).unwrap_or(cx.schedule.index.system_nodes());
        let is_allowed = window.contains(&at)
            && cx.schedule.index.has_member(set, node)
            && self.own_faults(cx).is_empty()
            && (times > 1 && is_crash(kind) || are_servers_back(cx.plan, cx.executor))
            && (!is_crash(kind) || self.may_crash_again(&fault.action, times, node));
        is_allowed.then_some(FaultPermit {
            kind,
            duration,
            source: PermitSource::Scheduled(fault, None),
        })
    }

    /// Whether a crash leaves as many nodes untouched as a block that fires so many `times` would. A system
    /// may keep its data in memory, and no write shows that a restarted node has got it back.
    fn may_crash_again(&self, crash: &FaultEffect, times: u64, node: usize) -> bool {
        let crashed = &self.dense.crashed;
        match fault_target(crash).map(|target| target.pick) {
            Some(NodePick::All) => true,
            Some(NodePick::Any { count: 1 }) => {
                crashed.contains(&node) || (crashed.len() as u64) < times
            }
            _ => self.dense.crashes < times,
        }
    }

    /// Whether the budget allows making these nodes unavailable.
    pub(super) fn may_impair(&self, at: u64, nodes: &[usize], cx: &PolicyContext<'_, '_>) -> bool {
        let cost = FaultCost {
            nodes: nodes.iter().copied().collect(),
            ..FaultCost::default()
        };
        at < cx.executor.quiet_from_ns()
            && cx.executor.accepts_faults(at)
            && cx
                .executor
                .budget()
                .allows(at, &cost, 0, &cx.executor.unavailable_nodes())
    }

    /// Draws a fault called `name` from a permit.
    pub(super) fn use_permit(
        &mut self,
        name: &str,
        permit: FaultPermit<'_>,
        cx: &mut PolicyContext<'_, '_>,
    ) -> Option<FaultSpec> {
        let mut fault = match permit.source {
            PermitSource::Generator(generator) => {
                let mut fault = cx.draw_fault(generator, permit.kind)?;
                if let FaultEffect::Network(NetworkAction::Partition { split, .. }) =
                    &mut fault.action
                {
                    // Clients keep reaching the node, so that they can see it misbehave.
                    let set = &generator.target.from;
                    let among = if cx.schedule.index.node_set(set).len() > 1 {
                        set
                    } else {
                        "all"
                    }
                    .to_owned();
                    let count = cx.schedule.index.node_set(set).len();
                    let partial = self
                        .dense
                        .wants_partial_partition()
                        .then(|| draw_partial_layout(cx.stream(name), set, count));
                    *split = partial.flatten().unwrap_or(PartitionLayout::Isolate {
                        target: one_of(set),
                        among,
                    });
                }
                fault
            }
            PermitSource::Scheduled(fault, uses_up) => {
                uses_up
                    .into_iter()
                    .for_each(|event| cx.schedule.timers.cancel_first(event, cx.executor));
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
            let is_brief = restarts_at_once(cx.plan)
                || cx.is_dense() && cx.stream(name).below(LONGER_DOWNTIME_ODDS) != 0;
            let ns = match is_brief {
                true => least_ns,
                false => log_uniform_over(cx.stream(name), least_ns, max_ns),
            };
            *restart_after = Some((ns, ns).into());
        }
        if is_crash(permit.kind) {
            self.dense.crashes += 1;
            self.dense.crashed.extend(cx.schedule.victim);
        }
        name.clone_into(&mut fault.name);
        Some(fault)
    }
}
