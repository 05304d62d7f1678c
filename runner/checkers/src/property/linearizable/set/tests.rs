//! Tests of whole-set reads, including a comparison with a brute-force checker.

use super::*;
use crate::property::sample::{Xorshift, operation};
use serde_json::{Value, json};

/// Checks a history of adds, given as (element, begin, end), and reads, given as (list, begin,
/// end).
fn verdict(adds: &[(u64, u64, Option<u64>)], reads: &[(Value, u64, u64)]) -> ObjectVerdict {
    let mut all = Vec::new();
    for (element, begin, end) in adds {
        all.push(operation("add", json!(element), Value::Null, *begin, *end));
    }
    let elements: Vec<Vec<usize>> = (0..all.len()).map(|at| vec![at]).collect();
    let elements: Vec<&[usize]> = elements.iter().map(Vec::as_slice).collect();
    for (list, begin, end) in reads {
        all.push(operation(
            "read",
            Value::Null,
            list.clone(),
            *begin,
            Some(*end),
        ));
    }
    let reads: Vec<usize> = (adds.len()..all.len()).collect();
    check_whole_set("", &all, &elements, &reads)
}

#[test]
fn whole_set_reads_constrain_every_element() {
    let adds = [(1, 0, Some(10)), (2, 20, Some(30)), (3, 5, None)];
    let holds = |reads: &[(Value, u64, u64)]| verdict(&adds, reads) == ObjectVerdict::Holds;
    let broken =
        |reads: &[(Value, u64, u64)]| matches!(verdict(&adds, reads), ObjectVerdict::Broken(_));
    assert!(holds(&[
        (json!([1]), 12, 14),
        (json!([1, 2]), 25, 26),
        (json!([2, 1]), 40, 50)
    ]));
    assert!(holds(&[(json!([]), 0, 3), (json!([3, 1.0]), 12, 14)]));
    assert!(broken(&[(json!([2]), 40, 50)]), "1 is lost");
    assert!(broken(&[(json!([1, 2, 4]), 40, 50)]), "4 was never added");
    assert!(
        broken(&[(json!([1, 2]), 12, 14)]),
        "2 is read before it is added"
    );
    assert!(
        broken(&[(json!([1, 2, 3]), 40, 50), (json!([1, 2]), 60, 70)]),
        "3 is lost"
    );
    let undecided = verdict(&adds, &[(Value::Null, 40, 50)]);
    assert!(matches!(undecided, ObjectVerdict::Undecided(_)));
}

#[test]
fn two_reads_that_disagree_are_a_violation_though_each_element_has_an_order() {
    let adds = [(1, 0, Some(100)), (2, 0, Some(100))];
    let found = verdict(&adds, &[(json!([1]), 10, 90), (json!([2]), 10, 90)]);
    let ObjectVerdict::Broken(violation) = found else {
        panic!("{found:?}");
    };
    assert_eq!(violation.shown[1], (COUNTEREXAMPLE_LABEL, vec![2, 3]));
    let agree = verdict(&adds, &[(json!([1]), 10, 90), (json!([1, 2]), 10, 90)]);
    assert_eq!(agree, ObjectVerdict::Holds);
}

#[test]
fn a_read_with_a_later_add_but_not_an_earlier_one_is_a_violation() {
    // The read contains 3 but not 2, although 2 was added before the add of 3 started.
    let adds = [(2, 10, Some(20)), (3, 30, Some(40))];
    let found = verdict(&adds, &[(json!([3]), 5, 90)]);
    let ObjectVerdict::Broken(violation) = found else {
        panic!("{found:?}");
    };
    assert_eq!(violation.shown[1], (COUNTEREXAMPLE_LABEL, vec![1, 0, 2]));
}

/// A short random history of a set with three elements.
fn small(rng: &mut Xorshift, has_removes: bool) -> Vec<ClientOperation> {
    let count = 2 + rng.below(6);
    let mut out = Vec::new();
    for _ in 0..count {
        let begin = rng.below(12);
        let end = (rng.below(6) > 0).then(|| begin + rng.below(8));
        let element = json!(1 + rng.below(3));
        let result = [Value::Null, json!(true), json!(false)][rng.below(3) as usize].clone();
        let list: Vec<u64> = (1..4).filter(|_| rng.below(2) == 0).collect();
        out.push(match rng.below(if has_removes { 6 } else { 5 }) {
            0 | 1 => operation("add", element, result, begin, end),
            2 => {
                let result = json!(!matches!(result, Value::Bool(false)));
                operation("contains", element, result, begin, end)
            }
            3 | 4 => operation("read", Value::Null, json!(list), begin, end),
            _ => operation("remove", element, result, begin, end),
        });
    }
    out
}

/// The brute-force oracle: tries all orders.
fn has_order(ops: &[ClientOperation], done: u32, set: &BTreeSet<ExactJson>) -> bool {
    let left = |at: &usize| done & (1 << at) == 0;
    let sure = |at: &usize| left(at) && ops[*at].outcome == OperationOutcome::Ok;
    let Some(first_end) = (0..ops.len())
        .filter(sure)
        .filter_map(|at| ops[at].returned)
        .map(|end| end.time_ns)
        .min()
    else {
        return true;
    };
    (0..ops.len())
        .filter(left)
        .filter(|at| ops[*at].invoked.time_ns <= first_end)
        .any(|at| {
            let op = &ops[at];
            let there = set.contains(&op.argument);
            let result = op.result.as_bool().filter(|_| sure(&at));
            let mut after = set.clone();
            let fits = match op.f.as_str() {
                "read" => {
                    let list = op.result.as_array().unwrap_or_default();
                    !sure(&at) || list.iter().cloned().collect::<BTreeSet<_>>() == *set
                }
                "contains" => result.is_none_or(|result| result == there),
                "add" => {
                    after.insert(op.argument.clone());
                    result.is_none_or(|result| result != there)
                }
                _ => {
                    after.remove(&op.argument);
                    result.is_none_or(|result| result == there)
                }
            };
            fits && has_order(ops, done | 1 << at, &after)
        })
}

fn check(ops: &[ClientOperation]) -> ObjectVerdict {
    let mut elements: BTreeMap<&ExactJson, Vec<usize>> = BTreeMap::new();
    for (at, op) in ops.iter().enumerate().filter(|(_, op)| op.f != "read") {
        elements.entry(&op.argument).or_default().push(at);
    }
    let elements: Vec<&[usize]> = elements.values().map(Vec::as_slice).collect();
    let reads: Vec<usize> = (0..ops.len()).filter(|at| ops[*at].f == "read").collect();
    check_whole_set("", ops, &elements, &reads)
}

#[test]
fn whole_sets_agree_with_trying_all_orders() {
    let mut rng = Xorshift(0x0123_4567_89ab_cdef);
    for has_removes in [false, true] {
        let mut orders = [0, 0];
        let cases = chaosrun_test_support::cases(30_000);
        for _ in 0..cases {
            let ops = small(&mut rng, has_removes);
            let expected = has_order(&ops, 0, &BTreeSet::new());
            orders[usize::from(expected)] += 1;
            match check(&ops) {
                ObjectVerdict::Holds => assert!(expected, "{ops:#?}"),
                ObjectVerdict::Broken(violation) => {
                    assert!(!expected, "{}: {ops:#?}", violation.why)
                }
                ObjectVerdict::Undecided(why) => panic!("{why}: {ops:#?}"),
            }
        }
        assert!(orders.iter().all(|count| *count > cases / 10), "{orders:?}");
    }
}
