//! The output folder: the user's files and earlier findings survive, and two runs do not share one.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use crate::exploring::forgetful;
use crate::program::{HOST_CANNOT, PASSED, PROPERTY_FAILED, Place, Ran, cluster, judged, unjudged};
use crate::signals::wait_for;

const SHORT: &str = r#"run duration="200ms""#;
const SEARCH: &str = r#"run duration="1s"; explore mode="hybrid" rounds=3 branches=8"#;

pub fn chaosrun(place: &Place, args: &[&str]) -> Ran {
    place.ran(&mut crate::exploring::chaosrun(place, args))
}

/// A scenario that fails with every seed.
pub fn failing() -> String {
    judged(&cluster("say FATAL", "", SHORT), r#"never console="FATAL""#)
}

fn put(place: &Place, name: &str) {
    let path = place.path(name);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, "mine").unwrap();
}

/// The scenario and the recording of a finding.
fn finding(folder: PathBuf) -> [Vec<u8>; 2] {
    ["scenario.kdl", "recording.crr"].map(|name| fs::read(folder.join(name)).unwrap())
}

fn entries(folder: &Path, prefix: &str) -> Vec<String> {
    let names = fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().file_name());
    let names = names.map(|name| name.into_string().unwrap());
    let mut names: Vec<_> = names.filter(|name| name.starts_with(prefix)).collect();
    names.sort();
    names
}

#[test]
fn files_of_the_user_are_neither_deleted_nor_overwritten() {
    let place = Place::new(&cluster("calm", "", SHORT));
    let mine = [
        "files/bad/a.txt",
        "findings/001.json",
        "consoles/x.log",
        "checkpoint.json",
    ];
    mine.iter()
        .for_each(|name| put(&place, &format!("out/{name}")));
    for _ in 0..2 {
        let ran = place.run(&[]);
        ran.exits(PASSED);
        assert_eq!(mine.map(|name| ran.file(name)), [b"mine"; 4]);
    }
    for (number, name) in ["report.json", "recording.crr", "lan.pcapng"]
        .iter()
        .enumerate()
    {
        let out = format!("other-{number}");
        put(&place, &format!("{out}/{name}"));
        let ran = place.run(&["--out", &out]);
        ran.exits(HOST_CANNOT).says(name);
        assert!(!ran.stderr.contains("begins"), "{}", ran.stderr);
        assert_eq!(fs::read(place.path(&out).join(name)).unwrap(), b"mine");
    }
}

#[test]
fn a_scenario_named_like_the_parent_folder_stays_in_its_own() {
    let place = Place::new(&cluster("calm", "", SHORT).replace("\"test\"", "\"..\""));
    put(&place, "files/a.txt");
    chaosrun(&place, &["test.kdl", "--replay", "none"]).exits(PASSED);
    assert_eq!(
        entries(&place.path("."), ""),
        ["chaosrun-out", "files", "test.kdl"]
    );
    assert!(place.path("chaosrun-out/--/report.json").exists());
}

