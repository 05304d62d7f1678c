//! Decides when which fault hits whom, from the plan and the tape alone.
//!
//! The director is a state machine in virtual time: the run loop asks for its next moment, tells it
//! when that moment has come and what the guests did, and carries out the deeds that it returns.
//! Times here are nanoseconds since all nodes were ready, as in the plan.
//!
//! What the plan leaves open is decided here, once:
//! - A fault that the budget forbids waits if it has a moment of its own (`at`, `between`, `after`)
//!   and is tried again whenever another fault ends; an occasion of `every` or `random` is left out,
//!   because the next one comes anyway.
//! - The same holds for all faults until a test's `first_` command has finished.
//! - `budget gap=` counts from the beginning of one fault to the beginning of the next.
//! - A partition cuts off the nodes that are not on its largest side.

mod ambush;
mod budget;
mod commands;
mod composer;
mod date;
mod details;
mod disk_full;
mod effect;
mod generator;
mod init_requests;
mod kinds;
mod lifecycle;
mod model;
mod nodes;
mod prepare;
mod queue;
mod reseed;
mod storm;
mod targets;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};

use chaosrun_vmm::tape::{Stream, StreamState, Tape};
use chaosrun_vmm::world::WorldCommand;

use crate::outcome::event::InjectedFault as FaultEvent;
use crate::plan::Plan;
use crate::plan::fault::{FaultSpec, FaultTrigger, TriggerSignal};
use crate::property::checker::ConsoleLine;
use crate::property::pattern::ConsoleMatcher;
use crate::scenario::vocab::FaultKind;
use ambush::AmbushState;
use budget::BudgetUsage;
use commands::OneShotCommand;
use composer::TestComposer;
use effect::UndoStep;
use init_requests::{InitFault, PendingRequest};
use nodes::NodeFaultStates;
use queue::{FaultQueue, ScheduledEvent};
use storm::StormState;

pub use ambush::is_crash;
pub use commands::CommandResult;
pub use details::fault_to_kdl;

/// The stream in which decision K is whether a fault of the plan happens when it begins for the K-th time,
/// counted from zero. It does, unless the tape says 0; all else that was drawn for it stays drawn.
#[must_use]
pub fn occurrence_stream(fault: &str) -> String {
    format!("fault/happens/{fault}")
}

/// What the run has to do for the director, in order.
#[derive(Debug, Clone, PartialEq)]
pub enum FaultAction {
    /// Something for the world.
    World(WorldCommand),
    /// A fault began, ended or was left out: a record for the reports.
    Record {
        /// A number that no other fault of the run has.
        id: u64,
        /// The name that the plan gives the fault or its generator.
        source: String,
        /// Which of these.
        stage: FaultTransition,
        /// What it is and whom it hits.
        fault: FaultEvent,
    },
    /// Something on a node has to end well, which is judged as its guest's assertions are.
    Assert {
        /// The node.
        node: usize,
        /// What has to be so.
        message: String,
        /// How it has ended; none if it has only begun, and has to come to its end.
        ended: Option<CommandResult>,
    },
    /// The quiet period begins.
    Quiet,
}

/// What a record says about a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultTransition {
    /// It begins.
    Begin,
    /// It happens in a moment.
    Moment,
    /// It ends.
    End,
    /// The budget forbade it for good, or nobody could be hit.
    LeftOut,
    /// A node did not do it.
    WithoutEffect {
        /// Whether that is true of all whom it hit.
        entirely: bool,
    },
}

/// Something that a guest did, to which triggers react.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GuestActivity<'a> {
    /// It sent an SDK event of this name.
    Event(&'a str),
    /// Its console shows this line, or as much of it as there is.
    Console(&'a ConsoleLine<'a>),
}

/// A fault that goes on.
#[derive(Debug, Clone)]
struct ActiveFault {
    source: String,
    event: FaultEvent,
    undo: Vec<UndoStep>,
}

/// A trigger that waits for something in a guest.
#[derive(Debug, Clone)]
struct TriggerWatcher {
    trigger: usize,
    pattern: TriggerCondition,
    nodes: Vec<usize>,
    remaining: u64,
    /// The line of each node's console that was the last to match: a line is one occasion, in however
    /// many pieces it comes.
    matched: BTreeMap<usize, u64>,
}

