//! Tracking of a run's individual random decisions, so that root-cause analysis can override them
//! one at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::world::{InFlightInfo, World};

/// The subject of a random decision.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum DecisionKind {
    /// Whether a network frame is delivered.
    Frame(InFlightInfo),
    /// The length of a vCPU's time slice.
    #[serde(rename = "Turn")]
    TimeSlice,
    /// A random number that a program requested through the SDK.
    Number,
}

/// One random decision of a run, identified by its stream and its index in that stream.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct RandomDecision {
    /// The subject of the decision.
    #[serde(rename = "what")]
    pub kind: DecisionKind,
    /// The end of the window in which the decision was made, in nanoseconds of virtual time since
    /// power-on.
    pub at_ns: u64,
    /// The name of the decision's stream, as listed in docs/DETERMINISM.md.
    pub stream: Arc<str>,
    /// The decision's index in the stream.
    pub number: u64,
}

impl RandomDecision {
    /// The tape override that changes this decision: it drops the frame, makes the time slice as
    /// long as possible, or replaces the random number with `other`.
    #[must_use]
    pub const fn alternative(&self, other: u64) -> u64 {
        match self.kind {
            DecisionKind::Frame(_) => 1,
            DecisionKind::TimeSlice => u64::MAX,
            DecisionKind::Number => other,
        }
    }

    /// Overrides this decision in `tape` with its [alternative](Self::alternative).
    pub fn apply_alternative(&self, tape: &mut Tape, other: u64) {
        tape.set(&self.stream, self.number, self.alternative(other));
    }
}

/// Collects the decisions that a running world makes.
pub(super) struct DecisionTracker {
    nodes: usize,
    /// The position of each stream at the last poll.
    streams: BTreeMap<Arc<str>, u64>,
    /// The frames already recorded, by stream and index.
    frames: BTreeSet<(Arc<str>, u64)>,
    pub all: Vec<RandomDecision>,
}

impl DecisionTracker {
    /// Starts tracking at the world's current time.
    pub fn new(world: &mut World, nodes: usize) -> Self {
        let mut tracker = Self {
            nodes,
            streams: BTreeMap::new(),
            frames: BTreeSet::new(),
            all: Vec::new(),
        };
        tracker.poll(world);
        tracker.all.clear();
        tracker
    }

    /// Records the decisions made since the last call. Must be called after every window.
    pub fn poll(&mut self, world: &mut World) {
        let at_ns = world.now().as_nanos();
        for frame in world.frames_in_flight() {
            let (network, from, to) = (&frame.network, &frame.from, &frame.to);
            let stream: Arc<str> = format!("net/{network}/{from}->{to}/drop").into();
            let number = frame.number;
            if self.frames.insert((Arc::clone(&stream), number)) {
                self.all.push(RandomDecision {
                    kind: DecisionKind::Frame(frame),
                    at_ns,
                    stream,
                    number,
                });
            }
        }
        for state in (0..self.nodes).flat_map(|node| world.stream_positions(node)) {
            let stream: Arc<str> = state.name.into();
            let what = match stream.split('/').nth(1) {
                Some("sdk") => DecisionKind::Number,
                _ => DecisionKind::TimeSlice,
            };
            let first = self.streams.insert(Arc::clone(&stream), state.next);
            let decided = (first.unwrap_or(0)..state.next).map(|number| RandomDecision {
                kind: what.clone(),
                at_ns,
                stream: Arc::clone(&stream),
                number,
            });
            self.all.extend(decided);
        }
    }
}
