//! Counts of events by kind and by exit reason.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::Serialize;

use crate::{KvmEvent, KvmTraceEnd, KvmTraceError, KvmTraceReader};

/// Further reasons of one kind count as `other`, so that a malformed trace cannot exhaust memory.
const MAX_REASONS: usize = 256;

/// A summary of a trace. It displays as a table.
#[derive(Debug, Default, Serialize)]
pub struct KvmTraceStats {
    /// The number of events.
    pub events: u64,
    /// The number of events that the kernel could not deliver.
    pub lost: u64,
    /// `None` while recording, and for a truncated trace.
    pub end: Option<KvmTraceEnd>,
    last_event_ns: u64,
    kinds: BTreeMap<String, KvmKindStats>,
}

#[derive(Debug, Default, Serialize)]
struct KvmKindStats {
    count: u64,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    reasons: BTreeMap<String, u64>,
}

impl KvmTraceStats {
    /// Counts the selected events of a trace.
    ///
    /// # Errors
    /// The trace is malformed.
    pub fn of(trace: &mut KvmTraceReader) -> Result<Self, KvmTraceError> {
        let mut stats = Self::default();
        while let Some(event) = trace.next_event()? {
            stats.add(&event);
        }
        stats.lost = trace.footer.map_or(0, |footer| footer.lost);
        stats.end = trace.footer.map(|footer| footer.end);
        Ok(stats)
    }

    pub(crate) fn add(&mut self, event: &KvmEvent) {
        self.events += 1;
        self.last_event_ns = self.last_event_ns.max(event.time);
        let kind = self.kinds.entry(event.kind.name.clone()).or_default();
        kind.count += 1;
        if let Some(mut reason) = event.reason() {
            if kind.reasons.len() >= MAX_REASONS && !kind.reasons.contains_key(&reason) {
                reason = "other".to_owned();
            }
            *kind.reasons.entry(reason).or_default() += 1;
        }
    }

    /// The counts on one line, with the most frequent kind first.
    pub fn one_line(&self) -> String {
        let kinds = self
            .by_frequency()
            .map(|(name, kind)| format!(", {name} {}", kind.count));
        format!(
            "{} events, {} lost{}",
            self.events,
            self.lost,
            kinds.collect::<String>()
        )
    }

    fn by_frequency(&self) -> impl Iterator<Item = (&String, &KvmKindStats)> {
        let mut kinds: Vec<_> = self.kinds.iter().collect();
        kinds.sort_by_key(|(_, kind)| Reverse(kind.count));
        kinds.into_iter()
    }
}

impl fmt::Display for KvmTraceStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, kind) in self.by_frequency() {
            writeln!(f, "{:>10}  {name}", kind.count)?;
            for (reason, count) in &kind.reasons {
                writeln!(f, "{count:>10}    {reason}")?;
            }
        }
        let seconds = Duration::from_nanos(self.last_event_ns).as_secs_f64();
        write!(f, "{} events in {seconds:.3}s", self.events)?;
        match self.end {
            Some(end) => write!(f, ", {} lost; {end}", self.lost),
            None => Ok(()),
        }
    }
}
