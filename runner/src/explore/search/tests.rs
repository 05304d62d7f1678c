//! The search on a maze instead of machines: walls make random walks hopeless.

use chaosrun_vmm::tape::Topic;

use super::*;
use crate::run::sights::Value;

/// Only to the right, down, and back; the way winds through all rows.
const SIZE: i64 = 12;
const MOVES: u64 = 6;
const STRETCH: u64 = 10;
const STREAM: &str = "n1/sdk/moves";
const LAST: i64 = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Walker {
    x: i64,
    y: i64,
    step: u64,
    /// How long it has been in the last row.
    there: u64,
}

impl Walker {
    /// A wrong move leads back to the beginning of the row. In the last one it stays.
    fn go(&mut self, tape: &Tape) {
        if self.y >= LAST {
            self.there += 1;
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

    /// The property is violated after so long in the last row, of which nothing is seen.
    fn shown(&self, at_ns: u64, patience: u64) -> Shown {
        let mut sights = Sights::default();
        for (name, value) in [("x", self.x), ("y", self.y)] {
            let by_node = [(0, Value::Number(value))].into();
            sights.values.insert(name.to_owned(), by_node);
        }
        let found = self.y >= LAST && self.there >= patience;
        Shown {
            at_ns,
            over: at_ns >= 1_000,
            sights,
            instructions: 100,
            failures: found
                .then(|| ("goal".to_owned(), at_ns))
                .into_iter()
                .collect(),
            ..Shown::default()
        }
    }
}

struct Maze {
    patience: u64,
    search: Search,
    moments: BTreeMap<MomentId, Walker>,
}

impl Maze {
    fn new(seed: u64, arms: Vec<Arm>) -> Self {
        Self::with_patience(0, seed, arms)
    }

    fn with_patience(patience: u64, seed: u64, arms: Vec<Arm>) -> Self {
        let start = Walker {
            x: 0,
            y: 0,
            step: 0,
            there: 0,
        };
        let settings = Settings {
            branches: 10,
            depth: 64,
            stretch_ns: STRETCH,
            grid_ns: STRETCH,
            end_ns: 1_000,
            quiet_ns: 1_000,
            seed,
            arms,
            goals: Vec::new(),
        };
        let search = Search::new(settings, Tape::new(1), 0, &start.shown(0, patience).sights);
        Self {
            patience,
            search,
            moments: [(ROOT, start)].into(),
        }
    }

    fn round(&mut self) {
        for _ in 0..self.search.settings.branches {
            let branch = &self.search.planned()[0];
            let mut walker = self.moments[&branch.from];
            let (first, from_ns) = (walker.step, self.search.tree.get(branch.from).at_ns);
            for _ in 0..(branch.until_ns - from_ns) / STRETCH {
                walker.go(&branch.tape);
            }
            let mut shown = walker.shown(branch.until_ns, self.patience);
            if first < walker.step {
                shown.drawn.insert(STREAM.to_owned(), first..walker.step);
            }
            self.moments
                .extend(self.search.admit(&shown).zip(Some(walker)));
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
        assert!(Maze::new(seed, vec![Arm::Inputs]).solve(400), "seed {seed}");
        assert!(!Maze::new(seed, Vec::new()).solve(400), "seed {seed}");
    }
}

/// No short branch is kept there, for nothing new is seen.
#[test]
fn what_takes_long_in_one_state_is_found() {
    for seed in 0..5 {
        let mut maze = Maze::with_patience(12, seed, vec![Arm::Inputs]);
        assert!(maze.solve(5_000), "seed {seed}");
    }
}

#[test]
fn what_was_found_is_found_again_on_the_way_that_is_kept() {
    let mut maze = Maze::new(3, vec![Arm::Inputs, Arm::Decisions]);
    assert!(maze.solve(400));
    let found = &maze.search.found["goal"].first;
    let mut walker = maze.moments[&ROOT];
    let mut tape = maze.search.tree.get(ROOT).tape.clone();
    assert!(
        !found.redraws.is_empty(),
        "single decisions were changed on the way"
    );
    for Redraw {
        stream,
        number,
        count,
        seed,
    } in found.redraws.clone()
    {
        let numbers = number..number + count;
        tape.redraw(chaosrun_vmm::tape::Redraw {
            stream,
            numbers,
            seed,
        });
    }
    let mut forks = found.forks.iter().peekable();
    for at_ns in (0..found.at_ns).step_by(STRETCH as usize) {
        if let Some(fork) = forks.next_if(|fork| fork.at_ns == at_ns) {
            tape.sow(Topic::Inputs, fork.inputs.expect("inputs are changed"));
        }
        walker.go(&tape);
    }
    assert_eq!(forks.next(), None);
    assert!(walker.y >= 5, "{walker:?}");
}

#[test]
fn a_search_that_was_written_down_goes_on_as_if_it_had_not_been() {
    let arms = || vec![Arm::Faults, Arm::Inputs, Arm::Decisions];
    let mut whole = Maze::new(2, arms());
    let mut parted = Maze::new(2, arms());
    for round in 0..60 {
        whole.round();
        parted.round();
        if round % 20 == 7 {
            let text = serde_json::to_string(&parted.search).unwrap();
            parted.search = serde_json::from_str(&text).unwrap();
        }
    }
    assert!(whole.search == parted.search);
    assert!(Maze::new(4, arms()).search != parted.search);
}

#[test]
fn what_may_be_gone_on_from_is_in_use_and_the_rest_is_not() {
    let mut maze = Maze::new(5, vec![Arm::Inputs]);
    for _ in 0..50 {
        maze.round();
        let used = maze.search.in_use();
        assert!(used.contains(&ROOT));
        assert!(used.iter().all(|id| maze.moments.contains_key(id)));
    }
    assert!(maze.search.in_use().len() < maze.search.tree.count());
}

#[test]
fn a_way_is_news_again_only_when_it_is_gone_about_twice_as_often_as_ever() {
    let mut corpus = Corpus::default();
    let news = [2, 3, 1, 4, 7, 200, 9_000].map(|times| {
        let coverage = vec![Gone { way: 5, times }];
        corpus
            .notice(&Shown {
                coverage,
                ..Shown::default()
            })
            .count()
    });
    assert_eq!((news, corpus.ways()), ([1, 0, 0, 1, 0, 1, 0], 1));
}

#[test]
fn most_long_storms_begin_in_runs_of_fresh_seeds_and_none_too_deep() {
    let mut maze = Maze::new(1, vec![Arm::Storms]);
    maze.search.settings.depth = 3;
    let (mut storms, mut sound) = (0, 0);
    for _ in 0..300 {
        maze.round();
        let search = &mut maze.search;
        let mut draws = Tape::new(storms).stream("draws");
        let from = search.fork(Some(u64::MAX), &mut draws).from;
        assert!(search.tree.get(from).depth < 3);
        let is_fresh = |branch: &Branch| branch.arm == Arm::Fresh && branch.from == from;
        storms += 1;
        sound += u64::from(from == ROOT || search.planned().iter().any(is_fresh));
    }
    assert!((storms / 2..storms).contains(&sound), "{sound} of {storms}");
}

#[test]
fn storms_from_the_root_meet_guests_that_draw_other_numbers() {
    let settings = Settings {
        branches: 40,
        depth: 64,
        stretch_ns: STRETCH,
        grid_ns: STRETCH,
        end_ns: 1_000,
        quiet_ns: 1_000,
        seed: 1,
        arms: vec![Arm::Storms],
        goals: Vec::new(),
    };
    let search = Search::new(settings, Tape::new(1), 0, &Sights::default());
    let storms = search.planned().iter().filter(|one| one.tape.has_storms());
    let inputs: BTreeSet<u64> = storms.map(|one| one.tape.seed_of(Topic::Inputs)).collect();
    assert!(inputs.len() > 20, "{inputs:?}");
}
