//! The kinds of faults of a dense timeline, their shares, and their durations.

use crate::released::aimed::AimedFaults;
use crate::{PolicyContext, is_crash};
use chaosrun_chance::Chance;
use chaosrun_faults::log_uniform_over;
use chaosrun_vmm::tape::fault_stream;
use chaosrun_vmm::trace::CallEvent;

use super::super::SEQUENCE;
use super::super::permits::{
    FaultPermit, PermitSource, allows_lag, fault_target, suits_dense_timelines,
};
use super::super::probe::SiteFault;
use super::{MS, PlannedStrike, Strike, stack};
use chaosrun_language::plan::fault::{
    CrashState, DiskAction, FaultEffect, FaultSpec, NetworkAction, NodeAction, NodePick,
    PartitionLayout, Upgrade,
};
use chaosrun_language::scenario::vocab::{Family, FaultKind, NetworkKind, NodeKind, ProcessKind};

const PARTITION: FaultKind = FaultKind::Network(NetworkKind::Partition);
const JOIN: FaultKind = FaultKind::Process(ProcessKind::Join);
/// A spare joins before one in this many faults.
const JOIN_ODDS: u64 = 6;
/// The longest fault that waits for a reaction, if the scenario leaves the duration open.
const OPEN_ENDED_NS: u64 = 10_000 * MS;
/// One in this many outages and slow disks lasts about as long as a measured timeout.
const NEAR_TIMEOUT_ODDS: u64 = 4;
/// The first reactions to an outage that count as timeouts.
const MEASUREMENTS: u64 = 2;
/// One in this many power losses hits all nodes, if the scenario allows that.
const ALL_NODES_ODDS: u64 = 4;
/// Crashes have a small share because of their cost, but each kind comes early once.
const FIRST_CRASH_FACTOR: u64 = 8;
/// The first lag of a timeline is the shortest, and so the cheapest.
const FIRST_LAG_FACTOR: u64 = 4;
/// One in this many partitions and pauses ends at one of the first rare activities, such as an election.
const REACTION_ODDS: u64 = 3;
const MAX_REACTIONS: u64 = 3;
/// One seed in this many has each of these as its most common fault. Among all others, they are too rare to
/// meet the right node at the right time.
const FOCUS_ODDS: u64 = 16;
const FOCUSES: [DenseStep; 4] = [
    DenseStep::LateMessage,
    DenseStep::LateMessage,
    DenseStep::Pause,
    DenseStep::Rolling,
];
const FOCUS_WEIGHT: u64 = 48;
/// Of the other seeds, one in this many consists of partitions with maintenance, if there are actions.
const MAINTENANCE_ODDS: u64 = 3;
/// Those seeds, and one in this many others, wait for a read at each server.
const PATIENCE_ODDS: u64 = 8;
const SHORTEST_OUTAGE_NS: u64 = 20 * MS;
/// The range from which a fault that need not end at once draws its least duration.
const LEAST_DURATION_NS: (u64, u64) = (50 * MS, 2_000 * MS);
/// The range of the time for which half of the faults go on after a write has succeeded. A deposed leader
/// can only mislead clients during that time.
const LINGER_NS: (u64, u64) = (20 * MS, 1_000 * MS);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DenseStep {
    Partition,
    Pause,
    PowerLoss,
    /// Any other crash of a node or process.
    Crash,
    /// A hold or an error of the call, or a fault of its connection.
    Operation,
    /// A partition for a number of writes.
    Lag,
    /// A hold of one connection's data.
    LateMessage,
    /// A graceful restart or an upgrade, often of one server after another.
    Rolling,
    Other,
}

impl DenseStep {
    pub const ALL: [Self; 9] = [
        Self::Partition,
        Self::Pause,
        Self::PowerLoss,
        Self::Crash,
        Self::Operation,
        Self::Lag,
        Self::LateMessage,
        Self::Rolling,
        Self::Other,
    ];

    pub const IN_CATCH_UP: [Self; 5] = [
        Self::Partition,
        Self::Pause,
        Self::PowerLoss,
        Self::Crash,
        Self::Operation,
    ];

