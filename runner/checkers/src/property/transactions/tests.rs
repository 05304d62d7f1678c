//! Tests of known anomalies, and comparisons with a brute-force checker on small histories.

mod oracles;

use std::collections::BTreeMap;

use proptest::prelude::*;
use serde_json::{Value, json};

use super::check_history;
use crate::property::history::{ClientOperation, OperationOutcome};
use crate::property::json::ExactJson;
use chaosrun_language::plan::property::ConsistencyLevel as Level;

const LEVELS: [Level; 4] = [
    Level::ReadCommitted,
    Level::SnapshotIsolation,
    Level::Serializable,
    Level::StrictSerializable,
];

/// A transaction that runs `steps` from `begin` to `end`. Without `end`, its outcome is unknown.
fn txn(steps: Value, begin: u64, end: Option<u64>) -> ClientOperation {
    let result = end.map_or(Value::Null, |_| steps.clone());
    crate::property::sample::operation("txn", steps, result, begin, end)
}

/// Concurrent transactions.
fn concurrent(all: &[Value]) -> Vec<ClientOperation> {
    all.iter()
        .map(|steps| txn(steps.clone(), 0, Some(100)))
        .collect()
}

/// The anomaly found at each of [`LEVELS`], or an empty string.
fn anomalies_by_level(history: &[ClientOperation]) -> [&'static str; 4] {
    LEVELS.map(|level| match check_history(history, level) {
        Ok(Some(anomaly)) => anomaly.name,
        Ok(None) => "",
        Err(_) => "undecided",
    })
}

#[test]
fn each_level_reports_the_anomalies_it_forbids() {
    let cases: [(&str, Vec<ClientOperation>, [&str; 4]); 7] = [
        (
            "writes in two orders",
            concurrent(&[
                json!([["append", "x", 1], ["append", "y", 1]]),
                json!([["append", "x", 2], ["append", "y", 2]]),
                json!([["r", "x", [1, 2]]]),
                json!([["r", "y", [2, 1]]]),
            ]),
            ["G0"; 4],
        ),
        (
            "each reads the other's write",
            concurrent(&[
                json!([["append", "x", 1], ["r", "y", [1]]]),
                json!([["append", "y", 1], ["r", "x", [1]]]),
            ]),
            ["G1c"; 4],
        ),
        (
            "a lost update",
            concurrent(&[
                json!([["r", "x", []], ["append", "x", 1]]),
                json!([["r", "x", []], ["append", "x", 2]]),
                json!([["r", "x", [1, 2]]]),
            ]),
            ["", "G-single", "G-single", "G-single"],
        ),
        (
            "write skew",
            concurrent(&[
                json!([["r", "x", []], ["append", "y", 1]]),
                json!([["r", "y", []], ["append", "x", 1]]),
            ]),
            ["", "", "G2-item", "G2-item"],
        ),
        (
            "a stale read",
            vec![
                txn(json!([["append", "x", 1]]), 0, Some(10)),
                txn(json!([["r", "x", []]]), 20, Some(30)),
            ],
            ["", "", "", "G-single-realtime"],
        ),
        (
            "two reads that differ",
            concurrent(&[
                json!([["append", "x", 1]]),
                json!([["r", "x", []], ["r", "x", [1]]]),
            ]),
            ["", "internal", "internal", "internal"],
        ),
        (
            "nothing wrong",
            concurrent(&[
                json!([["append", "x", 1], ["r", "x", [1]]]),
                json!([["r", "x", [1]], ["append", "x", 2]]),
            ]),
            [""; 4],
        ),
    ];
    for (case, history, expected) in cases {
        assert_eq!(anomalies_by_level(&history), expected, "{case}");
    }
}

