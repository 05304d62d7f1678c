//! Isolation levels, and which of them an anomaly violates.

use chaosrun_language::plan::property::ConsistencyLevel as Level;

use crate::property::analysis::{Anomaly, HistoryFindings};

/// The cycles of data dependencies that a level forbids, from fewest to most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Isolation {
    Uncommitted,
    Committed,
    Snapshot,
    Serial,
}

/// The order between transactions that a level must respect. Each includes the one before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TxnOrder {
    Unordered,
    Session,
    RealTime,
}

/// What a level guarantees, or the least that a level must guarantee to forbid an anomaly.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Guarantee(pub Isolation, pub TxnOrder);

impl Guarantee {
    pub fn includes(self, other: Self) -> bool {
        self.0 >= other.0 && self.1 >= other.1
    }
}

/// All levels. No level is stronger than a later one.
pub(super) const ALL_LEVELS: [Level; 11] = [
    Level::ReadUncommitted,
    Level::ReadCommitted,
    Level::SnapshotIsolation,
    Level::RepeatableRead,
    Level::Serializable,
    Level::StrongSessionReadCommitted,
    Level::StrongSessionSnapshotIsolation,
    Level::StrongSessionSerializable,
    Level::StrongReadCommitted,
    Level::StrongSnapshotIsolation,
    Level::StrictSerializable,
];

const fn definition(level: Level) -> (&'static str, Isolation, TxnOrder) {
    use Isolation::{Committed, Serial, Snapshot, Uncommitted};
    use TxnOrder::{RealTime, Session, Unordered};
    match level {
        Level::ReadUncommitted => ("read-uncommitted", Uncommitted, Unordered),
        Level::ReadCommitted => ("read-committed", Committed, Unordered),
        Level::SnapshotIsolation => ("snapshot-isolation", Snapshot, Unordered),
        // These two differ only in predicate reads, which the histories do not have.
        Level::RepeatableRead => ("repeatable-read", Serial, Unordered),
        Level::Serializable => ("serializable", Serial, Unordered),
        Level::StrongSessionReadCommitted => ("strong-session-read-committed", Committed, Session),
        Level::StrongSessionSnapshotIsolation => {
            ("strong-session-snapshot-isolation", Snapshot, Session)
        }
        Level::StrongSessionSerializable => ("strong-session-serializable", Serial, Session),
        Level::StrongReadCommitted => ("strong-read-committed", Committed, RealTime),
        Level::StrongSnapshotIsolation => ("strong-snapshot-isolation", Snapshot, RealTime),
        Level::StrictSerializable => ("strict-serializable", Serial, RealTime),
    }
}

pub(super) const fn name(level: Level) -> &'static str {
    definition(level).0
}

pub(super) const fn guarantee(level: Level) -> Guarantee {
    let (_, isolation, order) = definition(level);
    Guarantee(isolation, order)
}

/// Collects the anomalies that the checked level forbids.
pub(super) struct IsolationViolations {
    pub checked: Guarantee,
    violated: Vec<Guarantee>,
    findings: HistoryFindings,
}

impl IsolationViolations {
    pub fn new(level: Level) -> Self {
        Self {
            checked: guarantee(level),
            violated: Vec::new(),
            findings: HistoryFindings::default(),
        }
    }

    /// Adds an anomaly that all levels from `isolation` up forbid.
    pub fn add(&mut self, isolation: Isolation, anomaly: Anomaly) {
        self.add_ordered(Guarantee(isolation, TxnOrder::Unordered), anomaly);
    }

    /// Adds an anomaly that all levels with at least the guarantee `violated` forbid.
    pub fn add_ordered(&mut self, violated: Guarantee, anomaly: Anomaly) {
        if self.checked.includes(violated) {
            self.findings.add(anomaly);
            if !self.violates(violated) {
                self.violated.push(violated);
            }
        }
    }

    pub fn has(&self, name: &str) -> bool {
        self.findings.anomalies.iter().any(|one| one.name == name)
    }

    pub fn violates(&self, level: Guarantee) -> bool {
        self.violated.iter().any(|one| level.includes(*one))
    }

    pub fn finish(mut self) -> HistoryFindings {
        let mut weakest = Vec::new();
        for level in ALL_LEVELS {
            let own = guarantee(level);
            if self.violates(own) && !weakest.iter().any(|weaker| own.includes(*weaker)) {
                weakest.push(own);
                self.findings.violated_levels.push(name(level));
            }
        }
        self.findings
    }
}
