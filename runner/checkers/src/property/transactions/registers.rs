//! Builds the dependency graph of database transactions on read/write registers, for isolation checks. An
//! edge from T1 to T2 means that T2 overwrote T1's write (ww), read it (wr), or overwrote what T1 read (rw).
//!
//! A write hides the value before it, so the order of versions is only partly known. The initial null
//! precedes every write, and a write follows each version that its own or an earlier transaction has seen.
//! The graph already has a path for each ww edge that this implies, so only rw edges are added. Such an
//! edge may skip versions. That is sound: it stands for an rw edge followed by ww edges, and ww edges
//! never make a cycle acceptable.

use std::collections::{BTreeMap, BTreeSet};

use super::graph::{DependencyGraph, DependencyKind, EdgeBudget};
use super::levels::IsolationViolations;
use super::order;
use super::writes::WriteIndex;
use crate::property::history::OperationOutcome;

/// A key and its value, or `None` for its initial state.
type RegisterVersion = (u32, Option<u32>);

/// The versions that each transaction read and installed.
pub(super) struct RegisterVersions<'a> {
    writes: &'a WriteIndex<'a>,
    /// The transactions that read each committed version, other than its writer.
    readers: BTreeMap<RegisterVersion, Vec<usize>>,
    /// For each transaction, the other transactions' writes that it read, as (key, value).
    observed: Vec<BTreeSet<(u32, u32)>>,
    /// For each committed transaction, its last write to each key.
    installed: Vec<Vec<(u32, u32)>>,
}

impl<'a> RegisterVersions<'a> {
    /// Indexes the reads, and reports the anomalies that single reads show.
    pub fn new(writes: &'a WriteIndex<'a>, found: &mut IsolationViolations) -> Self {
        let txns = writes.history.txns;
        let mut readers: BTreeMap<_, Vec<usize>> = BTreeMap::new();
        let mut observed = vec![BTreeSet::new(); txns.len()];
        let mut was_read = vec![false; txns.len()];
        for (reader, txn) in writes.history.committed() {
            for (key, list) in txn.reads() {
                if let Some(value) = list.first() {
                    match writes.check_version(reader, (key, *value), found) {
                        Some(writer) if writer != reader => was_read[writer] = true,
                        _ => continue,
                    }
                    observed[reader].insert((key, *value));
                }
                readers
                    .entry((key, list.first().copied()))
                    .or_default()
                    .push(reader);
            }
        }
        let mut installed = vec![Vec::new(); txns.len()];
        for (write, source) in writes.sources.iter().filter(|(_, source)| source.last) {
            if was_read[source.txn] || txns[source.txn].outcome == OperationOutcome::Ok {
                installed[source.txn].push(*write);
            }
        }
        Self {
            writes,
            readers,
            observed,
            installed,
        }
    }

    fn readers_of(&self, version: RegisterVersion) -> &[usize] {
        self.readers.get(&version).map_or(&[], Vec::as_slice)
    }

    /// The dependencies that hold without any order between transactions.
    pub fn dependencies(&self, budget: &mut EdgeBudget) -> DependencyGraph {
        let mut graph = DependencyGraph::new(self.installed.len());
        for (txn, observed) in self.observed.iter().enumerate() {
            for read in observed {
                graph.link(
                    self.writes.sources[read].txn,
                    txn,
                    DependencyKind::WriteRead,
                    *read,
                );
            }
            for &(key, value) in &self.installed[txn] {
                let seen = observed.range((key, 0)..=(key, u32::MAX));
                // After a read of another write, the readers of null reach this one through that write.
                let initial = seen.clone().next().is_none().then_some(None);
                for older in seen.map(|(_, older)| Some(*older)).chain(initial) {
                    graph.link_readers(self.readers_of((key, older)), txn, (key, value), budget);
                }
            }
        }
        graph
    }

    /// Adds the rw edges that follow if the transactions of `group` take effect in time order.
    pub fn add_overwrites(
        &self,
        group: &[usize],
        graph: &mut DependencyGraph,
        budget: &mut EdgeBudget,
    ) {
        // The versions that completed transactions have seen and no completed write has replaced.
        let mut current: BTreeSet<(u32, u32)> = BTreeSet::new();
        // The versions that each pending transaction replaces.
        let mut replaces: BTreeMap<usize, Vec<(u32, u32)>> = BTreeMap::new();
        for (txn, is_end) in order::timeline(self.writes.history, group) {
            if budget.is_exceeded() {
                return;
            }
            if is_end {
                let seen = self.observed[txn].iter().chain(&self.installed[txn]);
                // Only versions that were read can start an rw edge.
                current.extend(
                    seen.filter(|(key, value)| self.readers.contains_key(&(*key, Some(*value)))),
                );
                for older in replaces.remove(&txn).unwrap_or_default() {
                    current.remove(&older);
                }
                continue;
            }
            for &write in &self.installed[txn] {
                let of_key = current.range((write.0, 0)..=(write.0, u32::MAX));
                for &(key, older) in of_key.filter(|older| **older != write) {
                    graph.link_readers(self.readers_of((key, Some(older))), txn, write, budget);
                    replaces.entry(txn).or_default().push((key, older));
                }
            }
        }
    }
}
