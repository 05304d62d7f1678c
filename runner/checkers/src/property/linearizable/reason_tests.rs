//! Tests of the words in which a violation is explained.

use chaosrun_language::plan::property::HistoryModel::CasRegister;
use serde_json::{Value, json};

use super::{ObjectVerdict, check_object, origin};
use crate::property::history::{ClientOperation, OperationOutcome};
use crate::property::sample::operation;

type Step = (&'static str, Value, Value);

fn write(value: u64) -> Step {
    ("write", json!(value), Value::Null)
}

fn read(value: u64) -> Step {
    ("read", Value::Null, json!(value))
}

fn in_sequence(steps: &[Step]) -> Vec<ClientOperation> {
    let timed = (1..).zip(steps.iter().cloned());
    timed
        .map(|(number, (f, argument, result))| {
            operation(f, argument, result, 10 * number, Some(10 * number + 1))
        })
        .collect()
}

#[test]
fn later_operations_tell_a_stale_read_from_a_lost_write() {
    let reason = |later: &[Step]| {
        let operations = in_sequence(&[&[write(1), write(2), read(1)], later].concat());
        match check_object(
            CasRegister,
            "",
            &operations,
            &Vec::from_iter(0..operations.len()),
        ) {
            ObjectVerdict::Broken(violation) => violation.why,
            other => panic!("{other:?}"),
        }
    };
    assert!(reason(&[read(2)]).starts_with("stale read:"));
    assert!(reason(&[write(3), read(3), read(1)]).starts_with("stale read:"));
    assert!(reason(&[read(1)]).contains("write of 2 was lost"));
    assert!(reason(&[("cas", json!([1, 3]), json!(true))]).contains("write of 2 was lost"));
    assert!(reason(&[write(3), read(3)]).starts_with("stale read or lost write:"));
}

#[test]
fn an_impossible_value_is_traced_to_the_request_that_had_it() {
    let source = |first: Step, change: fn(&mut ClientOperation)| {
        let mut operations = in_sequence(&[first, read(7)]);
        change(&mut operations[0]);
        origin::explain(CasRegister, &operations, 1).map(|(_, why)| why)
    };
    assert_eq!(
        source(write(7), |it| it.outcome = OperationOutcome::Fail).unwrap(),
        "it came from a `write` that was rejected"
    );
    assert_eq!(
        source(("cas", json!([1, 7]), json!(false)), |_| {}).unwrap(),
        "it came from a `cas` that reported no change"
    );
    assert_eq!(
        source(write(7), |it| it.key = Some("b".into())).unwrap(),
        "it was written to `b`"
    );
    assert_eq!(source(write(7), |_| {}), None);
    assert_eq!(
        source(write(8), |it| it.outcome = OperationOutcome::Fail),
        None
    );
}
