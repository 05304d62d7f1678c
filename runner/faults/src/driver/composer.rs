//! The scheduler of test commands, the workload programs that guests provide. It follows the rules
//! of Antithesis's Test Composer.
//!
//! Each node lists its commands, and the scheduler chooses which one runs when and where. It
//! schedules for the whole cluster, so a driver that must run alone is alone on all nodes.

mod audit;

use std::collections::{BTreeMap, BTreeSet};

use chaosrun_protocol::control::{Action as GuestAction, Role, TestListing};
use chaosrun_vmm::tape::sdk_stream;

use super::{DriverEvent, TestDriver};
use crate::FaultAction;
use crate::control::NodeControl;
use crate::control::queue::ScheduledEvent;
use audit::TestAudit;
use chaosrun_language::plan::ModelRule;

const MAX_CONCURRENT_DRIVERS: u64 = 4;
/// The longest pause between the starts of two commands, in units of [`PAUSE_UNIT_NS`].
const MAX_PAUSE_UNITS: u64 = 20;
const PAUSE_UNIT_NS: u64 = 10_000_000;
/// The owner of the scheduler's stream. It is an SDK stream, so its decisions belong to the same
/// topic as the guests' random inputs.
const STREAM_OWNER: &str = "tests";
/// The limit on the commands of one test. The guest supplies the list, so it must be bounded.
const MAX_COMMANDS: usize = 10_000;

/// A test command on a particular node.
#[derive(Debug, Clone, PartialEq, Eq)]
struct TestStep {
    node: usize,
    role: Role,
    path: String,
    /// The workload whose user, environment and working directory the command inherits.
    workload: String,
}

impl TestStep {
    /// The command's name in reports.
    fn name(&self) -> &str {
        file_name(&self.path)
    }
}

/// The phase of the test.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
enum TestStage {
    /// Some nodes are not ready yet.
    #[default]
    NotStarted,
    /// Some guests have not listed their commands yet.
    Listing,
    /// The `first_` command is running.
    First,
    /// Drivers and `anytime_` commands are running.
    Drivers,
    /// This final command waits until it may run. No other command starts.
    Last(TestStep),
    /// The final command has started, or must not run.
    Done,
}

/// The state of the test command scheduler.
#[derive(Debug, Clone, Default)]
pub(super) struct TestComposer {
    /// The commands that guests have listed, by node and workload.
    listings: BTreeMap<(usize, String), TestListing>,
    audit: TestAudit,
    stage: TestStage,
    /// The name of the test chosen for this run.
    test: String,
    /// `Some` if this run has a singleton driver; the inner value is taken when it starts. `None`
    /// if any number of drivers may run.
    singleton: Option<Option<TestStep>>,
    /// The driver that starts next, and how many drivers may run at once with it, itself included.
    next: Option<(TestStep, u64)>,
}

impl TestComposer {
    fn steps(&self, roles: &[Role]) -> Vec<TestStep> {
        let mut steps = Vec::new();
        for ((node, like), listing) in &self.listings {
            let offer = &listing.commands;
            let own = |name: &&String| name.is_empty() || **name == self.test;
            for path in offer
                .tests
                .keys()
                .filter(own)
                .flat_map(|name| &offer.tests[name])
            {
                let role = Role::of(file_name(path)).filter(|role| roles.contains(role));
                steps.extend(role.map(|role| TestStep {
                    node: *node,
                    role,
                    path: path.clone(),
                    workload: like.clone(),
                }));
            }
        }
        steps
    }
}

