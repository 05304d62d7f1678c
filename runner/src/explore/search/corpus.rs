//! What a search has seen, and the moments that are worth going on from for that.

use std::collections::{BTreeMap, BTreeSet};

use chaosrun_protocol::{HIGHEST, LOWEST};
use chaosrun_vmm::engine::Gone;
use chaosrun_vmm::tape::Stream;
use serde::{Deserialize, Serialize};

use super::{CALM, Settings, Shown, by_weight};
use crate::explore::cell::{Cell, Scheme};
use crate::explore::toward::{Part, Toward};
use crate::explore::tree::{MomentId, ROOT, Tree};
use crate::plan::model::{Goal, Way};
use crate::run::sights::Sights;

/// The most cells that are told apart. With more, each is tried too rarely.
const CELLS_MAX: usize = 2_000;
/// One branch of so many that change something goes on from where code went a new way.
const FRONTIER: u64 = 4;
/// With fewer cells, which tell little then, it is all but that one.
const CELLS_FEW: usize = 4;
/// One branch of so many goes on from a moment that came furthest toward a goal, if there is one.
const TOWARD: u64 = 4;
/// The most moments that are gone on from because code was executed there that was not before.
const FRONTIER_MAX: usize = 1_000;
/// Guests add no goals beyond so many.
const GOALS_MAX: usize = 32;
/// How often a way was gone counts by its binary logarithm, up to this.
const BUCKET_MAX: u32 = 7;

/// The moment that stands for a cell: the one with the fewest faults, and of those the earliest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Elite {
    moment: MomentId,
    faults: u64,
    at_ns: u64,
    sights: Sights,
    /// How often it was gone on from.
    chosen: u64,
    /// How many branches came to the cell.
    visits: u64,
}

impl Elite {
    fn new(moment: MomentId, faults: u64, at_ns: u64, sights: &Sights) -> Self {
        Self {
            moment,
            faults,
            at_ns,
            sights: Sights {
                outcomes: BTreeSet::new(),
                ..sights.clone()
            },
            chosen: 0,
            visits: 1,
        }
    }

    /// How much it is worth to go on from here: more if that was done rarely, and few came here.
    fn weight(&self, tree: &Tree, settings: &Settings) -> u64 {
        if tree.get(self.moment).depth >= settings.depth {
            return 0;
        }
        let weight = (1 << 20) / (1 + self.chosen) / u64::from(1 + self.visits.max(1).ilog2());
        let calm = if self.at_ns >= settings.quiet_ns {
            CALM
        } else {
            1
        };
        (weight / calm).max(1)
    }

    fn rank(&self) -> (u64, u64) {
        (self.faults, self.at_ns)
    }
}

/// What was new about a branch.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct News {
    /// Outcomes of assertions.
    pub outcomes: u64,
    /// Ways that code had never gone.
    pub ways: u64,
    /// One of these, or one that it had never gone about as often.
    way: Option<u32>,
    /// Whether its end is in a new cell.
    pub cell: bool,
    /// Whether it came further toward a goal.
    further: bool,
}

impl News {
    /// How much that is.
    pub fn count(self) -> u64 {
        u64::from(self.cell) + self.outcomes + u64::from(self.way.is_some() || self.further)
    }
}

/// See the module.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Corpus {
    scheme: Scheme,
    cells: BTreeMap<Cell, Elite>,
    /// Moments in known cells that came there by what was not executed before, by one such way.
    frontier: BTreeMap<u32, Elite>,
    outcomes: BTreeSet<u64>,
    /// The ways that code went, each with the highest bucket of how often it did in a branch.
    ways: BTreeMap<u32, u32>,
    /// What came furthest toward each goal.
    toward: Vec<Toward<Elite>>,
}

impl Corpus {
    /// A corpus of the root alone, where `sights` is what guests have shown.
    pub(super) fn new(goals: &[Goal], ready_ns: u64, sights: &Sights) -> Self {
        let mut corpus = Self {
            outcomes: sights.outcomes.clone(),
            toward: goals.iter().cloned().map(Toward::new).collect(),
            ..Self::default()
        };
        corpus.scheme.learn(sights);
        corpus.visit(Elite::new(ROOT, 0, ready_ns, sights));
        corpus
    }

    /// Draws a moment to go on from.
    pub(super) fn choose(
        &mut self,
        tree: &Tree,
        settings: &Settings,
        draws: &mut Stream,
    ) -> MomentId {
        if !self.toward.is_empty() && draws.below(TOWARD) == 0 {
            let goal = draws.below(self.toward.len() as u64) as usize;
            let mut moments: Vec<&mut Elite> = self.toward[goal].moments_mut().collect();
            if let Some(moment) = draw(&mut moments, tree, settings, draws) {
                return moment;
            }
        }
        let mut frontier: Vec<&mut Elite> = self.frontier.values_mut().collect();
        if !frontier.is_empty()
            && (draws.below(FRONTIER) == 0) != (self.cells.len() < CELLS_FEW)
            && let Some(moment) = draw(&mut frontier, tree, settings, draws)
        {
            return moment;
        }
        let mut cells: Vec<&mut Elite> = self.cells.values_mut().collect();
        draw(&mut cells, tree, settings, draws).unwrap_or(ROOT)
    }

