//! Tests of the linearizability checker against a brute-force oracle and on long histories.

use proptest::collection::vec;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::{ObjectVerdict, check_object};
use crate::property::history::{ClientOperation, OperationOutcome};
use crate::property::json::ExactJson;
use crate::property::sample::{apply, operation, simulated};
use chaosrun_language::plan::property::HistoryModel;

fn verdict(model: HistoryModel, operations: &[ClientOperation]) -> ObjectVerdict {
    let indices: Vec<usize> = (0..operations.len()).collect();
    check_object(model, "", operations, &indices)
}

/// The brute-force oracle: tries all orders.
fn has_order(model: HistoryModel, ops: &[ClientOperation], done: u32, state: &[ExactJson]) -> bool {
    let open = |at: usize| done & (1 << at) == 0;
    let sure_left = |at: &usize| open(*at) && ops[*at].outcome == OperationOutcome::Ok;
    if !(0..ops.len()).any(|at| sure_left(&at)) {
        return true;
    }
    let first_end = (0..ops.len())
        .filter(sure_left)
        .filter_map(|at| ops[at].returned)
        .map(|end| end.time_ns)
        .min()
        .unwrap_or(u64::MAX);
    (0..ops.len()).any(|at| {
        open(at)
            && ops[at].invoked.time_ns <= first_end
            && apply(model, state, &ops[at])
                .is_some_and(|state| has_order(model, ops, done | 1 << at, &state))
    })
}

fn small_value() -> impl Strategy<Value = Value> {
    prop_oneof![Just(Value::Null), (1..4_u8).prop_map(|v| json!(v))]
}

fn boolean_result() -> impl Strategy<Value = Value> {
    prop_oneof![Just(json!(true)), Just(json!(false)), Just(Value::Null)]
}

fn an_operation(model: HistoryModel) -> BoxedStrategy<ClientOperation> {
    let what = match model {
        HistoryModel::Set => {
            let f = prop::sample::select(vec!["add", "remove", "contains"]);
            (f, boolean_result())
                .prop_map(|(f, answer)| {
                    let answer = if f == "contains" && answer.is_null() {
                        json!(true)
                    } else {
                        answer
                    };
                    (f, json!("x"), answer)
                })
                .boxed()
        }
        HistoryModel::Queue => prop_oneof![
            (1..4_u8).prop_map(|v| ("enqueue", json!(v), Value::Null)),
            small_value().prop_map(|v| ("dequeue", Value::Null, v)),
        ]
        .boxed(),
        _ => prop_oneof![
            3 => small_value().prop_map(|v| ("read", Value::Null, v)),
            3 => (1..4_u8).prop_map(|v| ("write", json!(v), Value::Null)),
            2 => (small_value(), 1..4_u8, boolean_result())
                .prop_map(|(old, new, answer)| ("cas", json!([old, new]), answer)),
            1 => boolean_result().prop_map(|answer| ("delete", Value::Null, answer)),
        ]
        .boxed(),
    };
    (what, 0..24_u64, 0..12_u64, 0..6_u8)
        .prop_map(|((f, argument, result), begin, length, unknown)| {
            let end = (unknown > 0).then_some(begin + length);
            operation(f, argument, result, begin, end)
        })
        .boxed()
}

