//! The search: from which moments it goes on, by which change, and what of that is kept.
//!
//! It is a function of its settings and of what branches showed. All branches of a round are chosen before
//! any of them runs, and what they showed is taken in their order; so neither the number of workers nor
//! their speed makes a difference. Whatever is random about it is drawn from a stream of the search's own
//! seed.

use std::collections::{BTreeMap, BTreeSet};

use chaosrun_vmm::tape::{Stream, StreamState, Tape};
use serde::{Deserialize, Serialize};

use super::arm::{Arm, Arms};
use super::assertions::Assertions;
use super::cell::{Cell, Scheme};
use super::shares::{STRIDE, Shares, Split};
use super::toward::{Part, Toward};
use super::tree::{MomentId, ROOT, Tree};
use crate::outcome::summary::NetworkSummary;
use crate::plan::model::{Fork, Goal};
use crate::property::Tally;
use crate::run::sights::Sights;

/// The most cells that are told apart. With more, each is tried too rarely.
const CELLS_MAX: usize = 2_000;
/// One branch of so many that change something goes on from such a moment, if there is one.
const FRONTIER: u64 = 4;
/// One branch of so many goes on from a moment that came furthest toward a goal, if there is one.
const TOWARD: u64 = 4;
/// The most moments that are gone on from because code was executed there that was not before.
const FRONTIER_MAX: usize = 1_000;
/// One of so many runs from moments of the tree goes on through the time without faults, as all of fresh
/// seeds do, and moments in it are gone on from so much less often. A sound cluster executes most, and
/// shows least.
const CALM: u64 = 8;

/// What a search does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// Branches in a round.
    pub branches: u64,
    /// How many forks deep a moment may be to be forked.
    pub depth: u64,
    /// How long a branch is at least, in nanoseconds of virtual time.
    pub stretch_ns: u64,
    /// Branches end at multiples of this since power-on, in nanoseconds: every run of the plan pauses
    /// there, so that the same way taken in one go is the same.
    pub grid_ns: u64,
    /// When runs end, in nanoseconds of virtual time since power-on.
    pub end_ns: u64,
    /// From when on faults are over, likewise; the end if they never are, or there are none.
    pub quiet_ns: u64,
    /// The seed of the search.
    pub seed: u64,
    /// What is changed, besides trying fresh seeds.
    pub arms: Vec<Arm>,
    /// Where published values are to go.
    #[serde(default)]
    pub goals: Vec<Goal>,
}

/// A branch to run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Branch {
    /// From where.
    pub from: MomentId,
    /// By which decisions.
    pub tape: Tape,
    /// Up to which moment, in nanoseconds of virtual time since power-on.
    pub until_ns: u64,
    /// What was changed.
    pub arm: Arm,
    /// Which of the runs that go on to the end it belongs to.
    runner: Option<u64>,
}

/// What a branch showed.
#[derive(Debug, Clone, Default)]
pub struct Shown {
    /// When it ended or paused, in nanoseconds of virtual time since power-on.
    pub at_ns: u64,
    /// Whether the run is over there.
    pub over: bool,
    /// The verdicts, if it went on to the end.
    pub tally: Option<Tally>,
    /// The guests' assertions on the way from power-on.
    pub assertions: Assertions,
    /// The properties that are certainly violated, each with the moment.
    pub failures: BTreeMap<String, u64>,
    /// What guests have shown of their state.
    pub sights: Sights,
    /// Which ways branches of their programs went, if that is looked at.
    pub coverage: Vec<u32>,
    /// What networks carried in the branch.
    pub traffic: Vec<NetworkSummary>,
    /// How many faults there were.
    pub faults: u64,
    /// Instructions of all nodes in the branch.
    pub instructions: u64,
}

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

/// A property that was violated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Found {
    /// The moment from which the branch went on that violated it first.
    pub from: MomentId,
    /// From when on which seeds are others, where it was violated first.
    pub forks: Vec<Fork>,
    /// When it was, in nanoseconds of virtual time since power-on.
    pub at_ns: u64,
    /// In which round, from one.
    pub round: u64,
    /// What was changed in the branch that showed it.
    pub arm: Arm,
    /// In how many branches it was violated.
    pub branches: u64,
}

