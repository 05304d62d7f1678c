//! The scheduler of `load` and `check` commands, and the wait for healthy services that precedes final
//! checks.

use std::collections::{BTreeMap, BTreeSet};

use chaosrun_protocol::control::{Action as GuestAction, Role};
use chaosrun_protocol::setup::WATCH_PORTS;

use super::commands::OneShotCommand;
use super::{DriverEvent, TestDriver};
use crate::control::NodeControl;
use crate::control::queue::ScheduledEvent;
use chaosrun_checkers::property::CheckResult;
use chaosrun_language::plan::ModelRule;
use chaosrun_language::plan::fault::CanaryHarm;
use chaosrun_language::plan::model::ReadinessProbe;
use chaosrun_language::plan::suite::{HEALTH_LIMIT_NS, SuiteRole};
use chaosrun_outcome::outcome::Verdict;
use chaosrun_outcome::outcome::time::human_duration;

const MS: u64 = 1_000_000;
const POLL_NS: u64 = 100 * MS;
/// Loads go on for this long once all is healthy, so that connection pools drop their dead connections.
const HEALTHY_LOAD_NS: u64 = 2_000 * MS;
/// They get up to this long for a whole run without faults, which shows whether they work.
const FIRST_LOAD_NS: u64 = 20_000 * MS;
/// The time from the end of the loads to the first check, in which queues drain.
const SETTLE_NS: u64 = 3_000 * MS;
/// The time from the end of the last check to the end of the run, for output that is on its way.
const LAST_OUTPUT_NS: u64 = 50 * MS;

#[derive(Debug, Clone, Default)]
pub(super) struct SuiteState {
    has_started: bool,
    /// Whether faults wait for the nodes of the commands.
    is_booting: bool,
    /// Whether `eventually_` and `finally_` commands wait for healthy services.
    pub holds_last_step: bool,
    /// The loads that have ended by themselves, each with the time at which its last such run began. After a
    /// fault, only successes count.
    finished_loads: BTreeMap<usize, u64>,
    /// The loads whose current run has reported success.
    succeeded_loads: BTreeSet<usize>,
    healthy_ns: Option<u64>,
    loads_stopped_ns: Option<u64>,
    is_checking: bool,
    /// Whether checks do not wait for another run of the loads.
    is_hurried: bool,
    /// When the last check ended, or the remaining ones were given up, and why.
    done: Option<(u64, Option<String>)>,
}

