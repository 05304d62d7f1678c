//! Comparisons with the `adya` crate, an independent implementation of Elle's checks, on the histories of
//! its simulated databases, and with a brute-force search on small register histories.

use std::collections::{BTreeMap, BTreeSet};

use adya::r#gen::{GenOpts, Kind};
use adya::sim::{Isolation as Database, SimOpts};
use chaosrun_language::plan::history::{CheckedModel, HistoryCheck};
use chaosrun_language::plan::property::ConsistencyLevel as Level;
use serde_json::{Value, json};

use crate::outcome::Verdict;
use crate::property::analysis::{HistoryAnalysis, HistoryFindings};
use crate::property::history::ClientOperation;
use crate::property::history_file::HistoryFile;
use crate::property::sample::{Xorshift, operation};
use crate::property::transactions::IsolationAnalysis;
use crate::property::transactions::levels::{ALL_LEVELS, guarantee, name};
use crate::property::transactions::txn::TxnModel;

/// Each simulated database, with the strongest level that it provides.
const DATABASES: [(Database, Option<Level>); 5] = [
    (Database::Serializable, Some(Level::StrictSerializable)),
    (
        Database::SnapshotIsolation,
        Some(Level::StrongSnapshotIsolation),
    ),
    (Database::ReadCommitted, Some(Level::StrongReadCommitted)),
    (Database::ReadUncommitted, Some(Level::ReadUncommitted)),
    (Database::LostUpdate, None),
];

/// Each database must pass the levels that it provides, and fail wherever adya finds an anomaly. Returns
/// the anomalies of the cases that only adya passes.
fn compare_with_adya(kind: Kind, workload: adya::Workload, model: CheckedModel) -> Vec<String> {
    let (mut failures, mut only_ours) = (0, BTreeSet::new());
    for ((isolation, provided), seed) in DATABASES
        .iter()
        .flat_map(|one| (0..60).map(|seed| (*one, seed)))
    {
        let text = adya::sim::run(&SimOpts {
            isolation,
            processes: 4,
            txns: 10 + seed as usize,
            abort_rate: 0.05,
            info_rate: if seed % 2 == 0 { 0.0 } else { 0.1 },
            r#gen: GenOpts {
                kind,
                key_count: 4,
                ..GenOpts::default()
            },
            seed,
        });
        let theirs = adya::History::from_json(&text).unwrap();
        for level in ALL_LEVELS {
            let mut check = HistoryCheck::new(model);
            check.level = Some(level);
            let ours = HistoryFile::parse(&text, None)
                .unwrap()
                .check(&check, false);
            let case = format!("{isolation:?}, seed {seed}, {level:?}: {}", ours.reason);
            if provided.is_some_and(|provided| guarantee(provided).includes(guarantee(level))) {
                assert_eq!(ours.verdict, Verdict::Pass, "{case}");
            }
            // adya assumes that a transaction that was read has committed, which dirty reads do not prove.
            if level == Level::ReadUncommitted && text.contains("info") {
                continue;
            }
            let options = adya::Opts {
                models: vec![name(level).into()],
                wfr_keys: level != Level::ReadUncommitted,
                ..adya::Opts::default()
            };
            let report = adya::check(&theirs, workload, &options);
            if report.valid == adya::Valid::False {
                assert_eq!(
                    ours.verdict,
                    Verdict::Fail,
                    "{:?} in {case}",
                    report.anomaly_types
                );
                failures += 1;
            } else if ours.verdict == Verdict::Fail {
                only_ours.insert(ours.evidence[0].text.clone());
            }
        }
    }
    assert!(failures > 500, "{failures}");
    only_ours.into_iter().collect()
}

#[test]
#[ignore = "merge: takes seconds"]
fn list_verdicts_agree_with_adya() {
    let only_ours = compare_with_adya(
        Kind::ListAppend,
        adya::Workload::ListAppend,
        CheckedModel::ListAppend,
    );
    // This can only be on the database that loses updates, whose reads give conflicting version orders.
    assert_eq!(only_ours, ["G0"]);
}

#[test]
#[ignore = "merge: takes seconds"]
fn register_verdicts_agree_with_adya() {
    let only_ours = compare_with_adya(
        Kind::RwRegister,
        adya::Workload::RwRegister,
        CheckedModel::RwRegister,
    );
    // We also order versions by time and session, and use every read of a transaction.
    let expected = [
        "G-single-realtime",
        "G2-item-process",
        "G2-item-realtime",
        "internal",
        "write conflict",
    ];
    assert_eq!(only_ours, expected);
}

fn txn(process: u64, steps: Value, begin: u64, end: u64) -> ClientOperation {
    let mut txn = operation("txn", steps.clone(), steps, begin, Some(end));
    txn.process = process;
    txn
}

