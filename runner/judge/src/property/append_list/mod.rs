//! The `append-list` checker: transactions that append to lists and read them meet a consistency
//! level, as in Jepsen's Elle.
//!
//! # History format
//! Each operation is a `txn` whose value is a list of steps: `["append", key, value]` or
//! `["r", key, null]`. The completion repeats the steps, with each null replaced by the list that
//! was read. A value may be appended to a list only once. `docs/HISTORIES.md` has examples.
//!
//! # Forbidden anomalies
//! Every level forbids reads of values that were never appended, duplicate values, incompatible
//! orders of one list, and reads that contradict the transaction's own earlier or later steps. In
//! addition:
//!
//! | level | forbids |
//! |---|---|
//! | read-committed | G0, G1a, G1b, G1c |
//! | snapshot-isolation | also G-single, G-nonadjacent, lost updates and other write conflicts |
//! | serializable | also all other cycles (G2-item) |
//! | strict-serializable | also cycles that include real-time order (`-realtime`) |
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

#[doc(hidden)]
pub use crate::compat::property_append_list::*;

const KIND: PropertyKind = PropertyKind::AppendList;
/// Completed transactions before the first check. The history is rechecked whenever that count
/// doubles.
const FIRST_CHECK: usize = 64;

/// Checks an `append-list` property.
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
    /// Creates a checker for the named history at a consistency level.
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
        let reason = format!("found no anomaly that {} forbids", level_name(self.level));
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

/// Checks a complete history. An anomaly refers to transactions by their index in `operations`.
///
/// # Errors
/// Returns the reason if the history is malformed or too large to decide.
pub fn check_history(
    operations: &[ClientOperation],
    level: ConsistencyLevel,
) -> Result<Option<Anomaly>, String> {
    let mut names = JsonInterner::default();
    let mut txns = Vec::with_capacity(operations.len());
    for (index, operation) in operations.iter().enumerate() {
        txns.push(txn::parse(index, operation, &mut names)?);
    }
    // Each operation is one transaction, so their indices are the same.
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
