//! Finds the dependency cycles that a level forbids, names them, and explains their edges.

use super::conflicts::{self, WriteSets};
use super::graph::DependencyKind::{ReadWrite, RealTime, WriteRead, WriteWrite};
use super::graph::{DependencyCycle, DependencyEdge, DependencyGraph, DependencyKind};
use super::levels::Isolation::{Committed, Serial, Snapshot, Uncommitted};
use super::levels::{Guarantee, Isolation, IsolationViolations, TxnOrder};
use super::txn::ParsedHistory;
use crate::property::analysis::Anomaly;
use crate::property::history::OperationOutcome;

/// Short examples of the cycles in `graph` that `isolation` forbids.
fn forbidden(graph: &DependencyGraph, isolation: Isolation) -> Vec<DependencyCycle> {
    let kinds: &[DependencyKind] = match isolation {
        Uncommitted => &[RealTime, WriteWrite],
        Committed => &[RealTime, WriteWrite, WriteRead],
        Snapshot | Serial => &[RealTime, WriteWrite, WriteRead, ReadWrite],
    };
    graph.cycles(kinds, isolation == Snapshot)
}

/// The weakest isolation that forbids a cycle, and the cycle's name under each [`TxnOrder`].
fn classify(cycle: &DependencyCycle) -> (Isolation, [&'static str; 3]) {
    macro_rules! names {
        ($name:literal) => {
            [
                $name,
                concat!($name, "-process"),
                concat!($name, "-realtime"),
            ]
        };
    }
    let count = |kind| cycle.iter().filter(|(_, edge)| edge.kind == kind).count();
    let is_rw = |at: usize| cycle[at % cycle.len()].1.kind == ReadWrite;
    match (count(ReadWrite), count(WriteRead)) {
        (0, 0) => (Uncommitted, names!("G0")),
        (0, _) => (Committed, names!("G1c")),
        (1, _) => (Snapshot, names!("G-single")),
        _ if (0..cycle.len()).any(|at| is_rw(at) && is_rw(at + 1)) => (Serial, names!("G2-item")),
        _ => (Snapshot, names!("G-nonadjacent")),
    }
}

pub(super) struct CycleSearch<'a> {
    pub history: ParsedHistory<'a>,
    /// The dependencies that hold without real-time or session order.
    pub data: &'a DependencyGraph,
}

