//! Conversion of the simulated cluster's raw events into observations for the checkers, the fault
//! injector and the event log.

use chaosrun_protocol::control::{TestCommands, TestListing};
use chaosrun_protocol::input::InputStatus;
use chaosrun_protocol::setup::{
    BY_PROBE, CHOOSING_STAGE, OUTPUT_EVENT, PORTS_EVENT, SERVER_EVENT, SUITE_EVENT, WORKLOAD_EVENT,
};
use chaosrun_vmm::machine::{MachineEvent, MachineStop};
use chaosrun_vmm::world::{WorldEvent, WorldEventKind};
use serde::Deserialize;

use super::{INIT_PID, RunController};
use crate::host_memory::monitor::notify_once;
use crate::outcome::event::RunEventKind;
use crate::plan::workload::STORE_EVENT;
use crate::property::checker::ConsoleLine;
use crate::property::decode::decode;
use crate::property::exit::loses_memory;
use crate::property::observation::{
    HistoryStep, HistoryStepKind, InitObservation, NodeChange, Observation, ObservationKind,
    ProcessExitStatus, StuckKind,
};
use crate::property::{ATTEMPT_EVENT, MAJORITY_EVENT};
use crate::run::logs::console::{ConsoleReader, recorded_text};
use crate::run::logs::excerpt::LogExcerpt;
use crate::run::observed::ObservedValue;
use chaosrun_faults::BURST_PROCESS;
use chaosrun_policies::GuestOutput;

const RELAYED_EVENTS: [&str; 6] = [
    SERVER_EVENT,
    SUITE_EVENT,
    OUTPUT_EVENT,
    PORTS_EVENT,
    ATTEMPT_EVENT,
    MAJORITY_EVENT,
];

