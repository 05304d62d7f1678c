//! Comparisons of each example's runs with cached boots and with executed ones.

use std::path::{Path, PathBuf};

use chaosrun_test_support::ScratchDir;

use super::root;
use crate::program;

#[test]
#[ignore = "executes hundreds of boots"]
fn introductory_examples() {
    assert_all_same("scenarios");
}

#[test]
#[ignore = "executes hundreds of boots"]
fn bugs() {
    assert_all_same("scenarios/bugs");
}

#[test]
#[ignore = "executes hundreds of boots, and needs `go`"]
fn puzzles() {
    assert_all_same("scenarios/puzzles");
}

/// Each service has a test of its own, so that a short nightly budget still finishes some.
macro_rules! services {
    ($($name:ident),*) => {
        $(
            #[test]
            #[ignore = "runs a server at least twenty times"]
            fn $name() {
                assert_same(&service(stringify!($name)));
            }
        )*

        #[test]
        fn every_service_is_compared() {
            let mut listed = [$(service(stringify!($name))),*];
            listed.sort();
            assert_eq!(scenarios_in("scenarios/services"), listed);
        }
    };
}

services! {
    etcd, garage, maelstrom, mariadb, mongodb, nats, postgresql, postgresql_replica, rabbitmq, redis_sentinel,
    sqlite, tansu, valkey_cluster, web, zookeeper
}

fn service(test: &str) -> PathBuf {
    root().join(format!("scenarios/services/{}.kdl", test.replace('_', "-")))
}

fn scenarios_in(dir: &str) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(root().join(dir)).expect("the path exists");
    let mut files: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    // The TOML versions compile to the same plans.
    files.retain(|file| file.extension().is_some_and(|ending| ending == "kdl"));
    files.sort();
    assert!(!files.is_empty(), "{dir}");
    files
}

fn assert_all_same(dir: &str) {
    for file in scenarios_in(dir) {
        assert_same(&file);
    }
}

/// Compares five seeds of a scenario with and without `--boot fresh`.
fn assert_same(file: &Path) {
    let [once, fresh] = ["once", "fresh"].map(|boot| {
        let out = ScratchDir::new();
        let mut command = program::command();
        command.arg("run").arg(file).arg("--out").arg(out.path());
        command.args([
            "--seeds",
            "1..5",
            "--check-determinism",
            "none",
            "--boot",
            boot,
            "--message-format",
            "json",
        ]);
        let output = command.output().expect("start the command");
        let all: serde_json::Value = serde_json::from_slice(&output.stdout)
            .unwrap_or_else(|_| panic!("{}", String::from_utf8_lossy(&output.stderr)));
        let reports = all["reports"]
            .as_array()
            .expect("the output has reports")
            .iter();
        let facts = |report: &serde_json::Value| {
            let hash = report["run"]["state_hash"]
                .as_str()
                .expect("each report has a state hash");
            (hash.to_owned(), report["properties"].clone())
        };
        (
            reports.map(facts).collect::<Vec<_>>(),
            events_below(out.path()),
        )
    });
    let file = file.display();
    assert!(once.0.len() >= 5 && !once.1.is_empty(), "{file}");
    assert_eq!(once.0, fresh.0, "{file}");
    assert!(once.1 == fresh.1, "{file}: events differ");
    eprintln!(
        "{file}: {} runs agree, {} with their events",
        once.0.len(),
        once.1.len()
    );
}

/// Returns the hashes of all `events.jsonl` files under `dir`, sorted by path.
fn events_below(dir: &Path) -> Vec<blake3::Hash> {
    let pattern = format!("{}/**/events.jsonl", dir.display());
    let files = glob::glob(&pattern).expect("the glob is valid").flatten();
    files
        .map(|file| blake3::hash(&std::fs::read(file).expect("the path exists")))
        .collect()
}
