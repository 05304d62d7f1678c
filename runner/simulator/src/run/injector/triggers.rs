//! The plan's `at`, `every`, `between` and `after` triggers.

use std::collections::{BTreeMap, VecDeque};

use super::queue::ScheduledEvent;
use super::roles::RoleTable;
use super::{FaultInjector, permits};
use crate::outcome::event::InjectedFault as FaultEvent;
use crate::plan::Plan;
use crate::plan::fault::{FaultTrigger, TriggerSignal};
use crate::property::checker::ConsoleLine;
use crate::property::pattern::ConsoleMatcher;
use crate::scenario::vocab::Family;
use crate::scenario::vocab::FaultKind;

/// Guest activity that can fire an `after` trigger.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GuestActivity<'a> {
    /// The guest sent an SDK event with this name.
    Event(&'a str),
    /// The guest printed this console line, which may be incomplete.
    Console(&'a ConsoleLine<'a>),
}

/// The triggers that wait for something other than a time.
#[derive(Debug, Clone, Default)]
pub(super) struct TriggerStates {
    watchers: Vec<TriggerWatcher>,
    /// The one-time faults that could not start yet, oldest first, as indices of trigger, fault, and the
    /// node that fired the trigger.
    pub waiting: VecDeque<(usize, usize, Option<usize>)>,
    /// How often each system call trigger that follows a fault has been armed.
    armings: BTreeMap<usize, u64>,
}

/// An `after` trigger that is waiting for its condition.
#[derive(Debug, Clone)]
struct TriggerWatcher {
    trigger: usize,
    pattern: TriggerCondition,
    nodes: Vec<usize>,
    remaining: u64,
    /// Whether it first waits for the fault that it follows.
    is_closed: bool,
    /// The number of the last matching console line of each node. A line fires the trigger once,
    /// even if it arrives in pieces.
    matched: BTreeMap<usize, u64>,
}

#[derive(Debug, Clone)]
enum TriggerCondition {
    Event(String),
    Console(Box<ConsoleMatcher>),
    FaultEnded(Vec<FaultKind>),
    Role(String),
    Followed,
}

