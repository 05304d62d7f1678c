//! The arms of a search: what is changed about a timeline, and which change gets how much of the budget.
//!
//! No change is best for all systems, so that each is tried, and gets more the more it brought for what it
//! cost. Cost is counted in instructions that guests have to execute, and never on the host's clock, on
//! which the result would depend otherwise.

use std::collections::BTreeMap;

use chaosrun_vmm::tape::{Stream, StreamTopic, Tape};
use serde::{Deserialize, Serialize};

use crate::plan::Plan;
use crate::plan::fault::FaultTrigger;
use crate::plan::model::{ExploreMode, InterleaveSpec};
use crate::run::injector::is_crash;
use crate::scenario::vocab::FaultKind;

/// What is changed when a moment is gone on from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Strategy {
    /// Nothing: runs of fresh seeds from the first moment to the end, as a sweep makes them. All others are
    /// measured against it.
    Fresh,
    /// Other faults, and other weather on networks and disks.
    Faults,
    /// Other faults, which come close behind each other.
    Storms,
    /// Other faults, with crashes that wait for the worst moment.
    Ambushes,
    /// Other random numbers for the guests.
    Inputs,
    /// Other turns of the vCPUs.
    Schedule,
    /// Turns by priorities: a first pass counts the steps of a branch, and second ones change priorities at a
    /// few of them.
    Pct,
    /// Other seeds for everything.
    Everything,
    /// A branch that brought something once more, but for one decision or a few in a row.
    Decisions,
}

impl Strategy {
    /// Its word.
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

    /// What it is expected to be good for beyond what is new: bugs that need two faults at once show
    /// nothing new on the way.
    const fn prior(self) -> u128 {
        match self {
            Self::Storms => 8,
            // They are over much sooner.
            Self::Ambushes => 32,
            _ => 1,
        }
    }

    /// What it has other seeds for.
    pub(super) const fn topics(self) -> &'static [StreamTopic] {
        match self {
            Self::Faults | Self::Storms | Self::Ambushes => &[StreamTopic::Faults],
            Self::Decisions => &[],
            Self::Inputs => &[StreamTopic::Inputs],
            Self::Schedule | Self::Pct => &[StreamTopic::Schedule],
            Self::Fresh | Self::Everything => &StreamTopic::ALL,
        }
    }

    /// The tape by which it goes on from a moment that was reached by `tape`.
    pub(crate) fn mutate(self, tape: &Tape, draws: &mut Stream) -> Tape {
        let mut changed = tape.clone();
        for topic in self.topics() {
            changed.sow(*topic, draws.below(SEED_LIMIT));
        }
        if self.topics().contains(&StreamTopic::Faults) {
            changed.set_storms(self == Self::Storms);
            changed.set_ambushes(self == Self::Ambushes);
        }
        changed
    }

    /// The arms of a mode that can change something about a plan, besides [`Strategy::Fresh`].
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

/// The kinds of a plan's faults whose moments are drawn.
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

/// What an arm was good for so far.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StrategyStats {
    /// How many branches it made.
    pub branches: u64,
    /// What they cost, in instructions.
    pub instructions: u64,
    /// How much of what they showed was new.
    pub new: u64,
    /// How many of them violated a property.
    pub failed: u64,
}

/// The arms besides [`Strategy::Fresh`], and what each was good for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StrategyBandit(pub BTreeMap<Strategy, StrategyStats>);

/// Seeds are below this, so that people can read them.
pub(super) const SEED_LIMIT: u64 = 1_000_000_000;

impl StrategyBandit {
    /// Draws one of `arms`, each with the chance of what it brought for its cost; a fifth of the draws does
    /// not look at that.
    pub(super) fn draw(&self, strategies: &[Strategy], draws: &mut Stream) -> Option<Strategy> {
        if strategies.is_empty() {
            return None;
        }
        let uniform = draws.below(5) == 0;
        // What two branches cost, so that an arm without any is neither preferred nor left out.
        let sum =
            |part: fn(&StrategyStats) -> u64| u128::from(self.0.values().map(part).sum::<u64>());
        let baseline_cost =
            2 * sum(|stats| stats.instructions) / sum(|stats| stats.branches).max(1) + 1;
        let weight = |strategy: &Strategy| {
            let stats = self.0.get(strategy).copied().unwrap_or_default();
            let reward = u128::from(stats.new + 10 * stats.failed + 1);
            let cost = u128::from(stats.instructions) + baseline_cost;
            let weight = (reward << 20) * strategy.prior() * baseline_cost / cost;
            if uniform {
                1
            } else {
                weight.clamp(1, 1 << 40) as u64
            }
        };
        Some(strategies[weighted_index(strategies.iter().map(weight), draws)?])
    }

    /// Counts a branch.
    pub(super) fn record(&mut self, strategy: Strategy, instructions: u64, new: u64, failed: bool) {
        let stats = self.0.entry(strategy).or_default();
        stats.branches += 1;
        stats.instructions += instructions;
        stats.new += new;
        stats.failed += u64::from(failed);
    }
}

/// Draws the number of one of some weights, each as likely as it is large. None if all are zero.
pub(super) fn weighted_index(
    mut weights: impl Iterator<Item = u64> + Clone,
    draws: &mut Stream,
) -> Option<usize> {
    let mut left = draws.below(weights.clone().sum());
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
            .filter_map(|_| strategies.draw(&all, &mut draws))
            .collect();
        let faults = drawn
            .iter()
            .filter(|strategy| **strategy == Strategy::Faults)
            .count();
        assert!((750..980).contains(&faults), "{faults}");
        assert_eq!(strategies.draw(&[], &mut draws), None);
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
