//! The event recorder, which builds the size-bounded event log that reports show and `events.jsonl`
//! stores.

use std::collections::BTreeMap;

use super::excerpt::{LogExcerpt, Weighted};
use crate::outcome::event::{
    AssertLocation, AssertType, AssertionRecord, FaultRecord, NodeLifecycle, RunEvent,
    RunEventKind, SetupRecord,
};
use crate::outcome::heap_size::of_json;
use crate::outcome::init_event::InitEvent;
use crate::property::observation::{
    AssertionHit, AssertionKind, AssertionSite, InitObservation, NodeChange, Observation,
    ObservationKind, PublishedValue, RunPhase, StuckKind,
};

/// The limit on guest events in the log, for all nodes together. Each node gets an equal share, so
/// that one flooding node cannot displace the others. Events that guests do not produce are never
/// dropped.
const MAX_EVENTS: usize = 400_000;
/// The limit on the memory of those events.
const MAX_BYTES: usize = 128 << 20;

/// The event log of a run in progress.
#[derive(Debug, Clone)]
pub(crate) struct EventRecorder {
    /// The events that are never dropped.
    events: Vec<RunEvent>,
    /// The memory limit for each node's guest events, in bytes.
    share: usize,
    guest_events: BTreeMap<String, LogExcerpt<SizedEvent>>,
    failed: bool,
    /// The number of injected faults, by kind.
    pub faults: BTreeMap<String, u64>,
}

/// An event that a guest can produce without limit, with its memory use.
#[derive(Debug, Clone)]
struct SizedEvent {
    event: RunEvent,
    bytes: usize,
}

impl Weighted for SizedEvent {
    fn weight(&self) -> usize {
        self.bytes.max(MAX_BYTES / MAX_EVENTS)
    }
}

impl EventRecorder {
    /// Creates an empty log for a cluster of this many nodes.
    pub fn new(nodes: usize) -> Self {
        Self {
            events: Vec::new(),
            share: MAX_BYTES / nodes.max(1),
            guest_events: BTreeMap::new(),
            failed: false,
            faults: BTreeMap::new(),
        }
    }

    /// Protects the events that led to the first failure from being dropped.
    pub fn mark_failure(&mut self) {
        self.failed = true;
        self.guest_events
            .values_mut()
            .for_each(LogExcerpt::mark_failure);
    }

    /// Removes a fault of this kind from the count, because it had no effect on any target.
    pub fn uncount_fault(&mut self, kind: &str) {
        if let Some(count) = self.faults.get_mut(kind) {
            *count = count.saturating_sub(1);
        }
    }

    /// Adds an event. If its node has used up its share, older guest events of that node are
    /// dropped.
    pub fn add(&mut self, seq: u64, time_ns: u64, node: Option<&str>, kind: RunEventKind) {
        if let RunEventKind::Fault(recorder) = &kind
            && recorder.fault.is_start()
            && recorder.fault.action_name().is_none()
        {
            *self.faults.entry(recorder.fault.name.clone()).or_default() += 1;
        }
        let bytes = guest_event_bytes(&kind);
        let event = RunEvent::new(seq, time_ns, node, kind);
        let (Some(node), Some(bytes)) = (node, bytes) else {
            return self.events.push(event);
        };
        let excerpt = self.guest_events.entry(node.to_owned());
        let excerpt = excerpt.or_insert_with(|| LogExcerpt::new(self.share));
        if self.failed {
            excerpt.mark_failure();
        }
        excerpt.push(SizedEvent { event, bytes });
    }

    /// Adds the event for an observation, if reports show observations of its kind.
    pub fn observe(&mut self, observation: &Observation<'_>) {
        if let Some(kind) = to_event(&observation.kind) {
            self.add(observation.seq, observation.time_ns, observation.node, kind);
        }
    }

    pub fn fault_events(&self) -> Vec<RunEvent> {
        let is_fault = |event: &&RunEvent| matches!(event.kind, RunEventKind::Fault(_));
        self.events.iter().filter(is_fault).cloned().collect()
    }

    /// Returns the retained events in order, and the number dropped for each node.
    pub fn finish(self) -> (Vec<RunEvent>, BTreeMap<String, u64>) {
        let mut events = self.events;
        let mut dropped = BTreeMap::new();
        for (node, excerpt) in self.guest_events {
            for section in excerpt.into_sections() {
                if section.omitted > 0 {
                    *dropped.entry(node.clone()).or_default() += section.omitted;
                }
                events.extend(section.entries.into_iter().map(|entry| entry.event));
            }
        }
        events.sort_unstable_by_key(|event| event.seq);
        (events, dropped)
    }
}

