//! Runs that need more memory than there is: refused, thinned out or stopped, but never aborted.

use super::{MEMORY_CAP, capped};
use crate::program::{HOST_CANNOT, INCONCLUSIVE, PASSED, Place, Ran, guest};

const REFUSED: &str = "chaosrun::run::not_enough_memory";

/// A scenario with one node that has `memory` and runs `misbehave` in a mode.
fn node(mode: &str, memory: &str, more: &str) -> Place {
    let guest = guest("misbehave");
    Place::new(&format!(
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

fn run(place: &Place, limit: &str, options: &[&str]) -> Ran {
    let args = ["run", "test.kdl", "--replay", "none", "--out", "out"];
    capped(place, limit, &[&args, options].concat())
}

#[test]
fn every_subcommand_that_starts_a_scenario_refuses_one_that_cannot_fit() {
    let place = node("calm", "2GiB", "");
    let commands: [&[&str]; 5] = [
        &["run", "test.kdl"],
        &["explore", "test.kdl"],
        &["verify", "test.kdl"],
        &["replay", "test.kdl"],
        &["snapshot", "take", "test.kdl", "--at", "1s", "-o", "x.snap"],
    ];
    for args in commands {
        let ran = capped(&place, MEMORY_CAP, args);
        ran.exits(HOST_CANNOT)
            .says(REFUSED)
            .says("2048")
            .says("976");
    }
}

#[test]
fn a_refusal_names_the_limit() {
    let place = node("calm", "2GiB", "");
    run(&place, "ulimit -d 1000000", &[])
        .exits(HOST_CANNOT)
        .says("-d`");
    let place = node("calm", "1TiB", "");
    let configured = format!("{MEMORY_CAP}; export CHAOSRUN_MEMORY=16GiB");
    let ran = run(&place, &configured, &[]);
    ran.exits(HOST_CANNOT)
        .says("36 GiB")
        .says("CHAOSRUN_MEMORY");
    let invalid = format!("{MEMORY_CAP}; export CHAOSRUN_MEMORY=plenty");
    run(&place, &invalid, &[]).exits(Some(2)).says("not a size");
}

#[test]
fn a_single_machine_that_cannot_fit_is_refused() {
    let ran = capped(
        &Place::new(""),
        MEMORY_CAP,
        &["boot", "tiny", "--memory", "2GiB"],
    );
    ran.exits(HOST_CANNOT).says(REFUSED);
}

#[test]
fn a_sweep_runs_fewer_jobs_in_little_memory_and_has_the_same_results() {
    build_guest();
    let place = node("calm", "256MiB", r#"run duration="100ms" seeds="1..4""#);
    let hashes = |ran: &Ran| -> Vec<String> {
        let reports = ran.exits(PASSED).reports().iter();
        reports
            .map(|report| report["run"]["state_hash"].to_string())
            .collect()
    };
    let free = hashes(&place.run(&[]));
    let tight = run(&place, MEMORY_CAP, &["--jobs", "4"]);
    assert_eq!(hashes(tight.says("at a time instead of 4")), free);
    assert_eq!(free.len(), 4);
}

#[test]
fn a_guest_that_fills_the_hosts_memory_is_stopped_with_a_report() {
    build_guest();
    let place = node("memory", "2GiB", r#"run duration="10m""#);
    let limit = "ulimit -v 16000000; export CHAOSRUN_MEMORY=700MiB";
    let ran = run(&place, limit, &["--jobs", "1"]);
    let error = ran.exits(INCONCLUSIVE).error("chaosrun::run::stopped");
    assert!(
        error.contains("out of memory") && error.contains("700 MiB"),
        "{error}"
    );
    let ran = run(&place, limit, &["--jobs", "2", "--seeds", "1..2"]);
    ran.exits(INCONCLUSIVE).says("trying again, 1 at a time");
    assert_eq!(ran.reports().len(), 2);
}

#[test]
fn many_state_hashes_fit_in_little_memory() {
    build_guest();
    // With their components, these 100,000 would take 240 MB.
    let place = node("calm", "64MiB", r#"run duration="100ms" hash-every="1us""#);
    run(&place, "ulimit -v 500000", &["--jobs", "1"]).exits(PASSED);
}

#[test]
fn a_run_with_endless_faults_is_stopped() {
    build_guest();
    let faults = r#"faults { every "1ns" { pause "n" for="1ns"; } }; run duration="1h""#;
    let ran = run(
        &node("calm", "64MiB", faults),
        "ulimit -v 4000000",
        &["--jobs", "1"],
    );
    let error = ran.exits(INCONCLUSIVE).error("chaosrun::run::stopped");
    assert!(error.contains("more than 200,000 faults"), "{error}");
}

#[test]
fn a_search_that_fills_the_hosts_memory_is_inconclusive() {
    build_guest();
    let place = node(
        "memory",
        "2GiB",
        r#"run duration="10m"; explore { mode "random"; checkpoint-every "1m"; }"#,
    );
    let limit = "ulimit -v 16000000; export CHAOSRUN_MEMORY=700MiB";
    let args = ["explore", "test.kdl", "--jobs", "1", "--out", "out"];
    let ran = capped(&place, limit, &args);
    let error = ran
        .exits(INCONCLUSIVE)
        .error("chaosrun::explore::out_of_memory");
    assert!(error.contains("CHAOSRUN_MEMORY"), "{error}");
}
