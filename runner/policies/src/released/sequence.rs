//! Sequences: faults that each hit the node that reacted to the previous one.
//!
//! Many bugs of replicated systems need several changes of leader in a row, each before the last has settled.
//! A sequence picks one class of [rare activity](crate::GuestOutput::Activity) as its cue. Each step waits
//! for the cue, and hits that node a few system calls later. The previous step's partition ends then.
//!
//! A system that never commits anything has nothing to lose. So most sequences wait for a crashed node, most
//! runs leave out the scenario's other random outages, and the system rests between sequences.

use crate::released::aimed::{AimTimer, AimedFaults, TrapPurpose};
use crate::{PolicyContext, is_crash};
use chaosrun_faults::log_uniform_over;
use chaosrun_vmm::tape::{Tape, fault_stream};
use chaosrun_vmm::trace::{CallEvent, CallPhase, CallTrap};

use super::permits::{FaultPermit, PermitSource};
use super::probe::SiteFault;
use chaosrun_language::scenario::vocab::{
    ClockKind, DiskKind, FaultKind, NetworkKind, NodeKind, ProcessKind,
};

/// The source of a sequence's faults, and the name of its stream.
pub const SEQUENCE: &str = "fault sequence";
/// The range of the time that a step waits for its cue before it picks a node at random.
const PATIENCE_NS: (u64, u64) = (400_000_000, 3_200_000_000);
/// The range of the rest between two sequences, in which the system makes progress.
const REST_NS: (u64, u64) = (100_000_000, 800_000_000);
/// Sequences replace the scenario's outages for this long at first, and for this long after each step. A
/// program that makes no traced calls never gets a step.
const FIRST_STEP_NS: u64 = REST_NS.1 + PATIENCE_NS.0;
const NEXT_STEP_NS: u64 = REST_NS.1 + 2 * PATIENCE_NS.1;
const MAX_STEPS: u64 = 8;
/// One in this many sequences of a dense timeline has a cue. In the others, each step waits for a write, and
/// so hits a system that has just changed its leader while the old one is still cut off.
const CUED_ODDS: u64 = 3;
/// The range of the least time between two steps that wait for a write.
const LEAST_STEP_NS: (u64, u64) = (20_000_000, 640_000_000);
/// The cue is among this many rare activities after the first step.
const MAX_CUE_POSITION: u64 = 16;
/// The choices for a sequence's limit on the calls between a cue and its fault.
const MAX_CALLS_LATER: [u64; 3] = [8, 32, 256];
pub(super) const PARTITION: FaultKind = FaultKind::Network(NetworkKind::Partition);
/// The faults that make a node act on outdated knowledge.
const DELAYS: [FaultKind; 5] = [
    FaultKind::Network(NetworkKind::Latency),
    FaultKind::Disk(DiskKind::DiskSlow),
    FaultKind::Node(NodeKind::Pause),
    FaultKind::Process(ProcessKind::ProcessPause),
    FaultKind::Clock(ClockKind::ClockJump),
];

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum SequenceStep {
    Isolate,
    Crash,
    #[default]
    Delay,
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct SequenceState {
    steps_left: u64,
    /// The class of activity that the steps wait for.
    cue: Option<u64>,
    /// How many rare activities pass before one becomes the cue.
    cue_position: u64,
    max_calls_later: u64,
    /// Whether a step may hit while the `crashed` node has not booted.
    is_hasty: bool,
    crashed: Option<usize>,
    next: SequenceStep,
    is_listening: bool,
    last_step_ns: u64,
    /// Whether the steps wait for a write instead of a cue, and the time before which none counts.
    awaits_writes: bool,
    earliest_step_ns: u64,
}

/// What all sequences of a seed have in common.
pub(super) struct SequenceStyle {
    pub replaces_outages: bool,
    /// The weights of crashes and delays, if that of partitions is 4.
    crashes: u64,
    delays: u64,
}

impl AimedFaults {
    /// Abandons the current sequence, and schedules a new one if the tape enables them.
    pub(super) fn schedule_sequence(&mut self, now: u64, cx: &mut PolicyContext<'_, '_>) {
        self.sequence = SequenceState::default();
        cx.schedule.bias.sequence_due = now + FIRST_STEP_NS;
        self.disarm_traps(|purpose| *purpose == TrapPurpose::Sequence, cx);
        self.set_sequence_timer(now, REST_NS, cx);
    }

    fn set_sequence_timer(
        &mut self,
        now: u64,
        (min_ns, max_ns): (u64, u64),
        cx: &mut PolicyContext<'_, '_>,
    ) {
        self.timers.cancel_first(AimTimer::Sequence, cx.executor);
        if cx.schedule.random.tape.hints.sequences || self.dense.is_in_sequence() {
            let wait = log_uniform_over(cx.stream(SEQUENCE), min_ns, max_ns);
            self.timers.set(now + wait, AimTimer::Sequence, cx.executor);
        }
    }

    fn rest_after_sequence(&mut self, at: u64, cx: &mut PolicyContext<'_, '_>) {
        if self.dense.is_in_sequence() {
            self.end_dense_sequence(self.sequence.last_step_ns);
        }
        self.set_sequence_timer(at, REST_NS, cx);
    }

    /// Stops waiting for a cue once a write has succeeded, because the system's reaction is then over.
    pub(super) fn hurry_sequence(&mut self, at: u64, cx: &mut PolicyContext<'_, '_>) {
        if self.sequence.is_listening
            && at >= self.sequence.earliest_step_ns
            && cx
                .executor
                .acknowledgements
                .has_one_since(self.sequence.last_step_ns)
        {
            self.on_sequence_timer(at, cx);
        }
    }

    /// Whether a dense timeline may start a sequence, whose faults overlap.
    pub(super) fn allows_sequences(&self, at: u64, cx: &PolicyContext<'_, '_>) -> bool {
        let is_drawn = |permit: &FaultPermit<'_>| {
            matches!(permit.source, PermitSource::Generator(_))
                && (permit.kind == PARTITION || is_crash(permit.kind))
        };
        cx.plan.nodes.len() > 2
            && (0..cx.plan.nodes.len()).any(|node| self.permits(at, node, cx).iter().any(is_drawn))
    }

    /// Ends a sequence, starts one, or continues one whose cue has not come.
    pub(super) fn on_sequence_timer(&mut self, at: u64, cx: &mut PolicyContext<'_, '_>) {
        if self.sequence.steps_left == 0 && self.sequence.is_listening {
            self.sequence.is_listening = false;
            self.heal_sequence_partitions(cx);
            cx.retry_waiting();
            return self.rest_after_sequence(at, cx);
        }
        // The trap fires on the busiest node most often, which tends to be a leader.
        let nodes =
            Vec::from_iter((0..cx.plan.nodes.len()).filter(|node| self.can_follow(at, *node, cx)));
        if nodes.is_empty() {
            return self.set_sequence_timer(at, REST_NS, cx);
        }
        if self.sequence.steps_left == 0 {
            let stream = cx.stream(SEQUENCE);
            self.sequence = SequenceState {
                steps_left: stream.range(1, MAX_STEPS),
                max_calls_later: MAX_CALLS_LATER[stream.below(3) as usize],
                is_hasty: stream.below(4) == 0,
                ..SequenceState::default()
            };
            if self.dense.is_in_sequence() && stream.below(CUED_ODDS) != 0 {
                self.sequence.awaits_writes = true;
                self.sequence.max_calls_later = MAX_CALLS_LATER[0];
            }
        }
        self.sequence.cue = None;
        self.sequence.cue_position = log_uniform_over(cx.stream(SEQUENCE), 2, MAX_CUE_POSITION) - 2;
        self.arm_sequence_step(at, &nodes, cx);
    }

    /// Reports rare activity of `node`.
    pub(super) fn follow_activity(
        &mut self,
        now: u64,
        node: usize,
        class: u64,
        cx: &mut PolicyContext<'_, '_>,
    ) {
        if self.dense.is_on() && cx.plan.is_server(node) {
            self.dense.on_reaction();
        }
        if !self.sequence.is_listening
            || self.sequence.steps_left == 0
            || self.sequence.awaits_writes
            || !self.can_follow(now, node, cx)
        {
            return;
        }
        if self.sequence.cue_position > 0 {
            self.sequence.cue_position -= 1;
        } else if *self.sequence.cue.get_or_insert(class) == class {
            self.arm_sequence_step(now, &[node], cx);
        }
    }

    /// The active faults of sequences that may end early.
    fn sequence_partitions(&self, cx: &PolicyContext<'_, '_>) -> Vec<u64> {
        let own =
            cx.executor.active().iter().filter(|(_, fault)| {
                fault.source == SEQUENCE && fault.event.name == PARTITION.name()
            });
        own.map(|(id, _)| *id).collect()
    }

    fn can_follow(&self, at: u64, node: usize, cx: &PolicyContext<'_, '_>) -> bool {
        let partitions = self.sequence_partitions(cx);
        let SequenceState {
            is_hasty, crashed, ..
        } = self.sequence;
        (is_hasty || crashed.is_none_or(|crashed| cx.executor.nodes().accepts_requests(crashed)))
            && !self.permits(at, node, cx).is_empty()
            && !partitions
                .iter()
                .any(|id| cx.executor.budget().impairs(*id, node))
            && (!partitions.is_empty() || self.may_impair(at, &[node], cx))
    }

    fn draw_sequence_step(
        &mut self,
        permits: &[FaultPermit<'_>],
        cx: &mut PolicyContext<'_, '_>,
    ) -> SequenceStep {
        let allows = |wanted: fn(FaultKind) -> bool| {
            u64::from(permits.iter().any(|permit| wanted(permit.kind)))
        };
        let style = sequence_style(&cx.schedule.random.tape);
        let isolations = 4 * allows(|kind| kind == PARTITION);
        let is_replicated = isolations > 0
            && cx
                .schedule
                .index
                .node_set(cx.schedule.index.system_nodes())
                .len()
                > 1;
        let crashes = allows(is_crash) * if is_replicated { style.crashes } else { 8 };
        let delays = allows(|kind| DELAYS.contains(&kind)) * style.delays;
        match cx.stream(SEQUENCE).below(isolations + crashes + delays) {
            drawn if drawn < isolations => SequenceStep::Isolate,
            drawn if drawn < isolations + crashes => SequenceStep::Crash,
            _ => SequenceStep::Delay,
        }
    }

    fn arm_sequence_step(&mut self, now: u64, nodes: &[usize], cx: &mut PolicyContext<'_, '_>) {
        self.disarm_traps(|purpose| *purpose == TrapPurpose::Sequence, cx);
        let permits = self.permits(now, nodes[0], cx);
        self.sequence.next = self.draw_sequence_step(&permits, cx);
        let cuts_power = self.sequence.next == SequenceStep::Crash
            && permits
                .iter()
                .any(|permit| permit.kind == FaultKind::Node(NodeKind::PowerLoss));
        let mut trap = CallTrap::default();
        let calls = self.sequence.max_calls_later;
        let stream = cx.stream(SEQUENCE);
        let (phase, calls) = match stream.below(if cuts_power { 5 } else { 2 }) {
            0 => (CallPhase::Before, calls),
            1 => (CallPhase::After, calls),
            flush => (CallPhase::Flush(flush as u8 / 2), calls / 4),
        };
        trap.phase = phase;
        trap.skip = stream.below(calls);
        self.arm_trap(nodes, trap, TrapPurpose::Sequence, cx);
        self.sequence.is_listening = false;
        self.set_sequence_timer(now, PATIENCE_NS, cx);
    }

    /// Heals the previous step's partition. That frees the budget for the next step, not for waiting faults.
    pub(super) fn heal_sequence_partitions(&mut self, cx: &mut PolicyContext<'_, '_>) {
        let waiting = std::mem::take(&mut cx.schedule.triggers.waiting);
        self.sequence_partitions(cx)
            .into_iter()
            .for_each(|id| cx.end_fault(id));
        cx.schedule.triggers.waiting = waiting;
    }

    fn inject_step_fault(
        &mut self,
        at: u64,
        step: SequenceStep,
        event: &CallEvent,
        cx: &mut PolicyContext<'_, '_>,
    ) {
        let mut faults = self.site_faults(at, event, cx);
        faults.retain(|fault| match fault {
            SiteFault::Crash { .. } => step == SequenceStep::Crash,
            SiteFault::Hold(_) | SiteFault::Stall(_) => step == SequenceStep::Delay,
            _ => false,
        });
        let permits = self
            .permits(at, event.node, cx)
            .into_iter()
            .filter(|permit| match step {
                SequenceStep::Isolate => permit.kind == PARTITION,
                SequenceStep::Crash => false,
                SequenceStep::Delay => {
                    DELAYS.contains(&permit.kind)
                        || permit.kind == FaultKind::Clock(ClockKind::ClockDrift)
                            && cx.schedule.index.has_promises()
                }
            });
        faults.extend(permits.map(SiteFault::Permitted));
        let chosen = faults.get(cx.stream(SEQUENCE).below(faults.len() as u64) as usize);
        if let Some(mut fault) = chosen.and_then(|fault| self.draw_site_fault(SEQUENCE, *fault, cx))
        {
            let state = cx.stream(SEQUENCE).any();
            self.set_crash_state(&mut fault, event, state, cx);
            cx.try_start(&fault);
        }
    }

    pub(super) fn inject_sequence_step(
        &mut self,
        at: u64,
        event: &CallEvent,
        cx: &mut PolicyContext<'_, '_>,
    ) {
        let step = self.sequence.next;
        let delays = sequence_style(&cx.schedule.random.tape).delays;
        self.inject_step_fault(at, step, event, cx);
        // An isolated node does the most harm if it is also late to notice.
        if step == SequenceStep::Isolate && cx.stream(SEQUENCE).below(3) < delays {
            self.inject_step_fault(at, SequenceStep::Delay, event, cx);
        }
        self.sequence.crashed = (step == SequenceStep::Crash).then_some(event.node);
        self.sequence.steps_left = self.sequence.steps_left.saturating_sub(1);
        self.sequence.is_listening = true;
        self.sequence.last_step_ns = at;
        if self.sequence.awaits_writes {
            let (min_ns, max_ns) = LEAST_STEP_NS;
            self.sequence.earliest_step_ns =
                at + log_uniform_over(cx.stream(SEQUENCE), min_ns, max_ns);
        }
        cx.schedule.bias.sequence_due = at + NEXT_STEP_NS;
        self.set_sequence_timer(at, PATIENCE_NS, cx);
    }
}

pub(super) fn sequence_style(tape: &Tape) -> SequenceStyle {
    let mut stream = tape.stream(&fault_stream("fault sequence/style"));
    SequenceStyle {
        replaces_outages: stream.below(4) != 0,
        crashes: [0, 1, 1, 6][stream.below(4) as usize],
        delays: [0, 1, 2, 4][stream.below(4) as usize],
    }
}
