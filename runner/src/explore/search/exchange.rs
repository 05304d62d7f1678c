//! What passes between searches: discoveries from one island to another, and an epoch's report from an
//! island to the combined search.

use std::collections::BTreeMap;
use std::io;
use std::mem::take;
use std::ops::RangeInclusive;

use chaosrun_checkers::property::ReachabilityTally;
use chaosrun_simulator::executor::wire::unpack;
use chaosrun_simulator::executor::{AssertionCounts, BranchSummary, RootState};
use chaosrun_simulator::validation::require_plausible;
use serde::{Deserialize, Serialize};

use super::corpus::{CorpusMark, Novelty, SharedEntry};
use super::failures::FailureLog;
use super::sites::{SiteMark, SiteNews};
use super::trials::TrialList;
use super::validate::validate_counts;
use super::{InconclusiveBranches, PropertyViolations, RoundStats, Search, Witness};
use crate::explore::islands::{EpochId, IslandProgress, mix};
use crate::explore::strategy::{StrategySummary, StrategyTable};
use crate::explore::tree::{ROOT, Subtree, TreeNodeId};

/// The most corpus entries that an epoch publishes.
const MAX_PUBLISHED: usize = 16;
/// The most entries that an epoch adopts from one island. Each costs a replay of its path when it is first
/// forked, and islands that adopt everything become alike.
const MAX_ADOPTED: usize = 2;

/// Corpus entries with the paths that lead to them.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Discoveries {
    paths: Subtree,
    entries: Vec<SharedEntry>,
}

/// The state at the start of an epoch, of the parts that an island cannot reset.
pub(crate) struct EpochBaseline {
    /// The first tree node that was added or imported in the epoch.
    first_node: TreeNodeId,
    branches: u64,
    strategies: StrategyTable,
    corpus: CorpusMark,
    sites: SiteMark,
    trials: TrialList,
}

/// What an island did in one epoch.
#[derive(Debug, Serialize, Deserialize)]
pub struct EpochReport {
    branches: u64,
    rounds: Vec<RoundStats>,
    #[serde(rename = "arms")]
    strategies: StrategyTable,
    techniques: BTreeMap<String, StrategySummary>,
    found: BTreeMap<String, PropertyViolations>,
    #[serde(default)]
    failures: FailureLog,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    outside_routes: BTreeMap<u64, Witness>,
    #[serde(rename = "gaps")]
    inconclusive: InconclusiveBranches,
    tally: ReachabilityTally,
    assertions: AssertionCounts,
    /// The new edges and assertion outcomes.
    coverage: BranchSummary,
    /// The new and revisited corpus entries. Its paths also cover the witnesses.
    corpus: Discoveries,
    sites: Vec<SiteNews>,
    #[serde(default, skip_serializing_if = "TrialList::is_empty")]
    trials: TrialList,
}

impl Discoveries {
    pub(crate) fn clear_state_hashes(&mut self) {
        self.paths.clear_state_hashes();
    }

    /// Checks deserialized discoveries for a search that covers `times`.
    pub(crate) fn validate(&self, times: RangeInclusive<u64>) -> io::Result<()> {
        self.paths.validate(times)?;
        require_plausible("visits", self.entries.iter().map(SharedEntry::visits))
    }
}

impl EpochReport {
    /// Decodes a report, and checks that `search` can admit it.
    pub fn decode(bytes: &[u8], search: &Search) -> io::Result<Self> {
        let report: Self = unpack(bytes)?;
        report.validate(search.time_span())?;
        Ok(report)
    }

    /// Checks a deserialized report for a search that covers `times`.
    pub fn validate(&self, times: RangeInclusive<u64>) -> io::Result<()> {
        require_plausible("branches", [self.branches])?;
        let strategies = self.strategies.0.values().chain(self.techniques.values());
        validate_counts(
            self.rounds.iter(),
            strategies,
            &self.found,
            &self.inconclusive,
        )?;
        self.failures.validate()?;
        self.sites
            .iter()
            .try_for_each(|site| site.0.validate(*times.end()))?;
        self.corpus.validate(times)
    }
}

impl Search {
    /// Creates an island of this combined search.
    pub fn new_island(&self, island: u64, progress: IslandProgress, root: &RootState) -> Self {
        let mut settings = self.settings.clone();
        settings.seed = mix(settings.seed, island);
        let portfolio = self.portfolio.for_island(island, progress.spec.count);
        let tape = self.tree.get(ROOT).tape.clone();
        let mut search = Self::new(
            settings,
            portfolio,
            None,
            tape,
            root.ready_ns,
            &root.observed,
        );
        search.tree.set_state_hash(ROOT, root.state_hash);
        search
    }