#[test]
fn snapshot_isolation_forbids_concurrent_appends_that_nobody_reads() {
    let lost = concurrent(&[
        json!([["r", "x", []], ["append", "x", 1]]),
        json!([["r", "x", []], ["append", "x", 2]]),
    ]);
    assert_eq!(
        anomalies_by_level(&lost),
        ["", "lost update", "lost update", "lost update"]
    );
    let mut aborted = lost;
    aborted[1].outcome = OperationOutcome::Fail;
    assert_eq!(anomalies_by_level(&aborted), [""; 4]);
    // Write skew on x and y shows that the appends to z were concurrent.
    let conflict = concurrent(&[
        json!([["r", "x", []], ["append", "y", 1], ["append", "z", 1]]),
        json!([["r", "y", []], ["append", "x", 1], ["append", "z", 2]]),
    ]);
    assert_eq!(
        anomalies_by_level(&conflict),
        ["", "write conflict", "G2-item", "G2-item"]
    );
    let blind = concurrent(&[
        json!([["r", "x", []], ["append", "x", 1]]),
        json!([["append", "x", 2]]),
    ]);
    assert_eq!(anomalies_by_level(&blind), [""; 4]);
}

#[test]
fn a_long_fork_is_g_nonadjacent() {
    let history = concurrent(&[
        json!([["append", "x", 1]]),
        json!([["append", "y", 1]]),
        json!([["r", "x", [1]], ["r", "y", []]]),
        json!([["r", "x", []], ["r", "y", [1]]]),
    ]);
    assert_eq!(
        anomalies_by_level(&history),
        ["", "G-nonadjacent", "G-nonadjacent", "G-nonadjacent"]
    );
}

#[test]
fn a_transaction_cannot_read_its_own_later_append() {
    let history = concurrent(&[json!([["r", "x", [1]], ["append", "x", 1]])]);
    assert_eq!(anomalies_by_level(&history), ["future read"; 4]);
}

#[test]
fn a_read_without_a_result_is_not_an_empty_list() {
    let mut history = [
        txn(json!([["append", "x", 1]]), 0, Some(10)),
        txn(json!([["r", "x", null]]), 20, Some(30)),
    ];
    history[1].result = ExactJson::Null;
    assert_eq!(anomalies_by_level(&history), ["undecided"; 4]);
}

#[test]
fn a_graph_with_edges_left_out_does_not_pass() {
    let pair = |value| [json!([["append", "x", value]]), json!([["r", "x", []]])];
    let history = concurrent(&(0..1_100).flat_map(pair).collect::<Vec<_>>());
    assert_eq!(check_history(&history, Level::ReadCommitted), Ok(None));
    assert!(check_history(&history, Level::Serializable).is_err());
}

#[test]
fn dirty_reads_are_found_at_every_level() {
    let mut aborted = concurrent(&[json!([["append", "x", 1]]), json!([["r", "x", [1]]])]);
    aborted[0].outcome = OperationOutcome::Fail;
    assert_eq!(anomalies_by_level(&aborted), ["G1a"; 4]);
    let intermediate = concurrent(&[
        json!([["append", "x", 1], ["append", "x", 2]]),
        json!([["r", "x", [1]]]),
    ]);
    assert_eq!(anomalies_by_level(&intermediate), ["G1b"; 4]);
    let garbage = concurrent(&[json!([["r", "x", [1]]])]);
    assert_eq!(anomalies_by_level(&garbage), ["garbage read"; 4]);
    let twice = concurrent(&[json!([["append", "x", 1]]), json!([["r", "x", [1, 1]]])]);
    assert_eq!(anomalies_by_level(&twice), ["duplicate"; 4]);
    let orders = concurrent(&[
        json!([["append", "x", 1]]),
        json!([["append", "x", 2]]),
        json!([["r", "x", [1]]]),
        json!([["r", "x", [2]]]),
    ]);
    assert_eq!(anomalies_by_level(&orders), ["incompatible order"; 4]);
}

#[test]
fn a_transaction_of_unknown_outcome_counts_once_it_is_read() {
    let history = [
        txn(json!([["append", "x", 1], ["append", "y", 1]]), 0, None),
        txn(json!([["r", "x", [1]]]), 10, Some(20)),
        txn(json!([["r", "y", []]]), 30, Some(40)),
    ];
    assert_eq!(anomalies_by_level(&history)[3], "G-single-realtime");
    assert_eq!(anomalies_by_level(&history[..1]), [""; 4]);
}

