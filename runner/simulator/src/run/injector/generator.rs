//! Generators of `random` faults, which draw each fault's time, kind, target and strength.

use chaosrun_vmm::tape::fault_stream;

use super::FaultInjector;
use super::kinds::{DrawContext, draw};
use super::queue::ScheduledEvent;
use crate::plan::ModelRule;
use crate::plan::fault::{FaultGenerator, FaultSpec, FaultTarget, NodePick};
use crate::plan::model::GuestSource;
use crate::scenario::vocab::{ClockKind, Family, FaultKind, ProcessKind};

/// The time that a drawn restart gives a program to exit.
const GRACE_NS: u64 = 3_000_000_000;

impl FaultInjector<'_> {
    /// Schedules the next fault of a generator, which waits for it from `after` on.
    pub(super) fn schedule_generator(&mut self, after: u64, index: usize) {
        self.generator_waits[index] = after;
        self.draw_generator_wait(after, index);
    }

    /// Draws when a generator's wait ends, given that it has not ended before `now`.
    pub(super) fn draw_generator_wait(&mut self, now: u64, index: usize) {
        let generator = &self.plan.faults.random[index];
        let since = self.generator_waits[index];
        let mean = generator.rate.per_ns / generator.rate.count.max(1);
        // Uniform between zero and twice the mean, which gives the right rate without floating
        // point.
        let least = now.saturating_sub(since).max(1);
        let wait = self
            .random
            .stream(&generator.name)
            .range(least, mean.saturating_mul(2).max(least));
        let at = since.saturating_add(wait);
        if at < self.window_end(generator.until_ns) {
            self.queue.add(at, ScheduledEvent::Generator(index));
        }
    }

    /// The `random` blocks that no fork from the current state can bring back.
    pub fn lost_generators(&self) -> Vec<&str> {
        let is_queued = |index| {
            self.queue
                .iter()
                .any(|event| event == ScheduledEvent::Generator(index))
        };
        let generators = self.plan.faults.random.iter().enumerate();
        let lost = generators.filter(|(index, _)| {
            !self.plan.has(ModelRule::RedrawnGenerators) && !is_queued(*index)
        });
        lost.map(|(_, generator)| generator.name.as_str()).collect()
    }

    /// Draws a fault, tries to start it, and schedules the next one.
    pub(super) fn generate(&mut self, at: u64, index: usize) {
        let generator = &self.plan.faults.random[index];
        let only_acts = self.random.tape.hints().calm || self.is_dense();
        let kinds = generator.kinds.iter().copied();
        let kinds =
            kinds.filter(|kind| !only_acts || !self.enabled_actions(generator, *kind).is_empty());
        let possible: Vec<FaultKind> = kinds.filter(|kind| self.is_possible(*kind)).collect();
        let possible = self.enabled_kinds(possible);
        let is_replaced = only_acts && possible.is_empty()
            || self.gives_way_to_search(&generator.kinds)
            || self.aims_all_actions();
        if !is_replaced {
            self.control.ledger.count_firing(&generator.name);
        }
        if !possible.is_empty() && !is_replaced {
            let choice = self
                .random
                .stream(&generator.name)
                .below(possible.len() as u64);
            let kind = possible[choice as usize];
            if let Some(fault) = self.draw_fault(generator, kind)
                && !self.skips_rare_action(&fault)
            {
                self.start_or_skip(at, &fault);
            }
        }
        self.schedule_generator(at, index);
    }

    /// Whether the cluster has the hardware that this kind of fault needs, and is in a state for it.
    pub(super) fn is_possible(&self, kind: FaultKind) -> bool {
        match kind.family() {
            Family::Network => {
                let mut networks = self.plan.selectable_networks().iter();
                let is_added =
                    |name: &&String| self.plan.suite.iter().any(|command| command.node == **name);
                networks.any(|network| {
                    network
                        .members
                        .iter()
                        .filter(|name| !is_added(name))
                        .count()
                        > 1
                })
            }
            Family::Disk => self
                .plan
                .selectable_nodes()
                .iter()
                .any(|node| !node.disks.is_empty()),
            Family::Process if kind == FaultKind::Process(ProcessKind::Join) => {
                (0..self.plan.nodes.len()).any(|node| self.control.nodes.awaits_join(node))
            }
            // Two skews could add up to more than the promise.
            Family::Clock
                if kind == FaultKind::Clock(ClockKind::ClockSkew) && self.index.has_promises() =>
            {
                self.control
                    .nodes
                    .all()
                    .all(|(_, status)| status.skews.is_empty())
            }
            Family::Node
            | Family::Process
            | Family::Clock
            | Family::Memory
            | Family::Interrupt
            | Family::Operation => true,
            Family::Action => !self.plan.faults.actions.is_empty(),
        }
    }

    /// Many varied and calm seeds use only some actions, so that one cannot hide another. Only a calm one may
    /// have none.
    fn enabled_actions(&self, generator: &FaultGenerator, kind: FaultKind) -> Vec<String> {
        if kind.family() != Family::Action {
            return Vec::new();
        }
        let all = self.index.actions_on(&generator.target.from);
        // Read the stream from its start each time, so that the subset is constant for a seed.
        let mut swarm = self.random.tape.stream(&fault_stream("enabled actions"));
        let is_calm = self.random.tape.hints().calm;
        let one_in = match (is_calm, self.varies()) {
            (true, _) => swarm.range(1, 5),
            (false, true) => swarm.range(1, 2),
            (false, false) => 1,
        };
        let some = Vec::from_iter(all.iter().filter(|_| swarm.below(one_in) == 0).cloned());
        if some.is_empty() && !is_calm {
            all
        } else {
            some
        }
    }

    pub(super) fn draw_fault(
        &mut self,
        generator: &FaultGenerator,
        kind: FaultKind,
    ) -> Option<FaultSpec> {
        // Hitting `all` nodes at once would exceed any budget, so a random fault hits one of them.
        let target = match generator.target.pick {
            NodePick::All => FaultTarget {
                pick: NodePick::Any { count: 1 },
                ..generator.target.clone()
            },
            _ => generator.target.clone(),
        };
        let all = FaultTarget {
            pick: NodePick::All,
            ..generator.target.clone()
        };
        let plan = self.plan;
        let networks = plan
            .selectable_networks()
            .iter()
            .map(|network| network.name.clone());
        let memory = plan
            .selectable_nodes()
            .iter()
            .map(|node| node.memory_bytes)
            .min();
        // A partition needs at least two nodes.
        let among = match self.index.node_set(&all.from).len() {
            0 | 1 => "all".to_owned(),
            _ => all.from.clone(),
        };
        // A program that ignores its signal must be back before the quiet period.
        let left_ns = self.quiet_from_ns.saturating_sub(self.control.now);
        let mut from = DrawContext {
            among_count: self.index.node_set(&among).len(),
            sizes: generator.sizes.as_ref(),
            moves_addresses: plan.faults.moves_addresses,
            has_containers: plan
                .guests
                .values()
                .any(|guest| matches!(guest.program, GuestSource::Image { .. })),
            grace_ns: GRACE_NS.min(left_ns).max(1),
            guest: self.victim.and_then(|node| self.control.nodes.guest(node)),
            model: self.plan.model,
            varies: self.varies(),
            actions: self.enabled_actions(generator, kind),
            stream: self.random.stream(&generator.name),
            all,
            among,
            target,
            networks: networks.collect(),
            duration: generator.duration,
            memory_bytes: memory.unwrap_or(0),
        };
        let action = draw(kind, &mut from)?;
        // A fault that restarts its target has used the duration as the restart delay.
        let duration = action.restart_after().is_none() && kind.family() != Family::Action;
        Some(FaultSpec {
            name: generator.name.clone(),
            action,
            duration: duration.then_some(generator.duration),
            surge: None,
        })
    }
}
