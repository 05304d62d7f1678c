//! The output directory: the user's files and earlier findings survive, and two runs cannot use it
//! at once.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use chaosrun_test_support::write_file;

use crate::runs::exploring::lossy_store;
use crate::runs::harness::{
    HOST_ERROR, PASSED, PROPERTY_FAILED, Project, cluster, with_properties, without_properties,
};
use crate::runs::signals::wait_for;

const SHORT: &str = r#"run duration="200ms""#;
const SEARCH: &str = r#"run duration="1s"; explore mode="hybrid" rounds=3 branches=8"#;

/// A scenario that fails with every seed.
pub fn failing() -> String {
    with_properties(&cluster("say FATAL", "", SHORT), r#"never console="FATAL""#)
}

fn put(project: &Project, name: &str) {
    write_file(project.path(name), "mine");
}

/// Reads the scenario and the recording of a finding.
fn finding(dir: PathBuf) -> [Vec<u8>; 2] {
    ["scenario.kdl", "recording.crr"].map(|name| fs::read(dir.join(name)).unwrap())
}

fn entries(dir: &Path, prefix: &str) -> Vec<String> {
    let names = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().file_name());
    let names = names.map(|name| name.into_string().unwrap());
    let mut names: Vec<_> = names.filter(|name| name.starts_with(prefix)).collect();
    names.sort();
    names
}