#[test]
fn a_folder_in_use_is_refused() {
    let place = Place::new(&cluster("spin", "", r#"run duration="1000s""#));
    let mut command = place.command(&[]);
    let mut first = command
        .stderr(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    wait_for(&mut first, "begins");
    fs::write(place.path("test.kdl"), cluster("calm", "", SHORT)).unwrap();
    let second = place.run(&[]);
    first.kill().unwrap();
    first.wait().unwrap();
    second.exits(HOST_CANNOT).says("another chaosrun");
    place.run(&[]).exits(PASSED);
}

#[test]
fn findings_survive_everything_but_a_request_to_discard_them() {
    let place = forgetful("400ms", SEARCH);
    place.run(&[]).exits(PROPERTY_FAILED);
    let first = place.path("out/findings/001");
    let found = finding(first.clone());

    // Plain runs, also those that `replay` makes of a scenario.
    place.run(&["--seeds", "1..1"]);
    fs::create_dir(place.path("chaosrun-out")).unwrap();
    let default = "chaosrun-out/forgetful";
    fs::rename(place.path("out"), place.path(default)).unwrap();
    chaosrun(&place, &["replay", "test.kdl", "--until", "1ms"]).exits(PASSED);
    fs::rename(place.path(default), place.path("out")).unwrap();
    assert_eq!(finding(first.clone()), found);

    // A resumed search that is killed, and one that is interrupted before it can minimize.
    for signal in ["KILL", "INT"] {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_chaosrun"));
        command.args(["resume", "out", "-j1", "--stop-after=0", "--rounds=100000"]);
        command.current_dir(place.path(".")).stdout(Stdio::null());
        let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
        wait_for(&mut child, "round");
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
    put(&place, "out/findings/001/notes.txt");
    place.run(&[]).exits(PROPERTY_FAILED).says("earlier-1");
    assert_eq!(finding(place.path("out/earlier-1/001")), found);
    assert!(place.path("out/earlier-1/001/notes.txt").exists());
    assert!(place.path("out/earlier-1/checkpoint.json").exists());
    let moved = [
        "out/earlier-1/001/scenario.kdl",
        "--out",
        "again",
        "--replay=none",
    ];
    chaosrun(&place, &moved).exits(PROPERTY_FAILED);

    put(&place, "out/findings/001/notes.txt");
    place.run(&["--seeds", "1..1", "--discard-findings"]);
    assert_eq!(entries(&first, ""), ["notes.txt"]);
    assert_eq!(entries(&place.path("out"), "earlier"), ["earlier-1"]);
}

#[test]
fn seeds_that_never_run_leave_no_folder() {
    let place = Place::new(&failing());
    place
        .run(&["--seeds", "1..500", "--fail-fast"])
        .exits(PROPERTY_FAILED);
    assert_eq!(entries(&place.path("out"), "seed-"), ["seed-1"]);
    let verified = chaosrun(&place, &["verify", "test.kdl", "-n", "2", "-j1"]);
    verified.exits(PASSED).says("run 2");
}

#[test]
fn seeds_that_make_no_difference_are_reported() {
    let scenario = |faults: &str| {
        let more = format!(r#"ready within="10s" seed=1; run duration="300ms"; {faults}"#);
        unjudged(&cluster("calm", "", &more))
    };
    let place = Place::new(&scenario(""));
    let ran = place.run(&["--seeds", "1..3"]);
    ran.exits(PASSED).says("2 of 3 seeds made no difference");
    let notes = ran.reports()[2]["notes"].to_string();
    assert!(notes.contains("output as seed 1"), "{notes}");
    place.run(&["--seeds", "20"]).says("`--seeds 1..20`");

    let faults = r#"faults { between "10ms" "200ms" { pause "bad" for="20ms"; }; }"#;
    let ran = Place::new(&scenario(faults)).run(&["--seeds", "1..3"]);
    assert!(!ran.exits(PASSED).stderr.contains("no difference"));
}

#[test]
fn shards_divide_seeds_and_variants_among_jobs() {
    let more = r#"run duration="200ms" seeds="1..5"; shard count=3"#;
    let place = Place::new(&cluster("calm", "", more));
    let mut jobs = BTreeMap::new();
    for job in ["hash:1/2", "hash:2/2"] {
        let ran = place.run(&["--partition", job]);
        for report in ran.exits(PASSED).reports() {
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
    let place = Place::new(matrix);
    let listed = ["hash:1/2", "hash:2/2"].map(|job| {
        let args = [
            "list",
            "test.kdl",
            "--message-format=oneline",
            "--partition",
            job,
        ];
        chaosrun(&place, &args)
            .exits(PASSED)
            .stdout
            .replace("\ttest.kdl\n", " ")
    });
    assert_eq!(listed, ["m[a] m[c] ", "m[b] "]);
}
