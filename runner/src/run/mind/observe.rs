//! Turns the world's events into observations for the checkers, the fault injector and the event log.

use chaosrun_protocol::control::{TestCommands, TestListing};
use chaosrun_protocol::input::InputStatus;
use chaosrun_vmm::machine::{MachineEvent, Stop};
use chaosrun_vmm::world::{WorldEvent, WorldEventKind};
use serde::Deserialize;

use super::{INIT, Mind};
use crate::outcome::event::EventKind;
use crate::property::checker::Line;
use crate::property::decode::decode;
use crate::property::exit::loses_memory;
use crate::property::observation::{InitReport, NodeChange, Observation, ObservationKind, Stuck};
use crate::run::director::Happening;
use crate::run::excerpt::Excerpt;
use crate::run::lines::{Console, recorded};

impl Mind<'_> {
    /// Takes notice of what the world did.
    pub(super) fn take(&mut self, event: WorldEvent) {
        let time = event.time.as_nanos();
        let Some(node) = event.node else {
            return;
        };
        match event.kind {
            WorldEventKind::Machine(event) => self.heard(time, node, event),
            WorldEventKind::Stopped(stop) => self.stopped(time, node, &stop),
            WorldEventKind::Unflushed { bytes } => {
                self.director.unflushed(self.since_ready(), node, bytes)
            }
            WorldEventKind::Started => {
                self.prospects.started(node);
                let change = if self.lives[node].started() {
                    NodeChange::Booting
                } else {
                    NodeChange::Restarted
                };
                self.tell_node(time, node, change);
            }
        }
    }

    /// Takes notice of what a machine gave out.
    fn heard(&mut self, time: u64, node: usize, event: MachineEvent) {
        match event {
            MachineEvent::Console(bytes) => self.console(time, node, bytes),
            MachineEvent::Sdk(bytes) => self.sdk(time, node, &bytes),
            MachineEvent::BadSdkCall(why) => {
                if !self.allowances[node].takes(time, 0) {
                    return;
                }
                self.lost
                    .add(node, 1, &format!("an SDK call was refused: {why}"));
                let kind = ObservationKind::BadMessage { why };
                self.tell(time, Some(node), None, kind);
            }
            MachineEvent::Control(_) => {}
            MachineEvent::IgnoresInterrupts { vcpu, rip } => {
                self.lives[node].ignores(vcpu);
                let how = Stuck::InterruptsOff { vcpu, rip };
                self.tell_node(time, node, NodeChange::Stuck { how });
            }
            MachineEvent::TakesInterrupts { vcpu } => {
                if self.lives[node].takes(vcpu) {
                    self.tell_node(time, node, NodeChange::Unstuck);
                }
            }
        }
    }

    fn console(&mut self, time: u64, node: usize, bytes: Vec<u8>) {
        if self.plan.nodes[node].console.capture && self.keeps {
            bytes
                .iter()
                .for_each(|byte| self.consoles[node].push(*byte));
        }
        self.lines_of(time, node, |console, sink| console.push(time, &bytes, sink));
        self.tell(time, Some(node), None, ObservationKind::Console(bytes));
    }

    /// Lets patterns see the unfinished lines that rest.
    pub(super) fn rest(&mut self) {
        let now = self.now_ns;
        for node in 0..self.lines.len() {
            self.lines_of(now, node, |console, sink| console.rest(now, sink));
        }
    }

    /// Takes the lines that a node's console hands out at `time`.
    pub(super) fn lines_of(
        &mut self,
        time: u64,
        node: usize,
        hand_out: impl FnOnce(&mut Console, &mut dyn FnMut(&Line<'_>)),
    ) {
        let mut console = std::mem::take(&mut self.lines[node]);
        hand_out(&mut console, &mut |line| self.line(time, node, line));
        self.lines[node] = console;
    }

    /// A console shows a line, or as much of it as there is.
    fn line(&mut self, time: u64, node: usize, line: &Line<'_>) {
        self.lives[node].console(line.text);
        self.lost.console_line(node, line);
        if self.readiness.console(node, line) {
            self.tell_node(time, node, NodeChange::Ready);
        }
        if let Some(ready) = self.ready_ns {
            let since = time.saturating_sub(ready);
            self.director.observe(since, node, Happening::Console(line));
        }
        if line.ended {
            self.director.news(self.since_ready(), node, line.text);
            self.sights.read(node, line.text, &self.logs);
        }
        if let Some(line) = recorded(line) {
            self.seq += 1;
            if self.keeps {
                let name = &self.plan.nodes[node].name;
                self.record
                    .add(self.seq, time, Some(name), EventKind::Console { line });
            }
        }
    }

    fn sdk(&mut self, time: u64, node: usize, bytes: &[u8]) {
        if !self.allowances[node].takes(time, bytes.len()) {
            return;
        }
        let (pid, kinds) = decode(bytes);
        match &kinds[..] {
            [ObservationKind::Event { name, details }] if name == InputStatus::EVENT => {
                return self.input_status(time, node, details);
            }
            // Unreadable details of an event are not listed here: no verdict depends on them.
            [ObservationKind::BadMessage { why }]
            | [
                ObservationKind::History(_),
                ObservationKind::BadMessage { why },
            ] => {
                self.lost.add(node, 1, why);
            }
            _ => {}
        }
        for kind in kinds {
            if let ObservationKind::History(step) = &kind {
                self.lost.history_step(self.plan, &step.history);
            }
            if let ObservationKind::Event { name, .. }
            | ObservationKind::Publish { key: name, .. } = &kind
            {
                self.director.news(self.since_ready(), node, name);
            }
            let became_ready = match &kind {
                ObservationKind::Setup { .. } => self.readiness.set_up(node, pid.unwrap_or(0)),
                ObservationKind::Event { name, details } => {
                    if name == TestCommands::EVENT
                        && let Ok(listing) = TestListing::deserialize(details)
                    {
                        self.director.listed(self.since_ready(), node, listing);
                    }
                    if let Some(ready) = self.ready_ns {
                        let since = time.saturating_sub(ready);
                        self.director.observe(since, node, Happening::Event(name));
                    }
                    self.readiness.event(node, name)
                }
                // Programs can send what init sends, though not in its place.
                ObservationKind::Init(report) if pid == Some(INIT) => {
                    self.direct_guest(node, report);
                    self.prospects.init(node, time, report);
                    false
                }
                _ => false,
            };
            self.tell(time, Some(node), pid, kind);
            if became_ready {
                self.tell_node(time, node, NodeChange::Ready);
            }
        }
    }

    /// A node reports input of a program that it could not pass on, or not yet.
    fn input_status(&mut self, time: u64, node: usize, details: &serde_json::Value) {
        match InputStatus::deserialize(details) {
            Ok(status) => {
                if let Some(why) = self.lost.update(time, node, status) {
                    self.tell(time, Some(node), None, ObservationKind::BadMessage { why });
                }
            }
            Err(error) => self.lost.add(node, 1, &error.to_string()),
        }
    }

    /// Lets the director know what a node's init says.
    fn direct_guest(&mut self, node: usize, report: &InitReport) {
        // Whatever follows is done at the present moment, and lasts from then.
        let since = self.since_ready();
        match report {
            InitReport::Stage(name) if name == "mounted" => self.director.mounted(node),
            // From then on it carries out commands.
            InitReport::Stage(name) if name == "workloads" => self.director.listens(since, node),
            InitReport::Command { id, failure } => {
                let failure = failure.as_deref();
                self.director.answered(since, node, *id, failure);
            }
            InitReport::Started { .. }
            | InitReport::Ended { .. }
            | InitReport::NotStarted { .. } => self.director.program(since, node, report),
            _ => {}
        }
    }

    fn stopped(&mut self, time: u64, node: usize, stop: &Stop) {
        self.director.ended(node);
        self.lives[node].ending = Some(stop.to_string());
        let change = match stop {
            Stop::Reached => return,
            Stop::PowerOff => NodeChange::Exited,
            // Guests are started with `panic=-1`, so a panic ends in a reset. Such a node stays down.
            Stop::Reset if self.lives[node].panicked() => NodeChange::Panicked {
                detail: stop.to_string(),
            },
            Stop::Reset => {
                self.lives[node].reset(self.now_ns);
                NodeChange::Reset
            }
            Stop::TripleFault { .. } => NodeChange::TripleFault,
            Stop::HaltedForever { .. } => NodeChange::Stuck {
                how: Stuck::HaltedForEver,
            },
            Stop::Unimplemented(what) => {
                let what = format!("{}: {what}", self.plan.nodes[node].name);
                self.unimplemented = Some(what.clone());
                NodeChange::Unimplemented { what }
            }
        };
        if change != NodeChange::Reset {
            self.prospects.down(node, time, &stop.to_string());
        }
        self.tell_node(time, node, change);
    }

    pub(super) fn tell_node(&mut self, time: u64, node: usize, change: NodeChange) {
        if loses_memory(&change) {
            self.lost.node_stopped(node);
            self.lines_of(time, node, |console, sink| console.end(sink));
        }
        self.tell(time, Some(node), None, ObservationKind::Node(change));
    }

    /// Shows something to the record and to the judges.
    pub(super) fn tell(
        &mut self,
        time: u64,
        node: Option<usize>,
        pid: Option<u32>,
        kind: ObservationKind,
    ) {
        let told = std::mem::replace(&mut self.told_ns, time);
        debug_assert!(
            told <= time && time <= self.now_ns,
            "{kind:?} at {time} is told behind what happened at {told}, at {}",
            self.now_ns
        );
        self.seq += 1;
        let observation = Observation {
            seq: self.seq,
            time_ns: time,
            node: node.map(|node| self.plan.nodes[node].name.as_str()),
            pid,
            kind,
        };
        if let Some(node) = node {
            self.sights.observe(node, &observation.kind);
        }
        if self.keeps {
            self.record.observe(&observation);
        }
        let failed = self.judge.observe(&observation);
        self.note_failure(failed);
    }

    /// Notes whether a property has failed, and keeps what led to the first failure in the logs.
    pub(super) fn note_failure(&mut self, failed: bool) {
        if failed && !self.failed {
            self.failed = true;
            self.record.mark_failure();
            self.consoles.iter_mut().for_each(Excerpt::mark_failure);
        }
    }
}
