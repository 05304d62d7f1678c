//! Write-conflict checks for snapshot isolation, which forbids concurrent appends to the same list.
//!
//! Reads do not show the order of two appends that were never read, so the graph has no ww edge
//! between them. Under snapshot isolation, one of the two transactions must still have committed
//! before the other began.

use std::collections::{BTreeMap, BTreeSet};

use super::anomalies::Anomaly;
use super::txn::{JsonInterner, ListTransaction, MicroOp};
use crate::property::history::OperationOutcome;

/// Finds two committed transactions that read the same version of a list and then both appended to it.
///
/// All reads of a list must be prefixes of one order, so that a length identifies a version.
pub(super) fn lost_update(txns: &[ListTransaction], names: &JsonInterner) -> Option<Anomaly> {
    let mut updaters: BTreeMap<(u32, usize), usize> = BTreeMap::new();
    for (at, txn) in txns
        .iter()
        .enumerate()
        .filter(|(_, txn)| txn.outcome == OperationOutcome::Ok)
    {
        let mut read: BTreeMap<u32, &[u32]> = BTreeMap::new();
        let mut written = BTreeSet::new();
        for micro in &txn.micros {
            match micro {
                MicroOp::Read { key, list } => {
                    read.extend(list.as_deref().map(|list| (*key, list)))
                }
                MicroOp::Append { key, .. } => {
                    if written.insert(*key)
                        && let Some(list) = read.get(key)
                        && let Some(first) = updaters.insert((*key, list.len()), at)
                    {
                        return Some(Anomaly {
                            name: "lost update",
                            why: format!(
                                "lost update: two transactions read {} from key {}, and both \
                                 appended to it",
                                names.list(list),
                                names.text(*key)
                            ),
                            txns: vec![first, at],
                            proof: Vec::new(),
                        });
                    }
                }
            }
        }
    }
    None
}

/// The lists that each transaction appends to.
pub(super) struct WriteSets(Vec<BTreeSet<u32>>);

impl WriteSets {
    pub(super) fn of(txns: &[ListTransaction]) -> Self {
        let keys = |txn: &ListTransaction| txn.appends().map(|(key, _)| key).collect();
        Self(txns.iter().map(keys).collect())
    }

    /// A list that both transactions append to.
    pub(super) fn shared(&self, first: usize, second: usize) -> Option<u32> {
        self.0
            .get(first)?
            .intersection(self.0.get(second)?)
            .next()
            .copied()
    }
}
