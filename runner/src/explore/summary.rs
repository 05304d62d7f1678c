//! The conversion of a search's state to the `exploration` object of reports and the dashboard.

use chaosrun_language::plan::model::{ExploreSpec, GoalDirection};
use chaosrun_outcome::outcome::summary::{ExplorationSummary, GoalSummary, RoundSummary};
use chaosrun_protocol::{HIGHEST, LOWEST};

use super::search::Search;

/// Summarizes a search for reports. `ended` is the reason why it stopped, or empty while it is
/// running.
#[must_use]
pub fn summary(search: &Search, explore: &ExploreSpec, ended: &str) -> ExplorationSummary {
    let mut coverage = 0;
    let rounds = search.all_rounds().map(|round| RoundSummary {
        cells: round.cells,
        coverage: {
            coverage += round.new_edges;
            coverage
        },
        failed: round.failed,
    });
    let goals = search
        .corpus
        .goal_progress()
        .map(|(goal, value)| GoalSummary {
            goal: match goal.direction {
                GoalDirection::Highest => {
                    format!("highest {}", goal.value.trim_start_matches(HIGHEST))
                }
                GoalDirection::Lowest => {
                    format!("lowest {}", goal.value.trim_start_matches(LOWEST))
                }
            },
            value,
        });
    ExplorationSummary {
        call_sites: search.call_sites(),
        exhaustive: search.exhaustive_summary(),
        trials: search.trial_summary(),
        goals: goals.collect(),
        mode: format!("{:?}", explore.mode).to_lowercase(),
        seed: explore.seed.to_string(),
        branches: search.branches,
        cells: search.corpus.cells() as u64,
        coverage: search.edge_count() as u64,
        virtual_time_ns: search
            .all_rounds()
            .map(|round| round.virtual_ns)
            .fold(0, u64::saturating_add),
        instructions: search.instructions(),
        rounds: rounds.collect(),
        ended: ended.to_owned(),
    }
}
