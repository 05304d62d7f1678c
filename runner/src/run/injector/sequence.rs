//! Sequences: faults that each hit the node that reacted to the previous one.
//!
//! Many bugs of replicated systems need several changes of leader in a row, each before the last has settled.
//! A step waits until a node prints or publishes something rare, and then isolates or crashes it a few system
//! calls later. The previous step's partition ends at that moment.

use chaosrun_vmm::trace::{CallEvent, CallPhase, CallTrap};

use super::FaultInjector;
use super::calls::TrapPurpose;
use super::probe::{SiteFault, set_crash_state};
use super::queue::ScheduledEvent;
use super::storm::log_uniform_over;

/// The source of a sequence's faults, and the name of its stream.
pub(crate) const SEQUENCE: &str = "fault sequence";
/// Activity is rare if the node has not shown it for this long.
const RARE_NS: u64 = 100_000_000;
/// The range of the time that a step waits for rare activity before it picks a node at random.
const PATIENCE_NS: (u64, u64) = (300_000_000, 3_000_000_000);
/// The range of the rest between two sequences, in which the system makes progress.
const REST_NS: (u64, u64) = (50_000_000, 1_500_000_000);
const MAX_STEPS: u64 = 8;
const MAX_CALLS_LATER: u64 = 64;

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct SequenceState {
    steps_left: u64,
    /// A bit for each class of activity that this sequence reacts to.
    triggers: u64,
    /// The share of the steps that are crashes, in quarters.
    crashes: u64,
    /// Whether the next step is a partition.
    isolates: bool,
    is_listening: bool,
}

impl FaultInjector<'_> {
    /// Abandons the current sequence, and schedules a new one if the tape enables them.
    pub(super) fn schedule_sequence(&mut self, now: u64) {
        self.sequence = SequenceState::default();
        self.disarm_traps(|purpose| *purpose == TrapPurpose::Sequence);
        self.set_sequence_timer(now, REST_NS);
    }

    fn set_sequence_timer(&mut self, now: u64, (min_ns, max_ns): (u64, u64)) {
        self.queue.remove_first(ScheduledEvent::SequenceTimer);
        if self.tape.hints().sequences {
            let wait = log_uniform_over(self.stream(SEQUENCE), min_ns, max_ns);
            self.queue.add(now + wait, ScheduledEvent::SequenceTimer);
        }
    }

    /// Starts a sequence, or continues one that has provoked no reaction.
    pub(super) fn on_sequence_timer(&mut self, at: u64) {
        if self.sequence.steps_left == 0 {
            let stream = self.stream(SEQUENCE);
            self.sequence = SequenceState {
                steps_left: stream.range(2, MAX_STEPS),
                triggers: stream.any(),
                crashes: stream.below(4),
                ..SequenceState::default()
            };
        }
        // The trap fires on the busiest node most often, which tends to be a leader.
        let nodes = (0..self.plan.nodes.len()).filter(|node| self.can_follow(at, *node));
        self.arm_sequence_step(at, &Vec::from_iter(nodes));
    }

    /// Reports activity of class `class` that `node` has not shown for `silence_ns`.
    pub(super) fn follow_activity(&mut self, now: u64, node: usize, class: u64, silence_ns: u64) {
        if self.sequence.is_listening
            && silence_ns > RARE_NS
            && self.sequence.triggers >> (class % 64) & 1 != 0
            && self.can_follow(now, node)
        {
            self.arm_sequence_step(now, &[node]);
        }
    }

    /// The active faults of sequences that may end early.
    fn sequence_partitions(&self) -> Vec<u64> {
        let own = self
            .active
            .iter()
            .filter(|(_, fault)| fault.source == SEQUENCE && fault.event.name == "partition");
        own.map(|(id, _)| *id).collect()
    }

    fn can_follow(&self, at: u64, node: usize) -> bool {
        let partitions = self.sequence_partitions();
        !self.permits(at, node).is_empty()
            && !partitions.iter().any(|id| self.budget.impairs(*id, node))
            && (!partitions.is_empty() || self.may_impair(at, &[node]))
    }

    fn arm_sequence_step(&mut self, now: u64, nodes: &[usize]) {
        self.disarm_traps(|purpose| *purpose == TrapPurpose::Sequence);
        let permits = nodes
            .first()
            .map_or(Vec::new(), |node| self.permits(now, *node));
        let allows = |name| permits.iter().any(|permit| permit.kind.name() == name);
        self.sequence.isolates =
            allows("partition") && self.stream(SEQUENCE).below(4) >= self.sequence.crashes;
        let phases = if allows("power-loss") && !self.sequence.isolates {
            5
        } else {
            2
        };
        let (mut trap, stream) = (CallTrap::default(), self.stream(SEQUENCE));
        trap.phase = match stream.below(phases) {
            0 => CallPhase::Before,
            1 => CallPhase::After,
            flush => CallPhase::Flush(flush as u8 / 2),
        };
        trap.skip = log_uniform_over(stream, 1, MAX_CALLS_LATER) - 1;
        self.arm_trap(nodes, trap, TrapPurpose::Sequence);
        self.sequence.is_listening = false;
        self.set_sequence_timer(now, PATIENCE_NS);
    }

    /// Heals the previous step's partition. That frees the budget for the next step, not for waiting faults.
    pub(super) fn end_sequence_step(&mut self, at: u64) {
        let waiting = std::mem::take(&mut self.waiting);
        self.sequence_partitions()
            .into_iter()
            .for_each(|id| self.end_fault(at, id));
        self.waiting = waiting;
    }

    pub(super) fn inject_sequence_step(&mut self, at: u64, event: &CallEvent) {
        let mut faults = self.site_faults(at, event);
        faults.retain(|fault| matches!(fault, SiteFault::Crash { .. } | SiteFault::Hold(_)));
        let mut permits = self.permits(at, event.node).into_iter();
        let partition =
            permits.find(|permit| self.sequence.isolates && permit.kind.name() == "partition");
        let other = faults
            .get(self.stream(SEQUENCE).below(faults.len() as u64) as usize)
            .copied();
        let chosen = partition.map(SiteFault::Isolate).or(other);
        if let Some(mut fault) = chosen.and_then(|fault| self.draw_site_fault(SEQUENCE, fault)) {
            set_crash_state(&mut fault, event, self.stream(SEQUENCE).any());
            self.try_start(at, &fault);
        }
        self.sequence.steps_left = self.sequence.steps_left.saturating_sub(1);
        self.sequence.is_listening = self.sequence.steps_left > 0;
        self.set_sequence_timer(
            at,
            if self.sequence.is_listening {
                PATIENCE_NS
            } else {
                REST_NS
            },
        );
    }
}
