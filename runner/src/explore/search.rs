//! The search as a pure state machine: chooses which snapshot to fork next and with which mutation,
//! and which results enter the corpus. It runs no machines.
//!
//! Its state is a function of its settings and of the branch results. A sliding window of one
//! round's worth of branches is planned at all times. Results are admitted strictly in planning
//! order, and each one plans one more branch. So neither the number of workers nor their speed
//! affects the search, and no worker waits for the end of a round. All randomness comes from one
//! stream of the search's own seed.

mod branch;
mod corpus;
mod deadlines;
mod edges;
pub(crate) mod exchange;
pub(crate) mod failures;
mod inconclusive;
pub(crate) mod portfolio;
mod recent;
mod scheduler;
mod settings;
mod short_timelines;
mod sites;
mod stages;
mod trials;
mod validate;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use chaosrun_checkers::property::ReachabilityTally;
use chaosrun_language::plan::model::SearchTechnique;
use chaosrun_policies::TapePolicy;
use chaosrun_simulator::executor::{AssertionCounts, BranchResult, BranchSummary};
use chaosrun_simulator::run::PeakState;
use chaosrun_simulator::run::observed::ObservedState;
use chaosrun_vmm::tape::{StreamState, Tape};
use serde::{Deserialize, Serialize};

use super::goal::TimeLeft;
use super::islands::IslandProgress;
use super::strategy::StrategyTable;
use super::tree::{ROOT, SearchTree, TreeNodeId};
pub use branch::{PlannedBranch, Witness};
pub use corpus::Corpus;
use corpus::Novelty;
pub(crate) use exchange::Discoveries;
use failures::{FailureLog, FailureNews};
pub use inconclusive::InconclusiveBranches;
pub(crate) use portfolio::Portfolio;
use recent::RecentBranches;
use scheduler::{BranchYield, StageScheduler};
pub use settings::SearchSettings;
use stages::LongRun;

/// The maximum number of witnesses stored for one violated property.
const MAX_WITNESSES: usize = 3;
/// The number of branches that a search with probes plans before it has any result.
const FIRST_WINDOW: u64 = 1;
/// The same for a search with trials. Each result shows them new moments, so its window grows slowly.
const FIRST_TRIALS: u64 = 2;
/// Short branches are shortened to about this many instructions.
const SHORT_BRANCH_INSTRUCTIONS: u128 = 100_000_000;

/// The violations of one property.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PropertyViolations {
    /// The first timeline that violated it.
    pub first: Witness,
    /// A few later timelines whose first forks differ, and which may therefore have other causes.
    pub others: Vec<Witness>,
    /// The number of branches that violated it.
    pub branches: u64,
}

impl PropertyViolations {
    const fn new(first: Witness) -> Self {
        Self {
            first,
            others: Vec::new(),
            branches: 0,
        }
    }

    /// Whether `witness` belongs in [`Self::others`].
    fn wants(&self, witness: &Witness) -> bool {
        let is_related = |known: &Witness| known.forks.first() == witness.forks.first();
        self.others.len() + 1 < MAX_WITNESSES
            && !is_related(&self.first)
            && !self.others.iter().any(is_related)
    }
}

/// The statistics of one round.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoundStats {
    /// Cells reached for the first time.
    pub new_cells: u64,
    /// Assertion outcomes seen for the first time.
    pub new_outcomes: u64,
    /// Coverage edges hit for the first time.
    #[serde(rename = "new_ways")]
    pub new_edges: u64,
    /// Branches with any novelty, even if only a higher hit count.
    #[serde(rename = "fruitful")]
    pub novel_branches: u64,
    /// Branches that violated a property.
    pub failed: u64,
    /// The total number of cells at the end of the round.
    pub cells: u64,
    /// Guest instructions executed by the round's branches.
    pub instructions: u64,
    /// Virtual time covered by the round's branches, in nanoseconds.
    pub virtual_ns: u64,
}

