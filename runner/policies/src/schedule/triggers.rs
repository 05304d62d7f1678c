//! The plan's `at`, `every`, `between` and `after` triggers.

use std::collections::{BTreeMap, VecDeque};

use chaosrun_checkers::property::pattern::ConsoleMatcher;
use chaosrun_faults::FaultRequest;
use chaosrun_language::plan::Plan;
use chaosrun_language::plan::fault::{CallTrigger, FaultTrigger, TriggerSignal};
use chaosrun_language::scenario::vocab::FaultKind;
use chaosrun_outcome::outcome::event::InjectedFault as FaultEvent;

use super::ScheduleTimer;
use super::roles::RoleTable;
use crate::released::standalone;
use crate::{GuestOutput, PolicyContext};

/// The triggers that wait for something other than a time.
#[derive(Debug, Clone, Default)]
pub(crate) struct TriggerStates {
    watchers: Vec<TriggerWatcher>,
    /// The one-time faults that could not start yet, oldest first, as indices of trigger, fault, and the
    /// node that fired the trigger.
    pub waiting: VecDeque<(usize, usize, Option<usize>)>,
    /// How often each system call trigger that follows a fault has been armed.
    armings: BTreeMap<usize, u64>,
    /// How often each block has fired in the recording from which the run has taken over.
    pub recalled: BTreeMap<String, u64>,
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

impl PolicyContext<'_, '_> {
    /// Schedules what is left of the plan's triggers at `now`.
    pub(super) fn install_triggers(&mut self, now: u64) {
        for (trigger, scheduled) in self.plan.faults.schedule.iter().enumerate() {
            let fired = self
                .schedule
                .triggers
                .recalled
                .get(&scheduled.name)
                .copied()
                .unwrap_or(0);
            match &scheduled.trigger {
                FaultTrigger::Call(_) if scheduled.follows.is_some() => {
                    self.schedule.triggers.armings.insert(trigger, fired);
                }
                FaultTrigger::Call(call) if fired >= call.times.max(1) => {}
                FaultTrigger::Call(CallTrigger { start_ns, .. }) => {
                    let at = self.schedule.index.time(*start_ns).max(now);
                    self.set_timer(at, ScheduleTimer::ArmTrigger { trigger, fired });
                }
                FaultTrigger::At { .. } if fired > 0 => {}
                FaultTrigger::At { at_ns } => {
                    self.set_timer(
                        self.schedule.index.time(*at_ns).max(now),
                        ScheduleTimer::Trigger(trigger),
                    );
                }
                FaultTrigger::Every {
                    start_ns,
                    period_ns,
                    jitter_ns,
                    ..
                } => {
                    let passed = now.saturating_sub(start_ns.saturating_add(*jitter_ns));
                    let occurrence = fired.max(passed.div_ceil((*period_ns).max(1)));
                    let jitter = self
                        .schedule
                        .random
                        .stream(&scheduled.name)
                        .range(0, *jitter_ns);
                    let at = start_ns
                        .saturating_add(period_ns.saturating_mul(occurrence))
                        .saturating_add(jitter);
                    self.set_timer(
                        at.max(now),
                        ScheduleTimer::Every {
                            trigger,
                            occurrence,
                        },
                    );
                }
                FaultTrigger::Between {
                    start_ns,
                    end_ns,
                    times,
                } => {
                    for _ in fired..*times {
                        let stream = self.schedule.random.stream(&scheduled.name);
                        let at = stream.range(now.max(*start_ns), end_ns.saturating_sub(1));
                        self.set_timer(at, ScheduleTimer::Trigger(trigger));
                    }
                }
                FaultTrigger::After {
                    signal, on, times, ..
                } => {
                    let watcher = TriggerWatcher {
                        trigger,
                        pattern: TriggerCondition::new(signal),
                        nodes: self.schedule.index.node_set(on),
                        remaining: times.saturating_sub(fired),
                        is_closed: scheduled.follows.is_some(),
                        matched: BTreeMap::new(),
                    };
                    self.schedule.triggers.watchers.push(watcher);
                }
            }
        }
    }

    /// Schedules the `after` triggers that a guest's output fires, possibly for `now` itself.
    pub(super) fn notify_triggers(&mut self, now: u64, node: usize, output: GuestOutput<'_>) {
        self.notify_watchers(now, node, |watcher| {
            watcher.pattern.matches(output) && watcher.is_new(node, output)
        });
    }

    /// Retries the waiting faults at time `at`, if there are any.
    pub(super) fn retry_at(&mut self, at: u64) {
        if !self.schedule.triggers.waiting.is_empty() {
            self.set_timer(at, ScheduleTimer::Retry);
        }
    }

    pub(super) fn skip_waiting(&mut self) {
        for (trigger, index, _) in std::mem::take(&mut self.schedule.triggers.waiting) {
            let fault = self.schedule.index.fault(trigger, index);
            self.executor.skip_fault(&fault.name, &fault.action);
        }
    }

    pub(super) fn on_role_taken(&mut self, now: u64, role: &str, node: usize) {
        self.notify_watchers(
            now,
            node,
            |watcher| matches!(&watcher.pattern, TriggerCondition::Role(name) if name == role),
        );
        self.retry_at(now);
    }

