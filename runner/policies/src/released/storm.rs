//! Storms: bursts of faults in quick succession that mostly hit one node.
//!
//! Systems rarely break on a single fault, but often on a second one during recovery, and
//! independently drawn faults rarely come that close together. When the tape enables storms, a
//! fault is followed by several follow-up faults. Each follow-up takes a fault that is scheduled
//! for a random later time and injects it now, provided that the plan would have allowed this time.
//! A storm thus injects nothing that the scenario forbids; it only makes unlikely schedules common.
//!
//! With storms, each seed also disables a random subset of fault kinds, because some kinds mask the
//! bugs that others would expose (swarm testing; Groce et al., 2012).

use std::collections::BTreeSet;

use chaosrun_faults::ResolvedFault;
use chaosrun_language::plan::fault::FaultTrigger;
use chaosrun_language::scenario::vocab::{FaultKind, NetworkKind, NodeKind};
use chaosrun_vmm::tape::{Stream, fault_stream};

use crate::schedule::ScheduleTimer;
use crate::{FaultPolicy, PolicyContext, PolicyEvent, is_crash};

/// The stream of all random decisions about storms.
pub(super) const STREAM: &str = "storm/gusts";
/// The choices for a storm's longest interval between follow-ups. They vary because systems recover
/// at different speeds.
const PACES_NS: [u64; 4] = [200_000_000, 400_000_000, 800_000_000, 3_200_000_000];
/// The number of powers of two that [`log_uniform`] spans.
const HALVINGS: u64 = 5;
/// The limit on follow-up faults per storm.
const MAX_FOLLOW_UPS: u64 = 6;

/// The state of a storm in progress.
#[derive(Debug, Clone, Copy)]
pub(super) struct StormState {
    /// The node that the storm's first fault hit, which follow-ups prefer.
    pub focus: usize,
    follow_ups_left: u64,
    /// The longest interval between two follow-ups.
    pace_ns: u64,
}

/// Any fault can start a storm, so its state is in the schedule's [bias](super::ScheduleBias).
#[derive(Debug, Clone, Copy)]
pub(super) struct Storms;

impl FaultPolicy for Storms {
    fn observe(&mut self, event: PolicyEvent<'_>, cx: &mut PolicyContext<'_, '_>) {
        match event {
            PolicyEvent::Fork {
                new_faults: true, ..
            } => cx.reschedule_storm(cx.now),
            PolicyEvent::Timer(id)
                if cx.schedule.bias.follow_up.take(id, cx.executor).is_some() =>
            {
                cx.inject_follow_up(cx.now);
            }
            _ => {}
        }
    }
}

impl PolicyContext<'_, '_> {
    /// Reschedules the next follow-up after a change of tape. With storms enabled it comes soon, so
    /// that even a short branch gets a fault.
    fn reschedule_storm(&mut self, now: u64) {
        self.schedule.bias.follow_up.cancel_first((), self.executor);
        if self.schedule.random.tape.hints.storms {
            self.schedule_follow_up(now, PACES_NS[0]);
        } else {
            self.schedule.bias.storm = None;
        }
    }

    /// Starts a storm after a fault, unless one is in progress: always if the fault impairs a node,
    /// and otherwise half of the time.
    pub(crate) fn maybe_start_storm(&mut self, at: u64, fault: &ResolvedFault) {
        if !self.schedule.random.tape.hints.storms || self.schedule.bias.storm.is_some() {
            return;
        }
        let stream = self.schedule.random.stream(STREAM);
        let missing = fault.cost.nodes.first();
        let Some(&focus) =
            missing.or_else(|| fault.targets.first().filter(|_| stream.below(2) == 0))
        else {
            return;
        };
        let storm = StormState {
            focus,
            follow_ups_left: stream.range(1, MAX_FOLLOW_UPS),
            pace_ns: PACES_NS[stream.below(PACES_NS.len() as u64) as usize],
        };
        self.schedule.bias.storm = Some(storm);
        self.schedule.bias.follow_up.cancel_first((), self.executor);
        self.schedule_follow_up(at, storm.pace_ns);
    }

    fn schedule_follow_up(&mut self, after: u64, pace_ns: u64) {
        let wait = log_uniform(self.schedule.random.stream(STREAM), pace_ns);
        self.schedule
            .bias
            .follow_up
            .set(after.saturating_add(wait), (), self.executor);
    }

