//! Single decisions that a run took, each of which can be another one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::world::{InFlightInfo, World};

/// What was decided.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DecisionKind {
    /// That a frame arrives.
    Frame(InFlightInfo),
    /// For how long a virtual processor has its turn.
    Turn,
    /// A random number of a program.
    Number,
}

/// See the module.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RandomDecision {
    /// What was decided.
    pub what: DecisionKind,
    /// When that was known, in nanoseconds of virtual time since power-on: at the end of a window.
    pub at_ns: u64,
    /// The name of its stream, as in docs/DETERMINISM.md.
    pub stream: Arc<str>,
    /// Its number in the stream.
    pub number: u64,
}

impl RandomDecision {
    /// What to write into a tape for it to be another one: the frame does not arrive, the turn is as long as
    /// one can be, or the number is `other`.
    #[must_use]
    pub const fn alternative(&self, other: u64) -> u64 {
        match self.what {
            DecisionKind::Frame(_) => 1,
            DecisionKind::Turn => u64::MAX,
            DecisionKind::Number => other,
        }
    }

    /// Writes that into a tape.
    pub fn apply_alternative(&self, tape: &mut Tape, other: u64) {
        tape.set(&self.stream, self.number, self.alternative(other));
    }
}

/// Notes the decisions of a world that goes on.
pub(super) struct DecisionTracker {
    nodes: usize,
    /// How far each stream was.
    streams: BTreeMap<Arc<str>, u64>,
    /// The frames that were seen.
    frames: BTreeSet<(Arc<str>, u64)>,
    pub all: Vec<RandomDecision>,
}

impl DecisionTracker {
    /// From the present moment of a world on.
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

    /// Notes what was decided since the last time, which is at most a window ago.
    pub fn poll(&mut self, world: &mut World) {
        let at_ns = world.now().as_nanos();
        for frame in world.frames_in_flight() {
            let (network, from, to) = (&frame.network, &frame.from, &frame.to);
            let stream: Arc<str> = format!("net/{network}/{from}->{to}/drop").into();
            let number = frame.number;
            if self.frames.insert((Arc::clone(&stream), number)) {
                self.all.push(RandomDecision {
                    what: DecisionKind::Frame(frame),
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
                _ => DecisionKind::Turn,
            };
            let first = self.streams.insert(Arc::clone(&stream), state.next);
            let decided = (first.unwrap_or(0)..state.next).map(|number| RandomDecision {
                what: what.clone(),
                at_ns,
                stream: Arc::clone(&stream),
                number,
            });
            self.all.extend(decided);
        }
    }
}
