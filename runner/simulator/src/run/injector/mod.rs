//! The fault injector (Jepsen's nemesis), which schedules, injects and heals faults.
//!
//! [`FaultInjector`] is a state machine in virtual time, and its decisions depend only on the plan,
//! the tape (the seeded source of random decisions) and the guests' activity. The run's controller
//! asks for its next deadline, advances it to that time, reports what the guests did, and carries
//! out the [`FaultAction`]s that it returns.
//! As in the plan, times in this module are nanoseconds since all nodes became ready.
//!
//! The injector itself decides when a fault happens. A `FaultResolver` draws its targets and parameters, and
//! `NodeControl` sends its commands and undoes them.
//!
//! These rules cover the cases that the plan leaves open:
//! - A one-time fault (`at`, `between`, `after`) that the budget forbids waits, and is retried
//!   whenever another fault ends. An occurrence of `every` or `random` is skipped instead, because
//!   another will follow.
//! - The same applies to all faults until the user's set-up command (named `first_*`) has finished.
//! - `budget gap=` is measured from the start of one fault to the start of the next.
//! - For the budget, a partition impairs the nodes outside its largest side.

mod acknowledgements;
mod ambush;
mod budget;
pub mod calls;
mod commands;
mod composer;
mod containers;
mod control;
pub mod crash_states;
mod date;
mod dense;
mod details;
mod discovery;
mod disk_full;
mod effect;
pub mod environment;
mod exhaustive;
mod generator;
mod heal;
mod health;
mod init_requests;
mod kinds;
pub mod ledger;
mod lifecycle;
mod membership;
mod nearby;
mod nodes;
pub mod permits;
mod plan_index;
mod prepare;
mod probe;
mod queue;
mod repair;
mod reseed;
mod roles;
pub mod sequence;
mod storm;
mod streams;
mod suite;
mod targets;
#[cfg(test)]
mod tests;
mod triggers;
mod workloads;
mod wrecks;
mod write_back;

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use chaosrun_vmm::tape::{StreamState, Tape};
use chaosrun_vmm::world::WorldCommand;

use crate::outcome::event::InjectedFault as FaultEvent;
use crate::plan::Plan;
use acknowledgements::Acknowledgements;
use ambush::AmbushState;
use budget::BudgetUsage;
use calls::CallTraps;
use commands::OneShotCommand;
use composer::TestComposer;
use control::NodeControl;
use dense::DenseState;
use effect::UndoStep;
use plan_index::PlanIndex;
use queue::{FaultQueue, ScheduledEvent};
use sequence::SequenceState;
use storm::StormState;
use streams::FaultStreams;
use suite::SuiteState;
use triggers::TriggerStates;

pub use ambush::is_crash;
pub(crate) use calls::{FaultCall, mounted_disk};
pub use commands::CommandResult;
pub use details::{fault_to_kdl, triggering_call};
pub(crate) use environment::ENVIRONMENT;
pub(crate) use exhaustive::TimelineStage;
pub(crate) use ledger::FaultLedger;
pub(crate) use nearby::variation_number;
pub(crate) use permits::restarts_at_once;
pub(crate) use probe::PROBE;
pub(super) use repair::class_for_checkers;
pub(crate) use sequence::SEQUENCE;
pub use streams::occurrence_stream;
pub use triggers::GuestActivity;
pub(crate) use workloads::BURST_PROCESS;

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
    Instant,
    /// A fault ends.
    End,
    /// A fault is skipped: the budget forbade it, it had no eligible target, or the tape suppressed
    /// it.
    Skipped,
    /// A target node did not apply the fault.
    WithoutEffect {
        /// Whether none of the targets applied it.
        entirely: bool,
    },
}

/// A fault that has started and not yet ended.
#[derive(Debug, Clone)]
struct ActiveFault {
    source: String,
    event: FaultEvent,
    undo: Vec<UndoStep>,
    /// Whether its start and end call for a burst of load.
    has_burst: bool,
    /// Whether workloads write at full speed while it lasts.
    has_surge: bool,
    impact: health::FaultImpact,
}