    /// Brings one scheduled fault forward to `at`, and schedules the storm's next follow-up.
    fn inject_follow_up(&mut self, at: u64) {
        let storm = self.schedule.bias.storm;
        let mut seen = BTreeSet::new();
        let mut candidates = Vec::from_iter(self.schedule.timers.pending());
        candidates.retain(|item| seen.insert(*item) && self.could_be_at(at, *item));
        // Prefer generators, which never run out, to the limited number of scheduled faults.
        let is_generator = |item: &ScheduleTimer| matches!(item, ScheduleTimer::Generator(_));
        if candidates.iter().any(is_generator) && self.schedule.random.stream(STREAM).below(2) == 0
        {
            candidates.retain(is_generator);
        }
        let chosen = self
            .schedule
            .random
            .stream(STREAM)
            .below(candidates.len() as u64);
        if let Some(&item) = candidates.get(chosen as usize) {
            self.bring_forward(at, item);
        }
        if let Some(storm) = storm {
            let remaining = storm.follow_ups_left - 1;
            self.schedule.bias.storm = (remaining > 0).then_some(StormState {
                follow_ups_left: remaining,
                ..storm
            });
            if remaining > 0 {
                self.schedule_follow_up(at, storm.pace_ns);
            }
        }
    }

    /// Injects the faults of a pending timer now.
    pub(super) fn bring_forward(&mut self, at: u64, timer: ScheduleTimer) {
        self.schedule.timers.cancel_first(timer, self.executor);
        self.handle_timer(at, timer);
    }

    /// Whether the random time of a scheduled event could also have been the earlier time `at`.
    pub(super) fn could_be_at(&self, at: u64, item: ScheduleTimer) -> bool {
        let faults = &self.plan.faults;
        let earliest = match item {
            ScheduleTimer::Generator(generator) => faults.random[generator].start_ns,
            ScheduleTimer::Trigger(trigger) => match faults.schedule[trigger].trigger {
                FaultTrigger::Between { start_ns, .. } => start_ns,
                _ => return false,
            },
            ScheduleTimer::Every {
                trigger,
                occurrence,
            } => match faults.schedule[trigger].trigger {
                FaultTrigger::Every {
                    start_ns,
                    period_ns,
                    ..
                } => start_ns.saturating_add(period_ns.saturating_mul(occurrence)),
                _ => return false,
            },
            _ => return false,
        };
        earliest <= at
    }

    /// The subset of a generator's kinds from which its next fault is drawn.
    pub(crate) fn enabled_kinds(&mut self, all: Vec<FaultKind>) -> Vec<FaultKind> {
        if self.schedule.bias.ambush.is_some() {
            return all.into_iter().filter(|kind| is_crash(*kind)).collect();
        }
        let storms = self.schedule.random.tape.hints.storms;
        if !storms && !self.varies() {
            return all;
        }
        let mut some = all.clone();
        if storms
            && self.schedule.bias.storm.is_none()
            && self.schedule.random.stream(STREAM).below(2) == 0
        {
            some.retain(|kind| removes_node(*kind));
        } else {
            // Read the stream from its start each time, so that the subset is constant for a seed.
            let mut swarm = self
                .schedule
                .random
                .tape
                .stream(&fault_stream("storm/climate"));
            let one_in = if storms {
                swarm.range(2, 5)
            } else {
                swarm.range(1, 3)
            };
            some.retain(|_| swarm.below(one_in) == 0);
        }
        if some.is_empty() { all } else { some }
    }
}

/// Whether a fault of this kind makes a node unavailable to its peers.
fn removes_node(kind: FaultKind) -> bool {
    use NodeKind::{Kill, Pause, PowerLoss, Restart};
    matches!(
        kind,
        FaultKind::Network(NetworkKind::Partition)
            | FaultKind::Node(Kill | Pause | PowerLoss | Restart)
    )
}

/// Draws a number up to `max` whose order of magnitude is uniform: about half of `max` is as likely
/// as about a quarter, and so on.
pub(super) fn log_uniform(stream: &mut Stream, max: u64) -> u64 {
    let max = max >> stream.below(HALVINGS);
    stream.range(max / 2, max)
}