fn agrees(model: HistoryModel, mut ops: Vec<ClientOperation>) -> Result<(), TestCaseError> {
    ops.sort_by_key(|op| op.invoked);
    let expected = has_order(model, &ops, 0, &[]);
    match verdict(model, &ops) {
        ObjectVerdict::Holds => prop_assert!(expected, "no order, but it passes: {ops:#?}"),
        ObjectVerdict::Broken(v) => prop_assert!(!expected, "{} but: {ops:#?}", v.why),
        // Only a queue with both unknown and empty dequeues may stay undecided.
        ObjectVerdict::Undecided(why) => {
            prop_assert!(model == HistoryModel::Queue, "{why}: {ops:#?}")
        }
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1_500, ..ProptestConfig::default() })]

    #[test]
    fn values_agree_with_trying_all_orders(ops in vec(an_operation(HistoryModel::Kv), 1..9)) {
        agrees(HistoryModel::Kv, ops)?;
    }

    #[test]
    fn sets_agree_with_trying_all_orders(ops in vec(an_operation(HistoryModel::Set), 1..9)) {
        agrees(HistoryModel::Set, ops)?;
    }

    #[test]
    fn queues_agree_with_trying_all_orders(ops in vec(an_operation(HistoryModel::Queue), 1..8)) {
        agrees(HistoryModel::Queue, ops)?;
    }

    #[test]
    fn queues_of_distinct_values_agree_with_trying_all_orders(
        ops in vec(an_operation(HistoryModel::Queue), 1..8),
    ) {
        let mut next = 0;
        let ops = ops.into_iter().map(|mut op| {
            if op.f == "enqueue" {
                next += 1;
                op.argument = json!(next).into();
            }
            op
        });
        agrees(HistoryModel::Queue, ops.collect())?;
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, ..ProptestConfig::default() })]

    #[test]
    fn simulated_histories_are_linearizable(seed in any::<u64>()) {
        for model in [HistoryModel::Kv, HistoryModel::Set, HistoryModel::Queue] {
            let ops = simulated(model, 300, 6, seed);
            match verdict(model, &ops) {
                ObjectVerdict::Holds => {}
                // The checker does not try every assignment of dequeues with unknown outcomes.
                ObjectVerdict::Undecided(_) if model == HistoryModel::Queue => {}
                other => prop_assert!(false, "{other:?}"),
            }
        }
    }
}

#[test]
fn a_stale_read_in_a_long_history_is_found() {
    let mut ops = simulated(HistoryModel::Kv, 3_000, 8, 7);
    let reads: Vec<usize> = (1_000..ops.len())
        .filter(|at| ops[*at].f == "read" && ops[*at].returned.is_some())
        .collect();
    let read = reads[reads.len() / 2];
    assert_eq!(verdict(HistoryModel::Kv, &ops), ObjectVerdict::Holds);
    ops[read].result = json!(3).into();
    let ObjectVerdict::Broken(violation) = verdict(HistoryModel::Kv, &ops) else {
        panic!("not found");
    };
    assert_eq!(violation.operation, read);
    let expected = "read 3, which no write can have stored";
    assert!(violation.why.ends_with(expected), "{}", violation.why);
    let (label, part) = &violation.shown[1];
    assert_eq!(*label, super::COUNTEREXAMPLE_LABEL);
    // No operation wrote this value, so the read alone is the counterexample.
    assert_eq!(part, &[read]);
}

/// Makes a late read return a value that was overwritten long before. Returns the index of that
/// read.
fn inject_stale_read(ops: &mut [ClientOperation]) -> usize {
    let reads: Vec<usize> = (0..ops.len())
        .filter(|at| ops[*at].f == "read" && ops[*at].returned.is_some())
        .filter(|at| !ops[*at].result.is_null())
        .collect();
    let (early, late) = (reads[reads.len() / 4], reads[reads.len() * 3 / 4]);
    assert_ne!(ops[early].result, ops[late].result);
    ops[late].result = ops[early].result.clone();
    late
}

