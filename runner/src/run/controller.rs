//! What observes a run and decides: judges, readiness, record, consoles, and the director of faults.
//!
//! A mind knows of the world only what it is shown, and says what is to be done as commands. So a copy of
//! it that is shown the same comes to the same, and a checkpoint of a run is its world's state and a copy
//! of its mind.

mod observe;

use chaosrun_vmm::machine::StateHash;
use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::world::{WorldCommand, WorldCounters, WorldEvent};

use super::console::ConsoleReader;
use super::evidence::LostEvidence;
use super::excerpt::LogExcerpt;
use super::fault_log::FaultLog;
use super::injector::{CommandResult, FaultAction, FaultInjector, FaultTransition};
use super::lifecycle::LifecycleTracker;
use super::notes::notes;
use super::observed::{LogPatterns, ObservedState};
use super::outcome::{RunEndReason, RunOutcome};
use super::rate_limit::TokenBucket;
use super::readiness::ReadinessMonitor;
use super::recorder::{EventRecorder, fault_event};
use super::startup::StartupMonitor;
use crate::plan::Plan;
use crate::plan::model::NodeSpec;
use crate::property::observation::{
    AssertionHit, AssertionKind, AssertionSite, NodeChange, ObservationKind, RunPhase,
};
use crate::property::{CheckResult, Checkers, RunEnd as JudgedEnd, RunEndKind};

/// The number of init among the processes of a node.
const INIT_PID: u32 = 1;

/// See the module. Times are nanoseconds of virtual time since power-on.
#[derive(Clone)]
pub(super) struct RunController<'a> {
    pub plan: &'a Plan,
    injector: FaultInjector<'a>,
    checkers: Checkers,
    readiness: ReadinessMonitor,
    startup: StartupMonitor,
    recorder: EventRecorder,
    faults: FaultLog,
    /// How much more each node may say.
    rate_limits: Vec<TokenBucket>,
    console_readers: Vec<ConsoleReader>,
    consoles: Vec<LogExcerpt<u8>>,
    lost: LostEvidence,
    lifecycles: Vec<LifecycleTracker>,
    /// The number of the last observation or event.
    seq: u64,
    /// The present moment.
    now_ns: u64,
    /// The moment of the last observation.
    last_emit_ns: u64,
    /// Whether the quiet period has begun.
    quiet: bool,
    /// When all nodes were ready.
    ready_ns: Option<u64>,
    unimplemented: Option<String>,
    /// Whether a property is certainly violated.
    failed: bool,
    /// What faults did and could not be undone, in sentences.
    unhealed: Vec<String>,
    /// What guests have shown of their state.
    observed_state: ObservedState,
    log_patterns: LogPatterns,
    /// Whether it keeps what reports need of consoles and events.
    keeps_logs: bool,
}

/// What the world itself has to say of a run that is over.
#[derive(Debug, Default)]
pub(super) struct WorldSummary {
    /// Instructions of all nodes.
    pub instructions: u64,
    /// The chain of state hashes.
    pub chain: Vec<StateHash>,
    /// What the engines could not keep from the guests, for each node that it is about.
    pub caveats: Vec<(usize, String)>,
    /// The networks whose traffic is recorded in part only.
    pub captures_cut: Vec<String>,
    /// What went wrong on the host without ending the run.
    pub trouble: Vec<String>,
    /// What networks and disks did.
    pub counters: WorldCounters,
}

impl<'a> RunController<'a> {
    /// The mind of a run before power-on.
    pub fn new(plan: &'a Plan, tape: &Tape) -> Self {
        let nodes = plan.nodes.len();
        let consoles = plan.nodes.iter().map(|node| ConsoleReader::new(&node.name));
        Self {
            plan,
            injector: FaultInjector::new(plan, tape),
            checkers: Checkers::new(plan),
            readiness: ReadinessMonitor::new(plan),
            startup: StartupMonitor::new(plan),
            recorder: EventRecorder::new(nodes),
            faults: FaultLog::default(),
            rate_limits: vec![TokenBucket::default(); nodes],
            console_readers: consoles.collect(),
            consoles: empty_consoles(plan),
            lost: LostEvidence::new(plan),
            lifecycles: vec![LifecycleTracker::default(); nodes],
            seq: 0,
            now_ns: 0,
            last_emit_ns: 0,
            quiet: false,
            ready_ns: None,
            unimplemented: None,
            failed: false,
            unhealed: Vec::new(),
            observed_state: ObservedState::default(),
            log_patterns: LogPatterns::from_plan(plan),
            keeps_logs: true,
        }
    }

