//! The steps of an isolation check: validate the reads, build the dependency graph, and search it for
//! cycles, first alone and then together with real-time and session order.

use chaosrun_language::plan::property::ConsistencyLevel;

use super::cycles::CycleSearch;
use super::graph::EdgeBudget;
use super::levels::{Guarantee, Isolation, IsolationViolations, TxnOrder};
use super::registers::RegisterVersions;
use super::txn::{ParsedHistory, TxnModel};
use super::writes::WriteIndex;
use super::{conflicts, lists, order};
pub use crate::property::analysis::Anomaly;
use crate::property::analysis::HistoryFindings;

/// Maximum number of rw edges to writes whose position is unknown, beyond [`EDGES_PER_STEP`]. Their number
/// can be quadratic. A history that needs more is undecided, unless an anomaly is found anyway.
const MAX_TAIL_EDGES: usize = 1_000_000;
/// The additional such edges for each step of a transaction, so that length alone never reaches the limit.
const EDGES_PER_STEP: usize = 8;

pub(super) fn most_severe(findings: HistoryFindings) -> Result<Option<Anomaly>, String> {
    match (findings.anomalies.into_iter().next(), findings.undecided) {
        (None, Some(why)) => Err(why),
        (first, _) => Ok(first),
    }
}

/// Finds an example of each kind of anomaly that `level` forbids, the most severe first.
pub(super) fn find_all(
    history: ParsedHistory<'_>,
    level: ConsistencyLevel,
) -> Result<HistoryFindings, String> {
    let writes = WriteIndex::new(history)?;
    let mut found = IsolationViolations::new(level);
    let Guarantee(isolation, checked_order) = found.checked;
    let steps: usize = history.txns.iter().map(|txn| txn.micros.len()).sum();
    let mut budget = EdgeBudget::new(MAX_TAIL_EDGES + EDGES_PER_STEP * steps);
    conflicts::check_own_steps(history, &mut found);
    let registers =
        (history.model == TxnModel::Register).then(|| RegisterVersions::new(&writes, &mut found));
    let data = match &registers {
        Some(registers) => registers.dependencies(&mut budget),
        None => lists::dependencies(&writes, &mut found, &mut budget),
    };
    let search = CycleSearch {
        history,
        data: &data,
    };
    search.in_data(&mut found);
    for txn_order in [TxnOrder::RealTime, TxnOrder::Session] {
        if txn_order > checked_order {
            continue;
        }
        let mut graph = data.clone();
        for group in order::groups(history, txn_order) {
            order::add_edges(history, &group, &mut graph);
            if let Some(registers) = &registers {
                registers.add_overwrites(&group, &mut graph, &mut budget);
            }
        }
        // Real time includes session order, so without a cycle in it there is none in sessions.
        if !search.with_order(&graph, txn_order, &mut found) {
            break;
        }
    }
    let mut findings = found.finish();
    // Weaker levels allow all anti-dependencies.
    if budget.is_exceeded() && isolation >= Isolation::Snapshot {
        findings.undecided = Some(format!(
            "too many committed {}, so the dependency graph is incomplete",
            history
                .model
                .pick("appends were never read", "writes have no known order")
        ));
    }
    Ok(findings)
}
