//! The presets of a search: which stages a mode and a list of techniques stand for, and with what weights.

use std::collections::{BTreeMap, VecDeque};
use std::io;

use chaosrun_language::plan::Plan;
use chaosrun_language::plan::fault::{FaultGenerator, FaultTrigger};
use chaosrun_language::plan::model::{
    CoverageSource, ExploreMode, ExploreSpec, SearchTechnique, SiteFilter, StartCrash,
};
use chaosrun_language::plan::workload::SYSTEM_NODES;
use chaosrun_language::scenario::vocab;
use chaosrun_outcome::outcome::summary::CallSiteSummary;
use chaosrun_policies::released::{allows_dense_faults, least_downtime_ns, restarts_at_once};
use chaosrun_policies::trials::stack::has_stack_trials;
use chaosrun_protocol::{HIGHEST, LOWEST};
use chaosrun_simulator::run::SiteVisit;
use chaosrun_simulator::run::observed::ObservedState;
use chaosrun_simulator::validation::require;
use chaosrun_vmm::tape::Stream;
use serde::{Deserialize, Serialize};

use super::deadlines::needs_faults_to_end;
use super::edges::EdgeTable;
use super::failures::FailureNews;
use super::short_timelines::ShortTimelines;
use super::sites::SiteTable;
use super::stages::{ForkStage, MAX_EXTENSION_NS, StageId, StartStage};
use super::trials::TrialTable;
use super::{PlannedBranch, Search};
use crate::explore::strategy::{Strategy, StrategySummary};

/// The limit on the scenario's own seeds, so that a long range leaves rounds for the search.
const MAX_OWN_SEEDS: usize = 32;
/// The dense timelines with which a search begins.
const FIRST_DENSE_BRANCHES: u64 = 4;
/// A technique's weight is multiplied by this, so that its stages can divide it.
const WEIGHT_SCALE: u64 = 1_000;
/// Fresh runs, the control group, get one part in this many of the corpus's weight.
const FRESH_DIVISOR: u64 = 5;

/// A technique's share of the search. Plain seeds have no technique.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct TechniqueShare {
    technique: Option<SearchTechnique>,
    weight: u64,
}

/// The techniques of a search and their state. The default has only the corpus.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Portfolio {
    /// The scenario's seeds that have not run yet. They come first, and run to their end.
    pub(super) own_seeds: VecDeque<u64>,
    shares: Vec<TechniqueShare>,
    /// Whether lost data shows only in the final reads of a workload.
    pub(super) needs_final_reads: bool,
    /// Whether the load can come in bursts.
    #[serde(default)]
    pub(super) has_workloads: bool,
    /// See [`Plan::is_tested_stack`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_stack: bool,
    /// The length of a short branch if guests are so busy that `checkpoint-every` costs too much.
    pub(super) busy_stretch_ns: Option<u64>,
    pub(super) sites: SiteTable,
    pub(super) stats: BTreeMap<String, StrategySummary>,
    /// Whether the search continues past failures, and avoids the sites that repeat one.
    #[serde(default)]
    pub(super) avoids_repeats: bool,
    /// Whether new branches continue past failures that are not fatal.
    #[serde(default)]
    pub(super) survives_failures: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) short: Option<ShortTimelines>,
    /// The sites that may be probed; all if empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    filters: Vec<SiteFilter>,
    #[serde(default)]
    pub(super) edges: EdgeTable,
    #[serde(default, skip_serializing_if = "TrialTable::is_empty")]
    pub(super) trials: TrialTable,
    /// The next crash to try in the first start of each kind of server.
    #[serde(default, skip_serializing_if = "VecDeque::is_empty")]
    pub(super) start_crashes: VecDeque<StartCrash>,
    /// Whether a part of the environments gives servers a second vCPU.
    #[serde(default)]
    adds_vcpus: bool,
    /// The most threads that one of them has had at once, or zero if that is unknown.
    #[serde(default)]
    pub(super) most_threads: u64,
    /// The least time that a probe's crash may keep a node down.
    #[serde(default)]
    pub(super) downtime_ns: u64,
    /// Whether probes restart their node at once, because no other node could notice an outage.
    #[serde(default)]
    pub(super) is_single_node: bool,
    /// Whether the corpus joins the search once a program publishes a goal.
    #[serde(default)]
    awaits_goal: bool,
    /// Whether the search tries each fault at each site, and nothing else.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_exhaustive: bool,
}

