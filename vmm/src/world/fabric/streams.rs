//! The streams of seeded random decisions (see [`crate::tape`]) for one direction of a link. Each
//! kind of decision has its own stream, so that one kind never shifts the decisions of another.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::shape::Chance;
use crate::tape::{Stream, StreamState, Tape};

/// A kind of link decision; its stream name is the variant in kebab case. The `Fault` variants are
/// for armed faults, which draw in id order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LinkDecision {
    Jitter,
    FaultJitter,
    Loss,
    FaultLoss,
    Corrupt,
    FaultCorrupt,
    /// The bit to flip.
    Bit,
    Duplicate,
    FaultDuplicate,
    Reorder,
    FaultReorder,
    /// How long a frame is held back.
    Hold,
}

impl LinkDecision {
    const ALL: [Self; 12] = [
        Self::Jitter,
        Self::FaultJitter,
        Self::Loss,
        Self::FaultLoss,
        Self::Corrupt,
        Self::FaultCorrupt,
        Self::Bit,
        Self::Duplicate,
        Self::FaultDuplicate,
        Self::Reorder,
        Self::FaultReorder,
        Self::Hold,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::Jitter => "jitter",
            Self::FaultJitter => "fault-jitter",
            Self::Loss => "loss",
            Self::FaultLoss => "fault-loss",
            Self::Corrupt => "corrupt",
            Self::FaultCorrupt => "fault-corrupt",
            Self::Bit => "bit",
            Self::Duplicate => "duplicate",
            Self::FaultDuplicate => "fault-duplicate",
            Self::Reorder => "reorder",
            Self::FaultReorder => "fault-reorder",
            Self::Hold => "hold",
        }
    }
}

/// The streams of one direction of a link, each opened on first use.
#[derive(Debug)]
pub struct LinkStreams {
    /// `net/{network}/{from}->{to}`.
    prefix: String,
    /// The name of the stream that drops single frames.
    drop: String,
    tape: Arc<Tape>,
    streams: BTreeMap<LinkDecision, Stream>,
}

impl LinkStreams {
    /// The streams `{prefix}/...` of `tape`.
    pub fn new(prefix: String, tape: &Arc<Tape>) -> Self {
        Self {
            drop: format!("{prefix}/drop"),
            prefix,
            tape: Arc::clone(tape),
            streams: BTreeMap::new(),
        }
    }

    /// The positions of the streams that were drawn from, ordered.
    pub fn state(&self) -> Vec<StreamState> {
        self.streams
            .values()
            .map(|stream| stream.state().clone())
            .collect()
    }

    /// Restores `state`. Later decisions come from `tape`.
    pub fn set_state(&mut self, state: &[StreamState], tape: &Arc<Tape>) {
        self.tape = Arc::clone(tape);
        self.streams.clear();
        for decision in LinkDecision::ALL {
            let name = format!("{}/{}", self.prefix, decision.name());
            if let Some(saved) = state.iter().find(|saved| saved.name == name) {
                self.streams.insert(decision, tape.resume(saved));
            }
        }
    }

    /// Whether a tape override drops the frame with this number. This stream is never drawn at
    /// random.
    pub fn drops(&self, number: u64) -> bool {
        self.tape.override_at(&self.drop, number) == Some(1)
    }

    /// Returns `true` with probability `chance`. A zero probability consumes no decision.
    pub fn happens(&mut self, decision: LinkDecision, chance: Chance) -> bool {
        chance.is_possible() && self.of(decision).happens(chance)
    }

    /// Draws from `low..=high`. A single-value range consumes no decision.
    pub fn between(&mut self, decision: LinkDecision, low: u64, high: u64) -> u64 {
        if high <= low {
            return low;
        }
        self.of(decision).range(low, high)
    }

    fn of(&mut self, decision: LinkDecision) -> &mut Stream {
        self.streams.entry(decision).or_insert_with(|| {
            self.tape
                .stream(&format!("{}/{}", self.prefix, decision.name()))
        })
    }
}
