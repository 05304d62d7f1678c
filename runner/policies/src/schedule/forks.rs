//! What a fork does to the schedule: the times that are still to come are drawn again.

use chaosrun_language::plan::ModelRule;
use chaosrun_language::plan::fault::FaultTrigger;

use super::ScheduleTimer;
use crate::PolicyContext;

impl PolicyContext<'_, '_> {
    /// Otherwise the next fault of each trigger would still come from the old tape.
    pub(super) fn redraw_timers(&mut self, now: u64) {
        let plan = self.plan;
        let is_drawn = |timer| match timer {
            ScheduleTimer::Every { .. } | ScheduleTimer::Generator(_) => true,
            ScheduleTimer::Trigger(trigger) => {
                matches!(
                    plan.faults.schedule[trigger].trigger,
                    FaultTrigger::Between { .. }
                )
            }
            _ => false,
        };
        let redraws_all = plan.has(ModelRule::RedrawnGenerators);
        for timer in self.schedule.timers.cancel(is_drawn, self.executor) {
            if !(redraws_all && matches!(timer, ScheduleTimer::Generator(_))) {
                self.reschedule(now, timer);
            }
        }
        if redraws_all {
            (0..plan.faults.random.len()).for_each(|index| self.draw_generator_wait(now, index));
        }
    }

    /// Moves the start of the quiet period to where the tape wants it.
    pub(crate) fn reschedule_quiet(&mut self) {
        let (hints, latest) = (
            &self.schedule.random.tape.hints,
            self.plan.faults.quiet_from_ns,
        );
        let early = hints
            .quiet_after_ns
            .map(|after| self.now.saturating_add(after));
        let start = match early {
            Some(early) if hints.dense => early.max(self.executor.held_until()),
            Some(early) => early.max(self.executor.held_until()).min(latest),
            None => latest,
        };
        self.move_quiet_period(start.max(self.now));
    }

    /// Moves the start of the quiet period to a time that has not passed, unless it has begun.
    pub fn move_quiet_period(&mut self, start: u64) {
        if self.now < self.executor.quiet_from_ns() && start != self.executor.quiet_from_ns() {
            self.executor.move_quiet_period(start);
        }
    }

    fn reschedule(&mut self, now: u64, item: ScheduleTimer) {
        let (ScheduleTimer::Trigger(trigger) | ScheduleTimer::Every { trigger, .. }) = item else {
            if let ScheduleTimer::Generator(generator) = item {
                let start = self.plan.faults.random[generator].start_ns;
                self.schedule_generator(start.max(now), generator);
            }
            return;
        };
        let scheduled = &self.plan.faults.schedule[trigger];
        let is_exact = self.plan.has(ModelRule::RedrawnGenerators);
        let stream = self.schedule.random.stream(&scheduled.name);
        let at = match (&scheduled.trigger, item) {
            (
                FaultTrigger::Every {
                    period_ns,
                    jitter_ns,
                    start_ns,
                    ..
                },
                ScheduleTimer::Every { occurrence, .. },
            ) => {
                let earliest = start_ns.saturating_add(period_ns.saturating_mul(occurrence));
                // The jitter that has already passed cannot be drawn.
                let least = if is_exact {
                    now.saturating_sub(earliest).min(*jitter_ns)
                } else {
                    0
                };
                earliest.saturating_add(stream.range(least, *jitter_ns))
            }
            (
                FaultTrigger::Between {
                    start_ns, end_ns, ..
                },
                _,
            ) => stream.range(now.max(*start_ns), end_ns.saturating_sub(1)),
            _ => now,
        };
        self.set_timer(at.max(now), item);
    }
}