impl FaultInjector<'_> {
    pub(super) fn install_triggers(&mut self) {
        for (index, scheduled) in self.plan.faults.schedule.iter().enumerate() {
            match &scheduled.trigger {
                FaultTrigger::Call(_) if scheduled.follows.is_some() => {}
                FaultTrigger::Call(call) => self.schedule_call_trigger(index, call),
                FaultTrigger::At { at_ns } => self
                    .queue
                    .add(self.index.time(*at_ns), ScheduledEvent::Trigger(index)),
                FaultTrigger::Every {
                    start_ns,
                    jitter_ns,
                    ..
                } => {
                    let jitter = self.random.stream(&scheduled.name).range(0, *jitter_ns);
                    let first = ScheduledEvent::Every {
                        trigger: index,
                        occurrence: 0,
                    };
                    self.queue.add(start_ns.saturating_add(jitter), first);
                }
                FaultTrigger::Between {
                    start_ns,
                    end_ns,
                    times,
                } => {
                    let last = end_ns.saturating_sub(1).max(*start_ns);
                    for _ in 0..*times {
                        let at = self.random.stream(&scheduled.name).range(*start_ns, last);
                        self.queue.add(at, ScheduledEvent::Trigger(index));
                    }
                }
                FaultTrigger::After {
                    signal, on, times, ..
                } => {
                    let watcher = TriggerWatcher {
                        trigger: index,
                        pattern: TriggerCondition::new(signal),
                        nodes: self
                            .index
                            .sets
                            .get(on.as_str())
                            .cloned()
                            .unwrap_or_default(),
                        remaining: *times,
                        is_closed: scheduled.follows.is_some(),
                        matched: BTreeMap::new(),
                    };
                    self.triggers.watchers.push(watcher);
                }
            }
        }
    }

    /// Reports a guest's activity at `now`. Matching triggers are scheduled, possibly for `now`
    /// itself, and fire in [`Self::advance`].
    pub fn observe(&mut self, now: u64, node: usize, activity: GuestActivity<'_>) {
        self.notify_watchers(now, node, |watcher| {
            watcher.pattern.matches(activity) && watcher.is_new(node, activity)
        });
    }

    pub(super) fn on_role_taken(&mut self, now: u64, role: &str, node: usize) {
        self.notify_watchers(
            now,
            node,
            |watcher| matches!(&watcher.pattern, TriggerCondition::Role(name) if name == role),
        );
        if !self.triggers.waiting.is_empty() {
            self.queue.add(now, ScheduledEvent::Retry);
        }
    }

    /// Opens the triggers that follow the fault called `name`, which has begun on `node`.
    pub(super) fn open_followers(&mut self, at: u64, name: &str, node: Option<usize>) {
        let schedule = self.plan.faults.schedule.iter().enumerate();
        for (index, scheduled) in schedule.filter(|(_, it)| it.follows.as_deref() == Some(name)) {
            if let FaultTrigger::Call(call) = &scheduled.trigger {
                let armings = self.triggers.armings.entry(index).or_default();
                if *armings < call.times && !self.calls.has_trigger(index) {
                    *armings += 1;
                    self.queue
                        .add(at.max(call.start_ns), ScheduledEvent::ArmTrigger(index));
                }
            }
            let mut watchers = self.triggers.watchers.iter_mut();
            let Some(watcher) = watchers.find(|it| it.trigger == index && it.remaining > 0) else {
                continue;
            };
            watcher.is_closed = false;
            if matches!(watcher.pattern, TriggerCondition::Followed) {
                watcher.remaining -= 1;
                self.schedule_trigger(at, index, node);
            }
        }
    }

    /// Fires the open triggers that watch `node`, and for which `is_hit` holds.
    fn notify_watchers(
        &mut self,
        now: u64,
        node: usize,
        mut is_hit: impl FnMut(&mut TriggerWatcher) -> bool,
    ) {
        for index in 0..self.triggers.watchers.len() {
            let watcher = &mut self.triggers.watchers[index];
            if watcher.is_watching(self.plan, &self.roles, node) && is_hit(watcher) {
                let trigger = watcher.count_hit(self.plan);
                self.schedule_trigger(now, trigger, Some(node));
            }
        }
    }

    /// Schedules the triggers that wait for the end of this fault.
    pub(super) fn fault_ended(&mut self, fault: &FaultEvent) {
        self.control.note_end_of_starvation(fault);
        if fault.class != Family::Action.name() {
            self.last_disturbance = Some(self.control.now);
        }
        let kind = FaultKind::from_name(&fault.name);
        let plan = self.plan;
        let hit = |node: &usize| fault.affected_nodes.contains(&plan.nodes[*node].name);
        for index in 0..self.triggers.watchers.len() {
            let watcher = &mut self.triggers.watchers[index];
            let is_watched =
                |node: &usize| hit(node) && watcher.is_watching(plan, &self.roles, *node);
            if let TriggerCondition::FaultEnded(kinds) = &watcher.pattern
                && kind.is_some_and(|kind| kinds.contains(&kind))
                && let Some(node) = watcher.nodes.iter().copied().find(is_watched)
            {
                let trigger = watcher.count_hit(plan);
                self.schedule_trigger(self.control.now, trigger, Some(node));
            }
        }
    }

    /// Schedules an `after` trigger whose condition `node` has met, with its random delay.
    fn schedule_trigger(&mut self, now: u64, trigger: usize, node: Option<usize>) {
        let scheduled = &self.plan.faults.schedule[trigger];
        let FaultTrigger::After { delay, .. } = &scheduled.trigger else {
            return;
        };
        let wait = self
            .random
            .stream(&scheduled.name)
            .range(delay.min_ns, delay.max_ns);
        let event = node.map_or(ScheduledEvent::Trigger(trigger), |node| {
            ScheduledEvent::TriggerBy { trigger, node }
        });
        self.queue
            .add(now.saturating_add(self.index.duration(now, wait)), event);
    }

    /// Starts one of a trigger's faults, or lets it wait.
    fn start_or_wait(&mut self, at: u64, trigger: usize, index: usize, node: Option<usize>) {
        let outer = std::mem::replace(&mut self.roles.triggered, node);
        if !self.try_start(at, self.index.fault(trigger, index)) {
            self.triggers.waiting.push_back((trigger, index, node));
        }
        self.roles.triggered = outer;
    }

    /// Injects the faults of a one-time trigger. Those that cannot start now wait.
    pub(super) fn fire_trigger(&mut self, at: u64, trigger: usize, node: Option<usize>) {
        if self.repeats_schedule() {
            return;
        }
        self.control
            .ledger
            .count_firing(&self.plan.faults.schedule[trigger].name);
        for index in 0..self.plan.faults.schedule[trigger].faults.len() {
            self.start_or_wait(at, trigger, index, node);
        }
    }

    /// Injects one occurrence of an `every` trigger, and schedules the next.
    pub(super) fn fire_periodic(&mut self, at: u64, trigger: usize, occurrence: u64) {
        let scheduled = &self.plan.faults.schedule[trigger];
        let FaultTrigger::Every {
            period_ns,
            jitter_ns,
            start_ns,
            until_ns,
            times,
        } = scheduled.trigger
        else {
            return;
        };
        if at >= self.window_end(until_ns) || times.is_some_and(|times| occurrence >= times) {
            return;
        }
        let is_replaced = self.repeats_schedule()
            || times.is_none()
                && permits::standalone(&scheduled.faults)
                    .is_some_and(|(fault, ..)| self.gives_way_to_search(&[fault.action.kind()]));
        if !is_replaced {
            self.control.ledger.count_firing(&scheduled.name);
            scheduled
                .faults
                .iter()
                .for_each(|fault| self.start_or_skip(at, fault));
        }
        let next = occurrence + 1;
        let jitter = self.random.stream(&scheduled.name).range(0, jitter_ns);
        // Compute each occurrence from the start, so that jitter does not accumulate.
        let time = start_ns
            .saturating_add(period_ns.saturating_mul(next))
            .saturating_add(jitter);
        self.queue.add(
            time.max(at),
            ScheduledEvent::Every {
                trigger,
                occurrence: next,
            },
        );
    }

    /// Retries the waiting faults, oldest first.
    pub(super) fn retry_waiting(&mut self, at: u64) {
        for _ in 0..self.triggers.waiting.len() {
            let Some((trigger, index, node)) = self.triggers.waiting.pop_front() else {
                break;
            };
            self.start_or_wait(at, trigger, index, node);
        }
    }
}

