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

use super::Director;
use super::agenda::Item;
use super::ambush::is_crash;
use super::prepare::Prepared;
use crate::plan::fault::Trigger;
use crate::plan::model::Range;
use crate::scenario::vocab::{FaultKind, NetworkKind, NodeKind};

/// The stream of all that is drawn about storms.
const STREAM: &str = "storm/gusts";
/// The longest time between two gusts is one of these, in nanoseconds: systems recover at different paces.
const PACES_NS: [u64; 4] = [200_000_000, 400_000_000, 800_000_000, 3_200_000_000];
/// The shortest time is that, halved so often.
const HALVINGS: u64 = 5;
/// The most gusts of a storm.
const GUSTS: u64 = 6;

/// A storm that goes on.
#[derive(Debug, Clone, Copy)]
pub(super) struct Storm {
    /// The node that its first fault hit.
    eye: usize,
    /// How many gusts are to come.
    gusts: u64,
    /// The longest time between two of them, in nanoseconds.
    pace_ns: u64,
}

impl Director<'_> {
    /// Other faults are drawn from `now` on. If they come in storms, the first one does not keep a short
    /// branch waiting.
    pub(super) fn change_climate(&mut self, now: u64) {
        self.agenda.take(|item| *item == Item::Gust);
        if self.tape.has_storms() {
            self.next_gust(now, PACES_NS[0]);
        } else {
            self.storm = None;
        }
    }

    /// A fault begins. One that takes a node out of the cluster begins a storm, and now and then another.
    pub(super) fn brew(&mut self, at: u64, fault: &Prepared) {
        if !self.tape.has_storms() || self.storm.is_some() {
            return;
        }
        let stream = self.stream(STREAM);
        let missing = fault.cost.nodes.first();
        let Some(&eye) = missing.or_else(|| fault.hit.first().filter(|_| stream.below(2) == 0))
        else {
            return;
        };
        let storm = Storm {
            eye,
            gusts: stream.range(1, GUSTS),
            pace_ns: PACES_NS[stream.below(PACES_NS.len() as u64) as usize],
        };
        self.storm = Some(storm);
        self.agenda.take(|item| *item == Item::Gust);
        self.next_gust(at, storm.pace_ns);
    }

    fn next_gust(&mut self, after: u64, pace_ns: u64) {
        let wait = of_any_magnitude(self.stream(STREAM), pace_ns);
        self.agenda.add(after.saturating_add(wait), Item::Gust);
    }

    /// Has something happen now that was to come later.
    pub(super) fn gust(&mut self, at: u64) {
        let storm = self.storm;
        let mut open = self.agenda.distinct();
        open.retain(|item| self.could_be_at(at, *item));
        // Generators go on for ever, and what is scheduled is soon used up.
        let is_generator = |item: &Item| matches!(item, Item::Generator(_));
        if open.iter().any(is_generator) && self.stream(STREAM).below(2) == 0 {
            open.retain(is_generator);
        }
        let chosen = self.stream(STREAM).below(open.len() as u64);
        if let Some(&item) = open.get(chosen as usize) {
            self.agenda.take_first(item);
            self.handle(at, item);
        }
        if let Some(storm) = storm {
            let gusts = storm.gusts - 1;
            self.storm = (gusts > 0).then_some(Storm { gusts, ..storm });
            if gusts > 0 {
                self.next_gust(at, storm.pace_ns);
            }
        }
    }

    /// Whether the moment that was drawn for an item could have been this earlier one.
    pub(super) fn could_be_at(&self, at: u64, item: Item) -> bool {
        let faults = &self.plan.faults;
        let earliest = match item {
            Item::Generator(generator) => faults.random[generator].start_ns,
            Item::Trigger(trigger) => match faults.schedule[trigger].trigger {
                Trigger::Between { start_ns, .. } => start_ns,
                _ => return false,
            },
            Item::Every {
                trigger,
                occurrence,
            } => match faults.schedule[trigger].trigger {
                Trigger::Every {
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
    pub(super) fn kinds_in_season(&mut self, all: Vec<FaultKind>) -> Vec<FaultKind> {
        if self.ambush.prey.is_some() {
            return all.into_iter().filter(|kind| is_crash(*kind)).collect();
        }
        if !self.tape.has_storms() {
            return all;
        }
        let mut some = all.clone();
        if self.storm.is_none() && self.stream(STREAM).below(2) == 0 {
            some.retain(|kind| takes_out(*kind));
        } else {
            // From its first decision on, so that it says the same as long as the seed is.
            let mut climate = self.tape.stream("fault/storm/climate");
            let one_in = climate.range(2, 5);
            some.retain(|_| climate.below(one_in) == 0);
        }
        if some.is_empty() { all } else { some }
    }

    /// The eye of the storm, if it is the one among these that the next fault hits.
    pub(super) fn eye_among(&mut self, nodes: &[usize]) -> Option<usize> {
        let eye = self.storm?.eye;
        (nodes.contains(&eye) && self.stream(STREAM).below(2) == 0).then_some(eye)
    }

    /// How long something takes for which `drawn` was drawn evenly. In storms and ambushes it is often much
    /// shorter, or nothing would ever recover.
    pub(super) fn shortened(&mut self, drawn: u64, range: &Range) -> u64 {
        if self.is_back_at_once() {
            return range.min_ns;
        }
        let is_hasty = self.tape.has_storms() || self.ambush.prey.is_some();
        if !is_hasty || self.stream(STREAM).below(3) == 0 {
            return drawn;
        }
        range.min_ns + of_any_magnitude(self.stream(STREAM), drawn - range.min_ns)
    }
}

/// Whether the others miss a node that has such a fault.
fn takes_out(kind: FaultKind) -> bool {
    use NodeKind::{Kill, Pause, PowerLoss, Restart};
    matches!(
        kind,
        FaultKind::Network(NetworkKind::Partition)
            | FaultKind::Node(Kill | Pause | PowerLoss | Restart)
    )
}

/// A number up to `most`, as likely to be about half of that as about a quarter, and so on.
fn of_any_magnitude(stream: &mut Stream, most: u64) -> u64 {
    let most = most >> stream.below(HALVINGS);
    stream.range(most / 2, most)
}