#[derive(Debug, Clone)]
enum TriggerCondition {
    Event(String),
    Console(Box<ConsoleMatcher>),
    FaultEnded(Vec<FaultKind>),
}

/// See the module.
#[derive(Debug, Clone)]
pub struct FaultInjector<'p> {
    plan: &'p Plan,
    tape: Tape,
    streams: BTreeMap<String, Stream>,
    sets: BTreeMap<&'p str, Vec<usize>>,
    queue: FaultQueue,
    watchers: Vec<TriggerWatcher>,
    active: BTreeMap<u64, ActiveFault>,
    /// Faults that the budget made wait, oldest first.
    waiting: VecDeque<(usize, usize)>,
    nodes: NodeFaultStates,
    composer: TestComposer,
    commands: Vec<OneShotCommand>,
    budget: BudgetUsage,
    storm: Option<StormState>,
    ambush: AmbushState,
    next_id: u64,
    /// How often each fault of the plan has begun, or would have.
    start_counts: BTreeMap<String, u64>,
    /// When the last fault ended or, without duration, happened.
    last_fault: Option<u64>,
    actions: Vec<FaultAction>,
    /// The moment of what is being done.
    now: u64,
    /// What nodes were told and have not answered, by the number of the command.
    pending_requests: BTreeMap<u64, PendingRequest>,
    /// Faults of which nodes were told something, by number.
    init_faults: BTreeMap<u64, InitFault>,
    /// What faults did and could not be undone, in sentences.
    unhealed: Vec<String>,
}

impl<'p> FaultInjector<'p> {
    /// A director of `plan`, whose choices come from `tape`.
    #[must_use]
    pub fn new(plan: &'p Plan, tape: &Tape) -> Self {
        let index: BTreeMap<&str, usize> = plan
            .nodes
            .iter()
            .enumerate()
            .map(|(i, node)| (node.name.as_str(), i))
            .collect();
        let members = |names: &[String]| {
            let known = names.iter().filter_map(|name| index.get(name.as_str()));
            known.copied().collect::<Vec<usize>>()
        };
        let sets = plan.node_sets.iter();
        let mut injector = Self {
            plan,
            tape: tape.clone(),
            streams: BTreeMap::new(),
            sets: sets
                .map(|(name, names)| (name.as_str(), members(names)))
                .collect(),
            queue: FaultQueue::default(),
            watchers: Vec::new(),
            active: BTreeMap::new(),
            waiting: VecDeque::new(),
            nodes: NodeFaultStates::new(plan),
            composer: TestComposer::default(),
            commands: Vec::new(),
            budget: BudgetUsage::new(plan.faults.budget.clone()),
            storm: None,
            ambush: AmbushState::default(),
            next_id: 1,
            start_counts: BTreeMap::new(),
            last_fault: None,
            actions: Vec::new(),
            now: 0,
            pending_requests: BTreeMap::new(),
            init_faults: BTreeMap::new(),
            unhealed: Vec::new(),
        };
        injector.schedule_all();
        injector.arm_ambush(0);
        injector
    }

    /// The next moment at which it wants to act.
    #[must_use]
    pub fn next_deadline(&self) -> Option<u64> {
        self.queue.next_deadline()
    }

    /// When the last fault ended or, without a duration, happened; faults may still go on.
    #[must_use]
    pub fn last_fault(&self) -> Option<u64> {
        self.last_fault
    }

    /// How far the streams are from which faults were drawn.
    pub fn stream_states(&self) -> impl Iterator<Item = &StreamState> {
        self.streams.values().map(Stream::state)
    }

    /// Whether a fault goes on.
    #[must_use]
    pub fn has_active_faults(&self) -> bool {
        !self.active.is_empty()
    }

    /// Does everything that is due at or before `now`.
    pub fn advance(&mut self, now: u64) -> Vec<FaultAction> {
        while let Some((at, item)) = self.queue.pop_due(now) {
            // A fault that began in the past would be told behind what it did.
            assert!(self.now <= at, "{at} is before {}", self.now);
            self.handle(at, item);
        }
        debug_assert!(
            self.budget
                .is_respected(&self.nodes.down(), |id| self.active.contains_key(&id))
        );
        std::mem::take(&mut self.actions)
    }

