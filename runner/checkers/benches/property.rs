//! Benchmarks of the history checkers.
//!
//! The linearizability benchmark checks 10,000 operations on one object, with 5, 20 and 50
//! concurrent clients and 5 % unknown outcomes. For comparison it also runs Porcupine's published
//! algorithm, limited to 300,000 steps.

use std::hint::black_box;

use chaosrun_checkers::property::history::ClientOperation;
use chaosrun_checkers::property::linearizable::wing_gong;
use chaosrun_checkers::property::sample::{simulated, simulated_txns};
use chaosrun_checkers::property::{linearizable, transactions};
use chaosrun_language::plan::property::{ConsistencyLevel, HistoryModel};
use criterion::{Criterion, criterion_group, criterion_main};

/// Operations per history.
const OPERATIONS: usize = 10_000;

fn linearizability(c: &mut Criterion) {
    let mut group = c.benchmark_group("linearizable");
    group.sample_size(10);
    for (name, model) in [
        ("register", HistoryModel::Register),
        ("cas-register", HistoryModel::CasRegister),
        ("kv", HistoryModel::Kv),
        ("set", HistoryModel::Set),
        ("queue", HistoryModel::Queue),
    ] {
        for open in [5, 20, 50] {
            let good = simulated(model, OPERATIONS, open, 1);
            let mut bad = good.clone();
            let corrupted = inject_stale_read(model, &mut bad);
            let indices: Vec<usize> = (0..good.len()).collect();
            for (kind, history) in [("linearizable", &good), ("not linearizable", &bad)] {
                if kind == "not linearizable" && !corrupted {
                    continue;
                }
                let verdict = linearizable::check_object(model, "", history, &indices);
                let summary = match &verdict {
                    linearizable::ObjectVerdict::Holds => "holds".to_owned(),
                    linearizable::ObjectVerdict::Broken(broken) => broken.why.clone(),
                    linearizable::ObjectVerdict::Undecided(why) => format!("undecided: {why}"),
                };
                println!("{name}, {open} clients, {kind}: {summary}");
                group.bench_function(format!("{name}, {open} clients, {kind}"), |b| {
                    b.iter(|| black_box(linearizable::check_object(model, "", history, &indices)));
                });
                let Ok((ops, edges)) = linearizable::register_history(model, history) else {
                    continue;
                };
                let plain = wing_gong::has_order(&ops, &edges, 300_000);
                println!("{name}, {open} clients, {kind}, Porcupine's method: {plain:?}");
                group.bench_function(
                    format!("{name}, {open} clients, {kind}, Porcupine's method"),
                    |b| b.iter(|| black_box(wing_gong::has_order(&ops, &edges, 300_000))),
                );
            }
        }
    }
    group.finish();
}

/// Makes a late read return the result of an earlier one. Returns false if the history has no
/// suitable pair of reads.
fn inject_stale_read(model: HistoryModel, history: &mut [ClientOperation]) -> bool {
    let read = if model == HistoryModel::Set {
        "contains"
    } else {
        "read"
    };
    let reads: Vec<usize> = (0..history.len())
        .filter(|at| history[*at].f == read && history[*at].returned.is_some())
        .collect();
    let Some(late) = reads.get(reads.len() * 3 / 4).copied() else {
        return false;
    };
    if model == HistoryModel::Set {
        return false;
    }
    let differs = |at: &&usize| history[**at].result != history[late].result;
    let Some(early) = reads[..reads.len() / 2].iter().rev().find(differs) else {
        return false;
    };
    history[late].result = history[*early].result.clone();
    true
}

fn transactions(c: &mut Criterion) {
    let mut group = c.benchmark_group("append-list");
    group.sample_size(10);
    let history = simulated_txns(OPERATIONS, 10, 10, 1);
    for (name, level) in [
        ("serializable", ConsistencyLevel::Serializable),
        ("strict-serializable", ConsistencyLevel::StrictSerializable),
    ] {
        group.bench_function(name, |b| {
            b.iter(|| {
                let found = transactions::check_history(&history, level);
                assert_eq!(black_box(found), Ok(None));
            });
        });
    }
    group.finish();
}

criterion_group!(benches, linearizability, transactions);
criterion_main!(benches);
