//! Dense timelines: many aimed faults in one run, each as soon as the system has recovered from the last.
//!
//! A fault waits for a call at the least-tried of the [sites] that the run itself has seen. It ends once a
//! new write has succeeded. The next one waits until all servers are back, and another write has succeeded.
//! Some faults get a second one at whatever they cause, some overlap with the next, and some start a
//! [sequence](super::sequence).
//!
//! Decisions fall on fixed ticks or at traps, so they do not depend on where windows end.

mod lag;
mod late;
mod maintenance;
mod recovery;
mod sites;
mod stack;
mod steps;
mod timeouts;

use crate::PolicyContext;
use crate::released::aimed::{AimTimer, AimedFaults, TrapPurpose};
use chaosrun_faults::{FaultExecutor, WARM_UP_NS, mounted_disk};
use chaosrun_language::plan::Plan;
use std::collections::BTreeSet;

use chaosrun_vmm::trace::{CallEvent, CallKind, CallTrap};

use chaosrun_language::scenario::vocab::FaultKind;

use super::SEQUENCE;
use sites::{KnownSites, SiteCandidate};
pub(super) use steps::{DenseStep, dense_style};

const MS: u64 = 1_000_000;
const TICK_NS: u64 = 10 * MS;
/// While no trap has fired, the next class of sites joins after each such interval.
const WIDEN_EVERY_NS: u64 = 40 * MS;
/// After this long, any call will do, and after twice as long the fault needs none.
const AIM_PATIENCE_NS: u64 = 500 * MS;
/// A fault that lasts this long gives the other servers time to take over.
const LONG_FAULT_NS: u64 = 2_000 * MS;
/// Writes have stalled if none that began this recently has succeeded.
const STALL_NS: u64 = 1_000 * MS;
/// The most sites at which a second fault waits.
const MAX_FOLLOW_UP_SITES: usize = 8;
/// A second fault follows one in this many first calls at a site.
const NEW_SITE_ODDS: u64 = 8;

/// A fault that is in effect.
#[derive(Debug, Clone, Copy)]
struct Strike {
    began_ns: u64,
    earliest_end_ns: u64,
    /// How long it goes on after a write has succeeded; `None` once one has.
    linger_ns: Option<u64>,
    /// The rare activities after which it ends in any case.
    reactions_left: Option<u64>,
    /// Whether the next fault may begin before this one ends, once a write has succeeded.
    may_overlap: bool,
    /// The first reactions that still count as measurements of a timeout.
    measurements_left: u64,
}

impl Strike {
    /// A fault that ends at the first write after `began_ns`.
    const fn until_write(began_ns: u64) -> Self {
        Self {
            began_ns,
            earliest_end_ns: began_ns,
            linger_ns: Some(0),
            reactions_left: None,
            may_overlap: false,
            measurements_left: 0,
        }
    }
}

#[derive(Debug, Clone, Default)]
enum DensePhase {
    #[default]
    Off,
    /// Waits until the servers are back, and then for a write.
    Recovering {
        since_ns: u64,
        are_back: bool,
    },
    Resting {
        until_ns: u64,
    },
    Aiming {
        step: DenseStep,
        since_ns: u64,
        /// The sites that have no trap yet, best last.
        sites: Vec<SiteCandidate>,
    },
    Striking(Strike),
    InSequence,
    /// A server stays away until the tape changes.
    Lagging,
}

/// A fault that continues another: a rolling restart, an outage in a row, or what makes a message late.
#[derive(Debug, Clone, Copy)]
struct PlannedStrike {
    step: DenseStep,
    node: usize,
    /// The kind that it must have, if it repeats one.
    kind: Option<FaultKind>,
    duration_ns: Option<u64>,
}

impl PlannedStrike {
    const fn drawn(step: DenseStep, node: usize) -> Self {
        Self {
            step,
            node,
            kind: None,
            duration_ns: None,
        }
    }
}

/// A second fault, which waits for a site that is not routine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum FollowUp {
    #[default]
    None,
    /// It waits until the scenario allows it.
    Wanted(DenseStep),
    Armed(DenseStep),
}

