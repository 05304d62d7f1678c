//! The search: from which moments it goes on, by which change, and what of that is kept.
//!
//! It is a function of its settings and of what branches showed. As many branches as a round has are planned
//! at any time. What they showed is taken in their order, and for each the next one is planned; so neither
//! the number of workers nor their speed makes a difference, and none waits for the end of a round. Whatever
//! is random about it is drawn from a stream of the search's own seed.

mod corpus;
mod gaps;
mod recent;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use chaosrun_vmm::engine::Gone;
use chaosrun_vmm::tape::{Stream, StreamState, Tape};
use serde::{Deserialize, Serialize};

use super::arm::{Arm, Arms, by_weight};
use super::assertions::Assertions;
use super::shares::{STRIDE, Shares, Split};
use super::toward::Part;
use super::tree::{MomentId, ROOT, Tree};
use crate::outcome::summary::NetworkSummary;
use crate::plan::model::{Fork, Goal, Redraw};
use crate::property::Tally;
use crate::run::Drawn;
use crate::run::sights::Sights;
pub use corpus::Corpus;
use corpus::News;
pub use gaps::Gaps;
use recent::Recent;

/// The most timelines that are kept of those that violate one property.
const WITNESSES: usize = 3;
/// One of so many ambushes is gone on from after each of its branches. Its crashes are spent by then.
const AFTERMATH: u64 = 4;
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
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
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
    /// Whether it has had all of its time then.
    pub complete: bool,
    /// What of all that has to happen in some run has happened in it.
    pub tally: Tally,
    /// The guests' assertions on the way from power-on.
    pub assertions: Assertions,
    /// The properties that are certainly violated, each with the moment.
    pub failures: BTreeMap<String, u64>,
    /// Why not all of it was judged, if it was not: see [`Walked::unjudged`](crate::run::Walked::unjudged).
    pub unjudged: Option<String>,
    /// The properties that could not be decided, if it went on to the end.
    pub undecided: Vec<String>,
    /// What guests have shown of their state.
    pub sights: Sights,
    /// Which ways branches of their programs went, if that is looked at.
    pub coverage: Vec<Gone>,
    /// What was decided in the branch.
    pub drawn: Drawn,
    /// How many crashes an ambush could bring about from its end.
    pub crashes: u64,
    /// What networks carried in the branch.
    pub traffic: Vec<NetworkSummary>,
    /// How many faults there were.
    pub faults: u64,
    /// Instructions that all nodes had to execute in the branch.
    pub instructions: u64,
    /// How many steps it had, if it was a pass of PCT.
    pub steps: u32,
}

/// A property that was violated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Found {
    /// The timeline that violated it first.
    pub first: Witness,
    /// A few that did later and have no fork in common, which may have other causes.
    pub others: Vec<Witness>,
    /// In how many branches it was violated.
    pub branches: u64,
}

/// A timeline in which a property was violated, or that could not be judged.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Witness {
    /// The moment from which its last branch went on.
    pub from: MomentId,
    /// From when on which seeds are others.
    pub forks: Vec<Fork>,
    /// Which single decisions are others.
    pub redraws: Vec<Redraw>,
    /// When it was, in nanoseconds of virtual time since power-on.
    pub at_ns: u64,
    /// In which round, from one.
    pub round: u64,
    /// What was changed in its last branch.
    pub arm: Arm,
}