#[test]
fn malformed_transactions_are_undecided() {
    for steps in [
        json!(1),
        json!([1]),
        json!([["r", "x"]]),
        json!([["w", "x", 1]]),
    ] {
        assert_eq!(
            anomalies_by_level(&[txn(steps, 0, Some(1))]),
            ["undecided"; 4]
        );
    }
    let twice = concurrent(&[json!([["append", "x", 1]]), json!([["append", "x", 1]])]);
    assert_eq!(anomalies_by_level(&twice), ["undecided"; 4]);
}

#[test]
fn the_proof_names_each_step_of_the_cycle() {
    let history = concurrent(&[
        json!([["r", "x", []], ["append", "y", 1]]),
        json!([["r", "y", []], ["append", "x", 1]]),
    ]);
    let anomaly = check_history(&history, Level::Serializable)
        .unwrap()
        .unwrap();
    assert_eq!(anomaly.txns.len(), 2);
    assert_eq!(
        anomaly.proof,
        [
            "T1 before T2: T1 read key x and missed T2's append of 1 (rw)",
            "T2 before T1: T2 read key y and missed T1's append of 1 (rw)",
        ]
    );
}

type ListContents = BTreeMap<String, Vec<ExactJson>>;

/// Applies a transaction to `lists`. Returns `None` if one of its reads does not match.
fn execute(lists: &ListContents, operation: &ClientOperation) -> Option<ListContents> {
    let mut lists = lists.clone();
    for step in operation.argument.as_array().unwrap() {
        let step = step.as_array().unwrap();
        let list = lists.entry(step[1].to_string()).or_default();
        if step[0] == ExactJson::String("append".into()) {
            list.push(step[2].clone());
        } else if operation.outcome == OperationOutcome::Ok
            && step[2].as_array() != Some(list.as_slice())
        {
            return None;
        }
    }
    Some(lists)
}

/// Tries all serial orders.
fn is_serializable(all: &[ClientOperation], done: u32, lists: &ListContents, strict: bool) -> bool {
    let left = |at: &usize| done & (1 << at) == 0 && all[*at].outcome == OperationOutcome::Ok;
    if !(0..all.len()).any(|at| left(&at)) {
        return true;
    }
    let ends = (0..all.len())
        .filter(left)
        .filter_map(|at| all[at].returned);
    let first_end = ends.map(|end| end.time_ns).min().unwrap_or(u64::MAX);
    (0..all.len()).any(|at| {
        let in_time = !strict || all[at].invoked.time_ns <= first_end;
        let open = done & (1 << at) == 0 && all[at].outcome != OperationOutcome::Fail;
        open && in_time
            && execute(lists, &all[at])
                .is_some_and(|lists| is_serializable(all, done | 1 << at, &lists, strict))
    })
}

/// A generated transaction: its steps as (is append, key), the time from its start to its commit,
/// the time from its commit to its end, and a number that is 0 for an unknown outcome.
type TxnShape = (Vec<(bool, u8)>, u64, u64, u8);

/// A strictly serializable history whose transactions commit in the order of `shapes`.
fn serial(shapes: &[TxnShape]) -> Vec<ClientOperation> {
    let mut lists: BTreeMap<String, Vec<Value>> = BTreeMap::new();
    let mut next = 0;
    let mut out = Vec::new();
    for (at, (steps, before, after, luck)) in shapes.iter().enumerate() {
        let mut done = Vec::new();
        for (append, key) in steps {
            let key = json!(format!("k{key}"));
            let list = lists.entry(key.to_string()).or_default();
            if *append {
                next += 1;
                list.push(json!(next));
                done.push(json!(["append", key, next]));
            } else {
                done.push(json!(["r", key, list]));
            }
        }
        let effect = at as u64 * 10 + 100;
        let end = (*luck > 0).then_some(effect + after);
        out.push(txn(json!(done), effect - before, end));
    }
    out
}

fn shapes() -> impl Strategy<Value = Vec<TxnShape>> {
    let step = (any::<bool>(), 0..3_u8);
    let steps = prop::collection::vec(step, 1..4);
    prop::collection::vec((steps, 0..40_u64, 0..40_u64, 0..8_u8), 1..7)
}