#[derive(Debug, Clone, Default)]
pub(super) struct DenseState {
    phase: DensePhase,
    follow_up: FollowUp,
    sites: KnownSites,
    /// The last node that has reached a new site since the last tick.
    newcomer: Option<usize>,
    /// True once a write has succeeded during a fault, and false if a long one has ended before that.
    serves_in_faults: Option<bool>,
    /// The faults that go on while later ones begin.
    overlapped: BTreeSet<u64>,
    /// The time of the last crash, if another fault is to follow while its node restarts.
    overlapped_crash_ns: Option<u64>,
    /// Whether a server has shown rare activity since the last tick.
    has_reacted: bool,
    /// The times after which servers have reacted to an outage.
    timeouts: Vec<u64>,
    /// The faults that are to follow without aim, last first.
    planned: Vec<PlannedStrike>,
    lag: lag::LagState,
    stack: stack::StackState,
    late_message: Option<late::LateMessage>,
    maintenance: Option<maintenance::Maintenance>,
    /// Whether the partition that is being drawn may be partial.
    allows_partial: bool,
    /// The kinds of faults that it has injected.
    tried: BTreeSet<DenseStep>,
    /// The number of its crashes, and the nodes at which they were aimed.
    pub crashes: u64,
    pub crashed: BTreeSet<usize>,
}

impl DenseState {
    /// Reports [rare activity](crate::GuestOutput::Activity) of a server.
    pub const fn on_reaction(&mut self) {
        self.has_reacted = true;
        if let DensePhase::Striking(Strike {
            reactions_left: Some(left),
            ..
        }) = &mut self.phase
        {
            *left = left.saturating_sub(1);
        }
    }

    pub const fn is_on(&self) -> bool {
        !matches!(self.phase, DensePhase::Off)
    }

    pub const fn wants_partial_partition(&self) -> bool {
        self.allows_partial
    }

    pub const fn is_in_sequence(&self) -> bool {
        matches!(self.phase, DensePhase::InSequence)
    }
}

impl AimedFaults {
    pub(super) fn on_call(&mut self, event: &CallEvent, cx: &mut PolicyContext<'_, '_>) {
        if !self.dense.is_on() {
            return;
        }
        if event.call.kind == CallKind::Accept && cx.plan.is_server(event.node) {
            self.dense
                .late_message
                .iter_mut()
                .for_each(late::LateMessage::on_connection);
        }
        let is_on_disk = mounted_disk(cx.plan, event).is_some();
        if cx.plan.is_server(event.node)
            && (self.dense.sites).add(
                event,
                is_on_disk,
                cx.executor.acknowledgements.is_write_in_flight(),
            )
        {
            self.dense.newcomer = self.dense.newcomer.max(Some(event.node));
        }
    }

    /// Abandons the fault that is being aimed, and starts again if the tape is dense.
    pub(super) fn schedule_dense(&mut self, now: u64, cx: &mut PolicyContext<'_, '_>) {
        self.stop_dense(cx);
        if cx.is_dense() && !cx.is_trial() && now < cx.executor.quiet_from_ns() {
            self.await_recovery(now);
            let delay_ns = if self.dense.lag.has_laggard() {
                TICK_NS
            } else {
                WARM_UP_NS
            };
            self.timers
                .set(now + delay_ns, AimTimer::DenseTick, cx.executor);
            cx.schedule_role_tick(now);
        }
    }

    pub(super) fn stop_dense(&mut self, cx: &mut PolicyContext<'_, '_>) {
        self.disarm_dense_traps(cx);
        self.timers.cancel_first(AimTimer::DenseTick, cx.executor);
        self.dense.phase = DensePhase::Off;
        self.dense.planned.clear();
        self.dense.maintenance = None;
    }

    fn disarm_dense_traps(&mut self, cx: &mut PolicyContext<'_, '_>) {
        self.disarm_traps(|purpose| matches!(purpose, TrapPurpose::Dense(_)), cx);
        self.dense.follow_up = FollowUp::None;
    }

    pub(super) fn await_recovery(&mut self, at: u64) {
        self.dense.phase = DensePhase::Recovering {
            since_ns: at,
            are_back: false,
        };
    }

