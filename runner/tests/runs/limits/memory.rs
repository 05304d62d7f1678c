//! Runs that need more memory than the host has: chaosrun refuses them, runs fewer at a time, or
//! stops them, but never aborts.

use super::{MEMORY_CAP, capped};
use crate::runs::harness::{HOST_ERROR, INCONCLUSIVE, PASSED, Project, RunResult, guest};

const REFUSED: &str = "chaosrun::run::not_enough_memory";

/// Returns a project with one node that has `memory` and runs `misbehave` in `mode`.
fn node(mode: &str, memory: &str, more: &str) -> Project {
    let guest = guest("misbehave");
    Project::new(&format!(
        r#"scenario "test" schema=1 {{
    kernel "tiny"
    guest "g" crate="{guest}" {{ args "{mode}"; }}
    node "n" {{ guest "g"; memory "{memory}"; }}
    {more}
}}"#
    ))
}

/// Builds the guest, which cargo could not do under a tight limit.
fn build_guest() {
    node("calm", "64MiB", r#"run duration="1ms""#)
        .run(&[])
        .exits(PASSED);
}

fn run(project: &Project, limit: &str, options: &[&str]) -> RunResult {
    let args = [
        "run",
        "test.kdl",
        "--check-determinism",
        "none",
        "--out",
        "out",
    ];
    capped(project, limit, &[&args, options].concat())
}

#[test]
fn every_subcommand_that_starts_a_scenario_refuses_one_that_cannot_fit() {
    let project = node("calm", "2GiB", "");
    let commands: [&[&str]; 5] = [
        &["run", "test.kdl"],
        &["explore", "test.kdl"],
        &["check-determinism", "test.kdl"],
        &["events", "test.kdl"],
        &["snapshot", "take", "test.kdl", "--at", "1s", "-o", "x.snap"],
    ];
    for args in commands {
        let result = capped(&project, MEMORY_CAP, args);
        result
            .exits(HOST_ERROR)
            .prints(REFUSED)
            .prints("2048")
            .prints("976");
    }
}

#[test]
fn a_refusal_names_the_limit() {
    let project = node("calm", "2GiB", "");
    run(&project, "ulimit -d 1000000", &[])
        .exits(HOST_ERROR)
        .prints("-d`");
    let project = node("calm", "1TiB", "");
    let configured = format!("{MEMORY_CAP}; export CHAOSRUN_MEMORY=16GiB");
    let result = run(&project, &configured, &[]);
    result
        .exits(HOST_ERROR)
        .prints("36 GiB")
        .prints("CHAOSRUN_MEMORY");
    let invalid = format!("{MEMORY_CAP}; export CHAOSRUN_MEMORY=plenty");
    run(&project, &invalid, &[])
        .exits(Some(2))
        .prints("not a size");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_single_machine_that_cannot_fit_is_refused() {
    let result = capped(
        &Project::new(""),
        MEMORY_CAP,
        &["boot", "tiny", "--memory", "2GiB"],
    );
    result.exits(HOST_ERROR).prints(REFUSED);
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_sweep_runs_fewer_jobs_in_little_memory_and_has_the_same_results() {
    build_guest();
    let project = node("calm", "256MiB", r#"run duration="100ms" seeds="1..4""#);
    let hashes = |result: &RunResult| -> Vec<String> {
        let reports = result.exits(PASSED).reports().iter();
        reports
            .map(|report| report["run"]["state_hash"].to_string())
            .collect()
    };
    let free = hashes(&project.run(&[]));
    let tight = run(&project, MEMORY_CAP, &["--jobs", "4"]);
    assert_eq!(hashes(tight.prints("at a time instead of 4")), free);
    assert_eq!(free.len(), 4);
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_guest_that_fills_the_hosts_memory_is_stopped_with_a_report() {
    build_guest();
    let project = node("memory", "2GiB", r#"run duration="10m""#);
    let limit = "ulimit -v 16000000; export CHAOSRUN_MEMORY=700MiB";
    let result = run(&project, limit, &["--jobs", "1"]);
    let error = result.exits(INCONCLUSIVE).error("chaosrun::run::stopped");
    assert!(
        error.contains("out of memory") && error.contains("700 MiB"),
        "{error}"
    );
    let result = run(&project, limit, &["--jobs", "2", "--seeds", "1..2"]);
    result
        .exits(INCONCLUSIVE)
        .prints("retrying with 1 at a time");
    assert_eq!(result.reports().len(), 2);
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn many_state_hashes_fit_in_little_memory() {
    build_guest();
    // With their per-component hashes, these 100,000 state hashes would take 240 MB.
    let project = node("calm", "64MiB", r#"run duration="100ms" hash-every="1us""#);
    run(&project, "ulimit -v 500000", &["--jobs", "1"]).exits(PASSED);
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn a_run_with_endless_faults_is_stopped() {
    build_guest();
    let faults = r#"faults { every "1ns" { pause "n" for="1ns"; } }; run duration="1h""#;
    let result = run(
        &node("calm", "64MiB", faults),
        "ulimit -v 4000000",
        &["--jobs", "1"],
    );
    let error = result.exits(INCONCLUSIVE).error("chaosrun::run::stopped");
    assert!(
        error.contains("limit of 200,000 injected faults"),
        "{error}"
    );
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_search_that_fills_the_hosts_memory_is_inconclusive() {
    build_guest();
    let project = node(
        "memory",
        "2GiB",
        r#"run duration="10m"; explore { mode "random"; checkpoint-every "1m"; }"#,
    );
    let limit = "ulimit -v 16000000; export CHAOSRUN_MEMORY=700MiB";
    let args = ["explore", "test.kdl", "--jobs", "1", "--out", "out"];
    let result = capped(&project, limit, &args);
    let error = result
        .exits(INCONCLUSIVE)
        .error("chaosrun::explore::out_of_memory");
    assert!(error.contains("CHAOSRUN_MEMORY"), "{error}");
}
