//! Tests of the search on a simulated maze instead of machines. A random walk has almost no chance
//! of solving it.

use chaosrun_language::plan::model::RedrawSpec;
use chaosrun_simulator::run::observed::ObservedValue;
use chaosrun_vmm::engine::EdgeHit;
use chaosrun_vmm::tape::StreamTopic;

use super::stages::{ForkStage, SearchStage};
use super::*;
use crate::explore::strategy::Strategy;

/// The width of a row. The player must cross a row to move down to the next one.
const SIZE: i64 = 12;
const MOVES: u64 = 6;
const STRETCH: u64 = 10;
const STREAM: &str = "n1/sdk/moves";
const LAST: i64 = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct MazePlayer {
    x: i64,
    y: i64,
    step: u64,
    /// How many ticks the player has spent in the last row.
    ticks_in_last_row: u64,
}

impl MazePlayer {
    /// Makes one tick's moves. A wrong move returns to the start of the row. In the last row, the
    /// player stays.
    fn advance(&mut self, tape: &Tape) {
        if self.y >= LAST {
            self.ticks_in_last_row += 1;
            return;
        }
        let mut moves = tape.resume(&StreamState {
            name: STREAM.to_owned(),
            next: self.step,
        });
        for _ in 0..MOVES {
            self.step += 1;
            match moves.below(3) {
                0 if self.x + 1 < SIZE => self.x += 1,
                1 if self.x + 1 == SIZE => (self.x, self.y) = (0, self.y + 1),
                2 => {}
                _ => self.x = 0,
            }
        }
    }

    /// The branch result. The property is violated after `delay` ticks in the last row, which the
    /// observed state does not reveal.
    fn summary(&self, at_ns: u64, delay: u64) -> BranchSummary {
        let mut observed = ObservedState::default();
        for (name, value) in [("x", self.x), ("y", self.y)] {
            let by_node = [(0, ObservedValue::Number(value))].into();
            observed.values.insert(name.to_owned(), by_node);
        }
        let found = self.y >= LAST && self.ticks_in_last_row >= delay;
        BranchSummary {
            at_ns,
            run_ended: at_ns >= 1_000,
            observed,
            instructions: 100,
            failures: found
                .then(|| ("goal".to_owned(), at_ns))
                .into_iter()
                .collect(),
            ..BranchSummary::default()
        }
    }
}

struct Maze {
    delay: u64,
    search: Search,
    snapshots: BTreeMap<TreeNodeId, MazePlayer>,
}

impl Maze {
    fn new(seed: u64, strategies: Vec<Strategy>) -> Self {
        Self::with_delay(0, seed, strategies)
    }

    fn with_delay(delay: u64, seed: u64, strategies: Vec<Strategy>) -> Self {
        let start = MazePlayer {
            x: 0,
            y: 0,
            step: 0,
            ticks_in_last_row: 0,
        };
        let settings = SearchSettings {
            branches: 10,
            depth: 64,
            min_branch_ns: STRETCH,
            grid_ns: STRETCH,
            end_ns: 1_000,
            quiet_ns: 1_000,
            seed,
            strategies,
            goals: Vec::new(),
        };
        let search = Search::new(
            settings,
            Default::default(),
            None,
            Tape::new(1),
            0,
            &start.summary(0, delay).observed,
        );
        Self {
            delay,
            search,
            snapshots: [(ROOT, start)].into(),
        }
    }

    fn round(&mut self) {
        for _ in 0..self.search.settings.branches {
            let branch = &self.search.planned()[0];
            let mut player = self.snapshots[&branch.from];
            let (first, from_ns) = (player.step, self.search.tree.get(branch.from).at_ns);
            for _ in 0..(branch.until_ns - from_ns) / STRETCH {
                player.advance(&branch.tape);
            }
            let mut summary = player.summary(branch.until_ns, self.delay);
            if first < player.step {
                summary.drawn.insert(STREAM.to_owned(), first..player.step);
            }
            let result = chaosrun_simulator::executor::BranchResult {
                summary,
                ..Default::default()
            };
            self.snapshots
                .extend(self.search.admit(&result).zip(Some(player)));
        }
    }

    fn solve(&mut self, rounds: u64) -> bool {
        (0..rounds).any(|_| {
            self.round();
            !self.search.found.is_empty()
        })
    }
}

#[test]
fn inputs_solve_a_maze_that_fresh_seeds_do_not() {
    for seed in 0..5 {
        assert!(
            Maze::new(seed, vec![Strategy::Inputs]).solve(400),
            "seed {seed}"
        );
        assert!(!Maze::new(seed, Vec::new()).solve(400), "seed {seed}");
    }
}

/// The last row produces no novelty, so only a long run can stay there long enough.
#[test]
fn a_failure_that_needs_a_long_time_in_one_state_is_found() {
    for seed in 0..5 {
        let mut maze = Maze::with_delay(12, seed, vec![Strategy::Inputs]);
        assert!(maze.solve(5_000), "seed {seed}");
    }
}

