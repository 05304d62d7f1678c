//! The boots and ready clusters that chaosrun keeps for the next run: whatever becomes of the process that
//! writes them, or of the disk that they are on, all runs come to the same.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use chaosrun::explore::checkpoint::SearchCheckpoint;

use crate::exploring::chaosrun;
use crate::independence::scenario;
use crate::program::{INCONCLUSIVE, PASSED, PROPERTY_FAILED, Place, cluster};

/// The folders of the cache.
const BOOTS: &str = "boots";
const READY: &str = "ready";

/// A node that is worth keeping when it is ready, which takes 8 MB then.
const SLOW_TO_START: &str = r#"scenario "slow" schema=1 {
    kernel "tiny"
    guest "g" {
        packages "busybox-static"
        command "/bin/sh" "-c" "head -c 8000000 /dev/urandom >/noise; echo up; sleep 9"
    }
    node "n1" { guest "g"; memory "64MiB"; }
    ready console="up"
    run duration="100ms"
}"#;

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
        if ![BOOTS, READY].contains(&name.to_str().unwrap()) {
            symlink(entry.path(), own.join(name)).unwrap();
        }
    }
    place
}

/// Has a command use the place's cache.
fn with_cache<'a>(place: &Place, command: &'a mut Command) -> &'a mut Command {
    command.env("XDG_CACHE_HOME", place.path("cache"))
}

/// The files in a folder of the cache, with those that are not whole yet.
fn kept(place: &Place, folder: &str) -> Vec<PathBuf> {
    let files = fs::read_dir(place.path("cache/chaosrun").join(folder));
    let files = files.into_iter().flatten().flatten();
    files.map(|entry| entry.path()).collect()
}

/// The hash of the state at the end of a run with the place's cache.
fn state_hash(place: &Place, command: &mut Command) -> serde_json::Value {
    let ran = place.ran(with_cache(place, command));
    ran.exits(PASSED).report()["run"]["state_hash"].clone()
}

/// Has two processes share the place's cache.
fn two_at_once_come_to(place: &Place, state_hash: &serde_json::Value) {
    let begin = |out: &str| -> Child {
        let mut command = place.command(&["--out", out]);
        let quiet = command.stdout(Stdio::null()).stderr(Stdio::null());
        with_cache(place, quiet).spawn().unwrap()
    };
    let children = [begin("one"), begin("two")];
    for (mut child, out) in children.into_iter().zip(["one", "two"]) {
        assert_eq!(child.wait().unwrap().code(), PASSED);
        let report = fs::read(place.path(out).join("report.json")).unwrap();
        let report: serde_json::Value = serde_json::from_slice(&report).unwrap();
        assert_eq!(&report["reports"][0]["run"]["state_hash"], state_hash);
    }
}

/// Kills a run as soon as it has begun to write into a folder of the cache. Returns whether it was in the
/// middle of that.
fn is_killed_while_it_writes(place: &Place, folder: &str) -> bool {
    let mut command = place.command(&[]);
    let quiet = command.stdout(Stdio::null()).stderr(Stdio::null());
    let mut child = with_cache(place, quiet).spawn().unwrap();
    while kept(place, folder).is_empty() && child.try_wait().unwrap().is_none() {
        std::thread::yield_now();
    }
    child.kill().unwrap();
    child.wait().unwrap();
    let left = kept(place, folder);
    let whole = |file: &PathBuf| file.extension().is_some_and(|ending| ending != "part");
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
    assert!((0..20).any(|_| is_killed_while_it_writes(&place, BOOTS)));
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
    assert_eq!(kept(&place, BOOTS), [] as [PathBuf; 0]);

    // Both have to execute the boots, and both want to keep them.
    two_at_once_come_to(&place, &expected);
    assert!(!kept(&place, BOOTS).is_empty());
    // Files of memory have no room either, which is no reason to refuse the boots.
    let ran = place.ran(with_cache(&place, &mut full));
    assert_eq!(ran.exits(PASSED).report()["run"]["state_hash"], expected);
    assert!(
        !ran.stderr.contains("booting a new image"),
        "{}",
        ran.stderr
    );
    assert_eq!(state_hash(&place, &mut place.command(&[])), expected);
}

#[test]
fn runs_come_to_the_same_whatever_becomes_of_a_ready_cluster() {
    let place = place(SLOW_TO_START);
    let expected = state_hash(&place, &mut place.command(&["--boot", "fresh"]));
    let same = |command: &mut Command| {
        let ran = place.ran(with_cache(&place, command));
        assert_eq!(ran.exits(PASSED).report()["run"]["state_hash"], expected);
        ran
    };
    same(&mut place.limited("ulimit -f 4000", &[])).says("a ready cluster was not kept");
    assert_eq!(kept(&place, READY), [] as [PathBuf; 0]);

    assert!((0..20).any(|_| is_killed_while_it_writes(&place, READY)));
    let parts = kept(&place, READY);
    same(&mut place.command(&[]));
    let mut files = kept(&place, READY).into_iter();
    let file = files
        .find(|file| !parts.contains(file))
        .expect("it is kept");
    let good = fs::read(&file).unwrap();
    let mut flipped = good.clone();
    flipped[good.len() / 2] ^= 1;
    for damaged in [&flipped, &good[..good.len() - 1]] {
        fs::write(&file, damaged).unwrap();
        same(&mut place.command(&[])).says(&format!("{} is not used", file.display()));
        assert!(fs::read(&file).unwrap() == good, "it is kept again");
    }
    // A file that is whole, in the place of another one.
    let before = kept(&place, READY);
    state_hash(&place, &mut place.command(&["--seeds", "2"]));
    let mut files = kept(&place, READY).into_iter();
    let other = files.find(|file| !before.contains(file));
    fs::rename(other.expect("it is kept"), &file).unwrap();
    same(&mut place.command(&[])).says("it is of another plan or seed");

    fs::remove_file(&file).unwrap();
    two_at_once_come_to(&place, &expected);
    assert!(fs::read(&file).unwrap() == good, "one of them is kept");
    let ran = same(&mut place.command(&[]));
    assert!(!ran.stderr.contains("is not used"), "{}", ran.stderr);
}

#[test]
fn a_search_without_time_ends_alike_whether_its_cluster_was_kept_or_not() {
    let place = place(SLOW_TO_START);
    let ends_at_once = || {
        let hasty = ["explore", "test.kdl", "--out", "out", "--wall-limit", "1ns"];
        let mut command = chaosrun(&place, &hasty);
        place
            .ran(with_cache(&place, &mut command))
            .exits(INCONCLUSIVE);
        assert!(
            SearchCheckpoint::read(&place.path("out"))
                .unwrap()
                .search
                .is_none()
        );
    };
    ends_at_once();
    // The scenario's own run was reported instead, and has left it.
    assert_eq!(kept(&place, READY).len(), 1);
    ends_at_once();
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
    let mut resume = chaosrun(&place, &["resume", "out"]);
    place
        .ran(with_cache(&place, &mut resume))
        .exits(PROPERTY_FAILED);
}
