//! What a search has seen, and the moments that are worth going on from for that.

use std::collections::{BTreeMap, BTreeSet};

use chaosrun_protocol::{HIGHEST, LOWEST};
use chaosrun_vmm::engine::EdgeHit;
use chaosrun_vmm::tape::Stream;
use serde::{Deserialize, Serialize};

use super::{BranchSummary, QUIET_ODDS, SearchSettings, weighted_index};
use crate::explore::cell::{CellId, CellMapper};
use crate::explore::goal::{GoalFeedback, TimeLeft};
use crate::explore::tree::{ROOT, SearchTree, TreeNodeId};
use crate::plan::model::{GoalDirection, SearchGoal};
use crate::run::observed::ObservedState;

/// The most cells that are told apart. With more, each is tried too rarely.
const MAX_CELLS: usize = 2_000;
/// One branch of so many that change something goes on from where code went a new way.
const FRONTIER_ODDS: u64 = 4;
/// With fewer cells, which tell little then, it is all but that one.
const FEW_CELLS: usize = 4;
/// One branch of so many goes on from a moment that came furthest toward a goal, if there is one.
const GOAL_ODDS: u64 = 4;
/// The most moments that are gone on from because code was executed there that was not before.
const MAX_FRONTIER: usize = 1_000;
/// Guests add no goals beyond so many.
const MAX_GOALS: usize = 32;
/// How often a way was gone counts by its binary logarithm, up to this.
const MAX_BUCKET: u32 = 7;

/// The moment that stands for a cell: the one with the fewest faults, and of those the earliest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Elite {
    moment: TreeNodeId,
    faults: u64,
    at_ns: u64,
    sights: ObservedState,
    /// How often it was gone on from.
    chosen: u64,
    /// How many branches came to the cell.
    visits: u64,
}

impl Elite {
    fn new(node_id: TreeNodeId, faults: u64, at_ns: u64, observed: &ObservedState) -> Self {
        Self {
            moment: node_id,
            faults,
            at_ns,
            sights: ObservedState {
                outcomes: BTreeSet::new(),
                ..observed.clone()
            },
            chosen: 0,
            visits: 1,
        }
    }

    /// How much it is worth to go on from here: more if that was done rarely, and few came here.
    fn weight(&self, tree: &SearchTree, settings: &SearchSettings) -> u64 {
        if tree.get(self.moment).depth >= settings.depth {
            return 0;
        }
        let weight = (1 << 20) / (1 + self.chosen) / u64::from(1 + self.visits.max(1).ilog2());
        let quiet_penalty = if self.at_ns >= settings.quiet_ns {
            QUIET_ODDS
        } else {
            1
        };
        (weight / quiet_penalty).max(1)
    }

    fn rank(&self) -> (u64, u64) {
        (self.faults, self.at_ns)
    }
}

/// What was new about a branch.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Novelty {
    /// Outcomes of assertions.
    pub outcomes: u64,
    /// Ways that code had never gone.
    pub edges: u64,
    /// One of these, or one that it had never gone about as often.
    edge: Option<u32>,
    /// Whether its end is in a new cell.
    pub cell: bool,
    /// Whether it came further toward a goal.
    goal_progress: bool,
}

impl Novelty {
    /// How much that is.
    pub fn count(self) -> u64 {
        u64::from(self.cell) + self.outcomes + u64::from(self.edge.is_some() || self.goal_progress)
    }
}

/// See the module.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Corpus {
    scheme: CellMapper,
    cells: BTreeMap<CellId, Elite>,
    /// Moments in known cells that came there by what was not executed before, by one such way.
    frontier: BTreeMap<u32, Elite>,
    outcomes: BTreeSet<u64>,
    /// The ways that code went, each with the highest bucket of how often it did in a branch.
    ways: BTreeMap<u32, u32>,
    /// What came furthest toward each goal.
    toward: Vec<GoalFeedback<Elite>>,
}

