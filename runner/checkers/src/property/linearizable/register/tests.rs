//! Tests of the register search and its counterexamples against an unpruned oracle.

use super::passes::search_once;
use super::*;
use crate::property::linearizable::counterexample::{find, part_of, without};
use crate::property::linearizable::{LIMITS, wing_gong::has_order};

/// A small xorshift generator; its statistical quality does not matter.
struct TestXorshift(u64);

impl TestXorshift {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 11) % limit
    }
}

type TimedOp = (RegisterOp, u64, u64);

fn edges(timed: &[TimedOp]) -> (Vec<RegisterOp>, Vec<HistoryEvent>) {
    let mut all = Vec::new();
    for (at, (op, begin, end)) in timed.iter().enumerate() {
        all.push((*begin, false, at));
        if !op.optional {
            all.push((*end, true, at));
        }
    }
    all.sort_unstable();
    let edge = |(_, ends, at)| {
        if ends {
            HistoryEvent::Return(at)
        } else {
            HistoryEvent::Invoke(at)
        }
    };
    let ops = timed.iter().map(|(op, ..)| *op).collect();
    (ops, all.into_iter().map(edge).collect())
}

/// A random history of up to eleven operations of all kinds. Most are not linearizable.
fn small(rng: &mut TestXorshift) -> Vec<TimedOp> {
    let count = 2 + rng.below(10);
    let (values, span, length) = (2 + rng.below(5), 5 + rng.below(30), 1 + rng.below(20));
    let unknown = [2, 4, 8, 1_000][rng.below(4) as usize];
    let kinds = [5, 7, 8, 9, 10][rng.below(5) as usize];
    let mut out = Vec::new();
    for _ in 0..count {
        let begin = rng.below(span);
        let end = begin + rng.below(length);
        let (a, b) = (rng.below(values) as u32, rng.below(values) as u32);
        let (guard, put) = match rng.below(kinds) {
            0..=2 => (RegisterGuard::Is(a), None),
            3 | 4 => (RegisterGuard::Any, Some(a)),
            5 | 6 => (RegisterGuard::Is(a), (a != b).then_some(b)),
            7 => (RegisterGuard::IsNot(a), None),
            8 => (RegisterGuard::IsNot(a), Some(a)),
            _ => (RegisterGuard::Any, Some(ABSENT)),
        };
        let can = put.is_some() && !matches!(guard, RegisterGuard::IsNot(_));
        let op = RegisterOp {
            action: RegisterAction { guard, put },
            optional: can && rng.below(unknown) == 0,
        };
        out.push((op, begin, end));
    }
    out
}

#[test]
#[ignore = "merge: takes seconds"]
fn every_search_agrees_with_one_that_tries_all_orders() {
    let mut rng = TestXorshift(0x1234_5678_9abc_def1);
    let mut with_order = 0;
    for _ in 0..60_000 {
        let timed = small(&mut rng);
        let (ops, edges) = edges(&timed);
        let expected = has_order(&ops, &edges, u64::MAX).expect("the search is unbounded");
        with_order += u32::from(expected);
        for found in [
            search(&ops, &edges, LIMITS).0,
            search_once(&ops, &edges, LIMITS).0,
        ] {
            match found {
                RegisterResult::Order => assert!(expected, "{timed:#?}"),
                RegisterResult::Violation { .. } => assert!(!expected, "{timed:#?}"),
                RegisterResult::GaveUp { why, .. } => panic!("{why}: {timed:#?}"),
            }
        }
    }
    assert!((5_000..55_000).contains(&with_order), "{with_order}");
}

