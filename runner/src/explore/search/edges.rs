//! The coverage edges that a search has seen, and the choice of those that a branch observes.
//!
//! Counters do not say when or on which node an edge was hit. So a later branch observes a few edges, and
//! those that it hits become sites.

use std::collections::BTreeSet;

use chaosrun_vmm::engine::EdgeHit;
use chaosrun_vmm::tape::Stream;
use serde::{Deserialize, Serialize};

/// Lower IDs are hashes, or come from guests.
const FIRST_EXACT_EDGE: u32 = 1 << 18;
/// How many of the edges that only faults reach are observed at once, and how many of the others.
const OBSERVED: [usize; 2] = [12, 4];

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct EdgeTable {
    after_faults: BTreeSet<u32>,
    faultless: BTreeSet<u32>,
}

impl EdgeTable {
    pub fn count(&self) -> usize {
        self.after_faults.len() + self.faultless.len()
    }

    /// Adds the edges of a branch, and those among them that came before any fault. Returns how many are new.
    pub fn record(&mut self, all: &[EdgeHit], faultless: &[u32]) -> u64 {
        let before = self.count();
        for edge in faultless {
            if self.faultless.insert(*edge) {
                self.after_faults.remove(edge);
            }
        }
        let all = all.iter().map(|hit| hit.edge);
        self.after_faults
            .extend(all.filter(|edge| !self.faultless.contains(edge)));
        self.count().saturating_sub(before) as u64
    }

    pub fn draw(&self, draws: &mut Stream) -> Vec<u32> {
        let [after_faults, faultless] = OBSERVED;
        let mut edges = sample(&self.after_faults, after_faults, draws);
        edges.extend(sample(
            &self.faultless,
            after_faults + faultless - edges.len(),
            draws,
        ));
        edges
    }
}

/// Up to `count` evenly spaced exact edges, from a random one on.
fn sample(edges: &BTreeSet<u32>, count: usize, draws: &mut Stream) -> Vec<u32> {
    let exact = edges.range(FIRST_EXACT_EDGE..);
    let step = exact.clone().count().div_ceil(count).max(1);
    exact
        .skip(draws.below(step as u64) as usize)
        .step_by(step)
        .copied()
        .collect()
}

#[cfg(test)]
mod tests {
    use chaosrun_vmm::tape::Tape;

    use super::*;

    #[test]
    fn edges_that_only_faults_reach_are_observed_the_most() {
        let ids = |range: std::ops::Range<u32>| {
            Vec::from_iter(range.map(|id| FIRST_EXACT_EDGE - 10 + id))
        };
        let hits = Vec::from_iter(ids(0..1_034).into_iter().map(|way| EdgeHit {
            edge: way,
            times: 1,
        }));
        let (mut table, mut draws) = (EdgeTable::default(), Tape::new(1).stream("draws"));
        table.record(&hits, &ids(0..500));
        table.record(&hits, &ids(400..1_010));
        let drawn = Vec::from_iter((0..100).flat_map(|_| table.draw(&mut draws)));
        let rare = Vec::from_iter(
            drawn
                .iter()
                .filter(|edge| **edge >= FIRST_EXACT_EDGE + 1_000),
        );
        assert_eq!(
            (drawn.len(), rare.len(), BTreeSet::from_iter(rare).len()),
            (1_600, 1_200, 24)
        );
        assert!(drawn.iter().all(|edge| *edge >= FIRST_EXACT_EDGE));
    }
}
