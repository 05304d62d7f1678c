//! The injector's random decisions: a tape, and the position in each of its streams.

use std::collections::BTreeMap;

use chaosrun_vmm::tape::{Stream, StreamState, Tape, fault_stream};

/// The name of the stream that can suppress single occurrences of a fault. If the tape overrides
/// decision K with 0, the fault's K-th occurrence (from zero) is skipped. Its other random
/// decisions are still drawn, so later faults do not change.
#[must_use]
pub fn occurrence_stream(fault: &str) -> String {
    fault_stream(&format!("happens/{fault}"))
}

#[derive(Debug, Clone)]
pub(super) struct FaultStreams {
    pub tape: Tape,
    streams: BTreeMap<String, Stream>,
    /// How often each fault of the plan has started or been suppressed.
    occurrences: BTreeMap<String, u64>,
}

impl FaultStreams {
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
    pub fn other_stream(&mut self, name: String) -> &mut Stream {
        let entry = self.streams.entry(name);
        entry.or_insert_with_key(|name| self.tape.stream(name))
    }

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
