//! The fault injector (Jepsen's nemesis), which schedules, injects and heals faults.
//!
//! [`FaultInjector`] is a state machine in virtual time, and its decisions depend only on the plan,
//! the tape (the seeded source of random decisions) and the guests' activity. The run's controller
//! asks for its next deadline, advances it to that time, reports what the guests did, and carries
//! out the [`FaultAction`]s that it returns.
//! As in the plan, times in this module are nanoseconds since all nodes became ready.
//!
//! These rules cover the cases that the plan leaves open:
//! - A one-time fault (`at`, `between`, `after`) that the budget forbids waits, and is retried
//!   whenever another fault ends. An occurrence of `every` or `random` is skipped instead, because
//!   another will follow.
//! - The same applies to all faults until the user's set-up command (named `first_*`) has finished.
//! - `budget gap=` is measured from the start of one fault to the start of the next.
//! - For the budget, a partition impairs the nodes outside its largest side.

mod ambush;
mod budget;
mod calls;
mod commands;
mod composer;
mod containers;
mod crash_states;
mod date;
mod details;
mod disk_full;
mod effect;
mod environment;
mod exhaustive;
mod generator;
mod init_requests;
mod kinds;
mod ledger;
mod lifecycle;
mod model;
mod nodes;
pub(crate) mod permits;
mod prepare;
mod probe;
mod queue;
mod repair;
mod reseed;
mod sequence;
mod storm;
mod suite;
mod targets;
#[cfg(test)]
mod tests;
mod workloads;
mod wrecks;
mod write_back;

use std::collections::{BTreeMap, VecDeque};

use chaosrun_vmm::tape::{Stream, StreamState, Tape, fault_stream};
use chaosrun_vmm::world::{OperationCommand, WorldCommand};

use crate::outcome::event::InjectedFault as FaultEvent;
use crate::plan::Plan;
use crate::plan::fault::{FaultSpec, FaultTrigger, TriggerSignal};
use crate::property::checker::ConsoleLine;
use crate::property::pattern::ConsoleMatcher;
use crate::scenario::vocab::FaultKind;
use ambush::AmbushState;
use budget::BudgetUsage;
use calls::CallTraps;
use commands::OneShotCommand;
use composer::TestComposer;
use effect::UndoStep;
use init_requests::{InitFault, PendingRequest};
use nodes::NodeFaultStates;
use queue::{FaultQueue, ScheduledEvent};
use sequence::SequenceState;
use storm::StormState;
use suite::SuiteState;

pub use ambush::is_crash;
pub(crate) use calls::{ARM_AHEAD_NS, FaultCall, mounted_disk};
pub use commands::CommandResult;
pub(crate) use crash_states::crashes_of_attempt;
pub use details::fault_to_kdl;
pub(crate) use environment::ENVIRONMENT;
pub(crate) use exhaustive::TimelineStage;
pub(crate) use ledger::FaultLedger;
pub(crate) use model::restarts_at_once;
pub(crate) use permits::{allows_early_crash, least_downtime_ns};
pub(crate) use probe::PROBE;
pub(super) use repair::class_for_checkers;
pub(crate) use sequence::SEQUENCE;

/// The name of the stream that can suppress single occurrences of a fault. If the tape overrides
/// decision K with 0, the fault's K-th occurrence (from zero) is skipped. Its other random
/// decisions are still drawn, so later faults do not change.
#[must_use]
pub fn occurrence_stream(fault: &str) -> String {
    fault_stream(&format!("happens/{fault}"))
}

/// An action that the fault injector asks the run to perform. Actions must be performed in order.
#[derive(Debug, Clone, PartialEq)]
pub enum FaultAction {
    /// Sends a command to the world.
    World(WorldCommand),
    /// Logs that a fault started, ended or was skipped.
    Record {
        /// The fault's ID, unique within the run.
        id: u64,
        /// The name of the fault or its generator in the plan.
        source: String,
        /// What happened to the fault.
        stage: FaultTransition,
        /// The fault's kind, targets and parameters.
        fault: FaultEvent,
    },
    /// Asserts that a guest command succeeded. The checkers treat this like an assertion made by
    /// the guest.
    Assert {
        /// The node's index in the plan.
        node: usize,
        /// The assertion's message, which is also the name of its property.
        message: String,
        /// The command's result. `None` declares the assertion when the command starts, so that it
        /// must finish.
        ended: Option<CommandResult>,
    },
    /// Announces the start of the quiet period.
    Quiet,
}

