//! The checks that need no dependency graph: a transaction's reads against its own steps, and the write
//! conflicts that snapshot isolation forbids.
//!
//! Reads do not show the order of two writes that were never read, so the graph has no ww edge
//! between them. Under snapshot isolation, one of the two transactions must still have committed
//! before the other began.

use std::collections::{BTreeMap, BTreeSet};

use super::levels::{Isolation, IsolationViolations};
use super::txn::{ListTransaction, MicroOp, ParsedHistory, TxnModel};
use crate::property::analysis::Anomaly;

/// What a transaction has done to one key so far.
#[derive(Default)]
struct OwnSteps<'a> {
    written: Vec<u32>,
    /// The latest read, and the number of writes before it.
    read: Option<(&'a [u32], usize)>,
}

impl OwnSteps<'_> {
    /// The weakest isolation under which the transaction cannot read `list` next, if any.
    fn forbids(&self, model: TxnModel, list: &[u32]) -> Option<Isolation> {
        if model == TxnModel::Register && !self.written.is_empty() {
            return (list.last() != self.written.last()).then_some(Isolation::Committed);
        }
        if !list.ends_with(&self.written) {
            return Some(Isolation::Committed);
        }
        // Read committed allows other transactions to write between two reads.
        let (earlier, count) = self.read?;
        (list.strip_prefix(earlier) != Some(&self.written[count..])).then_some(Isolation::Snapshot)
    }
}

/// Reports reads that contradict the earlier or later steps of their own transaction.
pub(super) fn check_own_steps(history: ParsedHistory<'_>, found: &mut IsolationViolations) {
    let ParsedHistory { names, model, .. } = history;
    for (at, txn) in history.committed() {
        let mut keys: BTreeMap<u32, OwnSteps<'_>> = BTreeMap::new();
        let mut unwritten: BTreeSet<(u32, u32)> = txn.appends().collect();
        for micro in &txn.micros {
            let (key, list) = match micro {
                MicroOp::Append { key, value } => {
                    unwritten.remove(&(*key, *value));
                    keys.entry(*key).or_default().written.push(*value);
                    continue;
                }
                MicroOp::Read { list: None, .. } => continue,
                MicroOp::Read {
                    key,
                    list: Some(list),
                } => (*key, list),
            };
            let own = keys.entry(key).or_default();
            if let Some(isolation) = own.forbids(model, list) {
                let why = format!(
                    "a transaction read {} from key {}, which contradicts its own earlier reads or {}",
                    history.read_text(list),
                    names.text(key),
                    model.pick("appends", "writes")
                );
                found.add(isolation, Anomaly::new("internal", why, [at]));
            }
            own.read = Some((list, own.written.len()));
            if let Some(value) = list
                .iter()
                .find(|value| unwritten.contains(&(key, **value)))
            {
                let why = format!(
                    "a transaction read value {} from key {} before {} that value itself",
                    names.text(*value),
                    names.text(key),
                    model.pick("appending", "writing")
                );
                found.add(Isolation::Committed, Anomaly::new("future read", why, [at]));
            }
        }
    }
}

/// Finds two committed transactions that read the same version of a key and then both wrote to it.
pub(super) fn lost_update(history: ParsedHistory<'_>) -> Option<Anomaly> {
    let mut updaters: BTreeMap<(u32, &[u32]), usize> = BTreeMap::new();
    for (at, txn) in history.committed() {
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
                        && let Some(first) = updaters.insert((*key, list), at)
                    {
                        let why = format!(
                            "lost update: two transactions read {} from key {}, and both {} to it",
                            history.read_text(list),
                            history.names.text(*key),
                            history.model.wrote()
                        );
                        return Some(Anomaly::new("lost update", why, [first, at]));
                    }
                }
            }
        }
    }
    None
}

/// The keys that each transaction writes.
pub(super) struct WriteSets(Vec<BTreeSet<u32>>);

impl WriteSets {
    pub(super) fn of(txns: &[ListTransaction]) -> Self {
        let keys = |txn: &ListTransaction| txn.appends().map(|(key, _)| key).collect();
        Self(txns.iter().map(keys).collect())
    }

    /// A key that both transactions write.
    pub(super) fn shared(&self, first: usize, second: usize) -> Option<u32> {
        self.0
            .get(first)?
            .intersection(self.0.get(second)?)
            .next()
            .copied()
    }
}