#[test]
fn counterexamples_are_non_linearizable_and_minimal() {
    let mut rng = TestXorshift(0x0fed_cba9_8765_4321);
    let mut found = 0;
    let (mut smaller, mut left_out) = (0, 0);
    while found < 5_000 {
        let timed = small(&mut rng);
        let (ops, all) = edges(&timed);
        let (RegisterResult::Violation { op, .. }, _) = search(&ops, &all, LIMITS) else {
            continue;
        };
        found += 1;
        let part = find(&ops, &all, op);
        let part = part.unwrap_or_else(|| panic!("none found near {op} of {timed:#?}"));
        assert!(
            part.minimal && part.ops.contains(&part.unexplained),
            "{part:?}"
        );
        smaller += u32::from(part.ops.len() < ops.len());
        for op in &part.ops {
            if let Some((ops, edges)) = without(&ops, &all, &part, *op) {
                left_out += 1;
                let order = has_order(&ops, &edges, u64::MAX);
                assert_eq!(order, Some(true), "{op} of {part:?} of {timed:#?}");
            }
        }
        let alone: Vec<TimedOp> = part.ops.iter().map(|op| timed[*op]).collect();
        let (ops, all) = edges(&alone);
        assert_eq!(
            has_order(&ops, &all, u64::MAX),
            Some(false),
            "{part:?} of {timed:#?}"
        );
    }
    assert!(smaller > 4_000, "{smaller}");
    assert!(left_out > 5_000, "{left_out}");
}

/// Checks that shrinking is sound: a subhistory with all the writes that its operations could have
/// observed is linearizable if the whole history is.
#[test]
fn a_linearizable_history_has_no_counterexample() {
    let mut rng = TestXorshift(0x5eed_0123_4567_89ab);
    let (mut none, mut some) = (0, 0);
    for _ in 0..40_000 {
        let timed = small(&mut rng);
        let (ops, all) = edges(&timed);
        let mut of: Vec<usize> = (0..ops.len()).collect();
        of.retain(|_| rng.below(3) > 0);
        let cut = rng.below(all.len() as u64 + 1) as usize;
        let part = part_of(&ops, &all, &of, cut);
        if has_order(&part.0, &part.1, u64::MAX) == Some(false) {
            none += 1;
            let whole = has_order(&ops, &all, u64::MAX);
            assert_eq!(whole, Some(false), "{of:?} up to {cut} of {timed:#?}");
        } else {
            some += 1;
        }
    }
    assert!(none > 5_000 && some > 5_000, "{none} and {some}");
}

#[test]
fn a_stale_read_is_shown_with_the_write_that_it_misses_and_nothing_else() {
    let op = |guard, put| RegisterOp {
        action: RegisterAction { guard, put },
        optional: false,
    };
    let write = |value| op(RegisterGuard::Any, Some(value));
    let read = |value| op(RegisterGuard::Is(value), None);
    let mut timed = Vec::new();
    for at in 0..50 {
        timed.push((write(at + 1), 10 * u64::from(at), 10 * u64::from(at) + 3));
        timed.push((read(at + 1), 10 * u64::from(at) + 4, 10 * u64::from(at) + 7));
    }
    timed[81].0 = read(40);
    let (ops, edges) = edges(&timed);
    let (RegisterResult::Violation { op, .. }, _) = search(&ops, &edges, LIMITS) else {
        panic!("not found");
    };
    let part = find(&ops, &edges, op).expect("a counterexample exists");
    assert_eq!(
        (part.ops.as_slice(), part.unexplained),
        ([80, 81].as_slice(), 81)
    );
    assert!(part.any_start && part.minimal);
}

#[test]
fn limits_are_deterministic_and_reported() {
    let mut timed = Vec::new();
    for at in 0..40 {
        let op = |guard, put| RegisterOp {
            action: RegisterAction { guard, put },
            optional: false,
        };
        timed.push((
            op(RegisterGuard::IsNot(at), Some(at)),
            0,
            100 + u64::from(at),
        ));
        timed.push((op(RegisterGuard::Is(at), None), 0, 200));
    }
    let (ops, edges) = edges(&timed);
    let limits = LinearizationLimits {
        steps: 1_000,
        ..LIMITS
    };
    let found = search(&ops, &edges, limits);
    let RegisterResult::GaveUp { why, .. } = &found.0 else {
        panic!("{found:?}");
    };
    assert!(why.contains("steps"), "{why}");
    assert_eq!(
        found,
        search(&ops, &edges, limits),
        "the search is deterministic"
    );
}