    /// Opens the triggers that follow the fault called `name`, which has begun on `node`.
    pub(super) fn open_followers(&mut self, at: u64, name: &str, node: Option<usize>) {
        let schedule = self.plan.faults.schedule.iter().enumerate();
        for (index, scheduled) in schedule.filter(|(_, it)| it.follows.as_deref() == Some(name)) {
            if let FaultTrigger::Call(call) = &scheduled.trigger {
                let is_armed = self.is_trigger_armed(index);
                let armings = self.schedule.triggers.armings.entry(index).or_default();
                if *armings < call.times && !is_armed {
                    *armings += 1;
                    self.set_timer(
                        at.max(call.start_ns),
                        ScheduleTimer::ArmTrigger {
                            trigger: index,
                            fired: 0,
                        },
                    );
                }
            }
            let mut watchers = self.schedule.triggers.watchers.iter_mut();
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

    /// Opens the triggers that follow a fault of a recording, if they can still fire.
    pub(crate) fn reopen_followers<'l>(&mut self, past: impl Iterator<Item = &'l FaultRequest>) {
        let mut leaders = BTreeMap::new();
        for request in past {
            if let FaultRequest::StartFault(fault) = request {
                leaders.insert(&fault.source, fault.targets.first().copied());
            }
        }
        for (name, node) in leaders {
            self.open_followers(self.now, name, node);
        }
    }

    /// Fires the open triggers that watch `node`, and for which `is_hit` holds.
    fn notify_watchers(
        &mut self,
        now: u64,
        node: usize,
        mut is_hit: impl FnMut(&mut TriggerWatcher) -> bool,
    ) {
        for index in 0..self.schedule.triggers.watchers.len() {
            let watcher = &mut self.schedule.triggers.watchers[index];
            if watcher.is_watching(self.plan, &self.schedule.roles, node) && is_hit(watcher) {
                let trigger = watcher.count_hit(self.plan);
                self.schedule_trigger(now, trigger, Some(node));
            }
        }
    }

    /// Schedules the triggers that wait for the end of this fault.
    pub(super) fn fault_ended(&mut self, fault: &FaultEvent) {
        let kind = FaultKind::from_name(&fault.name);
        let plan = self.plan;
        let hit = |node: &usize| fault.affected_nodes.contains(&plan.nodes[*node].name);
        for index in 0..self.schedule.triggers.watchers.len() {
            let watcher = &mut self.schedule.triggers.watchers[index];
            let is_watched =
                |node: &usize| hit(node) && watcher.is_watching(plan, &self.schedule.roles, *node);
            if let TriggerCondition::FaultEnded(kinds) = &watcher.pattern
                && kind.is_some_and(|kind| kinds.contains(&kind))
                && let Some(node) = watcher.nodes.iter().copied().find(is_watched)
            {
                let trigger = watcher.count_hit(plan);
                self.schedule_trigger(self.executor.now(), trigger, Some(node));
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
            .schedule
            .random
            .stream(&scheduled.name)
            .range(delay.min_ns, delay.max_ns);
        let event = node.map_or(ScheduleTimer::Trigger(trigger), |node| {
            ScheduleTimer::TriggerBy { trigger, node }
        });
        self.set_timer(
            now.saturating_add(self.schedule.index.duration(now, wait)),
            event,
        );
    }

    /// Starts one of a trigger's faults, or lets it wait.
    fn start_or_wait(&mut self, trigger: usize, index: usize, node: Option<usize>) {
        let outer = std::mem::replace(&mut self.schedule.roles.triggered, node);
        if !self.try_start(self.schedule.index.fault(trigger, index)) {
            self.schedule
                .triggers
                .waiting
                .push_back((trigger, index, node));
        }
        self.schedule.roles.triggered = outer;
    }

    /// Injects the faults of a one-time trigger. Those that cannot start now wait.
    pub(super) fn fire_trigger(&mut self, trigger: usize, node: Option<usize>) {
        if self.repeats_schedule() {
            return;
        }
        self.executor
            .count_firing(&self.plan.faults.schedule[trigger].name);
        for index in 0..self.plan.faults.schedule[trigger].faults.len() {
            self.start_or_wait(trigger, index, node);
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
                && standalone(&scheduled.faults)
                    .is_some_and(|(fault, ..)| self.gives_way_to_search(&[fault.action.kind()]));
        if !is_replaced {
            self.executor.count_firing(&scheduled.name);
            scheduled
                .faults
                .iter()
                .for_each(|fault| self.start_or_skip(fault));
        }
        let next = occurrence + 1;
        let jitter = self
            .schedule
            .random
            .stream(&scheduled.name)
            .range(0, jitter_ns);
        // Compute each occurrence from the start, so that jitter does not accumulate.
        let time = start_ns
            .saturating_add(period_ns.saturating_mul(next))
            .saturating_add(jitter);
        self.set_timer(
            time.max(at),
            ScheduleTimer::Every {
                trigger,
                occurrence: next,
            },
        );
    }

    /// Retries the waiting faults, oldest first.
    pub(crate) fn retry_waiting(&mut self) {
        for _ in 0..self.schedule.triggers.waiting.len() {
            let Some((trigger, index, node)) = self.schedule.triggers.waiting.pop_front() else {
                break;
            };
            self.start_or_wait(trigger, index, node);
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
    fn is_new(&mut self, node: usize, activity: GuestOutput<'_>) -> bool {
        match activity {
            GuestOutput::Console(line) => {
                self.matched.insert(node, line.number) != Some(line.number)
            }
            _ => true,
        }
    }
}

impl TriggerCondition {
    fn new(signal: &TriggerSignal) -> Self {
        use chaosrun_language::plan::model::ConsolePattern;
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

    fn matches(&self, activity: GuestOutput<'_>) -> bool {
        match (self, activity) {
            (Self::Event(name), GuestOutput::Event(sent)) => name == sent,
            (Self::Console(pattern), GuestOutput::Console(line)) => pattern.matches(line),
            _ => false,
        }
    }
}