impl RoundStats {
    fn add_novelty(&mut self, novelty: Novelty) {
        self.new_edges += novelty.edges;
        self.new_cells += u64::from(novelty.cell);
        self.new_outcomes += novelty.outcomes;
        self.novel_branches += u64::from(novelty.count() > 0);
    }
}

/// The complete, serializable state of a search. Run the [planned](Self::planned) branches and
/// [admit](Self::admit) their results in order to advance it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Search {
    /// The parameters.
    pub settings: SearchSettings,
    /// The paths to all snapshots that were ever worth forking from.
    pub tree: SearchTree,
    /// The statistics of the completed rounds.
    pub rounds: Vec<RoundStats>,
    /// The statistics of each strategy.
    #[serde(rename = "arms")]
    pub strategies: StrategyTable,
    /// The violated properties, by name.
    pub found: BTreeMap<String, PropertyViolations>,
    /// The branches that were not fully checked.
    #[serde(rename = "gaps")]
    pub inconclusive: InconclusiveBranches,
    /// Which `sometimes` and `reachable` properties any branch has satisfied.
    pub tally: ReachabilityTally,
    /// The guests' assertions, counted over all branches.
    pub assertions: AssertionCounts,
    /// The number of branches admitted.
    pub branches: u64,
    /// The states, edges and goal values seen so far, with the snapshots that reached them.
    pub corpus: Corpus,
    recent: RecentBranches,
    /// The planning window, in the order in which results are admitted.
    planned: VecDeque<PlannedBranch>,
    /// The statistics of the current round.
    round: RoundStats,
    /// The long runs that wait for their next branch.
    #[serde(rename = "runners")]
    long_runs: BTreeMap<u64, LongRun>,
    #[serde(default)]
    scheduler: StageScheduler,
    #[serde(default)]
    portfolio: Portfolio,
    draws: StreamState,
    #[serde(default)]
    failures: FailureLog,
    /// The first timeline with each route of an `OutsideChangeProbe`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub outside_routes: BTreeMap<u64, Witness>,
    /// Set if this search plans no branches itself, but combines the reports of islands.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub islands: Option<IslandProgress>,
    /// The workers that gave wrong results after some of theirs had been admitted unchecked.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub suspects: BTreeSet<String>,
    /// The final state hash of the scenario's own run, if that has passed as a branch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub own_run_hash: Option<u64>,
}

fn branch_yield(
    branch: &PlannedBranch,
    news: FailureNews,
    new_sites: u64,
    novelty: Novelty,
) -> BranchYield {
    match news {
        FailureNews::New => BranchYield::NewFailure,
        // A probe's site pays for that instead.
        FailureNews::Repeated if branch.site.is_none() => BranchYield::KnownFailure,
        // Nearly every branch of a large program hits some new edge.
        _ if new_sites + novelty.outcomes > 0 || novelty.cell || novelty.goal_progress => {
            BranchYield::Novelty
        }
        _ => BranchYield::Nothing,
    }
}

impl Search {
    /// Takes over what a search with other policies has checked. Its snapshots and timelines are of no use.
    /// `unrecorded` is one of its failures that no finding has.
    pub fn inherit(&mut self, earlier: Self, unrecorded: Option<(Witness, String)>) {
        let at_root = |witness| Witness {
            from: ROOT,
            ..witness
        };
        if let Some((witness, property)) = unrecorded {
            let reason =
                format!("`{property}` failed under an earlier version, which left no recording");
            self.inconclusive.first = Some((at_root(witness), reason));
            self.inconclusive.unchecked += 1;
        }
        self.inconclusive.merge(earlier.inconclusive, at_root);
        // Failures may have cut its branches short, and islands number their epochs from the start again.
        if earlier.found.is_empty() && self.islands.is_none() {
            (self.tally, self.assertions) = (earlier.tally, earlier.assertions);
            (self.rounds, self.branches) = (earlier.rounds, earlier.branches);
        }
    }