/// The state machine that decides which fault hits which node and when.
#[derive(Debug, Clone)]
pub struct FaultInjector<'p> {
    plan: &'p Plan,
    pub(crate) index: PlanIndex<'p>,
    random: FaultStreams,
    pub(crate) control: NodeControl<'p>,
    queue: FaultQueue,
    triggers: TriggerStates,
    active: BTreeMap<u64, ActiveFault>,
    composer: TestComposer,
    suite: SuiteState,
    /// Why the services are not healthy. It is known only in the quiet period.
    pub(crate) health_problem: Option<String>,
    commands: Vec<OneShotCommand>,
    /// The nodes whose Compose services are not running.
    stopped_services: BTreeSet<usize>,
    budget: BudgetUsage,
    storm: Option<StormState>,
    ambush: AmbushState,
    sequence: SequenceState,
    /// When sequences stop replacing other faults, unless they have injected another step.
    sequence_due: u64,
    dense: DenseState,
    pub(crate) acknowledgements: Acknowledgements,
    /// Since when each generator has waited for its next fault.
    generator_waits: Vec<u64>,
    calls: CallTraps,
    pub(crate) stage: TimelineStage,
    roles: roles::RoleTable,
    health: health::HealthHistory,
    /// The node that a fault with one random target must hit.
    victim: Option<usize>,
    /// When the last fault ended, or happened if it was instantaneous.
    last_fault: Option<u64>,
    /// The same, without actions.
    last_disturbance: Option<u64>,
    /// The end of the time without faults that a guest has asked for.
    stopped_until: u64,
    /// The start of the quiet period, which a fork can move.
    quiet_from_ns: u64,
}

