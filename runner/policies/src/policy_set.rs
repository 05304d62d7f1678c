//! All policies of a run, as one source of faults.

use chaosrun_faults::{Cue, FaultExecutor, RequestSource};
use chaosrun_vmm::tape::{StreamTopic, Tape};

use crate::released::ReleasedPolicies;
use crate::schedule::Schedule;
use crate::trials::TrialPolicy;
use crate::{CallWatch, FaultPolicy, PolicyEvent};

#[derive(Clone)]
pub(crate) struct PolicySet<'p> {
    pub schedule: Schedule<'p>,
    pub released: ReleasedPolicies,
    current: Vec<Box<dyn FaultPolicy>>,
}

impl<'p> PolicySet<'p> {
    pub fn new(schedule: Schedule<'p>, current: Vec<Box<dyn FaultPolicy>>) -> Self {
        Self {
            schedule,
            released: ReleasedPolicies::default(),
            current,
        }
    }

    /// Passes an event to all policies. `now` is `None` until all nodes are ready.
    pub fn broadcast(
        &mut self,
        now: Option<u64>,
        event: PolicyEvent<'_>,
        executor: &mut FaultExecutor<'p>,
    ) {
        let cx = &mut self.schedule.context(now.unwrap_or(0), executor);
        cx.is_ready = now.is_some();
        // The environment is in place before any fault at the same time.
        self.released.environment.observe(event, cx);
        cx.follow_plan(event);
        self.released.observe(event, cx);
        for policy in &mut self.current {
            policy.observe(event, cx);
        }
    }

    pub fn watches(&self, executor: &FaultExecutor<'p>) -> CallWatch {
        let plan = self.schedule.plan;
        let current = self
            .current
            .iter()
            .map(|policy| policy.watches(plan, executor));
        let released = self.released.aimed.watches(plan, executor);
        current.fold(released.max(self.schedule.watches(executor)), Ord::max)
    }

    pub fn trial(&self) -> Option<&TrialPolicy> {
        self.current.iter().find_map(|policy| policy.trial())
    }

    /// Draws all decisions from `tape` from `now` on.
    pub fn switch_tape(&mut self, now: u64, tape: &Tape, executor: &mut FaultExecutor<'p>) {
        let previous = &self.schedule.random.tape.clone();
        let choices = |tape: &Tape| {
            let hints = &tape.hints;
            let flags = [
                hints.storms,
                hints.ambushes,
                hints.sequences,
                hints.lag,
                hints.dense,
            ];
            (tape.seed_of(StreamTopic::Faults), flags)
        };
        let new_faults = choices(tape) != choices(previous);
        self.schedule.random.switch_to(tape);
        self.broadcast(
            Some(now),
            PolicyEvent::Fork {
                previous,
                new_faults,
            },
            executor,
        );
        if new_faults {
            self.schedule.context(now, executor).reschedule_quiet();
        }
    }
}

impl<'p> RequestSource<'p> for PolicySet<'p> {
    fn on_cue(&mut self, cue: Cue<'_>, executor: &mut FaultExecutor<'p>) {
        let now = Some(executor.now());
        let event = match cue {
            Cue::Start => PolicyEvent::Start,
            Cue::Timer(id) => PolicyEvent::Timer(id),
            Cue::Stopped(call) => PolicyEvent::Stopped(call),
            Cue::Trap { id, trap, call } => {
                self.schedule.victim = Some(call.node);
                self.broadcast(now, PolicyEvent::Trap { id, trap, call }, executor);
                self.schedule.victim = None;
                return;
            }
            Cue::ActionEnded {
                fault,
                has_succeeded,
            } => PolicyEvent::ActionEnded {
                fault,
                has_succeeded,
            },
            Cue::Healed => PolicyEvent::Quiet,
            // Most others can also arise within a policy's own request.
            _ => return self.schedule.on_cue(cue, executor),
        };
        self.broadcast(now, event, executor);
    }
}