impl TestDriver<'_> {
    /// Whether faults wait until the tests can begin.
    pub(crate) fn holds_faults(&self) -> bool {
        self.suite.is_booting || self.is_setting_up_test()
    }

    /// Reports that the nodes of the commands are being powered on.
    pub(crate) fn on_suite_start(&mut self) {
        self.suite.has_started = true;
        self.suite.is_booting = !self.plan.suite.is_empty();
    }

    /// Whether listeners stand in for the health checks that services lack.
    pub(super) fn watches_ports(&self) -> bool {
        self.plan.has_checks()
            || self.plan.has(ModelRule::ServicesWithoutProbes) && self.index.checks_services()
    }

    pub(crate) fn watch_ports(&mut self, node: usize, control: &mut NodeControl<'_>) {
        let plan = self.plan;
        let spec = &self.plan.nodes[node];
        // Such a node has reported its ports during start-up, and would seem to have lost them in a reboot.
        let was_watched =
            plan.has(ModelRule::ServicesWithoutProbes) && plan.possible_jobs(spec).next().is_some();
        let lacks_probe = self
            .index
            .has_probe(spec, |probe| *probe == ReadinessProbe::Started);
        if self.watches_ports()
            && control.nodes.accepts_requests(node)
            && (lacks_probe || was_watched)
        {
            control.run_built_in(node, WATCH_PORTS, Vec::new());
        }
    }

    pub(super) fn on_listening_for_suite(
        &mut self,
        now: u64,
        node: usize,
        control: &mut NodeControl<'_>,
    ) {
        if !self.suite.has_started {
            // A listener shows that a program is a server, so readiness need not wait for it to end.
            if self
                .plan
                .possible_jobs(&self.plan.nodes[node])
                .next()
                .is_some()
            {
                control.run_built_in(node, WATCH_PORTS, Vec::new());
            }
            return;
        }
        self.watch_ports(node, control);
        if self.suite.is_booting
            && self
                .index
                .suite_nodes()
                .all(|node| control.nodes.accepts_requests(node))
        {
            self.suite.is_booting = false;
            for index in self.index.loads() {
                control
                    .queue
                    .add(now, ScheduledEvent::Driver(DriverEvent::RunLoad(index)));
            }
        }
    }

    pub(super) fn run_load(&mut self, at: u64, index: usize, control: &mut NodeControl<'_>) {
        if self.suite.loads_stopped_ns.is_some() || self.suite.is_hurried {
            return;
        }
        if self.patience.is_resting(index, at) {
            let again = ScheduledEvent::Driver(DriverEvent::RunLoad(index));
            control.queue.add(at.saturating_add(POLL_NS), again);
        } else {
            self.run_suite_command(index, control);
        }
    }

    fn run_suite_command(&mut self, index: usize, control: &mut NodeControl<'_>) {
        let plan = self.plan;
        let command = &plan.suite[index];
        let Some(node) = plan.nodes.iter().position(|node| node.name == command.node) else {
            return;
        };
        let (role, timeout) = match command.role {
            SuiteRole::Load => ("load", None),
            SuiteRole::Check { timeout_ns } => ("check", Some(timeout_ns.to_string())),
        };
        let is_alike = |other: &&_| matches!(other, SuiteRole::Load) == timeout.is_none();
        let process = match plan.suite[..index]
            .iter()
            .map(|it| &it.role)
            .filter(is_alike)
            .count()
        {
            0 => role.to_owned(),
            earlier => format!("{role}-{}", earlier + 1),
        };
        let args = [role.to_owned(), index.to_string()]
            .into_iter()
            .chain(timeout);
        let action = GuestAction::Run {
            process: process.clone(),
            program: "/usr/bin/chaosrun-guest".to_owned(),
            args: args.chain([command.command.clone()]).collect(),
            like: plan.nodes[node]
                .workloads
                .first()
                .map(|idle| idle.guest.clone()),
        };
        self.track_command(node, &process, None, None).suite = Some(index);
        let request = control.send_to_init(node, action);
        self.assign_request_id(node, &process, request);
    }

    /// Handles the report of a command's exit code.
    pub fn on_suite_event(&mut self, details: &serde_json::Value) {
        let index = details["command"]
            .as_u64()
            .and_then(|index| usize::try_from(index).ok());
        if details["code"] == 0 {
            self.suite
                .succeeded_loads
                .extend(index.filter(|index| *index < self.plan.suite.len()));
        }
    }

    /// `finished_since` is when the command began, unless it was killed.
    pub(super) fn on_suite_command_end(
        &mut self,
        now: u64,
        index: usize,
        finished_since: Option<u64>,
        control: &mut NodeControl<'_>,
    ) {
        if self.plan.suite[index].role == SuiteRole::Load {
            // The first runs after a fault may fail on connections that it broke.
            let has_succeeded = self.suite.succeeded_loads.remove(&index);
            let counts = has_succeeded || control.last_fault.is_none();
            if counts && let Some(started_ns) = finished_since {
                self.suite.finished_loads.insert(index, started_ns);
            }
            let backs_off =
                !has_succeeded && finished_since.is_some() && self.plan.has(ModelRule::LoadBackoff);
            control.queue.add(
                self.patience.end_run(index, now, backs_off),
                ScheduledEvent::Driver(DriverEvent::RunLoad(index)),
            );
        } else {
            self.run_next_check(now, index + 1, control);
        }
    }

    fn run_next_check(&mut self, now: u64, first: usize, control: &mut NodeControl<'_>) {
        let suite = &self.plan.suite;
        match (first..suite.len()).find(|index| suite[*index].role != SuiteRole::Load) {
            Some(index) => self.run_suite_command(index, control),
            None => _ = self.suite.done.get_or_insert((now, None)),
        }
    }

    pub(super) fn give_up_checks(&mut self, now: u64, why: String) {
        self.suite.done.get_or_insert((now, Some(why)));
    }

    /// Ends the faults, and runs the checks without the loads that would show a recovery. No scenario can
    /// repeat that, so the results are only hints.
    pub fn hurry_to_checks(&mut self, now: u64, control: &mut NodeControl<'_>) {
        self.suite.is_hurried = true;
        if now + 1 < control.quiet_from_ns {
            control.move_quiet_period(now + 1);
        }
    }

    /// The `load` or `check` command that a node is running, as an index into the plan's.
    pub fn running_suite_command(&self, node: usize) -> Option<usize> {
        self.commands
            .iter()
            .filter(|it| it.node == node)
            .find_map(|it| it.suite)
    }

    /// Starts to wait for healthy services, at the start of the quiet period.
    pub(super) fn await_health(&mut self, at: u64, control: &mut NodeControl<'_>) {
        let plan = self.plan;
        self.suite.holds_last_step = self.plan.has(ModelRule::RecoveryChecks)
            && control.last_fault.is_some()
            && plan.guests.values().any(|guest| guest.tests.is_some())
            && plan
                .nodes
                .iter()
                .any(|node| self.index.has_probe(node, |_| true));
        if self.suite.holds_last_step || plan.has_checks() {
            control.queue.add(
                at.saturating_add(POLL_NS),
                ScheduledEvent::Driver(DriverEvent::PollHealth),
            );
        }
    }

    pub(super) fn poll_health(&mut self, at: u64, control: &mut NodeControl<'_>) {
        let waited_ns = at.saturating_sub(control.quiet_from_ns);
        // Test commands must finish within the quiet period, so they keep half of it.
        let quiet_ns = self
            .plan
            .run
            .duration_ns
            .saturating_sub(self.plan.faults.quiet_from_ns);
        if self.suite.holds_last_step
            && (self.health_problem.is_none() || waited_ns >= quiet_ns / 2)
        {
            self.suite.holds_last_step = false;
            self.try_last_step(control);
        }
        let awaits_checks = |this: &Self| {
            this.plan.has_checks() && !this.suite.is_checking && this.suite.done.is_none()
        };
        if awaits_checks(self) && at >= self.patience.backoff_ns {
            let waited_ns = waited_ns.min(at - self.patience.backoff_ns);
            self.approach_checks(at, waited_ns, control);
        }
        if self.suite.holds_last_step || awaits_checks(self) {
            control.queue.add(
                at.saturating_add(POLL_NS),
                ScheduledEvent::Driver(DriverEvent::PollHealth),
            );
        }
    }

    /// Stops the loads and then starts the checks, as long as all services stay healthy.
    fn approach_checks(&mut self, at: u64, waited_ns: u64, control: &mut NodeControl<'_>) {
        let booting = || {
            self.suite
                .is_booting
                .then(|| "the node of a command has not booted".to_owned())
        };
        // This canary is to show whether the checks notice that the services are gone.
        let is_outage =
            matches!(&self.plan.faults.canary, Some(canary) if canary.harm == CanaryHarm::Outage);
        let problem = if is_outage {
            None
        } else {
            self.health_problem.clone()
        };
        if let Some(problem) = problem.or_else(booting) {
            self.suite.healthy_ns = None;
            if waited_ns >= HEALTH_LIMIT_NS {
                self.give_up_checks(
                    at,
                    format!("{} after the faults, {problem}", human_duration(waited_ns)),
                );
            }
            return;
        }
        if self.suite.healthy_ns.is_none() && self.awaits_fresh_loads(control) {
            // Only a whole run from now on counts, so the rest of these would be wasted.
            self.kill_suite_commands(control);
        }
        let healthy_ns = *self.suite.healthy_ns.get_or_insert(at);
        let starts = self.suite.finished_loads.values();
        let tried = starts
            .filter(|started_ns| control.last_fault.is_none() || **started_ns >= healthy_ns)
            .count();
        let is_untried = tried < self.index.loads().len()
            && !self.suite.is_hurried
            && (control.last_fault.is_none() || self.plan.has(ModelRule::LoadsAfterRecovery));
        if at - healthy_ns
            < if is_untried {
                FIRST_LOAD_NS
            } else {
                HEALTHY_LOAD_NS
            }
        {
            return;
        }
        let stopped_ns = *self.suite.loads_stopped_ns.get_or_insert(at);
        if self.kill_suite_commands(control) == 0 && at - stopped_ns >= SETTLE_NS {
            self.suite.is_checking = true;
            self.run_next_check(at, 0, control);
        }
    }

    fn awaits_fresh_loads(&self, control: &NodeControl<'_>) -> bool {
        control.last_fault.is_some()
            && self.plan.has(ModelRule::LoadsAfterRecovery)
            && !self.suite.is_hurried
    }

    /// Returns how many were running.
    fn kill_suite_commands(&mut self, control: &mut NodeControl<'_>) -> usize {
        let running = self
            .commands
            .iter()
            .filter(|command| command.suite.is_some());
        let running =
            Vec::from_iter(running.map(|command| (command.node, command.process.clone())));
        for (node, process) in &running {
            let action = GuestAction::ProcessKill {
                process: Some(process.clone()),
                restart_after_ns: None,
            };
            control.send_to_init(*node, action);
        }
        running.len()
    }

    /// Whether a command is judging the stack. More of its tests may fail, so the first ends no run.
    pub fn is_running_final_tests(&self) -> bool {
        let is_test = |command: &OneShotCommand| match command.suite {
            Some(index) => self.plan.suite[index].role != SuiteRole::Load,
            None => matches!(command.role, Some(Role::Eventually | Role::Finally)),
        };
        self.index.is_stack && self.commands.iter().any(is_test)
    }

    /// The duration of a run that would last `duration_ns` without checks.
    pub(crate) fn with_time_for_checks(&self, duration_ns: u64, control: &NodeControl<'_>) -> u64 {
        let done_ns = match &self.suite.done {
            Some((done_ns, _)) if self.plan.has_checks() => done_ns,
            _ => {
                let begin_ns = duration_ns.max(self.patience.backoff_ns);
                return begin_ns.saturating_add(self.plan.check_time_ns());
            }
        };
        let least_ns = if control.is_short && !self.index.has_workloads() {
            0
        } else {
            duration_ns
        };
        done_ns.saturating_add(LAST_OUTPUT_NS).max(least_ns)
    }

    /// Says why checks have no result.
    pub fn explain_missing_checks(&self, results: &mut [CheckResult]) {
        let Some((_, Some(why))) = &self.suite.done else {
            return;
        };
        let is_check = |name: &str| {
            self.plan
                .suite
                .iter()
                .any(|it| it.name == name && it.role != SuiteRole::Load)
        };
        for result in results
            .iter_mut()
            .filter(|it| it.verdict == Verdict::Inconclusive && is_check(&it.name))
        {
            result.reason = format!("{}: {why}", result.reason);
        }
    }
}
