//! What guests have shown of their state, by which an exploration tells moments apart.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::plan::Plan;
use crate::property::observation::{NodeChange, ObservationKind, Published};
use crate::property::pattern::Matcher;

/// How many published values are looked at. Guests could make up any number of names.
const VALUES_MAX: usize = 1_000;
/// How many outcomes of assertions are looked at.
const OUTCOMES_MAX: usize = 20_000;

/// A published value: a number, or the hash of a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Value {
    /// A number. What does not fit is the nearest one that does.
    Number(i64),
    /// A text.
    Text(u64),
}

impl Value {
    fn of(published: &Published) -> Self {
        match published {
            Published::Number(number) => {
                Self::Number((*number).clamp(i64::MIN.into(), i64::MAX.into()) as i64)
            }
            Published::Text(text) => Self::Text(short_hash(text)),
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
pub(super) struct Logs(Arc<[(String, Matcher)]>);

impl Logs {
    /// Those that a plan's search names. They were checked when it was made.
    pub fn of(plan: &Plan) -> Self {
        let all = plan.explore.iter().flat_map(|explore| &explore.logs);
        Self(
            all.filter_map(|(name, pattern)| Some((name.clone(), Matcher::new(pattern).ok()?)))
                .collect(),
        )
    }
}

/// See the module.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sights {
    /// By name, what each node published last.
    pub values: BTreeMap<String, BTreeMap<usize, Value>>,
    /// The nodes that do not run.
    pub down: BTreeSet<usize>,
    /// Which assertions were true, and which were false: hashes of the message and the outcome.
    pub outcomes: BTreeSet<u64>,
}

impl Sights {
    /// Takes notice of a line of a node's console.
    pub(super) fn read(&mut self, node: usize, line: &str, logs: &Logs) {
        for (name, pattern) in logs.0.iter() {
            if let Some(found) = pattern.find(line) {
                let value = found
                    .parse()
                    .map_or_else(|_| Value::Text(short_hash(found)), Value::Number);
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
                if known || self.values.len() < VALUES_MAX {
                    let by_node = self.values.entry(key.clone()).or_default();
                    by_node.insert(node, Value::of(value));
                }
            }
            ObservationKind::Assert(hit) if self.outcomes.len() < OUTCOMES_MAX => {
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