impl<'p> FaultInjector<'p> {
    /// Creates the injector for `plan`, which draws its random decisions from `tape`.
    #[must_use]
    pub fn new(plan: &'p Plan, tape: &Tape) -> Self {
        let index = PlanIndex::new(plan, tape.seed());
        let mut injector = Self {
            plan,
            control: NodeControl::new(plan, index.clone()),
            roles: roles::RoleTable::new(plan, &index),
            health: health::HealthHistory::default(),
            index,
            random: FaultStreams::new(tape),
            triggers: TriggerStates::default(),
            queue: FaultQueue::default(),
            active: BTreeMap::new(),
            composer: TestComposer::default(),
            suite: SuiteState::default(),
            health_problem: None,
            commands: Vec::new(),
            stopped_services: BTreeSet::new(),
            budget: BudgetUsage::new(plan.faults.budget.clone()),
            storm: None,
            ambush: AmbushState::default(),
            sequence: SequenceState::default(),
            sequence_due: 0,
            dense: DenseState::default(),
            acknowledgements: Acknowledgements::default(),
            generator_waits: vec![0; plan.faults.random.len()],
            calls: CallTraps::default(),
            stage: TimelineStage::default(),
            victim: None,
            last_fault: None,
            last_disturbance: None,
            stopped_until: 0,
            quiet_from_ns: plan.faults.quiet_from_ns,
        };
        injector.schedule_all();
        injector.arm_ambush(0);
        injector.schedule_sequence(0);
        injector.schedule_dense(0);
        injector.schedule_burst(dense::WARM_UP_NS);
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
        self.random.states()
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
                self.control.now <= at,
                "event scheduled at {at} ns, but the injector is already at {} ns",
                self.control.now
            );
            self.handle(at, item);
        }
        debug_assert!(self.budget.is_respected(&self.control.nodes.down(), |id| {
            self.active.contains_key(&id)
        }));
        std::mem::take(&mut self.control.actions)
    }

    /// Reports that a node stopped by itself, which makes it ineligible for most faults.
    pub fn on_node_exit(&mut self, node: usize) {
        self.control.nodes.mark_exited(node);
        self.on_node_down(node);
    }

    /// Reports that a node that stopped by itself is about to reboot at `now`. Returns `false` if a
    /// fault has meanwhile restarted or killed it.
    pub fn on_node_reboot(&mut self, now: u64, node: usize) -> bool {
        let starts = self.control.nodes.mark_rebooted(node);
        if starts {
            // A fault may be waiting for an eligible target.
            self.queue.add(now, ScheduledEvent::Retry);
        }
        starts
    }

    fn handle(&mut self, at: u64, item: ScheduledEvent) {
        self.control.now = at;
        let quiet = self.quiet_from_ns;
        match item {
            ScheduledEvent::BeginTest => self.begin_test(at),
            ScheduledEvent::StartWorkloads => self.control.signal_workloads("start"),
            ScheduledEvent::TestTick => self.test_tick(at),
            ScheduledEvent::StartSuite => self.start_suite(),
            ScheduledEvent::RunLoad(index) => self.run_load(index),
            ScheduledEvent::PollHealth => self.poll_health(at),
            ScheduledEvent::Quiet => self.begin_quiet_period(at),
            ScheduledEvent::Trapped(node) => self.handle_trap(at, node),
            ScheduledEvent::RebootTick(node) => self.on_reboot_tick(at, node),
            _ if at >= quiet => {}
            ScheduledEvent::RoleTick => self.on_role_tick(at),
            ScheduledEvent::CountWrites { id, total } => self.count_writes(at, id, total),
            ScheduledEvent::ArmTrigger(trigger) => self.arm_call_trigger(trigger),
            ScheduledEvent::SequenceTimer => self.on_sequence_timer(at),
            ScheduledEvent::DenseTick => self.on_dense_tick(at),
            ScheduledEvent::Burst => self.signal_burst(),
            ScheduledEvent::DrawEnvironment => self.draw_environment(at),
            ScheduledEvent::Trigger(trigger) => self.fire_trigger(at, trigger, None),
            ScheduledEvent::TriggerBy { trigger, node } => {
                self.fire_trigger(at, trigger, Some(node))
            }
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
                if self.control.nodes.is_down_since(node, boot) {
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
        if !self.plan.suite.is_empty() || self.watches_ports() {
            self.queue.add(0, ScheduledEvent::StartSuite);
        }
        if self.index.has_workloads() {
            self.queue.add(0, ScheduledEvent::StartWorkloads);
        }
        self.queue.add(self.quiet_from_ns, ScheduledEvent::Quiet);
        if self.varies() {
            self.queue.add(0, ScheduledEvent::DrawEnvironment);
        }
        if !self.plan.faults.roles.is_empty() {
            self.schedule_role_tick(0);
        }
        self.install_triggers();
        for index in 0..self.plan.faults.random.len() {
            self.schedule_generator(self.plan.faults.random[index].start_ns, index);
        }
    }

    /// Heals all faults and restarts all killed nodes. No fault starts afterwards.
    fn begin_quiet_period(&mut self, at: u64) {
        // Skip the waiting faults first: ending an active fault would free budget and start one of
        // them.
        for (trigger, index, _) in std::mem::take(&mut self.triggers.waiting) {
            let fault = self.index.fault(trigger, index);
            self.control.record_skipped(&fault.name, &fault.action);
        }
        self.heal_all(at);
        for node in 0..self.plan.nodes.len() {
            self.health.transitions += u64::from(self.control.nodes.awaits_join(node));
            self.control.join(node);
        }
        self.ambush = AmbushState::default();
        self.sequence = SequenceState::default();
        self.stop_dense();
        self.disarm_traps(|_| true);
        self.assert_healed();
        self.control.actions.push(FaultAction::Quiet);
        (0..self.plan.nodes.len()).for_each(|node| self.inspect_healed_node(at, node));
        self.control.signal_workloads("quiet");
        self.await_health(at);
        self.end_test();
    }

    fn heal_all(&mut self, at: u64) {
        for id in self.active.keys().copied().collect::<Vec<u64>>() {
            self.end_fault(at, id);
        }
        for node in self.control.nodes.down() {
            self.start_node(node);
        }
    }

    /// Panics if any fault is still in effect. Liveness is checked from here on, so a leftover
    /// fault could be blamed on the system under test or excuse its failure.
    fn assert_healed(&self) {
        let active = &self.active;
        let waiting = &self.triggers.waiting;
        assert!(
            active.is_empty(),
            "faults active in the quiet period: {active:?}"
        );
        assert!(
            waiting.is_empty(),
            "faults waiting in the quiet period: {waiting:?}"
        );
        let disturbed = self.control.nodes.first_unhealed();
        assert!(
            disturbed.is_none(),
            "node not healed in the quiet period: {disturbed:?}"
        );
    }
}
