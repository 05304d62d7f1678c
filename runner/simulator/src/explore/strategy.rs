//! Mutation strategies, and the multi-armed bandit that divides the search's budget among them.
//!
//! No strategy is best for every system, so the bandit tries all of them and favors those with the
//! most novelty per cost. Cost is counted in guest instructions, never in host time, which would
//! make the search nondeterministic.

use std::collections::BTreeMap;

use chaosrun_vmm::tape::{Stream, StreamTopic, Tape};
use serde::{Deserialize, Serialize};

use crate::plan::Plan;
use crate::plan::fault::FaultTrigger;
use crate::plan::model::{ExploreMode, InterleaveSpec};
use crate::run::TapePolicy;
use crate::run::injector::is_crash;
use crate::scenario::vocab::FaultKind;

/// A mutation strategy: which part of the tape a branch changes when it forks from a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Strategy {
    /// No guidance: runs with new seeds from the root to the end, as in a sweep. This is the
    /// baseline for the other strategies.
    Fresh,
    /// Reseeds the faults and the random behavior of networks and disks.
    Faults,
    /// Reseeds the faults and injects them in storms (bursts of closely spaced faults).
    Storms,
    /// Reseeds the faults and enables ambushes (crashes that are triggered by guest activity).
    Ambushes,
    /// Reseeds the guests' random numbers.
    Inputs,
    /// Reseeds the vCPU schedule.
    Schedule,
    /// Schedules vCPUs by priority (PCT). A first pass counts the steps of a branch, and later
    /// passes change priorities at a few of those steps.
    Pct,
    /// Reseeds faults, inputs and the vCPU schedule.
    Everything,
    /// Repeats an interesting branch with one decision, or a few consecutive ones, redrawn.
    Decisions,
}

impl Strategy {
    /// The strategy's name in reports.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Fresh => "fresh",
            Self::Faults => "faults",
            Self::Storms => "storms",
            Self::Ambushes => "ambushes",
            Self::Decisions => "decisions",
            Self::Inputs => "inputs",
            Self::Schedule => "schedule",
            Self::Pct => "pct",
            Self::Everything => "everything",
        }
    }

    /// A multiplier for the bandit's weight. Bugs that need two overlapping faults produce no
    /// novelty before they strike, so novelty alone undervalues storms and ambushes.
    const fn prior(self) -> u128 {
        match self {
            Self::Storms => 8,
            // An ambush is over much sooner than a storm.
            Self::Ambushes => 32,
            _ => 1,
        }
    }

    /// The topics of the tape that this strategy reseeds.
    pub(super) const fn topics(self) -> &'static [StreamTopic] {
        match self {
            Self::Faults | Self::Storms | Self::Ambushes => &[StreamTopic::Faults],
            Self::Decisions => &[],
            Self::Inputs => &[StreamTopic::Inputs],
            Self::Schedule | Self::Pct => &[StreamTopic::Schedule],
            Self::Fresh | Self::Everything => &StreamTopic::ALL,
        }
    }

    /// Returns a copy of `tape` with new seeds for this strategy's topics.
    #[doc(hidden)]
    pub fn mutate(self, tape: &Tape, draws: &mut Stream) -> Tape {
        let mut changed = tape.clone();
        for topic in self.topics() {
            changed.reseed_topic(*topic, draws.below(SEED_LIMIT));
        }
        if self.topics().contains(&StreamTopic::Faults) {
            changed.enable_storms(self == Self::Storms);
            changed.enable_ambushes(self == Self::Ambushes);
        }
        changed
    }

    /// The strategies of `mode` that can have an effect on `plan`, not including
    /// [`Strategy::Fresh`].
    #[must_use]
    pub fn for_mode(mode: ExploreMode, plan: &Plan) -> Vec<Self> {
        let all = match mode {
            ExploreMode::Hybrid => &[
                Self::Faults,
                Self::Storms,
                Self::Ambushes,
                Self::Inputs,
                Self::Schedule,
                Self::Pct,
                Self::Everything,
            ][..],
            ExploreMode::Faults => &[Self::Faults, Self::Storms, Self::Ambushes],
            ExploreMode::Inputs => &[Self::Inputs],
            ExploreMode::Schedule => &[Self::Schedule, Self::Pct],
            ExploreMode::Random => &[],
        };
        let applicable = |strategy: &&Self| match strategy {
            Self::Schedule => plan.nodes.iter().any(|node| {
                node.vcpus > 1 && !matches!(node.interleave, InterleaveSpec::RoundRobin { .. })
            }),
            Self::Pct => plan.nodes.iter().any(|node| {
                node.vcpus > 1
                    && matches!(
                        node.interleave,
                        InterleaveSpec::Races { .. } | InterleaveSpec::Pct { .. }
                    )
            }),
            Self::Faults => {
                let faults = &plan.faults;
                let any = !faults.schedule.is_empty() || !faults.random.is_empty();
                any || !plan.networks.is_empty()
            }
            Self::Storms => randomly_timed_kinds(plan).next().is_some(),
            Self::Ambushes => randomly_timed_kinds(plan).any(is_crash),
            _ => true,
        };
        let mut strategies: Vec<Self> = all.iter().filter(applicable).copied().collect();
        if !strategies.is_empty() {
            strategies.push(Self::Decisions);
        }
        strategies
    }
}

