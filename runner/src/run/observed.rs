//! What guests have shown of their state, by which an exploration tells moments apart.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::plan::Plan;
use crate::property::observation::{NodeChange, ObservationKind, PublishedValue};
use crate::property::pattern::ConsoleMatcher;

/// How many published values are looked at. Guests could make up any number of names.
const MAX_VALUES: usize = 1_000;
/// How many outcomes of assertions are looked at.
const MAX_OUTCOMES: usize = 20_000;

/// A published value: a number, or the hash of a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ObservedValue {
    /// A number. What does not fit is the nearest one that does.
    Number(i64),
    /// A text.
    Text(u64),
}

impl ObservedValue {
    fn of(published: &PublishedValue) -> Self {
        match published {
            PublishedValue::Number(number) => {
                Self::Number((*number).clamp(i64::MIN.into(), i64::MAX.into()) as i64)
            }
            PublishedValue::Text(text) => Self::Text(short_hash(text)),
        }
    }
}

fn short_hash(text: &str) -> u64 {
    let hash = blake3::hash(text.as_bytes());
    let (first, _) = hash
        .as_bytes()
        .split_first_chunk()
        .expect("a hash has 32 bytes");
    u64::from_le_bytes(*first)
}

/// The patterns by which values are read from consoles, with the names of these.
#[derive(Debug, Clone)]
pub(super) struct LogPatterns(Arc<[(String, ConsoleMatcher)]>);

impl LogPatterns {
    /// Those that a plan's search names. They were checked when it was made.
    pub fn from_plan(plan: &Plan) -> Self {
        let all = plan.explore.iter().flat_map(|explore| &explore.logs);
        Self(
            all.filter_map(|(name, pattern)| {
                Some((name.clone(), ConsoleMatcher::new(pattern).ok()?))
            })
            .collect(),
        )
    }
}

/// See the module.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObservedState {
    /// By name, what each node published last.
    pub values: BTreeMap<String, BTreeMap<usize, ObservedValue>>,
    /// The nodes that do not run.
    pub down: BTreeSet<usize>,
    /// Which assertions were true, and which were false: hashes of the message and the outcome.
    pub outcomes: BTreeSet<u64>,
}

impl ObservedState {
    /// Takes notice of a line of a node's console.
    pub(super) fn observe_line(&mut self, node: usize, line: &str, logs: &LogPatterns) {
        for (name, pattern) in logs.0.iter() {
            if let Some(found) = pattern.find(line) {
                let value = found.parse().map_or_else(
                    |_| ObservedValue::Text(short_hash(found)),
                    ObservedValue::Number,
                );
                self.values
                    .entry(name.clone())
                    .or_default()
                    .insert(node, value);
            }
        }
    }

    /// Takes notice of something that happened on a node.
    pub(super) fn observe(&mut self, node: usize, kind: &ObservationKind) {
        match kind {
            ObservationKind::Publish { key, value } => {
                let known = self.values.contains_key(key);
                if known || self.values.len() < MAX_VALUES {
                    let by_node = self.values.entry(key.clone()).or_default();
                    by_node.insert(node, ObservedValue::of(value));
                }
            }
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
