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

use chaosrun_vmm::tape::{Stream, fault_stream};

use super::FaultInjector;
use super::ambush::is_crash;
use super::prepare::FaultResolver;
use super::prepare::PreparedFault;
use super::queue::ScheduledEvent;
use crate::plan::fault::FaultTrigger;
use crate::plan::model::DurationRange;
use crate::run::TapePolicy;
use crate::scenario::vocab::{FaultKind, NetworkKind, NodeKind};

/// The stream of all random decisions about storms.
const STREAM: &str = "storm/gusts";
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
    focus: usize,
    follow_ups_left: u64,
    /// The longest interval between two follow-ups.
    pace_ns: u64,
}

impl FaultInjector<'_> {
    /// Reschedules the next follow-up after a change of tape. With storms enabled it comes soon, so
    /// that even a short branch gets a fault.
    pub(super) fn reschedule_storm(&mut self, now: u64) {
        self.queue
            .remove_where(|item| *item == ScheduledEvent::StormFollowUp);
        if self.random.tape.storms_enabled() {
            self.schedule_follow_up(now, PACES_NS[0]);
        } else {
            self.storm = None;
        }
    }

    /// Starts a storm after a fault, unless one is in progress: always if the fault impairs a node,
    /// and otherwise half of the time.
    pub(super) fn maybe_start_storm(&mut self, at: u64, fault: &PreparedFault) {
        if !self.random.tape.storms_enabled() || self.storm.is_some() {
            return;
        }
        let stream = self.random.stream(STREAM);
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
        let wait = log_uniform(self.random.stream(STREAM), pace_ns);
        self.queue
            .add(after.saturating_add(wait), ScheduledEvent::StormFollowUp);
    }

    /// Brings one scheduled fault forward to `at`, and schedules the storm's next follow-up.
    pub(super) fn inject_follow_up(&mut self, at: u64) {
        let storm = self.storm;
        let mut candidates = self.queue.distinct();
        candidates.retain(|item| self.could_be_at(at, *item));
        // Prefer generators, which never run out, to the limited number of scheduled faults.
        let is_generator = |item: &ScheduledEvent| matches!(item, ScheduledEvent::Generator(_));
        if candidates.iter().any(is_generator) && self.random.stream(STREAM).below(2) == 0 {
            candidates.retain(is_generator);
        }
        let chosen = self.random.stream(STREAM).below(candidates.len() as u64);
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

    /// Whether the random time of a scheduled event could also have been the earlier time `at`.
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

    /// The subset of a generator's kinds from which its next fault is drawn.
    pub(super) fn enabled_kinds(&mut self, all: Vec<FaultKind>) -> Vec<FaultKind> {
        if self.ambush.victim.is_some() {
            return all.into_iter().filter(|kind| is_crash(*kind)).collect();
        }
        let storms = self.random.tape.storms_enabled();
        if !storms && !self.varies() {
            return all;
        }
        let mut some = all.clone();
        if storms && self.storm.is_none() && self.random.stream(STREAM).below(2) == 0 {
            some.retain(|kind| removes_node(*kind));
        } else {
            // Read the stream from its start each time, so that the subset is constant for a seed.
            let mut swarm = self.random.tape.stream(&fault_stream("storm/climate"));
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

impl FaultResolver<'_> {
    /// Returns the storm's focus node half of the time, if it is among `nodes`.
    pub(super) fn draw_storm_focus(&mut self, nodes: &[usize]) -> Option<usize> {
        let focus = self.storm?.focus;
        (nodes.contains(&focus) && self.random.stream(STREAM).below(2) == 0).then_some(focus)
    }

    /// Adjusts a duration that was `drawn` uniformly from `range`. Storms and ambushes often
    /// shorten it a lot; otherwise the system would never get to recover between faults.
    pub(super) fn shorten_duration(&mut self, drawn: u64, range: &DurationRange) -> u64 {
        if self.draw_fast_restart() {
            return range.min_ns;
        }
        let shortens = self.random.tape.storms_enabled() || self.ambush.victim.is_some();
        if !shortens || self.random.stream(STREAM).below(3) == 0 {
            return drawn;
        }
        range.min_ns + log_uniform(self.random.stream(STREAM), drawn - range.min_ns)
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
fn log_uniform(stream: &mut Stream, max: u64) -> u64 {
    let max = max >> stream.below(HALVINGS);
    stream.range(max / 2, max)
}

/// Like [`log_uniform`], for all magnitudes from `min` to `max`.
pub(super) fn log_uniform_over(stream: &mut Stream, min: u64, max: u64) -> u64 {
    let doublings = (max.saturating_sub(1) / min.max(1)).max(1).ilog2();
    let low = (min << stream.range(0, doublings.into())).min(max);
    stream.range(low, low.saturating_mul(2).min(max))
}