/// The kinds of the plan's faults whose start times are random.
fn randomly_timed_kinds(plan: &Plan) -> impl Iterator<Item = FaultKind> {
    let scheduled = plan.faults.schedule.iter().filter(|one| {
        matches!(
            one.trigger,
            FaultTrigger::Between { .. } | FaultTrigger::Every { jitter_ns: 1.., .. }
        )
    });
    let scheduled = scheduled
        .flat_map(|one| &one.faults)
        .map(|fault| fault.action.kind());
    scheduled.chain(
        plan.faults
            .random
            .iter()
            .flat_map(|one| one.kinds.iter().copied()),
    )
}

/// Totals over all branches of one strategy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StrategyStats {
    /// The number of branches.
    pub branches: u64,
    /// The guest instructions that the branches executed.
    pub instructions: u64,
    /// The sum of their novelty: new states, new assertion outcomes, and new coverage or goal
    /// progress.
    pub new: u64,
    /// The number of branches that violated a property.
    pub failed: u64,
}

impl StrategyStats {
    pub(super) fn add(&mut self, instructions: u64, new: u64, failed: bool) {
        self.merge(Self {
            branches: 1,
            instructions,
            new,
            failed: failed.into(),
        });
    }

    pub(super) fn merge(&mut self, other: Self) {
        self.branches += other.branches;
        self.instructions = self.instructions.saturating_add(other.instructions);
        self.new += other.new;
        self.failed += other.failed;
    }
}

/// The bandit's state: the statistics of every strategy that has run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StrategyBandit(pub BTreeMap<Strategy, StrategyStats>);

/// The exclusive upper bound of generated seeds, which keeps them readable in scenarios.
pub(super) const SEED_LIMIT: u64 = 1_000_000_000;

impl StrategyBandit {
    /// Draws one of `strategies`, weighted by reward per cost. One draw in five is uniform, so that
    /// no strategy starves. At most `rewarded_failures` of each strategy count.
    pub(super) fn draw(
        &self,
        strategies: &[Strategy],
        rewarded_failures: u64,
        draws: &mut Stream,
    ) -> Option<Strategy> {
        if strategies.is_empty() {
            return None;
        }
        let uniform = draws.below(5) == 0;
        // The cost of two average branches is added to every strategy's cost, so that an untried
        // strategy is neither favored nor excluded.
        let sum = |part: fn(&StrategyStats) -> u64| {
            u128::from(self.0.values().map(part).fold(0, u64::saturating_add))
        };
        let baseline_cost =
            2 * sum(|stats| stats.instructions) / sum(|stats| stats.branches).max(1) + 1;
        let weight = |strategy: &Strategy| {
            let stats = self.0.get(strategy).copied().unwrap_or_default();
            let reward = u128::from(stats.new + 10 * stats.failed.min(rewarded_failures) + 1);
            let cost = u128::from(stats.instructions) + baseline_cost;
            let weight = ((reward << 20) * strategy.prior()).saturating_mul(baseline_cost) / cost;
            if uniform {
                1
            } else {
                weight.clamp(1, 1 << 40) as u64
            }
        };
        Some(strategies[weighted_index(strategies.iter().map(weight), draws)?])
    }

    /// The statistics of the branches since `earlier`.
    pub(super) fn since(&self, earlier: &Self) -> Self {
        let mut added = self.clone();
        for (strategy, stats) in &mut added.0 {
            let before = earlier.0.get(strategy).copied().unwrap_or_default();
            stats.branches -= before.branches;
            stats.instructions -= before.instructions;
            stats.new -= before.new;
            stats.failed -= before.failed;
        }
        added
    }

    /// Adds a finished branch to its strategy's statistics.
    pub(super) fn record(&mut self, strategy: Strategy, instructions: u64, new: u64, failed: bool) {
        self.0
            .entry(strategy)
            .or_default()
            .add(instructions, new, failed);
    }
}

/// Draws an index with a probability proportional to its weight. Returns `None` if all weights are
/// zero.
pub(super) fn weighted_index(
    mut weights: impl Iterator<Item = u64> + Clone,
    draws: &mut Stream,
) -> Option<usize> {
    let mut left = draws.below(weights.clone().fold(0, u64::saturating_add));
    weights.position(|weight| {
        let found = left < weight;
        left = left.saturating_sub(weight);
        found
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn productive_strategies_are_favored_but_none_starves() {
        let mut strategies = StrategyBandit::default();
        for _ in 0..50 {
            strategies.record(Strategy::Faults, 1_000, 3, false);
            strategies.record(Strategy::Inputs, 1_000, 0, false);
        }
        let mut draws = Tape::new(1).stream("draws");
        let all = [Strategy::Faults, Strategy::Inputs];
        let drawn: Vec<_> = (0..1000)
            .filter_map(|_| strategies.draw(&all, u64::MAX, &mut draws))
            .collect();
        let faults = drawn
            .iter()
            .filter(|strategy| **strategy == Strategy::Faults)
            .count();
        assert!((750..980).contains(&faults), "{faults}");
        assert_eq!(strategies.draw(&[], u64::MAX, &mut draws), None);
    }

    #[test]
    fn a_strategy_reseeds_only_its_topics() {
        let (tape, mut draws) = (Tape::new(7), Tape::new(1).stream("draws"));
        let changed = Strategy::Inputs.mutate(&tape, &mut draws);
        for topic in StreamTopic::ALL {
            let differs = changed.seed_of(topic) != tape.seed_of(topic);
            assert_eq!(differs, topic == StreamTopic::Inputs, "{topic:?}");
        }
    }
}
