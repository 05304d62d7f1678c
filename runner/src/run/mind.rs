//! What observes a run and decides: judges, readiness, record, consoles, and the director of faults.
//!
//! A mind knows of the world only what it is shown, and says what is to be done as commands. So a copy of
//! it that is shown the same comes to the same, and a checkpoint of a run is its world's state and a copy
//! of its mind.

mod observe;

use chaosrun_vmm::machine::StateHash;
use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::world::{Command, Counters, WorldEvent};

use super::allowance::Allowance;
use super::director::{Deed, Director, Ended, Stage};
use super::evidence::LostEvidence;
use super::excerpt::Excerpt;
use super::faults::FaultLog;
use super::lines::Console;
use super::lives::Life;
use super::notes::notes;
use super::outcome::{End, Outcome};
use super::prospects::Prospects;
use super::readiness::Readiness;
use super::record::{Record, fault};
use super::sights::{Logs, Sights};
use crate::plan::Plan;
use crate::plan::model::Node;
use crate::property::observation::{
    AssertionHit, AssertionKind, AssertionSite, NodeChange, ObservationKind, Phase,
};
use crate::property::{End as JudgedEnd, EndKind, Judge, Judgement};

/// The number of init among the processes of a node.
const INIT: u32 = 1;

/// See the module. Times are nanoseconds of virtual time since power-on.
#[derive(Clone)]
pub(super) struct Mind<'a> {
    pub plan: &'a Plan,
    director: Director<'a>,
    judge: Judge,
    readiness: Readiness,
    prospects: Prospects,
    record: Record,
    faults: FaultLog,
    /// How much more each node may say.
    allowances: Vec<Allowance>,
    lines: Vec<Console>,
    consoles: Vec<Excerpt<u8>>,
    lost: LostEvidence,
    lives: Vec<Life>,
    /// The number of the last observation or event.
    seq: u64,
    /// The present moment.
    now_ns: u64,
    /// The moment of the last observation.
    told_ns: u64,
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
    sights: Sights,
    logs: Logs,
    /// Whether it keeps what reports need of consoles and events.
    keeps: bool,
}

/// What the world itself has to say of a run that is over.
#[derive(Debug, Default)]
pub(super) struct Ran {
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
    pub counters: Counters,
}

impl<'a> Mind<'a> {
    /// The mind of a run before power-on.
    pub fn new(plan: &'a Plan, tape: &Tape) -> Self {
        let nodes = plan.nodes.len();
        let consoles = plan.nodes.iter().map(|node| Console::new(&node.name));
        Self {
            plan,
            director: Director::new(plan, tape),
            judge: Judge::new(plan),
            readiness: Readiness::new(plan),
            prospects: Prospects::new(plan),
            record: Record::new(nodes),
            faults: FaultLog::default(),
            allowances: vec![Allowance::default(); nodes],
            lines: consoles.collect(),
            consoles: empty_consoles(plan),
            lost: LostEvidence::new(plan),
            lives: vec![Life::default(); nodes],
            seq: 0,
            now_ns: 0,
            told_ns: 0,
            quiet: false,
            ready_ns: None,
            unimplemented: None,
            failed: false,
            unhealed: Vec::new(),
            sights: Sights::default(),
            logs: Logs::of(plan),
            keeps: true,
        }
    }

    /// Keeps nothing of consoles and of what guests say from now on, which makes copies cheap. What it judges
    /// and decides is the same.
    pub fn keep_nothing(&mut self) {
        self.keeps = false;
        self.record = Record::new(self.plan.nodes.len());
        self.consoles = empty_consoles(self.plan);
    }

    /// A copy that keeps nothing, without copying what this one has kept.
    pub fn light_copy(&mut self) -> Self {
        let nodes = self.plan.nodes.len();
        let record = std::mem::replace(&mut self.record, Record::new(nodes));
        let consoles = std::mem::replace(&mut self.consoles, empty_consoles(self.plan));
        let mut copy = self.clone();
        copy.keeps = false;
        (self.record, self.consoles) = (record, consoles);
        copy
    }

    /// From the present moment on, choices are those of another tape.
    pub fn decide_by(&mut self, tape: &Tape) {
        self.director.decide_by(self.since_ready(), tape);
    }

    /// Whether a property is certainly violated.
    pub fn has_failed(&self) -> bool {
        self.failed
    }

    /// What guests have shown of their state.
    pub fn sights(&self) -> &Sights {
        &self.sights
    }

