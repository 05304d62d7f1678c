//! Tests that vacuous checks do not pass, and that results state how much they checked.

use super::*;
use crate::property::assertions::MAX_ASSERTIONS;
use crate::property::lines::MAX_LINE_BYTES;

const DONE: RunEnd = RunEnd::completed(END * MS);

/// Checks sequential operations, each given as (name, argument, completion type, result).
fn history(property: &str, operations: &[(&str, Value, HistoryStepKind, Value)]) -> CheckResult {
    let mut run = CheckerHarness::of(property);
    for (at, (f, argument, end, result)) in (0..).zip(operations) {
        run.step(2 * at, at, HistoryStepKind::Invoke, f, argument.clone());
        run.step(2 * at + 1, at, *end, f, result.clone());
    }
    run.all(&DONE)
        .into_iter()
        .find(|one| one.name.ends_with(": h"))
        .unwrap()
}

#[test]
fn a_history_needs_a_completed_operation_that_reads() {
    let null = || Value::Null;
    for (model, write, read, result) in [
        ("register", "write", "read", json!(1)),
        ("cas-register", "write", "read", json!(1)),
        ("kv", "put", "get", json!(1)),
        ("set", "add", "read", json!([1])),
        ("queue", "enqueue", "dequeue", json!(1)),
    ] {
        let property = format!("linearizable \"h\" model=\"{model}\"");
        for (written, was_read, expected) in [
            (HistoryStepKind::Fail, HistoryStepKind::Fail, Inconclusive),
            (HistoryStepKind::Info, HistoryStepKind::Info, Inconclusive),
            (HistoryStepKind::Ok, HistoryStepKind::Info, Inconclusive),
            (HistoryStepKind::Ok, HistoryStepKind::Ok, Pass),
        ] {
            let operations = [
                (write, json!(1), written, null()),
                (read, null(), was_read, result.clone()),
            ];
            let check = history(&property, &operations);
            assert_eq!(check.verdict, expected, "{model} {written:?} {was_read:?}");
        }
    }
}

#[test]
fn transactions_need_a_committed_read() {
    let append = |value, end| {
        let steps = json!([["append", "x", value]]);
        ("txn", steps.clone(), end, steps)
    };
    let read = |end| {
        (
            "txn",
            json!([["r", "x", null], ["r", "y", null]]),
            end,
            json!([["r", "x", [1]], ["r", "y", []]]),
        )
    };
    let check = |operations: &[_]| history("append-list \"h\"", operations);
    assert_eq!(
        check(&[
            append(1, HistoryStepKind::Info),
            read(HistoryStepKind::Fail)
        ])
        .verdict,
        Inconclusive
    );
    assert_eq!(
        check(&[append(1, HistoryStepKind::Ok), read(HistoryStepKind::Info)]).verdict,
        Inconclusive
    );
    let passed = check(&[
        append(1, HistoryStepKind::Ok),
        append(2, HistoryStepKind::Fail),
        append(3, HistoryStepKind::Info),
        read(HistoryStepKind::Ok),
    ]);
    assert_eq!(passed.verdict, Pass);
    assert_eq!(
        passed.checked,
        "2 transactions on 2 keys, plus 1 failed and 1 indefinite"
    );
}

#[test]
fn a_first_value_is_not_progress() {
    let mut run = CheckerHarness::of("progress \"commit\" within=\"5s\"");
    run.quiet()
        .publish(11_000, "n1", "commit", 7)
        .publish(12_000, "n1", "commit", 7);
    assert_eq!(run.verdict("progress: commit"), Inconclusive);
    assert_eq!(
        run.publish(13_000, "n1", "commit", 8)
            .verdict("progress: commit"),
        Pass
    );
}

#[test]
fn the_limit_on_assertions_hides_no_violation() {
    for properties in ["", "assertions"] {
        let mut run = CheckerHarness::of(properties);
        for number in 0..=MAX_ASSERTIONS {
            run.catalog(&number.to_string(), AlwaysOrUnreachable);
        }
        assert_eq!(run.hit(1, "late", Always, false).verdict("late"), Fail);
    }
}

#[test]
fn a_long_line_without_the_pattern_is_not_forgotten() {
    for length in [MAX_LINE_BYTES, 2 * MAX_LINE_BYTES] {
        for (start, expected) in [("no", Fail), ("ok", Pass)] {
            let mut run = CheckerHarness::of("always console=\"ok\"");
            run.console(1, "n1", &format!("{start}{}\n", "x".repeat(length - 2)));
            run.console(2, "n2", "ok\n").console(3, "n1", "ok\n");
            let all = run.all(&DONE);
            let always = all
                .iter()
                .find(|one| one.name.starts_with("always"))
                .unwrap();
            assert_eq!(
                (always.verdict, &*always.checked),
                (expected, "3 lines of 3 consoles")
            );
        }
    }
}

#[test]
fn a_failed_assertion_claims_only_what_was_reported() {
    let mut run = CheckerHarness::of("assertions");
    let failed = run
        .hit(1, "a", Always, true)
        .hit(2, "a", Always, false)
        .one("a", &DONE);
    assert_eq!(
        failed.reason,
        "the assertion was false at least once, first on n1"
    );
    assert_eq!(failed.checked, "2 reported evaluations");
}

#[test]
fn every_kind_of_property_says_how_much_it_checked() {
    let mut run = CheckerHarness::of(
        r#"always "a"; never console="x"; sometimes "a"; eventually "a"; reachable "a"; exit
        progress "v"; converge "v"; unique "v"; monotonic "v"; linearizable "h" model="kv"; append-list "h""#,
    );
    run.started(0)
        .console(1, "n1", "hello\n")
        .publish(2, "n1", "v", 1)
        .publish(3, "n1", "v", 2);
    let all = run.all(&DONE);
    assert_eq!(all.len(), 14);
    assert!(all.iter().all(|one| !one.checked.is_empty()), "{all:#?}");
    assert_eq!(
        run.one("monotonic: v", &DONE).checked,
        "2 published values from 1 node"
    );
}