#[test]
#[ignore = "merge: takes seconds"]
fn histories_of_many_clients_are_decided() {
    for model in [
        HistoryModel::Register,
        HistoryModel::CasRegister,
        HistoryModel::Kv,
    ] {
        for open in [20, 50] {
            let mut ops = simulated(model, 10_000, open, 1);
            let unknown = ops.iter().filter(|op| op.returned.is_none()).count();
            assert!((400..600).contains(&unknown), "{unknown}");
            assert_eq!(
                verdict(model, &ops),
                ObjectVerdict::Holds,
                "{model:?} {open}"
            );
            let late = inject_stale_read(&mut ops);
            let ObjectVerdict::Broken(violation) = verdict(model, &ops) else {
                panic!("{model:?} {open}: not found");
            };
            let (label, part) = &violation.shown[1];
            assert_eq!(*label, super::COUNTEREXAMPLE_LABEL, "{model:?} {open}");
            assert!(part.contains(&late), "{model:?} {open}: {late} in {part:?}");
            assert!(part.len() < 8, "{part:?}");
            assert!(violation.part.is_some_and(|facts| facts.minimal));
            let alone: Vec<ClientOperation> = part.iter().map(|at| ops[*at].clone()).collect();
            assert!(matches!(verdict(model, &alone), ObjectVerdict::Broken(_)));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 3_000, ..ProptestConfig::default() })]

    #[test]
    fn queue_counterexamples_are_non_linearizable_and_minimal(
        ops in vec(an_operation(HistoryModel::Queue), 1..8),
        distinct in any::<bool>(),
    ) {
        let mut ops = ops;
        let mut next = 0;
        for op in ops.iter_mut().filter(|op| distinct && op.f == "enqueue") {
            next += 1;
            op.argument = json!(next).into();
        }
        ops.sort_by_key(|op| op.invoked);
        if let ObjectVerdict::Broken(violation) = verdict(HistoryModel::Queue, &ops) {
            let part = &violation.shown[0].1;
            let part: Vec<ClientOperation> = part.iter().map(|at| ops[*at].clone()).collect();
            prop_assert!(!has_order(HistoryModel::Queue, &part, 0, &[]), "{part:#?} of {ops:#?}");
            let value = |op: &ClientOperation| match op.f.as_str() {
                "enqueue" => (op.argument.clone(), 0),
                _ if op.outcome != OperationOutcome::Ok => (json!("?").into(), 0),
                _ if op.result.is_null() => (ExactJson::Null, op.invoked.seq),
                _ => (op.result.clone(), 0),
            };
            let unknown = part.iter().any(|op| op.f == "dequeue" && op.outcome != OperationOutcome::Ok);
            for left_out in part.iter().map(value).filter(|_| !unknown) {
                let fewer = part.iter().filter(|op| value(op) != left_out).cloned();
                let fewer: Vec<ClientOperation> = fewer.collect();
                prop_assert!(has_order(HistoryModel::Queue, &fewer, 0, &[]), "{fewer:#?} of {ops:#?}");
            }
        }
    }
}

#[test]
fn a_lost_value_of_a_long_queue_is_found() {
    let ops = simulated(HistoryModel::Queue, 3_000, 8, 7);
    let taken: Vec<usize> = (1_000..ops.len())
        .filter(|at| ops[*at].f == "dequeue" && !ops[*at].result.is_null())
        .collect();
    let (a, b) = (taken[10], taken[60]);
    let mut swapped = ops.clone();
    let (first, second) = (ops[a].result.clone(), ops[b].result.clone());
    swapped[a].result = second;
    swapped[b].result = first.clone();
    assert!(matches!(
        verdict(HistoryModel::Queue, &swapped),
        ObjectVerdict::Broken(_)
    ));
    let mut twice = ops;
    twice[b].result = first;
    let ObjectVerdict::Broken(violation) = verdict(HistoryModel::Queue, &twice) else {
        panic!("not found");
    };
    assert!(violation.why.contains("twice"), "{}", violation.why);
}

#[test]
fn unknown_operations_are_undecided() {
    let ops = [operation("increment", json!(1), Value::Null, 0, Some(1))];
    for model in [
        HistoryModel::Register,
        HistoryModel::Set,
        HistoryModel::Queue,
    ] {
        assert!(matches!(verdict(model, &ops), ObjectVerdict::Undecided(_)));
    }
    let ops = [operation("cas", json!([1, 2]), Value::Null, 0, Some(1))];
    assert!(matches!(
        verdict(HistoryModel::Register, &ops),
        ObjectVerdict::Undecided(_)
    ));
    assert!(matches!(
        verdict(HistoryModel::CasRegister, &ops),
        ObjectVerdict::Broken(_)
    ));
}

#[test]
fn too_many_open_operations_are_undecided() {
    let ops: Vec<ClientOperation> = (0..600)
        .map(|at| operation("write", json!(at), Value::Null, at, Some(1_000 + at)))
        .collect();
    assert!(matches!(
        verdict(HistoryModel::Register, &ops),
        ObjectVerdict::Undecided(_)
    ));
}

#[test]
fn operations_that_touch_are_concurrent() {
    let touching = [
        operation("write", json!(1), Value::Null, 0, Some(10)),
        operation("read", Value::Null, Value::Null, 10, Some(20)),
    ];
    assert_eq!(
        verdict(HistoryModel::Register, &touching),
        ObjectVerdict::Holds
    );
    let apart = [
        operation("write", json!(1), Value::Null, 0, Some(10)),
        operation("read", Value::Null, Value::Null, 11, Some(20)),
    ];
    assert!(matches!(
        verdict(HistoryModel::Register, &apart),
        ObjectVerdict::Broken(_)
    ));
}
