//! What the last branches left to the arms that can't go on from just any moment.

use std::collections::{BTreeMap, VecDeque};

use chaosrun_vmm::tape::{Stream, StreamTopic, TapeRedraw};
use serde::{Deserialize, Serialize};

use super::{PlannedBranch, weighted_index};
use crate::explore::strategy::{SEED_LIMIT, Strategy};
use crate::explore::tree::TreeNodeId;
use crate::run::DrawRanges;

/// So many of each kind are remembered.
const CAPACITY: usize = 32;
/// The binary logarithm of the most decisions in a row that are changed.
const MAX_REDRAW_LOG2: u64 = 4;

/// One of so many branches of PCT is a first pass, once one has counted any steps.
const FIRST_PASS_ODDS: u64 = 8;

/// See the module.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct RecentBranches {
    /// Moments at which crashes can be brought about, by how many.
    lairs: BTreeMap<u64, VecDeque<TreeNodeId>>,
    /// Branches that brought something, with what was decided in them.
    fruitful: VecDeque<(PlannedBranch, DrawRanges)>,
    /// Moments from which a pass of PCT was made, with the steps that it had.
    counted: VecDeque<(TreeNodeId, u32)>,
}

impl RecentBranches {
    /// So many crashes can be brought about from a moment on.
    pub fn add_crash_candidate(&mut self, node_id: TreeNodeId, crashes: u64) {
        if crashes > 0 {
            remember(self.lairs.entry(crashes).or_default(), node_id);
        }
    }

    /// Draws a moment for an ambush, which is worth far more with several crashes.
    pub fn draw_crash_candidate(&self, draws: &mut Stream) -> Option<TreeNodeId> {
        let chosen = weighted_index(self.lairs.keys().map(|crashes| crashes.pow(3)), draws)?;
        let candidates = self.lairs.values().nth(chosen)?;
        Some(candidates[draws.below(candidates.len() as u64) as usize])
    }

    /// A pass of PCT from a moment had so many steps.
    pub fn add_pct_pass(&mut self, node_id: TreeNodeId, steps: u32) {
        if steps > 0 {
            remember(&mut self.counted, (node_id, steps));
        }
    }

    /// Draws the moment and the steps of a second pass. None if it is to be a first one.
    pub fn draw_pct_pass(&self, draws: &mut Stream) -> Option<(TreeNodeId, u32)> {
        let drawn = self
            .counted
            .get(draws.below(self.counted.len() as u64) as usize);
        drawn.copied().filter(|_| draws.below(FIRST_PASS_ODDS) != 0)
    }

    /// A branch has brought something. Of its decisions those may be changed that these arms are about.
    pub fn add_interesting(
        &mut self,
        branch: &PlannedBranch,
        drawn: &DrawRanges,
        strategies: &[Strategy],
    ) {
        let mut drawn = drawn.clone();
        drawn.retain(|stream, _| {
            strategies
                .iter()
                .any(|strategy| strategy.topics().contains(&StreamTopic::of(stream)))
        });
        if !drawn.is_empty() {
            remember(&mut self.fruitful, (branch.clone(), drawn));
        }
    }

    /// One of those branches with one other decision, or a few in a row. None of them was taken before the
    /// branch began, so that a run from power-on by the same tape comes the same way.
    pub fn draw_mutant(&self, draws: &mut Stream) -> Option<PlannedBranch> {
        let (branch, drawn) = self
            .fruitful
            .get(draws.below(self.fruitful.len() as u64) as usize)?;
        let (stream, all) = drawn.iter().nth(draws.below(drawn.len() as u64) as usize)?;
        let first = draws.range(all.start, all.end - 1);
        let count = 1 << (draws.below(2) * draws.range(1, MAX_REDRAW_LOG2));
        let mut branch = branch.clone();
        branch.arm = Strategy::Decisions;
        branch.tape.redraw(TapeRedraw {
            stream: stream.clone(),
            numbers: first..all.end.min(first + count),
            seed: draws.below(SEED_LIMIT),
        });
        Some(branch)
    }

    /// The moments that may be gone on from.
    pub fn node_ids(&self) -> impl Iterator<Item = TreeNodeId> {
        let candidates = self.lairs.values().flatten().copied();
        let counted = self.counted.iter().map(|(node_id, _)| *node_id);
        candidates
            .chain(counted)
            .chain(self.fruitful.iter().map(|(branch, _)| branch.from))
    }
}

fn remember<T>(last: &mut VecDeque<T>, one: T) {
    if last.len() == CAPACITY {
        last.pop_front();
    }
    last.push_back(one);
}
