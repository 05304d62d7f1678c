//! The verdicts of the store's checker, from the steps of a driver and the faults between them.

use serde_json::{Value, json};

use super::*;
use crate::outcome::Verdict;
use crate::property::assertions::AssertionsChecker;
use crate::property::observation::{AssertionHit, AssertionKind, AssertionSite};

fn write(id: u64, changes: Value) -> Value {
    json!({"step": "write", "id": id, "changes": changes})
}

fn answer(id: u64, is_applied: bool) -> Value {
    json!({"step": "acknowledged", "id": id, "is_applied": is_applied})
}

fn read(values: Value) -> Value {
    json!({"step": "read", "values": values})
}

fn step(name: &str) -> Value {
    json!({"step": name, "what": "it", "error": "it exited", "output": "", "is_unwritable": false})
}

/// A string starts a fault of that class, and null ends it. A number lets that many seconds pass.
fn judge(is_finite: bool, steps: &[Value]) -> CheckResult {
    let mut checker = StoreChecker::new("recovers", "kv", "db", is_finite);
    let times = steps.iter().scan(0, |now_ns, step| {
        *now_ns += step.as_u64().unwrap_or(0) * 1_000_000_000;
        Some(*now_ns)
    });
    let mut times = [0].into_iter().chain(times);
    let kinds = steps.iter().cloned().map(|mut details| match details {
        Value::Number(_) => ObservationKind::FaultEnded { id: 0 },
        Value::String(class) => ObservationKind::FaultBegan {
            id: 1,
            class,
            nodes: Vec::new(),
        },
        Value::Null => ObservationKind::FaultEnded { id: 1 },
        _ => {
            details["workload"] = "kv".into();
            ObservationKind::Event {
                name: STORE_EVENT.to_owned(),
                details,
            }
        }
    });
    for (seq, kind) in (0..).zip(
        [ObservationKind::Phase(RunPhase::Quiet)]
            .into_iter()
            .chain(kinds),
    ) {
        checker.observe(&Observation {
            seq,
            time_ns: times.next().unwrap(),
            node: Some("db"),
            pid: None,
            kind,
        });
    }
    checker.finish(&RunEnd::completed(20_000_000_000)).remove(0)
}

/// The symptom of reading `values` after the same few writes, or `None` if that passes.
fn after_writes(values: Value) -> Option<String> {
    let steps = [
        write(1, json!({"a": "1:old", "b": "1:old"})),
        answer(1, true),
        write(2, json!({"a": "1:unanswered"})),
        write(3, json!({"a": "1:new", "b": null})),
        answer(3, true),
        write(4, json!({"b": "1:refused"})),
        answer(4, false),
        write(5, json!({"a": "1:open", "b": "1:open"})),
        read(values),
        step("done"),
    ];
    Some(judge(true, &steps))
        .filter(|result| result.verdict != Verdict::Pass)
        .map(|result| result.symptom())
}

#[test]
fn a_store_may_have_an_interrupted_write_only_as_a_whole() {
    assert_eq!(
        after_writes(json!({"a": "1:new", "b": null, "c": null})),
        None
    );
    assert_eq!(after_writes(json!({"a": "1:open", "b": "1:open"})), None);
    for values in [
        json!({"a": "1:open", "b": null}),
        json!({"a": "1:new", "b": "1:open"}),
    ] {
        assert_eq!(after_writes(values).unwrap(), "partial transaction");
    }
}

#[test]
fn old_missing_and_foreign_values_fail() {
    for values in [
        json!({"a": "1:old"}),
        json!({"a": "1:unanswered"}),
        json!({"a": null}),
        json!({"b": "1:old"}),
    ] {
        assert_eq!(after_writes(values).unwrap(), "lost write");
    }
    for values in [
        json!({"a": "2:new"}),
        json!({"b": "1:refused"}),
        json!({"c": "1:new"}),
    ] {
        assert_eq!(after_writes(values).unwrap(), "wrong value");
    }
}