    /// Takes notice of what happened on the way of a branch.
    pub(super) fn notice(&mut self, shown: &Shown) -> News {
        let before = (self.outcomes.len(), self.ways.len());
        self.outcomes.extend(&shown.sights.outcomes);
        let (mut first, mut more) = (None, None);
        for &Gone { way, times } in &shown.coverage {
            let bucket = times.max(1).ilog2().min(BUCKET_MAX);
            // Fewer times than before are no news: that depends on where branches end.
            match self.ways.get(&way) {
                None => first = first.or(Some(way)),
                Some(known) if *known < bucket => more = more.or(Some(way)),
                Some(_) => continue,
            }
            self.ways.insert(way, bucket);
        }
        for name in shown.sights.values.keys() {
            self.adopt(name);
        }
        News {
            outcomes: (self.outcomes.len() - before.0) as u64,
            ways: (self.ways.len() - before.1) as u64,
            way: first.or(more),
            ..News::default()
        }
    }

    /// Makes a published value a goal if its name asks for that.
    fn adopt(&mut self, name: &str) {
        for (prefix, way) in [(HIGHEST, Way::Highest), (LOWEST, Way::Lowest)] {
            if name.starts_with(prefix)
                && self.toward.len() < GOALS_MAX
                && self.toward.iter().all(|known| known.goal.value != name)
            {
                let value = name.to_owned();
                self.toward.push(Toward::new(Goal { value, way }));
            }
        }
    }

    /// Keeps the end of a branch if it is worth going on from, as the moment that `add` makes of it, and adds
    /// to the `news`. Of its run a part is `left`.
    pub(super) fn offer(
        &mut self,
        shown: &Shown,
        news: &mut News,
        left: Part,
        add: impl FnOnce() -> MomentId,
    ) -> Option<MomentId> {
        if self.scheme.learn(&shown.sights) {
            self.sort_anew();
        }
        let cell = self.scheme.cell(&shown.sights);
        let known = self.cells.get_mut(&cell);
        news.cell = known.is_none();
        let better = known.is_none_or(|elite| {
            elite.visits += 1;
            (shown.faults, shown.at_ns) < elite.rank()
        });
        let stands = better || news.outcomes > 0;
        let way = news
            .way
            .filter(|_| !stands && self.frontier.len() < FRONTIER_MAX);
        let goals = self.toward.iter_mut();
        let further = goals.filter_map(|goal| Some((goal.look(&shown.sights, left)?, goal)));
        let further: Vec<_> = further.collect();
        news.further = !further.is_empty();
        if !stands && way.is_none() && !news.further {
            return None;
        }
        let moment = add();
        let elite = Elite::new(moment, shown.faults, shown.at_ns, &shown.sights);
        for (value, goal) in further {
            goal.keep(value, left, elite.clone());
        }
        if stands {
            self.visit(elite);
        } else if let Some(way) = way {
            self.frontier.insert(way, elite);
        }
        Some(moment)
    }

    /// A moment stands for its cell from now on.
    fn visit(&mut self, mut elite: Elite) {
        let cell = self.scheme.cell(&elite.sights);
        if let Some(before) = self.cells.get(&cell) {
            elite.visits = before.visits;
        }
        self.cells.insert(cell, elite);
        while self.cells.len() > CELLS_MAX && self.scheme.coarsen() {
            self.sort_anew();
        }
    }

    /// Puts moments into cells again, after the scheme has changed.
    fn sort_anew(&mut self) {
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
    pub(super) fn moments(&self) -> impl Iterator<Item = MomentId> {
        let elites = self.cells.values().chain(self.frontier.values());
        let elites = elites.chain(self.toward.iter().flat_map(Toward::moments));
        elites.map(|elite| elite.moment)
    }

    /// How many ways branches of programs went.
    #[must_use]
    pub fn ways(&self) -> usize {
        self.ways.len()
    }

    /// The goals, each with how far it was come, if a node has shown it at all.
    pub fn furthest(&self) -> impl Iterator<Item = (&Goal, Option<i64>)> {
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
    pub fn news_per_mille(&self) -> u64 {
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
    tree: &Tree,
    settings: &Settings,
    draws: &mut Stream,
) -> Option<MomentId> {
    let chosen = by_weight(
        elites.iter().map(|elite| elite.weight(tree, settings)),
        draws,
    )?;
    let elite = &mut elites[chosen];
    elite.chosen += 1;
    Some(elite.moment)
}