#[test]
fn the_witness_reproduces_the_failure() {
    let mut maze = Maze::new(3, vec![Strategy::Inputs, Strategy::Decisions]);
    assert!(maze.solve(400));
    let found = &maze.search.found["goal"].first;
    let mut player = maze.snapshots[&ROOT];
    let mut tape = maze.search.tree.get(ROOT).tape.clone();
    assert!(
        !found.redraws.is_empty(),
        "the path redraws individual decisions"
    );
    for RedrawSpec {
        stream,
        number,
        count,
        seed,
    } in found.redraws.clone()
    {
        let numbers = number..number + count;
        tape.redraw(chaosrun_vmm::tape::TapeRedraw {
            stream,
            numbers,
            seed,
        });
    }
    let mut forks = found.forks.iter().peekable();
    for at_ns in (0..found.at_ns).step_by(STRETCH as usize) {
        if let Some(fork) = forks.next_if(|fork| fork.at_ns == at_ns) {
            tape.reseed_topic(
                StreamTopic::Inputs,
                fork.inputs.expect("the fork reseeds the inputs"),
            );
        }
        player.advance(&tape);
    }
    assert_eq!(forks.next(), None);
    assert!(player.y >= 5, "{player:?}");
}

#[test]
fn a_deserialized_search_continues_identically() {
    let strategies = || vec![Strategy::Faults, Strategy::Inputs, Strategy::Decisions];
    let mut whole = Maze::new(2, strategies());
    let mut resumed = Maze::new(2, strategies());
    for round in 0..60 {
        whole.round();
        resumed.round();
        if round % 20 == 7 {
            let text = serde_json::to_string(&resumed.search).unwrap();
            resumed.search = serde_json::from_str(&text).unwrap();
        }
    }
    assert!(whole.search == resumed.search);
    assert!(Maze::new(4, strategies()).search != resumed.search);
}

#[test]
fn only_possible_branch_points_are_in_use() {
    let mut maze = Maze::new(5, vec![Strategy::Inputs]);
    for _ in 0..50 {
        maze.round();
        let used = maze.search.in_use();
        assert!(used.contains(&ROOT));
        assert!(used.iter().all(|id| maze.snapshots.contains_key(id)));
    }
    assert!(maze.search.in_use().len() < maze.search.tree.count());
}

#[test]
fn an_edge_is_novel_again_only_in_a_higher_hit_count_bucket() {
    let mut corpus = Corpus::default();
    let novelty = [2, 3, 1, 4, 7, 200, 9_000].map(|times| {
        let coverage = vec![EdgeHit { edge: 5, times }];
        corpus
            .record_coverage(&BranchSummary {
                coverage,
                ..BranchSummary::default()
            })
            .count()
    });
    assert_eq!((novelty, corpus.edge_count()), ([1, 0, 0, 1, 0, 1, 0], 1));
}

#[test]
fn most_long_storms_begin_in_runs_of_fresh_seeds_and_none_too_deep() {
    let mut maze = Maze::new(1, vec![Strategy::Storms]);
    maze.search.settings.depth = 3;
    let (mut storms, mut healthy) = (0, 0);
    for _ in 0..300 {
        maze.round();
        let search = &mut maze.search;
        let mut draws = Tape::new(storms).stream("draws");
        let from = {
            let stage = ForkStage {
                strategy: Strategy::Storms,
                is_long: true,
            };
            search
                .long_runs
                .retain(|_, run| run.strategy != Strategy::Storms);
            stage.plan(search, &mut draws).branch.from
        };
        assert!(search.tree.get(from).depth < 3);
        let is_fresh =
            |branch: &PlannedBranch| branch.strategy == Strategy::Fresh && branch.from == from;
        storms += 1;
        healthy += u64::from(from == ROOT || search.planned().iter().any(is_fresh));
    }
    assert!(
        (storms / 2..storms).contains(&healthy),
        "{healthy} of {storms}"
    );
}

#[test]
fn storms_from_the_root_also_reseed_inputs() {
    let settings = SearchSettings {
        branches: 40,
        depth: 64,
        min_branch_ns: STRETCH,
        grid_ns: STRETCH,
        end_ns: 1_000,
        quiet_ns: 1_000,
        seed: 1,
        strategies: vec![Strategy::Storms],
        goals: Vec::new(),
    };
    let search = Search::new(
        settings,
        Default::default(),
        None,
        Tape::new(1),
        0,
        &ObservedState::default(),
    );
    let storms = search.planned().iter().filter(|one| one.tape.hints.storms);
    let inputs: BTreeSet<u64> = storms
        .map(|one| one.tape.seed_of(StreamTopic::Inputs))
        .collect();
    assert!(inputs.len() > 20, "{inputs:?}");
}