/// The approximate memory use of an event that guests can produce without limit. Returns `None` for
/// other events.
fn guest_event_bytes(kind: &RunEventKind) -> Option<usize> {
    let inside = match kind {
        RunEventKind::Console { line } => line.len(),
        RunEventKind::Guest { name, details } => name.len() + of_json(details),
        RunEventKind::Published { key, value } => key.len() + of_json(value),
        RunEventKind::Setup { antithesis_setup } => of_json(&antithesis_setup.details),
        RunEventKind::Assertion { antithesis_assert } => {
            let AssertionRecord {
                id,
                message,
                details,
                location,
                ..
            } = antithesis_assert;
            let place = location.file.len() + location.function.len();
            id.len() + message.len() + place + of_json(details)
        }
        _ => return None,
    };
    Some(size_of::<RunEvent>() + inside)
}

/// Converts an observation to an event. Returns `None` for console output and faults, which the
/// controller logs in more detail, and for observations that only checkers need.
fn to_event(kind: &ObservationKind) -> Option<RunEventKind> {
    Some(match kind {
        ObservationKind::Catalog(site) => assertion_event(site, None),
        ObservationKind::Assert(hit) => assertion_event(&hit.site, Some(hit)),
        ObservationKind::Setup { details } => RunEventKind::Setup {
            antithesis_setup: SetupRecord {
                status: "complete".to_owned(),
                details: details.clone(),
            },
        },
        ObservationKind::Event { name, details } => RunEventKind::Guest {
            name: name.clone(),
            details: details.clone(),
        },
        ObservationKind::Publish { key, value } => RunEventKind::Published {
            key: key.clone(),
            value: published(value),
        },
        ObservationKind::Init(report) => return init_event(report),
        ObservationKind::Node(change) => node_event(change)?,
        ObservationKind::Phase(phase) => RunEventKind::Phase {
            phase: phase_name(*phase).to_owned(),
        },
        ObservationKind::BadMessage { why } => RunEventKind::Guest {
            name: InitEvent::BadMessage.name().to_owned(),
            details: why.clone().into(),
        },
        ObservationKind::Console(_)
        | ObservationKind::History(_)
        | ObservationKind::FaultPoint { .. }
        | ObservationKind::FaultBegan { .. }
        | ObservationKind::FaultEnded { .. } => return None,
    })
}

/// Converts a published value to JSON. Integers beyond 64 bits become strings, because JSON readers
/// cannot represent them.
fn published(value: &PublishedValue) -> serde_json::Value {
    match value {
        PublishedValue::Number(number) => match (i64::try_from(*number), u64::try_from(*number)) {
            (Ok(number), _) => number.into(),
            (_, Ok(number)) => number.into(),
            _ => number.to_string().into(),
        },
        PublishedValue::Text(text) => text.as_str().into(),
    }
}

/// The names of the guest events that chaosrun generates itself. No program sends them, so triggers
/// cannot wait for them.
pub const BUILT_IN_EVENTS: [&str; 8] = [
    InitEvent::AllEnded.name(),
    InitEvent::BadMessage.name(),
    InitEvent::CommandFailed.name(),
    InitEvent::NothingLeft.name(),
    InitEvent::ProcessEnded.name(),
    InitEvent::ProcessNotStarted.name(),
    InitEvent::ProcessStarted.name(),
    InitEvent::SetupError.name(),
];

fn init_event(report: &InitObservation) -> Option<RunEventKind> {
    let (event, details) = match report {
        InitObservation::Stage(_) => return None,
        InitObservation::Started { process, pid } => (
            InitEvent::ProcessStarted,
            serde_json::json!({ "process": process, "pid": pid }),
        ),
        InitObservation::Ended {
            process,
            pid,
            status,
            by_fault,
        } => (
            InitEvent::ProcessEnded,
            serde_json::json!({
                "process": process, "pid": pid, "status": status.to_string(), "by_fault": by_fault,
            }),
        ),
        InitObservation::NotStarted { process, reason } => (
            InitEvent::ProcessNotStarted,
            serde_json::json!({ "process": process, "reason": reason }),
        ),
        InitObservation::Error(text) => {
            (InitEvent::SetupError, serde_json::json!({ "text": text }))
        }
        InitObservation::NothingLeft => (InitEvent::NothingLeft, serde_json::Value::Null),
        InitObservation::AllEnded => (InitEvent::AllEnded, serde_json::Value::Null),
        InitObservation::Command { failure: None, .. } => return None,
        InitObservation::Command {
            id,
            failure: Some(why),
        } => (
            InitEvent::CommandFailed,
            serde_json::json!({ "id": id, "why": why }),
        ),
    };
    Some(RunEventKind::Guest {
        name: event.name().to_owned(),
        details,
    })
}

fn phase_name(phase: RunPhase) -> &'static str {
    match phase {
        RunPhase::Ready => "ready",
        RunPhase::Quiet => "quiet",
        RunPhase::End => "end",
    }
}