    /// Keeps nothing of consoles and of what guests say from now on, which makes copies cheap. What it judges
    /// and decides is the same.
    pub fn disable_logs(&mut self) {
        self.keeps_logs = false;
        self.recorder = EventRecorder::new(self.plan.nodes.len());
        self.consoles = empty_consoles(self.plan);
    }

    /// A copy that keeps nothing, without copying what this one has kept.
    pub fn clone_without_logs(&mut self) -> Self {
        let nodes = self.plan.nodes.len();
        let record = std::mem::replace(&mut self.recorder, EventRecorder::new(nodes));
        let consoles = std::mem::replace(&mut self.consoles, empty_consoles(self.plan));
        let mut copy = self.clone();
        copy.keeps_logs = false;
        (self.recorder, self.consoles) = (record, consoles);
        copy
    }

    /// From the present moment on, choices are those of another tape.
    pub fn switch_tape(&mut self, tape: &Tape) {
        self.injector.switch_tape(self.since_ready(), tape);
    }

    /// Whether a property is certainly violated.
    pub fn has_failed(&self) -> bool {
        self.failed
    }

    /// What guests have shown of their state.
    pub fn observed_state(&self) -> &ObservedState {
        &self.observed_state
    }

    /// Who decides about faults.
    pub fn injector(&self) -> &FaultInjector<'a> {
        &self.injector
    }

    /// How many faults there were.
    pub fn fault_count(&self) -> u64 {
        self.recorder.faults.values().sum()
    }

    /// The verdicts that there are if the run is over now. It can go on all the same.
    pub fn verdicts(&self, end: &RunEndReason) -> Vec<CheckResult> {
        let mut controller = self.clone();
        if self.end_reason().is_none() {
            controller.checkers.forget_unfinished_lines();
        }
        controller.end_consoles();
        let judged = controller.end_for_checkers(end);
        let checkers = controller.checkers;
        self.with_completeness(end, checkers.finish(&judged))
    }

    /// How many SDK messages of each node were not looked at so far.
    pub fn dropped_messages(&self) -> Vec<u64> {
        self.rate_limits.iter().map(TokenBucket::dropped).collect()
    }

    /// When all nodes were ready, if they are.
    pub fn ready_ns(&self) -> Option<u64> {
        self.ready_ns
    }

    /// The moment at which the present phase ends.
    pub fn end_ns(&self) -> u64 {
        match self.ready_ns {
            Some(ready) => ready.saturating_add(self.plan.run.duration_ns),
            None => self.plan.ready.within_ns,
        }
    }

    /// How long all nodes have been ready.
    pub fn since_ready(&self) -> u64 {
        let ready = self.ready_ns;
        ready.map_or(0, |ready| self.now_ns.saturating_sub(ready))
    }

    /// The next moment at which it has to act or to look, after the present one.
    pub fn next_deadline(&self) -> Option<u64> {
        let next_fault = self
            .ready_ns
            .and_then(|ready| Some(ready.saturating_add(self.injector.next_deadline()?)));
        let readiness = self.readiness.deadline();
        let readiness = readiness.filter(|_| self.ready_ns.is_none());
        let deadlines = [Some(self.end_ns()), next_fault, readiness];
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
            .chain(reboots)
            .chain(idle_flushes);
        deadlines.filter(|time| *time > self.now_ns).min()
    }

    /// Time has come to `now`, and this is what the world did until then, in order.
    pub fn advance(&mut self, now: u64, events: Vec<WorldEvent>) {
        // Judges, readiness and triggers reason about what comes first, so that a verdict about events
        // in another order would be a wrong one.
        let before = self.now_ns;
        assert!(before <= now, "time went back from {before} to {now}");
        let mut times = events.iter().map(|event| event.time.as_nanos());
        assert!(
            times.clone().is_sorted() && times.all(|time| (before..=now).contains(&time)),
            "events that did not happen between {before} and {now}, or not in this order: {events:?}"
        );
        self.now_ns = now;
        // What has happened up to now comes first, or it would be told as the past.
        for event in events {
            self.on_world_event(event);
        }
        self.flush_idle_lines();
        let failed = self.checkers.advance(now);
        self.note_failure(failed);
    }

    /// Looks who is ready. True if this was the moment at which all are.
    pub fn check_ready(&mut self) -> bool {
        for node in self.readiness.on_time(self.now_ns) {
            self.emit_node_change(self.now_ns, node, NodeChange::Ready);
        }
        let all = self.ready_ns.is_none() && self.readiness.unready_nodes().is_empty();
        if all {
            self.ready_ns = Some(self.now_ns);
            let kind = ObservationKind::Phase(RunPhase::Ready);
            self.emit(self.now_ns, None, None, kind);
        }
        all
    }

    /// Whether this is the moment at which all are ready, before anybody looks.
    pub fn becomes_ready(&self) -> bool {
        let mut readiness = self.readiness.clone();
        readiness.on_time(self.now_ns);
        self.ready_ns.is_none() && readiness.unready_nodes().is_empty()
    }

    /// What is to be done to the world at the present moment, in order.
    pub fn due_commands(&mut self) -> Vec<WorldCommand> {
        let mut commands = self.due_reboots();
        if self.ready_ns.is_some() {
            let actions = self.injector.advance(self.since_ready());
            commands.extend(self.apply_actions(actions));
        }
        commands
    }

    /// Why the run is over at the present moment, if it is.
    pub fn end_reason(&self) -> Option<RunEndReason> {
        if let Some(what) = &self.unimplemented {
            return Some(RunEndReason::Unimplemented(what.clone()));
        }
        if self.plan.run.stop_on_failure && self.failed {
            return Some(RunEndReason::Failed);
        }
        if let Some(end) = self.never_ready() {
            return Some(end);
        }
        (self.now_ns >= self.end_ns()).then(|| match self.ready_ns {
            Some(_) => RunEndReason::Complete,
            None => RunEndReason::NotReady(self.readiness.unready_nodes()),
        })
    }

    /// The end of a run that waits for nodes of which some can no longer become ready.
    fn never_ready(&self) -> Option<RunEndReason> {
        if self.ready_ns.is_some() {
            return None;
        }
        let lost = self.startup.failed_nodes(&self.readiness.unready_nodes());
        (!lost.is_empty()).then_some(RunEndReason::NeverReady(lost))
    }

    /// Starts the nodes again that reset themselves.
    fn due_reboots(&mut self) -> Vec<WorldCommand> {
        let since = self.since_ready();
        let mut commands = Vec::new();
        for node in 0..self.lifecycles.len() {
            // A fault may have started it before.
            if self.lifecycles[node].take_due_reboot(self.now_ns)
                && self.injector.on_node_reboot(since, node)
            {
                commands.push(WorldCommand::Start { node });
            }
        }
        commands
    }

    /// Tells what the director does, and returns what of it is for the world.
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
                        Some(CommandResult { well, details }) => {
                            ObservationKind::Assert(AssertionHit {
                                site,
                                condition: well,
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
                    let begins = matches!(stage, FaultTransition::Begin | FaultTransition::Moment);
                    // Liveness is judged from there on, without regard to faults.
                    assert!(
                        !(self.quiet && begins),
                        "a fault in the quiet period: {event:?}"
                    );
                    if stage == (FaultTransition::WithoutEffect { entirely: true }) {
                        self.recorder.uncount_fault(&event.name);
                    }
                    let shown = self.faults.record(now, id, stage, source, event.clone());
                    self.seq += 1;
                    self.recorder
                        .add(self.seq, now, None, fault_event(now, shown));
                    if begins {
                        let (class, nodes) = (event.class, event.affected_nodes);
                        let kind = ObservationKind::FaultBegan { id, class, nodes };
                        self.emit(now, None, None, kind);
                    }
                    if matches!(stage, FaultTransition::End | FaultTransition::Moment) {
                        self.emit(now, None, None, ObservationKind::FaultEnded { id });
                    }
                }
            }
        }
        commands
    }

    /// What the end means to the judges.
    fn end_kind(&self, end: &RunEndReason) -> RunEndKind {
        let cut = |why: &str| RunEndKind::Cut {
            why: why.to_owned(),
        };
        match end {
            RunEndReason::Complete => RunEndKind::Completed,
            RunEndReason::Failed => cut("a property failed"),
            RunEndReason::NotReady(nodes) => RunEndKind::NotReady {
                nodes: nodes
                    .iter()
                    .map(|node| self.plan.nodes[*node].name.clone())
                    .collect(),
            },
            RunEndReason::NeverReady(lost) => RunEndKind::NeverReady {
                nodes: lost.iter().map(|lost| lost.named(self.plan)).collect(),
            },
            RunEndReason::Stopped(why) | RunEndReason::Unimplemented(why) => cut(why),
            RunEndReason::Diverged => cut("it did not take the expected course"),
        }
    }

    /// Ends the faults that still go on, because the run is over, and returns what is to be done for it.
    pub fn close(&mut self) -> Vec<WorldCommand> {
        let (actions, unhealed) = self.injector.close(self.since_ready());
        self.unhealed = unhealed;
        self.apply_actions(actions)
    }

    /// The run is over, and so are the last lines of consoles.
    fn end_consoles(&mut self) {
        let now = self.now_ns;
        for node in 0..self.console_readers.len() {
            self.with_console_lines(now, node, |console, sink| console.end(sink));
        }
        self.emit(now, None, None, ObservationKind::Phase(RunPhase::End));
    }

    fn end_for_checkers(&self, end: &RunEndReason) -> JudgedEnd {
        JudgedEnd {
            time_ns: self.now_ns,
            how: self.end_kind(end),
        }
    }

    /// Adds to the checkers' judgements whether the run checked all that it should have.
    fn with_completeness(
        &self,
        end: &RunEndReason,
        mut judgements: Vec<CheckResult>,
    ) -> Vec<CheckResult> {
        let is_complete = *end == RunEndReason::Complete;
        if is_complete {
            judgements.extend(self.startup.check_starts());
            judgements.extend(self.injector.test_judgements());
        }
        self.lost.apply(
            self.plan,
            is_complete.then_some(self.now_ns),
            &mut judgements,
        );
        judgements
    }

    /// Judges the run, which is over.
    pub fn finish(mut self, end: RunEndReason, summary: WorldSummary) -> RunOutcome {
        let now = self.now_ns;
        self.end_consoles();
        let judged = self.end_for_checkers(&end);
        let (unheard, faults) = (
            self.dropped_messages(),
            std::mem::take(&mut self.recorder.faults),
        );
        let test_notes =
            (end == RunEndReason::Complete).then(|| self.injector.test_notes(self.since_ready()));
        let checkers = std::mem::replace(&mut self.checkers, Checkers::new(self.plan));
        let judgements = self.with_completeness(&end, checkers.finish(&judged));
        let (events, events_dropped) = self.recorder.finish();
        let mut outcome = RunOutcome {
            notes: Vec::new(),
            caveats: summary.caveats.into_iter().collect(),
            trouble: summary.trouble,
            unhealed: self.unhealed,
            end,
            ready_ns: self.ready_ns,
            end_ns: now,
            instructions: summary.instructions,
            chain: summary.chain,
            judgements,
            events,
            events_dropped,
            unheard,
            captures_cut: summary.captures_cut,
            console_bytes: self
                .console_readers
                .iter()
                .map(ConsoleReader::bytes)
                .collect(),
            console_lines: self
                .console_readers
                .iter()
                .map(ConsoleReader::count)
                .collect(),
            faults,
            consoles: self
                .consoles
                .into_iter()
                .map(LogExcerpt::into_text)
                .collect(),
            files: Vec::new(),
            boots: self.lifecycles.iter().map(|life| life.boots).collect(),
            crashes: self.lifecycles.iter().map(|life| life.crashes).collect(),
            endings: self
                .lifecycles
                .into_iter()
                .map(|life| life.ending)
                .collect(),
            counters: summary.counters,
        };
        outcome.notes = notes(self.plan, &outcome);
        outcome.notes.extend(test_notes.unwrap_or_default());
        outcome.notes.extend(self.lost.unchecked_histories());
        outcome
    }
}

fn empty_consoles(plan: &Plan) -> Vec<LogExcerpt<u8>> {
    let limit = |node: &NodeSpec| usize::try_from(node.console.limit_bytes).unwrap_or(usize::MAX);
    plan.nodes.iter().map(limit).map(LogExcerpt::new).collect()
}

/// What a command of the director does to a node, as far as judges look at it.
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
