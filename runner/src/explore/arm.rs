//! The arms of a search: what is changed about a timeline, and which change gets how much of the budget.
//!
//! No change is best for all systems, so that each is tried, and gets more the more it brought for what it
//! cost. Cost is counted in instructions that guests have to execute, and never on the host's clock, on
//! which the result would depend otherwise.

use std::collections::BTreeMap;

use chaosrun_vmm::tape::{Stream, Tape, Topic};
use serde::{Deserialize, Serialize};

use crate::plan::Plan;
use crate::plan::fault::Trigger;
use crate::plan::model::{ExploreMode, Interleave};
use crate::run::director::is_crash;
use crate::scenario::vocab::FaultKind;

/// What is changed when a moment is gone on from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Arm {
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

impl Arm {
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
    const fn promise(self) -> u128 {
        match self {
            Self::Storms => 8,
            // They are over much sooner.
            Self::Ambushes => 32,
            _ => 1,
        }
    }

    /// What it has other seeds for.
    pub(super) const fn topics(self) -> &'static [Topic] {
        match self {
            Self::Faults | Self::Storms | Self::Ambushes => &[Topic::Faults],
            Self::Decisions => &[],
            Self::Inputs => &[Topic::Inputs],
            Self::Schedule | Self::Pct => &[Topic::Schedule],
            Self::Fresh | Self::Everything => &Topic::ALL,
        }
    }

    /// The tape by which it goes on from a moment that was reached by `tape`.
    pub(crate) fn change(self, tape: &Tape, draws: &mut Stream) -> Tape {
        let mut changed = tape.clone();
        for topic in self.topics() {
            changed.sow(*topic, draws.below(SEEDS));
        }
        if self.topics().contains(&Topic::Faults) {
            changed.set_storms(self == Self::Storms);
            changed.set_ambushes(self == Self::Ambushes);
        }
        changed
    }

    /// The arms of a mode that can change something about a plan, besides [`Arm::Fresh`].
    #[must_use]
    pub fn of(mode: ExploreMode, plan: &Plan) -> Vec<Self> {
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
        let possible = |arm: &&Self| match arm {
            Self::Schedule => plan.nodes.iter().any(|node| {
                node.vcpus > 1 && !matches!(node.interleave, Interleave::RoundRobin { .. })
            }),
            Self::Pct => plan.nodes.iter().any(|node| {
                node.vcpus > 1
                    && matches!(
                        node.interleave,
                        Interleave::Races { .. } | Interleave::Pct { .. }
                    )
            }),
            Self::Faults => {
                let faults = &plan.faults;
                let any = !faults.schedule.is_empty() || !faults.random.is_empty();
                any || !plan.networks.is_empty()
            }
            Self::Storms => drawn_kinds(plan).next().is_some(),
            Self::Ambushes => drawn_kinds(plan).any(is_crash),
            _ => true,
        };
        let mut arms: Vec<Self> = all.iter().filter(possible).copied().collect();
        if !arms.is_empty() {
            arms.push(Self::Decisions);
        }
        arms
    }
}

/// The kinds of a plan's faults whose moments are drawn.
fn drawn_kinds(plan: &Plan) -> impl Iterator<Item = FaultKind> {
    let scheduled = plan.faults.schedule.iter().filter(|one| {
        matches!(
            one.trigger,
            Trigger::Between { .. } | Trigger::Every { jitter_ns: 1.., .. }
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
pub struct Tried {
    /// How many branches it made.
    pub branches: u64,
    /// What they cost, in instructions.
    pub instructions: u64,
    /// How much of what they showed was new.
    pub new: u64,
    /// How many of them violated a property.
    pub failed: u64,
}

/// The arms besides [`Arm::Fresh`], and what each was good for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Arms(pub BTreeMap<Arm, Tried>);

/// Seeds are below this, so that people can read them.
pub(super) const SEEDS: u64 = 1_000_000_000;

impl Arms {
    /// Draws one of `arms`, each with the chance of what it brought for its cost; a fifth of the draws does
    /// not look at that.
    pub(super) fn draw(&self, arms: &[Arm], draws: &mut Stream) -> Option<Arm> {
        if arms.is_empty() {
            return None;
        }
        let even = draws.below(5) == 0;
        // What two branches cost, so that an arm without any is neither preferred nor left out.
        let sum = |part: fn(&Tried) -> u64| u128::from(self.0.values().map(part).sum::<u64>());
        let usual = 2 * sum(|tried| tried.instructions) / sum(|tried| tried.branches).max(1) + 1;
        let worth = |arm: &Arm| {
            let tried = self.0.get(arm).copied().unwrap_or_default();
            let brought = u128::from(tried.new + 10 * tried.failed + 1);
            let cost = u128::from(tried.instructions) + usual;
            let worth = (brought << 20) * arm.promise() * usual / cost;
            if even {
                1
            } else {
                worth.clamp(1, 1 << 40) as u64
            }
        };
        Some(arms[by_weight(arms.iter().map(worth), draws)?])
    }

    /// Counts a branch.
    pub(super) fn count(&mut self, arm: Arm, instructions: u64, new: u64, failed: bool) {
        let tried = self.0.entry(arm).or_default();
        tried.branches += 1;
        tried.instructions += instructions;
        tried.new += new;
        tried.failed += u64::from(failed);
    }
}

/// Draws the number of one of some weights, each as likely as it is large. None if all are zero.
pub(super) fn by_weight(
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
    fn what_brings_more_is_tried_more_and_nothing_is_given_up() {
        let mut arms = Arms::default();
        for _ in 0..50 {
            arms.count(Arm::Faults, 1_000, 3, false);
            arms.count(Arm::Inputs, 1_000, 0, false);
        }
        let mut draws = Tape::new(1).stream("draws");
        let all = [Arm::Faults, Arm::Inputs];
        let drawn: Vec<_> = (0..1000)
            .filter_map(|_| arms.draw(&all, &mut draws))
            .collect();
        let faults = drawn.iter().filter(|arm| **arm == Arm::Faults).count();
        assert!((750..980).contains(&faults), "{faults}");
        assert_eq!(arms.draw(&[], &mut draws), None);
    }

    #[test]
    fn an_arm_changes_its_topic_only() {
        let (tape, mut draws) = (Tape::new(7), Tape::new(1).stream("draws"));
        let changed = Arm::Inputs.change(&tape, &mut draws);
        for topic in Topic::ALL {
            let differs = changed.seed_of(topic) != tape.seed_of(topic);
            assert_eq!(differs, topic == Topic::Inputs, "{topic:?}");
        }
    }
}