    /// Who decides about faults.
    pub fn director(&self) -> &Director<'a> {
        &self.director
    }

    /// How many faults there were.
    pub fn fault_count(&self) -> u64 {
        self.record.faults.values().sum()
    }

    /// The verdicts that there are if the run is over now. It can go on all the same.
    pub fn verdicts(&self, end: &End) -> Vec<Judgement> {
        let mut mind = self.clone();
        if self.over().is_none() {
            mind.judge.forget_unfinished_lines();
        }
        mind.end_consoles();
        let judged = mind.judged_end(end);
        let judge = mind.judge;
        self.with_completeness(end, judge.finish(&judged))
    }

    /// How many SDK messages of each node were not looked at so far.
    pub fn unheard(&self) -> Vec<u64> {
        self.allowances.iter().map(Allowance::refused).collect()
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
    pub fn next_moment(&self) -> Option<u64> {
        let directed = self
            .ready_ns
            .and_then(|ready| Some(ready.saturating_add(self.director.next()?)));
        let readiness = self.readiness.moment();
        let readiness = readiness.filter(|_| self.ready_ns.is_none());
        let moments = [Some(self.end_ns()), directed, readiness];
        let reboots = self.lives.iter().filter_map(Life::reboot);
        let rests = self.lines.iter().filter_map(Console::rests_at);
        let moments = moments.into_iter().flatten().chain(reboots).chain(rests);
        moments.filter(|moment| *moment > self.now_ns).min()
    }

    /// Time has come to `now`, and this is what the world did until then, in order.
    pub fn pass(&mut self, now: u64, events: Vec<WorldEvent>) {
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
            self.take(event);
        }
        self.rest();
        let failed = self.judge.advance(now);
        self.note_failure(failed);
    }

    /// Looks who is ready. True if this was the moment at which all are.
    pub fn check_ready(&mut self) -> bool {
        for node in self.readiness.time(self.now_ns) {
            self.tell_node(self.now_ns, node, NodeChange::Ready);
        }
        let all = self.ready_ns.is_none() && self.readiness.missing().is_empty();
        if all {
            self.ready_ns = Some(self.now_ns);
            let kind = ObservationKind::Phase(Phase::Ready);
            self.tell(self.now_ns, None, None, kind);
        }
        all
    }

    /// Whether this is the moment at which all are ready, before anybody looks.
    pub fn gets_ready(&self) -> bool {
        let mut readiness = self.readiness.clone();
        readiness.time(self.now_ns);
        self.ready_ns.is_none() && readiness.missing().is_empty()
    }

    /// What is to be done to the world at the present moment, in order.
    pub fn act(&mut self) -> Vec<Command> {
        let mut commands = self.reboots();
        if self.ready_ns.is_some() {
            let deeds = self.director.advance(self.since_ready());
            commands.extend(self.carry_out(deeds));
        }
        commands
    }

    /// Why the run is over at the present moment, if it is.
    pub fn over(&self) -> Option<End> {
        if let Some(what) = &self.unimplemented {
            return Some(End::Unimplemented(what.clone()));
        }
        if self.plan.run.stop_on_failure && self.failed {
            return Some(End::Failed);
        }
        if let Some(end) = self.never_ready() {
            return Some(end);
        }
        (self.now_ns >= self.end_ns()).then(|| match self.ready_ns {
            Some(_) => End::Complete,
            None => End::NotReady(self.readiness.missing()),
        })
    }

    /// The end of a run that waits for nodes of which some can no longer become ready.
    fn never_ready(&self) -> Option<End> {
        if self.ready_ns.is_some() {
            return None;
        }
        let lost = self.prospects.lost(&self.readiness.missing());
        (!lost.is_empty()).then_some(End::NeverReady(lost))
    }

    /// Starts the nodes again that reset themselves.
    fn reboots(&mut self) -> Vec<Command> {
        let since = self.since_ready();
        let mut commands = Vec::new();
        for node in 0..self.lives.len() {
            // A fault may have started it before.
            if self.lives[node].reboots(self.now_ns) && self.director.rebooted(since, node) {
                commands.push(Command::Start { node });
            }
        }
        commands
    }

    /// Tells what the director does, and returns what of it is for the world.
    fn carry_out(&mut self, deeds: Vec<Deed>) -> Vec<Command> {
        let now = self.now_ns;
        let mut commands = Vec::new();
        for deed in deeds {
            match deed {
                Deed::World(command) => {
                    if let Some((node, change)) = change(&command) {
                        if change == NodeChange::Crashed {
                            self.lives[node].crashes += 1;
                        }
                        self.tell_node(now, node, change);
                    }
                    commands.push(command);
                }
                Deed::Assert {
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
                        Some(Ended { well, details }) => ObservationKind::Assert(AssertionHit {
                            site,
                            condition: well,
                            details,
                        }),
                    };
                    self.tell(now, Some(node), None, kind);
                }
                Deed::Quiet => {
                    self.quiet = true;
                    self.tell(now, None, None, ObservationKind::Phase(Phase::Quiet));
                }
                Deed::Record {
                    id,
                    source,
                    stage,
                    fault: event,
                } => {
                    let begins = matches!(stage, Stage::Begin | Stage::Moment);
                    // Liveness is judged from there on, without regard to faults.
                    assert!(
                        !(self.quiet && begins),
                        "a fault in the quiet period: {event:?}"
                    );
                    if stage == (Stage::WithoutEffect { entirely: true }) {
                        self.record.did_nothing(&event.name);
                    }
                    let shown = self.faults.record(now, id, stage, source, event.clone());
                    self.seq += 1;
                    self.record.add(self.seq, now, None, fault(now, shown));
                    if begins {
                        let (class, nodes) = (event.class, event.affected_nodes);
                        let kind = ObservationKind::FaultBegan { id, class, nodes };
                        self.tell(now, None, None, kind);
                    }
                    if matches!(stage, Stage::End | Stage::Moment) {
                        self.tell(now, None, None, ObservationKind::FaultEnded { id });
                    }
                }
            }
        }
        commands
    }

    /// What the end means to the judges.
    fn judged(&self, end: &End) -> EndKind {
        let cut = |why: &str| EndKind::Cut {
            why: why.to_owned(),
        };
        match end {
            End::Complete => EndKind::Completed,
            End::Failed => cut("a property failed"),
            End::NotReady(nodes) => EndKind::NotReady {
                nodes: nodes
                    .iter()
                    .map(|node| self.plan.nodes[*node].name.clone())
                    .collect(),
            },
            End::NeverReady(lost) => EndKind::NeverReady {
                nodes: lost.iter().map(|lost| lost.named(self.plan)).collect(),
            },
            End::Stopped(why) | End::Unimplemented(why) => cut(why),
            End::Diverged => cut("it did not take the expected course"),
        }
    }

    /// Ends the faults that still go on, because the run is over, and returns what is to be done for it.
    pub fn close(&mut self) -> Vec<Command> {
        let (deeds, unhealed) = self.director.close(self.since_ready());
        self.unhealed = unhealed;
        self.carry_out(deeds)
    }

    /// The run is over, and so are the last lines of consoles.
    fn end_consoles(&mut self) {
        let now = self.now_ns;
        for node in 0..self.lines.len() {
            self.lines_of(now, node, |console, sink| console.end(sink));
        }
        self.tell(now, None, None, ObservationKind::Phase(Phase::End));
    }

    fn judged_end(&self, end: &End) -> JudgedEnd {
        JudgedEnd {
            time_ns: self.now_ns,
            how: self.judged(end),
        }
    }

    /// Adds to the checkers' judgements whether the run checked all that it should have.
    fn with_completeness(&self, end: &End, mut judgements: Vec<Judgement>) -> Vec<Judgement> {
        let is_complete = *end == End::Complete;
        if is_complete {
            judgements.extend(self.prospects.judge_starts());
            judgements.extend(self.director.test_judgements());
        }
        self.lost.judge(
            self.plan,
            is_complete.then_some(self.now_ns),
            &mut judgements,
        );
        judgements
    }

    /// Judges the run, which is over.
    pub fn finish(mut self, end: End, ran: Ran) -> Outcome {
        let now = self.now_ns;
        self.end_consoles();
        let judged = self.judged_end(&end);
        let (unheard, faults) = (self.unheard(), std::mem::take(&mut self.record.faults));
        let test_notes =
            (end == End::Complete).then(|| self.director.test_notes(self.since_ready()));
        let judge = std::mem::replace(&mut self.judge, Judge::new(self.plan));
        let judgements = self.with_completeness(&end, judge.finish(&judged));
        let (events, events_dropped) = self.record.finish();
        let mut outcome = Outcome {
            notes: Vec::new(),
            caveats: ran.caveats.into_iter().collect(),
            trouble: ran.trouble,
            unhealed: self.unhealed,
            end,
            ready_ns: self.ready_ns,
            end_ns: now,
            instructions: ran.instructions,
            chain: ran.chain,
            judgements,
            events,
            events_dropped,
            unheard,
            captures_cut: ran.captures_cut,
            console_bytes: self.lines.iter().map(Console::bytes).collect(),
            console_lines: self.lines.iter().map(Console::count).collect(),
            faults,
            consoles: self.consoles.into_iter().map(Excerpt::into_text).collect(),
            files: Vec::new(),
            boots: self.lives.iter().map(|life| life.boots).collect(),
            crashes: self.lives.iter().map(|life| life.crashes).collect(),
            endings: self.lives.into_iter().map(|life| life.ending).collect(),
            counters: ran.counters,
        };
        outcome.notes = notes(self.plan, &outcome);
        outcome.notes.extend(test_notes.unwrap_or_default());
        outcome.notes.extend(self.lost.unchecked_histories());
        outcome
    }
}

fn empty_consoles(plan: &Plan) -> Vec<Excerpt<u8>> {
    let limit = |node: &Node| usize::try_from(node.console.limit_bytes).unwrap_or(usize::MAX);
    plan.nodes.iter().map(limit).map(Excerpt::new).collect()
}

/// What a command of the director does to a node, as far as judges look at it.
fn change(command: &Command) -> Option<(usize, NodeChange)> {
    match command {
        Command::Kill { node } | Command::PowerLoss { node, .. } => {
            Some((*node, NodeChange::Crashed))
        }
        Command::Pause { node } => Some((*node, NodeChange::Paused)),
        Command::Resume { node } => Some((*node, NodeChange::Resumed)),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
