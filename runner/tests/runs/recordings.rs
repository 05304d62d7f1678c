//! Recordings: when they are written, how they reproduce in another environment, and how invalid
//! files are refused.

use std::fs;
use std::path::Path;
use std::process::Output;

use chaosrun_test_support::ScratchDir;

use crate::program::{self, output_text};
use crate::runs::harness::{PASSED, PROPERTY_FAILED, Project, cluster, run};

const USAGE: Option<i32> = Some(2);

/// A cluster whose node `bad` panics.
fn panics() -> String {
    cluster("panic", "", r#"run duration="1s" stop-on-failure=#false"#)
}

/// Runs a subcommand in `dir`, with an unusual time zone and locale.
pub fn chaosrun(dir: &Path, args: &[&str]) -> Output {
    let mut command = program::command();
    let command = command.current_dir(dir).args(args);
    let command = command.env("TZ", "Asia/Tokyo").env("LANG", "de_DE.UTF-8");
    command.output().expect("start chaosrun")
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_failing_run_leaves_a_recording_that_reproduces_in_another_directory() {
    let (project, result) = run(&panics(), &[]);
    result.exits(PROPERTY_FAILED);
    let elsewhere = ScratchDir::new();
    let copy = elsewhere.path().join("copy.crr");
    fs::copy(project.path("out/recording.crr"), &copy).expect("a failing run is recorded");
    for options in [&["-j", "1"][..], &["-j", "2", "--boot", "fresh"]] {
        let args = [&["reproduce", "copy.crr"], options].concat();
        let output = chaosrun(elsewhere.path(), &args);
        assert_eq!(output.status.code(), PASSED, "{}", output_text(&output));
        let text = output_text(&output);
        assert!(text.contains("fails as recorded: no-panic"), "{text}");
    }
    let info = chaosrun(elsewhere.path(), &["info", "copy.crr"]);
    assert_eq!(info.status.code(), PASSED, "{}", output_text(&info));
    let info = output_text(&info);
    assert!(
        info.contains("test seed 1") && info.contains("fails         no-panic"),
        "{info}"
    );
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_recording_embeds_its_scenario_and_reports_later_edits() {
    let (project, result) = run(&panics(), &[]);
    result.exits(PROPERTY_FAILED);
    let inside = |args: &[&str]| chaosrun(&project.path("out"), args);
    assert!(!output_text(&inside(&["reproduce", "."])).contains("has changed"));
    let edited = panics().replace(r#"duration="1s""#, r#"duration="2s""#);
    fs::write(project.path("test.kdl"), edited).unwrap();
    for (command, code) in [("reproduce", PASSED), ("minimize", PROPERTY_FAILED)] {
        let output = inside(&[command, "."]);
        let said = output_text(&output);
        assert_eq!(output.status.code(), code, "{said}");
        let expected = ["test.kdl has changed", r#"duration="1s""#];
        assert!(expected.iter().all(|part| said.contains(part)), "{said}");
    }
    let text = output_text(&inside(&["info", ".", "--scenario"]));
    assert!(panics().lines().all(|line| text.contains(line)), "{text}");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_recording_replays_and_has_symbols_without_cache_or_compiler() {
    let (project, result) = run(&panics(), &[]);
    result.exits(PROPERTY_FAILED);
    let cache = ScratchDir::new();
    let run = |args: &[&str]| {
        let mut command = project.chaosrun(args);
        // `tiny` is built on the host, so it is embedded too, and nothing has to be fetched.
        command.env("PATH", "").env("XDG_CACHE_HOME", cache.path());
        output_text(&command.output().unwrap())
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
#[ignore = "merge: needs the tiny kernel"]
fn a_passing_run_is_recorded_only_on_request() {
    let scenario = cluster("calm", "", r#"run duration="500ms""#);
    let project = Project::new(&scenario);
    let plain = project.command(&[]).output().unwrap();
    assert_eq!(plain.status.code(), PASSED, "{}", output_text(&plain));
    assert!(!project.path("out/recording.crr").exists());
    let recorded = project.command(&["--record"]).output().unwrap();
    assert_eq!(recorded.status.code(), PASSED, "{}", output_text(&recorded));
    let output = chaosrun(&project.path(""), &["reproduce", "out"]);
    assert_eq!(output.status.code(), PASSED, "{}", output_text(&output));
    assert!(
        output_text(&output).contains("nothing fails, as recorded"),
        "{}",
        output_text(&output)
    );
    // A later passing run removes the earlier recording.
    let plain = project.command(&[]).output().unwrap();
    assert_eq!(plain.status.code(), PASSED, "{}", output_text(&plain));
    assert!(!project.path("out/recording.crr").exists());
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn invalid_recordings_are_refused_with_the_reason() {
    let (project, result) = run(&panics(), &[]);
    result.exits(PROPERTY_FAILED);
    let good = fs::read(project.path("out/recording.crr")).unwrap();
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
        (Vec::new(), "unexpected magic bytes"),
        (b"scenario \"a\"".to_vec(), "unexpected magic bytes"),
        (flipped(0), "unexpected magic bytes"),
        (newer, "has format version 9"),
        (flipped(20), "the file is damaged"),
        (flipped(good.len() / 2), "the file is damaged"),
        (good[..30].to_vec(), "the file is damaged"),
        (good[..good.len() - 1].to_vec(), "the file is damaged"),
    ];
    for (bytes, why) in cases {
        fs::write(project.path("bad.crr"), bytes).unwrap();
        for command in ["reproduce", "info"] {
            let output = chaosrun(&project.path(""), &[command, "bad.crr"]);
            assert_eq!(output.status.code(), USAGE, "{}", output_text(&output));
            assert!(
                output_text(&output).contains(why),
                "{why}: {}",
                output_text(&output)
            );
            assert!(
                output_text(&output).contains("bad.crr"),
                "{}",
                output_text(&output)
            );
        }
    }
    let missing = chaosrun(&project.path(""), &["reproduce", "none.crr"]);
    assert_eq!(missing.status.code(), USAGE, "{}", output_text(&missing));
}
