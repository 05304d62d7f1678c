//! Going on by another tape in the middle of a run.

use chaosrun_protocol::control::RESEED_LINE;
use chaosrun_vmm::tape::{Tape, Topic};
use chaosrun_vmm::world::Command;

use super::Director;
use super::agenda::Item;
use crate::plan::fault::Trigger;

impl Director<'_> {
    /// From `now` on, choices are those of `tape`. If that has other faults, then what was drawn and has not
    /// happened yet is drawn again: else the next fault of each kind would be that of the old tape.
    pub fn decide_by(&mut self, now: u64, tape: &Tape) {
        let takes_over = self.tape.begins_otherwise()
            && tape.seed_of(Topic::Inputs) != self.tape.seed_of(Topic::Inputs);
        if takes_over && tape.model().reseeds_guest_kernels() {
            (0..self.plan.nodes.len()).for_each(|node| self.reseed_kernel(node));
        }
        let others = tape.seed_of(Topic::Faults) != self.tape.seed_of(Topic::Faults)
            || tape.has_storms() != self.tape.has_storms()
            || tape.has_ambushes() != self.tape.has_ambushes();
        self.tape.clone_from(tape);
        for stream in self.streams.values_mut() {
            *stream = tape.resume(stream.state());
        }
        if others {
            let plan = self.plan;
            let drawn = self.agenda.take(|item| match item {
                Item::Every { .. } | Item::Generator(_) => true,
                Item::Trigger(trigger) => {
                    let trigger = &plan.faults.schedule[*trigger].trigger;
                    matches!(trigger, Trigger::Between { .. })
                }
                _ => false,
            });
            for item in drawn {
                self.draw_again(now, item);
            }
            self.change_climate(now);
            self.lurk(now);
        }
    }

    /// Makes a node's `getrandom` and `/dev/urandom` follow the current tape instead of the boot seed.
    pub(super) fn reseed_kernel(&mut self, node: usize) {
        if self.nodes.listens(node) {
            let bytes = RESEED_LINE.into();
            self.world(Command::Control { node, bytes });
        } else {
            self.nodes.get(node).needs_reseed = true;
        }
    }

    fn draw_again(&mut self, now: u64, item: Item) {
        let (Item::Trigger(trigger) | Item::Every { trigger, .. }) = item else {
            if let Item::Generator(generator) = item {
                let start = self.plan.faults.random[generator].start_ns;
                self.next_of_generator(start.max(now), generator);
            }
            return;
        };
        let scheduled = &self.plan.faults.schedule[trigger];
        let stream = self.stream(&scheduled.name);
        let at = match (&scheduled.trigger, item) {
            (
                Trigger::Every {
                    period_ns,
                    jitter_ns,
                    start_ns,
                    ..
                },
                Item::Every { occurrence, .. },
            ) => start_ns
                .saturating_add(period_ns.saturating_mul(occurrence))
                .saturating_add(stream.range(0, *jitter_ns)),
            (
                Trigger::Between {
                    start_ns, end_ns, ..
                },
                _,
            ) => stream.range(now.max(*start_ns), end_ns.saturating_sub(1)),
            _ => now,
        };
        self.agenda.add(at.max(now), item);
    }
}
