//! Anomaly detection for list-append transactions.
//!
//! Anomaly names follow Adya's "Weak Consistency" (MIT, 1999), and the method follows Kingsbury and
//! Alvaro's "Elle" (VLDB 2020). Each read returns a whole list, so the longest read gives the order
//! of the appends, and each unique value identifies the transaction that appended it.

use std::collections::{BTreeMap, BTreeSet};

use super::conflicts::{self, WriteSets};
use super::graph::{DependencyCycle, DependencyEdge, DependencyGraph, DependencyKind};
use super::txn::{JsonInterner, ListTransaction, MicroOp};
use crate::property::history::OperationOutcome;
use chaosrun_language::plan::property::ConsistencyLevel as Level;

#[doc(hidden)]
pub use crate::compat::property_append_list_anomalies::*;

/// Maximum number of rw edges from readers of a list's latest version to appends that were never
/// read. A history that needs more is undecided, unless an anomaly is found anyway.
const MAX_TAIL_EDGES: usize = 1_000_000;

/// A violation of the consistency level.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Anomaly {
    /// The anomaly's name, such as `G1a`.
    pub name: &'static str,
    /// A one-line explanation.
    pub why: String,
    /// The transactions involved, as indices into the checked slice.
    pub txns: Vec<usize>,
    /// One line for each edge of the dependency cycle; empty if the anomaly is not a cycle.
    pub proof: Vec<String>,
}

/// The order of appends to one list, inferred from reads.
#[derive(Debug, Clone, Default)]
struct VersionOrder {
    /// The longest read of the list, which gives the order of its appends.
    order: Vec<u32>,
    /// The transaction that made that read.
    reader: usize,
}

/// The transaction that appended a value.
#[derive(Debug, Clone, Copy)]
struct AppendSource {
    txn: usize,
    /// The number of values that the transaction had already appended to this list.
    index: usize,
    /// Whether this was the transaction's last append to the list.
    last: bool,
}

/// Returns an anomaly that `level` forbids, if `txns` contain one.
///
/// # Errors
/// Returns the reason if the history is undecidable: a value was appended twice, or the graph is
/// too large.
pub fn find_anomaly(
    txns: &[ListTransaction],
    names: &JsonInterner,
    level: Level,
) -> Result<Option<Anomaly>, String> {
    let writers = writers(txns, names)?;
    let analysis = AnomalyAnalysis {
        txns,
        names,
        writers,
    };
    if let Some(anomaly) = analysis
        .internal_inconsistency(level)
        .or_else(|| analysis.dirty_read())
    {
        return Ok(Some(anomaly));
    }
    let lists = match analysis.version_orders() {
        Ok(lists) => lists,
        Err(anomaly) => return Ok(Some(anomaly)),
    };
    let (graph, complete) = analysis.graph(&lists, level);
    match analysis.most_severe_anomaly(graph, level) {
        None if !complete => Err(
            "too many committed appends were never read, so the dependency graph is incomplete"
                .to_owned(),
        ),
        found => Ok(found),
    }
}

fn writers(
    txns: &[ListTransaction],
    names: &JsonInterner,
) -> Result<BTreeMap<(u32, u32), AppendSource>, String> {
    let mut writers: BTreeMap<(u32, u32), AppendSource> = BTreeMap::new();
    for (at, txn) in txns.iter().enumerate() {
        // Per list: the number of values that this transaction has appended, and the latest one.
        let mut so_far: BTreeMap<u32, (usize, u32)> = BTreeMap::new();
        for (key, value) in txn.appends() {
            let index = match so_far.get(&key) {
                None => 0,
                Some((count, earlier)) => {
                    if let Some(writer) = writers.get_mut(&(key, *earlier)) {
                        writer.last = false;
                    }
                    *count
                }
            };
            so_far.insert(key, (index + 1, value));
            let writer = AppendSource {
                txn: at,
                index,
                last: true,
            };
            if writers.insert((key, value), writer).is_some() {
                return Err(format!(
                    "value {} was appended to key {} twice; each value must be unique within \
                     its list",
                    names.text(value),
                    names.text(key)
                ));
            }
        }
    }
    Ok(writers)
}

