//! Trials: timelines that inject the faults which a search has chosen, and record the system's reactions.
//!
//! The steps take turns. One with a routine moment waits for that, and the next follows once the system has
//! recovered. One with a rare moment lies in wait for the rest of the timeline, and so interrupts the
//! reaction to some other step. Faults that take no server out recur. Many faults get a sequel.

mod class;
mod moments;
mod pace;
mod record;
mod recurring;
mod sequel;
pub mod stack;
mod step;
mod strike;
mod targets;
pub mod weights;

use chaosrun_faults::{FaultExecutor, WARM_UP_NS, log_uniform_over};
use chaosrun_language::plan::Plan;
use chaosrun_vmm::trace::CallTrap;

use crate::{CallWatch, FaultPolicy, GuestOutput, PolicyContext, PolicyEvent, Timers, Traps};
pub use class::TrialFault;
use moments::MomentRecorder;
pub use moments::{MAX_MOMENTS, Moment, MomentCounts, MomentKind, SeenMoment, SeenRequest};
use pace::{Pace, Readiness};
pub use record::{InjectedStep, SurgeEnd, TrialRecord};
use recurring::RestingStep;
use sequel::PendingSequel;
pub use stack::StackFault;
pub use step::{TrialAim, TrialStep};
use strike::{Ending, HeldFault};
pub use targets::replicas_of;

const STREAM: &str = "trial";
const MS: u64 = 1_000_000;
const TICK_NS: u64 = 20 * MS;
/// A routine call waits this long on one replica, and twice as long on all, before the next step's turn.
const AIM_PATIENCE_NS: u64 = 200 * MS;
/// A stack's load sends only a few requests a second, and pauses between its runs.
const STACK_AIM_PATIENCE_NS: u64 = 800 * MS;
/// The work that a line announces takes a while, so half of the faults at lines come this much later.
const LINE_DELAY_NS: (u64, u64) = (MS, 256 * MS);
/// No further step strikes while this many nodes are out.
const MAX_OUTAGES: usize = 2;
/// A surge of this many writes costs as much as a short trial.
const LONG_SURGE_WRITES: u64 = 256;
/// The most faults of a trial. Sequels can follow each other without end.
pub const MAX_STRIKES: usize = 1_024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TrialTimer {
    Tick,
    /// The step with this index hits the node that has printed its line.
    Line {
        index: usize,
        node: usize,
    },
    Sequel,
}

/// The policy of trials.
#[derive(Debug, Clone, Default)]
pub struct TrialPolicy {
    is_on: bool,
    steps: Vec<TrialStep>,
    /// The index of the step whose turn is next.
    next: usize,
    /// The step that waits for a routine moment, and since when.
    aiming: Option<(usize, u64)>,
    timers: Timers<TrialTimer>,
    /// The step for which each trap waits, and the steps that wait for lines.
    traps: Traps<usize>,
    lines: Vec<usize>,
    /// The steps whose traps are disarmed [for now](Self::is_suspended).
    suspended: Vec<usize>,
    resting: Vec<RestingStep>,
    /// Until when all recurring steps at routine calls rest.
    routine_rest_ns: u64,
    /// Whether the waiting steps leave the system alone until the next turn.
    is_sheltered: bool,
    /// Whether the time for crashes is over.
    is_in_tail: bool,
    pace: Pace,
    surge: Option<SurgeEnd>,
    sequel: Option<PendingSequel>,
    /// The node whose disks have been replaced. The budget allows no second one.
    replaced: Option<usize>,
    recorder: MomentRecorder,
    injected: Vec<InjectedStep>,
    /// The step of each recurring fault, and of each maintenance.
    recurrences: Vec<usize>,
    /// The steps that it has aimed at requests itself, each with the request's server.
    aimed: Vec<(TrialStep, Option<usize>)>,
    /// The faults that wait or have waited in vain for a reply: when each began, and its place in `injected`.
    unanswered: Vec<(u64, usize)>,
}