#[test]
fn only_a_fault_during_an_attempt_excuses_its_failure() {
    let [start, failed, done] = ["start", "failed", "done"].map(step);
    let verdict = |steps: &[&Value]| {
        judge(
            true,
            &Vec::from_iter(steps.iter().copied().chain([&done]).cloned()),
        )
        .verdict
    };
    let (error, kill, end) = (&json!("disk"), &json!("process"), &Value::Null);
    assert_eq!(verdict(&[&start, &failed]), Verdict::Fail);
    assert_eq!(verdict(&[&start, error, end, &failed]), Verdict::Pass);
    assert_eq!(verdict(&[error, &start, &failed, end]), Verdict::Pass);
    assert_eq!(
        verdict(&[&start, error, end, &start, &failed]),
        Verdict::Fail
    );
    assert_eq!(
        verdict(&[&start, kill, &start, &failed, end]),
        Verdict::Fail
    );
}

#[test]
fn a_full_disk_excuses_failures_only_for_a_while_after_its_end() {
    let verdict = |seconds| {
        let steps = [
            json!("disk"),
            json!(1),
            Value::Null,
            json!(seconds),
            step("start"),
            step("failed"),
            step("done"),
        ];
        judge(true, &steps).verdict
    };
    assert_eq!([1, 6].map(verdict), [Verdict::Pass, Verdict::Fail]);
}

#[test]
fn a_store_must_be_verified_after_the_last_fault() {
    let [start, failed, verified] = ["start", "failed", "verified"].map(step);
    let (error, end) = (json!("disk"), Value::Null);
    assert_eq!(
        judge(true, std::slice::from_ref(&verified)).verdict,
        Verdict::Inconclusive
    );
    assert_eq!(judge(false, &[]).verdict, Verdict::Inconclusive);
    assert_eq!(
        judge(false, &[verified.clone(), error.clone(), end.clone()]).verdict,
        Verdict::Inconclusive
    );
    assert_eq!(
        judge(false, &[error.clone(), end.clone(), verified]).verdict,
        Verdict::Pass
    );
    assert_eq!(
        judge(false, &[start, error, end, failed]).failure,
        Some(FindingKind::Liveness)
    );
    assert_eq!(
        judge(true, &[json!({"step": "read"}), step("done")]).verdict,
        Verdict::Inconclusive
    );
}

#[test]
fn the_cause_is_the_line_with_the_error() {
    for (output, cause) in [
        ("opening\nerror: bad magic\nbye\n", "error: bad magic … bye"),
        ("error: page 1\nerror: page 2\n", "error: page 1"),
        ("error: bad magic\n\tat main\n", "error: bad magic"),
        (
            "thread 'main' panicked at src/db.rs:7:1:\nbad magic\nnote: run with\n",
            "bad magic",
        ),
        (
            "Traceback (most recent call last):\n  raise Error(x)\nError: bad magic\n",
            "Error: bad magic",
        ),
        ("one\ntwo\n", "two"),
    ] {
        assert_eq!(
            command_failure("it exited".to_owned(), output).0,
            format!("it exited: {cause}")
        );
    }
}

#[test]
fn a_routine_error_does_not_merge_different_failures() {
    let noise = "error: unclean shutdown ".repeat(20);
    let symptom = |last| command_failure(String::new(), &format!("{noise}\n{last}")).1;
    assert_ne!(symptom("lost mail 1"), symptom("no queue"));
    assert_eq!(symptom("lost mail 1"), symptom("lost mail 2"));
}

#[test]
fn only_an_unreachable_assertion_in_the_attempt_of_an_io_error_is_excused() {
    for (class, next_step, kind, fails) in [
        ("disk", "write", AssertionKind::Unreachable, false),
        ("disk", "start", AssertionKind::Unreachable, true),
        ("disk", "write", AssertionKind::Always, true),
        ("process", "write", AssertionKind::Unreachable, true),
    ] {
        let inner = AssertionsChecker::for_violations_only(&[], Default::default());
        let mut checker = give_up::StoreAssertions::new(inner);
        let site = AssertionSite {
            message: "gives up".into(),
            kind,
            location: None,
        };
        for kind in [
            ObservationKind::FaultBegan {
                id: 1,
                class: class.into(),
                nodes: Vec::new(),
            },
            ObservationKind::Event {
                name: STORE_EVENT.into(),
                details: step(next_step),
            },
            ObservationKind::Assert(AssertionHit {
                site,
                condition: false,
                details: Value::Null,
            }),
        ] {
            checker.observe(&Observation {
                seq: 0,
                time_ns: 0,
                node: Some("db"),
                pid: None,
                kind,
            });
        }
        assert_eq!(checker.has_failed(), fails, "{class} {next_step} {kind:?}");
    }
}
