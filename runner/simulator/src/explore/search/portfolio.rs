//! The division of a search among its techniques.
//!
//! The scenario's own seeds run first, each to its end. After that, the next branch belongs to the technique
//! that has used the least virtual time for its weight.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;

use chaosrun_vmm::tape::{Stream, StreamTopic};
use serde::{Deserialize, Serialize};

use super::failures::FailureNews;
use super::settings::{QUIET_ODDS, round_up};
use super::short_timelines::ShortTimelines;
use super::sites::SiteTable;
use super::{PlannedBranch, Search};
use crate::explore::strategy::{Strategy, StrategyStats};
use crate::explore::tree::ROOT;
use crate::outcome::summary::CallSiteSummary;
use crate::plan::Plan;
use crate::plan::fault::FaultTrigger;
use crate::plan::model::{ExploreMode, ExploreSpec, SearchTechnique};
use crate::plan::workload::SYSTEM_NODES;
use crate::run::TapePolicy;
use crate::validation::require;

/// The limit on the scenario's own seeds, so that a long range leaves rounds for the search.
const MAX_OWN_SEEDS: usize = 32;
/// How long a probe runs if its failure can show before the end of the run, besides the time of a boot.
const PROBE_NS: u64 = 1_000_000_000;
/// One in this many such probes runs to the end anyway, for the properties that are checked there.
const FULL_PROBE_ODDS: u64 = 16;
/// The limit on the factor by which probing yields to other techniques once all sites have been tried.
const MAX_REPEAT_PENALTY: u64 = 4;
/// The techniques that inject a fault at a call of an earlier branch.
const PROBING: [SearchTechnique; 3] = [
    SearchTechnique::CallSites,
    SearchTechnique::CrashStates,
    SearchTechnique::Transitions,
];

/// A technique's share of the search. Plain seeds have no technique.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct TechniqueShare {
    technique: Option<SearchTechnique>,
    weight: u64,
    spent_ns: u64,
}

/// The techniques of a search and their state. The default has only the corpus.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[doc(hidden)]
pub struct Portfolio {
    own_seeds: VecDeque<u64>,
    shares: Vec<TechniqueShare>,
    /// Whether lost data shows only in the final reads of a workload.
    needs_final_reads: bool,
    /// The number of planned branches that were not the corpus's.
    pub(super) planned: u64,
    /// The length of a short branch if guests are so busy that `checkpoint-every` costs too much.
    pub(super) busy_stretch_ns: Option<u64>,
    pub(super) sites: SiteTable,
    pub(super) stats: BTreeMap<String, StrategyStats>,
    /// Whether the search spends less on what only repeats a failure, and continues past it. Searches under
    /// older models keep their course.
    #[serde(default)]
    pub(super) avoids_repeats: bool,
    /// Whether new branches continue past failures that are not fatal.
    #[serde(default)]
    pub(super) survives_failures: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    short: Option<ShortTimelines>,
}

impl Portfolio {
    /// The techniques that `explore` selects and that can have an effect on `plan`. If the search
    /// `expects_failures`, even its first branches continue past them.
    #[doc(hidden)]
    pub fn new(plan: &Plan, explore: &ExploreSpec, seeds: &[u64], expects_failures: bool) -> Self {
        let unguided = Self {
            avoids_repeats: plan.model >= 3,
            survives_failures: expects_failures,
            ..Self::default()
        };
        if explore.mode == ExploreMode::Random {
            return unguided;
        }
        let (faults, needs_final_reads) = (&plan.faults, plan.node_sets.contains_key(SYSTEM_NODES));
        let adds_faults =
            plan.model > 1 && matches!(explore.mode, ExploreMode::Hybrid | ExploreMode::Faults);
        let has_faults = !faults.random.is_empty() || !faults.schedule.is_empty();
        let mut triggers = faults.schedule.iter().map(|scheduled| &scheduled.trigger);
        let repeats = !faults.random.is_empty()
            || triggers.any(|it| matches!(it, FaultTrigger::Every { .. }));
        let weight = |technique| match technique {
            _ if !explore.techniques.is_empty() && !explore.techniques.contains(&technique) => 0,
            // Few of its branches reach the final reads.
            SearchTechnique::Corpus if needs_final_reads => 1,
            SearchTechnique::Corpus if has_faults => 4,
            SearchTechnique::Corpus => 8,
            _ if !adds_faults => 0,
            SearchTechnique::Environment if needs_final_reads => 4,
            SearchTechnique::Environment => 2 * u64::from(has_faults),
            SearchTechnique::Sequences if plan.nodes.len() > 2 => 10 * u64::from(repeats),
            SearchTechnique::Sequences => 3 * u64::from(repeats),
            SearchTechnique::CallSites => 3,
            SearchTechnique::Transitions => 2,
            // On a single server, storage is most of what can go wrong.
            SearchTechnique::CrashStates if plan.nodes.len() == 1 => 12,
            SearchTechnique::CrashStates if plan.nodes.len() == 2 => 6,
            SearchTechnique::CrashStates => 3,
        };
        let plain = match weight(SearchTechnique::Corpus) {
            0 => 1,
            // Each seed draws another mix of operations, and some bugs need nothing else.
            _ if needs_final_reads => 5,
            // The corpus has fresh runs of its own.
            _ => 0,
        };
        let weights = SearchTechnique::ALL.map(|technique| (Some(technique), weight(technique)));
        let shares = weights
            .into_iter()
            .chain([(None, plain)])
            .filter(|(_, weight)| *weight > 0);
        Self {
            own_seeds: seeds.iter().copied().take(MAX_OWN_SEEDS).collect(),
            shares: shares
                .map(|(technique, weight)| TechniqueShare {
                    technique,
                    weight,
                    spent_ns: 0,
                })
                .collect(),
            needs_final_reads,
            short: ShortTimelines::for_plan(plan),
            ..unguided
        }
    }

