//! The on-disk cache of boot and ready snapshots: killed writers, full disks, concurrent runs and
//! damaged files must not change any result.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use chaosrun::explore::checkpoint::SearchCheckpoint;

use crate::runs::harness::{INCONCLUSIVE, PASSED, PROPERTY_FAILED, Project, cluster};
use crate::runs::independence::scenario;

/// A subdirectory of the cache, as is [`READY`].
const BOOTS: &str = "boots";
const READY: &str = "ready";

/// A node that starts slowly enough to get a ready snapshot, which takes 8 MB.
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

/// Returns a project with a private cache that shares the user's kernels and guests but has no
/// snapshots.
fn project_with_cache(scenario: &str) -> Project {
    let project = Project::new(scenario);
    add_private_cache(&project);
    project
}

fn add_private_cache(project: &Project) {
    // Builds any missing artifacts in the user's cache.
    project.run(&[]).exits(PASSED);
    let base = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from);
    let base = base.unwrap_or_else(|| Path::new(&std::env::var_os("HOME").unwrap()).join(".cache"));
    let own = project.path("cache/chaosrun");
    fs::create_dir_all(&own).unwrap();
    for entry in fs::read_dir(base.join("chaosrun")).unwrap().flatten() {
        let name = entry.file_name();
        if ![BOOTS, READY].contains(&name.to_str().unwrap()) {
            symlink(entry.path(), own.join(name)).unwrap();
        }
    }
}

/// Makes a command use the project's private cache.
fn with_cache<'a>(project: &Project, command: &'a mut Command) -> &'a mut Command {
    command.env("XDG_CACHE_HOME", project.path("cache"))
}

/// Lists the files in a cache subdirectory, including partial ones.
fn cached_files(project: &Project, dir: &str) -> Vec<PathBuf> {
    let files = fs::read_dir(project.path("cache/chaosrun").join(dir));
    let files = files.into_iter().flatten().flatten();
    files.map(|entry| entry.path()).collect()
}

/// Runs a command with the private cache, and returns the final state hash.
fn state_hash(project: &Project, command: &mut Command) -> serde_json::Value {
    let result = project.execute(with_cache(project, command));
    result.exits(PASSED).report()["run"]["state_hash"].clone()
}

/// Asserts that two concurrent runs that share the private cache both end with `state_hash`.
fn assert_concurrent_runs_reach(project: &Project, state_hash: &serde_json::Value) {
    let begin = |out: &str| -> Child {
        let mut command = project.command(&["--out", out]);
        let quiet = command.stdout(Stdio::null()).stderr(Stdio::null());
        with_cache(project, quiet).spawn().unwrap()
    };
    let children = [begin("one"), begin("two")];
    for (mut child, out) in children.into_iter().zip(["one", "two"]) {
        assert_eq!(child.wait().unwrap().code(), PASSED);
        let report = fs::read(project.path(out).join("report.json")).unwrap();
        let report: serde_json::Value = serde_json::from_slice(&report).unwrap();
        assert_eq!(&report["reports"][0]["run"]["state_hash"], state_hash);
    }
}