    /// Tells what the guest of a node did at `now`. Triggers act on it later, at a moment of the
    /// agenda, which may be this one.
    pub fn observe(&mut self, now: u64, node: usize, activity: GuestActivity<'_>) {
        let mut hits = Vec::new();
        for watcher in &mut self.watchers {
            if watcher.remaining > 0
                && watcher.nodes.contains(&node)
                && watcher.pattern.matches(activity)
                && watcher.is_new(node, activity)
            {
                watcher.remaining -= 1;
                hits.push(watcher.trigger);
            }
        }
        self.schedule_triggers(now, hits);
    }

    /// A fault has ended, for which triggers may wait.
    fn fault_ended(&mut self, fault: &FaultEvent) {
        let kind = FaultKind::from_name(&fault.name);
        let plan = self.plan;
        let hit = |node: &usize| fault.affected_nodes.contains(&plan.nodes[*node].name);
        let mut hits = Vec::new();
        for watcher in &mut self.watchers {
            if let TriggerCondition::FaultEnded(kinds) = &watcher.pattern
                && watcher.remaining > 0
                && kind.is_some_and(|kind| kinds.contains(&kind))
                && watcher.nodes.iter().any(hit)
            {
                watcher.remaining -= 1;
                hits.push(watcher.trigger);
            }
        }
        self.schedule_triggers(self.now, hits);
    }

    /// Puts triggers for which something happened on the agenda.
    fn schedule_triggers(&mut self, now: u64, triggers: Vec<usize>) {
        for trigger in triggers {
            let scheduled = &self.plan.faults.schedule[trigger];
            let FaultTrigger::After { delay, .. } = &scheduled.trigger else {
                continue;
            };
            let wait = self
                .stream(&scheduled.name)
                .range(delay.min_ns, delay.max_ns);
            self.queue
                .add(now.saturating_add(wait), ScheduledEvent::Trigger(trigger));
        }
    }

    /// Tells that a node ended by itself, so that no fault counts on it.
    pub fn on_node_exit(&mut self, node: usize) {
        self.nodes.mark_exited(node);
        self.on_node_down(node);
    }

    /// A node that ended by itself is about to start again at `now`. False if it has not ended, or has
    /// started.
    pub fn on_node_reboot(&mut self, now: u64, node: usize) -> bool {
        let starts = self.nodes.mark_rebooted(node);
        if starts {
            // A fault may wait for somebody whom it can hit.
            self.queue.add(now, ScheduledEvent::Retry);
        }
        starts
    }

    fn handle(&mut self, at: u64, item: ScheduledEvent) {
        self.now = at;
        let quiet = self.plan.faults.quiet_from_ns;
        match item {
            ScheduledEvent::BeginTest => self.begin_test(at),
            ScheduledEvent::TestTick => self.test_tick(at),
            ScheduledEvent::Quiet => self.begin_quiet_period(at),
            _ if at >= quiet => {}
            ScheduledEvent::Trigger(trigger) => self.fire_trigger(at, trigger),
            ScheduledEvent::Every {
                trigger,
                occurrence,
            } => self.fire_periodic(at, trigger, occurrence),
            ScheduledEvent::Generator(generator) => self.generate(at, generator),
            ScheduledEvent::StormFollowUp => self.inject_follow_up(at),
            ScheduledEvent::ArmAmbush => self.arm_ambush(at),
            ScheduledEvent::AmbushCrash(node) => self.inject_ambush_crash(at, node),
            ScheduledEvent::EndFault(id) => self.end_fault(at, id),
            ScheduledEvent::RestartNode { node, boot } => {
                if self.nodes.is_down_since(node, boot) {
                    self.start_node(node);
                    self.retry_waiting(at);
                }
            }
            ScheduledEvent::RestartProcess { id, node } => self.on_process_restarted(at, id, node),
            ScheduledEvent::SpuriousTimer {
                id,
                node,
                period_ns,
            } => self.inject_spurious_timer(at, id, node, period_ns),
            ScheduledEvent::Retry => self.retry_waiting(at),
        }
    }