    /// Adopts the imports that this island's corpus lacks, and starts an epoch.
    pub(crate) fn begin_epoch(
        &mut self,
        imports: impl Iterator<Item = Discoveries>,
    ) -> EpochBaseline {
        let first_node = self.tree.count();
        for Discoveries { paths, entries } in imports {
            let adopted = entries
                .iter()
                .filter(|entry| self.adopt(&paths, entry).is_some());
            adopted.take(MAX_ADOPTED).for_each(drop);
        }
        EpochBaseline {
            first_node,
            branches: self.branches,
            strategies: self.strategies.clone(),
            corpus: self.corpus.mark(),
            sites: self.portfolio.sites.mark(),
            trials: self.portfolio.trials.list.clone(),
        }
    }

    fn adopt(&mut self, paths: &Subtree, entry: &SharedEntry) -> Option<Novelty> {
        let left = self.time_left(entry.at_ns());
        self.corpus
            .adopt(entry, left, || self.tree.graft(paths, entry.node()))
    }

    /// Moves the epoch's statistics and failures into its report. Also returns the discoveries to publish.
    pub(crate) fn end_epoch(&mut self, baseline: &EpochBaseline) -> (EpochReport, Discoveries) {
        let (coverage, entries) = self.corpus.changes(&baseline.corpus, baseline.first_node);
        let new = entries
            .iter()
            .filter(|entry| entry.node() >= baseline.first_node);
        let new: Vec<SharedEntry> = new
            .take(MAX_PUBLISHED)
            .map(SharedEntry::unvisited)
            .collect();
        let published = Discoveries {
            paths: self.tree.subtree(new.iter().map(SharedEntry::node)),
            entries: new,
        };

        let nodes = entries
            .iter()
            .map(SharedEntry::node)
            .chain(self.witnesses().map(|witness| witness.from));
        let paths = self.tree.subtree(nodes);
        self.rounds.push(take(&mut self.round));
        let report = EpochReport {
            branches: self.branches - baseline.branches,
            rounds: take(&mut self.rounds),
            strategies: self.strategies.since(&baseline.strategies),
            techniques: take(&mut self.portfolio.stats),
            found: take(&mut self.found),
            failures: take(&mut self.failures),
            outside_routes: take(&mut self.outside_routes),
            inconclusive: take(&mut self.inconclusive),
            tally: take(&mut self.tally),
            assertions: take(&mut self.assertions),
            coverage,
            corpus: Discoveries { paths, entries },
            sites: self.portfolio.sites.changes(&baseline.sites),
            trials: self.portfolio.trials.list.since(&baseline.trials),
        };
        (report, published)
    }

    /// Adds a job's report to this combined search. A job out of order does not advance the search.
    pub fn admit_epoch(&mut self, job: EpochId, report: EpochReport) {
        let EpochReport {
            branches,
            rounds,
            strategies,
            techniques,
            found,
            mut failures,
            outside_routes,
            inconclusive,
            tally,
            assertions,
            coverage,
            corpus,
            sites,
            trials,
        } = report;
        self.branches += branches;
        for round in rounds {
            self.round.failed += round.failed;
            self.round.instructions = self.round.instructions.saturating_add(round.instructions);
            self.round.virtual_ns = self.round.virtual_ns.saturating_add(round.virtual_ns);
        }
        for (strategy, stats) in strategies.0 {
            self.strategies.0.entry(strategy).or_default().merge(stats);
        }
        for (technique, stats) in techniques {
            self.portfolio
                .stats
                .entry(technique)
                .or_default()
                .merge(stats);
        }
        self.portfolio.trials.list.merge(trials);
        self.tally.merge(&tally);
        self.assertions.merge(&assertions);
        let novelty = self.corpus.record_coverage(&coverage);
        self.round.add_novelty(novelty);
        for entry in &corpus.entries {
            let novelty = self.adopt(&corpus.paths, entry).unwrap_or_default();
            self.round.add_novelty(novelty);
        }
        self.round.novel_branches += self.portfolio.sites.merge(sites);
        self.round.cells = self.corpus.cells() as u64;
        let mut relocate = |witness: Witness| Witness {
            from: self.tree.graft(&corpus.paths, witness.from),
            round: job.epoch + 1,
            ..witness
        };
        self.inconclusive.merge(inconclusive, &mut relocate);
        for (route, witness) in outside_routes {
            self.outside_routes
                .entry(route)
                .or_insert_with(|| relocate(witness));
        }
        failures.adopt_unsigned(&found);
        self.failures.merge(failures, &mut relocate);
        for (property, violations) in found {
            let known = self.found.entry(property);
            let known = known
                .or_insert_with(|| PropertyViolations::new(relocate(violations.first.clone())));
            known.branches += violations.branches;
            for witness in std::iter::once(violations.first).chain(violations.others) {
                if known.wants(&witness) {
                    known.others.push(relocate(witness));
                }
            }
        }
        if self
            .islands
            .as_mut()
            .is_some_and(|progress| progress.next == job && progress.advance())
        {
            self.rounds.push(take(&mut self.round));
        }
    }
}