fn check_registers(history: &[ClientOperation], level: Level) -> HistoryFindings {
    let model = TxnModel::Register;
    IsolationAnalysis { model, level }.analyze(history, true)
}

/// Whether some serial order that `level` allows explains all reads.
fn has_serial_order(
    left: &[ClientOperation],
    state: &BTreeMap<String, String>,
    level: Level,
) -> bool {
    let can_be_first = |at: usize| {
        let (mut left, mut state) = (left.to_vec(), state.clone());
        let txn = left.remove(at);
        let mut earlier = left
            .iter()
            .filter(|other| other.returned < Some(txn.invoked));
        let must_wait = match level {
            Level::StrictSerializable => earlier.next().is_some(),
            Level::StrongSessionSerializable => earlier.any(|other| other.process == txn.process),
            _ => false,
        };
        let reads_match = txn.result.as_array().unwrap().iter().all(|step| {
            let [f, key, value] = [0, 1, 2].map(|at| step.as_array().unwrap()[at].to_string());
            let current = state.entry(key).or_insert("null".into());
            if f == "\"w\"" {
                current.clone_from(&value);
            }
            *current == value
        });
        !must_wait && reads_match && has_serial_order(&left, &state, level)
    };
    left.is_empty() || (0..left.len()).any(can_be_first)
}

/// Without blind writes the order of versions is known, so the check must be exact. With them it may miss
/// an anomaly, but must not invent one.
#[test]
fn register_verdicts_agree_with_a_search_of_all_serial_orders() {
    let (mut rng, mut verdicts) = (Xorshift(7), [0; 2]);
    for case in 0..6_000 {
        let has_blind_writes = case % 2 == 0;
        let mut versions = [vec![Value::Null], vec![Value::Null]];
        let mut history = Vec::new();
        for at in 0..2 + rng.below(5) {
            let mut steps = Vec::new();
            for (key, versions) in versions.iter_mut().enumerate() {
                let action = rng.below(if has_blind_writes { 4 } else { 3 });
                if action == 1 || action == 2 {
                    let lag = rng.below(6).saturating_sub(3) as usize;
                    steps.push(json!([
                        "r",
                        key,
                        versions[versions.len().saturating_sub(1 + lag)]
                    ]));
                }
                if action >= 2 {
                    versions.push(json!(at));
                    steps.push(json!(["w", key, at]));
                }
            }
            history.push(txn(
                at % 3,
                json!(steps),
                at * 10,
                at * 10 + 1 + rng.below(25),
            ));
        }
        for level in [
            Level::Serializable,
            Level::StrongSessionSerializable,
            Level::StrictSerializable,
        ] {
            let found = check_registers(&history, level).anomalies;
            let is_valid = has_serial_order(&history, &BTreeMap::new(), level);
            if is_valid || !has_blind_writes {
                assert_eq!(
                    found.is_empty(),
                    is_valid,
                    "{level:?} {found:?} {history:?}"
                );
                verdicts[usize::from(is_valid)] += 1;
            }
        }
    }
    assert!(verdicts.iter().all(|count| *count > 1_000), "{verdicts:?}");
}

#[test]
fn a_stale_read_violates_session_order_only_in_the_session_of_the_writes() {
    let check = |reader| {
        let history = [
            txn(1, json!([["w", "x", 1]]), 0, 1),
            txn(1, json!([["w", "x", 2]]), 2, 3),
            txn(reader, json!([["r", "x", 1]]), 4, 5),
        ];
        assert_eq!(check_registers(&history, Level::Serializable).anomalies, []);
        let found = check_registers(&history, Level::StrictSerializable);
        let names: Vec<_> = found.anomalies.iter().map(|one| one.name).collect();
        format!("{}: {}", names.join(" "), found.violated_levels.join(" "))
    };
    assert_eq!(
        check(1),
        "G-single-realtime G-single-process: strong-session-snapshot-isolation"
    );
    assert_eq!(check(2), "G-single-realtime: strong-snapshot-isolation");
}

#[test]
fn independent_anomalies_are_all_reported() {
    let history = [
        json!([["r", "a", null], ["w", "b", 1]]),
        json!([["r", "b", null], ["w", "a", 1]]),
        json!([["w", "c", 1], ["w", "d", 1]]),
        json!([["r", "c", 1], ["r", "d", null]]),
        json!([["w", "e", 1], ["w", "e", 2]]),
        json!([["r", "e", 1]]),
    ]
    .map(|steps| txn(0, steps, 0, 9));
    let found = check_registers(&history, Level::Serializable);
    let names: Vec<_> = found.anomalies.iter().map(|one| one.name).collect();
    assert_eq!(names, ["G1b", "G-single", "G2-item"]);
    assert_eq!(found.violated_levels, ["read-committed"]);
}
