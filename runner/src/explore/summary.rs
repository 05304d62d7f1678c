//! What reports say of a search.

use chaosrun_protocol::{HIGHEST, LOWEST};

use super::search::Search;
use super::tree::{MomentId, Tree};
use crate::outcome::summary::{
    ArmSummary, Exploration, GoalSummary, MomentSummary, RoundSummary, ViolationSummary,
};
use crate::plan::model::{Explore, Way};

/// The most moments that reports list.
const MOMENTS_MAX: usize = 4_000;

/// What there is to know of a search. `ended` says why it ended, and nothing while it goes on.
#[must_use]
pub fn summary(search: &Search, explore: &Explore, ended: &str) -> Exploration {
    let arms = search.arms.0.iter().map(|(arm, tried)| {
        let tried = ArmSummary {
            branches: tried.branches,
            instructions: tried.instructions,
            new: tried.new,
            failed: tried.failed,
        };
        (arm.name().to_owned(), tried)
    });
    let mut coverage = 0;
    let rounds = search.rounds.iter().map(|round| RoundSummary {
        cells: round.cells,
        coverage: {
            coverage += round.new_ways;
            coverage
        },
        new: round.new_cells + round.new_outcomes,
        failed: round.failed,
    });
    let moments = (0..search.tree.count().min(MOMENTS_MAX)).map(|id| {
        let place = search.tree.get(id);
        MomentSummary {
            from: place.parent as u64,
            at_ns: place.at_ns,
        }
    });
    let violations = search
        .found
        .iter()
        .map(|(property, found)| ViolationSummary {
            property: property.clone(),
            from: listed(&search.tree, found.first.from) as u64,
            at_ns: found.first.at_ns,
        });
    let goals = search.corpus.furthest().map(|(goal, value)| GoalSummary {
        goal: match goal.way {
            Way::Highest => format!("highest {}", goal.value.trim_start_matches(HIGHEST)),
            Way::Lowest => format!("lowest {}", goal.value.trim_start_matches(LOWEST)),
        },
        value,
    });
    Exploration {
        goals: goals.collect(),
        mode: format!("{:?}", explore.mode).to_lowercase(),
        seed: explore.seed.to_string(),
        branches: search.branches,
        checkpoints: search.tree.count() as u64,
        cells: search.corpus.cells() as u64,
        coverage: search.corpus.ways() as u64,
        virtual_time_ns: search.rounds.iter().map(|round| round.virtual_ns).sum(),
        instructions: search.rounds.iter().map(|round| round.instructions).sum(),
        news_per_mille: search.corpus.news_per_mille(),
        networks: search.traffic.clone(),
        arms: arms.collect(),
        rounds: rounds.collect(),
        moments: moments.collect(),
        violations: violations.collect(),
        ended: ended.to_owned(),
    }
}

/// The last moment on the way to this one that reports list.
fn listed(tree: &Tree, mut id: MomentId) -> MomentId {
    while id >= MOMENTS_MAX {
        id = tree.get(id).parent;
    }
    id
}