/// Whether the corpus runs by default beside a workload. Few of its branches reach the final reads, so it
/// needs something that no other technique has: states that the user has named, or threads to schedule.
fn guides_workload(plan: &Plan, explore: &ExploreSpec) -> bool {
    explore.mode != ExploreMode::Hybrid
        || !explore.goals.is_empty()
        || !explore.logs.is_empty()
        || plan.nodes.iter().any(|node| node.vcpus > 1)
}

fn needs_final_reads(plan: &Plan) -> bool {
    plan.node_sets.contains_key(SYSTEM_NODES) || plan.has_checks()
}

fn has_faults(plan: &Plan) -> bool {
    !plan.faults.random.is_empty() || !plan.faults.schedule.is_empty()
}

/// Whether the search may inject faults of its own.
fn adds_faults(plan: &Plan, explore: &ExploreSpec) -> bool {
    plan.allows(&vocab::FORK_PROBE)
        && matches!(explore.mode, ExploreMode::Hybrid | ExploreMode::Faults)
}

/// Whether the machine model allows the keys that a technique needs. Otherwise the technique's findings
/// could not be written as scenarios. The model has no other say in what a search chooses.
fn can_run(technique: SearchTechnique, plan: &Plan) -> bool {
    match technique {
        SearchTechnique::Edges => plan.allows(&vocab::AFTER_EDGE),
        SearchTechnique::FirstStart => plan.allows(&vocab::SCENARIO_START),
        SearchTechnique::Calm => plan.allows(&vocab::FORK_CALM),
        SearchTechnique::Dense => plan.allows(&vocab::FORK_DENSE) && allows_dense_faults(plan),
        SearchTechnique::Trials => {
            plan.allows(&vocab::FORK_TRIAL)
                && (plan.workloads().next().is_some() || has_stack_trials(plan))
                && ShortTimelines::for_plan(plan).is_some()
                && !TrialTable::new(plan).is_empty()
        }
        _ => true,
    }
}

/// Whether dense timelines run by default. They choose their own sites, and a lone node's probes are short
/// anyway.
fn is_dense_default(plan: &Plan, explore: &ExploreSpec) -> bool {
    adds_faults(plan, explore)
        && can_run(SearchTechnique::Dense, plan)
        && explore.techniques.is_empty()
        && explore.sites.is_empty()
        && (plan.nodes.len() > 2 || plan.nodes.len() == 2 && plan.workloads().next().is_some())
}

/// Whether they also replace the techniques that aim faults. Without a history or a stack's tests, a probe is
/// cheap, and nothing shows when the system has recovered.
fn is_dense_main_stage(plan: &Plan, explore: &ExploreSpec) -> bool {
    let has_history = plan
        .properties
        .iter()
        .any(|it| it.check.history().is_some());
    is_dense_default(plan, explore)
        && plan.nodes.len() > 2
        && (has_history || plan.is_tested_stack())
}

/// Whether trials replace dense timelines as the main stage. They need faults that are allowed at any time.
fn is_trials_main_stage(plan: &Plan, explore: &ExploreSpec) -> bool {
    let faults = &plan.faults;
    let lasts = |it: &FaultGenerator| it.start_ns == 0 && it.until_ns >= faults.quiet_from_ns;
    is_dense_main_stage(plan, explore)
        && can_run(SearchTechnique::Trials, plan)
        && faults.schedule.is_empty()
        && faults.random.iter().all(lasts)
}

