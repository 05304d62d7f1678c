//! The list of trials: each class of faults at each role, and at each moment that a trial has recorded.

mod choice;
mod costs;
mod list;
mod prefixes;
mod stack;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use chaosrun_language::plan::Plan;
use chaosrun_policies::trials::stack::weights as stack_weights;
use chaosrun_policies::trials::{
    Moment, MomentCounts, MomentKind, SeenMoment, SeenRequest, StackFault, TrialAim, TrialFault,
    TrialRecord, TrialStep, replicas_of, weights,
};
use chaosrun_simulator::validation::require;
use chaosrun_vmm::trace::CallPhase;
use serde::{Deserialize, Serialize};

use crate::explore::islands::mix;
use costs::FaultCosts;
pub(super) use list::TrialList;
use prefixes::SurgePrefixes;
use stack::StackTable;

/// Servers that run the same programs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct ServerGroup {
    nodes: Vec<usize>,
    faults: Vec<TrialFault>,
    /// The actions among those, with their weights.
    actions: Vec<(TrialFault, u64)>,
}

impl ServerGroup {
    fn of(plan: &Plan, node: usize) -> Self {
        let faults = TrialFault::permitted(plan, node);
        let actions = (0..=u8::MAX)
            .map(TrialFault::Action)
            .zip(plan.faults.actions.values());
        let actions = actions.filter(|(fault, _)| faults.contains(fault));
        Self {
            nodes: replicas_of(plan, node).collect(),
            actions: actions
                .map(|(fault, it)| (fault, weights::action(it.is_rare)))
                .collect(),
            faults,
        }
    }
}

/// A moment, and how often trials have seen it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct KnownMoment {
    moment: Moment,
    /// The fault after which it first came.
    cause: Option<TrialFault>,
    /// Whether it has come only while its server was starting.
    is_in_start: bool,
    /// The trials that had finished before that.
    before: TrialCount,
    /// Those in which it came, and all intervals in which it did.
    seen: TrialCount,
    intervals: u64,
    /// The trials in which it [came without a fault](SeenMoment::is_uncaused).
    uncaused: u32,
    /// See [`SeenMoment::occurrences`].
    occurrences: u64,
    rows: u64,
}

/// A number of trials, and of their intervals without faults.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct TrialCount {
    trials: u32,
    calm_intervals: u32,
}

