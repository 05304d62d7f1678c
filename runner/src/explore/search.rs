//! The search: from which moments it goes on, by which change, and what of that is kept.
//!
//! It is a function of its settings and of what branches showed. As many branches as a round has are planned
//! at any time. What they showed is taken in their order, and for each the next one is planned; so neither
//! the number of workers nor their speed makes a difference, and none waits for the end of a round. Whatever
//! is random about it is drawn from a stream of the search's own seed.

mod corpus;
mod inconclusive;
mod recent;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use chaosrun_vmm::engine::EdgeHit;
use chaosrun_vmm::tape::{Stream, StreamState, Tape};
use serde::{Deserialize, Serialize};

use super::assertions::AssertionCounts;
use super::budget::{BudgetSplit, LONG_BRANCH_FACTOR, RoundSplit};
use super::goal::TimeLeft;
use super::strategy::{Strategy, StrategyBandit, weighted_index};
use super::tree::{ROOT, SearchTree, TreeNodeId};
use crate::outcome::summary::NetworkSummary;
use crate::plan::model::{ForkSpec, RedrawSpec, SearchGoal};
use crate::property::ReachabilityTally;
use crate::run::DrawRanges;
use crate::run::observed::ObservedState;
pub use corpus::Corpus;
use corpus::Novelty;
pub use inconclusive::InconclusiveBranches;
use recent::RecentBranches;

/// The most timelines that are kept of those that violate one property.
const MAX_WITNESSES: usize = 3;
/// One of so many ambushes is gone on from after each of its branches. Its crashes are spent by then.
const AMBUSH_CONTINUE_ODDS: u64 = 4;
/// One of so many runs from moments of the tree goes on through the time without faults, as all of fresh
/// seeds do, and moments in it are gone on from so much less often. A sound cluster executes most, and
/// shows least.
const QUIET_ODDS: u64 = 8;

/// What a search does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SearchSettings {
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
    pub arms: Vec<Strategy>,
    /// Where published values are to go.
    #[serde(default)]
    pub goals: Vec<SearchGoal>,
}

/// A branch to run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedBranch {
    /// From where.
    pub from: TreeNodeId,
    /// By which decisions.
    pub tape: Tape,
    /// Up to which moment, in nanoseconds of virtual time since power-on.
    pub until_ns: u64,
    /// What was changed.
    pub arm: Strategy,
    /// Which of the runs that go on to the end it belongs to.
    runner: Option<u64>,
}