impl TestDriver<'_> {
    /// Reports that a guest has listed its test directory.
    pub fn on_test_listing(
        &mut self,
        now: u64,
        node: usize,
        mut listing: TestListing,
        control: &mut NodeControl<'_>,
    ) {
        for paths in listing.commands.tests.values_mut() {
            paths.truncate(MAX_COMMANDS);
        }
        let like = listing.commands.like.clone();
        if !self.plan.has(ModelRule::ProtectedTestCommands) {
            self.composer
                .listings
                .retain(|(other, _), _| *other != node);
        } else if !self
            .index
            .guests_with_tests()
            .any(|(on, guest)| on == node && lists_for_guest(&like, guest))
        {
            return;
        }
        self.composer.listings.insert((node, like), listing);
        self.retry_test(now, control);
    }

    /// The guests that have test commands but have not listed them yet.
    fn unlisted_guests(&self) -> impl Iterator<Item = (usize, &str)> {
        self.index.guests_with_tests().filter(|(node, guest)| {
            let mut listed = self.composer.listings.keys();
            !listed.any(|(on, like)| on == node && lists_for_guest(like, guest))
        })
    }

    /// Whether faults have to wait, because `first_` runs or may be about to.
    pub(super) fn is_setting_up_test(&self) -> bool {
        matches!(self.composer.stage, TestStage::Listing | TestStage::First)
            && self.plan.has(ModelRule::ProtectedTestCommands)
    }

    /// Retries starting a test that is waiting for its nodes.
    pub(super) fn retry_test(&mut self, now: u64, control: &mut NodeControl<'_>) {
        if self.composer.stage == TestStage::Listing {
            control
                .queue
                .add(now, ScheduledEvent::Driver(DriverEvent::BeginTest));
        }
    }

    /// Starts the test once all nodes are ready, or keeps waiting for guests to list their
    /// commands.
    pub(super) fn begin_test(&mut self, at: u64, control: &mut NodeControl<'_>) {
        if !matches!(
            self.composer.stage,
            TestStage::NotStarted | TestStage::Listing
        ) {
            return;
        }
        let can_begin = self.unlisted_guests().next().is_none()
            && self
                .index
                .guests_with_tests()
                .all(|(node, _)| control.nodes.accepts_requests(node));
        if !can_begin && self.plan.has(ModelRule::ProtectedTestCommands) {
            self.composer.stage = TestStage::Listing;
            return;
        }
        let offers = self.composer.listings.values();
        let tests: BTreeSet<String> = offers
            .flat_map(|offer| offer.commands.tests.keys().cloned())
            .collect();
        let tests: Vec<String> = tests.into_iter().filter(|name| !name.is_empty()).collect();
        if !tests.is_empty() {
            let drawn = self.draw_for_test(tests.len() as u64);
            self.composer.test.clone_from(&tests[drawn as usize]);
        }
        self.composer.stage = TestStage::First;
        match self.draw_step(&[Role::First], control) {
            Some(step) => self.run_step(&step, control),
            None => self.begin_drivers(at, control),
        }
    }

    fn begin_drivers(&mut self, at: u64, control: &mut NodeControl<'_>) {
        if self.is_setting_up_test() {
            control.queue.add(at, ScheduledEvent::Retry);
        }
        self.composer.stage = TestStage::Drivers;
        let mut singletons = self.composer.steps(&[Role::Singleton]);
        let others = !self
            .composer
            .steps(&[Role::Parallel, Role::Serial])
            .is_empty();
        if !singletons.is_empty() {
            let drawn = self.draw_for_test(singletons.len() as u64 + u64::from(others)) as usize;
            self.composer.singleton =
                (drawn < singletons.len()).then(|| Some(singletons.swap_remove(drawn)));
        }
        control
            .queue
            .add(at, ScheduledEvent::Driver(DriverEvent::TestTick));
    }

    /// Starts a command if one may start, and schedules the next tick.
    pub(super) fn test_tick(&mut self, at: u64, control: &mut NodeControl<'_>) {
        if self.composer.stage != TestStage::Drivers {
            return;
        }
        self.next_step(control);
        let pause = 1 + self.draw_for_test(MAX_PAUSE_UNITS);
        control.queue.add(
            at.saturating_add(pause * PAUSE_UNIT_NS),
            ScheduledEvent::Driver(DriverEvent::TestTick),
        );
    }

    /// Handles the end of a test command, including its loss with its node.
    pub(super) fn step_ended(&mut self, at: u64, control: &mut NodeControl<'_>) {
        match self.composer.stage {
            TestStage::First => self.begin_drivers(at, control),
            TestStage::Drivers if self.composer.next.is_some() => self.next_step(control),
            _ => self.try_last_step(control),
        }
    }

    /// Chooses the final command when the quiet period begins. If the test has none, the drivers
    /// continue.
    pub(super) fn end_test(&mut self, control: &mut NodeControl<'_>) {
        if self.is_setting_up_test() {
            self.composer.audit.setup_overran = true;
            return;
        }
        let mut last = self.composer.steps(&[Role::Eventually, Role::Finally]);
        if last.is_empty() {
            return;
        }
        last.retain(|step| self.may_end_test(step));
        if last.is_empty() {
            self.composer.stage = TestStage::Done;
            return;
        }
        let drawn = self.draw_for_test(last.len() as u64);
        let last = last[drawn as usize].clone();
        if last.role == Role::Eventually {
            let running = self
                .commands
                .iter()
                .filter(|command| command.role.is_some());
            let running: BTreeSet<(usize, String)> = running
                .map(|command| (command.node, command.process.clone()))
                .collect();
            for (node, process) in running {
                let process = Some(process);
                let restart_after_ns = None;
                control.send_to_init(
                    node,
                    GuestAction::ProcessKill {
                        process,
                        restart_after_ns,
                    },
                );
            }
        }
        self.composer.stage = TestStage::Last(last);
        self.try_last_step(control);
    }

    /// `finally_` may assume that every driver has done all of its work.
    fn may_end_test(&self, step: &TestStep) -> bool {
        step.role != Role::Finally
            || self.composer.audit.killed_driver.is_none()
            || !self.plan.has(ModelRule::ProtectedTestCommands)
    }

    /// Starts the final command once no other command is running and its node accepts requests.
    pub(super) fn try_last_step(&mut self, control: &mut NodeControl<'_>) {
        let TestStage::Last(step) = &self.composer.stage else {
            return;
        };
        if !self.may_end_test(step) {
            return self.end_test(control);
        }
        let runs = self.commands.iter().any(|command| command.role.is_some());
        if runs || !control.nodes.accepts_requests(step.node) || self.suite.holds_last_step {
            return;
        }
        let step = step.clone();
        // Declare the assertion now, so that the run cannot pass unless the command finishes.
        if self.index.has_quiet_period() {
            control.actions.push(FaultAction::Assert {
                node: step.node,
                message: success_message(&step),
                ended: None,
            });
        }
        self.composer.audit.last = Some(step.clone());
        self.run_step(&step, control);
        self.composer.stage = TestStage::Done;
    }

    /// Starts the next command, if the scheduling rules allow one now.
    fn next_step(&mut self, control: &mut NodeControl<'_>) {
        let running = self.commands.iter().filter_map(|command| command.role);
        let running: Vec<Role> = running.collect();
        let drivers = running
            .iter()
            .filter(|role| **role != Role::Anytime)
            .count() as u64;
        let anytime_running = running.len() as u64 > drivers;
        if !anytime_running
            && let Some(step) = self.draw_step(&[Role::Anytime], control)
            && self.draw_for_test(MAX_CONCURRENT_DRIVERS) == 0
        {
            return self.run_step(&step, control);
        }
        if let Some(only) = &mut self.composer.singleton {
            if let Some(step) = only.take_if(|step| control.nodes.accepts_requests(step.node)) {
                self.run_step(&step, control);
            }
            return;
        }
        let next = self.composer.next.take();
        let next = next.filter(|(step, _)| control.nodes.accepts_requests(step.node));
        let Some((step, concurrency)) = next.or_else(|| self.next_driver(control)) else {
            return;
        };
        match drivers >= concurrency || running.contains(&Role::Serial) {
            true => self.composer.next = Some((step, concurrency)),
            false => self.run_step(&step, control),
        }
    }

    /// Draws a driver and its concurrency limit.
    fn next_driver(&mut self, control: &mut NodeControl<'_>) -> Option<(TestStep, u64)> {
        let step = self.draw_step(&[Role::Parallel, Role::Serial], control)?;
        let concurrency = match step.role {
            Role::Parallel => 1 + self.draw_for_test(MAX_CONCURRENT_DRIVERS),
            _ => 1,
        };
        Some((step, concurrency))
    }

    /// Draws a command with one of `roles` from the nodes that accept requests.
    fn draw_step(&mut self, roles: &[Role], control: &mut NodeControl<'_>) -> Option<TestStep> {
        let mut steps = self.composer.steps(roles);
        steps.retain(|step| control.nodes.accepts_requests(step.node));
        match steps.len() {
            0 => None,
            1 => steps.pop(),
            count => Some(steps.swap_remove(self.draw_for_test(count as u64) as usize)),
        }
    }

    fn run_step(&mut self, step: &TestStep, control: &mut NodeControl<'_>) {
        self.composer.count_start(step);
        let action = GuestAction::Run {
            process: step.name().to_owned(),
            program: step.path.clone(),
            args: Vec::new(),
            like: Some(step.workload.clone()),
        };
        self.track_command(
            step.node,
            step.name(),
            Some(success_message(step)),
            Some(step.role),
        );
        let command = control.send_to_init(step.node, action);
        self.assign_request_id(step.node, step.name(), command);
    }

    fn draw_for_test(&mut self, end: u64) -> u64 {
        self.random
            .other_stream(sdk_stream(STREAM_OWNER))
            .below(end)
    }
}

/// Whether `workload` is the one that lists the test commands of `guest`.
fn lists_for_guest(workload: &str, guest: &str) -> bool {
    matches!(workload.strip_prefix(guest), Some("" | "-tests"))
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or_default()
}

fn success_message(step: &TestStep) -> String {
    format!("{} ends with code 0", step.name())
}
