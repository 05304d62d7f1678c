//! The guests' observable state: published values, stopped nodes and assertion outcomes. A search
//! uses it to distinguish snapshots.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::plan::Plan;
use crate::property::observation::{NodeChange, ObservationKind, PublishedValue};
use crate::property::pattern::ConsoleMatcher;

/// The maximum number of published names that are tracked. Guests can invent any number of names.
const MAX_VALUES: usize = 1_000;
/// The maximum number of assertion outcomes that are tracked.
const MAX_OUTCOMES: usize = 20_000;

/// A published value: a number, or the hash of a string.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ObservedValue {
    /// A number, clamped to the range of `i64`.
    Number(i64),
    /// The hash of a string.
    Text(u64),
}

impl ObservedValue {
    pub(super) fn of(published: &PublishedValue) -> Self {
        match published {
            PublishedValue::Number(number) => {
                Self::Number((*number).clamp(i64::MIN.into(), i64::MAX.into()) as i64)
            }
            PublishedValue::Text(text) => Self::Text(short_hash(text)),
        }
    }
}

/// Whether a published name is the numeric guidance of an Antithesis SDK. Those send only new extremes, so
/// the value describes the program only at the moment when it changes.
pub fn is_high_water_mark(name: &str) -> bool {
    name.ends_with(" (x1000)")
}

fn short_hash(text: &str) -> u64 {
    let hash = blake3::hash(text.as_bytes());
    let (first, _) = hash
        .as_bytes()
        .split_first_chunk()
        .expect("a hash has 32 bytes");
    u64::from_le_bytes(*first)
}

/// The named patterns that extract values from console lines.
#[derive(Debug, Clone)]
pub(super) struct LogPatterns(Arc<[(String, ConsoleMatcher)]>);

impl LogPatterns {
    /// Compiles the `log` patterns of the plan's `explore` block, which were validated when the
    /// plan was compiled.
    pub fn from_plan(plan: &Plan) -> Self {
        let all = plan.explore.iter().flat_map(|explore| &explore.logs);
        Self(
            all.filter_map(|(name, pattern)| {
                Some((name.clone(), ConsoleMatcher::new(pattern).ok()?))
            })
            .collect(),
        )
    }

    /// The values in a console line, with their names.
    pub fn values_in(&self, line: &str) -> impl Iterator<Item = (&str, ObservedValue)> {
        self.0.iter().filter_map(move |(name, pattern)| {
            let found = pattern.find(line)?;
            let text = |_| ObservedValue::Text(short_hash(found));
            Some((
                name.as_str(),
                found.parse().map_or_else(text, ObservedValue::Number),
            ))
        })
    }
}

/// What the guests have revealed of their state up to some point of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObservedState {
    /// The latest published value, by name and node index.
    pub values: BTreeMap<String, BTreeMap<usize, ObservedValue>>,
    /// The indices of the nodes that have crashed, panicked or exited and have not restarted.
    pub down: BTreeSet<usize>,
    /// The assertion outcomes seen so far, as hashes of the condition's value and the message.
    pub outcomes: BTreeSet<u64>,
}

impl ObservedState {
    /// Sets a value of `node`, unless there are too many names.
    pub(super) fn set(&mut self, name: &str, node: usize, value: ObservedValue) {
        if self.values.contains_key(name) || self.values.len() < MAX_VALUES {
            self.values
                .entry(name.to_owned())
                .or_default()
                .insert(node, value);
        }
    }

    /// Updates the assertion outcomes and the stopped nodes with an observation of `node`.
    pub(super) fn observe(&mut self, node: usize, kind: &ObservationKind) {
        match kind {
            ObservationKind::Assert(hit) if self.outcomes.len() < MAX_OUTCOMES => {
                let outcome = format!("{} {}", hit.condition, hit.site.message);
                self.outcomes.insert(short_hash(&outcome));
            }
            ObservationKind::Node(change) => match change {
                NodeChange::Crashed | NodeChange::Panicked { .. } | NodeChange::Exited => {
                    self.down.insert(node);
                }
                NodeChange::Restarted | NodeChange::Booting => {
                    self.down.remove(&node);
                }
                _ => {}
            },
            _ => {}
        }
    }
}