impl Corpus {
    /// A corpus of the root alone, where `sights` is what guests have shown.
    pub(super) fn new(goals: &[SearchGoal], ready_ns: u64, observed: &ObservedState) -> Self {
        let mut corpus = Self {
            outcomes: observed.outcomes.clone(),
            toward: goals.iter().cloned().map(GoalFeedback::new).collect(),
            ..Self::default()
        };
        corpus.scheme.learn(observed);
        corpus.set_elite(Elite::new(ROOT, 0, ready_ns, observed));
        corpus
    }

    /// Draws a moment to go on from.
    pub(super) fn choose(
        &mut self,
        tree: &SearchTree,
        settings: &SearchSettings,
        draws: &mut Stream,
    ) -> TreeNodeId {
        if !self.toward.is_empty() && draws.below(GOAL_ODDS) == 0 {
            let goal = draws.below(self.toward.len() as u64) as usize;
            let mut elites: Vec<&mut Elite> = self.toward[goal].entries_mut().collect();
            if let Some(node_id) = draw(&mut elites, tree, settings, draws) {
                return node_id;
            }
        }
        let mut frontier: Vec<&mut Elite> = self.frontier.values_mut().collect();
        if !frontier.is_empty()
            && (draws.below(FRONTIER_ODDS) == 0) != (self.cells.len() < FEW_CELLS)
            && let Some(node_id) = draw(&mut frontier, tree, settings, draws)
        {
            return node_id;
        }
        let mut cells: Vec<&mut Elite> = self.cells.values_mut().collect();
        draw(&mut cells, tree, settings, draws).unwrap_or(ROOT)
    }

    /// Takes notice of what happened on the way of a branch.
    pub(super) fn record_coverage(&mut self, summary: &BranchSummary) -> Novelty {
        let before = (self.outcomes.len(), self.ways.len());
        self.outcomes.extend(&summary.sights.outcomes);
        let (mut first, mut more) = (None, None);
        for &EdgeHit { way, times } in &summary.coverage {
            let bucket = times.max(1).ilog2().min(MAX_BUCKET);
            // Fewer times than before are no news: that depends on where branches end.
            match self.ways.get(&way) {
                None => first = first.or(Some(way)),
                Some(known) if *known < bucket => more = more.or(Some(way)),
                Some(_) => continue,
            }
            self.ways.insert(way, bucket);
        }
        for name in summary.sights.values.keys() {
            self.adopt_goal(name);
        }
        Novelty {
            outcomes: (self.outcomes.len() - before.0) as u64,
            edges: (self.ways.len() - before.1) as u64,
            edge: first.or(more),
            ..Novelty::default()
        }
    }

    /// Makes a published value a goal if its name asks for that.
    fn adopt_goal(&mut self, name: &str) {
        for (prefix, way) in [
            (HIGHEST, GoalDirection::Highest),
            (LOWEST, GoalDirection::Lowest),
        ] {
            if name.starts_with(prefix)
                && self.toward.len() < MAX_GOALS
                && self.toward.iter().all(|known| known.goal.value != name)
            {
                let value = name.to_owned();
                self.toward
                    .push(GoalFeedback::new(SearchGoal { value, way }));
            }
        }
    }

