//! Switching the fault injector to another source of random decisions (tape) in the middle of a
//! run, as a search's branches and a scenario's `fork` blocks do.

use chaosrun_protocol::control::RESEED_LINE;
use chaosrun_vmm::tape::{StreamTopic, Tape};
use chaosrun_vmm::world::WorldCommand;

use super::FaultInjector;
use super::control::NodeControl;
use super::dense::WARM_UP_NS;
use super::queue::ScheduledEvent;
use crate::plan::ModelRule;
use crate::plan::fault::FaultTrigger;
use crate::run::TapePolicy;

impl FaultInjector<'_> {
    /// Draws all decisions from `tape` from `now` on. If its fault seed or its storm or ambush
    /// setting differs, randomly timed faults that have not happened yet are rescheduled. Otherwise
    /// the next fault of each trigger would still come from the old tape.
    pub fn switch_tape(&mut self, now: u64, tape: &Tape) {
        let leaves_boot_seed = self.random.tape.has_boot_seed()
            && tape.seed_of(StreamTopic::Inputs) != self.random.tape.seed_of(StreamTopic::Inputs);
        if leaves_boot_seed && tape.model().has(ModelRule::KernelReseeding) {
            (0..self.plan.nodes.len()).for_each(|node| self.control.reseed_kernel(node));
        }
        let faults_changed = tape.seed_of(StreamTopic::Faults)
            != self.random.tape.seed_of(StreamTopic::Faults)
            || tape.storms_enabled() != self.random.tape.storms_enabled()
            || tape.ambushes_enabled() != self.random.tape.ambushes_enabled()
            || tape.hints().sequences != self.random.tape.hints().sequences
            || tape.hints().lag != self.random.tape.hints().lag
            || tape.hints().dense != self.random.tape.hints().dense;
        if tape.hints().vary && !self.varies() {
            self.queue.add(now, ScheduledEvent::DrawEnvironment);
        }
        let had_bursts = self.has_bursts();
        self.random.switch_to(tape);
        if !had_bursts {
            self.schedule_burst(now + WARM_UP_NS);
        }
        if faults_changed {
            let plan = self.plan;
            let drawn = self.queue.remove_where(|item| match item {
                ScheduledEvent::Every { .. } | ScheduledEvent::Generator(_) => true,
                ScheduledEvent::Trigger(trigger) => {
                    let trigger = &plan.faults.schedule[*trigger].trigger;
                    matches!(trigger, FaultTrigger::Between { .. })
                }
                _ => false,
            });
            let redraws_all = self.plan.has(ModelRule::RedrawnGenerators);
            for item in drawn {
                if !(redraws_all && matches!(item, ScheduledEvent::Generator(_))) {
                    self.reschedule(now, item);
                }
            }
            if redraws_all {
                (0..plan.faults.random.len())
                    .for_each(|index| self.draw_generator_wait(now, index));
            }
            self.reschedule_storm(now);
            self.arm_ambush(now);
            self.schedule_dense(now);
            self.schedule_sequence(now);
            self.arm_probe();
            self.reschedule_quiet(now);
        }
    }

    /// Moves the start of the quiet period to where the tape wants it, unless it has begun.
    fn reschedule_quiet(&mut self, now: u64) {
        let latest = self.plan.faults.quiet_from_ns;
        let early = self
            .random
            .tape
            .hints()
            .quiet_after_ns
            .map(|after| now.saturating_add(after));
        let start = match early {
            Some(early) if self.random.tape.hints().dense => early.max(self.calls.held_until),
            Some(early) => early.max(self.calls.held_until).min(latest),
            None => latest,
        };
        self.move_quiet_period(now, start.max(now));
    }

    pub(super) fn move_quiet_period(&mut self, now: u64, start: u64) {
        if now < self.quiet_from_ns && start != self.quiet_from_ns {
            self.queue.remove_first(ScheduledEvent::Quiet);
            self.queue.add(start, ScheduledEvent::Quiet);
            self.quiet_from_ns = start;
        }
    }

    /// The start of the quiet period.
    pub(crate) const fn quiet_from_ns(&self) -> u64 {
        self.quiet_from_ns
    }

    /// The longest duration of the run. A quiet period that has moved keeps its length.
    pub(crate) fn duration_ns(&self) -> u64 {
        let quiet_ns = (self.plan.run.duration_ns).saturating_sub(self.plan.faults.quiet_from_ns);
        self.with_time_for_checks(self.quiet_from_ns.saturating_add(quiet_ns))
    }

    /// Whether the run may end as soon as everything is decided.
    pub(crate) fn is_short(&self) -> bool {
        self.random.tape.hints().quiet_after_ns.is_some()
    }

    fn reschedule(&mut self, now: u64, item: ScheduledEvent) {
        let (ScheduledEvent::Trigger(trigger) | ScheduledEvent::Every { trigger, .. }) = item
        else {
            if let ScheduledEvent::Generator(generator) = item {
                let start = self.plan.faults.random[generator].start_ns;
                self.schedule_generator(start.max(now), generator);
            }
            return;
        };
        let scheduled = &self.plan.faults.schedule[trigger];
        let is_exact = self.plan.has(ModelRule::RedrawnGenerators);
        let stream = self.random.stream(&scheduled.name);
        let at = match (&scheduled.trigger, item) {
            (
                FaultTrigger::Every {
                    period_ns,
                    jitter_ns,
                    start_ns,
                    ..
                },
                ScheduledEvent::Every { occurrence, .. },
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
        self.queue.add(at.max(now), item);
    }
}

impl NodeControl<'_> {
    /// Makes a node's `getrandom` and `/dev/urandom` follow the current tape instead of the boot seed.
    pub(super) fn reseed_kernel(&mut self, node: usize) {
        if self.nodes.accepts_requests(node) {
            let bytes = RESEED_LINE.into();
            self.command_world(WorldCommand::Control { node, bytes });
        } else {
            self.nodes.get_mut(node).needs_reseed = true;
        }
    }
}
