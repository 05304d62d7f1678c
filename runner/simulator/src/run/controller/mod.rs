//! The controller of a run. It feeds the events of the simulated cluster (the *world*) to the
//! checkers, monitors, logs and fault injector, and returns their commands for the world.
//!
//! The controller never accesses the world directly. It is a deterministic function of the events
//! that it receives, so a clone that receives the same events reaches the same state. A snapshot of
//! a run is therefore a world snapshot plus a clone of the controller.

mod early_end;
mod finish;
mod observe;
pub(crate) mod overtime;
mod start_crash;

use chaosrun_vmm::machine::StateHash;
use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::trace::CallEvent;
use chaosrun_vmm::world::{OperationCommand, WorldCommand, WorldCounters, WorldEvent};

use self::early_end::EarlyEnd;
use self::overtime::Overtime;
use self::start_crash::StartCrashStage;
use super::activity::ActivityClock;
use super::costs::NodeWork;
use super::failure::ObservedFailure;
use super::logs::console::ConsoleReader;
use super::logs::excerpt::LogExcerpt;
use super::logs::fault_log::FaultLog;
use super::logs::recorder::{EventRecorder, fault_event};
use super::monitor::evidence::LostEvidence;
use super::monitor::failover::FailoverMonitor;
use super::monitor::health::HealthMonitor;
use super::monitor::lifecycle::LifecycleTracker;
use super::monitor::operations::OperationMonitor;
use super::monitor::rate_limit::TokenBucket;
use super::monitor::readiness::ReadinessMonitor;
use super::monitor::start_order::StartOrder;
use super::monitor::startup::StartupMonitor;
use super::monitor::traffic::TrafficMonitor;
use super::observed::{LogPatterns, ObservedState};
use super::outcome::{FailedToStart, RunEndReason};
use super::peaks::PeakTracker;
use super::simulation::NodeOutput;
use super::snapshot::CachedStage;
use crate::outcome::RunEvent;
use crate::plan::Plan;
use crate::plan::model::NodeSpec;
use crate::property::observation::{
    AssertionHit, AssertionKind, AssertionSite, NodeChange, ObservationKind, RunPhase,
};
use crate::property::{CheckResult, Checkers, MAJORITY_EVENT};
use chaosrun_faults::{
    CommandResult, FaultAction, FaultExecutor, FaultLedger, FaultTransition, class_for_checkers,
};
use chaosrun_policies::{
    CallWatch, FaultInjector, GuestOutput, RecordedFaults, released::TimelineSurvey,
};

const INIT_PID: u32 = 1;

/// All host-side state of a run. Times are nanoseconds of virtual time since power-on.
#[derive(Clone)]
pub(super) struct RunController<'a> {
    pub plan: &'a Plan,
    injector: FaultInjector<'a>,
    checkers: Checkers,
    readiness: ReadinessMonitor,
    startup: StartupMonitor,
    health: Option<HealthMonitor>,
    start_order: StartOrder<'a>,
    recorder: EventRecorder,
    faults: FaultLog,
    /// The limit on each node's SDK messages.
    rate_limits: Vec<TokenBucket>,
    console_readers: Vec<ConsoleReader>,
    consoles: Vec<LogExcerpt<u8>>,
    /// The console lines that the run's observer has not had yet, each with its node.
    new_lines: Vec<(usize, String)>,
    lost: LostEvidence,
    operations: OperationMonitor,
    traffic: TrafficMonitor,
    failover: FailoverMonitor,
    lifecycles: Vec<LifecycleTracker>,
    /// The sequence number of the last observation or event.
    seq: u64,
    /// The current time.
    now_ns: u64,
    /// The time of the last observation.
    last_emit_ns: u64,
    /// Whether the quiet period has begun.
    quiet: bool,
    /// When all nodes became ready.
    ready_ns: Option<u64>,
    unimplemented: Option<String>,
    /// Whether a property has definitely failed.
    failed: bool,
    /// Whether only a fatal failure ends the run, whatever the plan says.
    pub survives_failures: bool,
    early_end: EarlyEnd,
    overtime: Overtime,
    start_crash: StartCrashStage,
    /// The state that the guests have published, which guides a search.
    observed_state: ObservedState,
    /// The peaks of its values, while a branch runs.
    pub peaks: Option<PeakTracker>,
    activity_clock: ActivityClock,
    log_patterns: LogPatterns,
    /// Whether console output and guest events are stored for the report.
    keeps_logs: bool,
}