impl Witness {
    /// The timeline of a branch from a moment of `tree`.
    fn of(branch: &Branch, tree: &Tree, at_ns: u64, round: u64) -> Self {
        let redraws = branch.tape.redraws().iter().map(|redraw| Redraw {
            stream: redraw.stream.clone(),
            number: redraw.numbers.start,
            count: redraw.numbers.end - redraw.numbers.start,
            seed: redraw.seed,
        });
        Self {
            from: branch.from,
            forks: tree.forks(branch.from, &branch.tape),
            redraws: redraws.collect(),
            at_ns,
            round,
            arm: branch.arm,
        }
    }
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
    /// Branches that brought anything new, be it only a higher count.
    pub fruitful: u64,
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
    /// What branches left open.
    pub gaps: Gaps,
    /// What of all that has to happen in some run has happened in branches.
    pub tally: Tally,
    /// The guests' assertions in all branches.
    pub assertions: Assertions,
    /// What networks carried in all branches.
    pub traffic: Vec<NetworkSummary>,
    /// How many branches were run.
    pub branches: u64,
    /// What was seen, and where.
    pub corpus: Corpus,
    recent: Recent,
    /// The branches that are to be run, in order.
    planned: VecDeque<Branch>,
    /// The round that is not over yet.
    round: Round,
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
        let mut search = Self {
            corpus: Corpus::new(&settings.goals, ready_ns, sights),
            settings,
            tree: Tree::new(tape, ready_ns),
            rounds: Vec::new(),
            arms: Arms::default(),
            found: BTreeMap::new(),
            gaps: Gaps::default(),
            tally: Tally::default(),
            assertions: Assertions::default(),
            traffic: Vec::new(),
            branches: 0,
            recent: Recent::default(),
            planned: VecDeque::new(),
            round: Round::default(),
            runners: BTreeMap::new(),
            shares: Shares::default(),
            draws,
        };
        (0..search.settings.branches).for_each(|slot| search.plan(slot));
        search
    }

    /// The branches that are to be run, as many as a round has.
    #[must_use]
    pub fn planned(&self) -> &VecDeque<Branch> {
        &self.planned
    }

    /// Whether no round has begun that is not over.
    #[must_use]
    pub fn is_between_rounds(&self) -> bool {
        self.branches.is_multiple_of(self.settings.branches)
    }

    /// How many rounds in a row have brought nothing new, up to now.
    #[must_use]
    pub fn plateau(&self) -> u64 {
        self.rounds
            .iter()
            .rev()
            .take_while(|round| round.fruitful == 0)
            .count() as u64
    }

    /// Plans the branch that has this number in its round.
    fn plan(&mut self, slot: u64) {
        let mut draws = Tape::new(self.settings.seed).resume(&self.draws);
        let all = self.settings.branches;
        let Split { fresh, long } = match self.settings.arms.is_empty() {
            true => Split {
                fresh: all,
                long: 0,
            },
            false => self.shares.split(all),
        };
        let runner = match slot < fresh {
            true => Some(slot),
            false => (slot < fresh + long).then_some(all + slot),
        };
        let branch = self.next(runner, &mut draws);
        self.planned.push_back(branch);
        self.draws = draws.state().clone();
    }

    /// The next branch of a run, which may begin with it, or a short one.
    fn next(&mut self, runner: Option<u64>, draws: &mut Stream) -> Branch {
        if let Some(Runner { at, arm }) = runner.and_then(|number| self.runners.remove(&number)) {
            let place = self.tree.get(at);
            let is_calm = |at_ns| at_ns > self.settings.quiet_ns;
            let got_calm = is_calm(place.at_ns) && !is_calm(self.tree.get(place.parent).at_ns);
            let one_of = match arm {
                Arm::Fresh => 1,
                Arm::Ambushes => AFTERMATH,
                _ if got_calm => CALM,
                _ => 1,
            };
            if draws.below(one_of) == 0 {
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
        let tape = match self.branches == 0 && runner == 0 {
            true => tape.clone(),
            false => Arm::Fresh.change(tape, draws),
        };
        self.branch(ROOT, tape, Arm::Fresh, Some(runner))
    }

    /// A branch that changes something from a moment on.
    fn fork(&mut self, runner: Option<u64>, draws: &mut Stream) -> Branch {
        let arms = &self.settings.arms;
        let mut arm = self.arms.draw(arms, draws).unwrap_or(Arm::Everything);
        if arm == Arm::Decisions {
            match self.recent.mutant(draws) {
                Some(mutant) => return Branch { runner, ..mutant },
                None => arm = arms[0],
            }
        }
        let counted = (arm == Arm::Pct)
            .then(|| self.recent.counted(draws))
            .flatten();
        let own = match arm {
            Arm::Pct => counted.map(|(from, _)| from),
            Arm::Ambushes => self.recent.lair(draws),
            Arm::Storms if runner.is_some() && draws.below(4) != 0 => Some(self.ordinary()),
            _ => None,
        };
        let from = own.unwrap_or_else(|| self.corpus.choose(&self.tree, &self.settings, draws));
        let mut tape = self.tree.get(from).tape.clone();
        if from == ROOT && arm == Arm::Storms {
            // Else all of these would meet a cluster that has drawn the same, as its first leader.
            tape = Arm::Fresh.change(&tape, draws);
        }
        let mut tape = arm.change(&tape, draws);
        if arm == Arm::Pct {
            tape.set_steps(counted.map_or(0, |(_, steps)| steps));
        }
        self.branch(from, tape, arm, runner)
    }

    /// An early moment of a fresh seed's run. Those of the corpus descend from few timelines, and were kept
    /// for being odd; many bugs need a cluster that is sound when the storm breaks.
    fn ordinary(&self) -> MomentId {
        let half_ns = self.tree.get(ROOT).at_ns.midpoint(self.settings.quiet_ns);
        let fresh = self
            .planned
            .iter()
            .filter(|branch| branch.arm == Arm::Fresh);
        fresh
            .map(|branch| branch.from)
            .filter(|at| self.tree.get(*at).depth < self.settings.depth)
            .find(|at| self.tree.get(*at).at_ns < half_ns)
            .unwrap_or(ROOT)
    }

    fn branch(&self, from: MomentId, tape: Tape, arm: Arm, runner: Option<u64>) -> Branch {
        let strides = match (arm, runner) {
            (Arm::Ambushes, _) => STRIDE / 2,
            (_, Some(_)) => STRIDE,
            (_, None) => 1,
        };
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

    /// Takes what the first of the planned branches showed, and plans another one. The moment as which its
    /// end is kept, if it is.
    pub fn admit(&mut self, shown: &Shown) -> Option<MomentId> {
        let branch = self.planned.pop_front().expect("a round has a branch");
        let slot = self.branches % self.settings.branches;
        let mut news = self.corpus.notice(shown);
        self.note_failures(&branch, shown);
        let turns = branch.tape.turns();
        if turns.1.is_some() && turns != self.tree.get(branch.from).tape.turns() {
            self.recent.add_counted(branch.from, shown.steps);
        }
        let goes_on = shown.failures.is_empty() && !shown.over;
        let kept = goes_on
            .then(|| self.keep(&branch, shown, &mut news))
            .flatten();
        self.count(&branch, shown, news);
        if self.is_between_rounds() {
            self.round.cells = self.corpus.cells() as u64;
            self.rounds.push(std::mem::take(&mut self.round));
        }
        self.plan(slot);
        kept
    }

    /// Keeps the end of a branch if it is worth going on from, or belongs to a run.
    fn keep(&mut self, branch: &Branch, shown: &Shown, news: &mut News) -> Option<MomentId> {
        let (begins, ends) = (self.tree.get(ROOT).at_ns, self.settings.end_ns);
        let left = Part {
            ns: ends.saturating_sub(shown.at_ns),
            of_ns: ends.saturating_sub(begins),
        };
        let mut add = || self.tree.add(branch.from, branch.tape.clone(), shown.at_ns);
        let kept = self.corpus.offer(shown, news, left, &mut add);
        let at = kept.or_else(|| branch.runner.map(|_| add()))?;
        if let Some(runner) = branch.runner {
            let arm = branch.arm;
            self.runners.insert(runner, Runner { at, arm });
        }
        if self.tree.get(at).depth < self.settings.depth {
            self.recent.add_lair(at, shown.crashes);
        }
        if news.count() > 0 {
            self.recent
                .add_fruitful(branch, &shown.drawn, &self.settings.arms);
        }
        Some(at)
    }

    /// Adds a branch to all sums.
    fn count(&mut self, branch: &Branch, shown: &Shown, news: News) {
        let (round, failed) = (&mut self.round, !shown.failures.is_empty());
        self.branches += 1;
        round.instructions += shown.instructions;
        round.virtual_ns += shown.at_ns.saturating_sub(self.tree.get(branch.from).at_ns);
        round.new_ways += news.ways;
        round.new_cells += u64::from(news.cell);
        round.new_outcomes += news.outcomes;
        round.fruitful += u64::from(news.count() > 0);
        round.failed += u64::from(failed);
        self.tally.merge(&shown.tally);
        self.assertions.merge(&shown.assertions);
        if self.traffic.is_empty() {
            self.traffic.clone_from(&shown.traffic);
        } else {
            let both = self.traffic.iter_mut().zip(&shown.traffic);
            both.for_each(|(all, own)| all.add(own));
        }
        if branch.arm != Arm::Fresh {
            self.shares.count(branch.runner.is_some(), news.count() > 0);
        }
        self.arms
            .count(branch.arm, shown.instructions, news.count(), failed);
    }

    fn note_failures(&mut self, branch: &Branch, shown: &Shown) {
        let (tree, round) = (&self.tree, self.rounds.len() as u64 + 1);
        let witness = |at_ns| Witness::of(branch, tree, at_ns, round);
        self.gaps.count(shown, || witness(shown.at_ns));
        for (property, at_ns) in &shown.failures {
            let witness = witness(*at_ns);
            let found = self.found.entry(property.clone()).or_insert_with(|| Found {
                first: witness.clone(),
                others: Vec::new(),
                branches: 0,
            });
            found.branches += 1;
            let is_kin = |known: &Witness| known.forks.first() == witness.forks.first();
            if found.others.len() + 1 < WITNESSES
                && !is_kin(&found.first)
                && !found.others.iter().any(is_kin)
            {
                found.others.push(witness);
            }
        }
    }

    /// The moments that may be gone on from.
    #[must_use]
    pub fn in_use(&self) -> BTreeSet<MomentId> {
        let kept = self.corpus.moments().chain(self.recent.moments());
        let runners = self.runners.values().map(|runner| runner.at);
        let planned = self.planned.iter().map(|branch| branch.from);
        kept.chain(runners).chain(planned).chain([ROOT]).collect()
    }
}

#[cfg(test)]
mod tests;