    /// Starts a search with the techniques of `portfolio`, from the ready cluster with the state `observed`.
    pub fn new(
        settings: SearchSettings,
        portfolio: Portfolio,
        islands: Option<IslandProgress>,
        tape: Tape,
        ready_ns: u64,
        observed: &ObservedState,
    ) -> Self {
        let draws = Tape::new(settings.seed).stream("search").state().clone();
        let mut search = Self {
            corpus: Corpus::new(&settings.goals, ready_ns, observed),
            settings,
            tree: SearchTree::new(tape, ready_ns),
            outside_routes: BTreeMap::new(),
            rounds: Vec::new(),
            strategies: StrategyTable::default(),
            found: BTreeMap::new(),
            inconclusive: InconclusiveBranches::default(),
            tally: ReachabilityTally::default(),
            assertions: AssertionCounts::default(),
            branches: 0,
            recent: RecentBranches::default(),
            planned: VecDeque::new(),
            round: RoundStats::default(),
            long_runs: BTreeMap::new(),
            scheduler: StageScheduler::default(),
            portfolio,
            draws,
            failures: FailureLog::default(),
            islands,
            suspects: BTreeSet::new(),
            own_run_hash: None,
        };
        if islands.is_none() {
            // Probes need the calls of a branch, so the first ones leave most of the window to them.
            let first = match search.observes_calls() {
                _ if search.portfolio.uses(SearchTechnique::Trials) => FIRST_TRIALS,
                true if search.portfolio.starts_dense(0) => u64::MAX,
                true => FIRST_WINDOW.max(search.portfolio.own_seeds.len() as u64),
                false => u64::MAX,
            };
            (0..first.min(search.settings.branches)).for_each(|_| search.plan());
        }
        search
    }

    /// The branches to run, in order. There are `settings.branches` of them, but none with islands, and
    /// possibly fewer before the first result.
    #[must_use]
    pub fn planned(&self) -> &VecDeque<PlannedBranch> {
        &self.planned
    }

    /// Whether the last admitted branch completed a round, or none has been admitted.
    #[must_use]
    pub fn is_between_rounds(&self) -> bool {
        self.branches.is_multiple_of(self.settings.branches)
    }

    /// The guest instructions of all branches.
    #[must_use]
    pub fn instructions(&self) -> u64 {
        let costs = self.all_rounds().map(|round| round.instructions);
        costs.fold(0, u64::saturating_add)
    }

    /// The number of consecutive most recent rounds without novelty.
    #[must_use]
    pub fn plateau(&self) -> u64 {
        self.rounds
            .iter()
            .rev()
            .take_while(|round| round.novel_branches == 0)
            .count() as u64
    }

    /// The number of distinct edges hit. The corpus knows only those of its own branches.
    pub(super) fn edge_count(&self) -> usize {
        self.corpus.edge_count().max(self.portfolio.edges.count())
    }

    /// The statistics of all rounds, including one that is incomplete.
    pub(super) fn all_rounds(&self) -> impl Iterator<Item = &RoundStats> {
        self.rounds
            .iter()
            .chain((self.round != RoundStats::default()).then_some(&self.round))
    }