/// The data that the world contributes to the outcome of a finished run.
#[derive(Debug, Default)]
pub(super) struct WorldSummary {
    /// The instructions that all nodes executed.
    pub instructions: u64,
    /// The chain of state hashes.
    pub chain: Vec<StateHash>,
    /// Host behavior that an engine could not hide from a guest, with the node's index.
    pub caveats: Vec<(usize, String)>,
    /// The networks whose packet capture reached its size limit.
    pub captures_cut: Vec<String>,
    /// Errors on the host that did not stop the run.
    pub host_errors: Vec<String>,
    /// Statistics of the nodes, networks and disks.
    pub counters: WorldCounters,
}

impl<'a> RunController<'a> {
    /// Creates the controller for a run that has not started.
    pub fn new(plan: &'a Plan, tape: &Tape, recorded: Option<RecordedFaults<'a>>) -> Self {
        let nodes = plan.nodes.len();
        let consoles = plan.nodes.iter().map(|node| ConsoleReader::new(&node.name));
        Self {
            plan,
            injector: FaultInjector::new(plan, tape, recorded),
            checkers: Checkers::new(plan),
            readiness: ReadinessMonitor::new(plan),
            startup: StartupMonitor::new(plan),
            health: HealthMonitor::new(plan),
            start_order: StartOrder::default(),
            recorder: EventRecorder::new(nodes),
            faults: FaultLog::default(),
            rate_limits: vec![TokenBucket::default(); nodes],
            console_readers: consoles.collect(),
            consoles: empty_consoles(plan),
            new_lines: Vec::new(),
            lost: LostEvidence::new(plan),
            operations: OperationMonitor::default(),
            traffic: TrafficMonitor::new(plan),
            failover: FailoverMonitor::new(plan),
            lifecycles: vec![LifecycleTracker::default(); nodes],
            seq: 0,
            now_ns: 0,
            last_emit_ns: 0,
            quiet: false,
            ready_ns: None,
            unimplemented: None,
            failed: false,
            survives_failures: false,
            early_end: EarlyEnd::default(),
            overtime: Overtime::default(),
            start_crash: StartCrashStage::default(),
            observed_state: ObservedState::default(),
            log_patterns: LogPatterns::from_plan(plan),
            keeps_logs: true,
            peaks: None,
            activity_clock: ActivityClock::default(),
        }
    }

    /// Stops storing console output and guest events, which makes clones cheap. Verdicts and faults
    /// are not affected.
    pub fn disable_logs(&mut self) {
        self.keeps_logs = false;
        *self.injector.executor.kept_log() = None;
        self.recorder = EventRecorder::new(self.plan.nodes.len());
        self.consoles = empty_consoles(self.plan);
    }

    /// Clones the controller with its logs disabled, without copying the existing logs.
    pub fn clone_without_logs(&mut self) -> Self {
        let nodes = self.plan.nodes.len();
        let record = std::mem::replace(&mut self.recorder, EventRecorder::new(nodes));
        let consoles = std::mem::replace(&mut self.consoles, empty_consoles(self.plan));
        let requests = self.injector.executor.kept_log().take();
        let mut copy = self.clone();
        *self.injector.executor.kept_log() = requests;
        copy.keeps_logs = false;
        self.recorder = record;
        self.consoles = consoles;
        copy
    }

    /// Draws all decisions from `tape` from now on.
    pub fn switch_tape(&mut self, tape: &Tape) {
        self.injector.switch_tape(self.since_ready(), tape);
    }