impl RunController<'_> {
    /// Dispatches one event of the world.
    pub(super) fn on_world_event(&mut self, event: WorldEvent) {
        let time = event.time.as_nanos();
        let Some(node) = event.node else {
            return;
        };
        match event.kind {
            WorldEventKind::Machine(event) => self.on_machine_event(time, node, event),
            WorldEventKind::Stopped(stop) => self.on_node_stopped(time, node, &stop),
            WorldEventKind::Unflushed { bytes } => {
                self.tell_policies(self.now_ns, node, GuestOutput::Unflushed(bytes))
            }
            WorldEventKind::Started => {
                self.startup.on_start(node);
                let change = if self.lifecycles[node].on_start() {
                    NodeChange::Booting
                } else {
                    NodeChange::Restarted
                };
                self.emit_node_change(time, node, change);
            }
        }
    }

    /// Dispatches one output of a node's machine.
    fn on_machine_event(&mut self, time: u64, node: usize, event: MachineEvent) {
        match event {
            MachineEvent::Console(bytes) => self.on_console_output(time, node, bytes),
            MachineEvent::Sdk(bytes) => self.on_sdk_message(time, node, &bytes),
            MachineEvent::BadSdkCall(why) => {
                if !self.rate_limits[node].try_consume(time, 0) {
                    return;
                }
                self.lost
                    .add(node, 1, &format!("an SDK call was refused: {why}"));
                let kind = ObservationKind::BadMessage { why };
                self.emit(time, Some(node), None, kind);
            }
            MachineEvent::Control(_) => {}
            MachineEvent::IgnoresInterrupts { vcpu, rip } => {
                self.lifecycles[node].on_lockup(vcpu);
                let how = StuckKind::InterruptsOff { vcpu, rip };
                self.emit_node_change(time, node, NodeChange::Stuck { kind: how });
            }
            MachineEvent::TakesInterrupts { vcpu } => {
                if self.lifecycles[node].on_lockup_end(vcpu) {
                    self.emit_node_change(time, node, NodeChange::Unstuck);
                }
            }
        }
    }

    fn on_console_output(&mut self, time: u64, node: usize, bytes: Vec<u8>) {
        if self.plan.nodes[node].console.capture && self.keeps_logs {
            bytes
                .iter()
                .for_each(|byte| self.consoles[node].push(*byte));
        }
        self.with_console_lines(time, node, |console, sink| console.push(time, &bytes, sink));
        self.emit(time, Some(node), None, ObservationKind::Console(bytes));
    }

    /// Matches patterns against incomplete console lines that have been idle long enough.
    pub(super) fn flush_idle_lines(&mut self) {
        let now = self.now_ns;
        for node in 0..self.console_readers.len() {
            self.with_console_lines(now, node, |console, sink| console.flush_idle(now, sink));
        }
    }

    /// Calls `produce` on a node's console reader, and handles the lines that it yields.
    pub(super) fn with_console_lines(
        &mut self,
        time: u64,
        node: usize,
        produce: impl FnOnce(&mut ConsoleReader, &mut dyn FnMut(&ConsoleLine<'_>)),
    ) {
        let mut console = std::mem::take(&mut self.console_readers[node]);
        produce(&mut console, &mut |line| {
            self.on_console_line(time, node, line)
        });
        self.console_readers[node] = console;
    }

    /// Handles a console line, which may be incomplete.
    fn on_console_line(&mut self, time: u64, node: usize, line: &ConsoleLine<'_>) {
        self.lifecycles[node].on_console_line(line.text);
        self.lost.console_line(node, line);
        self.injector
            .executor
            .control
            .watch_for_wreck(node, line.text);
        if self.readiness.on_console_line(node, line) {
            self.emit_node_change(time, node, NodeChange::Ready);
        }
        self.tell_policies(time, node, GuestOutput::Console(line));
        if line.ended {
            self.on_activity(time, Some(node), line.text);
            for (name, value) in self.log_patterns.clone().values_in(line.text) {
                self.set_value(time, node, name, value);
            }
        }
        if let Some(line) = recorded_text(line) {
            self.seq += 1;
            if self.keeps_logs {
                let spec = &self.plan.nodes[node];
                self.new_lines
                    .extend(spec.console.capture.then(|| (node, line.clone())));
                let event = RunEventKind::Console { line };
                self.recorder.add(self.seq, time, Some(&spec.name), event);
            }
        }
    }

    /// Handles a console line, the name of an event or published value, or the outcome of an operation.
    fn on_activity(&mut self, time: u64, node: Option<usize>, text: &str) {
        let rare_class = self.activity_clock.record(time, node, text);
        if let Some(node) = node {
            self.tell_policies(
                self.now_ns,
                node,
                GuestOutput::Activity { text, rare_class },
            );
        }
    }

    fn on_sdk_message(&mut self, time: u64, node: usize, bytes: &[u8]) {
        if !self.rate_limits[node].try_consume(time, bytes.len()) {
            return;
        }
        let (pid, kinds) = decode(bytes);
        match &kinds[..] {
            [ObservationKind::Event { name, details }] if name == InputStatus::EVENT => {
                return self.on_input_status(time, node, details);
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
        for mut kind in kinds {
            if let ObservationKind::Init(report) = &mut kind
                && pid == Some(INIT_PID)
            {
                let now = self.since_ready();
                self.injector
                    .input(|it, _| it.excuse_casualty(now, node, report));
            }
            if let ObservationKind::Publish { key, value } = &kind {
                self.tell_policies(time, node, GuestOutput::Value { key, value });
            }
            if let ObservationKind::History(step) = &kind {
                self.on_history_step(time, node, step);
            }
            if let ObservationKind::Event { name, .. }
            | ObservationKind::Publish { key: name, .. } = &kind
            {
                self.on_activity(time, Some(node), name);
            }
            let became_ready = match &kind {
                ObservationKind::Setup { details } => {
                    let at = self.ready_ns.map(|ready| time.saturating_sub(ready));
                    self.injector
                        .input(|it, source| it.on_program_ready(at, node, source));
                    if details.get(BY_PROBE).is_none() {
                        self.readiness.on_program_setup();
                    }
                    self.readiness.on_setup_complete(node, pid.unwrap_or(0))
                }
                ObservationKind::Event { name, details } => {
                    self.on_guest_event(time, node, name, details);
                    self.readiness.on_event(node, name)
                }
                ObservationKind::Assert(_) => {
                    self.readiness.rule_out_jobs(node);
                    false
                }
                // Any program can send init's messages, so accept them only from PID 1.
                ObservationKind::Init(report) if pid == Some(INIT_PID) => {
                    if let InitObservation::Ended {
                        process, status, ..
                    } = report
                    {
                        self.on_program_end(node, process, *status);
                    }
                    self.on_init_report(node, report);
                    self.startup.on_init_report(node, time, report);
                    false
                }
                _ => false,
            };
            self.emit(time, Some(node), pid, kind);
            if became_ready {
                self.emit_node_change(time, node, NodeChange::Ready);
            }
        }
    }

    fn on_guest_event(&mut self, time: u64, node: usize, name: &str, details: &serde_json::Value) {
        let now = self.since_ready();
        if name == TestCommands::EVENT
            && let Ok(listing) = TestListing::deserialize(details)
        {
            self.injector.input(|it, _| {
                it.driver
                    .on_test_listing(now, node, listing, &mut it.control)
            });
        }
        self.tell_policies(time, node, GuestOutput::Event(name));
        if name == WORKLOAD_EVENT {
            self.operations.on_workload_status(self.plan, details);
            self.injector
                .executor
                .acknowledgements
                .on_recoveries(details["recoveries"].as_u64().unwrap_or(0));
            self.await_early_end(time, details);
        }
        if name == PORTS_EVENT {
            self.operations.on_listener();
        }
        if name == STORE_EVENT {
            self.operations.on_store_step(details);
            self.on_store_step(details);
        }
        if name == "chaosrun.stop-faults" {
            self.injector
                .input(|it, _| it.stop_faults(now, details["ns"].as_u64().unwrap_or(0)));
        }
        if name == OUTPUT_EVENT {
            self.injector
                .executor
                .driver
                .on_command_output(node, details);
        }
    }

    fn on_history_step(&mut self, time: u64, node: usize, step: &HistoryStep) {
        self.lost.history_step(self.plan, &step.history);
        self.traffic.on_history_step(time, node, step);
        self.operations
            .on_history_step(&self.plan.nodes[node].name, step);
        let at = self.ready_ns.map_or(0, |ready| time.saturating_sub(ready));
        self.injector
            .executor
            .acknowledgements
            .on_history_step(at, node, step);
        match step.step {
            HistoryStepKind::Invoke => {}
            HistoryStepKind::Ok => self.on_activity(time, None, "succeeded"),
            _ => self.on_activity(time, None, "failed"),
        }
    }

    /// Handles init's report about program output that it could not forward, or not yet.
    fn on_input_status(&mut self, time: u64, node: usize, details: &serde_json::Value) {
        match InputStatus::deserialize(details) {
            Ok(status) => {
                if let Some(why) = self.lost.update(time, node, status) {
                    self.emit(time, Some(node), None, ObservationKind::BadMessage { why });
                }
            }
            Err(error) => self.lost.add(node, 1, &error.to_string()),
        }
    }

    fn on_program_end(&mut self, node: usize, program: &str, status: ProcessExitStatus) {
        self.readiness
            .on_program_end(self.plan, (node, program), status);
        if self.ready_ns.is_none()
            && let Some(warning) = self.startup.count_failure(node, program, status)
        {
            notify_once(warning);
        }
    }

    /// Forwards a report of a node's init to the fault injector.
    fn on_init_report(&mut self, node: usize, report: &InitObservation) {
        // Use the current time, not the event's: any resulting fault starts now.
        let since = self.since_ready();
        self.injector.input(|it, source| match report {
            InitObservation::Stage(name) if name == "mounted" => it.on_disks_mounted(node),
            InitObservation::Stage(name) if name == CHOOSING_STAGE => it.control.choose_guest(node),
            // From this stage on, init accepts requests.
            InitObservation::Stage(name) if name == "workloads" => {
                it.on_init_listening(since, node)
            }
            InitObservation::Command { id, failure } => {
                let failure = failure.as_deref();
                it.on_init_reply(since, node, *id, failure, source);
            }
            InitObservation::Started { .. }
            | InitObservation::Ended { .. }
            | InitObservation::NotStarted { .. } => {
                it.on_process_report(since, node, report, source)
            }
            _ => {}
        });
    }

    fn on_node_stopped(&mut self, time: u64, node: usize, stop: &MachineStop) {
        self.injector
            .input(|it, source| it.on_node_exit(node, source));
        self.lifecycles[node].ending = Some(stop.to_string());
        let change = match stop {
            MachineStop::Reached => return,
            MachineStop::PowerOff => NodeChange::Exited,
            // Guests boot with `panic=-1`, so a kernel panic ends in a reset. Such a node stays
            // down.
            MachineStop::Reset if self.lifecycles[node].panicked() => NodeChange::Panicked {
                detail: stop.to_string(),
            },
            MachineStop::Reset => {
                self.lifecycles[node].on_reset(self.now_ns);
                NodeChange::Reset
            }
            MachineStop::TripleFault { .. } => NodeChange::TripleFault,
            MachineStop::HaltedForever { .. } => NodeChange::Stuck {
                kind: StuckKind::HaltedForever,
            },
            MachineStop::Unimplemented(feature) => {
                let feature = format!("{}: {feature}", self.plan.nodes[node].name);
                self.unimplemented = Some(feature.clone());
                NodeChange::Unimplemented { feature }
            }
        };
        if change != NodeChange::Reset {
            self.startup.on_down(node, time, &stop.to_string());
        }
        self.emit_node_change(time, node, change);
    }

    pub(super) fn emit_node_change(&mut self, time: u64, node: usize, change: NodeChange) {
        if loses_memory(&change) {
            self.lost.node_stopped(node);
            self.early_end.is_done = false;
            self.with_console_lines(time, node, |console, sink| console.end(sink));
        }
        self.emit(time, Some(node), None, ObservationKind::Node(change));
    }

    /// Numbers an observation and passes it to the event log and the checkers.
    pub(super) fn emit(
        &mut self,
        time: u64,
        node: Option<usize>,
        pid: Option<u32>,
        kind: ObservationKind,
    ) {
        let previous = std::mem::replace(&mut self.last_emit_ns, time);
        debug_assert!(
            previous <= time && time <= self.now_ns,
            "{kind:?} at {time} ns is out of order: the previous observation was at {previous} \
             ns, and now is {} ns",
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
            if let ObservationKind::Publish { key, value } = &observation.kind {
                self.set_value(time, node, key, ObservedValue::of(value));
            }
            self.start_order
                .observe(self.plan, time, node, &observation.kind);
            self.observed_state.observe(node, &observation.kind);
        }
        if let Some(health) = &mut self.health {
            health.observe(&observation);
        }
        if let ObservationKind::Event { name, details } = &observation.kind
            && name == SUITE_EVENT
        {
            self.injector.executor.driver.on_suite_event(details);
            self.operations.on_suite_event(details);
            if details["has_begun"] == true {
                self.injector.executor.acknowledgements.on_load_begun();
            }
            if let Some(ready) = self.ready_ns
                && details["code"] == 0
            {
                self.injector
                    .executor
                    .acknowledgements
                    .on_success(time.saturating_sub(ready));
            }
        }
        if let ObservationKind::FaultBegan { id, .. } = observation.kind
            && self.injector.executor.is_fault(id)
        {
            self.operations.on_fault(self.plan);
        }
        // The console has that output, and the properties have the results.
        let is_relayed = matches!(
            &observation.kind,
            ObservationKind::Event { name, .. } if RELAYED_EVENTS.contains(&&**name)
        );
        // The log has the faults that cause these.
        let is_burst = match &observation.kind {
            ObservationKind::Init(
                InitObservation::Started { process, .. } | InitObservation::Ended { process, .. },
            ) => process == BURST_PROCESS,
            _ => false,
        };
        if self.keeps_logs && !is_relayed && !is_burst {
            self.recorder.observe(&observation);
        }
        let failed = self.checkers.observe(&observation);
        self.note_failure(failed);
    }

    fn set_value(&mut self, time: u64, node: usize, name: &str, value: ObservedValue) {
        if let Some(peaks) = &mut self.peaks {
            peaks.before_update(&self.observed_state, (name, node), value, time);
        }
        self.observed_state.set(name, node, value);
    }

    /// Records the first failure of a property, and protects the log entries that led to it.
    pub(super) fn note_failure(&mut self, failed: bool) {
        if failed && !self.failed {
            self.failed = true;
            self.recorder.mark_failure();
            self.consoles.iter_mut().for_each(LogExcerpt::mark_failure);
        }
    }
}