    /// The steps that plan no further ones.
    pub const BRIEF: [Self; 6] = [
        Self::Partition,
        Self::Pause,
        Self::PowerLoss,
        Self::Crash,
        Self::Operation,
        Self::Other,
    ];

    pub const DURING_RESTART: [Self; 3] = [Self::Partition, Self::Pause, Self::Other];

    fn of(permit: &FaultPermit<'_>) -> Self {
        let kind = permit.kind;
        let generator = permit.generator();
        match kind {
            FaultKind::Process(ProcessKind::ProcessRestart) if generator.is_some() => Self::Rolling,
            _ if permit.upgrade().is_some() => Self::Rolling,
            FaultKind::Network(NetworkKind::Partition) => Self::Partition,
            FaultKind::Node(NodeKind::Pause) | FaultKind::Process(ProcessKind::ProcessPause) => {
                Self::Pause
            }
            FaultKind::Node(NodeKind::PowerLoss) => Self::PowerLoss,
            _ if is_crash(kind) => Self::Crash,
            _ if kind.family() == Family::Operation => Self::Operation,
            _ => Self::Other,
        }
    }
}

/// What all faults of a seed have in common. Seeds differ, so that one kind cannot crowd out another.
pub(crate) struct DenseStyle {
    crashes: u64,
    pauses: u64,
    others: u64,
    /// Of eight faults, how many start a sequence, and how many get a second one during their recovery.
    pub sequences: u64,
    pub follow_ups: u64,
    /// Of eight crashes, how many are followed by a fault at another node before the restart is over.
    overlaps: u64,
    focus: Option<DenseStep>,
    /// Whether actions are aimed at its outages.
    pub maintains: bool,
    /// Whether the next fault waits until each server has answered a read.
    pub awaits_reads: bool,
}

