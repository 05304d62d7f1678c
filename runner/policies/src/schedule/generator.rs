//! Generators of `random` faults, which draw each fault's time, kind, target and strength.

use chaosrun_vmm::tape::fault_stream;

use super::ScheduleTimer;
use crate::PolicyContext;
use chaosrun_faults::{DrawContext, draw_effect};
use chaosrun_language::plan::ModelRule;
use chaosrun_language::plan::fault::{
    ActionUse, FaultEffect, FaultGenerator, FaultSpec, FaultTarget, NodePick, ProcessAction,
};
use chaosrun_language::plan::model::GuestSource;
use chaosrun_language::scenario::vocab::{ClockKind, Family, FaultKind, ProcessKind};

/// The time that a drawn restart gives a program to exit.
const GRACE_NS: u64 = 3_000_000_000;
const RARE_ODDS: u64 = 4;
/// A load in bursts has about a quarter of the operations, and so gets a quarter of the random actions.
const BURST_ODDS: u64 = 4;

impl<'p> PolicyContext<'_, 'p> {
    /// Schedules the next fault of a generator, which waits for it from `after` on.
    pub(super) fn schedule_generator(&mut self, after: u64, index: usize) {
        self.schedule.generator_waits[index] = after;
        self.draw_generator_wait(after, index);
    }

    /// Draws when a generator's wait ends, given that it has not ended before `now`.
    pub(super) fn draw_generator_wait(&mut self, now: u64, index: usize) {
        let generator = &self.plan.faults.random[index];
        let since = self.schedule.generator_waits[index];
        let mean = generator.rate.per_ns / generator.rate.count.max(1);
        // Uniform between zero and twice the mean, which gives the right rate without floating
        // point.
        let least = now.saturating_sub(since).max(1);
        let wait = self
            .schedule
            .random
            .stream(&generator.name)
            .range(least, mean.saturating_mul(2).max(least));
        let at = since.saturating_add(wait);
        if at < self.window_end(generator.until_ns) {
            self.set_timer(at, ScheduleTimer::Generator(index));
        }
    }

    /// Draws a fault, tries to start it, and schedules the next one.
    pub(super) fn generate(&mut self, at: u64, index: usize) {
        let generator = &self.plan.faults.random[index];
        let only_acts = self.schedule.random.tape.hints.calm || self.is_dense();
        let kinds = generator.kinds.iter().copied();
        let kinds =
            kinds.filter(|kind| !only_acts || !self.enabled_actions(generator, *kind).is_empty());
        let possible: Vec<FaultKind> = kinds.filter(|kind| self.is_possible(*kind)).collect();
        let possible = self.enabled_kinds(possible);
        let is_replaced = only_acts && possible.is_empty()
            || self.gives_way_to_search(&generator.kinds)
            || self.schedule.bias.aims_all_actions;
        if !is_replaced {
            self.executor.count_firing(&generator.name);
        }
        if !possible.is_empty() && !is_replaced {
            let choice = self
                .schedule
                .random
                .stream(&generator.name)
                .below(possible.len() as u64);
            let kind = possible[choice as usize];
            if let Some(fault) = self.draw_fault(generator, kind)
                && !self.skips_rare_action(&fault)
            {
                self.start_or_skip(&fault);
            }
        }
        self.schedule_generator(at, index);
    }

    fn skips_rare_action(&mut self, fault: &FaultSpec) -> bool {
        let FaultEffect::Action(ActionUse::Action { id, .. }) = &fault.action else {
            return false;
        };
        let is_rare = self
            .plan
            .faults
            .actions
            .get(id)
            .is_some_and(|action| action.is_rare);
        let has_bursts = self.executor.has_bursts();
        let stream = self.schedule.random.stream(&fault.name);
        is_rare && stream.below(RARE_ODDS) != 0 || has_bursts && stream.below(BURST_ODDS) != 0
    }

    /// The end of a block's window. One that reaches the quiet period grows if a dense timeline delays that.
    pub(crate) fn window_end(&self, until_ns: u64) -> u64 {
        match until_ns >= self.plan.faults.quiet_from_ns {
            true => until_ns.max(self.executor.quiet_from_ns()),
            false => until_ns,
        }
    }

    /// Whether the cluster has the hardware that this kind of fault needs, and is in a state for it.
    pub(crate) fn is_possible(&self, kind: FaultKind) -> bool {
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
                (0..self.plan.nodes.len()).any(|node| self.executor.nodes().awaits_join(node))
            }
            // Two skews could add up to more than the promise.
            Family::Clock
                if kind == FaultKind::Clock(ClockKind::ClockSkew)
                    && self.schedule.index.has_promises() =>
            {
                !self.executor.nodes().has_skews()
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
        let all = self.schedule.index.actions_on(&generator.target.from);
        // Read the stream from its start each time, so that the subset is constant for a seed.
        let mut swarm = self
            .schedule
            .random
            .tape
            .stream(&fault_stream("enabled actions"));
        let is_calm = self.schedule.random.tape.hints.calm;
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

    /// The longest grace period of the Compose services that a restart of this block may hit.
    fn grace_of_services(&self, generator: &FaultGenerator) -> Option<u64> {
        let plan = self.plan;
        let mut nodes = self.schedule.index.node_set(&generator.target.from);
        if let Some(victim) = self.schedule.victim.filter(|it| nodes.contains(it)) {
            nodes = vec![victim];
        }
        nodes.retain(|node| {
            plan.has(ModelRule::OpenPolicies) && plan.discovers_services(&plan.nodes[*node])
        });
        nodes.into_iter().map(|node| plan.stop_grace_ns(node)).max()
    }

    /// Draws a fault as a `random` block would. Returns `None` for a kind that is never drawn.
    pub fn draw_fault(&mut self, generator: &FaultGenerator, kind: FaultKind) -> Option<FaultSpec> {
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
        let among = match self.schedule.index.node_set(&all.from).len() {
            0 | 1 => "all".to_owned(),
            _ => all.from.clone(),
        };
        // A program that ignores its signal must be back before the quiet period.
        let left_ns = self
            .executor
            .quiet_from_ns()
            .saturating_sub(self.executor.now());
        let mut from = DrawContext {
            among_count: self.schedule.index.node_set(&among).len(),
            sizes: generator.sizes.as_ref(),
            moves_addresses: plan.faults.moves_addresses,
            has_containers: plan
                .guests
                .values()
                .any(|guest| matches!(guest.program, GuestSource::Image { .. })),
            grace_ns: GRACE_NS.min(left_ns).max(1),
            guest: self
                .schedule
                .victim
                .and_then(|node| self.executor.nodes().guest(node)),
            model: self.plan.model,
            varies: self.varies(),
            actions: self.enabled_actions(generator, kind),
            stream: self.schedule.random.stream(&generator.name),
            all,
            among,
            target,
            networks: networks.collect(),
            duration: generator.duration,
            memory_bytes: memory.unwrap_or(0),
        };
        let mut action = draw_effect(kind, &mut from)?;
        if let FaultEffect::Process(ProcessAction::ProcessRestart { grace_ns, .. }) = &mut action
            && let Some(own_ns) = self.grace_of_services(generator)
        {
            *grace_ns = own_ns.min(left_ns).max(1);
        }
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