/// A change in the state of a fault, as logged by [`FaultAction::Record`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultTransition {
    /// A fault with a duration starts.
    Begin,
    /// An instantaneous fault happens.
    Moment,
    /// A fault ends.
    End,
    /// A fault is skipped: the budget forbade it, it had no eligible target, or the tape suppressed
    /// it.
    LeftOut,
    /// A target node did not apply the fault.
    WithoutEffect {
        /// Whether none of the targets applied it.
        entirely: bool,
    },
}

/// Guest activity that can fire an `after` trigger.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GuestActivity<'a> {
    /// The guest sent an SDK event with this name.
    Event(&'a str),
    /// The guest printed this console line, which may be incomplete.
    Console(&'a ConsoleLine<'a>),
}

/// A fault that has started and not yet ended.
#[derive(Debug, Clone)]
struct ActiveFault {
    source: String,
    event: FaultEvent,
    undo: Vec<UndoStep>,
}

/// An `after` trigger that is waiting for its condition.
#[derive(Debug, Clone)]
struct TriggerWatcher {
    trigger: usize,
    pattern: TriggerCondition,
    nodes: Vec<usize>,
    remaining: u64,
    /// The number of the last matching console line of each node. A line fires the trigger once,
    /// even if it arrives in pieces.
    matched: BTreeMap<usize, u64>,
}

#[derive(Debug, Clone)]
enum TriggerCondition {
    Event(String),
    Console(Box<ConsoleMatcher>),
    FaultEnded(Vec<FaultKind>),
}

/// The state machine that decides which fault hits which node and when.
#[derive(Debug, Clone)]
pub struct FaultInjector<'p> {
    plan: &'p Plan,
    tape: Tape,
    streams: BTreeMap<String, Stream>,
    sets: BTreeMap<&'p str, Vec<usize>>,
    queue: FaultQueue,
    watchers: Vec<TriggerWatcher>,
    active: BTreeMap<u64, ActiveFault>,
    /// The one-time faults that could not start yet, oldest first, as indices of trigger and fault.
    waiting: VecDeque<(usize, usize)>,
    nodes: NodeFaultStates,
    composer: TestComposer,
    suite: SuiteState,
    /// Why the services are not healthy. It is known only in the quiet period.
    pub(crate) health_problem: Option<String>,
    commands: Vec<OneShotCommand>,
    budget: BudgetUsage,
    storm: Option<StormState>,
    ambush: AmbushState,
    sequence: SequenceState,
    /// When sequences stop replacing other faults, unless they have injected another step.
    sequence_due: u64,
    /// Since when each generator has waited for its next fault.
    generator_waits: Vec<u64>,
    pub(crate) ledger: FaultLedger,
    calls: CallTraps,
    pub(crate) stage: TimelineStage,
    /// The node that a fault with one random target must hit.
    victim: Option<usize>,
    operations: Vec<OperationCommand>,
    next_id: u64,
    host_ids: u64,
    /// How often each fault of the plan has started, including occurrences that the tape
    /// suppressed.
    start_counts: BTreeMap<String, u64>,
    /// When the last fault ended, or happened if it was instantaneous.
    last_fault: Option<u64>,
    actions: Vec<FaultAction>,
    /// The time of the event being handled.
    now: u64,
    /// Unanswered requests to init, by request ID.
    pending_requests: BTreeMap<u64, PendingRequest>,
    /// The faults that depend on init, by fault ID.
    init_faults: BTreeMap<u64, InitFault>,
    /// A message for each fault that could not be undone.
    unhealed: Vec<String>,
    /// The end of the time without faults that a guest has asked for.
    stopped_until: u64,
    /// The start of the quiet period, which a fork can bring forward.
    quiet_from_ns: u64,
}

