//! What a search leaves, what can be done with it, and what it does where it can't begin or can't write.

use std::fs;
use std::path::Path;
use std::process::Command;

use chaosrun::outcome::Verdict;
use chaosrun::recording::{self, Recording};
use serde_json::Value;

use crate::exploring::{chaosrun, forgetful, maze, puzzle, race, searched};
use crate::program::{HOST_CANNOT, INCONCLUSIVE, PASSED, PROPERTY_FAILED, Place, cluster, guest};

const NONDETERMINISM: Option<i32> = Some(6);
const SEARCH: &str = r#"run duration="1s"; explore mode="hybrid" rounds=3 branches=8"#;

#[test]
fn what_is_used_before_it_is_made_is_found() {
    let explore = r#"mode="schedule" rounds=10 checkpoint-every="100ms""#;
    let place = puzzle("half-made", r#"vcpus 2; interleave "races""#, explore);
    race(&place, "what is said to be there is there");
}

#[test]
fn a_queue_whose_counters_come_round_gives_a_slot_twice() {
    let demo = |bits| {
        Place::new(&format!(
            r#"scenario "queue" schema=1 {{
    kernel "tiny"
    guest "demo" crate="{}" {{ args "--iterations" "2000" "--threads" "4" "--position-bits" "{bits}"; }}
    node "n1" {{ guest "demo"; memory "64MiB"; vcpus 4; interleave "races"; }}
    properties {{ always "a slot is claimed with the ticket that it has"; }}
    run duration="2s"
    explore mode="schedule" rounds=10 checkpoint-every="100ms"
}}"#,
            guest("demo")
        ))
    };
    race(
        &demo(4),
        "always: a slot is claimed with the ticket that it has",
    );
    demo(64).run(&[]).exits(PASSED);
}

#[test]
fn findings_and_reports_are_the_same_with_any_number_of_workers() {
    let place = forgetful("400ms", SEARCH);
    let [one, two, eight] = ["1", "2", "8"].map(|jobs| {
        let ran = place.run(&["--jobs", jobs]);
        let mut report = ran.exits(PROPERTY_FAILED).report().clone();
        // These are about the host.
        for key in ["wall", "command"] {
            report["run"][key].take();
        }
        let files = [
            "assertions.json",
            "findings/001/scenario.kdl",
            "findings/001/events.jsonl",
        ];
        (
            report,
            files.map(|file| ran.file(file)),
            searched(&place.path("out")),
        )
    });
    assert_eq!((&one.0, &one.0), (&two.0, &eight.0));
    assert!(one == two && one == eight);
}

#[test]
fn a_search_tells_of_its_rounds_its_arms_and_all_assertions() {
    let place = maze(r#"mode="inputs" rounds=3 branches=4"#);
    let ran = place.run(&[]);
    ran.exits(PASSED)
        .says("12 branches")
        .says("% of ends are new");
    let text = String::from_utf8(ran.file("report.txt")).unwrap();
    let column = |head: &str, column: usize| -> Vec<String> {
        let table = text
            .lines()
            .skip_while(|line| !line.trim().starts_with(head));
        let rows = table.skip(1).take_while(|line| !line.is_empty());
        rows.map(|row| row.split_whitespace().nth(column).unwrap().to_owned())
            .collect()
    };
    assert_eq!(column("round ", 0), ["1", "2", "3"], "{text}");
    assert_eq!(
        column("changed ", 0),
        ["decisions", "fresh", "inputs"],
        "{text}"
    );
    let branches = column("changed ", 1)
        .into_iter()
        .map(|count| count.parse::<u64>().unwrap());
    assert_eq!(branches.sum::<u64>(), 12, "{text}");
    let all: Vec<Value> = serde_json::from_slice(&ran.file("assertions.json")).unwrap();
    let goal = all
        .iter()
        .find(|one| one["name"] == "the last room is reached");
    assert_eq!(goal.unwrap()["reason"], "never reached in 12 timelines");
}

#[test]
fn the_command_that_replays_a_failure_works_when_it_is_pasted() {
    let place = forgetful("400ms", SEARCH);
    let text = fs::read_to_string(place.path("test.kdl")).unwrap();
    fs::write(
        place.path("it's plain.kdl"),
        text.replace(SEARCH, r#"run duration="1s""#),
    )
    .unwrap();
    let folder = Path::new(env!("CARGO_BIN_EXE_chaosrun")).parent().unwrap();
    let path = format!("{}:{}", folder.display(), std::env::var("PATH").unwrap());
    for file in ["test.kdl", "it's plain.kdl"] {
        let ran = place.ran(&mut chaosrun(&place, &[file, "--out", "my $out"]));
        ran.exits(PROPERTY_FAILED);
        let report = fs::read(place.path("my $out/report.json")).unwrap();
        let report: Value = serde_json::from_slice(&report).unwrap();
        let line = report["reports"][0]["findings"][0]["replay_command"]
            .as_str()
            .unwrap();
        let mut shell = Command::new("sh");
        let shell = shell
            .args(["-c", line])
            .current_dir(place.path("."))
            .env("PATH", &path);
        place
            .ran(shell)
            .exits(PROPERTY_FAILED)
            .says("monotonic: kept");
    }
}

#[test]
fn a_recording_has_events_and_is_told_from_a_run_that_diverges_or_is_judged_otherwise() {
    let place = Place::new(&cluster(
        "panic",
        "",
        r#"run duration="1s" stop-on-failure=#false"#,
    ));
    let ran = place.run(&[]);
    let events = String::from_utf8(ran.exits(PROPERTY_FAILED).file("events.jsonl")).unwrap();
    let shown = place.ran(&mut chaosrun(&place, &["info", "out", "--events"]));
    let values =
        |text: &str| Vec::from_iter(text.lines().map(|line| line.parse::<Value>().unwrap()));
    assert_eq!(values(&shown.exits(PASSED).stdout), values(&events));

    let reproduce = |change: &dyn Fn(&mut Recording)| {
        let mut recording = recording::read(&place.path("out/recording.crr")).unwrap();
        change(&mut recording);
        recording::write(&place.path("other.crr"), &recording).unwrap();
        place.ran(&mut chaosrun(&place, &["reproduce", "other.crr"]))
    };
    reproduce(&|_| {}).exits(PASSED);
    let diverged = reproduce(&|recording| recording.chain[2].chain ^= 1);
    diverged.exits(NONDETERMINISM).says("300 ms");
    let other = reproduce(&|recording| {
        recording
            .verdicts
            .extend([("gone".to_owned(), Verdict::Fail)])
    });
    other.exits(INCONCLUSIVE).says("judged differently: gone");
}

#[test]
fn a_search_whose_guest_is_never_ready_says_so() {
    let place = maze(r#"mode="inputs" rounds=3; ready console="never shown" within="200ms""#);
    let ran = place.run(&[]);
    let why = ran.exits(PROPERTY_FAILED).judges("no-hang", "fail");
    assert_eq!(why, "not ready 200 ms after power-on: n1");
    assert!(ran.report()["exploration"].is_null());
}

#[test]
fn a_search_without_room_on_the_disk_does_not_pass() {
    let place = maze(r#"mode="inputs" rounds=2"#);
    place.run(&[]).exits(PASSED);
    let ran = place.ran(&mut place.limited("ulimit -f 1", &[]));
    ran.exits(HOST_CANNOT)
        .says("how far the search came was not written");
}