/// A technique's weight, which is zero if it is not used.
fn weight_of(
    technique: SearchTechnique,
    plan: &Plan,
    explore: &ExploreSpec,
    has_start_crashes: bool,
) -> u64 {
    let mut triggers = plan
        .faults
        .schedule
        .iter()
        .map(|scheduled| &scheduled.trigger);
    let repeats = !plan.faults.random.is_empty()
        || triggers.any(|it| matches!(it, FaultTrigger::Every { .. }));
    let counts_edges = matches!(
        explore.coverage,
        CoverageSource::Cpu | CoverageSource::Kernel
    );
    let is_selected = (explore.techniques.iter()).any(|it| it.selected() == technique);
    let is_stack = plan.is_tested_stack() && is_dense_main_stage(plan, explore);
    match technique {
        _ if !is_selected && !explore.techniques.is_empty() => 0,
        // Test commands may have assertions that guide it.
        SearchTechnique::Corpus if is_stack && !plan.has_checks() => 12,
        SearchTechnique::Corpus if needs_final_reads(plan) => {
            u64::from(is_selected || guides_workload(plan, explore))
        }
        SearchTechnique::Corpus if has_faults(plan) => 4,
        SearchTechnique::Corpus => 8,
        _ if !adds_faults(plan, explore) || !can_run(technique, plan) => 0,
        SearchTechnique::Trials if is_trials_main_stage(plan, explore) => 1_536,
        SearchTechnique::Trials => 24 * u64::from(is_selected),
        // A stack gets only a dozen timelines.
        SearchTechnique::Dense | SearchTechnique::Environment
            if is_stack && is_trials_main_stage(plan, explore) =>
        {
            0
        }
        SearchTechnique::Dense if is_dense_main_stage(plan, explore) => 96,
        SearchTechnique::Lag | SearchTechnique::Transitions => 0,
        SearchTechnique::Dense => 24 * u64::from(is_selected || is_dense_default(plan, explore)),
        SearchTechnique::Sequences | SearchTechnique::CallSites | SearchTechnique::CrashStates
            if is_dense_main_stage(plan, explore) =>
        {
            0
        }
        SearchTechnique::Environment if !is_selected && needs_faults_to_end(plan) => 0,
        SearchTechnique::Environment if needs_final_reads(plan) => 4,
        SearchTechnique::Environment => 2 * u64::from(has_faults(plan)),
        SearchTechnique::Sequences if plan.nodes.len() > 2 => 10 * u64::from(repeats),
        SearchTechnique::Sequences if plan.nodes.len() == 1 => 8 * u64::from(repeats),
        SearchTechnique::Sequences => 3 * u64::from(repeats),
        SearchTechnique::CallSites if plan.nodes.len() <= 2 => 6,
        SearchTechnique::CallSites => 3,
        SearchTechnique::Calm
            if is_dense_main_stage(plan, explore) && !plan.faults.actions.is_empty() =>
        {
            24
        }
        SearchTechnique::Calm => 12 * u64::from(is_selected || !plan.faults.actions.is_empty()),
        SearchTechnique::Edges => 2 * u64::from(counts_edges),
        SearchTechnique::FirstStart => 2 * u64::from(has_start_crashes),
        // On a single server, storage is most of what can go wrong.
        SearchTechnique::CrashStates if plan.nodes.len() == 1 => 36,
        SearchTechnique::CrashStates if plan.nodes.len() == 2 => 12,
        SearchTechnique::CrashStates => 3,
    }
}

