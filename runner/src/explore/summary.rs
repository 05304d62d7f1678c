//! The conversion of a search's state to the `exploration` object of reports and the dashboard.

use chaosrun_language::plan::model::{ExploreSpec, GoalDirection};
use chaosrun_outcome::outcome::summary::{
    ExplorationSummary, GoalSummary, RoundSummary, SnapshotSummary, ViolationSummary,
};
use chaosrun_protocol::{HIGHEST, LOWEST};

use super::search::Search;
use super::tree::{SearchTree, TreeNodeId};

/// The maximum number of tree nodes listed in a report.
const MAX_LISTED_NODES: usize = 4_000;

/// Summarizes a search for reports. `ended` is the reason why it stopped, or empty while it is
/// running.
#[must_use]
pub fn summary(search: &Search, explore: &ExploreSpec, ended: &str) -> ExplorationSummary {
    let strategies = search
        .strategy_stats()
        .map(|(name, stats)| (name.to_owned(), *stats));
    let mut coverage = 0;
    let rounds = search.all_rounds().map(|round| RoundSummary {
        cells: round.cells,
        coverage: {
            coverage += round.new_edges;
            coverage
        },
        new: round.new_cells + round.new_outcomes,
        failed: round.failed,
    });
    let nodes = (0..search.tree.count().min(MAX_LISTED_NODES)).map(|id| {
        let node = search.tree.get(id);
        SnapshotSummary {
            from: node.parent as u64,
            at_ns: node.at_ns,
        }
    });
    let violations = search
        .found
        .iter()
        .map(|(property, found)| ViolationSummary {
            property: property.clone(),
            from: listed_ancestor(&search.tree, found.first.from) as u64,
            at_ns: found.first.at_ns,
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
        goals: goals.collect(),
        mode: format!("{:?}", explore.mode).to_lowercase(),
        seed: explore.seed.to_string(),
        branches: search.branches,
        checkpoints: search.tree.count() as u64,
        cells: search.corpus.cells() as u64,
        coverage: search.edge_count() as u64,
        virtual_time_ns: search
            .all_rounds()
            .map(|round| round.virtual_ns)
            .fold(0, u64::saturating_add),
        instructions: search
            .all_rounds()
            .map(|round| round.instructions)
            .fold(0, u64::saturating_add),
        novelty_per_mille: search.corpus.novelty_per_mille(),
        networks: search.traffic.clone(),
        strategies: strategies.collect(),
        rounds: rounds.collect(),
        first_snapshots: nodes.collect(),
        violations: violations.collect(),
        ended: ended.to_owned(),
    }
}

/// The nearest node on the path to `id`, including `id`, that reports list.
fn listed_ancestor(tree: &SearchTree, mut id: TreeNodeId) -> TreeNodeId {
    while id >= MAX_LISTED_NODES {
        id = tree.get(id).parent;
    }
    id
}
