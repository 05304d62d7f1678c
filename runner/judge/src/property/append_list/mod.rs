//! `append-list`: transactions that append to lists and read them are consistent.
//!
//! # What clients record
//! Operations `txn` whose value is a list of steps: `["append", key, value]` and `["r", key, null]`.
//! The value of the end has the lists that were read in place of the nulls. A value is appended to
//! a list once at most.
//!
//! # What a level forbids
//! At every level: reads of what nobody appended, of a value twice, of two orders of one list, and of
//! what contradicts the transaction's own steps, including its later ones; and further
//!
//! | level | forbids |
//! |---|---|
//! | read-committed | G0, G1a, G1b, G1c |
//! | snapshot-isolation | and G-single, G-nonadjacent, lost updates and other concurrent appends to a list |
//! | serializable | and all other cycles (G2-item) |
//! | strict-serializable | and cycles that real time closes (`-realtime`) |
//!
//! A history in which no committed transaction read a list is inconclusive.

pub mod anomalies;
mod conflicts;
pub mod graph;
pub mod txn;

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use super::check_result::{CheckResult, ObservationRef};
use super::checker::{Checker, RunEnd};
use super::history::{ClientOperation, HistoryRecorder};
use super::observation::Observation;
use crate::outcome::{FindingKind, PropertyKind};
use anomalies::Anomaly;
use chaosrun_language::plan::property::ConsistencyLevel;
use txn::{JsonInterner, MicroOp};

const KIND: PropertyKind = PropertyKind::AppendList;
/// How many transactions there are when they are judged for the first time.
const FIRST_CHECK: usize = 64;

/// The checker.
#[derive(Debug, Clone)]
pub struct AppendListChecker {
    name: String,
    level: ConsistencyLevel,
    recorder: HistoryRecorder,
    ended: usize,
    next_check: usize,
    found: Option<Anomaly>,
}

impl AppendListChecker {
    /// Judges a history at a level.
    #[must_use]
    pub fn new(name: &str, history: &str, level: ConsistencyLevel) -> Self {
        Self {
            name: name.to_owned(),
            level,
            recorder: HistoryRecorder::new(history),
            ended: 0,
            next_check: FIRST_CHECK,
            found: None,
        }
    }

    fn failed(&self, anomaly: &Anomaly) -> CheckResult {
        let operations = self.recorder.operations();
        let reason = format!("{}: {}", level_name(self.level), anomaly.why);
        let mut failed = CheckResult::fail(&self.name, KIND, FindingKind::Invariant, reason);
        let ended = |at: &usize| operations[*at].returned;
        if let Some(last) = anomaly.txns.iter().copied().max_by_key(ended) {
            let operation = &operations[last];
            let end = operation.returned.unwrap_or(operation.invoked);
            failed = failed.observed_at(&ObservationRef {
                seq: end.seq,
                time_ns: end.time_ns,
                node: Some(operation.node.clone()),
            });
        }
        let lines: Vec<String> = anomaly
            .txns
            .iter()
            .enumerate()
            .map(|(at, index)| format!("T{}  {}", at + 1, operations[*index].line()))
            .collect();
        failed
            .evidence("anomaly", anomaly.name)
            .evidence("transactions", lines.join("\n"))
            .evidence("cycle", anomaly.proof.join("\n"))
    }

    fn decide(&mut self, end: &RunEnd, reads: usize) -> CheckResult {
        let mut undecided = self.recorder.inconclusive_reason();
        if self.found.is_none() {
            match check_history(self.recorder.operations(), self.level) {
                Ok(found) => self.found = found,
                Err(why) => undecided = undecided.or(Some(why)),
            }
        }
        if let Some(anomaly) = &self.found {
            return self.failed(anomaly);
        }
        if reads == 0 {
            undecided.get_or_insert_with(|| "no committed transaction read a list".to_owned());
        }
        if let Some(why) = undecided {
            let cut = end
                .cut_short()
                .map_or(String::new(), |cut| format!("; {cut}"));
            return CheckResult::inconclusive(&self.name, KIND, format!("{why}{cut}"));
        }
        let reason = format!("no anomaly that {} forbids", level_name(self.level));
        CheckResult::pass(&self.name, KIND, reason)
    }
}

impl Checker for AppendListChecker {
    fn observe(&mut self, observation: &Observation<'_>) {
        if self.recorder.observe(observation).is_none() {
            return;
        }
        self.ended += 1;
        if self.ended >= self.next_check && self.found.is_none() {
            self.next_check = self.ended * 2;
            self.found = check_history(self.recorder.operations(), self.level).unwrap_or(None);
        }
    }

    fn has_failed(&self) -> bool {
        self.found.is_some()
    }

    fn finish(&mut self, end: &RunEnd) -> Vec<CheckResult> {
        let (mut names, mut keys, mut reads) = (JsonInterner::default(), BTreeSet::new(), 0);
        for txn in self
            .recorder
            .completed()
            .flat_map(|operation| txn::parse(0, operation, &mut names))
        {
            reads += txn.reads().count();
            keys.extend(
                txn.micros
                    .iter()
                    .map(|(MicroOp::Append { key, .. } | MicroOp::Read { key, .. })| *key),
            );
        }
        let result = self
            .decide(end, reads)
            .checked(self.recorder.describe_amount("transaction", keys.len()));
        let all = self.recorder.operations().len() as u64;
        let failed = u64::from(self.found.is_some());
        vec![result.with_counts(all - failed, failed)]
    }
}

/// Judges a history. The anomaly's transactions are places in it.
///
/// # Errors
/// If it cannot be judged, with the reason.
pub fn check_history(
    operations: &[ClientOperation],
    level: ConsistencyLevel,
) -> Result<Option<Anomaly>, String> {
    let mut names = JsonInterner::default();
    let mut txns = Vec::with_capacity(operations.len());
    for (index, operation) in operations.iter().enumerate() {
        txns.push(txn::parse(index, operation, &mut names)?);
    }
    // Places of transactions are those of the operations, since each operation is one.
    anomalies::find_anomaly(&txns, &names, level)
}

const fn level_name(level: ConsistencyLevel) -> &'static str {
    match level {
        ConsistencyLevel::ReadCommitted => "read-committed",
        ConsistencyLevel::SnapshotIsolation => "snapshot-isolation",
        ConsistencyLevel::Serializable => "serializable",
        ConsistencyLevel::StrictSerializable => "strict-serializable",
    }
}