/// A run that goes on to the end, whether it shows anything new or not: many bugs need more time than a
/// branch has, in which nothing is seen of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Runner {
    /// Where it is.
    at: MomentId,
    /// What was changed when it began.
    arm: Arm,
}

/// What a round brought.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Round {
    /// Cells that nobody had come to before.
    pub new_cells: u64,
    /// Outcomes of assertions that nobody had seen before.
    pub new_outcomes: u64,
    /// Ways of branches in programs that none had gone before.
    pub new_ways: u64,
    /// Branches that violated a property.
    pub failed: u64,
    /// Cells there are now.
    pub cells: u64,
    /// Instructions of all branches.
    pub instructions: u64,
    /// Virtual time of all branches in nanoseconds.
    pub virtual_ns: u64,
}

/// See the module.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Search {
    /// What it does.
    pub settings: Settings,
    /// The moments that were worth going on from.
    pub tree: Tree,
    /// The rounds so far.
    pub rounds: Vec<Round>,
    /// What each arm was good for.
    pub arms: Arms,
    /// The properties that were violated, by name.
    pub found: BTreeMap<String, Found>,
    /// The verdicts of the runs that went on to their end.
    pub tally: Tally,
    /// The guests' assertions in all branches.
    pub assertions: Assertions,
    /// What networks carried in all branches.
    pub traffic: Vec<NetworkSummary>,
    /// How many branches were run.
    pub branches: u64,
    scheme: Scheme,
    cells: BTreeMap<Cell, Elite>,
    /// Moments in known cells that came there by what was not executed before, by the first such way.
    frontier: BTreeMap<u32, Elite>,
    outcomes: BTreeSet<u64>,
    /// The ways that branches of programs went.
    ways: BTreeSet<u32>,
    /// What came furthest toward each goal.
    toward: Vec<Toward<Elite>>,
    /// The runs that are under way. Those of fresh seeds have numbers below that of a round's branches.
    runners: BTreeMap<u64, Runner>,
    shares: Shares,
    draws: StreamState,
}

impl Search {
    /// A search that begins when all nodes are ready, where `sights` is what they have shown.
    #[must_use]
    pub fn new(settings: Settings, tape: Tape, ready_ns: u64, sights: &Sights) -> Self {
        let draws = Tape::new(settings.seed).stream("search").state().clone();
        let toward = settings.goals.iter().cloned().map(Toward::new).collect();
        let mut search = Self {
            settings,
            tree: Tree::new(tape, ready_ns),
            rounds: Vec::new(),
            arms: Arms::default(),
            found: BTreeMap::new(),
            tally: Tally::default(),
            assertions: Assertions::default(),
            traffic: Vec::new(),
            branches: 0,
            scheme: Scheme::default(),
            cells: BTreeMap::new(),
            frontier: BTreeMap::new(),
            outcomes: sights.outcomes.clone(),
            ways: BTreeSet::new(),
            toward,
            runners: BTreeMap::new(),
            shares: Shares::default(),
            draws,
        };
        search.scheme.learn(sights);
        search.visit(Elite::new(ROOT, 0, ready_ns, sights));
        search
    }

    /// The branches of the next round.
    pub fn plan(&mut self) -> Vec<Branch> {
        let mut draws = Tape::new(self.settings.seed).resume(&self.draws);
        let all = self.settings.branches;
        let Split { fresh, long } = match self.settings.arms.is_empty() {
            true => Split {
                fresh: all,
                long: 0,
            },
            false => self.shares.split(all),
        };
        let runners = (0..fresh).chain(all..all + long).map(Some);
        let slots = runners.chain(std::iter::repeat(None)).take(all as usize);
        let branches = slots.map(|runner| self.next(runner, &mut draws)).collect();
        self.draws = draws.state().clone();
        branches
    }

    /// The next branch of a run, which may begin with it, or a short one.
    fn next(&mut self, runner: Option<u64>, draws: &mut Stream) -> Branch {
        if let Some(Runner { at, arm }) = runner.and_then(|number| self.runners.remove(&number)) {
            let place = self.tree.get(at);
            let is_calm = |at_ns| at_ns > self.settings.quiet_ns;
            let got_calm = is_calm(place.at_ns) && !is_calm(self.tree.get(place.parent).at_ns);
            if arm == Arm::Fresh || !got_calm || draws.below(CALM) == 0 {
                return self.branch(at, place.tape.clone(), arm, runner);
            }
        }
        match runner {
            Some(number) if number < self.settings.branches => self.fresh(number, draws),
            _ => self.fork(runner, draws),
        }
    }

