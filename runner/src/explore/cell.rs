//! Which moments count as the same: those in which the guests show the same state.
//!
//! The state is what programs publish. A name that had few values so far is looked at value by value. One
//! with many, such as the length of a log, only by who is ahead of whom and whether by little or by much,
//! because a search that tells too much apart starves: each moment would be new.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use serde::{Deserialize, Serialize};

use crate::run::observed::{ObservedState, ObservedValue};

/// How many values of a name are told apart at first.
const MAX_DISTINCT_VALUES: usize = 64;

/// All moments that count as the same one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct CellId(u64);

/// How moments are told apart, which gets coarser as more is seen.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CellMapper {
    /// By name, the values so far; none once there were too many.
    names: BTreeMap<String, Option<BTreeSet<ObservedValue>>>,
    /// How many values of a name are told apart.
    most: usize,
}

impl Default for CellMapper {
    fn default() -> Self {
        Self {
            names: BTreeMap::new(),
            most: MAX_DISTINCT_VALUES,
        }
    }
}

impl CellMapper {
    /// Takes notice of what was seen. True if other moments count as the same from now on.
    pub fn learn(&mut self, observed: &ObservedState) -> bool {
        let mut coarser = false;
        for (name, by_node) in &observed.values {
            let known = match self.names.get_mut(name) {
                Some(known) => known,
                None => self
                    .names
                    .entry(name.clone())
                    .or_insert_with(|| Some(BTreeSet::new())),
            };
            if let Some(values) = known {
                values.extend(by_node.values());
                if values.len() > self.most {
                    *known = None;
                    coarser = true;
                }
            }
        }
        coarser
    }

    /// Tells fewer values apart, because there are too many cells. False if that is not possible.
    pub fn coarsen(&mut self) -> bool {
        self.most /= 2;
        for values in self.names.values_mut() {
            if values
                .as_ref()
                .is_some_and(|values| values.len() > self.most)
            {
                *values = None;
            }
        }
        self.most > 0
    }

    /// The cell of a moment.
    #[must_use]
    pub fn cell(&self, observed: &ObservedState) -> CellId {
        let mut text = format!("{:?}", observed.down);
        for (name, by_node) in &observed.values {
            let exact = matches!(self.names.get(name), Some(Some(_)));
            let _ = write!(text, ";{name:?}");
            for (node, value) in by_node {
                let _ = match exact {
                    true => write!(text, " {node}={value:?}"),
                    false => write!(text, " {node}={}", rank(*value, by_node)),
                };
            }
            if !exact {
                let _ = write!(text, " {}", spread(by_node));
            }
        }
        let hash = blake3::hash(text.as_bytes());
        let (first, _) = hash
            .as_bytes()
            .split_first_chunk()
            .expect("a hash has 32 bytes");
        CellId(u64::from_le_bytes(*first))
    }
}

/// How many nodes have a smaller value.
fn rank(value: ObservedValue, by_node: &BTreeMap<usize, ObservedValue>) -> usize {
    by_node.values().filter(|other| **other < value).count()
}

/// Whether numbers are equal, next to each other, close or far apart.
fn spread(by_node: &BTreeMap<usize, ObservedValue>) -> u32 {
    let numbers = by_node.values().filter_map(|value| match value {
        ObservedValue::Number(number) => Some(*number),
        ObservedValue::Text(_) => None,
    });
    let (min, max) = numbers.fold((i64::MAX, i64::MIN), |(min, max), number| {
        (min.min(number), max.max(number))
    });
    match max.saturating_sub(min) {
        ..=0 => 0,
        1 => 1,
        2..=8 => 2,
        _ => 3,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn observed(values: &[(&str, usize, i64)]) -> ObservedState {
        let mut observed = ObservedState::default();
        for (name, node, value) in values {
            let by_node = observed.values.entry((*name).to_owned()).or_default();
            by_node.insert(*node, ObservedValue::Number(*value));
        }
        observed
    }

    #[test]
    fn few_values_are_distinguished_exactly_and_many_only_by_rank() {
        let mut mapper = CellMapper::default();
        let at = |a, b| observed(&[("index", 0, a), ("index", 1, b)]);
        assert!(!mapper.learn(&at(1, 2)));
        assert_ne!(mapper.cell(&at(1, 2)), mapper.cell(&at(2, 3)));
        let coarser = (0..100).any(|n| mapper.learn(&at(n, n + 1)));
        assert!(coarser);
        assert_eq!(mapper.cell(&at(1, 2)), mapper.cell(&at(2, 3)));
        let orders = [at(1, 2), at(2, 1), at(5, 5), at(1, 100)];
        let cells: BTreeSet<CellId> = orders.iter().map(|sights| mapper.cell(sights)).collect();
        assert_eq!(cells.len(), 4);
    }

    #[test]
    fn a_node_that_is_down_makes_another_cell() {
        let mapper = CellMapper::default();
        let up = observed(&[("term", 0, 1)]);
        let mut down = up.clone();
        down.down.insert(0);
        assert_ne!(mapper.cell(&up), mapper.cell(&down));
    }

    #[test]
    fn coarsening_ends_with_ranks_only() {
        let mut mapper = CellMapper::default();
        let one = observed(&[("x", 0, 1)]);
        let other = observed(&[("x", 0, 2)]);
        mapper.learn(&one);
        while mapper.coarsen() {}
        assert_eq!(mapper.cell(&one), mapper.cell(&other));
    }
}