/// Kills a run as soon as a file appears in the cache subdirectory. Returns whether the kill left
/// only partial files.
fn kill_while_writing(project: &Project, dir: &str) -> bool {
    let mut command = project.command(&[]);
    let quiet = command.stdout(Stdio::null()).stderr(Stdio::null());
    let mut child = with_cache(project, quiet).spawn().unwrap();
    while cached_files(project, dir).is_empty() && child.try_wait().unwrap().is_none() {
        std::thread::yield_now();
    }
    child.kill().unwrap();
    child.wait().unwrap();
    let left = cached_files(project, dir);
    let whole = |file: &PathBuf| file.extension().is_some_and(|ending| ending != "part");
    let in_the_middle = !left.is_empty() && !left.iter().any(whole);
    if !in_the_middle {
        left.iter().for_each(|file| fs::remove_file(file).unwrap());
    }
    in_the_middle
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_kill_while_writing_a_boot_snapshot_does_not_change_later_runs() {
    let project = project_with_cache(&scenario());
    let expected = state_hash(&project, &mut project.command(&["--boot", "fresh"]));
    // On a busy host the file may be complete before the kill, so retry.
    assert!((0..20).any(|_| kill_while_writing(&project, BOOTS)));
    // The first run executes the boots, and the second restores them.
    assert_eq!(state_hash(&project, &mut project.command(&[])), expected);
    assert_eq!(state_hash(&project, &mut project.command(&[])), expected);
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_full_disk_or_a_concurrent_writer_does_not_change_results() {
    let project = project_with_cache(&cluster("calm", "", r#"run duration="200ms""#));
    let expected = state_hash(&project, &mut project.command(&["--boot", "fresh"]));
    // The file size limit allows reports, but not boot snapshots of several megabytes.
    let mut full = project.limited("ulimit -f 10000", &[]);
    assert_eq!(state_hash(&project, &mut full), expected);
    assert_eq!(cached_files(&project, BOOTS), [] as [PathBuf; 0]);

    // Both runs execute the boots, and both try to cache them.
    assert_concurrent_runs_reach(&project, &expected);
    assert!(!cached_files(&project, BOOTS).is_empty());
    // The limit also applies to memory-backed files, which must not cause the cached boots to be
    // rejected.
    let result = project.execute(with_cache(&project, &mut full));
    assert_eq!(result.exits(PASSED).report()["run"]["state_hash"], expected);
    assert!(
        !result.stderr.contains("booting a new image"),
        "{}",
        result.stderr
    );
    assert_eq!(state_hash(&project, &mut project.command(&[])), expected);
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn a_missing_damaged_or_foreign_ready_snapshot_does_not_change_results() {
    let project = project_with_cache(SLOW_TO_START);
    let expected = state_hash(&project, &mut project.command(&["--boot", "fresh"]));
    let same = |command: &mut Command| {
        let result = project.execute(with_cache(&project, command));
        assert_eq!(result.exits(PASSED).report()["run"]["state_hash"], expected);
        result
    };
    same(&mut project.limited("ulimit -f 4000", &[])).prints("cannot cache the ready snapshot");
    assert_eq!(cached_files(&project, READY), [] as [PathBuf; 0]);

    assert!((0..20).any(|_| kill_while_writing(&project, READY)));
    let parts = cached_files(&project, READY);
    same(&mut project.command(&[]));
    let mut files = cached_files(&project, READY).into_iter();
    let file = files
        .find(|file| !parts.contains(file))
        .expect("a snapshot is cached");
    let good = fs::read(&file).unwrap();
    let mut flipped = good.clone();
    flipped[good.len() / 2] ^= 1;
    for damaged in [&flipped, &good[..good.len() - 1]] {
        fs::write(&file, damaged).unwrap();
        same(&mut project.command(&[])).prints(&format!(
            "discarding the cached snapshot {}",
            file.display()
        ));
        assert!(
            fs::read(&file).unwrap() == good,
            "the snapshot should be cached again"
        );
    }
    // An intact snapshot of another seed under this one's name.
    let before = cached_files(&project, READY);
    state_hash(&project, &mut project.command(&["--seeds", "2"]));
    let mut files = cached_files(&project, READY).into_iter();
    let other = files.find(|file| !before.contains(file));
    fs::rename(other.expect("a second snapshot is cached"), &file).unwrap();
    same(&mut project.command(&[])).prints("it belongs to a different plan or seed");

    fs::remove_file(&file).unwrap();
    assert_concurrent_runs_reach(&project, &expected);
    assert!(
        fs::read(&file).unwrap() == good,
        "one of the runs should cache the snapshot"
    );
    let result = same(&mut project.command(&[]));
    assert!(!result.stderr.contains("discarding"), "{}", result.stderr);
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn an_expired_search_ends_the_same_with_and_without_a_ready_snapshot() {
    let project = project_with_cache(SLOW_TO_START);
    let ends_at_once = || {
        let hasty = ["explore", "test.kdl", "--out", "out", "--wall-limit", "1ns"];
        let mut command = project.chaosrun(&hasty);
        project
            .execute(with_cache(&project, &mut command))
            .exits(INCONCLUSIVE);
        assert!(
            SearchCheckpoint::read(&project.path("out"))
                .unwrap()
                .search
                .is_none()
        );
    };
    ends_at_once();
    // The scenario's own run was reported instead, and cached its ready snapshot.
    assert_eq!(cached_files(&project, READY).len(), 1);
    ends_at_once();
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn a_search_that_fetched_packages_can_be_minimized_and_resumed() {
    let project = project_with_cache(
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
    let index = project.path("cache/chaosrun/index");
    let shared = fs::read_link(&index).unwrap();
    fs::remove_file(&index).unwrap();
    fs::create_dir(&index).unwrap();
    for entry in fs::read_dir(shared).unwrap().flatten() {
        if !entry.file_name().to_string_lossy().starts_with("packages-") {
            // Another test's temporary file may have disappeared.
            let _ = fs::copy(entry.path(), index.join(entry.file_name()));
        }
    }
    let text = fs::read_to_string(project.path("test.kdl")).unwrap();
    let failing = text.replace(
        "faults {",
        r#"properties { never console="wrong"; }; faults {"#,
    );
    fs::write(project.path("test.kdl"), failing).unwrap();
    let result = project.execute(with_cache(&project, &mut project.command(&[])));
    result.exits(PROPERTY_FAILED).prints("needs 0 of 1 fault");
    let mut resume = project.chaosrun(&["resume", "out"]);
    project
        .execute(with_cache(&project, &mut resume))
        .exits(PROPERTY_FAILED);
}

#[test]
#[ignore = "merge: takes seconds"]
fn a_changed_client_resumes_from_the_ready_servers() {
    let scenario = r#"scenario "slow" schema=1 {
        guest "g" {
            packages "busybox"
            command "sh" "-c" "head -c 2000000 /dev/zero | sha256sum; exec busybox httpd -f"
            ready port=80
        }
        node "n" { guest "g" }
        workload "counter" client="./client.sh" on="n" concurrency=1 keys=1 rate="10/s"
        faults { quiet "2s" }
        run duration="3s"
    }"#;
    let client = r#"#!/bin/sh
        sum=$(cat /tmp/sum 2>/dev/null || echo 0)
        while read -r op; do
            value=${op#*\"value\":}
            case $op in *'"add"'*) sum=$((sum + ${value%%[,\}]*})) ;; esac
            echo $sum >/tmp/sum
            echo "{\"type\": \"ok\", \"value\": $sum}"
        done
    "#;
    let project = Project::new(scenario);
    fs::write(project.path("client.sh"), client).unwrap();
    add_private_cache(&project);
    // Returns the final state hash, and whether the server was powered on.
    let run = |options: &[&str]| {
        let mut command = project.command(&[&["-vv"], options].concat());
        let output = with_cache(&project, &mut command).output().unwrap();
        let log = String::from_utf8_lossy(&output.stderr);
        let hash = project.collect(&output).report()["run"]["state_hash"].clone();
        (hash, log.contains("node powered on node=n "))
    };
    let (first, has_started) = run(&[]);
    assert!(has_started);
    fs::write(project.path("client.sh"), format!("{client}# changed\n")).unwrap();
    let text = fs::read_to_string(project.path("test.kdl")).unwrap();
    fs::write(project.path("test.kdl"), text.replace("10/s", "20/s")).unwrap();
    let (second, has_started) = run(&[]);
    assert!(!has_started && second != first);
    assert_eq!(run(&["--boot=fresh"]), (second, true));
}