    pub(super) fn on_dense_tick(&mut self, at: u64, cx: &mut PolicyContext<'_, '_>) {
        self.timers
            .set(at + TICK_NS, AimTimer::DenseTick, cx.executor);
        let has_reacted = std::mem::take(&mut self.dense.has_reacted);
        self.check_late_message(at, has_reacted, cx);
        self.check_laggard(at, cx);
        match self.dense.phase {
            DensePhase::Off | DensePhase::Lagging => {}
            DensePhase::InSequence => self.hurry_sequence(at, cx),
            DensePhase::Recovering { since_ns, are_back } => {
                self.check_recovery(at, since_ns, are_back, cx)
            }
            DensePhase::Resting { until_ns } if at < until_ns => {}
            DensePhase::Resting { .. } => self.aim_next_fault(at, cx),
            DensePhase::Aiming { step, since_ns, .. } => {
                self.widen_aim(at, step, at - since_ns, cx)
            }
            DensePhase::Striking(mut strike) => {
                self.measure_timeout(at, &mut strike, has_reacted, cx);
                self.dense.phase = DensePhase::Striking(strike);
                if !self.continue_maintenance(at, strike, has_reacted, cx) {
                    self.check_strike(at, strike, cx);
                }
            }
        }
        self.aim_follow_up(at, cx);
    }

    /// The IDs of the active faults that the timeline itself has injected.
    pub(super) fn own_faults(&self, cx: &PolicyContext<'_, '_>) -> Vec<u64> {
        let own = cx
            .executor
            .active()
            .iter()
            .filter(|(_, fault)| fault.source == SEQUENCE);
        own.map(|(id, _)| *id).collect()
    }

    /// Those of [`Self::own_faults`] for which the next fault waits.
    fn awaited_faults(&self, cx: &PolicyContext<'_, '_>) -> Vec<u64> {
        let mut own = self.own_faults(cx);
        own.retain(|id| !self.dense.overlapped.contains(id));
        own
    }

    /// Ends what is left of a sequence at the first write after its last step.
    pub(super) fn end_dense_sequence(&mut self, last_step_ns: u64) {
        self.dense.phase = DensePhase::Striking(Strike::until_write(last_step_ns));
    }

    fn aim_next_fault(&mut self, at: u64, cx: &mut PolicyContext<'_, '_>) {
        if self.rest_for_catch_up(at) {
            return;
        }
        self.disarm_dense_traps(cx);
        if cx.schedule.random.tape.hints.lag {
            return self.begin_long_lag(at, cx);
        }
        if let Some(planned) = self.dense.planned.pop() {
            return self.strike_as_planned(at, planned, cx);
        }
        self.release_late_message_after_recovery(at, cx);
        self.maybe_join(at, cx);
        let Some(step) = self.draw_dense_step(at, &DenseStep::ALL, cx) else {
            self.dense.phase = DensePhase::Resting {
                until_ns: at + WIDEN_EVERY_NS,
            };
            return;
        };
        let sequences = dense_style(cx).sequences;
        if cx.stream(SEQUENCE).below(8) < sequences
            && !self.dense.sites.is_empty()
            && self.allows_sequences(at, cx)
        {
            self.dense.phase = DensePhase::InSequence;
            return self.on_sequence_timer(at, cx);
        }
        self.aim(at, step, cx);
    }

    fn aim(&mut self, at: u64, step: DenseStep, cx: &mut PolicyContext<'_, '_>) {
        let mut sites = match cx.schedule.index.is_stack {
            true => self.stack_sites(at, step, cx),
            false => self.dense.sites.ranked(step, cx.stream(SEQUENCE)),
        };
        sites.reverse();
        self.dense.phase = DensePhase::Aiming {
            step,
            since_ns: at,
            sites,
        };
        self.widen_aim(at, step, 0, cx);
    }

    /// Arms the next sites up to a routine one. Rare sites get their turn whenever they occur first.
    fn widen_aim(
        &mut self,
        at: u64,
        step: DenseStep,
        waited_ns: u64,
        cx: &mut PolicyContext<'_, '_>,
    ) {
        let (widen_ns, patience_ns) =
            match cx.schedule.index.is_stack && !self.dense.sites.is_empty() {
                true => (stack::WIDEN_EVERY_NS, 2 * stack::WIDEN_EVERY_NS),
                false => (WIDEN_EVERY_NS, AIM_PATIENCE_NS),
            };
        if !waited_ns.is_multiple_of(widen_ns) && waited_ns != patience_ns {
            return;
        }
        let targets = self.step_targets(at, step, cx);
        if waited_ns >= 2 * patience_ns || targets.is_empty() {
            return self.strike_without_call(at, step, &targets, cx);
        }
        if waited_ns == patience_ns {
            return self.arm_trap(&targets, CallTrap::default(), TrapPurpose::Dense(step), cx);
        }
        while let DensePhase::Aiming { sites, .. } = &mut self.dense.phase
            && let Some(site) = sites.pop()
        {
            if self.arm_site(step, &site, &targets, cx) && site.is_routine {
                break;
            }
        }
    }

