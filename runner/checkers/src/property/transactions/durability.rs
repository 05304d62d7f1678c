//! Lost commits. Most isolation levels allow any stale read, so they would explain a lost commit as one that
//! came last. A transaction named `final-read` is the client's promise that it is not stale.

use std::collections::{BTreeMap, BTreeSet};

use super::txn::{ParsedHistory, TxnModel};
use crate::property::analysis::Anomaly;
use crate::property::history::ClientOperation;
use crate::property::invariants::FINAL_READ;

/// Finds an acknowledged write that the last final read of its key rules out.
pub(super) fn find_lost(
    history: ParsedHistory<'_>,
    operations: &[ClientOperation],
) -> Option<Anomaly> {
    let mut finals: BTreeMap<u32, (usize, BTreeSet<&u32>)> = BTreeMap::new();
    for (at, txn) in history
        .committed()
        .filter(|(at, _)| operations[*at].f == FINAL_READ)
    {
        finals.extend(
            txn.reads()
                .map(|(key, list)| (key, (at, list.iter().collect()))),
        );
    }
    history.committed().find_map(|(writer, txn)| {
        let is_lost = |(key, value): (u32, u32)| {
            let (reader, seen) = finals.get(&key)?;
            let is_missing = match history.model {
                TxnModel::List => !seen.contains(&value),
                // Another value may have replaced it, unless this transaction replaced that one.
                TxnModel::Register => {
                    let is_own = txn
                        .appends()
                        .any(|(own, value)| own == key && seen.contains(&value));
                    let mut reads = txn.reads().filter(|(read, _)| *read == key);
                    seen.is_empty()
                        || !is_own
                            && reads.any(|(_, list)| list.iter().any(|old| seen.contains(old)))
                }
            };
            (is_missing && txn.end_ns? < history.txns[*reader].begin_ns)
                .then_some((key, value, *reader))
        };
        let (key, value, reader) = txn.appends().find_map(is_lost)?;
        let (key, value) = (history.names.text(key), history.names.text(value));
        let write = history.model.pick("append", "write");
        let why = format!("acknowledged {write} of {value} to key {key} was lost");
        Some(Anomaly::new("lost", why, [writer, reader]))
    })
}