    /// The beginning of a run of a fresh seed.
    fn fresh(&self, runner: u64, draws: &mut Stream) -> Branch {
        let tape = &self.tree.get(ROOT).tape;
        // The very first one is the run that the scenario itself says.
        let tape = match self.rounds.is_empty() && runner == 0 {
            true => tape.clone(),
            false => Arm::Fresh.change(tape, draws),
        };
        self.branch(ROOT, tape, Arm::Fresh, Some(runner))
    }

    /// A branch that changes something from a moment on.
    fn fork(&mut self, runner: Option<u64>, draws: &mut Stream) -> Branch {
        let from = self.choose(draws);
        let arm = self.arms.draw(&self.settings.arms, draws);
        let arm = arm.unwrap_or(Arm::Everything);
        let tape = arm.change(&self.tree.get(from).tape, draws);
        self.branch(from, tape, arm, runner)
    }

    fn branch(&self, from: MomentId, tape: Tape, arm: Arm, runner: Option<u64>) -> Branch {
        let strides = if runner.is_some() { STRIDE } else { 1 };
        let until = self.tree.get(from).at_ns + strides * self.settings.stretch_ns;
        let until = until.next_multiple_of(self.settings.grid_ns);
        Branch {
            from,
            tape,
            until_ns: until.min(self.settings.end_ns),
            arm,
            runner,
        }
    }

    /// Draws a moment to go on from.
    fn choose(&mut self, draws: &mut Stream) -> MomentId {
        let (tree, settings) = (&self.tree, &self.settings);
        if !self.toward.is_empty() && draws.below(TOWARD) == 0 {
            let goal = draws.below(self.toward.len() as u64) as usize;
            let mut moments: Vec<&mut Elite> = self.toward[goal].moments_mut().collect();
            if let Some(moment) = draw(&mut moments, tree, settings, draws) {
                return moment;
            }
        }
        let mut frontier: Vec<&mut Elite> = self.frontier.values_mut().collect();
        if !frontier.is_empty()
            && draws.below(FRONTIER) == 0
            && let Some(moment) = draw(&mut frontier, tree, settings, draws)
        {
            return moment;
        }
        let mut cells: Vec<&mut Elite> = self.cells.values_mut().collect();
        draw(&mut cells, tree, settings, draws).unwrap_or(ROOT)
    }

    /// Takes what the branches of a round showed. For each the moment as which its end is kept, if it is.
    pub fn admit(&mut self, branches: &[Branch], shown: &[Shown]) -> Vec<Option<MomentId>> {
        assert_eq!(branches.len(), shown.len(), "each branch showed something");
        let mut round = Round::default();
        let pairs = branches.iter().zip(shown);
        let kept = pairs.map(|(branch, shown)| self.take(branch, shown, &mut round));
        let kept = kept.collect();
        round.cells = self.cells.len() as u64;
        self.rounds.push(round);
        kept
    }

    fn take(&mut self, branch: &Branch, shown: &Shown, round: &mut Round) -> Option<MomentId> {
        self.branches += 1;
        round.instructions += shown.instructions;
        round.virtual_ns += shown.at_ns.saturating_sub(self.tree.get(branch.from).at_ns);
        let before = self.outcomes.len();
        self.outcomes.extend(&shown.sights.outcomes);
        let outcomes = (self.outcomes.len() - before) as u64;
        let mut ways = shown.coverage.iter().copied();
        let way = ways.find(|way| !self.ways.contains(way));
        let before = self.ways.len();
        self.ways.extend(&shown.coverage);
        round.new_ways += (self.ways.len() - before) as u64;
        if let Some(tally) = &shown.tally {
            self.tally.merge(tally);
        }
        self.assertions.merge(&shown.assertions);
        if self.traffic.is_empty() {
            self.traffic.clone_from(&shown.traffic);
        } else {
            let both = self.traffic.iter_mut().zip(&shown.traffic);
            both.for_each(|(all, own)| all.add(own));
        }
        let failed = !shown.failures.is_empty();
        self.note_failures(branch, shown);
        let ends = failed || shown.over;
        let kept = match ends {
            true => None,
            false => self.keep(branch, shown, outcomes > 0, way),
        };
        if let (Some(runner), Some((at, _))) = (branch.runner, kept) {
            self.runners.insert(
                runner,
                Runner {
                    at,
                    arm: branch.arm,
                },
            );
        }
        let new_cell = kept.is_some_and(|(_, new)| new);
        round.new_cells += u64::from(new_cell);
        round.new_outcomes += outcomes;
        round.failed += u64::from(failed);
        let new = u64::from(new_cell) + outcomes + u64::from(way.is_some());
        if branch.arm != Arm::Fresh {
            self.shares.count(branch.runner.is_some(), new > 0);
        }
        self.arms.count(branch.arm, shown.instructions, new, failed);
        kept.map(|(moment, _)| moment)
    }