    /// The portfolio of one of `count` islands, given that of the combined search.
    pub(super) fn for_island(&self, island: u64, count: u64) -> Self {
        let own_seeds = self
            .own_seeds
            .iter()
            .skip(island as usize)
            .step_by(count as usize);
        Self {
            own_seeds: own_seeds.copied().collect(),
            shares: self.shares.clone(),
            needs_final_reads: self.needs_final_reads,
            sites: SiteTable::for_island(island, count),
            avoids_repeats: self.avoids_repeats,
            survives_failures: self.survives_failures,
            short: self.short,
            ..Self::default()
        }
    }

    pub(super) fn uses(&self, technique: SearchTechnique) -> bool {
        self.shares
            .iter()
            .any(|share| share.technique == Some(technique))
    }

    /// Adapts to the failures of a branch that covered `times`.
    pub(super) fn react_to(
        &mut self,
        news: FailureNews,
        branch: &PlannedBranch,
        times: Range<u64>,
    ) {
        if !self.avoids_repeats || news == FailureNews::Nothing {
            return;
        }
        self.survives_failures = true;
        if news == FailureNews::New {
            return;
        }
        if let Some(site) = branch.site {
            return self.sites.count_repeat(site);
        }
        let is_own = |share: &&mut TechniqueShare| {
            Some(share.technique.map_or("seeds", SearchTechnique::name))
                == branch.technique.as_deref()
        };
        // The branch counts twice.
        if let Some(share) = self.shares.iter_mut().find(is_own) {
            share.spent_ns = share
                .spent_ns
                .saturating_add(times.end.saturating_sub(times.start));
        }
    }

    /// The index of the share that is next.
    fn next_share(&self) -> Option<usize> {
        let ready = self
            .shares
            .iter()
            .enumerate()
            .filter(|(_, share)| match share.technique {
                Some(technique) if PROBING.contains(&technique) => self.sites.has_sites(technique),
                _ => true,
            });
        ready
            .min_by_key(|(_, share)| share.spent_ns / share.weight)
            .map(|(index, _)| index)
    }

    /// Checks the deserialized portfolio of runs that end at `end_ns`.
    pub(super) fn validate(&self, end_ns: u64) -> io::Result<()> {
        require(
            self.shares.iter().all(|share| share.weight > 0),
            "a technique has a weight of zero",
        )?;
        self.sites.validate(end_ns)
    }
}

impl Search {
    /// Whether branches must report their call sites.
    pub(crate) fn observes_calls(&self) -> bool {
        PROBING
            .iter()
            .any(|technique| self.portfolio.uses(*technique))
    }

    /// Whether a technique has completed a branch.
    #[doc(hidden)]
    pub fn has_run(&self, technique: SearchTechnique) -> bool {
        match technique {
            SearchTechnique::Corpus => self.arms.0.values().any(|stats| stats.branches > 0),
            _ => self.portfolio.stats.contains_key(technique.name()),
        }
    }

    #[doc(hidden)]
    pub fn call_sites(&self) -> Vec<CallSiteSummary> {
        self.portfolio.sites.summary()
    }

    /// The numbers of transitions that were tried and seen.
    #[doc(hidden)]
    pub fn transitions(&self) -> (usize, usize) {
        self.portfolio.sites.transitions()
    }

