//! The boots that chaosrun keeps for the next run: whatever becomes of the process that writes them, or of
//! the disk that they are on, all runs come to the same.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::independence::scenario;
use crate::program::{PASSED, PROPERTY_FAILED, Place, cluster};

/// A place with a cache that shares kernels and guests with the user's, and has no boots yet.
fn place(scenario: &str) -> Place {
    let place = Place::new(scenario);
    // Builds what is missing.
    place.run(&[]).exits(PASSED);
    let base = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from);
    let base = base.unwrap_or_else(|| Path::new(&std::env::var_os("HOME").unwrap()).join(".cache"));
    let own = place.path("cache/chaosrun");
    fs::create_dir_all(&own).unwrap();
    for entry in fs::read_dir(base.join("chaosrun")).unwrap().flatten() {
        let name = entry.file_name();
        if !["boots", "ready"].contains(&name.to_str().unwrap()) {
            symlink(entry.path(), own.join(name)).unwrap();
        }
    }
    place
}

/// Has a command use the place's cache.
fn with_cache<'a>(place: &Place, command: &'a mut Command) -> &'a mut Command {
    command.env("XDG_CACHE_HOME", place.path("cache"))
}

/// The files of boots, and what is on its way to become one.
fn boots(place: &Place) -> Vec<PathBuf> {
    let files = fs::read_dir(place.path("cache/chaosrun/boots"));
    let files = files.into_iter().flatten().flatten();
    files.map(|entry| entry.path()).collect()
}

/// The hash of the state at the end of a run with the place's cache.
fn state_hash(place: &Place, command: &mut Command) -> serde_json::Value {
    let ran = place.ran(with_cache(place, command));
    ran.exits(PASSED).report()["run"]["state_hash"].clone()
}

/// Kills a run as soon as it has begun to write a boot. Returns whether it was in the middle of that.
fn is_killed_while_it_writes(place: &Place) -> bool {
    let mut command = place.command(&[]);
    let quiet = command.stdout(Stdio::null()).stderr(Stdio::null());
    let mut child = with_cache(place, quiet).spawn().unwrap();
    while boots(place).is_empty() && child.try_wait().unwrap().is_none() {
        std::thread::yield_now();
    }
    child.kill().unwrap();
    child.wait().unwrap();
    let left = boots(place);
    let whole = |file: &PathBuf| file.extension().is_some_and(|ending| ending == "boot");
    let in_the_middle = !left.is_empty() && !left.iter().any(whole);
    if !in_the_middle {
        left.iter().for_each(|file| fs::remove_file(file).unwrap());
    }
    in_the_middle
}

#[test]
fn runs_come_to_the_same_whoever_was_killed_while_it_kept_boots() {
    let place = place(&scenario());
    let expected = state_hash(&place, &mut place.command(&["--boot", "fresh"]));
    // On a busy host a file may be complete before anybody has looked.
    assert!((0..20).any(|_| is_killed_while_it_writes(&place)));
    // Once to execute the boots, once to begin behind them.
    assert_eq!(state_hash(&place, &mut place.command(&[])), expected);
    assert_eq!(state_hash(&place, &mut place.command(&[])), expected);
}

#[test]
fn runs_come_to_the_same_without_room_for_boots_and_beside_others() {
    let place = place(&cluster("calm", "", r#"run duration="200ms""#));
    let expected = state_hash(&place, &mut place.command(&["--boot", "fresh"]));
    // Reports have room, boots of several megabytes do not.
    let mut full = place.limited("ulimit -f 10000", &[]);
    assert_eq!(state_hash(&place, &mut full), expected);
    assert!(boots(&place).is_empty(), "{:?}", boots(&place));

    // Both have to execute the boots, and both want to keep them.
    let begin = |out: &str| -> Child {
        let mut command = place.command(&["--out", out]);
        let quiet = command.stdout(Stdio::null()).stderr(Stdio::null());
        with_cache(&place, quiet).spawn().unwrap()
    };
    let children = [begin("one"), begin("two")];
    for (mut child, out) in children.into_iter().zip(["one", "two"]) {
        assert_eq!(child.wait().unwrap().code(), PASSED);
        let report = fs::read(place.path(out).join("report.json")).unwrap();
        let report: serde_json::Value = serde_json::from_slice(&report).unwrap();
        assert_eq!(report["reports"][0]["run"]["state_hash"], expected);
    }
    assert!(!boots(&place).is_empty());
    assert_eq!(state_hash(&place, &mut place.command(&[])), expected);
}

#[test]
fn a_search_that_has_to_fetch_packages_is_like_any_later_one() {
    let place = place(
        r#"scenario "cold" schema=1 {
    kernel "tiny"
    guest "g" {
        packages "busybox-static"
        command "/bin/sh" "-c" "echo up; sleep 0.2; echo wrong; sleep 9"
    }
    node "n1" { guest "g"; memory "64MiB"; }
    ready console="up"
    faults { at "20ms" { pause "n1" for="5ms" }; quiet "100ms" }
    run duration="400ms"
    explore mode="inputs" rounds=1 branches=2
}"#,
    );
    let index = place.path("cache/chaosrun/index");
    let shared = fs::read_link(&index).unwrap();
    fs::remove_file(&index).unwrap();
    fs::create_dir(&index).unwrap();
    for entry in fs::read_dir(shared).unwrap().flatten() {
        if !entry.file_name().to_string_lossy().starts_with("packages-") {
            // What another test is writing may be gone.
            let _ = fs::copy(entry.path(), index.join(entry.file_name()));
        }
    }
    let text = fs::read_to_string(place.path("test.kdl")).unwrap();
    let failing = text.replace(
        "faults {",
        r#"properties { never console="wrong"; }; faults {"#,
    );
    fs::write(place.path("test.kdl"), failing).unwrap();
    let ran = place.ran(with_cache(&place, &mut place.command(&[])));
    ran.exits(PROPERTY_FAILED).says("needs 0 of 1 fault");
    let mut resume = Command::new(env!("CARGO_BIN_EXE_chaosrun"));
    resume.current_dir(place.path("")).args(["resume", "out"]);
    place
        .ran(with_cache(&place, &mut resume))
        .exits(PROPERTY_FAILED);
}