    /// Admits the result of the first planned branch, and plans one more. Returns the new tree node
    /// if the branch's end was added to the tree.
    pub fn admit(&mut self, result: &BranchResult) -> Option<TreeNodeId> {
        let summary = &result.summary;
        let branch = self
            .planned
            .pop_front()
            .expect("the planning window is never empty");
        // Other techniques leave no snapshots for the corpus, so they must not use up its novelty.
        let mut novelty = match branch.technique {
            None => self.corpus.record_coverage(summary),
            Some(_) => Novelty::default(),
        };
        let news = self.record_failures(&branch, summary, &result.causes);
        self.record_outside_routes(&branch, summary.at_ns, &result.outside_routes);
        self.portfolio.react_to(news, &branch);
        self.follow_published_goals(&summary.observed);
        self.portfolio.most_threads = self.portfolio.most_threads.max(result.most_threads);
        if result.missed_start_crash {
            self.portfolio.end_start_crashes(&branch);
        }
        if branch.observed_edges.is_some() {
            novelty.edges = self
                .portfolio
                .edges
                .record(&summary.coverage, &result.faultless_edges);
        }
        let is_usable = news == FailureNews::Nothing;
        let sites = self.portfolio.wanted(if is_usable && !branch.is_extra {
            &result.sites
        } else {
            &[]
        });
        let new_moments = self.admit_trial(&branch, result, is_usable);
        let new_sites = self.portfolio.sites.record(self.branches, &branch, &sites) + new_moments;
        if let Some(technique) = &branch.technique {
            let stats = self.portfolio.stats.entry(technique.clone()).or_default();
            stats.add(
                summary.instructions,
                new_sites,
                !summary.failures.is_empty(),
            );
            self.round.novel_branches += u64::from(new_sites > 0);
        }
        let schedule = branch.tape.schedule();
        // The branch started a PCT pass, rather than continuing one.
        if schedule.1.is_some() && schedule != self.tree.get(branch.from).tape.schedule() {
            self.recent.add_pct_pass(branch.from, summary.steps);
        }
        let can_continue = is_usable && !summary.run_ended && branch.technique.is_none();
        let node_id = can_continue
            .then(|| self.add_to_corpus(&branch, summary, &mut novelty))
            .flatten();
        let length_ns = summary
            .at_ns
            .saturating_sub(self.tree.get(branch.from).at_ns);
        if branch.technique.is_none() && is_usable && self.portfolio.uses(SearchTechnique::Corpus) {
            self.offer_peaks(&branch, summary, &result.peaks, &mut novelty);
            let affordable_ns = u128::from(length_ns) * SHORT_BRANCH_INSTRUCTIONS
                / u128::from(summary.instructions.max(1));
            self.portfolio.busy_stretch_ns = u64::try_from(affordable_ns)
                .ok()
                .filter(|ns| (1..self.settings.min_branch_ns).contains(ns));
        }
        let gain = branch_yield(&branch, news, new_sites, novelty);
        self.scheduler
            .charge_result(&branch, (summary.instructions, length_ns), gain);
        self.record_stats(&branch, summary, novelty);
        self.round.cells = self.corpus.cells() as u64;
        if self.is_between_rounds() {
            self.rounds.push(std::mem::take(&mut self.round));
        }
        (self.planned.len() as u64..self.window()).for_each(|_| self.plan());
        node_id
    }

    /// The number of branches that are planned after a result.
    fn window(&self) -> u64 {
        match self.portfolio.uses(SearchTechnique::Trials) {
            true => (FIRST_TRIALS + self.branches / 3).min(self.settings.branches),
            false => self.settings.branches,
        }
    }

    fn record_outside_routes(&mut self, branch: &PlannedBranch, at_ns: u64, routes: &[u64]) {
        let witness =
            || Witness::from_branch(branch, &self.tree, at_ns, self.rounds.len() as u64 + 1);
        for route in routes {
            self.outside_routes.entry(*route).or_insert_with(witness);
        }
    }

    fn time_left(&self, at_ns: u64) -> TimeLeft {
        let (ready_ns, end_ns) = (self.tree.get(ROOT).at_ns, self.settings.end_ns);
        TimeLeft {
            ns: end_ns.saturating_sub(at_ns),
            total_ns: end_ns.saturating_sub(ready_ns),
        }
    }