impl TriggerWatcher {
    fn is_watching(&self, plan: &Plan, roles: &RoleTable, node: usize) -> bool {
        let is_selected = || match &plan.faults.schedule[self.trigger].trigger {
            FaultTrigger::After { on, .. } => roles.selects(plan, on, node),
            _ => true,
        };
        self.remaining > 0 && !self.is_closed && self.nodes.contains(&node) && is_selected()
    }

    /// Uses up one occurrence, and returns the trigger's index.
    fn count_hit(&mut self, plan: &Plan) -> usize {
        self.remaining -= 1;
        self.is_closed = plan.faults.schedule[self.trigger].follows.is_some();
        self.trigger
    }

    /// Records a match, and returns `false` if the same console line has matched before.
    fn is_new(&mut self, node: usize, activity: GuestActivity<'_>) -> bool {
        match activity {
            GuestActivity::Event(_) => true,
            GuestActivity::Console(line) => {
                self.matched.insert(node, line.number) != Some(line.number)
            }
        }
    }
}

impl TriggerCondition {
    fn new(signal: &TriggerSignal) -> Self {
        use crate::plan::model::ConsolePattern;
        match signal {
            TriggerSignal::Role { name } => Self::Role(name.clone()),
            TriggerSignal::Followed => Self::Followed,
            TriggerSignal::Event { name } => Self::Event(name.clone()),
            TriggerSignal::FaultEnded { kinds } => Self::FaultEnded(kinds.clone()),
            // Plan compilation has already rejected invalid patterns.
            TriggerSignal::Console { pattern } => Self::Console(Box::new(
                ConsoleMatcher::new(pattern).unwrap_or_else(|_| {
                    let (ConsolePattern::Text(text) | ConsolePattern::Regex(text)) = pattern;
                    ConsoleMatcher::Text(text.clone())
                }),
            )),
        }
    }

    fn matches(&self, activity: GuestActivity<'_>) -> bool {
        match (self, activity) {
            (Self::Event(name), GuestActivity::Event(sent)) => name == sent,
            (Self::Console(pattern), GuestActivity::Console(line)) => pattern.matches(line),
            _ => false,
        }
    }
}