/// Corrupts one read of a history.
fn corrupt_read(history: &mut [ClientOperation], which: usize, how: u8) {
    let mut reads = Vec::new();
    for (at, operation) in history.iter().enumerate() {
        for (step, value) in operation.argument.as_array().unwrap().iter().enumerate() {
            if value.as_array().unwrap()[0] == ExactJson::String("r".into())
                && operation.outcome == OperationOutcome::Ok
            {
                reads.push((at, step));
            }
        }
    }
    let Some((at, step)) = reads.get(which % reads.len().max(1)).copied() else {
        return;
    };
    let mut steps = history[at].argument.clone();
    let ExactJson::Array(inside) = &mut steps else {
        return;
    };
    let ExactJson::Array(read) = &mut inside[step] else {
        return;
    };
    let ExactJson::Array(list) = &mut read[2] else {
        return;
    };
    match how {
        0 => drop(list.pop()),
        1 => list.reverse(),
        _ => list.truncate(list.len() / 2),
    }
    history[at].argument = steps.clone();
    history[at].result = steps;
}

/// Runs transactions on snapshots that lag by some commits. With `first_committer_wins`, this is snapshot
/// isolation. Also returns whether a transaction that read a list appended to it despite a conflict.
fn on_snapshots(shapes: &[TxnShape], first_committer_wins: bool) -> (Vec<ClientOperation>, bool) {
    let mut versions = vec![[const { Vec::<u32>::new() }; 3]];
    let (mut history, mut next, mut lost) = (Vec::new(), 0, false);
    let mut updated = std::collections::BTreeSet::new();
    for (steps, lag, ..) in shapes {
        let latest = versions[versions.len() - 1].clone();
        let snapshot = &versions[(versions.len() - 1).saturating_sub(*lag as usize % 4)];
        let (mut view, mut committed) = (snapshot.clone(), latest.clone());
        let (mut done, mut conflict, mut read) = (Vec::new(), false, [false; 3]);
        for (append, key) in steps {
            let key = usize::from(*key);
            if !*append {
                read[key] = view[key] == snapshot[key];
                done.push(json!(["r", key, view[key]]));
                continue;
            }
            next += 1;
            conflict |= snapshot[key] != latest[key];
            lost |= std::mem::take(&mut read[key]) && !updated.insert((key, snapshot[key].len()));
            view[key].push(next);
            committed[key].push(next);
            done.push(json!(["append", key, next]));
        }
        let mut operation = txn(json!(done), 0, Some(100));
        match conflict && first_committer_wins {
            true => operation.outcome = OperationOutcome::Fail,
            false => versions.push(committed),
        }
        history.push(operation);
    }
    (history, lost)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1_500, ..ProptestConfig::default() })]

    #[test]
    fn serial_histories_pass(shapes in shapes()) {
        let history = serial(&shapes);
        prop_assert_eq!(anomalies_by_level(&history), [""; 4]);
    }

    #[test]
    fn snapshot_isolation_passes_and_its_lost_updates_fail(shapes in shapes()) {
        let (sound, _) = on_snapshots(&shapes, true);
        prop_assert_eq!(check_history(&sound, Level::SnapshotIsolation), Ok(None));
        let (broken, lost) = on_snapshots(&shapes, false);
        prop_assert!(!lost || check_history(&broken, Level::SnapshotIsolation).unwrap().is_some());
    }

    #[test]
    fn a_corrupted_history_passes_only_if_it_is_serializable(
        shapes in shapes(), which in any::<prop::sample::Index>(), how in 0..3_u8,
    ) {
        let mut history = serial(&shapes);
        corrupt_read(&mut history, which.index(64), how);
        for (level, strict) in [(Level::Serializable, false), (Level::StrictSerializable, true)] {
            let found = check_history(&history, level).unwrap();
            let explained = is_serializable(&history, 0, &ListContents::new(), strict);
            prop_assert_eq!(found.is_none(), explained, "{:?} {:#?}", found, history);
        }
    }

    #[test]
    fn a_stronger_level_forbids_all_that_a_weaker_one_does(
        shapes in shapes(), which in any::<prop::sample::Index>(), how in 0..3_u8,
    ) {
        let mut history = serial(&shapes);
        corrupt_read(&mut history, which.index(64), how);
        let found = anomalies_by_level(&history).map(|name| !name.is_empty());
        prop_assert!(found.is_sorted(), "{:?}", found);
    }
}