    /// Lets the policies choose the faults from now on, if those have come from a recording.
    pub fn leave_recording(&mut self) {
        self.injector.hand_over(self.since_ready());
    }

    /// Whether a property has definitely failed, in a way that ends a branch.
    pub fn has_failed(&self) -> bool {
        self.failed
            && (!self.survives_failures || self.checkers.has_failed_fatally())
            && !self.executor().driver.is_running_final_tests()
    }

    pub fn describe_failure(&self, violation: &CheckResult) -> ObservedFailure {
        let strength = (!self.plan.faults.exhaustive.is_empty()).then_some(self.faults.strength);
        ObservedFailure {
            strength,
            ..self.faults.failure(violation)
        }
    }

    /// The state that the guests have published.
    pub fn observed_state(&self) -> &ObservedState {
        &self.observed_state
    }

    /// The run's fault injector.
    pub fn injector(&self) -> &FaultInjector<'a> {
        &self.injector
    }

    /// The state of the faults and the tests.
    pub fn executor(&self) -> &FaultExecutor<'a> {
        &self.injector.executor
    }

    /// What the policies could do in a branch from here.
    pub fn survey(&mut self) -> Option<TimelineSurvey<'_, 'a>> {
        self.injector.survey(self.since_ready())
    }

    /// The count of triggers and faults, which the run loop completes with the world's counters.
    pub fn ledger(&mut self) -> &mut FaultLedger {
        &mut self.injector.executor.control.ledger
    }

    /// Starts the account of a branch.
    pub fn restart_account(&mut self) {
        self.injector.executor.control.ledger.restart();
        self.operations.restart();
        self.traffic.longest_outage_ns = 0;
    }

    pub fn work_of(&self, node: usize) -> NodeWork {
        match self.executor().driver.running_suite_command(node) {
            Some(index) => NodeWork::Command(index),
            None if self.ready_ns.is_none() => NodeWork::FirstStart,
            None if self.executor().nodes().is_serving(node) => NodeWork::Running,
            None => NodeWork::Restart,
        }
    }

    pub fn fault_events(&self) -> Vec<RunEvent> {
        self.recorder.fault_events()
    }

    /// See [`chaosrun_faults::TestDriver::hurry_to_checks`].
    pub fn hurry_to_checks(&mut self) {
        let now = self.since_ready();
        self.injector
            .input(|it, _| it.driver.hurry_to_checks(now, &mut it.control));
    }

    /// The number of faults injected so far.
    pub fn fault_count(&self) -> u64 {
        self.recorder.faults.values().sum()
    }

    /// When all nodes became ready, if they have.
    pub fn ready_ns(&self) -> Option<u64> {
        self.ready_ns
    }

    /// The end of the run or, until all nodes are ready, the deadline for that.
    pub fn end_ns(&self) -> u64 {
        match self.ready_ns {
            Some(ready) => {
                let latest = ready.saturating_add(self.executor().duration_ns());
                let latest = latest.saturating_add(self.overtime.added_ns);
                self.early_end.decided_ns.unwrap_or(latest)
            }
            None => self.readiness.timeout_ns(),
        }
    }

    /// The time since all nodes became ready, or zero before that.
    pub fn since_ready(&self) -> u64 {
        let ready = self.ready_ns;
        ready.map_or(0, |ready| self.now_ns.saturating_sub(ready))
    }

    /// The next time after now at which the controller must act.
    pub fn next_deadline(&self) -> Option<u64> {
        let readiness = if self.ready_ns.is_none() {
            self.readiness.deadline()
        } else {
            None
        };
        let deadlines = [
            Some(self.end_ns()),
            self.next_fault_ns(),
            readiness,
            self.readiness.held_node().map(|(_, latest_ns)| latest_ns),
            self.early_end.next_check_ns,
            self.start_crash.due_ns(),
        ];
        let reboots = self
            .lifecycles
            .iter()
            .filter_map(LifecycleTracker::reboot_at);
        let idle_flushes = self
            .console_readers
            .iter()
            .filter_map(ConsoleReader::idle_deadline);
        let deadlines = deadlines
            .into_iter()
            .flatten()
            .chain(
                self.start_order
                    .start_times(self.plan)
                    .map(|(_, time)| time),
            )
            .chain(reboots)
            .chain(idle_flushes);
        deadlines.filter(|time| *time > self.now_ns).min()
    }

    /// The time of the injector's next event, once the cluster is ready.
    pub fn next_fault_ns(&self) -> Option<u64> {
        Some(
            self.ready_ns?
                .saturating_add(self.executor().next_deadline()?),
        )
    }

    /// Advances to `now` and processes the world's `events` since the last call, which must be sorted by
    /// time. `calls` are those at which traps have stopped nodes, and those that the policies watch.
    pub fn advance(&mut self, now: u64, calls: Vec<CallEvent>, events: Vec<WorldEvent>) {
        // Checkers, readiness and triggers depend on the order of events. Out-of-order events would
        // give a wrong verdict.
        let before = self.now_ns;
        assert!(before <= now, "time went back from {before} to {now}");
        let mut times = events.iter().map(|event| event.time.as_nanos());
        assert!(
            times.clone().is_sorted() && times.all(|time| (before..=now).contains(&time)),
            "events are unsorted or outside the window {before}..={now}: {events:?}"
        );
        self.now_ns = now;
        self.injector.end_window(now);
        calls.into_iter().for_each(|call| self.on_call(call));
        // Process the events before the idle flush and the checkers' clock, which both use `now`.
        for event in events {
            self.on_world_event(event);
        }
        self.flush_idle_lines();
        let failed = self.checkers.advance(now);
        self.note_failure(failed);
        self.check_early_end();
        self.grant_overtime();
    }

    /// Updates the nodes' readiness. Returns `true` once, when all nodes have become ready.
    pub fn check_ready(&mut self) -> bool {
        for node in self.readiness.on_time(self.now_ns) {
            self.emit_node_change(self.now_ns, node, NodeChange::Ready);
        }
        let all = self.ready_ns.is_none()
            && self.start_crash.due_ns().is_none()
            && self.readiness.is_ready();
        if all {
            tracing::debug!(at_ns = self.now_ns, "all nodes are ready");
            self.ready_ns = Some(self.now_ns);
            self.injector.input(|it, _| it.control.sync_containers());
            let kind = ObservationKind::Phase(RunPhase::Ready);
            self.emit(self.now_ns, None, None, kind);
        }
        all
    }

    /// The stage that the start-up reaches with the next call of [`Self::check_ready`], if any.
    pub fn reached_stage(&self) -> Option<CachedStage> {
        let mut readiness = self.readiness.clone();
        readiness.on_time(self.now_ns);
        if self.ready_ns.is_none() && self.start_crash.due_ns().is_none() && readiness.is_ready() {
            return Some(CachedStage::Cluster);
        }
        readiness.released_node.map(|_| CachedStage::Servers)
    }

    /// Takes the console lines since the last call. Returns `None` if an observer would learn nothing.
    pub fn take_node_output(&mut self) -> Option<NodeOutput> {
        let is_starting = self.ready_ns.is_none();
        (self.keeps_logs && (is_starting || !self.new_lines.is_empty())).then(|| {
            let mut unready = self.readiness.unready_nodes();
            unready.retain(|node| is_starting && self.lifecycles[*node].boots > 0);
            let lines = std::mem::take(&mut self.new_lines);
            NodeOutput { lines, unready }
        })
    }

    /// Advances the fault injector, and returns the commands that the world must execute now, in
    /// order.
    pub fn due_commands(&mut self) -> Vec<WorldCommand> {
        let crash = self.due_start_crash();
        let mut commands = self.apply_actions(crash);
        commands.extend(self.due_reboots());
        let released = self.readiness.released_node.take();
        commands.extend(released.map(|node| WorldCommand::Start { node }));
        for node in self.start_order.take_due(self.plan, self.now_ns) {
            self.injector.input(|it, _| it.control.start_programs(node));
        }
        if self.quiet
            && let Some(health) = &self.health
        {
            self.injector.executor.driver.health_problem = health.problem(self.now_ns);
        }
        let actions = match self.ready_ns {
            Some(_) => self.injector.advance(self.since_ready()),
            None => self.injector.executor.control.take_startup_actions(),
        };
        commands.extend(self.apply_actions(actions));
        self.follow_majority();
        commands
    }

    /// Tells the checkers and the monitor which servers are healthy, if that may have changed.
    fn follow_majority(&mut self) {
        let now = self.since_ready();
        if self.ready_ns.is_none() || !self.injector.executor.take_change_of_health(now) {
            return;
        }
        let majority = self.executor().healthy_majority();
        self.traffic.set_majority(self.now_ns, majority.is_some());
        self.failover
            .set_majority(self.plan, self.now_ns, majority.as_deref());
        if self
            .plan
            .workloads()
            .any(|workload| workload.checks_availability)
        {
            let name = MAJORITY_EVENT.to_owned();
            let details = serde_json::json!(majority);
            self.emit(
                self.now_ns,
                None,
                None,
                ObservationKind::Event { name, details },
            );
        }
    }

    /// Takes the commands that the world must execute before those of [`Self::due_commands`].
    pub fn take_operations(&mut self) -> Vec<OperationCommand> {
        let mut operations = self.injector.take_operations();
        operations.extend(self.start_crash_operation());
        operations
    }

    /// The calls that [`Self::advance`] needs. Those of start-up are left out, because a cached start may
    /// come from a run that did not watch them.
    pub fn watches(&self) -> CallWatch {
        match self.ready_ns {
            Some(_) => self.injector.watches(),
            None => CallWatch::Nothing,
        }
    }

    fn on_call(&mut self, call: CallEvent) {
        if call.traps.is_empty() {
            self.tell_policies(self.now_ns, call.node, GuestOutput::Call(&call));
        } else if !self.start_crash.on_trap(&call) {
            let at = call
                .time
                .as_nanos()
                .saturating_sub(self.ready_ns.unwrap_or(0));
            self.injector.input(|it, _| it.on_trap(at, call));
        }
    }

    fn tell_policies(&mut self, time: u64, node: usize, output: GuestOutput<'_>) {
        let since_ready = self.ready_ns.map(|ready| time.saturating_sub(ready));
        self.injector.observe(since_ready, node, output);
    }

    /// Why the run must end now, if it must.
    pub fn end_reason(&self) -> Option<RunEndReason> {
        if let Some(what) = &self.unimplemented {
            return Some(RunEndReason::Unimplemented(what.clone()));
        }
        if self.plan.run.stop_on_failure && self.has_failed() {
            return Some(RunEndReason::Failed);
        }
        if let Some(end) = self.never_ready() {
            return Some(end);
        }
        (self.now_ns >= self.end_ns()).then(|| match self.ready_ns {
            Some(_) => RunEndReason::Complete,
            None if self.readiness.unready_nodes().is_empty() => {
                let why = "all nodes are up, but no program has called `setup_complete`; call it, run \
                           `chaosrun-guest ready` in a service, or set `ready on=\"all-nodes\"`";
                RunEndReason::NeverReady(vec![FailedToStart {
                    node: 0,
                    at_ns: self.now_ns,
                    why: why.to_owned(),
                }])
            }
            None => RunEndReason::NotReady(self.readiness.unready_nodes()),
        })
    }

    /// Ends the run early if some node can no longer become ready.
    fn never_ready(&self) -> Option<RunEndReason> {
        if self.ready_ns.is_some() {
            return None;
        }
        let lost = self.startup.failed_nodes(&self.readiness.unready_nodes());
        (!lost.is_empty()).then_some(RunEndReason::NeverReady(lost))
    }

    /// The commands that reboot nodes after a guest reset.
    fn due_reboots(&mut self) -> Vec<WorldCommand> {
        let since = self.since_ready();
        let mut commands = Vec::new();
        for node in 0..self.lifecycles.len() {
            // A fault may already have restarted the node.
            if self.lifecycles[node].take_due_reboot(self.now_ns)
                && self.injector.input(|it, _| it.on_node_reboot(since, node))
            {
                commands.push(WorldCommand::Start { node });
            }
        }
        commands
    }

    /// Logs the fault injector's actions and passes them to the checkers. Returns the commands for
    /// the world.
    fn apply_actions(&mut self, actions: Vec<FaultAction>) -> Vec<WorldCommand> {
        let now = self.now_ns;
        let mut commands = Vec::new();
        for action in actions {
            match action {
                FaultAction::World(command) => {
                    if let Some((node, change)) = node_change(&command) {
                        if change == NodeChange::Crashed {
                            self.lifecycles[node].crashes += 1;
                        }
                        self.emit_node_change(now, node, change);
                    }
                    commands.push(command);
                }
                FaultAction::Assert {
                    node,
                    message,
                    ended,
                } => {
                    let site = AssertionSite {
                        message,
                        kind: AssertionKind::Always,
                        location: None,
                    };
                    let kind = match ended {
                        None => ObservationKind::Catalog(site),
                        Some(CommandResult { succeeded, details }) => {
                            ObservationKind::Assert(AssertionHit {
                                site,
                                condition: succeeded,
                                details,
                            })
                        }
                    };
                    self.emit(now, Some(node), None, kind);
                }
                FaultAction::Quiet => {
                    self.quiet = true;
                    self.emit(now, None, None, ObservationKind::Phase(RunPhase::Quiet));
                }
                FaultAction::Record {
                    id,
                    source,
                    stage,
                    fault: event,
                } => {
                    tracing::debug!(at_ns = now, id, ?stage, kind = %event.name, "fault");
                    let begins = matches!(stage, FaultTransition::Begin | FaultTransition::Instant);
                    // Liveness checks assume that the quiet period has no faults.
                    assert!(
                        !(self.quiet && begins),
                        "a fault in the quiet period: {event:?}"
                    );
                    if stage == (FaultTransition::WithoutEffect { entirely: true }) {
                        self.recorder.uncount_fault(&event.name);
                    }
                    let logged = self.faults.record(now, id, stage, source, event.clone());
                    self.seq += 1;
                    self.recorder
                        .add(self.seq, now, None, fault_event(now, logged));
                    // An action excuses nothing, and moves no deadline.
                    if event.action_name().is_some() {
                        continue;
                    }
                    if begins {
                        let class = class_for_checkers(&event).to_owned();
                        let nodes = event.affected_nodes;
                        let kind = ObservationKind::FaultBegan { id, class, nodes };
                        self.emit(now, None, None, kind);
                    }
                    if matches!(stage, FaultTransition::End | FaultTransition::Instant) {
                        self.emit(now, None, None, ObservationKind::FaultEnded { id });
                    }
                }
            }
        }
        commands
    }
}

fn empty_consoles(plan: &Plan) -> Vec<LogExcerpt<u8>> {
    let limit = |node: &NodeSpec| usize::try_from(node.console.limit_bytes).unwrap_or(usize::MAX);
    plan.nodes.iter().map(limit).map(LogExcerpt::new).collect()
}

/// The change in a node's state that a command causes, if the checkers need to know of it.
fn node_change(command: &WorldCommand) -> Option<(usize, NodeChange)> {
    match command {
        WorldCommand::Kill { node } | WorldCommand::PowerLoss { node, .. } => {
            Some((*node, NodeChange::Crashed))
        }
        WorldCommand::Pause { node } => Some((*node, NodeChange::Paused)),
        WorldCommand::Resume { node } => Some((*node, NodeChange::Resumed)),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