    /// The statistics of the corpus's strategies and of the other techniques, by name.
    #[doc(hidden)]
    pub fn strategy_stats(&self) -> impl Iterator<Item = (&str, &StrategyStats)> {
        let strategies = self
            .arms
            .0
            .iter()
            .map(|(strategy, stats)| (strategy.name(), stats));
        strategies.chain(
            self.portfolio
                .stats
                .iter()
                .map(|(name, stats)| (name.as_str(), stats)),
        )
    }

    pub(super) fn choose_branch(&mut self, draws: &mut Stream) -> PlannedBranch {
        if let Some(seed) = self.portfolio.own_seeds.pop_front() {
            let mut branch = self.whole_run(None);
            if seed != branch.tape.seed() {
                StreamTopic::ALL
                    .into_iter()
                    .for_each(|topic| branch.tape.reseed_topic(topic, seed));
            }
            return branch;
        }
        let Some(index) = self.portfolio.next_share() else {
            return self.corpus_branch(draws);
        };
        let (mut replay_ns, mut penalty) = (0, 1);
        let mut branch = match self.portfolio.shares[index].technique {
            Some(SearchTechnique::Corpus) => self.corpus_branch(draws),
            Some(technique) if PROBING.contains(&technique) => {
                let grid_ns = self.settings.grid_ns;
                let probe =
                    self.portfolio
                        .sites
                        .next_probe(technique, &mut self.tree, grid_ns, draws);
                let probe = probe.expect("the share is ready");
                (replay_ns, penalty) = (probe.replay_ns, MAX_REPEAT_PENALTY.min(probe.passes + 1));
                let mut branch = self.whole_run(Some(technique));
                if !self.portfolio.needs_final_reads && draws.below(FULL_PROBE_ODDS) != 0 {
                    let until_ns = self
                        .tree
                        .get(probe.from)
                        .at_ns
                        .saturating_add(PROBE_NS)
                        .saturating_add(self.tree.get(ROOT).at_ns);
                    branch.until_ns = branch.until_ns.min(round_up(until_ns, grid_ns));
                }
                PlannedBranch {
                    from: probe.from,
                    tape: probe.tape,
                    probes: probe.depth,
                    site: Some(probe.site),
                    ..branch
                }
            }
            technique => self.new_seed(technique, draws),
        };
        let start_ns = self.tree.get(branch.from).at_ns;
        let short = self.portfolio.short.filter(|_| branch.technique.is_some());
        let length_ns = short
            .and_then(|short| {
                short.shorten(
                    &mut branch,
                    self.settings.quiet_ns.saturating_sub(start_ns),
                    draws,
                )
            })
            .unwrap_or(branch.until_ns.saturating_sub(start_ns));
        let spent_ns = &mut self.portfolio.shares[index].spent_ns;
        *spent_ns =
            spent_ns.saturating_add(length_ns.saturating_add(replay_ns).saturating_mul(penalty));
        branch
    }

    fn new_seed(
        &mut self,
        technique: Option<SearchTechnique>,
        draws: &mut Stream,
    ) -> PlannedBranch {
        let mut branch = self.whole_run(technique);
        branch.tape = Strategy::Fresh.mutate(&branch.tape, draws);
        let mut hints = branch.tape.hints();
        hints.sequences = technique == Some(SearchTechnique::Sequences);
        hints.vary = technique == Some(SearchTechnique::Environment)
            || hints.sequences
                && self.portfolio.uses(SearchTechnique::Environment)
                && draws.below(2) == 0;
        branch.tape.set_hints(hints);
        // A healthy cluster executes the most instructions and shows the least.
        if technique.is_some() && !self.portfolio.needs_final_reads && draws.below(QUIET_ODDS) != 0
        {
            let until_ns = round_up(
                self.settings.quiet_ns.saturating_add(PROBE_NS),
                self.settings.grid_ns,
            );
            branch.until_ns = branch.until_ns.min(until_ns);
        }
        branch
    }

    fn whole_run(&mut self, technique: Option<SearchTechnique>) -> PlannedBranch {
        self.portfolio.planned += 1;
        PlannedBranch {
            from: ROOT,
            tape: self.tree.get(ROOT).tape.clone(),
            until_ns: self.settings.end_ns,
            arm: Strategy::Everything,
            long_run: None,
            technique: Some(technique.map_or("seeds", SearchTechnique::name).to_owned()),
            probes: 0,
            site: None,
            survives_failures: false,
        }
    }
}
