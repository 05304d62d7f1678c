//! Random decisions: a tape, and the position in each of its streams.

use std::collections::BTreeMap;

use chaosrun_vmm::tape::{Stream, StreamState, Tape, fault_stream};

/// The name of the stream that can suppress single occurrences of a fault. If the tape overrides
/// decision K with 0, the fault's K-th occurrence (from zero) is skipped. Its other random
/// decisions are still drawn, so later faults do not change.
#[must_use]
pub fn occurrence_stream(fault: &str) -> String {
    fault_stream(&format!("happens/{fault}"))
}

/// A tape, and the streams that have been drawn from it.
#[derive(Debug, Clone)]
pub struct FaultStreams {
    /// The current tape.
    pub tape: Tape,
    streams: BTreeMap<String, Stream>,
    /// How often each fault of the plan has started or been suppressed.
    occurrences: BTreeMap<String, u64>,
}

impl FaultStreams {
    /// Starts all streams at their first decision.
    pub fn new(tape: &Tape) -> Self {
        Self {
            tape: tape.clone(),
            streams: BTreeMap::new(),
            occurrences: BTreeMap::new(),
        }
    }

    /// The stream of the fault, trigger or generator `name`.
    pub fn stream(&mut self, name: &str) -> &mut Stream {
        let entry = self.streams.entry(name.to_owned());
        entry.or_insert_with(|| self.tape.stream(&fault_stream(name)))
    }

    /// A stream of another topic than faults, by its full name.
    pub(crate) fn other_stream(&mut self, name: String) -> &mut Stream {
        let entry = self.streams.entry(name);
        entry.or_insert_with_key(|name| self.tape.stream(name))
    }

    /// The positions of the streams that have been used.
    pub fn states(&self) -> impl Iterator<Item = &StreamState> {
        self.streams.values().map(Stream::state)
    }

    /// Continues every stream on `tape`.
    pub fn switch_to(&mut self, tape: &Tape) {
        self.tape.clone_from(tape);
        for stream in self.streams.values_mut() {
            *stream = tape.resume(stream.state());
        }
    }

    /// Counts an occurrence of a fault, and returns whether the tape lets it happen.
    pub fn admit_occurrence(&mut self, fault: &str) -> bool {
        let count = self.occurrences.entry(fault.to_owned()).or_default();
        let decided = self.tape.override_at(&occurrence_stream(fault), *count);
        *count += 1;
        decided != Some(0)
    }
}

/// Draws a number from `min` to `max` whose order of magnitude is uniform.
pub fn log_uniform_over(stream: &mut Stream, min: u64, max: u64) -> u64 {
    let doublings = (max.saturating_sub(1) / min.max(1)).max(1).ilog2();
    let low = (min << stream.range(0, doublings.into())).min(max);
    stream.range(low, low.saturating_mul(2).min(max))
}
