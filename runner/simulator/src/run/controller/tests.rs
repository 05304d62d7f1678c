//! Tests that a cloned controller behaves exactly like the original, and that it rejects
//! out-of-order events.

use chaosrun_protocol::{
    Assertion, Envelope, InitReport as Report, Kind, Message, OpKind, Operation, Site, Value,
};
use chaosrun_vmm::machine::{MachineEvent, MachineStop};
use chaosrun_vmm::tape::Stream;
use chaosrun_vmm::time::VirtTime;
use chaosrun_vmm::world::WorldEventKind;

use super::*;
use crate::outcome::model::Verdict;
use crate::plan::sample_plan;

const MS: u64 = 1_000_000;
/// The longest window of the fake world.
const STEP: u64 = 100 * MS;
/// The process ID of the program on each node.
const PROGRAM: u32 = 70;

/// A scenario with every kind of property and every kind of fault trigger.
const SCENARIO: &str = r#"scenario "m" schema=1 {
    guest "app" binary="app"
    network "lan"
    node "n" replicas=3 { guest "app"; network "lan"; disk "data" size="1MiB" }
    faults {
        at "1s" { process-pause "n1" process="app" for="700ms" }
        every "3s" jitter="1s" { kill any=1 restart-after="500ms" }
        after console="/became leader$/" times=3 delay="50ms..300ms" { pause any=1 for="400ms" }
        random rate="2/s" from="network,disk,clock" until="8s"
        budget nodes="minority" gap="100ms"
        quiet "5s"
    }
    properties {
        assertions
        always "safety"
        never console="panicked at"
        never "seen at most rarely" console="tick 13"
        sometimes "snapshots happen" console="snapshot written"
        eventually "elected" within="5s" after="quiet"
        reachable "compaction finished"
        exit "n1" process="app" code=0
        no-panic
        no-hang within="4s"
        progress "commit" within="4s" after="quiet"
        converge "commit" within="3s" after="last-fault"
        unique "leader" per="term"
        monotonic "term"
        linearizable "kv" model="kv"
        append-list "txn"
    }
    run duration="15s" stop-on-failure=#false
}
"#;

fn plan() -> Plan {
    sample_plan(SCENARIO)
}

/// The end time and the events of one window.
type FakeBatch = (u64, Vec<WorldEvent>);

/// A world of three nodes without machines, which produce random events.
struct FakeWorld {
    stream: Stream,
    now: u64,
    up: [bool; 3],
    /// The pending history operation of each node's client.
    open: [Option<Operation>; 3],
    count: u64,
    events: Vec<WorldEvent>,
}

impl FakeWorld {
    fn new() -> Self {
        let mut world = Self {
            stream: Tape::new(7).stream("toy"),
            now: 0,
            up: [false; 3],
            open: [const { None }; 3],
            count: 0,
            events: Vec::new(),
        };
        (0..3).for_each(|node| world.start(node));
        world
    }

    fn add(&mut self, node: usize, kind: WorldEventKind) {
        self.events.push(WorldEvent {
            time: VirtTime(self.now),
            node: Some(node),
            kind,
        });
    }

    fn send(&mut self, node: usize, pid: u32, message: Message) {
        let bytes = Envelope { pid, message }.encode();
        self.add(node, WorldEventKind::Machine(MachineEvent::Sdk(bytes)));
    }

    fn print(&mut self, node: usize, text: &str) {
        self.add(
            node,
            WorldEventKind::Machine(MachineEvent::Console(text.into())),
        );
    }

    fn start(&mut self, node: usize) {
        (self.up[node], self.open[node]) = (true, None);
        self.add(node, WorldEventKind::Started);
        self.print(node, "booting\n");
        for name in ["mounted", "workloads"] {
            let name = name.to_owned();
            self.send(node, INIT_PID, Message::Init(Report::Stage { name }));
        }
        let started = Report::ProcessStarted {
            process: "app".to_owned(),
            pid: PROGRAM,
            attempt: 1,
        };
        self.send(node, INIT_PID, Message::Init(started));
        let details = String::new();
        self.send(node, PROGRAM, Message::SetupComplete { details });
    }

    fn apply(&mut self, command: &WorldCommand) {
        match command {
            WorldCommand::PowerLoss { node, .. } | WorldCommand::Kill { node } => {
                self.up[*node] = false
            }
            WorldCommand::Start { node } => self.start(*node),
            _ => {}
        }
    }