#[test]
fn files_of_the_user_are_neither_deleted_nor_overwritten() {
    let project = Project::bare(SHORT);
    let mine = [
        "files/bad/a.txt",
        "findings/001.json",
        "consoles/x.log",
        "checkpoint.json",
    ];
    mine.iter()
        .for_each(|name| put(&project, &format!("out/{name}")));
    for _ in 0..2 {
        let result = project.run(&[]);
        result.exits(PASSED);
        assert_eq!(mine.map(|name| result.file(name)), [b"mine"; 4]);
    }
    for (number, name) in ["report.json", "recording.crr", "lan.pcapng"]
        .iter()
        .enumerate()
    {
        let out = format!("other-{number}");
        put(&project, &format!("{out}/{name}"));
        let result = project.run(&["--out", &out]);
        result.exits(HOST_ERROR).prints(name);
        assert!(!result.stderr.contains(" started"), "{}", result.stderr);
        assert_eq!(fs::read(project.path(&out).join(name)).unwrap(), b"mine");
    }
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_scenario_named_dot_dot_stays_in_the_output_directory() {
    let project = Project::new(&cluster("calm", "", SHORT).replace("\"test\"", "\"..\""));
    put(&project, "files/a.txt");
    project
        .invoke(&["test.kdl", "--check-determinism", "none"])
        .exits(PASSED);
    assert_eq!(
        entries(&project.path("."), ""),
        ["chaosrun-out", "files", "test.kdl"]
    );
    assert!(project.path("chaosrun-out/--/report.json").exists());
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn an_output_directory_in_use_is_refused() {
    let project = Project::new(&cluster("spin", "", r#"run duration="1000s""#));
    let mut command = project.command(&[]);
    let mut first = command
        .stderr(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    wait_for(&mut first, " started");
    fs::write(project.path("test.kdl"), cluster("calm", "", SHORT)).unwrap();
    let second = project.run(&[]);
    first.kill().unwrap();
    first.wait().unwrap();
    second.exits(HOST_ERROR).prints("another chaosrun");
    project.run(&[]).exits(PASSED);
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn findings_survive_everything_but_a_request_to_discard_them() {
    let project = lossy_store("400ms", SEARCH);
    project.run(&[]).exits(PROPERTY_FAILED);
    let first = project.path("out/findings/001");
    let found = finding(first.clone());

    // Findings survive plain runs, including the one that `events` makes of a scenario.
    project.run(&["--seeds", "1..1"]);
    fs::create_dir(project.path("chaosrun-out")).unwrap();
    let default = "chaosrun-out/forgetful";
    fs::rename(project.path("out"), project.path(default)).unwrap();
    project
        .invoke(&["events", "test.kdl", "--until", "1ms"])
        .exits(PASSED);
    fs::rename(project.path(default), project.path("out")).unwrap();
    assert_eq!(finding(first.clone()), found);

    // They survive a resumed search that is killed, and one that is interrupted before it can
    // minimize.
    for signal in ["KILL", "INT"] {
        let mut command =
            project.chaosrun(&["resume", "out", "-j1", "--stop-after=0", "--rounds=100000"]);
        command.stdout(Stdio::null());
        let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
        wait_for(&mut child, "timeline");
        let kill = format!("kill -{signal} {}", child.id());
        assert!(
            std::process::Command::new("sh")
                .args(["-c", &kill])
                .status()
                .unwrap()
                .success()
        );
        child.wait().unwrap();
        assert_eq!(finding(first.clone())[0], found[0], "{signal}");
    }

    let found = finding(first.clone());
    put(&project, "out/findings/001/notes.txt");
    project.run(&[]).exits(PROPERTY_FAILED).prints("earlier-1");
    assert_eq!(finding(project.path("out/earlier-1/001")), found);
    assert!(project.path("out/earlier-1/001/notes.txt").exists());
    assert!(project.path("out/earlier-1/checkpoint.json").exists());
    let moved = [
        "out/earlier-1/001/scenario.kdl",
        "--out",
        "again",
        "--check-determinism=none",
    ];
    project.invoke(&moved).exits(PROPERTY_FAILED);

    put(&project, "out/findings/001/notes.txt");
    project.run(&["--seeds", "1..1", "--discard-findings"]);
    assert_eq!(entries(&first, ""), ["notes.txt"]);
    assert_eq!(entries(&project.path("out"), "earlier"), ["earlier-1"]);
}

#[test]
fn seeds_that_never_run_leave_no_directory() {
    let project = Project::bare(&format!(
        r#"{SHORT}; properties {{ never console="ready"; }}"#
    ));
    project
        .run(&["--seeds", "1..500", "--fail-fast"])
        .exits(PROPERTY_FAILED);
    assert_eq!(entries(&project.path("out"), "seed-"), ["seed-1"]);
    let verified = project.invoke(&["check-determinism", "test.kdl", "-n", "2", "-j1"]);
    verified.exits(PASSED).prints("run 2");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn seeds_that_make_no_difference_are_reported() {
    let scenario = |faults: &str| {
        let more = format!(r#"ready within="10s" seed=1; run duration="300ms"; {faults}"#);
        without_properties(&cluster("calm", "", &more))
    };
    let project = Project::new(&scenario(""));
    let result = project.run(&["--seeds", "1..3"]);
    result
        .exits(PASSED)
        .prints("2 of 3 seeds had no observable effect");
    let notes = result.reports()[2]["notes"].to_string();
    assert!(notes.contains("output as seed 1"), "{notes}");
    project.run(&["--seeds", "20"]).prints("`--seeds 1..20`");

    let faults = r#"faults { between "10ms" "200ms" { pause "bad" for="20ms"; }; }"#;
    let result = Project::new(&scenario(faults)).run(&["--seeds", "1..3"]);
    assert!(!result.exits(PASSED).stderr.contains("no observable effect"));
}

#[test]
fn shards_divide_seeds_and_variants_among_jobs() {
    let more = r#"run duration="200ms" seeds="1..5"; shard count=3"#;
    let project = Project::bare(more);
    let mut jobs = BTreeMap::new();
    for job in ["hash:1/2", "hash:2/2"] {
        let result = project.run(&["--partition", job]);
        for report in result.exits(PASSED).reports() {
            let seed = report["run"]["seed"].as_str().unwrap().to_owned();
            assert_eq!(jobs.insert(seed, job), None);
        }
    }
    let expected = ["hash:2/2", "hash:1/2", "hash:1/2", "hash:2/2", "hash:1/2"];
    assert_eq!(Vec::from_iter(jobs.into_values()), expected);

    let matrix = r#"scenario "m" schema=1 {
        node "n1"; run duration="1s"; shard count=2 by="variant"
        matrix { variant "a"; variant "b"; variant "c"; }
    }"#;
    let project = Project::new(matrix);
    let listed = ["hash:1/2", "hash:2/2"].map(|job| {
        let args = [
            "list",
            "test.kdl",
            "--message-format=oneline",
            "--partition",
            job,
        ];
        project
            .invoke(&args)
            .exits(PASSED)
            .stdout
            .replace("\ttest.kdl\n", " ")
    });
    assert_eq!(listed, ["m[a] m[c] ", "m[b] "]);
}