fn node_event(change: &NodeChange) -> Option<RunEventKind> {
    let (state, detail) = match change {
        NodeChange::Booting => (NodeLifecycle::Booting, None),
        NodeChange::Ready => (NodeLifecycle::Ready, None),
        NodeChange::Crashed => (NodeLifecycle::Crashed, None),
        NodeChange::Restarted => (NodeLifecycle::Restarted, None),
        NodeChange::Paused => (NodeLifecycle::Paused, None),
        NodeChange::Resumed => (NodeLifecycle::Resumed, None),
        NodeChange::Panicked { detail } => (NodeLifecycle::Panicked, Some(detail.clone())),
        NodeChange::Exited => (NodeLifecycle::Exited, None),
        NodeChange::Reset => (
            NodeLifecycle::Exited,
            Some("the guest reset the machine".to_owned()),
        ),
        NodeChange::Stuck { kind } => (NodeLifecycle::Panicked, Some(describe_stuck(*kind))),
        NodeChange::Unstuck => return None,
        NodeChange::TripleFault => (NodeLifecycle::Panicked, Some("triple fault".to_owned())),
        NodeChange::Unimplemented { feature } => (NodeLifecycle::Panicked, Some(feature.clone())),
    };
    Some(RunEventKind::Node { state, detail })
}

fn describe_stuck(how: StuckKind) -> String {
    match how {
        StuckKind::HaltedForever => "stuck: halted with no interrupt that could wake it".to_owned(),
        StuckKind::InterruptsOff { vcpu, rip } => {
            format!("stuck: vCPU {vcpu} loops at {rip:#x} with interrupts off")
        }
    }
}

fn assertion_event(site: &AssertionSite, hit: Option<&AssertionHit>) -> RunEventKind {
    let (display, assert_type, must_hit) = match site.kind {
        AssertionKind::Always => ("Always", AssertType::Always, true),
        AssertionKind::AlwaysOrUnreachable => ("AlwaysOrUnreachable", AssertType::Always, false),
        AssertionKind::Sometimes => ("Sometimes", AssertType::Sometimes, true),
        AssertionKind::Reachable => ("Reachable", AssertType::Reachability, true),
        AssertionKind::Unreachable => ("Unreachable", AssertType::Reachability, false),
    };
    let location = site.location.clone().unwrap_or_default();
    RunEventKind::Assertion {
        antithesis_assert: AssertionRecord {
            id: site.message.clone(),
            message: site.message.clone(),
            condition: hit.is_some_and(|hit| hit.condition),
            display_type: display.to_owned(),
            hit: hit.is_some(),
            must_hit,
            assert_type,
            location: AssertLocation {
                class: String::new(),
                function: location.function,
                file: location.file,
                begin_line: location.line,
                begin_column: location.column,
            },
            details: hit.map(|hit| hit.details.clone()).unwrap_or_default(),
        },
    }
}

/// Wraps a fault in an event.
pub(crate) fn fault_event(
    time_ns: u64,
    fault: crate::outcome::event::InjectedFault,
) -> RunEventKind {
    RunEventKind::Fault(FaultRecord::new(time_ns, fault))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(length: usize) -> RunEventKind {
        let line = "x".repeat(length);
        RunEventKind::Console { line }
    }

    #[test]
    fn only_the_flooding_node_loses_events() {
        let mut recorder = EventRecorder::new(2);
        for seq in 0..MAX_EVENTS as u64 {
            recorder.add(seq, seq, Some("loud"), line(1));
        }
        let (next, after) = (MAX_EVENTS as u64, MAX_EVENTS as u64 + 1);
        recorder.add(next, next, Some("quiet"), line(1));
        let state = NodeLifecycle::Crashed;
        let detail = None;
        recorder.add(
            after,
            after,
            Some("loud"),
            RunEventKind::Node { state, detail },
        );
        let (events, dropped) = recorder.finish();
        assert_eq!(dropped.keys().collect::<Vec<_>>(), ["loud"]);
        assert_eq!(events.len() as u64 + dropped["loud"], after + 1);
        assert!(events.len() < MAX_EVENTS / 2 + 1000);
        let seqs: Vec<u64> = events.iter().map(|event| event.seq).collect();
        assert!(seqs.is_sorted() && seqs.starts_with(&[0, 1]));
        assert!(seqs.ends_with(&[next - 1, next, after]));
    }

    #[test]
    fn long_events_count_by_their_memory() {
        let mut recorder = EventRecorder::new(1);
        let many = MAX_BYTES / 4096 + 1;
        for seq in 0..many as u64 {
            recorder.add(seq, seq, Some("n1"), line(4096));
        }
        let (events, dropped) = recorder.finish();
        assert!(events.len() < many && events.len() > many / 2);
        assert_eq!(dropped["n1"], (many - events.len()) as u64);
    }
}
