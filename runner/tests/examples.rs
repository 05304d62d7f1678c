//! End-to-end runs of the examples in `scenarios/`, each with its expected verdict. The language
//! crate tests that their KDL and TOML forms are equivalent.

mod fresh_boots;

use std::path::{Path, PathBuf};

use chaosrun_test_support::ScratchDir;

use crate::program::{self, output_text};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Runs an example with one seed and returns its exit code and what it printed.
fn run(file: &str, more: &[&str]) -> (Option<i32>, String) {
    let out = ScratchDir::new();
    let mut command = program::command();
    command
        .arg("run")
        .arg(root().join("scenarios").join(file))
        .args(["--seed", "1", "--jobs", "1"]);
    command
        .args(["--check-determinism", "none", "--out"])
        .arg(out.path())
        .args(more);
    let output = command.output().expect("start the command");
    let junit = std::fs::read_to_string(out.path().join("junit.xml")).unwrap_or_default();
    let text = format!(
        "{}\n{} bytes of junit.xml",
        output_text(&output),
        junit.len()
    );
    (output.status.code(), text)
}

/// Asserts that an example passes.
fn passes(file: &str, more: &[&str]) {
    let (code, text) = run(file, more);
    assert_eq!(code, Some(0), "{text}");
}

#[test]
fn one_node_boots() {
    passes("01-one-node-boots.kdl", &[]);
}

#[test]
fn hello_sdk() {
    passes("02-hello-sdk.kdl", &[]);
}

#[test]
fn two_nodes_talk() {
    passes("03-two-nodes-talk.toml", &[]);
}

#[test]
#[ignore = "merge: takes seconds"]
fn bad_weather() {
    passes("04-bad-weather.kdl", &[]);
}

#[test]
#[ignore = "merge: takes seconds"]
fn partitions() {
    passes("05-partitions.kdl", &[]);
}

#[test]
#[ignore = "merge: takes seconds"]
fn crashes_and_disks() {
    passes("06-crashes-and-disks.toml", &[]);
}

#[test]
#[ignore = "merge: takes seconds"]
fn clocks_and_timers() {
    passes("07-clocks-and-timers.kdl", &[]);
}

#[test]
#[ignore = "merge: takes seconds"]
fn histories() {
    passes("08-histories.kdl", &[]);
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn one_combination_of_the_matrix_and_one_variant() {
    let both = [
        "-E",
        "scenario(tiny) and scenario(10%)",
        "-E",
        "scenario(five-nodes)",
    ];
    passes("09-matrix.kdl", &both);
}

#[test]
fn explored_races() {
    let out = ScratchDir::new();
    let mut command = program::command();
    command.arg("explore");
    command.arg(root().join("scenarios").join("10-explore-races.kdl"));
    command
        .args(["--rounds", "2", "--branches", "2", "--out"])
        .arg(out.path());
    let output = command.output().expect("start the command");
    let text = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(0), "{text}");
    assert!(text.contains("4 branches"), "{text}");
}

#[test]
#[ignore = "merge: takes seconds"]
fn redis() {
    passes("11-redis.kdl", &[]);
}

#[test]
#[ignore = "merge: the test of the README runs it too"]
fn raft() {
    passes("raft.kdl", &[]);
}

#[test]
fn a_planted_bug_is_found_by_the_property_that_it_breaks() {
    let (code, text) = run("bugs/raft-bugs.kdl", &["-E", "scenario(double_vote)"]);
    assert_eq!(code, Some(1), "{text}");
    assert!(
        text.contains("✗ a node votes for one candidate per term"),
        "{text}"
    );
}

#[test]
fn every_example_is_run_here() {
    let text = include_str!("examples.rs");
    for entry in std::fs::read_dir(root().join("scenarios")).expect("the path exists") {
        let path = entry.expect("list the directory").path();
        let stem = path
            .file_stem()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        if path.is_file() {
            assert!(text.contains(&format!("\"{stem}.")), "{stem} is not run");
        }
    }
}