impl FaultPolicy for TrialPolicy {
    fn observe(&mut self, event: PolicyEvent<'_>, cx: &mut PolicyContext<'_, '_>) {
        match event {
            PolicyEvent::Start
            | PolicyEvent::Fork {
                new_faults: true, ..
            } => self.begin(cx),
            PolicyEvent::Timer(id) => match self.timers.take(id, cx.executor) {
                Some(TrialTimer::Tick) => self.tick(cx),
                Some(TrialTimer::Line { index, node }) => self.strike_step(index, node, cx),
                Some(TrialTimer::Sequel) => self.strike_sequel(cx),
                None => {}
            },
            PolicyEvent::Trap { id, call, .. } => {
                if let Some(index) = self.traps.take(id) {
                    self.traps.disarm(|other| *other == index, cx.executor);
                    self.strike_step(index, call.node, cx);
                }
            }
            PolicyEvent::Guest { node, output } if self.is_on => self.follow(node, output, cx),
            PolicyEvent::Quiet => self.stop(cx),
            _ => {}
        }
    }

    fn watches(&self, _: &Plan, _: &FaultExecutor<'_>) -> CallWatch {
        match self.is_on {
            true => CallWatch::Common,
            false => CallWatch::Nothing,
        }
    }

    fn trial(&self) -> Option<&Self> {
        Some(self).filter(|it| !it.steps.is_empty())
    }
}

/// Shortens the class of a rare activity to the ID of a moment.
const fn template_id(class: u64) -> u32 {
    (class >> 32) as u32
}

impl PolicyContext<'_, '_> {
    pub(crate) fn is_trial(&self) -> bool {
        !self.schedule.random.tape.hints.trial.is_empty()
    }
}

impl TrialPolicy {
    /// The number of faults so far.
    pub const fn fault_count(&self) -> usize {
        self.injected.len()
    }

    /// Changes whenever a stack has recovered and rested, just before its next fault.
    pub const fn stack_rests(&self) -> u64 {
        self.pace.rests.count
    }

    /// What has happened since the last fork.
    pub fn record(&self) -> TrialRecord {
        let mut injected = self.injected.clone();
        let missed = self
            .unanswered
            .iter()
            .filter_map(|(_, index)| injected[*index].step.take());
        let missed = missed.map(|index| self.steps[index]).collect();
        let struck = injected.iter().filter_map(|it| Some(self.steps[it.step?]));
        let is_aimed = |step: &TrialStep| self.aimed.iter().any(|(it, _)| it == step);
        TrialRecord {
            moments: self.recorder.moments(),
            requests: self.recorder.requests.values().cloned().collect(),
            aimed: struck.filter(is_aimed).collect(),
            missed,
            injected,
            recurrences: self.recurrences.clone(),
            calm_intervals: self.recorder.calm.count,
            surge: self.surge,
        }
    }

    fn stop(&mut self, cx: &mut PolicyContext<'_, '_>) {
        self.timers.cancel(|_| true, cx.executor);
        self.traps.disarm(|_| true, cx.executor);
        self.is_on = false;
    }

    /// Takes up the tape's steps. The faults of an earlier trial go on.
    fn begin(&mut self, cx: &mut PolicyContext<'_, '_>) {
        self.stop(cx);
        let earlier = std::mem::take(self);
        let (plan, numbers) = (cx.plan, &cx.schedule.random.tape.hints.trial);
        let steps = numbers.iter().flat_map(|it| TrialStep::try_from(*it));
        self.steps = steps.filter(|it| it.node < plan.nodes.len()).collect();
        if self.steps.is_empty() {
            return;
        }
        self.is_on = true;
        let first_replica = |node| {
            replicas_of(plan, node)
                .next()
                .filter(|_| plan.is_server(node))
        };
        self.recorder.first_replicas = (0..plan.nodes.len()).map(first_replica).collect();
        self.recorder.is_stack = cx.schedule.index.is_stack;
        // The service that sends most is no leader.
        if !self.recorder.is_stack {
            cx.schedule_role_tick(cx.now);
        }
        let first_ns = cx.now + TICK_NS + WARM_UP_NS * u64::from(earlier.steps.is_empty());
        self.timers.set(first_ns, TrialTimer::Tick, cx.executor);
        if earlier.steps.is_empty() {
            return self.pace = Pace::new(cx.now);
        }
        (self.pace, self.replaced) = (earlier.pace, earlier.replaced);
        self.recorder.cause = earlier.recorder.cause;
        self.start_waiting_steps(cx);
        if let Some(surge) = self.pace.surge().cloned() {
            self.draw_sequel(&surge, false, cx);
        }
    }

