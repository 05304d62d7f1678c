//! Real-time and session order. Session order is real-time order among the transactions of one session,
//! so both use the same edges, in separate graphs.

use std::collections::BTreeMap;

use super::graph::DependencyGraph;
use super::graph::DependencyKind::RealTime;
use super::levels::TxnOrder;
use super::txn::ParsedHistory;
use crate::property::history::OperationOutcome;

/// The sets of transactions that `order` sorts by time.
pub(super) fn groups(history: ParsedHistory<'_>, order: TxnOrder) -> Vec<Vec<usize>> {
    let mut groups: BTreeMap<Option<usize>, Vec<usize>> = BTreeMap::new();
    for (at, txn) in history.txns.iter().enumerate() {
        if txn.outcome != OperationOutcome::Fail {
            let session = (order == TxnOrder::Session).then(|| history.sessions[at]);
            groups.entry(session).or_default().push(at);
        }
    }
    groups.into_values().collect()
}

/// The starts and commits of a group in time order, as (transaction, is commit). On a tie starts come
/// first, so that transactions that touch are concurrent.
pub(super) fn timeline(
    history: ParsedHistory<'_>,
    group: &[usize],
) -> impl Iterator<Item = (usize, bool)> {
    let mut events = Vec::with_capacity(group.len() * 2);
    for &at in group {
        let txn = &history.txns[at];
        events.push((txn.begin_ns, false, at));
        let end_ns = txn.end_ns.filter(|_| txn.outcome == OperationOutcome::Ok);
        events.extend(end_ns.map(|end_ns| (end_ns, true, at)));
    }
    events.sort_unstable();
    events.into_iter().map(|(_, is_end, at)| (at, is_end))
}

/// Orders a group with a linear number of edges. Each commit gets an auxiliary node, with edges from its
/// transaction and from the previous commit, and to the transactions that start before the next commit.
pub(super) fn add_edges(history: ParsedHistory<'_>, group: &[usize], graph: &mut DependencyGraph) {
    let mut latest = None;
    for (txn, is_end) in timeline(history, group) {
        let node = if is_end {
            graph.add_node() as usize
        } else {
            txn
        };
        if let Some(latest) = latest {
            graph.link(latest, node, RealTime, (0, 0));
        }
        if is_end {
            graph.link(txn, node, RealTime, (0, 0));
            latest = Some(node);
        }
    }
}