impl AimedFaults {
    pub(super) fn step_permits<'p>(
        &self,
        at: u64,
        step: DenseStep,
        node: usize,
        cx: &PolicyContext<'_, 'p>,
    ) -> Vec<FaultPermit<'p>> {
        let mut permits = self.permits(at, node, cx);
        permits.retain(|permit| {
            let is_upgraded =
                |it: &Upgrade| !it.rolls_back && cx.executor.nodes().guest(node) == Some(&it.new);
            let suits_step = match step {
                // Any permit allows a short hold.
                DenseStep::Operation => true,
                DenseStep::Lag => {
                    permit.kind == PARTITION && permit.is_open_ended() && allows_lag(cx.plan)
                }
                DenseStep::LateMessage => {
                    permit.kind == PARTITION
                        && permit.generator().is_some()
                        && self.dense.late_message.is_none()
                }
                _ => {
                    step == DenseStep::of(permit)
                        && permit.kind != JOIN
                        && !permit.upgrade().is_some_and(is_upgraded)
                }
            };
            suits_step && suits_dense_timelines(cx.plan, permit.kind)
        });
        permits
    }

    /// The nodes that this kind of fault may hit now.
    pub(super) fn step_targets(
        &self,
        at: u64,
        step: DenseStep,
        cx: &PolicyContext<'_, '_>,
    ) -> Vec<usize> {
        let is_target = |node: &usize| {
            !self.step_permits(at, step, *node, cx).is_empty() && self.may_impair(at, &[*node], cx)
        };
        (0..cx.plan.nodes.len()).filter(is_target).collect()
    }

    /// Draws one of the kinds of faults among `steps` that are allowed now.
    pub(super) fn draw_dense_step(
        &mut self,
        at: u64,
        steps: &[DenseStep],
        cx: &mut PolicyContext<'_, '_>,
    ) -> Option<DenseStep> {
        let style = dense_style(cx);
        let is_cluster = has_several_servers(cx);
        let weights = Vec::from_iter(steps.iter().map(|&step| {
            let Some(&node) = self.step_targets(at, step, cx).first() else {
                return 0;
            };
            // Restarts cost far more than anything else.
            let restarts = self.restarts_of(&self.step_permits(at, step, node, cx)[0], cx);
            let weight = match step {
                _ if cx.schedule.index.is_stack => stack::step_weight(step),
                _ if style.focus == Some(step) => FOCUS_WEIGHT,
                DenseStep::Partition if is_cluster => 12,
                DenseStep::Partition => 1,
                DenseStep::Pause => style.pauses,
                DenseStep::PowerLoss | DenseStep::Crash if is_cluster => {
                    style.crashes.div_ceil(restarts)
                }
                DenseStep::PowerLoss => 24,
                DenseStep::Crash => 8,
                DenseStep::Operation => 2,
                DenseStep::Lag => u64::from(self.dense.serves_in_faults != Some(false)),
                DenseStep::LateMessage => 3 * u64::from(is_cluster),
                DenseStep::Rolling
                    if self
                        .step_permits(at, step, node, cx)
                        .iter()
                        .any(|it| it.upgrade().is_some()) =>
                {
                    6
                }
                DenseStep::Rolling => 2,
                DenseStep::Other => style.others,
            };
            let factor = match step {
                _ if self.dense.tried.contains(&step) => 1,
                DenseStep::PowerLoss | DenseStep::Crash => FIRST_CRASH_FACTOR,
                DenseStep::Lag => FIRST_LAG_FACTOR,
                _ => 1,
            };
            weight * factor
        }));
        let total: u64 = weights.iter().sum();
        let mut drawn = (total > 0).then(|| cx.stream(SEQUENCE).below(total))?;
        for (&step, weight) in steps.iter().zip(weights) {
            match drawn.checked_sub(weight) {
                Some(rest) => drawn = rest,
                None => return Some(step),
            }
        }
        None
    }

    /// The number of nodes that a permit's crash takes down.
    fn restarts_of(&self, permit: &FaultPermit<'_>, cx: &PolicyContext<'_, '_>) -> u64 {
        let PermitSource::Scheduled(fault, _) = permit.source else {
            return 1;
        };
        match fault_target(&fault.action) {
            Some(target) if target.pick == NodePick::All => {
                cx.schedule.index.node_set(&target.from).len().max(1) as u64
            }
            _ => 1,
        }
    }

    fn step_faults<'p>(
        &mut self,
        at: u64,
        step: DenseStep,
        node: usize,
        call: Option<&CallEvent>,
        cx: &mut PolicyContext<'_, 'p>,
    ) -> Vec<SiteFault<'p>> {
        if step == DenseStep::LateMessage {
            let longest_ns = self
                .step_permits(at, step, node, cx)
                .first()
                .map(|permit| self.longest_ns(at, permit, cx));
            return Vec::from_iter(longest_ns.map(|ns| SiteFault::Late((ns, ns).into())));
        }
        let at_call = call.map(|event| self.site_faults(at, event, cx));
        let mut at_call = at_call.unwrap_or_default();
        if step == DenseStep::Operation {
            at_call.retain(|it| !matches!(it, SiteFault::Crash { .. } | SiteFault::Permitted(_)));
            if cx.schedule.index.is_stack {
                stack::prefer_connection_faults(&mut at_call);
            }
            return at_call;
        }
        at_call.retain(|it| {
            matches!(
                it,
                SiteFault::Crash {
                    all_nodes: true,
                    ..
                }
            )
        });
        if step == DenseStep::PowerLoss
            && !at_call.is_empty()
            && cx.stream(SEQUENCE).below(ALL_NODES_ODDS) == 0
        {
            return at_call;
        }
        let mut permits = self.step_permits(at, step, node, cx);
        if cx.schedule.index.is_stack && call.is_some_and(|event| event.call.is_on_client_socket())
        {
            stack::prefer_process_kills(&mut permits);
        }
        permits.into_iter().map(SiteFault::Permitted).collect()
    }

    /// The longest time that a fault may wait for the system. TCP needs as long again to resume, which
    /// must not use up the quiet period.
    fn longest_ns(&self, at: u64, permit: &FaultPermit<'_>, cx: &PolicyContext<'_, '_>) -> u64 {
        let open_ns = OPEN_ENDED_NS.min(cx.executor.quiet_from_ns().saturating_sub(at) / 2);
        permit
            .duration
            .max_ns
            .max(if permit.is_open_ended() { open_ns } else { 0 })
    }

    /// Sometimes starts a spare, so that the next fault meets its join.
    pub(super) fn maybe_join(&mut self, at: u64, cx: &mut PolicyContext<'_, '_>) {
        let mut permits = (0..cx.plan.nodes.len()).flat_map(|node| self.permits(at, node, cx));
        if let Some(permit) = permits.find(|permit| permit.kind == JOIN)
            && cx.stream(SEQUENCE).below(JOIN_ODDS) == 0
            && let Some(join) = self.use_permit(SEQUENCE, permit, cx)
        {
            cx.try_start(&join);
        }
    }

    /// Starts a fault. The inner value is its ID, if it lasts.
    pub(super) fn start_own_fault(
        &mut self,
        fault: &FaultSpec,
        cx: &mut PolicyContext<'_, '_>,
    ) -> Option<Option<u64>> {
        let first_id = cx.executor.next_fault_id();
        cx.try_start(fault)
            .then(|| self.own_faults(cx).into_iter().find(|id| *id >= first_id))
    }

    /// Sets how long a permitted fault lasts at most. Returns whether it must run for all of that time.
    fn size_fault(
        &mut self,
        at: u64,
        planned: PlannedStrike,
        permit: &FaultPermit<'_>,
        fault: &mut FaultSpec,
        cx: &mut PolicyContext<'_, '_>,
    ) -> bool {
        let longest_ns = self.longest_ns(at, permit, cx);
        let is_outage = matches!(planned.step, DenseStep::Partition | DenseStep::Pause);
        let is_slow_disk = matches!(fault.action, FaultEffect::Disk(DiskAction::DiskSlow { .. }));
        let is_drawn_near =
            (is_outage || is_slow_disk) && cx.stream(SEQUENCE).below(NEAR_TIMEOUT_ODDS) == 0;
        if cx.schedule.index.is_stack && is_outage && fault.duration.is_some() {
            let ns = self
                .draw_stack_outage(longest_ns, cx)
                .max(permit.duration.min_ns);
            fault.duration = Some((ns, ns).into());
            return true;
        }
        let near_ns = planned
            .duration_ns
            .or_else(|| is_drawn_near.then(|| self.draw_near_timeout(longest_ns, cx))?);
        let (ns, runs_out) = match (&mut fault.action, near_ns) {
            _ if planned.step == DenseStep::Lag => {
                self.raise_lag(fault, longest_ns);
                return true;
            }
            (FaultEffect::Disk(DiskAction::DiskSlow { disks, by }), Some(ns))
                if permit.generator().is_some() =>
            {
                *by = (ns, ns).into();
                disks.times = Some(cx.stream(SEQUENCE).range(1, 3));
                (longest_ns.min(3 * ns), true)
            }
            _ if !is_outage || fault.duration.is_none() => return false,
            (_, Some(ns)) => {
                if planned.duration_ns.is_none() {
                    self.plan_row(
                        PlannedStrike {
                            kind: Some(permit.kind),
                            duration_ns: Some(ns),
                            ..planned
                        },
                        cx,
                    );
                }
                (ns, true)
            }
            // Writes go on during most partial partitions, and the harm comes with the timeouts.
            (
                FaultEffect::Network(NetworkAction::Partition {
                    split: PartitionLayout::Partial { .. },
                    ..
                }),
                _,
            ) => {
                let max_ns = permit.duration.max_ns;
                (
                    cx.stream(SEQUENCE)
                        .range(max_ns / 4, max_ns + max_ns / 4)
                        .min(max_ns),
                    true,
                )
            }
            _ => (
                self.draw_longest_outage(permit.duration.max_ns, longest_ns, cx),
                false,
            ),
        };
        fault.duration = Some((ns, ns).into());
        runs_out
    }

    /// Lets half of the graceful restarts and upgrades go on with the other servers.
    fn plan_roll(
        &mut self,
        at: u64,
        first: PlannedStrike,
        kind: FaultKind,
        cx: &mut PolicyContext<'_, '_>,
    ) {
        if first.kind.is_some()
            || !self.dense.planned.is_empty()
            || cx.stream(SEQUENCE).below(2) == 0
        {
            return;
        }
        for node in (0..cx.plan.nodes.len()).filter(|node| *node != first.node) {
            if self
                .step_permits(at, first.step, node, cx)
                .iter()
                .any(|permit| permit.kind == kind)
            {
                let place = cx
                    .stream(SEQUENCE)
                    .below(self.dense.planned.len() as u64 + 1);
                self.dense.planned.insert(
                    place as usize,
                    PlannedStrike {
                        node,
                        kind: Some(kind),
                        ..first
                    },
                );
            }
        }
    }

    /// Draws when a partition or pause ends if no write succeeds. Most wait for a failover once the system
    /// has shown that it can do without a node. The rest end before or around its timeouts.
    fn draw_longest_outage(
        &mut self,
        max_ns: u64,
        longest_ns: u64,
        cx: &mut PolicyContext<'_, '_>,
    ) -> u64 {
        let sixteenths = match self.dense.serves_in_faults {
            _ if !has_several_servers(cx) => 2,
            Some(true) => 10,
            None => 4,
            Some(false) => 1,
        };
        let stream = cx.stream(SEQUENCE);
        match stream.below(16) < sixteenths {
            true if self.dense.serves_in_faults == Some(false) => max_ns,
            true => longest_ns,
            false => log_uniform_over(stream, SHORTEST_OUTAGE_NS.min(max_ns), (max_ns / 2).max(1)),
        }
    }

    /// Injects a fault at a node, which is stopped at `call` if there is one. Returns how to end it.
    pub(super) fn inject_dense_fault(
        &mut self,
        at: u64,
        planned: PlannedStrike,
        call: Option<&CallEvent>,
        cx: &mut PolicyContext<'_, '_>,
    ) -> Option<Strike> {
        let PlannedStrike { step, node, .. } = planned;
        let mut faults = self.step_faults(at, step, node, call, cx);
        if let Some(kind) = planned.kind {
            faults.retain(|it| matches!(it, SiteFault::Permitted(permit) if permit.kind == kind));
        }
        let chosen = *faults.get(cx.stream(SEQUENCE).below(faults.len() as u64) as usize)?;
        let maintenance = self.draw_maintenance(at, planned, cx);
        self.dense.allows_partial =
            step == DenseStep::Partition && planned.kind.is_none() && maintenance.is_none();
        let fault = self.draw_site_fault(SEQUENCE, chosen, cx);
        self.dense.allows_partial = false;
        let mut fault = fault?;
        let runs_out = match chosen {
            SiteFault::Permitted(permit) if maintenance.is_some() => {
                let longest_ns = self.longest_ns(at, &permit, cx);
                fault.duration = fault.duration.and(Some((longest_ns, longest_ns).into()));
                false
            }
            SiteFault::Permitted(permit) => self.size_fault(at, planned, &permit, &mut fault, cx),
            SiteFault::Stall(range) if cx.schedule.index.is_stack => {
                let ns = self.draw_stack_outage(range.max_ns, cx).max(range.min_ns);
                fault.duration = Some((ns, ns).into());
                true
            }
            _ => false,
        };
        // At a flush, half of the power losses get a drawn state of the disk, and the rest lose all its
        // writes.
        if let Some(event) = call
            && cx.stream(SEQUENCE).below(2) == 0
        {
            let state = cx.stream(SEQUENCE).any();
            self.set_crash_state(&mut fault, event, state, cx);
        } else if let FaultEffect::Node(NodeAction::PowerLoss { torn, keep, .. }) =
            &mut fault.action
            && call.is_some_and(|event| event.unflushed_pages > 0)
        {
            *torn = Chance::NEVER;
            *keep = Some(CrashState::First(0));
        }
        let strike = self.draw_strike(at, step, runs_out, cx);
        self.dense.tried.insert(step);
        let overlaps = dense_style(cx).overlaps;
        if matches!(step, DenseStep::PowerLoss | DenseStep::Crash)
            && has_several_servers(cx)
            && cx.stream(SEQUENCE).below(8) < overlaps
        {
            self.dense.overlapped_crash_ns = Some(at);
        }
        let id = self.start_own_fault(&fault, cx)?;
        self.dense
            .late_message
            .iter_mut()
            .for_each(|late| late.on_next_fault(at));
        match (step, id) {
            (DenseStep::Lag, Some(id)) => self.follow_laggard(at, id, node),
            (DenseStep::LateMessage, Some(id)) => self.follow_late_message(at, id, node, cx),
            (DenseStep::Rolling, _) => self.plan_roll(at, planned, fault.action.kind(), cx),
            (DenseStep::Partition, Some(_)) => self.maybe_slow_clock(at, node, &fault, cx),
            _ => {}
        }
        self.dense.maintenance = maintenance;
        Some(strike)
    }

    /// Draws how a fault ends, unless it `runs_out`.
    fn draw_strike(
        &mut self,
        at: u64,
        step: DenseStep,
        runs_out: bool,
        cx: &mut PolicyContext<'_, '_>,
    ) -> Strike {
        let is_outage = matches!(step, DenseStep::Partition | DenseStep::Pause);
        let is_stack = cx.schedule.index.is_stack;
        let stream = cx.stream(SEQUENCE);
        let reactions =
            (is_outage && stream.below(REACTION_ODDS) == 0).then(|| stream.range(1, MAX_REACTIONS));
        let mut draw_or_zero =
            |is_zero: bool, (min_ns, max_ns)| match is_zero && stream.below(2) == 0 {
                true => 0,
                false => log_uniform_over(stream, min_ns, max_ns),
            };
        // Other faults, such as a slow disk, do not stop writes, and need time to matter.
        let least_ns = draw_or_zero(step != DenseStep::Other, LEAST_DURATION_NS);
        let linger_ns = draw_or_zero(true, LINGER_NS);
        Strike {
            began_ns: at,
            earliest_end_ns: if runs_out { u64::MAX } else { at + least_ns },
            // No write tells when the next fault may join a stack's slow network.
            linger_ns: (!is_stack || step != DenseStep::Other).then_some(linger_ns),
            reactions_left: if runs_out { None } else { reactions },
            may_overlap: step == DenseStep::Other && !runs_out,
            measurements_left: if is_outage { MEASUREMENTS } else { 0 },
        }
    }
}