struct AnomalyAnalysis<'a> {
    txns: &'a [ListTransaction],
    names: &'a JsonInterner,
    writers: BTreeMap<(u32, u32), AppendSource>,
}

impl AnomalyAnalysis<'_> {
    fn committed(&self) -> impl Iterator<Item = (usize, &ListTransaction)> {
        let done = |(_, txn): &(usize, &ListTransaction)| txn.outcome == OperationOutcome::Ok;
        self.txns.iter().enumerate().filter(done)
    }

    /// Finds a read that contradicts its own transaction's reads or appends.
    fn internal_inconsistency(&self, level: Level) -> Option<Anomaly> {
        for (at, txn) in self.committed() {
            // Per list: the known suffix, and whether that suffix is the entire list.
            let mut known: BTreeMap<u32, (Vec<u32>, bool)> = BTreeMap::new();
            // Values that the transaction has read and that it appends itself.
            let mut read_back = BTreeSet::new();
            for micro in &txn.micros {
                match micro {
                    MicroOp::Append { key, value } => {
                        if read_back.contains(&(*key, *value)) {
                            return Some(self.future_read(at, *key, *value));
                        }
                        known.entry(*key).or_default().0.push(*value);
                    }
                    MicroOp::Read { list: None, .. } => {}
                    MicroOp::Read {
                        key,
                        list: Some(list),
                    } => {
                        let fits = known.get(key).is_none_or(|(own, all)| match all {
                            true => list == own,
                            false => list.ends_with(own),
                        });
                        if !fits {
                            return Some(self.internal_anomaly(at, *key, list));
                        }
                        let is_own = |value: &(u32, u32)| {
                            self.writers
                                .get(value)
                                .is_some_and(|writer| writer.txn == at)
                        };
                        read_back.extend(list.iter().map(|value| (*key, *value)).filter(is_own));
                        // Read committed allows other transactions to append between two reads.
                        if level != Level::ReadCommitted {
                            known.insert(*key, (list.clone(), true));
                        }
                    }
                }
            }
        }
        None
    }

    fn future_read(&self, at: usize, key: u32, value: u32) -> Anomaly {
        let (key, value) = (self.names.text(key), self.names.text(value));
        Anomaly {
            name: "future read",
            why: format!(
                "a transaction read value {value} from key {key} before appending that value itself"
            ),
            txns: vec![at],
            proof: Vec::new(),
        }
    }

    fn internal_anomaly(&self, at: usize, key: u32, list: &[u32]) -> Anomaly {
        Anomaly {
            name: "internal",
            why: format!(
                "a transaction read {} from key {}, which contradicts its own earlier reads \
                 or appends",
                self.names.list(list),
                self.names.text(key)
            ),
            txns: vec![at],
            proof: Vec::new(),
        }
    }

    /// Finds garbage and duplicate values, aborted reads (G1a), intermediate reads (G1b), and reads
    /// that reorder one transaction's appends.
    fn dirty_read(&self) -> Option<Anomaly> {
        for (at, txn) in self.committed() {
            for (key, list) in txn.reads() {
                let mut seen = BTreeSet::new();
                // The number of values from each transaction seen so far in this list.
                let mut of_txn: BTreeMap<usize, usize> = BTreeMap::new();
                for (position, value) in list.iter().enumerate() {
                    let text = self.names.text(*value);
                    let of = self.names.text(key);
                    let anomaly = |name, why, writer: Option<usize>| {
                        let mut txns = vec![at];
                        txns.extend(writer);
                        let proof = Vec::new();
                        Some(Anomaly {
                            name,
                            why,
                            txns,
                            proof,
                        })
                    };
                    let Some(writer) = self.writers.get(&(key, *value)) else {
                        let why = format!(
                            "value {text} was read from key {of}, but no transaction appended it"
                        );
                        return anomaly("garbage read", why, None);
                    };
                    if !seen.insert(*value) {
                        let why = format!("value {text} appears twice in a read of key {of}");
                        return anomaly("duplicate", why, Some(writer.txn));
                    }
                    let before = of_txn.entry(writer.txn).or_default();
                    if *before != writer.index {
                        let why = format!(
                            "value {text} was read from key {of} without the earlier appends \
                             of the same transaction"
                        );
                        return anomaly("disordered appends", why, Some(writer.txn));
                    }
                    *before += 1;
                    if self.txns[writer.txn].outcome == OperationOutcome::Fail {
                        let why = format!(
                            "value {text} was read from key {of}, but the transaction that \
                             appended it failed"
                        );
                        return anomaly("G1a", why, Some(writer.txn));
                    }
                    if position + 1 == list.len() && !writer.last && writer.txn != at {
                        let why = format!(
                            "a read of key {of} ended with {text}, an intermediate state of \
                             a transaction that appended more"
                        );
                        return anomaly("G1b", why, Some(writer.txn));
                    }
                }
            }
        }
        None
    }

    /// Infers each list's version order. Returns an anomaly if two reads contradict each other.
    fn version_orders(&self) -> Result<BTreeMap<u32, VersionOrder>, Anomaly> {
        let mut lists: BTreeMap<u32, VersionOrder> = BTreeMap::new();
        for (at, txn) in self.committed() {
            for (key, list) in txn.reads() {
                let known = lists.entry(key).or_default();
                if list.len() > known.order.len() {
                    known.order = list.to_vec();
                    known.reader = at;
                }
            }
        }
        for (at, txn) in self.committed() {
            for (key, list) in txn.reads() {
                let known = &lists[&key];
                if !known.order.starts_with(list) {
                    return Err(Anomaly {
                        name: "incompatible order",
                        why: format!(
                            "reads of key {2} returned {0} and {1}, and neither is a prefix \
                             of the other",
                            self.names.list(list),
                            self.names.list(&known.order),
                            self.names.text(key)
                        ),
                        txns: vec![at, known.reader],
                        proof: Vec::new(),
                    });
                }
            }
        }
        Ok(lists)
    }

    /// Builds the dependency graph. The flag is false if edges that `level` needs were omitted.
    fn graph(&self, lists: &BTreeMap<u32, VersionOrder>, level: Level) -> (DependencyGraph, bool) {
        let mut graph = DependencyGraph::new(self.txns.len());
        for (key, list) in lists {
            for pair in list.order.windows(2) {
                let (first, second) = (self.writer(*key, pair[0]), self.writer(*key, pair[1]));
                graph.add(
                    first,
                    edge(second, DependencyKind::WriteWrite, *key, pair[1]),
                );
            }
        }
        let mut at_the_end: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
        for (at, txn) in self.committed() {
            let reader = at as u32;
            for (key, list) in txn.reads() {
                if let Some(value) = list.last() {
                    let writer = self.writer(key, *value);
                    graph.add(writer, edge(reader, DependencyKind::WriteRead, key, *value));
                }
                match lists[&key].order.get(list.len()) {
                    Some(next) => {
                        let writer = self.writer(key, *next);
                        graph.add(reader, edge(writer, DependencyKind::ReadWrite, key, *next));
                    }
                    None => at_the_end.entry(key).or_default().push(reader),
                }
            }
        }
        if level == Level::ReadCommitted {
            // Read committed allows all anti-dependencies.
            at_the_end.clear();
        }
        let complete = self.add_unread_append_edges(&mut graph, lists, &at_the_end);
        if level == Level::StrictSerializable {
            self.add_real_time_edges(&mut graph);
        }
        (graph, complete)
    }

    fn writer(&self, key: u32, value: u32) -> u32 {
        self.writers
            .get(&(key, value))
            .map_or(0, |writer| writer.txn as u32)
    }

    /// Orders committed appends that were never read after all appends that were read. Returns
    /// false if the edge limit was exceeded.
    fn add_unread_append_edges(
        &self,
        graph: &mut DependencyGraph,
        lists: &BTreeMap<u32, VersionOrder>,
        at_the_end: &BTreeMap<u32, Vec<u32>>,
    ) -> bool {
        let read: BTreeSet<(u32, u32)> = lists
            .iter()
            .flat_map(|(key, list)| list.order.iter().map(|value| (*key, *value)))
            .collect();
        // A transaction whose append was read has committed, even if its client saw no response.
        let mut committed: BTreeSet<usize> = self.committed().map(|(at, _)| at).collect();
        committed.extend(read.iter().filter_map(|at| Some(self.writers.get(at)?.txn)));
        let mut needed = 0;
        for ((key, value), writer) in &self.writers {
            if !committed.contains(&writer.txn) || read.contains(&(*key, *value)) {
                continue;
            }
            let to = writer.txn as u32;
            if let Some(last) = lists.get(key).and_then(|list| list.order.last()) {
                let from = self.writer(*key, *last);
                graph.add(from, edge(to, DependencyKind::WriteWrite, *key, *value));
            }
            let readers = at_the_end.get(key).map_or(&[][..], Vec::as_slice);
            needed += readers.len();
            if needed <= MAX_TAIL_EDGES {
                for reader in readers {
                    graph.add(*reader, edge(to, DependencyKind::ReadWrite, *key, *value));
                }
            }
        }
        needed <= MAX_TAIL_EDGES
    }

    /// Adds real-time order with a linear number of edges. Each completion gets an auxiliary node,
    /// with edges from a transaction to its completion, between consecutive completions, and from
    /// the last completion before a transaction's start to that transaction.
    fn add_real_time_edges(&self, graph: &mut DependencyGraph) {
        let mut ends: Vec<(u64, usize)> = self
            .committed()
            .filter_map(|(at, txn)| Some((txn.end_ns?, at)))
            .collect();
        ends.sort_unstable();
        let nodes: Vec<u32> = ends.iter().map(|_| graph.add_node()).collect();
        for (position, (_, at)) in ends.iter().enumerate() {
            graph.add(
                *at as u32,
                edge(nodes[position], DependencyKind::RealTime, 0, 0),
            );
            if let Some(next) = nodes.get(position + 1) {
                graph.add(nodes[position], edge(*next, DependencyKind::RealTime, 0, 0));
            }
        }
        for (at, txn) in self.txns.iter().enumerate() {
            let before = ends.partition_point(|(end, _)| *end < txn.begin_ns);
            if let Some(position) = before.checked_sub(1) {
                graph.add(
                    nodes[position],
                    edge(at as u32, DependencyKind::RealTime, 0, 0),
                );
            }
        }
    }

    /// Finds the most severe multi-transaction anomaly that `level` forbids.
    fn most_severe_anomaly(&self, graph: DependencyGraph, level: Level) -> Option<Anomaly> {
        use DependencyKind::{ReadWrite, RealTime, WriteRead, WriteWrite};
        let cycle =
            |kinds: &[DependencyKind], lone_rw| Some(self.describe(&graph.cycle(kinds, lone_rw)?));
        let data: &[DependencyKind] = &[WriteWrite, WriteRead, ReadWrite];
        let all: &[DependencyKind] = &[WriteWrite, WriteRead, ReadWrite, RealTime];
        let committed =
            || cycle(&[WriteWrite], false).or_else(|| cycle(&[WriteWrite, WriteRead], false));
        let snapshot = || {
            committed()
                .or_else(|| cycle(data, true))
                .or_else(|| conflicts::lost_update(self.txns, self.names))
        };
        let serializable = || snapshot().or_else(|| cycle(data, false));
        match level {
            Level::ReadCommitted => committed(),
            Level::SnapshotIsolation => snapshot().or_else(|| self.write_conflict(graph)),
            Level::Serializable => serializable(),
            Level::StrictSerializable => serializable()
                .or_else(|| cycle(&[WriteWrite, RealTime], false))
                .or_else(|| cycle(&[WriteWrite, WriteRead, RealTime], false))
                .or_else(|| cycle(all, true))
                .or_else(|| cycle(all, false)),
        }
    }

    /// Finds a cycle that snapshot isolation forbids because its transactions append to common lists.
    ///
    /// If T1 does not see an append of T2 and both append to one list, T1 committed before T2 began. So
    /// that anti-dependency orders them as real time does, and may be adjacent to another one.
    fn write_conflict(&self, mut graph: DependencyGraph) -> Option<Anomaly> {
        use DependencyKind::{ReadWrite, RealTime, WriteRead, WriteWrite};
        let writes = WriteSets::of(self.txns);
        graph.relabel_anti_dependencies(RealTime, |from, to| writes.shared(from, to).is_some());
        let mut cycle = graph.cycle(&[WriteWrite, WriteRead, ReadWrite, RealTime], true)?;
        let mut conflicts = Vec::new();
        for (from, edge) in cycle.iter_mut().filter(|(_, edge)| edge.kind == RealTime) {
            edge.kind = ReadWrite;
            conflicts.extend(writes.shared(*from as usize, edge.to as usize));
        }
        let name = "write conflict";
        let list = self.names.text(*conflicts.first()?);
        Some(Anomaly {
            name,
            why: format!(
                "{name}: a dependency cycle in which concurrent transactions both appended \
                 to key {list}"
            ),
            ..self.describe(&cycle)
        })
    }

    fn describe(&self, cycle: &DependencyCycle) -> Anomaly {
        let count = |kind| cycle.iter().filter(|(_, edge)| edge.kind == kind).count();
        let real_time = count(DependencyKind::RealTime) > 0;
        let is_rw = |at: usize| cycle[at % cycle.len()].1.kind == DependencyKind::ReadWrite;
        let adjacent = (0..cycle.len()).any(|at| is_rw(at) && is_rw(at + 1));
        let name = match (
            count(DependencyKind::ReadWrite),
            count(DependencyKind::WriteRead),
            real_time,
        ) {
            (0, 0, false) => "G0",
            (0, 0, true) => "G0-realtime",
            (0, _, false) => "G1c",
            (0, _, true) => "G1c-realtime",
            (1, _, false) => "G-single",
            (1, _, true) => "G-single-realtime",
            (_, _, false) if adjacent => "G2-item",
            (_, _, true) if adjacent => "G2-item-realtime",
            (_, _, false) => "G-nonadjacent",
            (_, _, true) => "G-nonadjacent-realtime",
        };
        // Omit the auxiliary real-time nodes: a path through them counts as one edge.
        let is_txn = |node: u32| (node as usize) < self.txns.len();
        let start = cycle
            .iter()
            .position(|(node, _)| is_txn(*node))
            .unwrap_or(0);
        let rotated = || cycle[start..].iter().chain(&cycle[..start]);
        let txns: Vec<usize> = rotated()
            .filter(|(node, _)| is_txn(*node))
            .map(|(node, _)| *node as usize)
            .collect();
        let number = |txn: usize| txns.iter().position(|t| *t == txn).unwrap_or(0) + 1;
        let edges: Vec<&(u32, DependencyEdge)> =
            rotated().filter(|(node, _)| is_txn(*node)).collect();
        let mut proof = Vec::new();
        for (at, (from, edge)) in edges.iter().enumerate() {
            let to = edges[(at + 1) % edges.len()].0 as usize;
            let (from, to) = (number(*from as usize), number(to));
            proof.push(self.describe_edge(edge, from, to));
        }
        let why = format!(
            "{name}: {} transactions form a dependency cycle",
            txns.len()
        );
        Anomaly {
            name,
            why,
            txns,
            proof,
        }
    }

    fn describe_edge(&self, edge: &DependencyEdge, from: usize, to: usize) -> String {
        let (key, value) = (self.names.text(edge.key), self.names.text(edge.value));
        match edge.kind {
            DependencyKind::WriteWrite => {
                format!(
                    "T{from} before T{to}: T{to} appended {value} to {key} after T{from}'s append (ww)"
                )
            }
            DependencyKind::WriteRead => {
                format!(
                    "T{from} before T{to}: T{to} read T{from}'s append of {value} to {key} (wr)"
                )
            }
            DependencyKind::ReadWrite => {
                format!(
                    "T{from} before T{to}: T{from} read {key} and missed T{to}'s append of {value} (rw)"
                )
            }
            DependencyKind::RealTime => {
                format!("T{from} before T{to}: T{from} completed before T{to} started (rt)")
            }
        }
    }
}

const fn edge(to: u32, kind: DependencyKind, key: u32, value: u32) -> DependencyEdge {
    DependencyEdge {
        to,
        kind,
        key,
        value,
    }
}
