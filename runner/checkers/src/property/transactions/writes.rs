//! The index from each written value to its transaction, and the checks that a read value has a
//! legitimate writer.

use std::collections::BTreeMap;

use super::levels::{Isolation, IsolationViolations};
use super::txn::ParsedHistory;
use crate::property::analysis::Anomaly;
use crate::property::history::OperationOutcome;

/// The transaction that wrote or appended a value.
#[derive(Debug, Clone, Copy)]
pub(super) struct WriteSource {
    pub txn: usize,
    /// The number of values that the transaction had already written to this key.
    pub index: usize,
    /// Whether this was the transaction's last write to the key.
    pub last: bool,
}

pub(super) struct WriteIndex<'a> {
    pub history: ParsedHistory<'a>,
    /// The source of each (key, value).
    pub sources: BTreeMap<(u32, u32), WriteSource>,
}

impl<'a> WriteIndex<'a> {
    /// Fails if a value was written to a key twice.
    pub fn new(history: ParsedHistory<'a>) -> Result<Self, String> {
        let mut sources = BTreeMap::new();
        for (txn, transaction) in history.txns.iter().enumerate() {
            let mut writes: Vec<(u32, u32)> = transaction.appends().collect();
            writes.sort_by_cached_key(|(key, _)| *key);
            for of_key in writes.chunk_by(|a, b| a.0 == b.0) {
                for (index, write) in of_key.iter().enumerate() {
                    let last = index + 1 == of_key.len();
                    if sources
                        .insert(*write, WriteSource { txn, index, last })
                        .is_some()
                    {
                        return Err(format!(
                            "value {} was {} to key {} twice; each value must be unique within its {}",
                            history.names.text(write.1),
                            history.model.pick("appended", "written"),
                            history.names.text(write.0),
                            history.model.pick("list", "register"),
                        ));
                    }
                }
            }
        }
        Ok(Self { history, sources })
    }

    /// Returns the source of a value that `reader` saw. Reports a value that nothing wrote, or that a
    /// failed transaction wrote (G1a).
    pub fn check_source(
        &self,
        reader: usize,
        (key, value): (u32, u32),
        found: &mut IsolationViolations,
    ) -> Option<WriteSource> {
        let ParsedHistory {
            names, model, txns, ..
        } = self.history;
        let read = || {
            format!(
                "value {} was read from key {}",
                names.text(value),
                names.text(key)
            )
        };
        let Some(source) = self.sources.get(&(key, value)) else {
            let why = format!("{}, but no transaction {} it", read(), model.wrote());
            found.add(
                Isolation::Uncommitted,
                Anomaly::new("garbage read", why, [reader]),
            );
            return None;
        };
        if txns[source.txn].outcome == OperationOutcome::Fail {
            let why = format!(
                "{}, but the transaction that {} it failed",
                read(),
                model.wrote()
            );
            found.add(
                Isolation::Committed,
                Anomaly::new("G1a", why, [reader, source.txn]),
            );
        }
        Some(*source)
    }

    /// Returns the writer of the newest value that `reader` saw, if that state can have been committed or
    /// is the reader's own. Also reports an intermediate state (G1b).
    pub fn check_version(
        &self,
        reader: usize,
        (key, value): (u32, u32),
        found: &mut IsolationViolations,
    ) -> Option<usize> {
        let ParsedHistory {
            names, model, txns, ..
        } = self.history;
        let source = self.check_source(reader, (key, value), found)?;
        if !source.last && source.txn != reader {
            let why = format!(
                "a read of key {} {} {}, an intermediate state of a transaction that {}",
                names.text(key),
                model.pick("ended with", "returned"),
                names.text(value),
                model.pick("appended more", "overwrote it"),
            );
            found.add(
                Isolation::Committed,
                Anomaly::new("G1b", why, [reader, source.txn]),
            );
            return None;
        }
        (txns[source.txn].outcome != OperationOutcome::Fail).then_some(source.txn)
    }
}
