//! Searching timelines: what is found, what makes no difference to it, and what can't be searched.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::Value;

use crate::program::{HOST_CANNOT, INVALID_SCENARIO, PASSED, PROPERTY_FAILED, Place, Ran, guest};

const USAGE: Option<i32> = Some(2);

/// One of the small programs that go wrong on one way of very many, on a node with these keys besides.
fn puzzle(name: &str, node: &str, explore: &str) -> Place {
    let guest = guest("puzzle");
    Place::new(&format!(
        r#"scenario "{name}" schema=1 {{
    kernel "tiny"
    guest "puzzle" crate="{guest}" {{ args "{name}"; }}
    node "n1" {{ guest "puzzle"; memory "64MiB"; {node} }}
    properties {{ assertions; }}
    run duration="2s" hash-every="20ms"
    explore {explore}
}}"#
    ))
}

/// A program that comes to its last room only if it chooses the right door many times in a row.
fn maze(explore: &str) -> Place {
    puzzle("maze", "", &format!(r#"checkpoint-every="20ms" {explore}"#))
}

fn chaosrun(place: &Place, args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_chaosrun"));
    command
        .current_dir(place.path("."))
        .stdin(Stdio::null())
        .args(args);
    command
}

/// How far a search came, as it was written down.
fn searched(folder: &Path) -> Value {
    let text = fs::read(folder.join("checkpoint.json")).expect("a search leaves it");
    let mut file: Value = serde_json::from_slice(&text).expect("it is JSON");
    file["state"]["search"].take()
}

#[test]
fn a_published_value_is_driven_to_where_chance_never_brings_it() {
    let climb = |goal: &str| {
        let explore = format!(r#"mode="inputs" checkpoint-every="20ms" {goal}"#);
        let place = puzzle("climb", "", &explore);
        let ran = place.run(&["--replay", "none"]);
        (ran.report()["exploration"].clone(), ran)
    };
    let (exploration, ran) = climb(r#"rounds=200 highest="height""#);
    ran.exits(PROPERTY_FAILED)
        .judges("the top is reached", "fail");
    assert_eq!(exploration["goals"][0]["goal"], "highest height");
    let (exploration, ran) = climb("rounds=200");
    ran.exits(PASSED);
    assert!(exploration["goals"].is_null(), "{exploration:#}");
    let (exploration, _) = climb(r#"lowest="depth" rounds=1"#);
    assert!(
        exploration["goals"][0]["value"].is_null(),
        "{exploration:#}"
    );
}

#[test]
fn a_race_that_needs_two_turns_to_end_at_the_right_instruction_is_found() {
    // Turns of any length need a hundred branches and more.
    let explore = r#"mode="schedule" rounds=2 checkpoint-every="100ms""#;
    let place = puzzle("reuse", r#"vcpus 2; interleave "races""#, explore);
    // The finding is run again from power-on, which has to come to the same.
    let ran = place.run(&[]);
    ran.exits(PROPERTY_FAILED)
        .judges("a thing belongs to one thread", "fail");
    let again = place.ran(&mut chaosrun(
        &place,
        &["reproduce", "out/findings/001", "--boot", "fresh"],
    ));
    again.exits(PASSED);
}

#[test]
fn a_race_is_found_by_priorities_wherever_the_run_is_interrupted() {
    let explore = r#"mode="schedule" rounds=20 checkpoint-every="100ms""#;
    let place = puzzle("lock-order", r#"vcpus 3; interleave "pct""#, explore);
    let ran = place.run(&[]);
    ran.exits(PROPERTY_FAILED)
        .judges("two threads wait for each other", "fail");
    let verify = [
        "verify",
        "out/findings/001/scenario.kdl",
        "--restore",
        "-n",
        "2",
    ];
    place.ran(&mut chaosrun(&place, &verify)).exits(PASSED);
}

#[test]
fn a_maze_is_solved_by_its_inputs_and_the_way_is_left_as_a_scenario() {
    let place = maze(r#"mode="inputs" rounds=150 branches=8"#);
    let ran = place.run(&[]);
    ran.exits(PROPERTY_FAILED)
        .judges("the last room is reached", "fail");
    let exploration = &ran.report()["exploration"];
    assert_eq!(exploration["ended"], "enough was found", "{exploration:#}");
    let again = place.ran(&mut chaosrun(
        &place,
        &[
            "out/findings/001/scenario.kdl",
            "--out",
            "again",
            "--replay",
            "none",
        ],
    ));
    again
        .exits(PROPERTY_FAILED)
        .says("the last room is reached");
    let recorded = chaosrun(&place, &["reproduce", "out/findings/001"])
        .output()
        .unwrap();
    assert_eq!(recorded.status.code(), PASSED, "{recorded:?}");
    // As many steps by chance lead nowhere.
    let random = ["explore", "test.kdl", "--mode", "random", "--out", "out"];
    place
        .ran(&mut chaosrun(&place, &random))
        .exits(PASSED)
        .says("all rounds were done");
}

#[test]
fn what_is_not_durable_is_lost_in_some_timeline_and_what_is_never() {
    let scenario = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios/puzzles/stores.kdl");
    let place = Place::new("");
    let search = |variant: &str, rounds: &str| {
        let filter = format!("scenario({variant})");
        let mut command = chaosrun(&place, &["explore", "--out", "out", "--rounds", rounds]);
        place.ran(command.args(["-E", &filter]).arg(&scenario))
    };
    let lost = search("directory", "50");
    lost.exits(PROPERTY_FAILED)
        .judges("monotonic: kept", "fail");
    search("right", "3").exits(PASSED);
}

#[test]
fn neither_workers_nor_pauses_nor_a_kill_make_a_difference_to_a_search() {
    let place = maze(r#"mode="hybrid" rounds=20 branches=5 stop-after=0 minimize=#false"#);
    let run = |args: &[&str]| place.ran(&mut chaosrun(&place, args));
    run(&["explore", "test.kdl", "-j", "1", "--out", "one"]);
    let one = searched(&place.path("one"));
    assert_eq!(one["rounds"].as_array().map(Vec::len), Some(20), "{one}");
    run(&["explore", "test.kdl", "-j", "2", "--out", "two"]);
    assert!(
        searched(&place.path("two")) == one,
        "two workers find something else"
    );
    run(&["explore", "test.kdl", "--rounds", "7", "--out", "parts"]);
    run(&["resume", "parts", "--rounds", "20"]);
    assert!(
        searched(&place.path("parts")) == one,
        "a pause makes a difference"
    );
    run(&[
        "explore",
        "test.kdl",
        "--search-seed",
        "2",
        "--out",
        "other",
    ]);
    assert!(
        searched(&place.path("other")) != one,
        "the search's seed makes none"
    );

    // However it ends, it goes on from what was written last.
    let endless = [
        "explore", "test.kdl", "--rounds", "1000000", "--out", "killed",
    ];
    let mut child = chaosrun(&place, &endless)
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    while !place.path("killed/checkpoint.json").exists() {
        std::thread::sleep(Duration::from_millis(50));
    }
    child.kill().unwrap();
    child.wait().unwrap();
    let rounds = searched(&place.path("killed"))["rounds"]
        .as_array()
        .unwrap()
        .len()
        + 2;
    let rounds = rounds.to_string();
    run(&["resume", "killed", "--rounds", &rounds]);
    run(&["explore", "test.kdl", "--rounds", &rounds, "--out", "whole"]);
    let equal = searched(&place.path("killed")) == searched(&place.path("whole"));
    assert!(equal, "a kill makes a difference");
}

#[test]
fn what_can_not_go_on_is_refused_by_name() {
    let place = maze(r#"mode="inputs" rounds=1 branches=2"#);
    let says = |args: &[&str], code, text: &str| {
        let ran: Ran = place.ran(&mut chaosrun(&place, args));
        ran.exits(code).says(text);
    };
    says(&["resume", "."], USAGE, "chaosrun::resume::unusable");
    place.run(&[]).exits(PASSED);
    let path = place.path("out/checkpoint.json");
    let good = fs::read_to_string(&path).unwrap();
    fs::write(&path, good.replace("\"seed\":1", "\"seed\":2")).unwrap();
    says(&["resume", "out"], USAGE, "it is damaged");
    fs::write(&path, good).unwrap();
    let scenario = fs::read_to_string(place.path("test.kdl")).unwrap();
    fs::write(place.path("test.kdl"), scenario.replace("64MiB", "65MiB")).unwrap();
    says(
        &["resume", "out"],
        HOST_CANNOT,
        "chaosrun::resume::other_scenario",
    );
}

#[test]
fn a_search_without_anything_to_change_says_what_to_add() {
    let place = maze(r#"mode="schedule" rounds=1"#);
    place.run(&[]).exits(INVALID_SCENARIO).says("interleave");
}