    /// Returns `false` if none of the `targets` has reached the site.
    fn arm_site(
        &mut self,
        step: DenseStep,
        site: &SiteCandidate,
        targets: &[usize],
        cx: &mut PolicyContext<'_, '_>,
    ) -> bool {
        let callers = Vec::from_iter(site.nodes.iter().filter(|node| targets.contains(node)));
        if callers.is_empty() {
            return false;
        }
        let mut trap = CallTrap::default();
        trap.site = Some(site.key.0);
        trap.phase = site.key.1;
        if cx.schedule.index.is_stack {
            trap.skip = if site.is_routine {
                self.draw_stack_skip(step, cx)
            } else {
                0
            };
            let callers = Vec::from_iter(callers.into_iter().copied());
            self.arm_trap(&callers, trap, TrapPurpose::Dense(step), cx);
            return true;
        }
        // Among all nodes, the first to make the call tends to be the leader.
        let drawn = cx.stream(SEQUENCE).below(2 * callers.len() as u64) as usize;
        let holder = callers
            .iter()
            .find(|node| drawn == callers.len() && cx.schedule.roles.holders().contains(node));
        let nodes = callers
            .get(drawn)
            .or(holder)
            .map_or(targets, |node| std::slice::from_ref(*node));
        self.arm_trap(nodes, trap, TrapPurpose::Dense(step), cx);
        true
    }

    fn strike_without_call(
        &mut self,
        at: u64,
        step: DenseStep,
        targets: &[usize],
        cx: &mut PolicyContext<'_, '_>,
    ) {
        self.disarm_dense_traps(cx);
        let targets = Vec::from_iter(
            targets
                .iter()
                .copied()
                .filter(|node| !cx.executor.nodes().is_booting(*node)),
        );
        let drawn = cx.stream(SEQUENCE).below(targets.len() as u64);
        cx.schedule.victim = targets.get(drawn as usize).copied();
        let strike = cx.schedule.victim.and_then(|node| {
            self.inject_dense_fault(at, PlannedStrike::drawn(step, node), None, cx)
        });
        cx.schedule.victim = None;
        match strike {
            Some(strike) => self.dense.phase = DensePhase::Striking(strike),
            None => self.await_recovery(at),
        }
    }

    fn strike_as_planned(
        &mut self,
        at: u64,
        planned: PlannedStrike,
        cx: &mut PolicyContext<'_, '_>,
    ) {
        cx.schedule.victim = Some(planned.node);
        let is_allowed = self
            .step_targets(at, planned.step, cx)
            .contains(&planned.node);
        match is_allowed
            .then(|| self.inject_dense_fault(at, planned, None, cx))
            .flatten()
        {
            Some(strike) => self.dense.phase = DensePhase::Striking(strike),
            None => self.await_recovery(at),
        }
        cx.schedule.victim = None;
    }

    pub(super) fn on_dense_trap(
        &mut self,
        at: u64,
        step: DenseStep,
        event: &CallEvent,
        cx: &mut PolicyContext<'_, '_>,
    ) {
        let is_first = self.dense.follow_up == FollowUp::None;
        self.disarm_dense_traps(cx);
        // The first fault may rule out most kinds, which must not raise the share of the rest.
        let second = self.draw_dense_step(at, &DenseStep::BRIEF, cx);
        let Some(strike) =
            self.inject_dense_fault(at, PlannedStrike::drawn(step, event.node), Some(event), cx)
        else {
            if is_first {
                self.await_recovery(at);
            }
            return;
        };
        self.dense
            .sites
            .count_try(step, (event.call.site, event.phase));
        self.count_stack_try(step, event, cx);
        cx.executor.count_site(event.call.site);
        self.dense.phase = DensePhase::Striking(strike);
        let follow_ups = dense_style(cx).follow_ups;
        if is_first && cx.stream(SEQUENCE).below(8) < follow_ups {
            self.dense.follow_up = second.map_or(FollowUp::None, FollowUp::Wanted);
            self.dense.overlapped_crash_ns = None;
        }
    }