    fn follow(&mut self, node: usize, output: GuestOutput<'_>, cx: &mut PolicyContext<'_, '_>) {
        match output {
            GuestOutput::Call(call) => {
                self.recorder.on_call(call, cx);
                if let Some(began_ns) = self.pace.on_call(call, cx) {
                    self.unanswered
                        .retain(|(other_ns, _)| *other_ns != began_ns);
                }
            }
            GuestOutput::Activity {
                rare_class: Some(class),
                ..
            } => {
                self.on_line(node, template_id(class), cx);
            }
            _ => {}
        }
    }

    fn on_line(&mut self, node: usize, template: u32, cx: &mut PolicyContext<'_, '_>) {
        // A booting kernel prints too.
        if !cx.executor.nodes().accepts_requests(node) {
            return;
        }
        self.recorder.record(node, MomentKind::Line, template, cx);
        if self.is_suspended(cx) {
            return;
        }
        let first_replica = self.recorder.first_replicas[node];
        let is_awaited = |index: &mut usize| {
            let step = self.steps[*index];
            step.aim == TrialAim::Line(template) && first_replica == Some(step.node)
        };
        if let Some(index) = self.lines.extract_if(.., is_awaited).next() {
            let stream = cx.stream(STREAM);
            let delay_ns =
                stream.below(2) * log_uniform_over(stream, LINE_DELAY_NS.0, LINE_DELAY_NS.1);
            self.timers.set(
                cx.now + delay_ns,
                TrialTimer::Line { index, node },
                cx.executor,
            );
        }
    }

    fn tick(&mut self, cx: &mut PolicyContext<'_, '_>) {
        self.timers
            .set(cx.now + TICK_NS, TrialTimer::Tick, cx.executor);
        let surge = self.pace.surge().map(|it| it.fault);
        let readiness = self.pace.advance(cx);
        if let Some(fault) = surge.filter(|it| it.surge_writes() >= Some(LONG_SURGE_WRITES))
            && self.pace.surge().is_none()
        {
            let (at_ns, faults) = (cx.now - TICK_NS, self.injected.len());
            self.surge = Some(SurgeEnd {
                fault,
                at_ns,
                faults,
            });
        }
        self.time_sequel(cx);
        self.follow_outages(cx);
        self.wake_steps(cx);
        let patience_ns = match self.recorder.is_stack {
            true => STACK_AIM_PATIENCE_NS,
            false => AIM_PATIENCE_NS,
        };
        match (self.aiming, readiness) {
            // Another crash could revive a stuck system, and so hide it from the final checks.
            (_, Readiness::Stuck) => cx.move_quiet_period(cx.now + 1),
            (Some((index, since_ns)), _) => match cx.now - since_ns {
                waited_ns if waited_ns == patience_ns => self.arm(index, true, cx),
                // Its trap stays armed.
                waited_ns if waited_ns >= 3 * patience_ns => self.aiming = None,
                _ => {}
            },
            _ if self.pace.outages(cx) >= MAX_OUTAGES => {}
            (None, Readiness::Ready) if self.sequel.is_none() => self.take_turn(cx),
            // Only a crash would hide a server that is stuck.
            (None, Readiness::Serving) if self.sequel.is_none() && !self.is_crash_next() => {
                self.take_turn(cx)
            }
            (None, _) => {}
        }
    }

