//! The stage whose timelines start with one server far behind.
//!
//! Writing enough for a snapshot transfer can cost minutes. So the stage keeps such states as further roots,
//! and makes each from the last by keeping the server away for longer.

use chaosrun_language::plan::model::SearchTechnique;
use chaosrun_vmm::tape::Stream;
use serde::{Deserialize, Serialize};

use super::dense::MAX_EXTENSION_NS;
use super::{SearchStage, StagePlan};
use crate::explore::search::{PlannedBranch, Search};
use crate::explore::strategy::Strategy;
use crate::explore::tree::{ROOT, TreeNodeId};

const SECOND_NS: u64 = 1_000_000_000;
/// The times for which the roots of one chain have kept their server away. The next chain has other seeds.
const LAGS_NS: [u64; 3] = [2 * SECOND_NS, 5 * SECOND_NS, 12 * SECOND_NS];
/// A timeline has faults for this long, after as much time as TCP may need to resume.
const FAULTS_NS: u64 = 4 * SECOND_NS;
/// The timelines that follow a new root, for each step of its chain. Longer lags cost more to reach.
const FORKS_PER_STEP: u64 = 2;
const MAX_ROOTS: usize = 10;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct LagRoot {
    node: TreeNodeId,
    forks: u64,
    /// The edges that its timelines were the first to hit. Many show a new way of catching up.
    new_edges: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::explore::search) struct LagRoots {
    roots: Vec<LagRoot>,
    /// Whether the branch to a new root is planned.
    is_growing: bool,
    /// Whether the last such branch failed, so that its chain cannot go on.
    has_failed: bool,
    forks_left: u64,
}

impl LagRoots {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub fn node_ids(&self) -> impl Iterator<Item = TreeNodeId> {
        self.roots.iter().map(|root| root.node)
    }

    /// Half of the timelines start from the newest root, and the rest mostly from those that showed most.
    fn draw(&mut self, draws: &mut Stream) -> Option<TreeNodeId> {
        let mut score = |root: &LagRoot| {
            (root.new_edges / root.forks.max(1))
                .saturating_add(1)
                .saturating_mul(draws.range(1, 4))
        };
        let best = (0..self.roots.len()).max_by_key(|index| score(&self.roots[*index]))?;
        let index = if draws.below(2) == 0 {
            self.roots.len() - 1
        } else {
            best
        };
        self.forks_left = self.forks_left.saturating_sub(1);
        self.roots[index].forks = self.roots[index].forks.saturating_add(1);
        Some(self.roots[index].node)
    }
}

impl Search {
    /// Admits a branch of this stage. Returns the new root, if the branch has made one.
    pub(in crate::explore::search) fn admit_lag(
        &mut self,
        branch: &PlannedBranch,
        usable_end_ns: Option<u64>,
        new_edges: u64,
    ) -> Option<TreeNodeId> {
        let lag = &mut self.portfolio.lag;
        if !branch.tape.hints.lag {
            let root = lag.roots.iter_mut().find(|root| root.node == branch.from)?;
            root.new_edges = root.new_edges.saturating_add(new_edges);
            return None;
        }
        lag.is_growing = false;
        lag.has_failed = usable_end_ns.is_none();
        lag.forks_left = FORKS_PER_STEP * (self.tree.get(branch.from).depth + 1);
        let node = self
            .tree
            .add(branch.from, branch.tape.clone(), usable_end_ns?);
        if lag.roots.len() >= MAX_ROOTS {
            lag.roots.remove(0);
        }
        lag.roots.push(LagRoot {
            node,
            forks: 0,
            new_edges: 0,
        });
        Some(node)
    }
}

pub(super) struct LagStage;

impl LagStage {
    /// The newest root, if its server can stay away for longer.
    fn unfinished_chain(search: &Search) -> Option<TreeNodeId> {
        let lag = &search.portfolio.lag;
        let last = lag.roots.last()?.node;
        let is_unfinished = (search.tree.get(last).depth as usize) < LAGS_NS.len();
        (is_unfinished && !lag.has_failed).then_some(last)
    }

    /// Plans the branch that keeps a server away until the next root.
    fn grow(search: &mut Search, mut branch: PlannedBranch, draws: &mut Stream) -> PlannedBranch {
        search.portfolio.lag.is_growing = true;
        branch.from = Self::unfinished_chain(search).unwrap_or(ROOT);
        let parent = search.tree.get(branch.from);
        branch.tape = parent.tape.clone();
        if branch.from == ROOT {
            branch.tape = Strategy::Fresh.mutate(&branch.tape, draws);
            let hints = &mut branch.tape.hints;
            hints.dense = true;
            hints.bursts = true;
            hints.lag = true;
            hints.quiet_after_ns = Some(MAX_EXTENSION_NS);
        }
        let end_ns = search.tree.get(ROOT).at_ns + LAGS_NS[parent.depth as usize];
        branch.until_ns = end_ns
            .next_multiple_of(search.settings.grid_ns)
            .max(parent.at_ns);
        branch
    }
}

impl SearchStage for LagStage {
    fn is_ready(&self, search: &Search) -> bool {
        let lag = &search.portfolio.lag;
        // More timelines from the known roots would use up the share that the next one needs.
        let awaits_root = lag.is_growing && (lag.roots.is_empty() || lag.forks_left == 0);
        // With a coarser grid, a root could lie beyond the end of its faults.
        search.settings.grid_ns <= SECOND_NS && !awaits_root
    }

    fn plan(&self, search: &mut Search, draws: &mut Stream) -> StagePlan {
        let mut branch = search.whole_run(SearchTechnique::Lag.name());
        let lag = &search.portfolio.lag;
        // The next root takes a round to arrive, so it is planned before this one's timelines.
        let should_grow =
            !lag.is_growing && (lag.forks_left == 0 || Self::unfinished_chain(search).is_some());
        let Some(from) = (!should_grow)
            .then(|| search.portfolio.lag.draw(draws))
            .flatten()
        else {
            return Self::grow(search, branch, draws).into();
        };
        let root = search.tree.get(from);
        let settings = &search.settings;
        let faults_ns = root.at_ns - search.tree.get(ROOT).at_ns + FAULTS_NS;
        branch.from = from;
        branch.tape = Strategy::Fresh.mutate(&root.tape, draws);
        branch.tape.hints.lag = false;
        branch.tape.hints.quiet_after_ns = Some(faults_ns);
        let quiet_ns = settings.end_ns.saturating_sub(settings.quiet_ns);
        branch.until_ns = (root.at_ns + faults_ns).saturating_add(quiet_ns);
        branch.into()
    }

    fn owns(&self, branch: &PlannedBranch) -> bool {
        branch.technique.as_deref() == Some(SearchTechnique::Lag.name())
    }
}