    /// Puts everything of the plan that has a moment on the agenda.
    fn schedule_all(&mut self) {
        if self.plan.guests.values().any(|guest| guest.tests.is_some()) {
            self.queue.add(0, ScheduledEvent::BeginTest);
        }
        self.queue
            .add(self.plan.faults.quiet_from_ns, ScheduledEvent::Quiet);
        for (index, scheduled) in self.plan.faults.schedule.iter().enumerate() {
            match &scheduled.trigger {
                FaultTrigger::At { at_ns } => {
                    self.queue.add(*at_ns, ScheduledEvent::Trigger(index))
                }
                FaultTrigger::Every {
                    start_ns,
                    jitter_ns,
                    ..
                } => {
                    let jitter = self.stream(&scheduled.name).range(0, *jitter_ns);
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
                        let at = self.stream(&scheduled.name).range(*start_ns, last);
                        self.queue.add(at, ScheduledEvent::Trigger(index));
                    }
                }
                FaultTrigger::After {
                    signal, on, times, ..
                } => {
                    let watcher = TriggerWatcher {
                        trigger: index,
                        pattern: TriggerCondition::new(signal),
                        nodes: self.sets.get(on.as_str()).cloned().unwrap_or_default(),
                        remaining: *times,
                        matched: BTreeMap::new(),
                    };
                    self.watchers.push(watcher);
                }
            }
        }
        for index in 0..self.plan.faults.random.len() {
            self.schedule_generator(self.plan.faults.random[index].start_ns, index);
        }
    }

    /// The faults of a trigger with a moment of its own.
    fn fire_trigger(&mut self, at: u64, trigger: usize) {
        for index in 0..self.plan.faults.schedule[trigger].faults.len() {
            if !self.try_start(at, self.fault(trigger, index)) {
                self.waiting.push_back((trigger, index));
            }
        }
    }

    /// One occasion of `every`, and the next one.
    fn fire_periodic(&mut self, at: u64, trigger: usize, occurrence: u64) {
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
        if at >= until_ns || times.is_some_and(|times| occurrence >= times) {
            return;
        }
        for index in 0..scheduled.faults.len() {
            let fault = self.fault(trigger, index);
            if !self.try_start(at, fault) {
                self.record_skipped(&fault.name, &fault.action);
            }
        }
        let next = occurrence + 1;
        let jitter = self.stream(&scheduled.name).range(0, jitter_ns);
        // Occasions keep their rhythm: the jitter of one does not shift the ones behind it.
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

    /// Tries the faults that wait, oldest first.
    fn retry_waiting(&mut self, at: u64) {
        for _ in 0..self.waiting.len() {
            let Some((trigger, index)) = self.waiting.pop_front() else {
                break;
            };
            if !self.try_start(at, self.fault(trigger, index)) {
                self.waiting.push_back((trigger, index));
            }
        }
    }

    fn fault(&self, trigger: usize, index: usize) -> &'p FaultSpec {
        &self.plan.faults.schedule[trigger].faults[index]
    }

    /// Everything heals, and nothing more goes wrong.
    fn begin_quiet_period(&mut self, at: u64) {
        // These first: each fault that ends makes room for one that waits.
        for (trigger, index) in std::mem::take(&mut self.waiting) {
            let fault = self.fault(trigger, index);
            self.record_skipped(&fault.name, &fault.action);
        }
        for id in self.active.keys().copied().collect::<Vec<u64>>() {
            self.end_fault(at, id);
        }
        for node in self.nodes.down() {
            self.start_node(node);
        }
        self.ambush = AmbushState::default();
        self.assert_healed();
        self.actions.push(FaultAction::Quiet);
        self.end_test();
    }

    /// Liveness is judged from here on, so that whatever a fault still did would be blamed on the system
    /// under test, or excuse it.
    fn assert_healed(&self) {
        let (active, waiting) = (&self.active, &self.waiting);
        assert!(active.is_empty(), "faults after the quiet: {active:?}");
        assert!(waiting.is_empty(), "faults that wait for ever: {waiting:?}");
        let disturbed = self.nodes.first_unhealed();
        assert!(
            disturbed.is_none(),
            "disturbed after the quiet: {disturbed:?}"
        );
    }

    fn stream(&mut self, name: &str) -> &mut Stream {
        let tape = &self.tape;
        self.streams
            .entry(name.to_owned())
            .or_insert_with(|| tape.stream(&format!("fault/{name}")))
    }

    fn node_set(&self, name: &str) -> Vec<usize> {
        self.sets.get(name).cloned().unwrap_or_default()
    }
}

impl TriggerWatcher {
    /// Whether a match is not of a line that has matched before.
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
            TriggerSignal::Event { name } => Self::Event(name.clone()),
            TriggerSignal::FaultEnded { kinds } => Self::FaultEnded(kinds.clone()),
            // Plans are checked when they are made; a pattern that does not compile is seen there.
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