    /// Keeps the end of a branch if it is worth going on from, and tells whether its cell is a new one.
    /// `way` is one that no branch of a program has gone before.
    fn keep(
        &mut self,
        branch: &Branch,
        shown: &Shown,
        new_outcomes: bool,
        way: Option<u32>,
    ) -> Option<(MomentId, bool)> {
        if self.scheme.learn(&shown.sights) {
            self.sort_anew();
        }
        let cell = self.scheme.cell(&shown.sights);
        let known = self.cells.get_mut(&cell);
        let new = known.is_none();
        let better = known.is_none_or(|elite| {
            elite.visits += 1;
            (shown.faults, shown.at_ns) < elite.rank()
        });
        let stands = better || new_outcomes;
        let way = way.filter(|_| !stands && self.frontier.len() < FRONTIER_MAX);
        let left = self.left(shown.at_ns);
        let goals = self.toward.iter_mut();
        let further = goals.filter_map(|goal| Some((goal.look(&shown.sights, left)?, goal)));
        let further: Vec<_> = further.collect();
        if !stands && way.is_none() && further.is_empty() && branch.runner.is_none() {
            return None;
        }
        let tape = branch.tape.clone();
        let moment = self.tree.add(branch.from, tape, shown.at_ns);
        let elite = Elite::new(moment, shown.faults, shown.at_ns, &shown.sights);
        for (value, goal) in further {
            goal.keep(value, left, elite.clone());
        }
        if stands {
            self.visit(elite);
        } else if let Some(way) = way {
            self.frontier.insert(way, elite);
        }
        Some((moment, new))
    }

    /// How much of a run is to come after a moment.
    fn left(&self, at_ns: u64) -> Part {
        let (begins, ends) = (self.tree.get(ROOT).at_ns, self.settings.end_ns);
        Part {
            ns: ends.saturating_sub(at_ns),
            of_ns: ends.saturating_sub(begins),
        }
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

    fn note_failures(&mut self, branch: &Branch, shown: &Shown) {
        for (property, at_ns) in &shown.failures {
            let first = || Found {
                from: branch.from,
                forks: self.tree.forks(branch.from, &branch.tape),
                at_ns: *at_ns,
                round: self.rounds.len() as u64 + 1,
                arm: branch.arm,
                branches: 0,
            };
            let found = self.found.entry(property.clone()).or_insert_with(first);
            found.branches += 1;
        }
    }

    /// The moments that may be gone on from.
    #[must_use]
    pub fn in_use(&self) -> BTreeSet<MomentId> {
        let elites = self.cells.values().chain(self.frontier.values());
        let elites = elites.chain(self.toward.iter().flat_map(Toward::moments));
        let elites = elites.map(|elite| elite.moment);
        let runners = self.runners.values().map(|runner| runner.at);
        elites.chain(runners).chain([ROOT]).collect()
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
    let weights: Vec<u64> = elites
        .iter()
        .map(|elite| elite.weight(tree, settings))
        .collect();
    let all = weights.iter().sum();
    if all == 0 {
        return None;
    }
    let mut left = draws.below(all);
    let chosen = weights.iter().position(|&weight| {
        let found = left < weight;
        left = left.saturating_sub(weight);
        found
    });
    let elite = &mut elites[chosen?];
    elite.chosen += 1;
    Some(elite.moment)
}

#[cfg(test)]
mod tests;
