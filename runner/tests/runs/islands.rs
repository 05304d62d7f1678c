//! Searches with islands on one machine.

use std::fs;

use crate::runs::checkers::sometimes_undecided;
use crate::runs::comparing::{OutputFiles, invoke};
use crate::runs::exploring::{maze, puzzle};
use crate::runs::harness::{HOST_ERROR, INCONCLUSIVE, PASSED, PROPERTY_FAILED};
use crate::runs::techniques::store;

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn the_result_depends_neither_on_threads_nor_on_interruptions() {
    let project = maze("islands=4 epoch-instructions=50000000 rounds=300");
    let expected = OutputFiles::take(project.run(&[]).exits(PROPERTY_FAILED));
    for jobs in ["3", "9"] {
        expected.assert_same(&project.run(&["--jobs", jobs]));
    }
    let first = invoke(&project, "explore test.kdl --out out --rounds 7");
    assert_eq!(
        first.exits(PASSED).report()["exploration"]["rounds"]
            .as_array()
            .unwrap()
            .len(),
        7
    );
    // Two epochs of four islands, with two files each, and the manifest.
    assert_eq!(
        fs::read_dir(project.path("out/islands")).unwrap().count(),
        17
    );
    let resumed = invoke(&project, "resume out --rounds 300");
    // The first invocation also left the files of the scenario's own run.
    let resumed = OutputFiles::take(&resumed);
    expected
        .0
        .iter()
        .for_each(|(name, bytes)| assert!(resumed.0[name] == *bytes, "{name}"));
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn islands_that_exchange_climb_higher() {
    let explore =
        r#"mode=inputs checkpoint-every="20ms" highest=height islands=8 rounds=12 stop-after=0"#;
    let project = puzzle(
        "climb",
        "",
        &format!("{explore} epoch-instructions=30000000 minimize=#false"),
    );
    let height = |options: &str| {
        let result = invoke(&project, &format!("explore test.kdl --out out {options}"));
        result.report()["exploration"]["goals"][0]["value"]
            .as_i64()
            .unwrap()
    };
    // With one seed, the two often tie.
    let total = |options: &str| -> i64 {
        (1..=3)
            .map(|seed| height(&format!("--search-seed {seed} {options}")))
            .sum()
    };
    let (with, without) = (total(""), total("--no-exchange"));
    assert!(with > without, "{with} {without}");
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn islands_probe_call_sites_and_report_them_together() {
    let explore = "techniques=call-sites islands=3 epoch-instructions=300000000 minimize=#false";
    store("early", explore)
        .run(&[])
        .exits(PROPERTY_FAILED)
        .has_verdict("monotonic: kept", "fail");
    let control = store("right", explore).run(&[]);
    let sites = control.exits(PASSED).report()["exploration"]["call_sites"]
        .as_array()
        .unwrap();
    assert!(sites.iter().any(|site| site["tried"] != 0), "{sites:?}");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn an_unchecked_branch_on_an_island_is_no_pass() {
    let project = sometimes_undecided();
    let seed = project.seed_that_exits(PASSED);
    let search =
        "explore test.kdl --out out --mode random --rounds 4 --islands 4 --epoch-instructions 1";
    let result = invoke(&project, &format!("{search} --seed {seed}"));
    assert!(
        result
            .exits(INCONCLUSIVE)
            .error("chaosrun::explore::unjudged")
            .contains("of 16 branches")
    );
    invoke(&project, "out/unjudged.kdl --out again").exits(INCONCLUSIVE);
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_search_that_is_cut_short_reports_findings_from_ahead_of_their_turn() {
    let explore = "techniques=call-sites islands=2 epoch-instructions=300000000 \
        exchange=#false minimize=#false";
    let project = store("early", explore);
    invoke(&project, "test.kdl --partition 2/2 --out shard").exits(PROPERTY_FAILED);
    // The first job in the order belongs to the missing shard.
    invoke(&project, "merge shard --out out")
        .exits(PROPERTY_FAILED)
        .prints("shard 1/2 is missing");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn idle_cores_and_damaged_states_are_reported() {
    let project = maze("rounds=2 branches=2 epoch-instructions=1");
    project
        .run(&["--jobs", "4"])
        .prints("at most 2 of 4 cores busy; `--islands 8`");
    let enough = invoke(&project, "explore test.kdl --out out --jobs 4 --islands 2");
    assert!(!enough.exits(PASSED).stderr.contains("cores busy"));
    fs::write(project.path("out/islands/1-0.state"), "damaged").unwrap();
    invoke(&project, "resume out --rounds 4")
        .exits(HOST_ERROR)
        .prints("1-0.state");
    // A new search does not use the old one's files.
    invoke(
        &project,
        "explore test.kdl --out out --islands 2 --rounds 4",
    )
    .exits(PASSED);
}