    /// Keeps the end of a branch if it is worth going on from, as the moment that `add` makes of it, and adds
    /// to the `news`. Of its run a part is `left`.
    pub(super) fn offer(
        &mut self,
        summary: &BranchSummary,
        novelty: &mut Novelty,
        left: TimeLeft,
        add: impl FnOnce() -> TreeNodeId,
    ) -> Option<TreeNodeId> {
        if self.scheme.learn(&summary.sights) {
            self.rebuild_cells();
        }
        let cell = self.scheme.cell(&summary.sights);
        let known = self.cells.get_mut(&cell);
        novelty.cell = known.is_none();
        let better = known.is_none_or(|elite| {
            elite.visits += 1;
            (summary.faults, summary.at_ns) < elite.rank()
        });
        let is_elite = better || novelty.outcomes > 0;
        let way = novelty
            .edge
            .filter(|_| !is_elite && self.frontier.len() < MAX_FRONTIER);
        let goals = self.toward.iter_mut();
        let improved = goals.filter_map(|goal| Some((goal.observe(&summary.sights, left)?, goal)));
        let improved: Vec<_> = improved.collect();
        novelty.goal_progress = !improved.is_empty();
        if !is_elite && way.is_none() && !novelty.goal_progress {
            return None;
        }
        let node_id = add();
        let elite = Elite::new(node_id, summary.faults, summary.at_ns, &summary.sights);
        for (value, goal) in improved {
            goal.insert(value, left, elite.clone());
        }
        if is_elite {
            self.set_elite(elite);
        } else if let Some(way) = way {
            self.frontier.insert(way, elite);
        }
        Some(node_id)
    }

    /// A moment stands for its cell from now on.
    fn set_elite(&mut self, mut elite: Elite) {
        let cell = self.scheme.cell(&elite.sights);
        if let Some(before) = self.cells.get(&cell) {
            elite.visits = before.visits;
        }
        self.cells.insert(cell, elite);
        while self.cells.len() > MAX_CELLS && self.scheme.coarsen() {
            self.rebuild_cells();
        }
    }

    /// Puts moments into cells again, after the scheme has changed.
    fn rebuild_cells(&mut self) {
        for elite in std::mem::take(&mut self.cells).into_values() {
            let cell = self.scheme.cell(&elite.sights);
            match self.cells.get_mut(&cell) {
                None => {
                    self.cells.insert(cell, elite);
                }
                Some(other) => {
                    let (visits, chosen) =
                        (other.visits + elite.visits, other.chosen + elite.chosen);
                    if elite.rank() < other.rank() {
                        *other = elite;
                    }
                    (other.visits, other.chosen) = (visits, chosen);
                }
            }
        }
    }

    /// The moments that may be gone on from.
    pub(super) fn node_ids(&self) -> impl Iterator<Item = TreeNodeId> {
        let elites = self.cells.values().chain(self.frontier.values());
        let elites = elites.chain(self.toward.iter().flat_map(GoalFeedback::entries));
        elites.map(|elite| elite.moment)
    }

    /// How many ways branches of programs went.
    #[must_use]
    pub fn edge_count(&self) -> usize {
        self.ways.len()
    }

    /// The goals, each with how far it was come, if a node has shown it at all.
    pub fn goal_progress(&self) -> impl Iterator<Item = (&SearchGoal, Option<i64>)> {
        let goals = self.toward.iter();
        goals.map(|toward| (&toward.goal, toward.furthest))
    }

    /// How many cells there are.
    #[must_use]
    pub fn cells(&self) -> usize {
        self.cells.len()
    }

    /// How likely it is that another branch comes to a new cell, in thousandths: the part of the cells'
    /// visits that are the only one (Good and Turing's estimate).
    #[must_use]
    pub fn novelty_per_mille(&self) -> u64 {
        let visits: u64 = self.cells.values().map(|elite| elite.visits).sum();
        let once = self
            .cells
            .values()
            .filter(|elite| elite.visits == 1)
            .count();
        once as u64 * 1000 / visits.max(1)
    }
}

/// Draws one of some moments by their weights, and notes that. None if none may be gone on from.
fn draw(
    elites: &mut [&mut Elite],
    tree: &SearchTree,
    settings: &SearchSettings,
    draws: &mut Stream,
) -> Option<TreeNodeId> {
    let chosen = weighted_index(
        elites.iter().map(|elite| elite.weight(tree, settings)),
        draws,
    )?;
    let elite = &mut elites[chosen];
    elite.chosen += 1;
    Some(elite.moment)
}