impl TrialCount {
    const fn add(&mut self, calm_intervals: u32) {
        self.trials = self.trials.saturating_add(1);
        self.calm_intervals = self.calm_intervals.saturating_add(calm_intervals);
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TrialTable {
    groups: Vec<ServerGroup>,
    /// The names of the plan's actions.
    pub actions: Vec<String>,
    moments: BTreeMap<u64, KnownMoment>,
    counts: MomentCounts,
    pub list: TrialList,
    costs: FaultCosts,
    pub prefixes: SurgePrefixes,
    finished: TrialCount,
    /// The number of this island, and how many there are.
    island: Option<(u64, u64)>,
    stack: Option<StackTable>,
}

fn moment_key(moment: Moment) -> u64 {
    mix(
        mix(moment.node as u64, moment.kind as u64),
        moment.id.into(),
    )
}

impl TrialTable {
    pub fn new(plan: &Plan) -> Self {
        let is_first = |node: &usize| replicas_of(plan, *node).next() == Some(*node);
        let groups = (0..plan.nodes.len())
            .filter(is_first)
            .map(|node| ServerGroup::of(plan, node));
        let has_faults = |group: &ServerGroup| {
            let mut faults = group.faults.iter();
            faults.any(|it| weights::single(*it) > 0 && !matches!(it, TrialFault::Action(_)))
        };
        let mut table = Self {
            groups: groups.filter(has_faults).collect(),
            actions: plan.faults.actions.keys().cloned().collect(),
            stack: StackTable::for_plan(plan),
            ..Self::default()
        };
        table.list_singles();
        table
    }

    /// The table of one of `count` islands, given that of the combined search.
    pub fn for_island(&self, island: u64, count: u64) -> Self {
        let mut table = Self {
            groups: self.groups.clone(),
            island: Some((island, count)),
            stack: self.stack.clone(),
            ..Self::default()
        };
        table.list_singles();
        table
    }

    fn list_singles(&mut self) {
        let singles = self.singles().map(|(step, _)| step);
        for step in Vec::from_iter(singles.chain(self.long_steps())) {
            self.list.add(step, None, None);
        }
    }

    pub const fn is_for_stack(&self) -> bool {
        self.stack.is_some()
    }

    pub const fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// The single faults, with their weights.
    fn singles(&self) -> impl Iterator<Item = (TrialStep, u64)> {
        let weight_of = match self.stack {
            Some(_) => stack_weights::single,
            None => weights::single,
        };
        let splits = TrialFault::Stack(StackFault::SplitMessages);
        let splitting = self
            .groups
            .iter()
            .position(|it| it.faults.contains(&splits));
        self.groups
            .iter()
            .enumerate()
            .flat_map(move |(index, group)| {
                let faults = group.faults.iter().filter(move |it| weight_of(**it) > 0);
                faults.flat_map(move |&fault| {
                    let roles = match fault {
                        TrialFault::Blackout | TrialFault::Overload(_) => usize::from(index == 0),
                        _ if fault == splits => usize::from(Some(index) == splitting),
                        TrialFault::Lag(_) if group.nodes.len() == 1 => 0,
                        _ => group.nodes.len(),
                    };
                    let aims = [TrialAim::Leader, TrialAim::Follower].into_iter();
                    aims.take(roles).map(move |aim| {
                        (TrialStep::new(fault, group.nodes[0], aim), weight_of(fault))
                    })
                })
            })
    }

    /// Whether a class can hit the group whose first node this is.
    fn allows(&self, node: usize, fault: TrialFault) -> bool {
        (self.groups.iter()).any(|it| it.nodes[0] == node && it.faults.contains(&fault))
    }

    /// The steps that can interrupt a moment, with their weights.
    fn interruptions(&self, known: &KnownMoment) -> impl Iterator<Item = (TrialStep, u64)> {
        let Moment { node, kind, id } = known.moment;
        let group = self.groups.iter().find(|it| it.nodes[0] == node);
        let request =
            (self.stack.as_ref()).and_then(|it| it.requests.get(&moment_key(known.moment)));
        let suits = move |fault: TrialFault| {
            let suits_start = matches!(
                fault,
                TrialFault::KILL | TrialFault::POWER_LOSS | TrialFault::ERROR
            ) || self.slows_start(node, fault);
            group.is_some_and(|it| it.faults.contains(&fault))
                && request.is_none_or(|it| it.suits(fault, |node, fault| self.allows(node, fault)))
                && (suits_start || !known.is_in_start)
        };
        let actions = group
            .filter(|_| {
                self.stack.is_none() && matches!(kind, MomentKind::Sync | MomentKind::Replace)
            })
            .into_iter()
            .flat_map(|it| &it.actions);
        let all = match self.stack {
            Some(_) => stack_weights::interruptions(kind),
            None => weights::interruptions(kind),
        };
        let all = all.iter().copied();
        all.chain(actions.map(|&(fault, weight)| (fault, CallPhase::After, weight)))
            .filter(move |(fault, ..)| suits(*fault))
            .map(move |(fault, phase, weight)| {
                let aim = match kind {
                    MomentKind::Line => TrialAim::Line(id),
                    _ => TrialAim::Call(id, phase),
                };
                (TrialStep::new(fault, node, aim), weight)
            })
    }

    /// Counts a finished trial of these `steps`, and returns the number of its new moments. `marks` are its
    /// instructions before each fault, and before its quiet period.
    pub fn finish(&mut self, steps: &[[u32; 4]], record: &TrialRecord, marks: &[u64]) -> u64 {
        let mut struck = BTreeSet::from_iter(record.injected.iter().filter_map(|it| it.step));
        struck.extend(&record.recurrences);
        let struck = struck.into_iter().filter_map(|index| steps.get(index));
        for step in struck.flat_map(|it| TrialStep::try_from(*it)) {
            self.list.count_try(step);
        }
        for (injected, span) in record.injected.iter().zip(marks.windows(2)) {
            self.costs
                .add(injected.fault, span[1].saturating_sub(span[0]));
        }
        let known = self.moments.len();
        if let Some(stack) = &mut self.stack {
            stack.finish(steps, record, marks);
        }
        let mut moments = record.moments.clone();
        if self.is_for_stack() {
            moments.sort_by_key(|it| std::cmp::Reverse(it.intervals));
        }
        moments.into_iter().for_each(|it| self.add_moment(it));
        let is_hammered = |it: &&SeenRequest| it.retries >= stack_weights::MANY_RETRIES;
        (record.requests.iter().filter(is_hammered)).for_each(|it| self.list.note_retries(it));
        record.aimed.iter().for_each(|it| self.list.count_try(*it));
        self.finished.add(record.calm_intervals);
        if self.is_for_stack() {
            self.list_singles();
        }
        (self.moments.len() - known) as u64
    }

    fn add_moment(&mut self, seen: SeenMoment) {
        let key = moment_key(seen.moment);
        if !self.moments.contains_key(&key)
            && !self.is_crowded_out(seen.moment)
            && self.counts.admit(seen.moment.kind)
        {
            let known = KnownMoment {
                moment: seen.moment,
                cause: seen.cause,
                is_in_start: true,
                before: self.finished,
                seen: TrialCount::default(),
                intervals: 0,
                uncaused: 0,
                occurrences: 0,
                rows: 0,
            };
            self.moments.insert(key, known);
        }
        // A catch-up may first come during a start, and later in a server that takes any fault.
        if let Some(known) = self.moments.get_mut(&key).filter(|it| it.is_in_start) {
            known.is_in_start = seen.is_in_start;
            for (step, _) in Vec::from_iter(self.interruptions(&self.moments[&key])) {
                let request = self.stack.as_ref().and_then(|it| it.requests.get(&key));
                (self.list).add(step, seen.cause, request.map(|it| it.label.clone()));
            }
        }
        if let Some(known) = self.moments.get_mut(&key) {
            known.uncaused = known.uncaused.saturating_add(seen.is_uncaused.into());
            known.seen.add(seen.calm_intervals);
            known.intervals = known.intervals.saturating_add(seen.intervals.into());
            known.occurrences = known.occurrences.saturating_add(seen.occurrences.into());
            known.rows = known.rows.saturating_add(seen.rows.into());
        }
    }

    /// Checks a deserialized table.
    pub fn validate(&self) -> io::Result<()> {
        let has_nodes = |group: &ServerGroup| !group.nodes.is_empty();
        require(
            self.groups.iter().all(has_nodes) && self.island.is_none_or(|(_, count)| count > 0),
            "the trials have no servers or no islands",
        )
    }
}