/// What a branch showed.
#[derive(Debug, Clone, Default)]
pub struct BranchSummary {
    /// When it ended or paused, in nanoseconds of virtual time since power-on.
    pub at_ns: u64,
    /// Whether the run is over there.
    pub over: bool,
    /// Whether it has had all of its time then.
    pub complete: bool,
    /// What of all that has to happen in some run has happened in it.
    pub tally: ReachabilityTally,
    /// The guests' assertions on the way from power-on.
    pub assertions: AssertionCounts,
    /// The properties that are certainly violated, each with the moment.
    pub failures: BTreeMap<String, u64>,
    /// Why not all of it was judged, if it was not: see [`BranchOutcome::unjudged`](crate::run::Walked::unjudged).
    pub unjudged: Option<String>,
    /// The properties that could not be decided, if it went on to the end.
    pub undecided: Vec<String>,
    /// What guests have shown of their state.
    pub sights: ObservedState,
    /// Which ways branches of their programs went, if that is looked at.
    pub coverage: Vec<EdgeHit>,
    /// What was decided in the branch.
    pub drawn: DrawRanges,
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
pub struct PropertyViolations {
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
    pub from: TreeNodeId,
    /// From when on which seeds are others.
    pub forks: Vec<ForkSpec>,
    /// Which single decisions are others.
    pub redraws: Vec<RedrawSpec>,
    /// When it was, in nanoseconds of virtual time since power-on.
    pub at_ns: u64,
    /// In which round, from one.
    pub round: u64,
    /// What was changed in its last branch.
    pub arm: Strategy,
}

impl Witness {
    /// The timeline of a branch from a moment of `tree`.
    fn from_branch(branch: &PlannedBranch, tree: &SearchTree, at_ns: u64, round: u64) -> Self {
        let redraws = branch.tape.redraws().iter().map(|redraw| RedrawSpec {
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
struct LongRun {
    /// Where it is.
    at: TreeNodeId,
    /// What was changed when it began.
    arm: Strategy,
}

/// What a round brought.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoundStats {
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
    pub settings: SearchSettings,
    /// The moments that were worth going on from.
    pub tree: SearchTree,
    /// The rounds so far.
    pub rounds: Vec<RoundStats>,
    /// What each arm was good for.
    pub arms: StrategyBandit,
    /// The properties that were violated, by name.
    pub found: BTreeMap<String, PropertyViolations>,
    /// What branches left open.
    pub gaps: InconclusiveBranches,
    /// What of all that has to happen in some run has happened in branches.
    pub tally: ReachabilityTally,
    /// The guests' assertions in all branches.
    pub assertions: AssertionCounts,
    /// What networks carried in all branches.
    pub traffic: Vec<NetworkSummary>,
    /// How many branches were run.
    pub branches: u64,
    /// What was seen, and where.
    pub corpus: Corpus,
    recent: RecentBranches,
    /// The branches that are to be run, in order.
    planned: VecDeque<PlannedBranch>,
    /// The round that is not over yet.
    round: RoundStats,
    /// The runs that are under way. Those of fresh seeds have numbers below that of a round's branches.
    runners: BTreeMap<u64, LongRun>,
    shares: BudgetSplit,
    draws: StreamState,
}

impl Search {
    /// A search that begins when all nodes are ready, where `sights` is what they have shown.
    #[must_use]
    pub fn new(
        settings: SearchSettings,
        tape: Tape,
        ready_ns: u64,
        observed: &ObservedState,
    ) -> Self {
        let draws = Tape::new(settings.seed).stream("search").state().clone();
        let mut search = Self {
            corpus: Corpus::new(&settings.goals, ready_ns, observed),
            settings,
            tree: SearchTree::new(tape, ready_ns),
            rounds: Vec::new(),
            arms: StrategyBandit::default(),
            found: BTreeMap::new(),
            gaps: InconclusiveBranches::default(),
            tally: ReachabilityTally::default(),
            assertions: AssertionCounts::default(),
            traffic: Vec::new(),
            branches: 0,
            recent: RecentBranches::default(),
            planned: VecDeque::new(),
            round: RoundStats::default(),
            runners: BTreeMap::new(),
            shares: BudgetSplit::default(),
            draws,
        };
        (0..search.settings.branches).for_each(|slot| search.plan(slot));
        search
    }

    /// The branches that are to be run, as many as a round has.
    #[must_use]
    pub fn planned(&self) -> &VecDeque<PlannedBranch> {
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
        let RoundSplit { fresh, long } = match self.settings.arms.is_empty() {
            true => RoundSplit {
                fresh: all,
                long: 0,
            },
            false => self.shares.split(all),
        };
        let long_run = match slot < fresh {
            true => Some(slot),
            false => (slot < fresh + long).then_some(all + slot),
        };
        let branch = self.next_branch(long_run, &mut draws);
        self.planned.push_back(branch);
        self.draws = draws.state().clone();
    }

    /// The next branch of a run, which may begin with it, or a short one.
    fn next_branch(&mut self, long_run: Option<u64>, draws: &mut Stream) -> PlannedBranch {
        if let Some(LongRun { at, arm: strategy }) =
            long_run.and_then(|number| self.runners.remove(&number))
        {
            let node = self.tree.get(at);
            let is_quiet = |at_ns| at_ns > self.settings.quiet_ns;
            let entered_quiet = is_quiet(node.at_ns) && !is_quiet(self.tree.get(node.parent).at_ns);
            let odds = match strategy {
                Strategy::Fresh => 1,
                Strategy::Ambushes => AMBUSH_CONTINUE_ODDS,
                _ if entered_quiet => QUIET_ODDS,
                _ => 1,
            };
            if draws.below(odds) == 0 {
                return self.branch(at, node.tape.clone(), strategy, long_run);
            }
        }
        match long_run {
            Some(number) if number < self.settings.branches => self.fresh_branch(number, draws),
            _ => self.mutated_branch(long_run, draws),
        }
    }

    /// The beginning of a run of a fresh seed.
    fn fresh_branch(&self, long_run: u64, draws: &mut Stream) -> PlannedBranch {
        let tape = &self.tree.get(ROOT).tape;
        // The very first one is the run that the scenario itself says.
        let tape = match self.branches == 0 && long_run == 0 {
            true => tape.clone(),
            false => Strategy::Fresh.mutate(tape, draws),
        };
        self.branch(ROOT, tape, Strategy::Fresh, Some(long_run))
    }

    /// A branch that changes something from a moment on.
    fn mutated_branch(&mut self, long_run: Option<u64>, draws: &mut Stream) -> PlannedBranch {
        let strategies = &self.settings.arms;
        let mut strategy = self
            .arms
            .draw(strategies, draws)
            .unwrap_or(Strategy::Everything);
        if strategy == Strategy::Decisions {
            match self.recent.draw_mutant(draws) {
                Some(mutant) => {
                    return PlannedBranch {
                        runner: long_run,
                        ..mutant
                    };
                }
                None => strategy = strategies[0],
            }
        }
        let pct_pass = (strategy == Strategy::Pct)
            .then(|| self.recent.draw_pct_pass(draws))
            .flatten();
        let preferred = match strategy {
            Strategy::Pct => pct_pass.map(|(from, _)| from),
            Strategy::Ambushes => self.recent.draw_crash_candidate(draws),
            Strategy::Storms if long_run.is_some() && draws.below(4) != 0 => {
                Some(self.healthy_start())
            }
            _ => None,
        };
        let from =
            preferred.unwrap_or_else(|| self.corpus.choose(&self.tree, &self.settings, draws));
        let mut tape = self.tree.get(from).tape.clone();
        if from == ROOT && strategy == Strategy::Storms {
            // Else all of these would meet a cluster that has drawn the same, as its first leader.
            tape = Strategy::Fresh.mutate(&tape, draws);
        }
        let mut tape = strategy.mutate(&tape, draws);
        if strategy == Strategy::Pct {
            tape.set_steps(pct_pass.map_or(0, |(_, steps)| steps));
        }
        self.branch(from, tape, strategy, long_run)
    }

    /// An early moment of a fresh seed's run. Those of the corpus descend from few timelines, and were kept
    /// for being odd; many bugs need a cluster that is sound when the storm breaks.
    fn healthy_start(&self) -> TreeNodeId {
        let half_ns = self.tree.get(ROOT).at_ns.midpoint(self.settings.quiet_ns);
        let fresh = self
            .planned
            .iter()
            .filter(|branch| branch.arm == Strategy::Fresh);
        fresh
            .map(|branch| branch.from)
            .filter(|at| self.tree.get(*at).depth < self.settings.depth)
            .find(|at| self.tree.get(*at).at_ns < half_ns)
            .unwrap_or(ROOT)
    }

    fn branch(
        &self,
        from: TreeNodeId,
        tape: Tape,
        strategy: Strategy,
        long_run: Option<u64>,
    ) -> PlannedBranch {
        let strides = match (strategy, long_run) {
            (Strategy::Ambushes, _) => LONG_BRANCH_FACTOR / 2,
            (_, Some(_)) => LONG_BRANCH_FACTOR,
            (_, None) => 1,
        };
        let until = self.tree.get(from).at_ns + strides * self.settings.stretch_ns;
        let until = until.next_multiple_of(self.settings.grid_ns);
        PlannedBranch {
            from,
            tape,
            until_ns: until.min(self.settings.end_ns),
            arm: strategy,
            runner: long_run,
        }
    }

    /// Takes what the first of the planned branches showed, and plans another one. The moment as which its
    /// end is kept, if it is.
    pub fn admit(&mut self, summary: &BranchSummary) -> Option<TreeNodeId> {
        let branch = self.planned.pop_front().expect("a round has a branch");
        let slot = self.branches % self.settings.branches;
        let mut novelty = self.corpus.record_coverage(summary);
        self.record_failures(&branch, summary);
        let turns = branch.tape.turns();
        if turns.1.is_some() && turns != self.tree.get(branch.from).tape.turns() {
            self.recent.add_pct_pass(branch.from, summary.steps);
        }
        let can_continue = summary.failures.is_empty() && !summary.over;
        let node_id = can_continue
            .then(|| self.add_to_corpus(&branch, summary, &mut novelty))
            .flatten();
        self.record_stats(&branch, summary, novelty);
        if self.is_between_rounds() {
            self.round.cells = self.corpus.cells() as u64;
            self.rounds.push(std::mem::take(&mut self.round));
        }
        self.plan(slot);
        node_id
    }

    /// Keeps the end of a branch if it is worth going on from, or belongs to a run.
    fn add_to_corpus(
        &mut self,
        branch: &PlannedBranch,
        summary: &BranchSummary,
        novelty: &mut Novelty,
    ) -> Option<TreeNodeId> {
        let (begins, ends) = (self.tree.get(ROOT).at_ns, self.settings.end_ns);
        let left = TimeLeft {
            ns: ends.saturating_sub(summary.at_ns),
            total_ns: ends.saturating_sub(begins),
        };
        let mut add = || {
            self.tree
                .add(branch.from, branch.tape.clone(), summary.at_ns)
        };
        let node_id = self.corpus.offer(summary, novelty, left, &mut add);
        let at = node_id.or_else(|| branch.runner.map(|_| add()))?;
        if let Some(long_run) = branch.runner {
            let strategy = branch.arm;
            self.runners.insert(long_run, LongRun { at, arm: strategy });
        }
        if self.tree.get(at).depth < self.settings.depth {
            self.recent.add_crash_candidate(at, summary.crashes);
        }
        if novelty.count() > 0 {
            self.recent
                .add_interesting(branch, &summary.drawn, &self.settings.arms);
        }
        Some(at)
    }

    /// Adds a branch to all sums.
    fn record_stats(&mut self, branch: &PlannedBranch, summary: &BranchSummary, novelty: Novelty) {
        let (round, failed) = (&mut self.round, !summary.failures.is_empty());
        self.branches += 1;
        round.instructions += summary.instructions;
        round.virtual_ns += summary
            .at_ns
            .saturating_sub(self.tree.get(branch.from).at_ns);
        round.new_ways += novelty.edges;
        round.new_cells += u64::from(novelty.cell);
        round.new_outcomes += novelty.outcomes;
        round.fruitful += u64::from(novelty.count() > 0);
        round.failed += u64::from(failed);
        self.tally.merge(&summary.tally);
        self.assertions.merge(&summary.assertions);
        if self.traffic.is_empty() {
            self.traffic.clone_from(&summary.traffic);
        } else {
            let both = self.traffic.iter_mut().zip(&summary.traffic);
            both.for_each(|(all, preferred)| all.add(preferred));
        }
        if branch.arm != Strategy::Fresh {
            self.shares
                .record(branch.runner.is_some(), novelty.count() > 0);
        }
        self.arms
            .record(branch.arm, summary.instructions, novelty.count(), failed);
    }

    fn record_failures(&mut self, branch: &PlannedBranch, summary: &BranchSummary) {
        let (tree, round) = (&self.tree, self.rounds.len() as u64 + 1);
        let witness = |at_ns| Witness::from_branch(branch, tree, at_ns, round);
        self.gaps.record(summary, || witness(summary.at_ns));
        for (property, at_ns) in &summary.failures {
            let witness = witness(*at_ns);
            let found = self
                .found
                .entry(property.clone())
                .or_insert_with(|| PropertyViolations {
                    first: witness.clone(),
                    others: Vec::new(),
                    branches: 0,
                });
            found.branches += 1;
            let is_related = |known: &Witness| known.forks.first() == witness.forks.first();
            if found.others.len() + 1 < MAX_WITNESSES
                && !is_related(&found.first)
                && !found.others.iter().any(is_related)
            {
                found.others.push(witness);
            }
        }
    }

    /// The moments that may be gone on from.
    #[must_use]
    pub fn in_use(&self) -> BTreeSet<TreeNodeId> {
        let node_id = self.corpus.node_ids().chain(self.recent.node_ids());
        let long_runs = self.runners.values().map(|long_run| long_run.at);
        let planned = self.planned.iter().map(|branch| branch.from);
        node_id
            .chain(long_runs)
            .chain(planned)
            .chain([ROOT])
            .collect()
    }
}

#[cfg(test)]
mod tests;
