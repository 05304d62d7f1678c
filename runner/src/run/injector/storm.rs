//! Storms: faults that come close behind each other, and mostly hit one node.
//!
//! What breaks a system is seldom one fault, but another one while it recovers from the first. Faults that
//! are drawn independently hardly ever come so. Where the tape asks for storms, a fault is therefore
//! followed by gusts: each has something happen at once whose moment was drawn and could have been this
//! one. So nothing happens that the plan does not allow, but what is unlikely happens often.
//!
//! Each seed has a climate of its own, in which some kinds of faults are left out, since many hide what
//! others would show (swarm testing: Groce and others, 2012).

use chaosrun_vmm::tape::Stream;

use super::FaultInjector;
use super::ambush::is_crash;
use super::prepare::PreparedFault;
use super::queue::ScheduledEvent;
use crate::plan::fault::FaultTrigger;
use crate::plan::model::DurationRange;
use crate::scenario::vocab::{FaultKind, NetworkKind, NodeKind};

/// The stream of all that is drawn about storms.
const STREAM: &str = "storm/gusts";
/// The longest time between two gusts is one of these, in nanoseconds: systems recover at different paces.
const PACES_NS: [u64; 4] = [200_000_000, 400_000_000, 800_000_000, 3_200_000_000];
/// The shortest time is that, halved so often.
const HALVINGS: u64 = 5;
/// The most gusts of a storm.
const MAX_FOLLOW_UPS: u64 = 6;

/// A storm that goes on.
#[derive(Debug, Clone, Copy)]
pub(super) struct StormState {
    /// The node that its first fault hit.
    focus: usize,
    /// How many gusts are to come.
    follow_ups_left: u64,
    /// The longest time between two of them, in nanoseconds.
    pace_ns: u64,
}

impl FaultInjector<'_> {
    /// Other faults are drawn from `now` on. If they come in storms, the first one does not keep a short
    /// branch waiting.
    pub(super) fn reschedule_storm(&mut self, now: u64) {
        self.queue
            .remove_where(|item| *item == ScheduledEvent::StormFollowUp);
        if self.tape.has_storms() {
            self.schedule_follow_up(now, PACES_NS[0]);
        } else {
            self.storm = None;
        }
    }

    /// A fault begins. One that takes a node out of the cluster begins a storm, and now and then another.
    pub(super) fn maybe_start_storm(&mut self, at: u64, fault: &PreparedFault) {
        if !self.tape.has_storms() || self.storm.is_some() {
            return;
        }
        let stream = self.stream(STREAM);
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
        self.storm = Some(storm);
        self.queue
            .remove_where(|item| *item == ScheduledEvent::StormFollowUp);
        self.schedule_follow_up(at, storm.pace_ns);
    }

    fn schedule_follow_up(&mut self, after: u64, pace_ns: u64) {
        let wait = log_uniform(self.stream(STREAM), pace_ns);
        self.queue
            .add(after.saturating_add(wait), ScheduledEvent::StormFollowUp);
    }

    /// Has something happen now that was to come later.
    pub(super) fn inject_follow_up(&mut self, at: u64) {
        let storm = self.storm;
        let mut candidates = self.queue.distinct();
        candidates.retain(|item| self.could_be_at(at, *item));
        // Generators go on for ever, and what is scheduled is soon used up.
        let is_generator = |item: &ScheduledEvent| matches!(item, ScheduledEvent::Generator(_));
        if candidates.iter().any(is_generator) && self.stream(STREAM).below(2) == 0 {
            candidates.retain(is_generator);
        }
        let chosen = self.stream(STREAM).below(candidates.len() as u64);
        if let Some(&item) = candidates.get(chosen as usize) {
            self.queue.remove_first(item);
            self.handle(at, item);
        }
        if let Some(storm) = storm {
            let remaining = storm.follow_ups_left - 1;
            self.storm = (remaining > 0).then_some(StormState {
                follow_ups_left: remaining,
                ..storm
            });
            if remaining > 0 {
                self.schedule_follow_up(at, storm.pace_ns);
            }
        }
    }

    /// Whether the moment that was drawn for an item could have been this earlier one.
    pub(super) fn could_be_at(&self, at: u64, item: ScheduledEvent) -> bool {
        let faults = &self.plan.faults;
        let earliest = match item {
            ScheduledEvent::Generator(generator) => faults.random[generator].start_ns,
            ScheduledEvent::Trigger(trigger) => match faults.schedule[trigger].trigger {
                FaultTrigger::Between { start_ns, .. } => start_ns,
                _ => return false,
            },
            ScheduledEvent::Every {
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

    /// Those of a generator's kinds of which its next fault is one.
    pub(super) fn enabled_kinds(&mut self, all: Vec<FaultKind>) -> Vec<FaultKind> {
        if self.ambush.victim.is_some() {
            return all.into_iter().filter(|kind| is_crash(*kind)).collect();
        }
        if !self.tape.has_storms() {
            return all;
        }
        let mut some = all.clone();
        if self.storm.is_none() && self.stream(STREAM).below(2) == 0 {
            some.retain(|kind| removes_node(*kind));
        } else {
            // From its first decision on, so that it says the same as long as the seed is.
            let mut swarm = self.tape.stream("fault/storm/climate");
            let one_in = swarm.range(2, 5);
            some.retain(|_| swarm.below(one_in) == 0);
        }
        if some.is_empty() { all } else { some }
    }

    /// The eye of the storm, if it is the one among these that the next fault hits.
    pub(super) fn draw_storm_focus(&mut self, nodes: &[usize]) -> Option<usize> {
        let focus = self.storm?.focus;
        (nodes.contains(&focus) && self.stream(STREAM).below(2) == 0).then_some(focus)
    }

    /// How long something takes for which `drawn` was drawn evenly. In storms and ambushes it is often much
    /// shorter, or nothing would ever recover.
    pub(super) fn shorten_duration(&mut self, drawn: u64, range: &DurationRange) -> u64 {
        if self.draw_fast_restart() {
            return range.min_ns;
        }
        let shortens = self.tape.has_storms() || self.ambush.victim.is_some();
        if !shortens || self.stream(STREAM).below(3) == 0 {
            return drawn;
        }
        range.min_ns + log_uniform(self.stream(STREAM), drawn - range.min_ns)
    }
}

/// Whether the others miss a node that has such a fault.
fn removes_node(kind: FaultKind) -> bool {
    use NodeKind::{Kill, Pause, PowerLoss, Restart};
    matches!(
        kind,
        FaultKind::Network(NetworkKind::Partition)
            | FaultKind::Node(Kill | Pause | PowerLoss | Restart)
    )
}

/// A number up to `most`, as likely to be about half of that as about a quarter, and so on.
fn log_uniform(stream: &mut Stream, max: u64) -> u64 {
    let max = max >> stream.below(HALVINGS);
    stream.range(max / 2, max)
}