    /// Offers states from the middle of a branch to the corpus. Their snapshots are derived on demand.
    fn offer_peaks(
        &mut self,
        branch: &PlannedBranch,
        summary: &BranchSummary,
        peaks: &[PeakState],
        novelty: &mut Novelty,
    ) {
        let inside = self.tree.get(branch.from).at_ns.saturating_add(1)..summary.at_ns;
        for peak in peaks.iter().filter(|peak| inside.contains(&peak.at_ns)) {
            let at_ns = peak.at_ns;
            let left = self.time_left(peak.at_ns);
            let mut own = Novelty::default();
            let part = BranchSummary {
                at_ns,
                observed: peak.state.clone(),
                faults: summary.faults,
                ..BranchSummary::default()
            };
            self.corpus.offer(&part, &mut own, left, || {
                self.tree.add(branch.from, branch.tape.clone(), at_ns)
            });
            novelty.cell |= own.cell;
            novelty.goal_progress |= own.goal_progress;
        }
    }

    /// Adds the end of a branch to the tree if the corpus accepts it or a long run continues from
    /// it.
    fn add_to_corpus(
        &mut self,
        branch: &PlannedBranch,
        summary: &BranchSummary,
        novelty: &mut Novelty,
    ) -> Option<TreeNodeId> {
        let left = self.time_left(summary.at_ns);
        let mut add = || {
            self.tree
                .add(branch.from, branch.tape.clone(), summary.at_ns)
        };
        let node_id = self.corpus.offer(summary, novelty, left, &mut add);
        let at = node_id.or_else(|| branch.long_run.map(|_| add()))?;
        if let Some(long_run) = branch.long_run {
            let strategy = branch.strategy;
            self.long_runs.insert(long_run, LongRun { at, strategy });
        }
        if self.tree.get(at).depth < self.settings.depth {
            self.recent.add_crash_candidate(at, summary.crashes);
        }
        if novelty.count() > 0 {
            self.recent
                .add_interesting(branch, &summary.drawn, &self.settings.strategies);
        }
        Some(at)
    }

    /// Adds a branch to the statistics.
    fn record_stats(&mut self, branch: &PlannedBranch, summary: &BranchSummary, novelty: Novelty) {
        let round = &mut self.round;
        let failed = !summary.failures.is_empty();
        self.branches += 1;
        round.instructions = round.instructions.saturating_add(summary.instructions);
        round.virtual_ns = round.virtual_ns.saturating_add(
            summary
                .at_ns
                .saturating_sub(self.tree.get(branch.from).at_ns),
        );
        round.add_novelty(novelty);
        round.failed += u64::from(failed);
        self.tally.merge(&summary.tally);
        self.assertions.merge(&summary.assertions);
        if branch.technique.is_none() {
            let stats = self.strategies.0.entry(branch.strategy).or_default();
            stats.add(summary.instructions, novelty.count(), failed);
        }
    }

    /// Brings a search from the checkpoint of a release up to date.
    pub(super) fn migrate(&mut self) {
        self.failures.adopt_unsigned(&self.found);
        self.scheduler.merge_accounts();
        self.portfolio.sites.drop_transitions();
    }

    pub(super) fn signature_count(&self) -> usize {
        self.failures.count()
    }

    /// The tree nodes from which a future branch may start. Snapshots of other nodes can be
    /// dropped.
    #[must_use]
    pub fn in_use(&self) -> BTreeSet<TreeNodeId> {
        let candidates = self.corpus.node_ids().chain(self.recent.node_ids());
        let long_runs = self.long_runs.values().map(|long_run| long_run.at);
        let planned = self.planned.iter().map(|branch| branch.from);
        candidates
            .chain(self.portfolio.sites.node_ids())
            .chain(self.portfolio.trials.prefixes.node_ids())
            .chain(long_runs)
            .chain(planned)
            .chain([ROOT])
            .collect()
    }

    /// The branches that stand for violations, and for what could not be checked.
    fn witnesses(&self) -> impl Iterator<Item = &Witness> {
        let failed = self
            .found
            .values()
            .flat_map(|found| found.others.iter().chain([&found.first]));
        let unchecked = self.inconclusive.first.iter().map(|(witness, _)| witness);
        failed
            .chain(self.failures.witnesses())
            .chain(unchecked)
            .chain(self.outside_routes.values())
    }
}

#[cfg(test)]
mod tests;