impl Portfolio {
    /// The techniques that `explore` selects and that can have an effect on `plan`. If the search
    /// `expects_failures`, even its first branches continue past them.
    pub fn new(plan: &Plan, explore: &ExploreSpec, seeds: &[u64], expects_failures: bool) -> Self {
        let unguided = Self {
            avoids_repeats: true,
            survives_failures: expects_failures,
            ..Self::default()
        };
        if !plan.faults.exhaustive.is_empty() {
            return Self::exhaustive(plan, explore, seeds);
        }
        if explore.mode == ExploreMode::Random {
            return unguided;
        }
        let needs_final_reads = needs_final_reads(plan);
        let is_selected = |technique| explore.techniques.contains(&technique);
        let allows_corpus = explore.techniques.is_empty() || is_selected(SearchTechnique::Corpus);
        let start_crashes =
            StartStage::first_crashes(plan, is_selected(SearchTechnique::FirstStart));
        let weight = |technique| weight_of(technique, plan, explore, !start_crashes.is_empty());
        let plain = match allows_corpus {
            false => 1,
            // Each seed draws another mix of operations, and some bugs need nothing else.
            _ if needs_final_reads => 5,
            // Only they leave the rates and times of faults as the user wrote them.
            _ if adds_faults(plan, explore)
                && has_faults(plan)
                && explore.techniques.is_empty() =>
            {
                4
            }
            // The corpus has fresh runs of its own.
            _ => 0,
        };
        let awaits_goal = allows_corpus && weight(SearchTechnique::Corpus) == 0;
        let trials = (weight(SearchTechnique::Trials) > 0).then(|| TrialTable::new(plan));
        let trials = trials.unwrap_or_default();
        let weights = SearchTechnique::ALL.map(|technique| (Some(technique), weight(technique)));
        let shares = weights
            .into_iter()
            .chain([(None, plain)])
            .filter(|(_, weight)| *weight > 0);
        Self {
            own_seeds: seeds.iter().copied().take(MAX_OWN_SEEDS).collect(),
            shares: shares
                .map(|(technique, weight)| TechniqueShare { technique, weight })
                .collect(),
            has_workloads: plan.workloads().next().is_some(),
            is_stack: plan.is_tested_stack(),
            needs_final_reads,
            short: ShortTimelines::for_plan(plan),
            filters: explore.sites.clone(),
            start_crashes,
            adds_vcpus: plan.allows(&vocab::SCENARIO_START)
                && !plan.single_vcpu_servers().is_empty(),
            downtime_ns: least_downtime_ns(plan),
            is_single_node: restarts_at_once(plan),
            awaits_goal,
            trials,
            ..unguided
        }
    }

    fn exhaustive(plan: &Plan, explore: &ExploreSpec, seeds: &[u64]) -> Self {
        let techniques = [
            Some(SearchTechnique::CallSites),
            Some(SearchTechnique::CrashStates),
            None,
        ];
        Self {
            own_seeds: seeds.iter().copied().take(MAX_OWN_SEEDS).collect(),
            shares: techniques
                .map(|technique| TechniqueShare {
                    technique,
                    weight: 1,
                })
                .into(),
            needs_final_reads: true,
            short: ShortTimelines::for_plan(plan),
            filters: explore.sites.clone(),
            is_exhaustive: true,
            ..Self::default()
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
            has_workloads: self.has_workloads,
            is_stack: self.is_stack,
            sites: SiteTable::for_island(island, count),
            avoids_repeats: self.avoids_repeats,
            survives_failures: self.survives_failures,
            short: self.short,
            filters: self.filters.clone(),
            start_crashes: if island == 0 {
                self.start_crashes.clone()
            } else {
                VecDeque::new()
            },
            adds_vcpus: self.adds_vcpus,
            downtime_ns: self.downtime_ns,
            is_single_node: self.is_single_node,
            awaits_goal: self.awaits_goal,
            is_exhaustive: self.is_exhaustive,
            trials: self.trials.for_island(island, count),
            ..Self::default()
        }
    }

    /// Whether the branch with this `number` is a dense timeline that precedes the scenario's own seed. Those
    /// are likelier to fail, and the report runs that seed in any case. Without a workload, the probes of the
    /// first round are worth more.
    pub(super) fn starts_dense(&self, number: u64) -> bool {
        number < FIRST_DENSE_BRANCHES
            && self.own_seeds.len() == 1
            && self.uses(SearchTechnique::Dense)
            && !self.uses(SearchTechnique::Trials)
            && (self.has_workloads || !self.uses(SearchTechnique::CallSites))
    }