impl CycleSearch<'_> {
    /// Reports the anomalies that need no order between transactions.
    pub fn in_data(&self, found: &mut IsolationViolations) {
        // Every other search finds a subset of these cycles, so a valid history usually needs only one.
        let any = forbidden(self.data, Serial);
        for isolation in [Uncommitted, Committed, Snapshot] {
            if !any.is_empty() && isolation <= found.checked.0 {
                self.report(&forbidden(self.data, isolation), TxnOrder::Unordered, found);
            }
        }
        if let Some(anomaly) = conflicts::lost_update(self.history) {
            found.add(Snapshot, anomaly);
        }
        self.report(&any, TxnOrder::Unordered, found);
        if !any.is_empty()
            && !found.violates(Guarantee(Snapshot, TxnOrder::Unordered))
            && let Some(anomaly) = self.write_conflict()
        {
            found.add(Snapshot, anomaly);
        }
    }

    /// Reports the cycles of `graph`, which adds `order` to the data dependencies. Returns whether it has
    /// any that the level forbids.
    pub fn with_order(
        &self,
        graph: &DependencyGraph,
        order: TxnOrder,
        found: &mut IsolationViolations,
    ) -> bool {
        let any = forbidden(graph, found.checked.0);
        for isolation in [Uncommitted, Committed, Snapshot] {
            if !any.is_empty() && isolation < found.checked.0 {
                self.report(&forbidden(graph, isolation), order, found);
            }
        }
        self.report(&any, order, found);
        !any.is_empty()
    }

    fn report(&self, cycles: &[DependencyCycle], order: TxnOrder, found: &mut IsolationViolations) {
        for cycle in cycles {
            let (mut isolation, names) = classify(cycle);
            // A `-process` or `-realtime` variant adds nothing if the plain anomaly exists.
            if found.has(names[0]) {
                continue;
            }
            let is_plain = cycle
                .iter()
                .all(|(from, edge)| self.data.has_edge(*from, edge));
            let order = if is_plain { TxnOrder::Unordered } else { order };
            let anomaly = self.describe(cycle, names[order as usize], order);
            // Where reads may be dirty, a transaction without a response may have aborted.
            let is_unknown = |at: &usize| self.history.txns[*at].outcome != OperationOutcome::Ok;
            if anomaly.txns.iter().any(is_unknown) {
                isolation = isolation.max(Committed);
            }
            found.add_ordered(Guarantee(isolation, order), anomaly);
        }
    }

    /// Finds a cycle that snapshot isolation forbids because its transactions write common keys.
    ///
    /// If T1 does not see a write of T2 and both write one key, T1 committed before T2 began. So that
    /// anti-dependency orders them as real time does, and may be adjacent to another one.
    fn write_conflict(&self) -> Option<Anomaly> {
        let (mut graph, writes) = (self.data.clone(), WriteSets::of(self.history.txns));
        graph.relabel_anti_dependencies(RealTime, |from, to| writes.shared(from, to).is_some());
        let mut cycle = graph.cycle(&[WriteWrite, WriteRead, ReadWrite, RealTime], true)?;
        let mut conflicts = Vec::new();
        for (from, edge) in cycle.iter_mut().filter(|(_, edge)| edge.kind == RealTime) {
            edge.kind = ReadWrite;
            conflicts.extend(writes.shared(*from as usize, edge.to as usize));
        }
        let name = "write conflict";
        let why = format!(
            "{name}: a dependency cycle in which concurrent transactions both {} to key {}",
            self.history.model.wrote(),
            self.history.names.text(*conflicts.first()?)
        );
        Some(Anomaly {
            why,
            ..self.describe(&cycle, name, TxnOrder::Unordered)
        })
    }

    fn describe(&self, cycle: &DependencyCycle, name: &'static str, order: TxnOrder) -> Anomaly {
        // Omit the auxiliary nodes: a path through them counts as one edge.
        let steps = cycle.iter().map(|(node, edge)| (*node as usize, edge));
        let (txns, edges): (Vec<usize>, Vec<&DependencyEdge>) = steps
            .filter(|(node, _)| *node < self.history.txns.len())
            .unzip();
        let explain = |(from, edge): (usize, &DependencyEdge)| {
            let to = from % txns.len() + 1;
            format!(
                "T{from} before T{to}: {}",
                self.explain(edge, from, to, order)
            )
        };
        Anomaly {
            name,
            why: format!(
                "{name}: {} transactions form a dependency cycle",
                txns.len()
            ),
            proof: (1..).zip(edges).map(explain).collect(),
            txns,
        }
    }

    fn explain(&self, edge: &DependencyEdge, from: usize, to: usize, order: TxnOrder) -> String {
        let ParsedHistory { names, model, .. } = self.history;
        let (key, value) = (names.text(edge.key), names.text(edge.value));
        let (write, wrote) = (model.pick("append", "write"), model.wrote());
        match edge.kind {
            WriteWrite => {
                format!("T{to} {wrote} {value} to key {key} after T{from}'s {write} (ww)")
            }
            WriteRead => format!("T{to} read T{from}'s {write} of {value} to key {key} (wr)"),
            ReadWrite => {
                format!("T{from} read key {key} and missed T{to}'s {write} of {value} (rw)")
            }
            RealTime if order == TxnOrder::Session => {
                format!("the same client ran T{from} and then T{to} (process)")
            }
            RealTime => format!("T{from} completed before T{to} started (rt)"),
        }
    }
}
