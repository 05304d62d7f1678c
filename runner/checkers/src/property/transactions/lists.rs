//! Dependencies between list-append transactions. Each read returns a whole list, so the longest read of
//! a key gives the order of its appends.

use std::collections::{BTreeMap, BTreeSet};

use super::graph::DependencyKind::{ReadWrite, WriteRead, WriteWrite};
use super::graph::{DependencyGraph, EdgeBudget};
use super::levels::{Isolation, IsolationViolations};
use super::writes::WriteIndex;
use crate::property::analysis::Anomaly;
use crate::property::history::OperationOutcome;

/// The order of the appends to one list.
struct VersionOrder<'a> {
    /// The longest read of the list.
    values: &'a [u32],
    /// The transaction that appended each value.
    writers: Vec<usize>,
    /// The transactions that read a committed state, with the length that they saw.
    reads: Vec<(usize, usize)>,
}

/// Builds the dependency graph, and reports the anomalies that single reads show.
pub(super) fn dependencies(
    writes: &WriteIndex<'_>,
    found: &mut IsolationViolations,
    budget: &mut EdgeBudget,
) -> DependencyGraph {
    let txns = writes.history.txns;
    let mut reads: BTreeMap<u32, Vec<(usize, &[u32])>> = BTreeMap::new();
    for (at, txn) in writes.history.committed() {
        for (key, list) in txn.reads() {
            reads.entry(key).or_default().push((at, list));
        }
    }
    let orders: Vec<(u32, VersionOrder<'_>)> = (reads.iter())
        .filter_map(|(key, reads)| Some((*key, version_order(writes, *key, reads, found)?)))
        .collect();
    let mut committed: Vec<bool> = txns
        .iter()
        .map(|txn| txn.outcome == OperationOutcome::Ok)
        .collect();
    // Unless reads may be dirty, a transaction that was read has committed, even without a response.
    if found.checked.0 > Isolation::Uncommitted {
        for writer in orders.iter().flat_map(|(_, order)| &order.writers) {
            committed[*writer] = txns[*writer].outcome != OperationOutcome::Fail;
        }
    }
    let mut graph = DependencyGraph::new(txns.len());
    for (key, order) in &orders {
        let mut previous = None;
        for (writer, value) in order.writers.iter().zip(order.values) {
            if committed[*writer]
                && let Some(previous) = previous.replace(*writer)
            {
                graph.link(previous, *writer, WriteWrite, (*key, *value));
            }
        }
        let mut at_the_end = Vec::new();
        for &(reader, length) in &order.reads {
            if let Some(last) = length.checked_sub(1) {
                graph.link(
                    order.writers[last],
                    reader,
                    WriteRead,
                    (*key, order.values[last]),
                );
            }
            match order.writers.get(length) {
                Some(next) => graph.link(reader, *next, ReadWrite, (*key, order.values[length])),
                None => at_the_end.push(reader),
            }
        }
        // A committed append that was never read follows all that were.
        let read: BTreeSet<&u32> = order.values.iter().collect();
        for (write, source) in writes.sources.range((*key, 0)..=(*key, u32::MAX)) {
            if committed[source.txn] && !read.contains(&write.1) {
                if let Some(previous) = previous {
                    graph.link(previous, source.txn, WriteWrite, *write);
                }
                graph.link_readers(&at_the_end, source.txn, *write, budget);
            }
        }
    }
    graph
}

/// Validates the reads of a list. Returns `None` if the longest one is not a valid order.
fn version_order<'a>(
    writes: &WriteIndex<'_>,
    key: u32,
    reads: &[(usize, &'a [u32])],
    found: &mut IsolationViolations,
) -> Option<VersionOrder<'a>> {
    let names = writes.history.names;
    let &(longest, values) = reads.iter().rev().max_by_key(|(_, list)| list.len())?;
    let writers = writers_of(writes, key, longest, values, found);
    let mut clean = Vec::new();
    for &(reader, list) in reads {
        // Only the last value of a prefix needs another check.
        let mut writer = |last: &u32| writes.check_version(reader, (key, *last), found);
        let is_committed = list.last().is_none_or(|last| writer(last).is_some());
        if !values.starts_with(list) {
            writers_of(writes, key, reader, list, found);
            let why = format!(
                "reads of key {} returned {} and {}, and neither is a prefix of the other",
                names.text(key),
                names.list(list),
                names.list(values),
            );
            found.add(
                Isolation::Committed,
                Anomaly::new("incompatible order", why, [reader, longest]),
            );
        } else if is_committed {
            clean.push((reader, list.len()));
        }
    }
    Some(VersionOrder {
        values,
        writers: writers?,
        reads: clean,
    })
}

/// The writer of each value of a read. Returns `None` if a value is unknown, repeated or out of order.
fn writers_of(
    writes: &WriteIndex<'_>,
    key: u32,
    reader: usize,
    list: &[u32],
    found: &mut IsolationViolations,
) -> Option<Vec<usize>> {
    let names = writes.history.names;
    let (mut seen, mut writers) = (BTreeSet::new(), Vec::new());
    // The number of values from each transaction so far.
    let mut counts: BTreeMap<usize, usize> = BTreeMap::new();
    for value in list {
        let Some(source) = writes.check_source(reader, (key, *value), found) else {
            continue;
        };
        let (text, key) = (names.text(*value), names.text(key));
        let involved = [reader, source.txn];
        if !seen.insert(value) {
            let why = format!("value {text} appears twice in a read of key {key}");
            found.add(
                Isolation::Uncommitted,
                Anomaly::new("duplicate", why, involved),
            );
        } else if counts.insert(source.txn, source.index + 1).unwrap_or(0) != source.index {
            let why = format!(
                "value {text} was read from key {key} without the earlier appends of the same transaction"
            );
            found.add(
                Isolation::Committed,
                Anomaly::new("disordered appends", why, involved),
            );
        } else {
            writers.push(source.txn);
        }
    }
    (writers.len() == list.len()).then_some(writers)
}