    /// Generates the events of a window that ends at `now`.
    fn advance(&mut self, now: u64) -> FakeBatch {
        let begin = self.now;
        for node in (0..3).filter(|node| self.up[*node]).collect::<Vec<usize>>() {
            self.now = self.stream.range(self.now, now).max(self.now);
            for _ in 0..self.stream.below(4) {
                self.random_event(node);
            }
        }
        assert!(begin <= self.now && self.now <= now);
        self.now = now;
        (now, std::mem::take(&mut self.events))
    }

    fn random_event(&mut self, node: usize) {
        self.count += 1;
        let count = self.count;
        match self.stream.below(14) {
            0 => self.print(node, &format!("tick {}\n", count % 40)),
            1 => self.print(node, "n: became lea"),
            2 => self.print(node, "der"),
            3 => self.print(node, "\r\nsnapshot written\n$ "),
            4 | 5 => self.publish(node, "commit", count / 10),
            6 => self.publish(node, "term", count / 20),
            7 => self.publish(node, "leader", count / 50),
            8 => self.assert("safety", Kind::Always, !count.is_multiple_of(97), node),
            9 => self.assert("elected", Kind::Sometimes, count.is_multiple_of(5), node),
            10 => self.send(
                node,
                PROGRAM,
                Message::Event {
                    name: "step".to_owned(),
                    details: format!("{{\"n\":{count}}}"),
                },
            ),
            11 if count.is_multiple_of(40) => {
                self.up[node] = false;
                let stop = if count.is_multiple_of(80) {
                    MachineStop::Reset
                } else {
                    MachineStop::PowerOff
                };
                self.add(node, WorldEventKind::Stopped(stop));
            }
            _ => self.operate(node),
        }
    }

    fn publish(&mut self, node: usize, key: &str, value: u64) {
        let (key, value) = (key.to_owned(), Value::Uint(value));
        self.send(node, PROGRAM, Message::Publish { key, value });
    }

    fn assert(&mut self, message: &str, kind: Kind, condition: bool, node: usize) {
        let site = Site {
            kind,
            message: message.to_owned(),
            file: "app.rs".to_owned(),
            module: "app".to_owned(),
            line: 3,
            column: 5,
        };
        let assertion = Assertion {
            site,
            condition,
            details: "{}".to_owned(),
        };
        self.send(node, PROGRAM, Message::Assert(assertion));
    }

    /// Invokes a history operation, or completes the pending one.
    fn operate(&mut self, node: usize) {
        let count = self.count;
        let operation = match self.open[node].take() {
            Some(open) => Operation {
                op: OpKind::Ok,
                ..open
            },
            None => {
                let (history, f, key, value) = match self.stream.below(2) {
                    0 => ("kv", "write", Some("a".to_owned()), count.to_string()),
                    _ => ("txn", "txn", None, format!("[[\"append\",\"x\",{count}]]")),
                };
                let begun = Operation {
                    history: history.to_owned(),
                    process: 0,
                    op: OpKind::Invoke,
                    f: f.to_owned(),
                    key,
                    value,
                };
                self.open[node] = Some(begun.clone());
                begun
            }
        };
        self.send(node, PROGRAM, Message::History(operation));
    }
}

/// The controller's response to a window: commands, next deadline and reason to end.
type ControllerResponse = (Vec<WorldCommand>, Option<u64>, Option<RunEndReason>);

fn deliver(controller: &mut RunController<'_>, (now, events): &FakeBatch) -> ControllerResponse {
    controller.advance(*now, Vec::new(), events.clone());
    controller.check_ready();
    let commands = controller.due_commands();
    (
        commands,
        controller.next_deadline(),
        controller.end_reason(),
    )
}

/// Runs a controller against the fake world, and returns the events of every window.
fn recorded_run(plan: &Plan) -> Vec<FakeBatch> {
    let mut controller = RunController::new(plan, &Tape::new(3), None);
    let mut world = FakeWorld::new();
    let mut all = Vec::new();
    let mut next = 0;
    loop {
        all.push(world.advance(next));
        let (commands, time, over) = deliver(&mut controller, &all[all.len() - 1]);
        commands.iter().for_each(|command| world.apply(command));
        if over.is_some() {
            return all;
        }
        next = time.unwrap_or(u64::MAX).min(next + STEP);
    }
}