    fn check_strike(&mut self, at: u64, mut strike: Strike, cx: &mut PolicyContext<'_, '_>) {
        if cx.executor.acknowledgements.has_one_since(strike.began_ns)
            && let Some(linger_ns) = strike.linger_ns.take()
        {
            strike.earliest_end_ns = strike.earliest_end_ns.max(at + linger_ns);
        }
        // A crash keeps its time until the restart, which the scenario may rely on.
        let mut own = self.awaited_faults(cx);
        own.retain(|id| cx.executor.active()[id].event.max_duration_ns.is_some());
        let has_write = strike.linger_ns.is_none();
        if has_write && strike.may_overlap && self.dense.follow_up == FollowUp::None {
            return self.overlap_with_next(at, strike, &own, cx);
        }
        // Under a promise of availability, a new outage gets the time to become too long.
        let is_stalled = !cx
            .executor
            .acknowledgements
            .has_one_since(at.saturating_sub(STALL_NS))
            && cx
                .plan
                .workloads()
                .any(|workload| workload.checks_availability);
        let is_due = has_write && !is_stalled && at >= strike.earliest_end_ns
            || strike.reactions_left == Some(0);
        if has_write && !own.is_empty() && !strike.may_overlap {
            self.dense.serves_in_faults = Some(true);
        } else if own.is_empty() && at - strike.began_ns >= LONG_FAULT_NS {
            self.dense.serves_in_faults.get_or_insert(false);
        }
        if is_due || own.is_empty() {
            own.into_iter().for_each(|id| cx.end_fault(id));
            match self.draw_gap_before_planned(cx) {
                Some(gap_ns) => {
                    self.dense.phase = DensePhase::Resting {
                        until_ns: at + gap_ns,
                    }
                }
                None => self.await_recovery(at),
            }
        } else {
            self.dense.phase = DensePhase::Striking(strike);
        }
    }

    /// Lets the `faults` of a strike run out while the timeline goes on.
    fn overlap_with_next(
        &mut self,
        at: u64,
        strike: Strike,
        faults: &[u64],
        cx: &mut PolicyContext<'_, '_>,
    ) {
        self.dense
            .overlapped
            .retain(|id| cx.executor.active().contains_key(id));
        for &id in faults {
            self.dense.overlapped.insert(id);
            cx.executor.end_fault_at(strike.earliest_end_ns.max(at), id);
        }
        self.dense.phase = DensePhase::Recovering {
            since_ns: strike.began_ns,
            are_back: are_servers_back(cx.plan, cx.executor),
        };
    }

    /// Aims a second fault at the sites that only reactions reach, or just after one that is new.
    fn aim_follow_up(&mut self, at: u64, cx: &mut PolicyContext<'_, '_>) {
        let newcomer = self.dense.newcomer.take();
        match self.dense.follow_up {
            FollowUp::None => {}
            FollowUp::Wanted(step) => {
                if self.step_targets(at, step, cx).is_empty() {
                    return;
                }
                let targets = self.step_targets(at, step, cx);
                let sites = self.dense.sites.ranked(step, cx.stream(SEQUENCE));
                for site in sites
                    .iter()
                    .filter(|it| !it.is_routine)
                    .take(MAX_FOLLOW_UP_SITES)
                {
                    self.arm_site(step, site, &targets, cx);
                }
                self.dense.follow_up = FollowUp::Armed(step);
            }
            FollowUp::Armed(step) => {
                if let Some(node) = newcomer
                    && cx.stream(SEQUENCE).below(NEW_SITE_ODDS) == 0
                    && self.step_targets(at, step, cx).contains(&node)
                {
                    self.arm_trap(&[node], CallTrap::default(), TrapPurpose::Dense(step), cx);
                }
            }
        }
    }
}

/// Whether every server that has ever reported being ready has done so since its last crash.
pub(super) fn are_servers_back(plan: &Plan, executor: &FaultExecutor<'_>) -> bool {
    (0..plan.nodes.len()).all(|node| !plan.is_server(node) || executor.nodes().is_serving(node))
}
