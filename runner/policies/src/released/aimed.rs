//! The policy of faults that are aimed at system calls: dense timelines, sequences and probes. They share
//! what they learn of a run.

use chaosrun_faults::FaultExecutor;
use chaosrun_language::plan::Plan;
use chaosrun_vmm::trace::{CallEvent, CallTrap};

use super::TimelineStage;
use super::dense::{DenseState, DenseStep, are_servers_back};
use super::sequence::SequenceState;
use crate::{CallWatch, FaultPolicy, GuestOutput, PolicyContext, PolicyEvent, Timers, Traps};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AimTimer {
    /// A sequence starts, or stops waiting for activity.
    Sequence,
    /// A dense timeline decides what to do next.
    DenseTick,
}

/// Why a trap is armed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TrapPurpose {
    /// A search's probe of a site, with the number of the attempt and of its earlier injections.
    Probe { attempt: u32, repeats: u32 },
    /// The next step of a sequence.
    Sequence,
    /// One of the sites at which the next fault of a dense timeline waits.
    Dense(DenseStep),
}

#[derive(Debug, Clone, Default)]
pub(crate) struct AimedFaults {
    pub(super) dense: DenseState,
    pub(super) sequence: SequenceState,
    pub(super) stage: TimelineStage,
    pub(super) timers: Timers<AimTimer>,
    traps: Traps<TrapPurpose>,
}

impl FaultPolicy for AimedFaults {
    fn observe(&mut self, event: PolicyEvent<'_>, cx: &mut PolicyContext<'_, '_>) {
        let now = cx.now;
        match event {
            PolicyEvent::Start => {
                self.schedule_sequence(now, cx);
                self.schedule_dense(now, cx);
            }
            PolicyEvent::Fork {
                new_faults: true, ..
            } => {
                self.schedule_dense(now, cx);
                self.schedule_sequence(now, cx);
                self.arm_probe(cx);
            }
            PolicyEvent::Timer(id) => match self.timers.take(id, cx.executor) {
                Some(AimTimer::Sequence) => self.on_sequence_timer(now, cx),
                Some(AimTimer::DenseTick) => self.on_dense_tick(now, cx),
                None => return,
            },
            PolicyEvent::Stopped(call) => {
                if call
                    .traps
                    .iter()
                    .any(|id| self.traps.armed().get(id) == Some(&TrapPurpose::Sequence))
                {
                    self.heal_sequence_partitions(cx);
                }
            }
            PolicyEvent::Trap { id, trap, call } => self.fire_trap(now, id, trap, call, cx),
            PolicyEvent::Guest { node, output } => {
                return match output {
                    GuestOutput::Call(call) => self.on_call(call, cx),
                    GuestOutput::Activity {
                        rare_class: Some(class),
                        ..
                    } => self.follow_activity(now, node, class, cx),
                    _ => {}
                };
            }
            PolicyEvent::ActionEnded {
                fault,
                has_succeeded,
            } => self.dense.on_action_end(fault, has_succeeded),
            PolicyEvent::Quiet => {
                self.sequence = SequenceState::default();
                self.stop_dense(cx);
                self.disarm_traps(|_| true, cx);
            }
            PolicyEvent::Fork { .. } => {}
        }
        cx.schedule.bias.is_dense = self.dense.is_on();
        cx.schedule.bias.aims_all_actions = self.aims_all_actions(cx);
    }

    /// Reads show the files that a restart relies on.
    fn watches(&self, plan: &Plan, executor: &FaultExecutor<'_>) -> CallWatch {
        match self.dense.is_on() {
            false => CallWatch::Nothing,
            true if are_servers_back(plan, executor) => CallWatch::Common,
            true => CallWatch::All,
        }
    }
}

impl AimedFaults {
    pub(super) fn arm_trap(
        &mut self,
        nodes: &[usize],
        trap: CallTrap,
        purpose: TrapPurpose,
        cx: &mut PolicyContext<'_, '_>,
    ) {
        self.traps.arm(nodes, trap, purpose, cx.executor);
    }

    pub(super) fn disarm_traps(
        &mut self,
        which: impl Fn(&TrapPurpose) -> bool,
        cx: &mut PolicyContext<'_, '_>,
    ) {
        self.traps.disarm(which, cx.executor);
    }

    fn fire_trap(
        &mut self,
        at: u64,
        id: u64,
        trap: &CallTrap,
        call: &CallEvent,
        cx: &mut PolicyContext<'_, '_>,
    ) {
        match self.traps.take(id) {
            Some(TrapPurpose::Probe { attempt, repeats }) => {
                let is_repeated = self.inject_probe(at, call, attempt, repeats, cx);
                let repeats = repeats + 1;
                let purpose = TrapPurpose::Probe { attempt, repeats };
                if is_repeated {
                    self.arm_trap(&[call.node], trap.clone(), purpose, cx);
                }
            }
            Some(TrapPurpose::Sequence) => self.inject_sequence_step(at, call, cx),
            Some(TrapPurpose::Dense(step)) => self.on_dense_trap(at, step, call, cx),
            None => {}
        }
    }
}