/// Delivers the remaining windows to a controller. Returns its responses, and the outcome with and
/// without JSON encoding.
fn finish_run(
    mut controller: RunController<'_>,
    rest: &[FakeBatch],
) -> (Vec<ControllerResponse>, String, crate::run::RunOutcome) {
    let responses: Vec<ControllerResponse> = rest
        .iter()
        .map(|batch| deliver(&mut controller, batch))
        .collect();
    let ended = controller.end(&RunEndReason::Complete, |_| Default::default());
    let outcome = controller.into_outcome(RunEndReason::Complete, ended, WorldSummary::default());
    let json = serde_json::to_string(&outcome).expect("an outcome serializes");
    (responses, json, outcome)
}

#[test]
fn a_clone_taken_mid_run_produces_the_same_outcome() {
    let plan = plan();
    let run = recorded_run(&plan);
    let begin = RunController::new(&plan, &Tape::new(3), None);
    let (whole, report, outcome) = finish_run(begin.clone(), &run);
    // The comparison is meaningful only if the run has varied verdicts, faults and reboots.
    for verdict in [Verdict::Pass, Verdict::Fail] {
        let judgements = outcome.results.iter();
        let count = judgements.filter(|j| j.verdict == verdict).count();
        assert!(count > 3, "{count} {verdict:?}: {report}");
    }
    assert!(outcome.faults.len() > 3, "{:?}", outcome.faults);
    assert!(outcome.boots.iter().sum::<u64>() > 4, "{:?}", outcome.boots);
    let mut controller = begin;
    for (split, batch) in run.iter().enumerate() {
        if split % 9 == 5 {
            // The first clone finishes before the second starts, which would expose any shared
            // state.
            let (first, second) = (controller.clone(), controller.clone());
            for copy in [first, second] {
                let (responses, bytes, other) = finish_run(copy, &run[split..]);
                assert_eq!(responses, whole[split..], "cut at {split}");
                assert_eq!(bytes, report, "cut at {split}");
                assert_eq!(other.events, outcome.events, "cut at {split}");
                assert_eq!(other.consoles, outcome.consoles, "cut at {split}");
            }
        }
        deliver(&mut controller, batch);
    }
}

/// A controller at 5 ms of virtual time.
fn at_five(plan: &Plan) -> RunController<'_> {
    let mut controller = RunController::new(plan, &Tape::new(3), None);
    controller.advance(5 * MS, Vec::new(), Vec::new());
    controller
}

/// Console events at these times, in milliseconds.
fn events(at: &[u64]) -> Vec<WorldEvent> {
    let event = |ms: &u64| WorldEvent {
        time: VirtTime(ms * MS),
        node: Some(0),
        kind: WorldEventKind::Machine(MachineEvent::Console(b"x".to_vec())),
    };
    at.iter().map(event).collect()
}

#[test]
fn events_in_time_order_are_accepted() {
    let plan = plan();
    let mut controller = at_five(&plan);
    controller.advance(9 * MS, Vec::new(), events(&[5, 6, 6, 9]));
    controller.advance(9 * MS, Vec::new(), events(&[9]));
}

#[test]
#[should_panic(expected = "time went back")]
fn time_does_not_go_back() {
    let plan = plan();
    at_five(&plan).advance(4 * MS, Vec::new(), Vec::new());
}

#[test]
#[should_panic(expected = "outside the window")]
fn events_from_the_past_are_rejected() {
    let plan = plan();
    at_five(&plan).advance(9 * MS, Vec::new(), events(&[4]));
}

#[test]
#[should_panic(expected = "outside the window")]
fn events_from_the_future_are_rejected() {
    let plan = plan();
    at_five(&plan).advance(9 * MS, Vec::new(), events(&[10]));
}

#[test]
#[should_panic(expected = "events are unsorted")]
fn unsorted_events_are_rejected() {
    let plan = plan();
    at_five(&plan).advance(9 * MS, Vec::new(), events(&[7, 6]));
}

#[test]
#[should_panic(expected = "a fault in the quiet period")]
fn no_fault_begins_in_the_quiet_period() {
    let plan = plan();
    let mut controller = at_five(&plan);
    let begins = FaultAction::Record {
        id: 1,
        source: "at 1".to_owned(),
        stage: FaultTransition::Begin,
        fault: crate::outcome::event::InjectedFault::new("pause", "node", &["n1"]),
    };
    controller.apply_actions(vec![begins.clone()]);
    controller.apply_actions(vec![FaultAction::Quiet, begins]);
}
