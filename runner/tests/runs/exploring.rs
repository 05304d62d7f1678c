//! Searching timelines: what is found, what makes no difference to it, and what can't be searched.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use chaosrun::explore::checkpoint::SearchCheckpoint;
use serde_json::Value;

use crate::program::{
    HOST_CANNOT, INCONCLUSIVE, INVALID_SCENARIO, NOTHING_SELECTED, PASSED, PROPERTY_FAILED, Place,
    Ran, cluster, guest, judged,
};

const USAGE: Option<i32> = Some(2);

/// One of the small programs that go wrong on one way of very many, on a node with these keys besides.
pub fn puzzle(name: &str, node: &str, explore: &str) -> Place {
    let (guest, args) = (guest("puzzle"), name.replace(' ', r#"" ""#));
    let name = name.replace(' ', "-");
    Place::new(&format!(
        r#"scenario "{name}" schema=1 {{
    kernel "tiny"
    guest "puzzle" crate="{guest}" {{ args "{args}"; }}
    node "n1" {{ guest "puzzle"; memory "64MiB"; {node} }}
    properties {{ assertions; }}
    run duration="2s" hash-every="20ms"
    explore {explore}
}}"#
    ))
}

/// A program that comes to its last room only if it chooses the right door many times in a row.
pub fn maze(explore: &str) -> Place {
    puzzle("maze", "", &format!(r#"checkpoint-every="20ms" {explore}"#))
}

/// The program with these arguments and no others, in a place.
pub fn chaosrun(place: &Place, args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_chaosrun"));
    command
        .current_dir(place.path("."))
        .stdin(Stdio::null())
        .args(args);
    command
}

/// How far a search came, as it was written down.
pub fn searched(folder: &Path) -> Value {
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
fn a_program_names_its_goal_itself_or_shows_it_in_its_log() {
    let log = r#"highest="height" { log "height" console="/at ([0-9]+) m/"; }"#;
    for (name, goal) in [("climb guided", ""), ("climb logged", log)] {
        let explore =
            format!(r#"mode="inputs" checkpoint-every="20ms" rounds=400 minimize=#false {goal}"#);
        let place = puzzle(name, "", &explore);
        let ran = place.run(&[]);
        ran.exits(PROPERTY_FAILED)
            .judges("the top is reached", "fail");
        assert_eq!(
            ran.report()["exploration"]["goals"][0]["goal"],
            "highest height"
        );
    }
}

#[test]
fn coverage_opens_a_safe_that_tells_nothing_and_changed_decisions_are_gone_again() {
    let scenario = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios/puzzles/safe.kdl");
    let place = Place::new("");
    let search = |coverage| {
        let mut command = chaosrun(&place, &["explore", "--out", "out", "--coverage", coverage]);
        place.ran(command.arg(&scenario))
    };
    let ways = ["sancov", "cpu"].map(|coverage| {
        let ran = search(coverage);
        ran.exits(PROPERTY_FAILED)
            .judges("the safe is open", "fail");
        let found = fs::read_to_string(place.path("out/findings/001/scenario.kdl")).unwrap();
        assert!(found.contains(r#"redraw "n1/sdk/""#), "{found}");
        ran.report()["exploration"]["coverage"].as_u64()
    });
    assert!(
        ways[0] < ways[1],
        "the processor sees libraries, too: {ways:?}"
    );
    search("none").exits(PASSED);
}

#[test]
fn a_program_in_c_tells_its_coverage() {
    let place = Place::new(
        r#"scenario "c" schema=1 {
    kernel "tiny"
    guest "steps" binary="steps"
    node "n1" { guest "steps"; memory "64MiB"; }
    ready console="begins"
    run duration="1s"
    explore mode="random" coverage="sancov" rounds=1
}"#,
    );
    let ways = [1, 9].map(|steps| {
        let steps = "if (getpid()) usleep(30000);".repeat(steps);
        let main = format!(
            r#"int main() {{ write(1, "begins\n", 7); usleep(200000); {steps} pause(); }}"#
        );
        fs::write(
            place.path("steps.c"),
            format!("#include <unistd.h>\n{main}"),
        )
        .unwrap();
        let mut compiler = Command::new("cc");
        compiler.args([
            "-static",
            "-fsanitize-coverage=trace-pc",
            "-o",
            "steps",
            "steps.c",
        ]);
        compiler.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../sdk/sancov.s"));
        assert!(
            compiler
                .current_dir(place.path("."))
                .status()
                .unwrap()
                .success()
        );
        let ran = place.run(&["--replay", "none"]);
        ran.exits(PASSED).report()["exploration"]["coverage"]
            .as_u64()
            .unwrap()
    });
    // Each step has two blocks, and the processor would count one way for it, and those of the library.
    assert!(ways[0] < 8 && ways[1] >= ways[0] + 14, "{ways:?}");
}

#[test]
fn coverage_that_nobody_tells_is_the_processors_and_a_plateau_ends_a_search() {
    let ways = [("sancov", "cpu"), ("kcov", "kernel")].map(|(asked, instead)| {
        let place = puzzle(
            "safe",
            "",
            &format!(r#"mode="random" coverage="{asked}" plateau=3"#),
        );
        let ran = place.run(&["--replay", "none"]);
        ran.exits(PASSED)
            .says(&format!("so coverage is `{instead}`"))
            .says("3 rounds brought nothing new");
        ran.report()["exploration"]["coverage"].as_u64()
    });
    assert!(Some(0) < ways[0] && ways[0] < ways[1], "{ways:?}");
}

#[test]
fn only_the_coverage_of_chosen_nodes_counts() {
    let busy = r#"node "n2" { guest "busy"; memory "64MiB"; }"#;
    let busy = format!(
        r#"guest "busy" crate="{}" {{ args "climb" "logged"; }}; {busy}"#,
        guest("puzzle")
    );
    let ways = ["n1", "all"].map(|on| {
        let place = puzzle(
            "safe",
            "",
            &format!(r#"rounds=1 coverage-on="{on}"; {busy}"#),
        );
        place.run(&["--replay", "none"]).exits(PASSED).report()["exploration"]["coverage"].as_u64()
    });
    assert!(Some(0) < ways[0] && ways[0] < ways[1], "{ways:?}");
}

#[test]
fn only_the_coverage_of_chosen_programs_counts_however_they_are_executed() {
    let ways = |covered: [bool; 2], options: &[&str]| {
        let ([first, second], puzzle) = (covered, guest("puzzle"));
        let place = Place::new(&format!(
            r#"scenario "chosen" schema=1 {{
    kernel "tiny"
    guest "safe" crate="{puzzle}" covered=#{first} {{ args "safe"; }}
    guest "climb" crate="{puzzle}" covered=#{second} {{ args "climb" "logged"; }}
    node "n1" {{ guest "safe"; guest "climb"; memory "64MiB"; }}
    run duration="200ms"
    explore rounds=1
}}"#
        ));
        place.run(options).exits(PASSED).report()["exploration"]["coverage"].as_u64()
    };
    let [one, both, all] = [[true, false], [true; 2], [false; 2]].map(|covered| ways(covered, &[]));
    assert!(
        Some(0) < one && one < both && both < all,
        "init is one, too: {one:?} {both:?} {all:?}"
    );
    assert_eq!(ways([true, false], &["--interpret"]), one);
}

#[test]
fn a_lost_update_is_found_by_few_turns_that_end_in_front_of_stores() {
    let explore = r#"mode="schedule" rounds=6 checkpoint-every="100ms""#;
    let place = puzzle("lost-update", r#"vcpus 2; interleave "pct""#, explore);
    place.run(&[]).exits(PROPERTY_FAILED);
    let events = |options: &[&str]| {
        let mut again = chaosrun(&place, &["out/findings/001/scenario.kdl", "--out", "again"]);
        place.ran(again.args(options)).exits(PROPERTY_FAILED);
        fs::read(place.path("again/events.jsonl")).unwrap()
    };
    assert!(events(&[]) == events(&["--interpret"]));
}

#[test]
#[ignore = "builds the kernel tiny-kcov, which takes minutes"]
fn a_kernel_with_kcov_tells_what_it_does_for_a_program() {
    let ways = ["climb", "climb logged"].map(|name| {
        let place = puzzle(name, r#"kernel "tiny-kcov""#, r#"coverage="kcov" rounds=2"#);
        place.run(&[]).exits(PASSED);
        let all = searched(&place.path("out"))["corpus"]["ways"].take();
        let all = all.as_object().unwrap();
        assert!(
            all.keys().all(|way| way.parse::<u32>().unwrap() >> 16 == 3),
            "the kernel told all"
        );
        all.len()
    });
    assert!(ways[1] > ways[0] + 50, "a console takes code: {ways:?}");
}

/// Searches for a race that violates a property, and returns the finding's scenario. That comes to the same
/// from power-on, and wherever it is interrupted.
pub fn race(place: &Place, property: &str) -> String {
    let ran = place.run(&[]);
    ran.exits(PROPERTY_FAILED).judges(property, "fail");
    let finding = "out/findings/001/scenario.kdl";
    let again = ["reproduce", "out/findings/001", "--boot", "fresh"];
    for args in [&again[..], &["verify", finding, "--restore", "-n", "2"]] {
        place.ran(&mut chaosrun(place, args)).exits(PASSED);
    }
    fs::read_to_string(place.path(finding)).unwrap()
}

#[test]
fn a_race_that_needs_two_turns_to_end_at_the_right_instruction_is_found() {
    // Turns of any length need a hundred branches and more.
    let explore = r#"mode="schedule" rounds=2 checkpoint-every="100ms""#;
    let place = puzzle("reuse", r#"vcpus 2; interleave "races""#, explore);
    race(&place, "a thing belongs to one thread");
}

#[test]
fn a_race_is_found_by_priorities_wherever_the_run_is_interrupted() {
    let explore = r#"mode="schedule" rounds=20 checkpoint-every="100ms""#;
    let place = puzzle("lock-order", r#"vcpus 3; interleave "pct""#, explore);
    race(&place, "two threads wait for each other");
}

#[test]
fn a_race_that_is_come_by_once_is_found_by_a_second_pass() {
    let explore = r#"mode="schedule" rounds=500 checkpoint-every="2s""#;
    let place = puzzle("closed", r#"vcpus 2; interleave "races""#, explore);
    let text = race(&place, "what is used is open");
    let is_second = text.contains(" steps=") && !text.contains(" steps=0");
    assert!(is_second, "{text}");
    let unsown = text.replace(" schedule=", " inputs=");
    let file = "out/findings/001/unsown.kdl";
    fs::write(place.path(file), unsown).unwrap();
    let checked = place.ran(&mut chaosrun(&place, &["check", file]));
    checked.exits(INVALID_SCENARIO).says("but no `schedule`");
    let is_warned_of = |text: &str| {
        fs::write(place.path(file), text).unwrap();
        let checked = place.ran(&mut chaosrun(&place, &["check", file]));
        checked
            .stderr
            .contains("no node has vCPUs that run by priorities")
    };
    assert!(!is_warned_of(&text));
    assert!(is_warned_of(
        &text.replace("    run ", "    node \"n1\" { vcpus 1 }\n    run ")
    ));
}

#[test]
fn a_maze_is_solved_by_its_inputs_and_the_way_is_left_as_a_scenario() {
    let place = maze(r#"mode="inputs" rounds=400 branches=8"#);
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
    for wrong in ["unsynced", "directory", "early"] {
        let lost = search(wrong, "50");
        lost.exits(PROPERTY_FAILED)
            .judges("monotonic: kept", "fail");
    }
    search("right", "3").exits(PASSED);
}

/// A store that loses what it has told of, whichever of two kinds of faults hits it.
pub fn forgetful(until: &str, rest: &str) -> Place {
    let stores = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios/puzzles/stores.kdl");
    Place::new(&format!(
        r#"scenario "forgetful" schema=1 {{
    include {stores:?} variant="directory" without="faults,run,explore"
    faults {{
        between "20ms" "{until}" {{ kill "n1" restart-after="10ms"; }}
        between "20ms" "{until}" {{ power-loss "n1" restart-after="10ms"; }}
        quiet "200ms"
    }}
    {rest}
}}"#
    ))
}

#[test]
fn a_property_is_found_once_for_each_kind_of_fault_that_breaks_it() {
    let place = forgetful(
        "400ms",
        r#"run duration="1s"; explore mode="random" rounds=1 branches=4 stop-after=0"#,
    );
    let kinds = |seed: u64| {
        let args = [
            "explore",
            "test.kdl",
            "--out",
            "out",
            "--search-seed",
            &seed.to_string(),
        ];
        let ran = place.ran(&mut chaosrun(&place, &args));
        let is_by_kill = |number| {
            let text = ran.file(&format!("findings/{number:03}/scenario.kdl"));
            String::from_utf8(text).unwrap().contains("{ kill ")
        };
        (1..=ran.exits(PROPERTY_FAILED).reports().len())
            .map(is_by_kill)
            .collect::<Vec<_>>()
    };
    // Now and then all timelines that are kept have the same one.
    let several = (1..8).map(kinds).find(|kinds| kinds.len() > 1);
    assert!(
        matches!(several.as_deref(), Some([a, b]) if a != b),
        "{several:?}"
    );
}

#[test]
fn what_is_reduced_goes_where_it_is_wanted_but_not_over_its_recording() {
    let place = forgetful("400ms", r#"run duration="1s""#);
    place.run(&[]).exits(PROPERTY_FAILED);
    let seeded = place.ran(&mut chaosrun(&place, &["minimize", "out", "--seed", "2"]));
    seeded.exits(USAGE).says("chaosrun::minimize::seeds");
    for (out, used) in [("out", "out/minimal"), ("elsewhere", "elsewhere")] {
        place.ran(&mut chaosrun(&place, &["minimize", "out", "--out", out]));
        assert!(
            place.path(used).join("findings/001/scenario.kdl").exists(),
            "{out}"
        );
    }
}

#[test]
fn a_finding_does_without_nodes_that_have_no_part_in_it() {
    let place = forgetful(
        "400ms",
        r#"run duration="1s"; node "idle" replicas=2 { memory "64MiB"; }"#,
    );
    place.run(&[]).exits(PROPERTY_FAILED);
    place
        .ran(&mut chaosrun(&place, &["minimize", "out"]))
        .says("does not need idle1");
    let found = place.path("out/minimal/findings/001");
    let has = |node: &str| found.join(format!("consoles/{node}.log")).exists();
    assert_eq!(["n1", "idle1", "idle2"].map(has), [true, false, false]);
    place
        .ran(chaosrun(&place, &["reproduce"]).arg(&found))
        .exits(PASSED);
}

#[test]
fn a_node_stays_without_which_it_fails_anyway() {
    let place = Place::new(
        r#"scenario "lonely" schema=1 {
    kernel "tiny"
    network "lan"
    guest "ping" {
        packages "busybox-static"
        command "busybox" "sh" "-c" "sleep 1; ping -c1 -W1 n2 || echo alone; sleep 9"
    }
    node "n1" { guest "ping"; network "lan"; }
    node "n2" { network "lan"; }
    ready after="500ms"
    faults { at "10ms" { loss from="n1" chance="100%" for="3s"; }; quiet "100ms"; }
    properties { never "alone" console="alone"; }
    run duration="4s"
}"#,
    );
    place.run(&[]).exits(PROPERTY_FAILED);
    place
        .ran(&mut chaosrun(&place, &["minimize", "out"]))
        .says("needs 1 of 1");
    assert!(
        place
            .path("out/minimal/findings/001/consoles/n2.log")
            .exists()
    );
}

#[test]
fn storms_and_ambushes_are_the_same_wherever_the_run_is_interrupted() {
    let moments = ["", "storms=#true", "ambushes=#true"].map(|manner| {
        let place = forgetful("3s", &format!(
            r#"run duration="3500ms" stop-on-failure=#false {{ fork "30ms" faults=3 {manner}; }}"#
        ));
        let verify = ["verify", "test.kdl", "--restore", "-n", "2"];
        place.ran(&mut chaosrun(&place, &verify)).exits(PASSED);
        let events = String::from_utf8(place.run(&[]).file("events.jsonl")).unwrap();
        place
            .ran(&mut chaosrun(
                &place,
                &["reproduce", "out", "--boot", "fresh"],
            ))
            .exits(PASSED);
        let first = events
            .lines()
            .find(|line| line.contains("fault_injector"))
            .unwrap();
        serde_json::from_str::<Value>(first).unwrap()["vtime_ns"].as_u64()
    });
    assert!(
        moments[1] < moments[0] && moments[2] < moments[0],
        "faults come sooner: {moments:?}"
    );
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
    while !SearchCheckpoint::read(&place.path("killed")).is_ok_and(|saved| saved.search.is_some()) {
        assert_eq!(child.try_wait().unwrap(), None, "it has ended by itself");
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
fn a_search_that_had_no_time_for_a_branch_does_not_pass_and_leaves_no_older_one() {
    let place = maze(r#"mode="inputs" rounds=1"#);
    place.run(&[]).exits(PASSED);
    let hasty = ["explore", "test.kdl", "--out", "out", "--wall-limit", "1ns"];
    let ran = place.ran(&mut chaosrun(&place, &hasty));
    let why = ran
        .exits(INCONCLUSIVE)
        .error("chaosrun::explore::no_branch");
    assert!(why.contains("wall-limit"), "{why}");
    let saved = SearchCheckpoint::read(&place.path("out")).unwrap();
    assert!(saved.search.is_none(), "the older one is gone");
    // It is as if it had been killed before its nodes were ready.
    let ran = place.ran(&mut chaosrun(
        &place,
        &["resume", "out", "--wall-limit", "10m"],
    ));
    assert_eq!(
        ran.exits(PASSED).report()["exploration"]["ended"],
        "all rounds were done"
    );
}

#[test]
fn what_was_found_outlives_going_on_from_elsewhere_and_ending_at_once() {
    let place = forgetful("400ms", r#"run duration="1s"; explore minimize=#false"#);
    place.run(&[]).exits(PROPERTY_FAILED);
    let hint = place.ran(&mut chaosrun(&place, &["reproduce", "out"]));
    hint.exits(USAGE).says("`out/findings/001` has one");
    let folder = place.path("out");
    fs::write(folder.join("findings/notes.txt"), "mine").unwrap();
    let ran =
        place.ran(chaosrun(&place, &["resume", ".", "--wall-limit", "1ns"]).current_dir(&folder));
    ran.exits(PROPERTY_FAILED).judges("monotonic: kept", "fail");
    assert_eq!(ran.file("findings/notes.txt"), b"mine");
}

#[test]
fn what_can_not_go_on_is_refused_by_name() {
    let place = maze(r#"mode="inputs" rounds=1 branches=2"#);
    let says = |args: &[&str], code, text: &str| {
        let ran: Ran = place.ran(&mut chaosrun(&place, args));
        ran.exits(code).says(text);
    };
    says(&["resume", "."], USAGE, "chaosrun::resume::unusable");
    says(
        &["test.kdl", "--seed", "9223372036854775808"],
        USAGE,
        "large_seed",
    );
    let seeds = ["explore", "test.kdl", "--seeds", "1..3"];
    says(&seeds, USAGE, "chaosrun::explore::seeds");
    place.run(&[]).exits(PASSED);
    says(&["resume", "out", "--seed", "2"], USAGE, "resume::begun");
    let none = ["resume", "out", "-E", "scenario(none)"];
    says(&none, NOTHING_SELECTED, "nothing is selected");
    let path = place.path("out/checkpoint.json");
    let good = fs::read_to_string(&path).unwrap();
    fs::write(&path, good.replace("\"seed\":1", "\"seed\":2")).unwrap();
    says(&["resume", "out"], USAGE, "it is damaged");
    fs::write(&path, &good).unwrap();
    let scenario = fs::read_to_string(place.path("test.kdl")).unwrap();
    fs::write(place.path("test.kdl"), scenario.replace("64MiB", "65MiB")).unwrap();
    says(&["resume", "out"], PASSED, "line 4 was `node \"n1\"");
    fs::write(&path, good).unwrap();
    fs::remove_file(place.path("out/start.snap")).unwrap();
    says(&["resume", "out"], HOST_CANNOT, "resume::other_scenario");
}

#[test]
fn a_search_without_anything_to_change_says_what_to_add() {
    let place = maze(r#"mode="schedule" rounds=1"#);
    place.run(&[]).exits(INVALID_SCENARIO).says("interleave");
}

#[test]
fn a_search_of_one_branch_says_that_it_does_not_fork() {
    let place = maze(r#"mode="inputs" rounds=1 branches=1"#);
    place.run(&[]).exits(PASSED).says("forking takes two");
}

#[test]
fn a_search_tells_how_often_a_property_could_not_be_decided() {
    let more = r#"run duration="200ms"; explore mode="random" rounds=1 branches=3"#;
    let text = judged(&cluster("calm", "", more), r#"monotonic "nothing""#);
    let ran = Place::new(&text).run(&[]);
    ran.exits(INCONCLUSIVE)
        .notes("`monotonic: nothing` could not be decided in 3 of 3 timelines");
}

/// A node with `misbehave` that is searched by branches of which none comes to the end of the run.
fn briefly(args: &str, property: &str) -> Place {
    let guest = guest("misbehave");
    Place::new(&format!(
        r#"scenario "brief" schema=1 {{
    kernel "tiny"
    guest "g" crate="{guest}" {{ args {args}; }}
    node "n1" {{ guest "g"; memory "64MiB"; }}
    properties {{ {property}; }}
    run duration="2s"
    explore mode="random" rounds=1 branches=16 checkpoint-every="100ms"
}}"#
    ))
}

#[test]
fn what_has_to_happen_once_may_do_so_in_a_branch_that_never_ends() {
    let place = briefly(r#""maybe" "calm""#, r#"sometimes "the calm node goes on""#);
    let seed = place.seed_that_exits(PROPERTY_FAILED);
    let ran = place.run(&["--seed", &seed]);
    let why = ran.exits(PASSED).judges("the calm node goes on", "pass");
    assert!(why.contains("though not in this one"), "{why}");
}

#[test]
fn half_a_line_at_the_end_of_a_branch_is_no_finding() {
    let place = briefly(r#""stammer""#, r#"never console="/^x+$/""#);
    place.run(&[]).exits(PASSED);
    let place = briefly(r#""stammer""#, r#"never console="/^x+y$/""#);
    place.run(&[]).exits(PROPERTY_FAILED);
}

#[test]
fn only_a_node_that_there_is_can_be_left_out() {
    let place = maze(r#"; leave-out "n2""#);
    let ran = place.run(&[]);
    ran.exits(INVALID_SCENARIO).says("there is no node `n2`");
}