pub(crate) fn dense_style(cx: &PolicyContext<'_, '_>) -> DenseStyle {
    let mut stream = cx.schedule.random.tape.stream(&fault_stream("dense/style"));
    let mut draw = |choices: [u64; 4]| choices[stream.below(4) as usize];
    let mut style = DenseStyle {
        focus: None,
        maintains: false,
        awaits_reads: false,
        crashes: draw([3, 4, 6, 12]),
        pauses: draw([0, 3, 3, 6]),
        others: draw([0, 3, 3, 6]),
        sequences: draw([1, 2, 3, 6]),
        follow_ups: draw([0, 1, 2, 4]),
        overlaps: draw([2, 4, 6, 8]),
    };
    if cx.schedule.index.is_stack {
        // Without acknowledgements, these would only pile up restarts.
        style.sequences = 0;
        style.overlaps = 0;
        style.follow_ups /= 2;
    } else if has_several_servers(cx) {
        style.focus = FOCUSES.get(stream.below(FOCUS_ODDS) as usize).copied();
        style.maintains = stream.below(MAINTENANCE_ODDS) == 0
            && style.focus.is_none()
            && !cx.plan.faults.actions.is_empty();
        style.awaits_reads = stream.below(PATIENCE_ODDS) == 0 || style.maintains;
    }
    if style.maintains {
        style.focus = Some(DenseStep::Partition);
    }
    if style.focus.is_some() {
        style.sequences = 1;
    }
    style
}

fn has_several_servers(cx: &PolicyContext<'_, '_>) -> bool {
    cx.schedule
        .index
        .node_set(cx.schedule.index.system_nodes())
        .len()
        > 1
}
