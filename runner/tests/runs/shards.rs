//! `--partition I/N` and `chaosrun merge`.

use std::fs;

use crate::runs::checkers::client;
use crate::runs::comparing::{OutputFiles, invoke};
use crate::runs::exploring::maze;
use crate::runs::harness::{
    INCONCLUSIVE, NOTHING_SELECTED, PASSED, PROPERTY_FAILED, Project, RunResult,
};
use crate::runs::independence::scenario;
use crate::runs::techniques::store;

const USAGE: Option<i32> = Some(2);

fn shard(project: &Project, command: &str, number: u32, count: u32) -> RunResult {
    invoke(
        project,
        &format!("{command} --partition {number}/{count} --out shards/{number}"),
    )
}

fn merge(project: &Project) -> RunResult {
    invoke(project, "merge shards --out out")
}

/// A history with numbers that no float holds, and a line that about every second seed prints.
pub fn coin() -> Project {
    let script = r#"
chaosrun-guest ready
chaosrun-guest history h 1 invoke write x '[123456789012345678901234567890,0.1]'
chaosrun-guest history h 1 ok write x
chaosrun-guest history h 1 invoke read x
chaosrun-guest history h 1 ok read x '[123456789012345678901234567890,0.1]'
[ "$(chaosrun-guest random 2)" = 0 ] && echo heads
exec sleep 1000
"#;
    client(
        script,
        r#"linearizable "h" model="register"; sometimes "heads" console="heads""#,
    )
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn merged_sweeps_and_searches_equal_those_of_one_machine() {
    let islands = "techniques=call-sites islands=4 epoch-instructions=300000000 exchange=#false";
    for (project, command, code) in [
        (
            Project::new(&scenario()),
            "run test.kdl --seeds 3..7 --record",
            PASSED,
        ),
        (
            coin(),
            "run test.kdl --seeds 1..6 --check-determinism all",
            PASSED,
        ),
        (store("early", islands), "explore test.kdl", PROPERTY_FAILED),
        (
            maze("islands=3 epoch-instructions=1 plateau=2 exchange=#false"),
            "run test.kdl",
            PASSED,
        ),
    ] {
        let mut expected =
            OutputFiles::take(invoke(&project, &format!("{command} --out out")).exits(code));
        // Each shard records its own command for `resume`. The merged output has no such file.
        expected.0.remove("/command.json");
        (1..=3).for_each(|number| drop(shard(&project, command, number, 3)));
        expected.assert_same(merge(&project).exits(code));
    }
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn reachability_is_decided_over_all_shards() {
    let project = coin();
    let tails = project.seed_that_exits(PROPERTY_FAILED);
    let command = format!("run test.kdl --seed {tails}");
    shard(&project, &command, 1, 2)
        .exits(PASSED)
        .prints("merging all shards decides it");
    merge(&project)
        .exits(INCONCLUSIVE)
        .prints("shard 2/2 is missing");
    shard(&project, &command, 2, 2).exits(NOTHING_SELECTED);
    merge(&project)
        .exits(PROPERTY_FAILED)
        .has_verdict("sometimes: heads", "fail");
    fs::remove_dir_all(project.path("shards/1")).unwrap();
    merge(&project)
        .exits(INCONCLUSIVE)
        .prints("1 of 1 seeds have no result");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn an_incomplete_search_is_inconclusive_and_a_shard_can_be_resumed() {
    let project = maze("islands=2 epoch-instructions=1 rounds=3 exchange=#false");
    merge(&project).exits(INCONCLUSIVE).prints("found no shard");
    shard(&project, "test.kdl", 2, 2).exits(PASSED);
    let partial = merge(&project);
    partial.exits(INCONCLUSIVE).prints("shard 1/2 is missing");
    assert_eq!(partial.report()["exploration"]["branches"], 3);
    shard(&project, "explore test.kdl --rounds 1", 1, 2).exits(PASSED);
    merge(&project)
        .exits(USAGE)
        .prints("chaosrun::merge::mismatch");
    invoke(&project, "resume shards/1 --rounds 3").exits(PASSED);
    assert_eq!(
        merge(&project).exits(PASSED).report()["exploration"]["branches"],
        6
    );
    let manifest = fs::read_to_string(project.path("shards/1/shard/shard.json")).unwrap();
    for (file, text, message) in [
        (
            "1-0.result",
            "damaged".to_owned(),
            "missing or damaged results",
        ),
        (
            "shard.json",
            manifest.replace("completion", "other"),
            "did not finish",
        ),
        (
            "shard.json",
            manifest.replace("\"format\": 1", "\"format\": 9"),
            "format version 9",
        ),
    ] {
        fs::write(project.path("shards/1/shard").join(file), text).unwrap();
        merge(&project).exits(INCONCLUSIVE).prints(message);
    }
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn what_cannot_be_merged_is_refused() {
    let project = maze("islands=2 epoch-instructions=1 rounds=1");
    shard(&project, "test.kdl", 1, 2)
        .exits(USAGE)
        .prints("--no-exchange");
    shard(&project, "explore test.kdl --no-exchange", 1, 3)
        .exits(USAGE)
        .prints("at least 3 islands");
    shard(&project, "test.kdl --seeds 1..2", 1, 2).exits(PASSED);
    shard(&project, "test.kdl --seeds 1..3", 2, 2).exits(PASSED);
    merge(&project)
        .exits(USAGE)
        .prints("chaosrun::merge::mismatch");
    invoke(
        &project,
        "test.kdl --seeds 1..2 --partition 1/2 --out shards/2",
    )
    .exits(PASSED);
    merge(&project)
        .exits(USAGE)
        .prints("chaosrun::merge::mismatch");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_scenario_that_no_shard_has_run_is_missed() {
    let project = maze("rounds=1");
    let text = fs::read_to_string(project.path("test.kdl")).unwrap();
    fs::write(
        project.path("two.kdl"),
        text.replace("scenario \"maze\"", "scenario \"two\""),
    )
    .unwrap();
    for number in [1, 2] {
        shard(&project, "test.kdl two.kdl --seeds 1..1", number, 2)
            .exits(PASSED)
            .prints("1 scenario");
    }
    merge(&project).exits(PASSED).prints("2 scenarios");
    let some = invoke(&project, "merge shards/1/two shards/2/two --out other");
    some.exits(INCONCLUSIVE)
        .prints("1 of 2 scenarios have no shard");
}