impl<'p> FaultInjector<'p> {
    /// Creates the injector for `plan`, which draws its random decisions from `tape`.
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
            suite: SuiteState::default(),
            health_problem: None,
            commands: Vec::new(),
            budget: BudgetUsage::new(plan.faults.budget.clone()),
            storm: None,
            ambush: AmbushState::default(),
            sequence: SequenceState::default(),
            sequence_due: 0,
            generator_waits: vec![0; plan.faults.random.len()],
            ledger: FaultLedger::default(),
            calls: CallTraps::default(),
            stage: TimelineStage::default(),
            victim: None,
            operations: Vec::new(),
            next_id: 1,
            host_ids: 0,
            start_counts: BTreeMap::new(),
            last_fault: None,
            actions: Vec::new(),
            now: 0,
            pending_requests: BTreeMap::new(),
            init_faults: BTreeMap::new(),
            unhealed: Vec::new(),
            stopped_until: 0,
            quiet_from_ns: plan.faults.quiet_from_ns,
        };
        injector.schedule_all();
        injector.arm_ambush(0);
        injector.schedule_sequence(0);
        injector
    }

    /// The time of the next scheduled event.
    #[must_use]
    pub fn next_deadline(&self) -> Option<u64> {
        self.queue.next_deadline()
    }

    /// When a fault last started or ended. Other faults may still be active.
    #[must_use]
    pub fn last_fault(&self) -> Option<u64> {
        self.last_fault
    }

    /// The positions of the random streams that the injector has used.
    pub fn stream_states(&self) -> impl Iterator<Item = &StreamState> {
        self.streams.values().map(Stream::state)
    }

    /// Whether any fault is active.
    #[must_use]
    pub fn has_active_faults(&self) -> bool {
        !self.active.is_empty()
    }

    /// Handles all events that are due at or before `now`, and returns the resulting actions.
    pub fn advance(&mut self, now: u64) -> Vec<FaultAction> {
        while let Some((at, item)) = self.queue.pop_due(now) {
            // A fault that started in the past would be logged after its own consequences.
            assert!(
                self.now <= at,
                "event scheduled at {at} ns, but the injector is already at {} ns",
                self.now
            );
            self.handle(at, item);
        }
        debug_assert!(
            self.budget
                .is_respected(&self.nodes.down(), |id| self.active.contains_key(&id))
        );
        std::mem::take(&mut self.actions)
    }

    /// Reports a guest's activity at `now`. Matching triggers are scheduled, possibly for `now`
    /// itself, and fire in [`Self::advance`].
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

    /// Schedules the triggers that wait for the end of this fault.
    fn fault_ended(&mut self, fault: &FaultEvent) {
        self.note_end_of_starvation(fault);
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

    /// Schedules `after` triggers whose condition was met, each with its random delay.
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

    /// Reports that a node stopped by itself, which makes it ineligible for most faults.
    pub fn on_node_exit(&mut self, node: usize) {
        self.nodes.mark_exited(node);
        self.on_node_down(node);
    }

    /// Reports that a node that stopped by itself is about to reboot at `now`. Returns `false` if a
    /// fault has meanwhile restarted or killed it.
    pub fn on_node_reboot(&mut self, now: u64, node: usize) -> bool {
        let starts = self.nodes.mark_rebooted(node);
        if starts {
            // A fault may be waiting for an eligible target.
            self.queue.add(now, ScheduledEvent::Retry);
        }
        starts
    }

    fn handle(&mut self, at: u64, item: ScheduledEvent) {
        self.now = at;
        let quiet = self.quiet_from_ns;
        match item {
            ScheduledEvent::BeginTest => self.begin_test(at),
            ScheduledEvent::StartWorkloads => self.signal_workloads("start"),
            ScheduledEvent::TestTick => self.test_tick(at),
            ScheduledEvent::StartSuite => self.start_suite(),
            ScheduledEvent::RunLoad(index) => self.run_load(index),
            ScheduledEvent::PollHealth => self.poll_health(at),
            ScheduledEvent::Quiet => self.begin_quiet_period(at),
            ScheduledEvent::Trapped(node) => self.handle_trap(at, node),
            _ if at >= quiet => {}
            ScheduledEvent::ArmTrigger(trigger) => self.arm_call_trigger(trigger),
            ScheduledEvent::SequenceTimer => self.on_sequence_timer(at),
            ScheduledEvent::DrawEnvironment => self.draw_environment(at),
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
            ScheduledEvent::CutPower { node, request } => self.cut_power(at, node, request),
            ScheduledEvent::RestartProcess { id, node } => self.on_process_restarted(at, id, node),
            ScheduledEvent::SpuriousTimer {
                id,
                node,
                period_ns,
            } => self.inject_spurious_timer(at, id, node, period_ns),
            ScheduledEvent::HealAll => self.heal_all(at),
            ScheduledEvent::Retry => self.retry_waiting(at),
        }
    }

    /// Schedules the plan's timed triggers and generators, and installs its `after` triggers.
    fn schedule_all(&mut self) {
        if self.plan.guests.values().any(|guest| guest.tests.is_some()) {
            self.queue.add(0, ScheduledEvent::BeginTest);
        }
        if !self.plan.suite.is_empty() {
            self.queue.add(0, ScheduledEvent::StartSuite);
        }
        if self.has_workloads() {
            self.queue.add(0, ScheduledEvent::StartWorkloads);
        }
        self.queue.add(self.quiet_from_ns, ScheduledEvent::Quiet);
        if self.varies() {
            self.queue.add(0, ScheduledEvent::DrawEnvironment);
        }
        for (index, scheduled) in self.plan.faults.schedule.iter().enumerate() {
            match &scheduled.trigger {
                FaultTrigger::Call(call) => self.schedule_call_trigger(index, call),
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

    /// Injects the faults of a one-time trigger. Those that cannot start now wait.
    fn fire_trigger(&mut self, at: u64, trigger: usize) {
        self.ledger
            .count_firing(&self.plan.faults.schedule[trigger].name);
        for index in 0..self.plan.faults.schedule[trigger].faults.len() {
            if !self.try_start(at, self.fault(trigger, index)) {
                self.waiting.push_back((trigger, index));
            }
        }
    }

    /// Injects one occurrence of an `every` trigger, and schedules the next.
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
        let is_replaced = times.is_none()
            && permits::standalone(&scheduled.faults)
                .is_some_and(|(fault, ..)| self.gives_way_to_search(&[fault.action.kind()]));
        if !is_replaced {
            self.ledger.count_firing(&scheduled.name);
            scheduled
                .faults
                .iter()
                .for_each(|fault| self.start_or_skip(at, fault));
        }
        let next = occurrence + 1;
        let jitter = self.stream(&scheduled.name).range(0, jitter_ns);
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

    /// Heals all faults and restarts all killed nodes. No fault starts afterwards.
    fn begin_quiet_period(&mut self, at: u64) {
        // Skip the waiting faults first: ending an active fault would free budget and start one of
        // them.
        for (trigger, index) in std::mem::take(&mut self.waiting) {
            let fault = self.fault(trigger, index);
            self.record_skipped(&fault.name, &fault.action);
        }
        self.heal_all(at);
        self.ambush = AmbushState::default();
        self.sequence = SequenceState::default();
        self.disarm_traps(|_| true);
        self.assert_healed();
        self.actions.push(FaultAction::Quiet);
        (0..self.plan.nodes.len()).for_each(|node| self.inspect_healed_node(at, node));
        self.signal_workloads("quiet");
        self.await_health(at);
        self.end_test();
    }

    fn heal_all(&mut self, at: u64) {
        for id in self.active.keys().copied().collect::<Vec<u64>>() {
            self.end_fault(at, id);
        }
        for node in self.nodes.down() {
            self.start_node(node);
        }
    }

    /// Panics if any fault is still in effect. Liveness is checked from here on, so a leftover
    /// fault could be blamed on the system under test or excuse its failure.
    fn assert_healed(&self) {
        let (active, waiting) = (&self.active, &self.waiting);
        assert!(
            active.is_empty(),
            "faults active in the quiet period: {active:?}"
        );
        assert!(
            waiting.is_empty(),
            "faults waiting in the quiet period: {waiting:?}"
        );
        let disturbed = self.nodes.first_unhealed();
        assert!(
            disturbed.is_none(),
            "node not healed in the quiet period: {disturbed:?}"
        );
    }

    fn stream(&mut self, name: &str) -> &mut Stream {
        let tape = &self.tape;
        self.streams
            .entry(name.to_owned())
            .or_insert_with(|| tape.stream(&fault_stream(name)))
    }

    fn node_set(&self, name: &str) -> Vec<usize> {
        self.sets.get(name).cloned().unwrap_or_default()
    }
}

impl TriggerWatcher {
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
