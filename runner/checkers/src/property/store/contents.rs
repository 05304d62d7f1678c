//! The values that each key of a store may have. No two operations on a key overlap.
//!
//! An acknowledged write must stay until a later one replaces it. One without an answer, or with an error,
//! may appear or not, but only as a whole.

use std::collections::{BTreeMap, VecDeque};

use crate::outcome::store::{StoreValues, describe_value};

/// The limits on keys, and on the undecided values of one.
const MAX_KEYS: usize = 1_024;
const MAX_VERSIONS: usize = 1_024;
/// So many replaced values tell an old value from a damaged one.
const MAX_REPLACED: usize = 16;

#[derive(Debug, Clone)]
struct KeyVersion {
    /// The number of the write, counted from one.
    write: u64,
    value: Option<String>,
}

#[derive(Debug, Clone)]
struct KeyHistory {
    /// The last acknowledged version, followed by the undecided ones.
    possible: Vec<KeyVersion>,
    replaced: VecDeque<Option<String>>,
}

impl Default for KeyHistory {
    fn default() -> Self {
        Self {
            possible: vec![KeyVersion {
                write: 0,
                value: None,
            }],
            replaced: VecDeque::new(),
        }
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct ExpectedContents {
    keys: BTreeMap<String, KeyHistory>,
    writes: u64,
    /// The number of the last write with each ID. A driver that restarts uses its IDs again.
    unanswered: BTreeMap<u64, u64>,
}

impl ExpectedContents {
    /// Returns `false` if a limit is exceeded.
    pub fn begin_write(&mut self, id: u64, changes: StoreValues) -> bool {
        self.writes += 1;
        self.unanswered.insert(id, self.writes);
        if self.unanswered.len() > MAX_VERSIONS {
            self.unanswered.pop_first();
        }
        changes.into_iter().all(|(key, value)| {
            let history = self.keys.entry(key).or_default();
            history.possible.push(KeyVersion {
                write: self.writes,
                value,
            });
            history.possible.len() <= MAX_VERSIONS && self.keys.len() <= MAX_KEYS
        })
    }

    pub fn end_write(&mut self, id: u64, is_applied: bool) {
        let Some(write) = self.unanswered.remove(&id) else {
            return;
        };
        for KeyHistory { possible, replaced } in self.keys.values_mut() {
            if let Some(index) = possible.iter().position(|version| version.write == write) {
                let gone = if is_applied {
                    0..index
                } else {
                    index..index + 1
                };
                replaced.extend(
                    possible
                        .drain(gone)
                        .map(|version| version.value)
                        .filter(|_| is_applied),
                );
                replaced.drain(..replaced.len().saturating_sub(MAX_REPLACED));
            }
        }
    }

    /// Checks values that were read without a write in between. An error is a symptom and a reason.
    pub fn check_read(&self, values: &StoreValues) -> Result<(), (&'static str, String)> {
        let unwritten = KeyHistory::default();
        let mut sources = Vec::new();
        for (key, value) in values {
            let history = self.keys.get(key).unwrap_or(&unwritten);
            let matching = history
                .possible
                .iter()
                .filter(|version| version.value == *value);
            let writes = Vec::from_iter(matching.map(|version| version.write));
            if writes.is_empty() {
                return Err(history.mismatch(key, value.as_deref()));
            }
            sources.push((key, history, writes));
        }
        for (shown, _, writes) in &sources {
            let [write] = writes[..] else { continue };
            let lacks_it = |(_, history, own): &&(_, &KeyHistory, Vec<u64>)| {
                own.iter().all(|own| *own < write)
                    && history.possible.iter().any(|it| it.write == write)
            };
            if let Some((other, ..)) = sources.iter().find(lacks_it) {
                let reason =
                    format!("an interrupted transaction changed `{shown}`, but not `{other}`");
                return Err(("partial transaction", reason));
            }
        }
        Ok(())
    }
}

impl KeyHistory {
    fn mismatch(&self, key: &str, found: Option<&str>) -> (&'static str, String) {
        let expected = describe_value(self.possible[0].value.as_deref());
        let is_old = found.is_none() || self.replaced.iter().any(|value| value.as_deref() == found);
        let found = describe_value(found);
        match is_old {
            true => (
                "lost write",
                format!(
                    "an acknowledged write was lost: `{key}` should have {expected}, but has {found}"
                ),
            ),
            false => (
                "wrong value",
                format!(
                    "`{key}` should have {expected}, but has {found}, which no write of it stored"
                ),
            ),
        }
    }
}