    /// Whether the waiting steps are kept for later. While too many nodes are out, the system does nothing
    /// that a further fault could interrupt.
    fn is_suspended(&self, cx: &PolicyContext<'_, '_>) -> bool {
        self.is_sheltered || self.pace.outages(cx) >= MAX_OUTAGES
    }

    fn follow_outages(&mut self, cx: &mut PolicyContext<'_, '_>) {
        self.recorder.set_calm(cx.now, self.pace.is_calm());
        if !self.is_suspended(cx) {
            for index in std::mem::take(&mut self.suspended) {
                match self.steps[index].recurs() {
                    true => self.postpone_step(index),
                    false => self.arm(index, true, cx),
                }
            }
        } else {
            // Maintenance aborts no work, and a catch-up often follows two faults.
            let is_fault = |index: &usize| !self.steps[*index].is_maintenance();
            self.suspended
                .extend(self.traps.disarm(is_fault, cx.executor));
            self.suspended.sort_unstable();
            self.suspended.dedup();
            self.aiming = None;
        }
    }

    fn is_crash_next(&self) -> bool {
        let mut steps = self.steps[self.next..].iter();
        steps
            .find(|it| it.takes_turn())
            .is_some_and(|it| it.fault.is_crash())
    }

    /// Arms the trap of a step on all of its targets, or on one. Among all, the first to make a call tends
    /// to be the leader.
    fn arm(&mut self, index: usize, is_for_all: bool, cx: &mut PolicyContext<'_, '_>) {
        let step = self.steps[index];
        let TrialAim::Call(site, phase) = step.aim else {
            return;
        };
        let mut nodes = step.targets(cx.plan);
        if !is_for_all {
            nodes = Vec::from_iter(cx.draw_node(&nodes));
        }
        let mut trap = CallTrap::default();
        (trap.site, trap.phase) = (Some(site), phase);
        // The first call of a row gets a double share, because it comes most surely.
        let drawn = cx.stream(STREAM).below(u64::from(step.max_skip) + 2);
        trap.skip = drawn.saturating_sub(1);
        self.traps.arm(&nodes, trap, index, cx.executor);
    }

    /// Lets the next steps wait for their moments, as long as they take no turn.
    fn start_waiting_steps(&mut self, cx: &mut PolicyContext<'_, '_>) {
        while let Some(step) = self.steps.get(self.next).filter(|it| !it.takes_turn()) {
            match step.aim {
                _ if step.recurs() => self.start_recurring(self.next, cx),
                TrialAim::Line(_) => self.lines.push(self.next),
                TrialAim::Call(..) => self.arm(self.next, true, cx),
                _ => return,
            }
            self.next += 1;
        }
    }

    /// Begins the next steps up to one that takes a turn, or else the quiet period.
    fn take_turn(&mut self, cx: &mut PolicyContext<'_, '_>) {
        self.is_sheltered = false;
        self.start_waiting_steps(cx);
        let index = self.next;
        let Some(&step) = self.steps.get(index) else {
            if self.pace.finish(cx.now) {
                cx.move_quiet_period(cx.now + 1);
            }
            return;
        };
        self.next += 1;
        if step.fault == TrialFault::EndOfCrashes {
            self.is_in_tail = true;
            if self.recorder.is_stack {
                self.traps.disarm(|_| true, cx.executor);
            }
            return self.take_turn(cx);
        }
        match step.aim {
            TrialAim::Call(..) => self.arm(index, false, cx),
            TrialAim::Line(_) => self.lines.push(index),
            TrialAim::Request => {
                let Some(aimed) = self.aim_at_request(step, cx) else {
                    return;
                };
                self.steps[index] = aimed;
                self.arm(index, false, cx);
            }
            TrialAim::Leader
            | TrialAim::Follower
            | TrialAim::Peer(_)
            | TrialAim::Lasting(_)
            | TrialAim::Replica(_) => {
                if let Some(node) = cx.draw_in_role(step) {
                    self.strike_step(index, node, cx);
                }
                return;
            }
        }
        self.aiming = Some((index, cx.now));
    }

