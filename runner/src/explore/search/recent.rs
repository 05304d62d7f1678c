//! Fork points collected from the most recent branches, for the three strategies that cannot start at an
//! arbitrary snapshot: crashing a node when a trigger fires (an *ambush*), repeating a branch with random
//! vCPU priorities (PCT), and changing individual random decisions of a branch (a *redraw*).

use std::collections::{BTreeMap, VecDeque};
use std::io;

use chaosrun_simulator::run::DrawRanges;
use chaosrun_simulator::validation::require;
use chaosrun_vmm::tape::{Stream, StreamTopic, TapeRedraw};
use serde::{Deserialize, Serialize};

use super::branch::PlannedBranch;
use crate::explore::strategy::{SEED_LIMIT, Strategy, weighted_index};
use crate::explore::tree::TreeNodeId;

/// The number of entries in each queue.
const CAPACITY: usize = 32;
/// The binary logarithm of the maximum number of consecutive decisions that are redrawn.
const MAX_REDRAW_LOG2: u64 = 4;

/// Once a first pass has counted steps, one in this many PCT branches is another first pass.
const FIRST_PASS_ODDS: u64 = 8;

/// Bounded queues of recent starting points, one kind for each strategy that needs them.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct RecentBranches {
    /// Snapshots from which an ambush can still inject crashes, by the number of crashes available.
    #[serde(rename = "lairs")]
    crash_candidates: BTreeMap<u64, VecDeque<TreeNodeId>>,
    /// Branches that had novelty, with the decisions drawn in them.
    #[serde(rename = "fruitful")]
    interesting: VecDeque<(PlannedBranch, DrawRanges)>,
    /// Snapshots from which a PCT pass was run, with the number of steps that it counted.
    #[serde(rename = "counted")]
    pct_passes: VecDeque<(TreeNodeId, u32)>,
}

impl RecentBranches {
    /// Records a snapshot from which an ambush can inject `crashes` crashes.
    pub fn add_crash_candidate(&mut self, node_id: TreeNodeId, crashes: u64) {
        if crashes > 0 {
            remember(self.crash_candidates.entry(crashes).or_default(), node_id);
        }
    }

    /// Draws a snapshot for an ambush. The weight is the cube of the available crashes, because
    /// several crashes are far more effective than one.
    pub fn draw_crash_candidate(&self, draws: &mut Stream) -> Option<TreeNodeId> {
        let chosen = weighted_index(
            self.crash_candidates
                .keys()
                .map(|crashes| crashes.saturating_pow(3)),
            draws,
        )?;
        let candidates = self.crash_candidates.values().nth(chosen)?;
        Some(candidates[draws.below(candidates.len() as u64) as usize])
    }

    /// Records that a PCT pass from a snapshot counted `steps` steps.
    pub fn add_pct_pass(&mut self, node_id: TreeNodeId, steps: u32) {
        if steps > 0 {
            remember(&mut self.pct_passes, (node_id, steps));
        }
    }

    /// Draws the snapshot and step count for a second PCT pass. Returns `None` to request a first
    /// pass.
    pub fn draw_pct_pass(&self, draws: &mut Stream) -> Option<(TreeNodeId, u32)> {
        let drawn = self
            .pct_passes
            .get(draws.below(self.pct_passes.len() as u64) as usize)?;
        (draws.below(FIRST_PASS_ODDS) != 0).then_some(*drawn)
    }

    /// Records a branch that had novelty. Only decisions in the topics of `strategies` may be
    /// redrawn later.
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
            remember(&mut self.interesting, (branch.clone(), drawn));
        }
    }

    /// Copies an interesting branch and redraws one decision or a few consecutive ones. They were
    /// all drawn after the branch began, so a run from power-on with the same tape follows the same
    /// path.
    pub fn draw_mutant(&self, draws: &mut Stream) -> Option<PlannedBranch> {
        let (branch, drawn) = self
            .interesting
            .get(draws.below(self.interesting.len() as u64) as usize)?;
        let (stream, all) = drawn.iter().nth(draws.below(drawn.len() as u64) as usize)?;
        let first = draws.range(all.start, all.end - 1);
        let count = 1 << (draws.below(2) * draws.range(1, MAX_REDRAW_LOG2));
        let mut branch = branch.clone();
        branch.strategy = Strategy::Decisions;
        branch.tape.redraw(TapeRedraw {
            stream: stream.clone(),
            numbers: first..all.end.min(first.saturating_add(count)),
            seed: draws.below(SEED_LIMIT),
        });
        Some(branch)
    }

    /// The tree nodes that the queues refer to.
    pub fn node_ids(&self) -> impl Iterator<Item = TreeNodeId> {
        let candidates = self.crash_candidates.values().flatten().copied();
        let pct_passes = self.pct_passes.iter().map(|(node_id, _)| *node_id);
        candidates
            .chain(pct_passes)
            .chain(self.interesting.iter().map(|(branch, _)| branch.from))
    }

    /// The branches that mutants are made from.
    pub fn branches(&self) -> impl Iterator<Item = &PlannedBranch> {
        self.interesting.iter().map(|(branch, _)| branch)
    }

    /// Checks that no deserialized list or range is empty, because entries are drawn from them.
    pub fn validate(&self) -> io::Result<()> {
        let mut ranges = self
            .interesting
            .iter()
            .flat_map(|(_, drawn)| drawn.values());
        require(
            ranges.all(|range| !range.is_empty()),
            "a branch has an empty range of draws",
        )?;
        require(
            !self.crash_candidates.values().any(VecDeque::is_empty),
            "a list of crash candidates is empty",
        )
    }
}

/// Appends to a queue, dropping its oldest entry if it is full.
fn remember<T>(queue: &mut VecDeque<T>, entry: T) {
    if queue.len() == CAPACITY {
        queue.pop_front();
    }
    queue.push_back(entry);
}
