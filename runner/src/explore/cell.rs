//! State abstraction for the corpus: maps the guests' observed state to a cell. Snapshots in the
//! same cell count as equivalent.
//!
//! The state consists of the values that guest programs publish. A name with few distinct values is
//! compared by value. A name with many, such as a log length, is compared only by the nodes' ranks
//! and by how far apart they are. Otherwise every snapshot would be new, and the search would
//! spread its budget too thin.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use chaosrun_simulator::run::observed::{ObservedState, ObservedValue};
use serde::{Deserialize, Serialize};

/// The initial limit on a name's distinct values, above which only ranks are compared.
const MAX_DISTINCT_VALUES: usize = 64;

/// The hash that identifies a class of equivalent states.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct CellId(u64);

/// The function from observed state to cell. It becomes coarser as the search sees more values.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CellMapper {
    /// The values seen so far for each name, or `None` once they exceeded the limit.
    names: BTreeMap<String, Option<BTreeSet<ObservedValue>>>,
    /// The current limit on a name's distinct values.
    #[serde(rename = "most")]
    max_values: usize,
}

impl Default for CellMapper {
    fn default() -> Self {
        Self {
            names: BTreeMap::new(),
            max_values: MAX_DISTINCT_VALUES,
        }
    }
}

impl CellMapper {
    /// Records the values of a state. Returns true if the mapping became coarser, so that cells
    /// must be recomputed.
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
                if values.len() > self.max_values {
                    *known = None;
                    coarser = true;
                }
            }
        }
        coarser
    }

    /// Halves the limit on distinct values, to reduce the number of cells. Returns false once the
    /// limit is zero.
    pub fn coarsen(&mut self) -> bool {
        self.max_values /= 2;
        for values in self.names.values_mut() {
            if values
                .as_ref()
                .is_some_and(|values| values.len() > self.max_values)
            {
                *values = None;
            }
        }
        self.max_values > 0
    }

    /// The cell of an observed state.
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

/// The number of nodes with a smaller value.
fn rank(value: ObservedValue, by_node: &BTreeMap<usize, ObservedValue>) -> usize {
    by_node.values().filter(|other| **other < value).count()
}

/// Classifies the range of the nodes' numbers as equal (0), adjacent (1), close (2) or far apart
/// (3).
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