    fn strike_step(&mut self, index: usize, node: usize, cx: &mut PolicyContext<'_, '_>) {
        if self.steps[index].recurs() {
            return self.recur(index, node, cx);
        }
        if self.steps[index].is_maintenance() {
            return self.maintain(index, node, cx);
        }
        self.aiming.take_if(|(aimed, _)| *aimed == index);
        self.strike(self.steps[index].fault, node, Some(index), cx);
    }

    /// Starts the fault of a step or a sequel, and draws what follows it.
    fn strike(
        &mut self,
        fault: TrialFault,
        node: usize,
        step: Option<usize>,
        cx: &mut PolicyContext<'_, '_>,
    ) {
        let node = match fault {
            _ if self.injected.len() >= MAX_STRIKES => None,
            _ if fault.is_crash() && self.is_in_tail => None,
            TrialFault::IsolatePeer | TrialFault::KillPeer | TrialFault::PausePeer => {
                self.draw_peer(fault, node, cx)
            }
            TrialFault::NODE_KILL if cx.plan.faults.budget.disks == Some(1) => {
                self.replaced.or(Some(node))
            }
            _ => Some(node),
        };
        let Some(node) = node.filter(|node| !self.pace.holds(fault, *node)) else {
            return;
        };
        if fault == TrialFault::Heal {
            if self.pace.end_all(cx) {
                self.injected.push(InjectedStep { fault, step });
            }
            return;
        }
        if fault.is_crash() && !fault.is_process_kill() {
            // A slow boot cannot be replayed from the cache.
            let slows = |it| matches!(it, TrialFault::Overload(_) | TrialFault::THROTTLE);
            self.pace.end(|it| slows(it.fault), cx);
        }
        let mut started = match fault {
            TrialFault::Wait => Some(HeldFault::wait(node, cx)),
            TrialFault::RESTART | TrialFault::Stack(_) if self.recorder.is_stack => {
                let aim = step.map_or(TrialAim::Leader, |it| self.steps[it].aim);
                // Only the first trials choose their own requests.
                let is_early_trial = !self.aimed.is_empty();
                let start_ns = self.pace.rests.longest_start_ns;
                stack::strike(fault, (node, aim), start_ns, is_early_trial, cx)
            }
            TrialFault::Stack(_) => return,
            _ => strike::strike(fault, node, false, cx),
        };
        // That makes room in the budget.
        if started.is_none()
            && !self.recorder.is_stack
            && cx.plan.faults.budget.nodes.is_some()
            && self.pace.end_all(cx)
        {
            started = strike::strike(fault, node, false, cx);
        }
        let Some(mut strike) = started else { return };
        if let Ending::Reply { .. } = strike.ending {
            self.unanswered.push((strike.began_ns, self.injected.len()));
        }
        self.injected.push(InjectedStep { fault, step });
        let is_turn = step.is_some_and(|it| !self.steps[it].is_rare);
        if is_turn || self.recorder.cause.is_none() {
            self.recorder.cause = Some(fault).filter(|it| *it != TrialFault::Wait);
        }
        self.replaced = self
            .replaced
            .or((fault == TrialFault::NODE_KILL).then_some(node));
        let is_alone = step.map_or_else(
            || cx.stream(STREAM).below(2) == 0,
            |it| self.steps[it].is_alone,
        );
        if !self.recorder.is_stack {
            self.draw_sequel(&strike, is_alone, cx);
        }
        // Damage shows only if the disturbed work gets to its end, which a third fault could prevent.
        let is_pair = !is_turn || self.sequel.is_some() && fault != TrialFault::Wait;
        if is_alone && is_pair {
            (self.is_sheltered, strike.is_background) = (true, false);
        }
        self.pace.add(strike);
        self.follow_outages(cx);
    }
}
