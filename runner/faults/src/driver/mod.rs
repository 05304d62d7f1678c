//! The test driver, which runs what loads and judges the system: workloads, `load` and `check` commands,
//! and test commands. It chooses no faults.

mod commands;
mod composer;
mod patience;
mod suite;

use chaosrun_checkers::property::CheckResult;
use chaosrun_language::plan::Plan;
use chaosrun_outcome::outcome::{PropertyKind, PropertyOrigin, Verdict};
use chaosrun_vmm::tape::{StreamState, Tape};

use crate::control::NodeControl;
use crate::control::queue::ScheduledEvent;
use crate::{FaultStreams, PlanIndex};
use commands::OneShotCommand;
use composer::TestComposer;
use patience::SuitePatience;
use suite::SuiteState;

/// An event that the test driver has scheduled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DriverEvent {
    /// Tries to start the test commands. First due when all nodes are ready.
    BeginTest,
    /// An opportunity to start the next test command.
    TestTick,
    /// Starts the workloads, when all nodes are ready.
    StartWorkloads,
    /// Starts the `load` command with this index.
    RunLoad(usize),
    /// Looks at the health of the services, for which final checks wait.
    PollHealth,
}

/// Starts a run's commands in the guests, and follows them to their end.
#[derive(Debug, Clone)]
pub struct TestDriver<'p> {
    plan: &'p Plan,
    index: PlanIndex<'p>,
    random: FaultStreams,
    composer: TestComposer,
    suite: SuiteState,
    pub(crate) patience: SuitePatience,
    commands: Vec<OneShotCommand>,
    /// Why the services are not healthy. It is known only in the quiet period.
    pub health_problem: Option<String>,
}

impl<'p> TestDriver<'p> {
    pub(crate) fn new(index: PlanIndex<'p>, tape: &Tape) -> Self {
        Self {
            plan: index.plan,
            index,
            random: FaultStreams::new(tape),
            composer: TestComposer::default(),
            suite: SuiteState::default(),
            patience: SuitePatience::default(),
            commands: Vec::new(),
            health_problem: None,
        }
    }

    /// The tape that it draws from.
    pub const fn tape(&self) -> &Tape {
        &self.random.tape
    }

    pub(crate) fn switch_tape(&mut self, tape: &Tape) {
        self.random.switch_to(tape);
    }

    /// The positions of the random streams that it has used.
    pub fn stream_states(&self) -> impl Iterator<Item = &StreamState> {
        self.random.states()
    }

    /// Schedules what starts when all nodes are ready.
    pub(crate) fn schedule(&mut self, control: &mut NodeControl<'_>) {
        if self.plan.guests.values().any(|guest| guest.tests.is_some()) {
            control
                .queue
                .add(0, ScheduledEvent::Driver(DriverEvent::BeginTest));
        }
        if !self.plan.suite.is_empty() || self.watches_ports() {
            control.queue.add(0, ScheduledEvent::StartSuite);
        }
        if self.index.has_workloads() {
            control
                .queue
                .add(0, ScheduledEvent::Driver(DriverEvent::StartWorkloads));
        }
    }

    pub(crate) fn handle(&mut self, at: u64, event: DriverEvent, control: &mut NodeControl<'_>) {
        match event {
            DriverEvent::BeginTest => self.begin_test(at, control),
            DriverEvent::TestTick => self.test_tick(at, control),
            DriverEvent::StartWorkloads => control.signal_workloads("start"),
            DriverEvent::RunLoad(index) => self.run_load(at, index, control),
            DriverEvent::PollHealth => self.poll_health(at, control),
        }
    }

    pub(crate) fn on_init_listening(
        &mut self,
        now: u64,
        node: usize,
        control: &mut NodeControl<'_>,
    ) {
        self.on_listening_for_suite(now, node, control);
        self.retry_test(now, control);
        self.try_last_step(control);
    }

    pub(crate) fn on_quiet_period(&mut self, at: u64, control: &mut NodeControl<'_>) {
        control.signal_workloads("quiet");
        self.await_health(at, control);
        self.end_test(control);
    }
}

/// The result of a built-in property about whether the run checked everything that it should have.
pub fn completeness_result(name: &str, verdict: Verdict, reason: &str) -> CheckResult {
    let mut result = CheckResult::new(name, PropertyKind::Always, verdict, reason);
    result.origin = PropertyOrigin::BuiltIn;
    result
}
