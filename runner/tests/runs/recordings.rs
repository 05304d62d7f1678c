//! Recordings: what a failing run leaves, run again elsewhere, and files that are no recordings.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use crate::program::{PASSED, PROPERTY_FAILED, Place, cluster, run};

const USAGE: Option<i32> = Some(2);

/// A cluster whose node `bad` panics.
fn panics() -> String {
    cluster("panic", "", r#"run duration="1s" stop-on-failure=#false"#)
}

/// Runs a subcommand in a folder, with other words in its environment.
pub fn chaosrun(folder: &Path, args: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_chaosrun"));
    let command = command.current_dir(folder).args(args);
    let command = command.env("TZ", "Asia/Tokyo").env("LANG", "de_DE.UTF-8");
    command.output().expect("the program can be started")
}

pub fn said(output: &Output) -> String {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    text(&output.stdout) + &text(&output.stderr)
}

#[test]
fn a_failing_run_leaves_a_recording_that_shows_the_same_elsewhere() {
    let (place, ran) = run(&panics(), &[]);
    ran.exits(PROPERTY_FAILED);
    let elsewhere = tempfile::tempdir().unwrap();
    let copy = elsewhere.path().join("copy.crr");
    fs::copy(place.path("out/recording.crr"), &copy).expect("a failing run is recorded");
    for options in [&["-j", "1"][..], &["-j", "2", "--boot", "fresh"]] {
        let args = [&["reproduce", "copy.crr"], options].concat();
        let output = chaosrun(elsewhere.path(), &args);
        assert_eq!(output.status.code(), PASSED, "{}", said(&output));
        let said = said(&output);
        assert!(said.contains("fails as recorded: no-panic"), "{said}");
    }
    let info = chaosrun(elsewhere.path(), &["info", "copy.crr"]);
    assert_eq!(info.status.code(), PASSED, "{}", said(&info));
    let info = said(&info);
    assert!(
        info.contains("test seed 1") && info.contains("fails         no-panic"),
        "{info}"
    );
}

#[test]
fn a_recording_has_its_scenario_and_tells_where_that_was_edited() {
    let (place, ran) = run(&panics(), &[]);
    ran.exits(PROPERTY_FAILED);
    let inside = |args: &[&str]| chaosrun(&place.path("out"), args);
    assert!(!said(&inside(&["reproduce", "."])).contains("has changed"));
    let edited = panics().replace(r#"duration="1s""#, r#"duration="2s""#);
    fs::write(place.path("test.kdl"), edited).unwrap();
    for (command, code) in [("reproduce", PASSED), ("minimize", PROPERTY_FAILED)] {
        let output = inside(&[command, "."]);
        let said = said(&output);
        assert_eq!(output.status.code(), code, "{said}");
        let told = ["test.kdl has changed", r#"duration="1s""#];
        assert!(told.iter().all(|part| said.contains(part)), "{said}");
    }
    let text = said(&inside(&["info", ".", "--scenario"]));
    assert!(panics().lines().all(|line| text.contains(line)), "{text}");
}

#[test]
fn a_recording_replays_and_has_symbols_without_cache_or_compiler() {
    let (place, ran) = run(&panics(), &[]);
    ran.exits(PROPERTY_FAILED);
    let cache = tempfile::tempdir().unwrap();
    let run = |args: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_chaosrun"));
        // `tiny` is built on the host, so it is embedded too, and nothing has to be fetched.
        command.env("PATH", "").env("XDG_CACHE_HOME", cache.path());
        let output = command.current_dir(place.path("")).args(args).output();
        said(&output.unwrap())
    };
    let replayed = run(&["reproduce", "out"]);
    assert!(
        replayed.contains("fails as recorded: no-panic"),
        "{replayed}"
    );
    let debug = |line: &str| run(&["debug", "out", "--json", "-c", "goto failure", "-c", line]);
    let threads = debug("threads calm");
    let answer = threads.lines().nth(1).unwrap_or_default();
    let answer: serde_json::Value = serde_json::from_str(answer).expect(&threads);
    let stack = debug(&format!("backtrace calm {}", answer[0]["thread"]));
    assert!(stack.contains("misbehave/src/"), "{stack}");
}

#[test]
fn a_run_that_passes_is_recorded_if_that_is_asked_for() {
    let scenario = cluster("calm", "", r#"run duration="500ms""#);
    let place = Place::new(&scenario);
    let plain = place.command(&[]).output().unwrap();
    assert_eq!(plain.status.code(), PASSED, "{}", said(&plain));
    assert!(!place.path("out/recording.crr").exists());
    let recorded = place.command(&["--record"]).output().unwrap();
    assert_eq!(recorded.status.code(), PASSED, "{}", said(&recorded));
    let output = chaosrun(&place.path(""), &["reproduce", "out"]);
    assert_eq!(output.status.code(), PASSED, "{}", said(&output));
    assert!(
        said(&output).contains("nothing fails, as recorded"),
        "{}",
        said(&output)
    );
    // One that passes again does not leave what an earlier one left.
    let plain = place.command(&[]).output().unwrap();
    assert_eq!(plain.status.code(), PASSED, "{}", said(&plain));
    assert!(!place.path("out/recording.crr").exists());
}

#[test]
fn what_is_no_recording_is_refused_with_the_reason() {
    let (place, ran) = run(&panics(), &[]);
    ran.exits(PROPERTY_FAILED);
    let good = fs::read(place.path("out/recording.crr")).unwrap();
    let flipped = |at: usize| {
        let mut bytes = good.clone();
        bytes[at] ^= 1;
        bytes
    };
    let newer = {
        let mut bytes = good.clone();
        bytes[8] = 9;
        bytes
    };
    let cases = [
        (Vec::new(), "it is a file of another kind"),
        (b"scenario \"a\"".to_vec(), "it is a file of another kind"),
        (flipped(0), "it is a file of another kind"),
        (newer, "it has version 9 of the format"),
        (flipped(20), "it is damaged"),
        (flipped(good.len() / 2), "it is damaged"),
        (good[..30].to_vec(), "it is damaged"),
        (good[..good.len() - 1].to_vec(), "it is damaged"),
    ];
    for (bytes, why) in cases {
        fs::write(place.path("bad.crr"), bytes).unwrap();
        for command in ["reproduce", "info"] {
            let output = chaosrun(&place.path(""), &[command, "bad.crr"]);
            assert_eq!(output.status.code(), USAGE, "{}", said(&output));
            assert!(said(&output).contains(why), "{why}: {}", said(&output));
            assert!(said(&output).contains("bad.crr"), "{}", said(&output));
        }
    }
    let missing = chaosrun(&place.path(""), &["reproduce", "none.crr"]);
    assert_eq!(missing.status.code(), USAGE, "{}", said(&missing));
}