    /// The most time that a timeline adds to the scenario's faults.
    pub(super) fn max_extension_ns(&self) -> u64 {
        self.trials.stack_extension_ns().unwrap_or(MAX_EXTENSION_NS)
    }

    pub(super) fn uses(&self, technique: SearchTechnique) -> bool {
        self.shares
            .iter()
            .any(|share| share.technique == Some(technique))
    }

    /// The stages and their weights, if the corpus has these `strategies`.
    pub(super) fn stages(&self, strategies: &[Strategy]) -> Vec<(StageId, u64)> {
        if self.shares.is_empty() {
            return corpus_stages(strategies, WEIGHT_SCALE);
        }
        let stages = self.shares.iter().flat_map(|share| {
            let weight = share.weight.saturating_mul(WEIGHT_SCALE);
            let single = StageId::of(share.technique).map(|stage| vec![(stage, weight)]);
            let mut stages = single.unwrap_or_else(|| corpus_stages(strategies, weight));
            if self.adds_vcpus && share.technique == Some(SearchTechnique::Environment) {
                stages.push((StageId::Starts(StartStage::TwoVcpus), weight / 2));
            }
            stages
        });
        stages.collect()
    }

    /// The visits whose sites the search may probe.
    pub(super) fn wanted<'v>(&self, visits: &'v [SiteVisit]) -> Vec<&'v SiteVisit> {
        let is_wanted = |visit: &&SiteVisit| {
            let call = &visit.event.call;
            let matches =
                |it: &SiteFilter| it.matches(&call.program, call.file.as_deref(), call.port);
            self.filters.is_empty() || self.filters.iter().any(matches)
        };
        visits.iter().filter(is_wanted).collect()
    }

    /// The edges that the next branch observes, or `None` if the search does not probe edges.
    pub(super) fn edges_to_observe(&self, draws: &mut Stream) -> Option<Vec<u32>> {
        self.uses(SearchTechnique::Edges)
            .then(|| match self.sites.needs_edges() {
                true => self.edges.draw(draws),
                false => Vec::new(),
            })
    }

    /// Stops crashing a node's first start once `branch` has shown that it has no further syncs.
    pub(super) fn end_start_crashes(&mut self, branch: &PlannedBranch) {
        let node = branch
            .own_start
            .and_then(|start| start.crash)
            .map(|crash| crash.node);
        self.start_crashes.retain(|crash| Some(crash.node) != node);
    }

    /// Adapts to the failures of a branch.
    pub(super) fn react_to(&mut self, news: FailureNews, branch: &PlannedBranch) {
        if !self.avoids_repeats || news == FailureNews::Nothing {
            return;
        }
        self.survives_failures = true;
        if let (FailureNews::Repeated, Some(site)) = (news, branch.site) {
            self.sites.count_repeat(site);
        }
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

/// Divides the corpus's weight among fresh runs, and the short and long branches of each strategy.
fn corpus_stages(strategies: &[Strategy], weight: u64) -> Vec<(StageId, u64)> {
    let stage = |strategy, is_long| StageId::Forks(ForkStage { strategy, is_long });
    let fresh = if strategies.is_empty() {
        weight
    } else {
        weight / FRESH_DIVISOR
    };
    let parts = 2 * strategies
        .iter()
        .map(|strategy| strategy.prior())
        .sum::<u64>();
    let mut stages = vec![(stage(Strategy::Fresh, true), fresh)];
    for &strategy in strategies {
        let own = ((weight - fresh) / parts).max(1) * strategy.prior();
        stages.extend([false, true].map(|is_long| (stage(strategy, is_long), own)));
    }
    stages
}

impl Search {
    /// Adds the corpus to a search that had nothing to guide it, if `observed` has a goal.
    pub(super) fn follow_published_goals(&mut self, observed: &ObservedState) {
        let is_goal = |name: &String| name.starts_with(HIGHEST) || name.starts_with(LOWEST);
        if self.portfolio.awaits_goal && observed.values.keys().any(is_goal) {
            self.portfolio.awaits_goal = false;
            self.portfolio.shares.push(TechniqueShare {
                technique: Some(SearchTechnique::Corpus),
                weight: 1,
            });
            self.scheduler
                .open(corpus_stages(&self.settings.strategies, WEIGHT_SCALE));
        }
    }

    /// Whether branches must report their call sites.
    pub(crate) fn observes_calls(&self) -> bool {
        let mut stages = self
            .portfolio
            .shares
            .iter()
            .map(|share| StageId::of(share.technique));
        stages.any(|stage| matches!(stage, Some(StageId::Probes(_))))
    }

    /// Whether a technique has completed a branch.
    pub fn has_run(&self, technique: SearchTechnique) -> bool {
        match technique {
            SearchTechnique::Corpus => self.strategies.0.values().any(|stats| stats.branches > 0),
            _ => [technique, technique.selected()]
                .iter()
                .any(|it| self.portfolio.stats.contains_key(it.name())),
        }
    }

    /// Summarizes the call sites that the search has seen.
    pub fn call_sites(&self) -> Vec<CallSiteSummary> {
        self.portfolio
            .sites
            .summary(&self.tally.exercised.faults_at_sites)
    }

    /// The statistics of the corpus's strategies and of the other techniques, by name.
    pub(super) fn strategy_stats(&self) -> impl Iterator<Item = (&str, &StrategySummary)> {
        let strategies = self
            .strategies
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
}

#[cfg(test)]
mod tests {
    use chaosrun_language::plan::sample_plan;
    use chaosrun_simulator::executor::BranchSummary;
    use chaosrun_simulator::run::observed::ObservedValue;

    use super::*;
    use crate::explore::checkpoint::tests::checkpoint;

    fn portfolio(node: &str, rest: &str) -> Portfolio {
        let text = format!(
            r#"scenario s schema=1 {{
                guest db binary=db; node n {{ guest db; {node} }}
                faults {{ random rate="1/s" from=kill; quiet "5s" }}
                {rest}
            }}"#
        );
        let plan = sample_plan(&text);
        let portfolio = Portfolio::new(&plan, plan.explore.as_ref().unwrap(), &[1], false);
        assert!(!portfolio.shares.is_empty());
        portfolio
    }

    #[test]
    fn the_names_of_retired_techniques_select_their_equivalents() {
        let shares = |name: &str| {
            let rest = format!("workload set client=redis; explore techniques={name}");
            portfolio("replicas 3", &rest).shares
        };
        assert_eq!(shares("transitions"), shares("call-sites"));
        assert_eq!(shares("lag"), shares("dense"));
        assert_ne!(shares("lag"), shares("transitions"));
    }

    #[test]
    fn no_environment_outlasts_the_faults_that_a_deadline_follows() {
        let varies = |quiet: &str, after: &str| {
            let plan = sample_plan(&format!(
                r#"scenario s schema=1 {{
                    guest db binary=db; node n {{ guest db }}
                    faults {{ at "1s" {{ pause n for="1s" }}; {quiet} }}
                    properties {{ progress moves within="2s" after={after} }}
                    run duration="9s"; explore
                }}"#
            ));
            Portfolio::new(&plan, plan.explore.as_ref().unwrap(), &[1], false)
                .uses(SearchTechnique::Environment)
        };
        assert!(!varies("", "last-fault"));
        assert!(varies(r#"quiet "3s""#, "last-fault") && varies("", "start"));
    }

    #[test]
    fn an_older_model_lacks_only_the_techniques_that_it_cannot_run() {
        let workload = "workload set client=redis; explore";
        let mut expected = portfolio("", workload).shares;
        let is_new = |share: &TechniqueShare| {
            matches!(
                share.technique,
                Some(SearchTechnique::Edges | SearchTechnique::FirstStart | SearchTechnique::Dense)
            )
        };
        assert!(expected.iter().any(is_new));
        expected.retain(|share| !is_new(share));
        let older = portfolio("", &format!("model 2; {workload}"));
        assert_eq!((older.shares, older.avoids_repeats), (expected, true));
    }

    #[test]
    fn dense_timelines_replace_the_probes_of_a_cluster_unless_the_scenario_has_sites() {
        let uses = |node, explore: &str| {
            let portfolio = portfolio(node, &format!("workload set client=redis; {explore}"));
            [SearchTechnique::Dense, SearchTechnique::CallSites].map(|it| portfolio.uses(it))
        };
        assert_eq!(uses("replicas 3", "explore"), [true, false]);
        assert_eq!(
            uses("replicas 3", "explore { sites port=1 }"),
            [false, true]
        );
        assert_eq!(uses("", "explore"), [true, true]);
    }

    #[test]
    fn trials_lead_the_search_of_a_cluster_unless_it_pins_a_released_model() {
        let leader = |node, rest: &str| {
            let portfolio = portfolio(node, &format!("workload set client=redis; explore; {rest}"));
            portfolio
                .shares
                .into_iter()
                .max_by_key(|it| it.weight)?
                .technique
        };
        assert_eq!(leader("replicas 3", ""), Some(SearchTechnique::Trials));
        assert_eq!(
            leader("replicas 3", "model 4"),
            Some(SearchTechnique::Dense)
        );
        assert_ne!(leader("", ""), Some(SearchTechnique::Trials));
    }

    #[test]
    fn calm_runs_are_a_default_only_beside_actions() {
        let is_calm = |rest| portfolio("", rest).uses(SearchTechnique::Calm);
        assert!(!is_calm("explore"));
        assert!(is_calm("explore techniques=calm"));
        assert!(is_calm("explore; action compact on=n { command dbctl }"));
    }

    #[test]
    fn the_corpus_joins_a_workload_once_a_program_publishes_a_goal() {
        let runs_corpus = |name: &str, explore: &str| {
            let portfolio = portfolio("", &format!("workload set client=redis; explore {explore}"));
            let settings = checkpoint().search.unwrap().settings;
            let state = ObservedState::default();
            let mut search = Search::new(
                settings,
                portfolio,
                None,
                chaosrun_vmm::tape::Tape::new(1),
                10,
                &state,
            );
            let mut summary = BranchSummary {
                at_ns: 100,
                run_ended: true,
                ..BranchSummary::default()
            };
            summary
                .observed
                .values
                .insert(name.to_owned(), [(0, ObservedValue::Number(1))].into());
            let result = chaosrun_simulator::executor::BranchResult {
                summary,
                ..Default::default()
            };
            for _ in 0..100 {
                search.admit(&result);
            }
            search.has_run(SearchTechnique::Corpus)
        };
        assert!(runs_corpus("highest:lag", ""));
        assert!(!runs_corpus("lag", ""));
        assert!(!runs_corpus("highest:lag", "techniques=sequences"));
    }

    #[test]
    fn a_workload_gets_the_corpus_only_if_something_guides_it() {
        let uses_corpus =
            |node: &str, rest: &str| portfolio(node, rest).uses(SearchTechnique::Corpus);
        let searching = |explore: &str| format!("workload set client=redis; explore {explore}");
        assert!(uses_corpus("", "explore"));
        assert!(!uses_corpus("", &searching("")));
        assert!(uses_corpus("vcpus 2", &searching("")));
        for explore in [
            "techniques=corpus",
            "mode=inputs",
            "highest=lag",
            "{ log role console=leader }",
        ] {
            assert!(uses_corpus("", &searching(explore)), "{explore}");
        }
    }
}
