//! Looking into recordings: any moment of a run, when a failure became likely, and what a difference would
//! have changed.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use serde_json::Value;

use crate::program::{NOTHING_SELECTED, PASSED, PROPERTY_FAILED, Place, guest};
use crate::recordings::{chaosrun, said};

const USAGE: Option<i32> = Some(2);

/// A run that fails because a drawn interrupt hits the node `a`, and not `b`; and the folder of its reports.
fn failing() -> (Place, PathBuf) {
    let guest = guest("misbehave");
    let place = Place::new(&format!(
        r#"scenario "test" schema=1 {{
    kernel "tiny"
    guest "calm" crate="{guest}" {{ args "calm"; }}
    network "lan" latency="1ms"
    node "a" "b" {{ guest "calm"; memory "64MiB"; network "lan"; }}
    ready within="10s"
    faults {{
        at "100ms" {{ loss from="a" chance="10%" to="b" for="50ms"; }}
        between "200ms" "500ms" {{ nmi any=1; }}
    }}
    properties {{ never "nmi" console="NMI received" on="a"; }}
    run duration="1s"
}}"#
    ));
    // One of two nodes is hit.
    let failed = first_failure(&place, 12);
    (place, failed)
}

/// The folder of the first of so many seeds with which a scenario fails.
fn first_failure(place: &Place, seeds: u64) -> PathBuf {
    place.run(&["--seeds", &format!("1..{seeds}"), "--fail-fast"]);
    let mut folders = (1..=seeds).map(|seed| place.path(&format!("out/seed-{seed}")));
    let failed = folders.find(|folder| folder.join("recording.crr").exists());
    failed.expect("it fails with one of them")
}

/// Runs a subcommand about a recording.
fn about(recording: &Path, subcommand: &str, options: &[&str]) -> Output {
    let path = recording.display().to_string();
    let args = [&[subcommand, &path], options].concat();
    chaosrun(recording.parent().expect("it is in a folder"), &args)
}

#[track_caller]
fn passes(output: &Output) -> String {
    assert_eq!(output.status.code(), PASSED, "{}", said(output));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Does what lines say at the prompt.
fn debug(recording: &Path, options: &[&str], lines: &[&str]) -> Output {
    let lines = lines.iter().flat_map(|line| ["-c", line]);
    about(
        recording,
        "debug",
        &options.iter().copied().chain(lines).collect::<Vec<_>>(),
    )
}

/// The state hashes that a session shows.
fn hashes(shown: &str) -> Vec<&str> {
    let is_hash = |line: &&str| line.len() == 32 && line.bytes().all(|b| b.is_ascii_hexdigit());
    shown.lines().filter(is_hash).collect()
}

#[test]
fn a_moment_is_the_same_on_every_way_to_it() {
    let (_place, recording) = failing();
    let direct = [
        "goto 123456789ns",
        "state",
        "goto failure",
        "state",
        "goto end",
        "state",
    ];
    let shown = passes(&debug(&recording, &["-j", "1"], &direct));
    let [early, failure, end] = hashes(&shown)[..] else {
        panic!("three hashes: {shown}");
    };
    assert!(early != failure && failure != end, "states differ: {shown}");
    let way = [
        "goto end",
        "state",
        "goto start",
        "goto failure",
        "regs a",
        "state",
        "run a /proc/self/exe",
        "state",
        "goto 123456789ns",
        "mem b 0xffffffff81000000",
        "state",
        "goto +7654321ns",
        "dis b",
        "goto +1ns",
        "goto -1ns",
        "goto -7654321ns",
        "state",
        "next nmi",
        "back loss",
        "goto failure",
        "state",
        "goto end",
        "state",
    ];
    let shown = passes(&debug(&recording, &["-j", "2", "--boot", "fresh"], &way));
    let expected = [end, failure, failure, early, early, failure, end];
    assert_eq!(hashes(&shown), expected, "{shown}");
    // What init says of itself when it is not the first process.
    assert!(
        shown.contains("it does nothing elsewhere\n[it ended with exit code 2]"),
        "{shown}"
    );
}

#[test]
fn a_session_tells_what_was_when() {
    let (_place, recording) = failing();
    let lines = [
        "goto ready",
        "faults",
        "next loss",
        "faults",
        "frames",
        "nodes",
        "threads a",
        "next nmi",
        "console a",
        "events -n 1 nmi",
    ];
    let shown = passes(&debug(&recording, &[], &lines));
    let order = [
        "when all nodes were ready",
        "no fault goes on",
        "loss of a for 50 ms",
        "loss of a since",
        "no frame is on its way",
        "a          running",
        "calm             waits in ",
        "nmi of a",
        "nmi of a",
    ];
    let mut rest = shown.as_str();
    for text in order {
        let found = rest
            .find(text)
            .unwrap_or_else(|| panic!("no `{text}` in its place: {shown}"));
        rest = &rest[found + text.len()..];
    }
    // Lines may come from a pipe as well.
    let mut command = Command::new(env!("CARGO_BIN_EXE_chaosrun"));
    command
        .arg("debug")
        .arg(&recording)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let mut child = command.stderr(Stdio::null()).spawn().unwrap();
    let mut stdin = child.stdin.take().unwrap();
    std::io::Write::write_all(&mut stdin, b"goto ready\nquit\nnonsense\n").unwrap();
    drop(stdin);
    assert!(passes(&child.wait_with_output().unwrap()).contains("when all nodes were ready"));
}

/// Does what lines say at the prompt, and returns what programs are told.
fn data(recording: &Path, lines: &[&str]) -> Vec<Value> {
    let said = passes(&debug(recording, &["--json"], lines));
    let read = |line| serde_json::from_str(line).expect("each line is JSON");
    said.lines().map(read).collect()
}

#[test]
fn programs_are_told_the_same_as_people() {
    let (_place, recording) = failing();
    let lines = [
        "goto failure",
        "nodes",
        "events -n 1 nmi",
        "faults",
        "frames",
        "values",
        "console a -n 1",
        "registers a",
        "memory a 0xffffffff81000000 16",
        "disassemble a 0xffffffff81000000 -n 1",
        "state --parts",
        "run a /proc/self/exe",
        "step a -n 3",
        "step a -n 3 --back",
        "threads a",
    ];
    let said = data(&recording, &lines);
    let [
        here,
        nodes,
        events,
        faults,
        frames,
        values,
        console,
        registers,
        memory,
        code,
        state,
        run,
        ahead,
        back,
        threads,
    ] = &said[..]
    else {
        panic!("a line for each: {said:?}");
    };
    assert!(here["at_ns"].as_u64() > here["ready_ns"].as_u64(), "{here}");
    assert_eq!(nodes[1]["status"], "running", "{nodes}");
    assert_eq!(events[0]["node"], "a", "{events}");
    for nothing in [faults, frames, values] {
        assert_eq!(nothing.as_array().map(Vec::len), Some(0), "{nothing}");
    }
    assert!(console[0].as_str().is_some_and(|line| line.contains("NMI")));
    let rip = registers[0]["registers"]["rip"].as_str();
    assert_eq!(rip.map(str::len), Some(16), "{registers}");
    let bytes = memory["bytes"].as_str().expect("they are digits");
    assert!(bytes.len() == 32 && code[0]["address"] == "ffffffff81000000");
    assert_eq!(state["hash"].as_str().map(str::len), Some(32), "{state}");
    assert!(
        state["parts"]
            .as_object()
            .is_some_and(|parts| parts.len() > 4)
    );
    assert_eq!(run["end"], "it ended with exit code 2", "{run}");
    assert_ne!(ahead["next"][0]["address"], back["next"][0]["address"]);
    assert_eq!(back["next"][0]["address"].as_str(), rip, "{back}");
    assert_eq!(threads[0]["name"], "calm", "{threads}");
}

#[test]
fn frames_are_gone_to_forwards_and_backwards() {
    let place = tempfile::tempdir().unwrap();
    let scenario = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../scenarios/03-two-nodes-talk.kdl"
    );
    let options = ["--record", "--replay", "none", "--out", "out"];
    passes(&chaosrun(
        place.path(),
        &[&["run", scenario], &options[..]].concat(),
    ));
    let recording = place.path().join("out");
    let mut lines = vec![
        "goto ready",
        "frame",
        "frame",
        "frame",
        "frame --back",
        "frame --back",
        "frames",
    ];
    let said = data(&recording, &lines);
    let arrivals: Vec<_> = said[1..6]
        .iter()
        .map(|answer| answer["frame"]["arrives_ns"].as_u64().expect("a time"))
        .collect();
    assert!(
        arrivals[0] < arrivals[1] && arrivals[1] < arrivals[2],
        "{arrivals:?}"
    );
    assert_eq!(arrivals[3..], [arrivals[1], arrivals[0]]);
    for answer in &said[1..6] {
        assert_eq!(
            answer["here"]["at_ns"], answer["frame"]["arrives_ns"],
            "{answer}"
        );
    }
    // None is missed: as many are passed on the way back.
    lines = vec!["goto end", "frame --back"];
    let last = &data(&recording, &lines)[1];
    assert!(
        last["frame"]["arrives_ns"].as_u64() >= Some(arrivals[2]),
        "{last}"
    );
}

#[test]
fn a_stack_has_names_and_lines_and_names_are_addresses() {
    let (_place, recording) = failing();
    let threads = &data(&recording, &["goto failure", "threads a"])[1];
    let stack = format!("backtrace a {}", threads[0]["thread"]);
    let stack = &data(&recording, &["goto failure", &stack])[1];
    let functions = stack.as_array().expect("it has functions").iter();
    let main = functions.filter(|frame| frame["function"] == "misbehave::main");
    let places: Vec<&Value> = main.map(|frame| &frame["place"]).collect();
    let has_place = |place: &&Value| {
        let place = place.as_str().unwrap_or_default();
        place.starts_with("guests/misbehave/src/main.rs:")
    };
    assert!(places.len() == 1 && places.iter().all(has_place), "{stack}");
    // Of the program, and of the kernel.
    let named = data(
        &recording,
        &["dis a misbehave::main -n 1", "dis a schedule -n 1"],
    );
    let is_in_kernel = |code: &Value| {
        let address = code[0]["address"].as_str().unwrap_or_default();
        address.starts_with("ffffffff")
    };
    assert!(
        !is_in_kernel(&named[0]) && is_in_kernel(&named[1]),
        "{named:?}"
    );
}

#[test]
fn files_are_named_that_a_power_loss_would_change() {
    let place = Place::new(
        r#"scenario "test" schema=1 {
    kernel "tiny"
    guest "writer" { packages "busybox"; command "/run.sh"; file "/run.sh" from="run.sh" mode="0755"; }
    node "a" { guest "writer"; memory "64MiB"; disk "data" size="16MiB" filesystem="ext4" mount="/data"; }
    ready console="it is written" within="10s"
    run duration="100ms"
}"#,
    );
    let script = "#!/bin/busybox sh
echo old > /data/changed; echo old > /data/same; sync
dd if=/dev/zero of=/data/changed bs=4096 count=1 oflag=direct conv=notrunc
echo new > /data/unwritten
echo it is written
exec sleep 1000
";
    fs::write(place.path("run.sh"), script).unwrap();
    place.run(&["--record"]).exits(PASSED);
    let losses = &data(&place.path("out"), &["goto ready", "disks a"])[1];
    assert!(losses[0]["bytes"].as_u64() >= Some(4096), "{losses}");
    // One is in the disk's cache, and one in the kernel's.
    let lost = serde_json::json!({
        "/changed": { "older": { "bytes": 4, "length": 4 } },
        "/unwritten": "gone",
    });
    assert_eq!(losses[0]["files"], lost, "{losses}");
}

#[test]
fn what_can_not_be_done_at_the_prompt_is_told() {
    let (_place, recording) = failing();
    for (line, why) in [
        ("frobnicate", "chaosrun::debug::unknown"),
        ("goto nowhere", "is not a duration"),
        ("console c", "there is no node `c`; there are a, b"),
        ("mem a 10", "a has no memory at 0x10 now"),
        ("disks b", "b has no disk"),
        ("backtrace a 1", "a has no thread 1"),
        ("until a no_such_function", "has nothing of the name"),
        ("next 'no such thing'", "nothing of that kind follows"),
        ("run 'a", "a quotation mark has no end"),
    ] {
        let output = debug(&recording, &[], &[line]);
        assert_eq!(output.status.code(), USAGE, "{line}: {}", said(&output));
        // Long lines are broken where they are shown.
        let said = said(&output).replace("\n  │ ", " ");
        assert!(said.contains(why), "{line}: {said}");
    }
    let none = debug(&recording, &[], &["run a /no/such/program"]);
    assert!(
        passes(&none).contains("[it was not started: "),
        "{}",
        said(&none)
    );
}

#[test]
fn a_run_without_one_of_its_faults_goes_another_way() {
    let (place, recording) = failing();
    let list = passes(&about(&recording, "whatif", &[]));
    assert!(
        list.contains("   1 ") && list.contains("   2 ") && !list.contains("   3 "),
        "{list}"
    );
    let same = passes(&about(&recording, "whatif", &["--without-fault", "1"]));
    assert!(same.contains("all verdicts are the same"), "{same}");
    let kept = place.path("kept.crr").display().to_string();
    let options = ["--without-fault", "2", "--record", &kept];
    let other = passes(&about(&recording, "whatif", &options));
    assert!(
        other.contains("the runs part at") && other.contains("fail, now pass"),
        "{other}"
    );
    let again = passes(&chaosrun(&place.path("."), &["reproduce", &kept]));
    assert!(again.contains("nothing fails, as recorded"), "{again}");
    // One that was left out has no number any more, and the others can be left out as well.
    let kept = Path::new(&kept);
    let list = passes(&about(kept, "whatif", &[]));
    assert!(list.contains("loss") && !list.contains("nmi"), "{list}");
    let none = passes(&about(kept, "whatif", &["--without-fault", "1"]));
    assert!(none.contains("the runs part at"), "{none}");
    let worse = ["--with-fault", "900ms nmi \"a\""];
    let shown = passes(&about(kept, "whatif", &worse));
    assert!(shown.contains("pass, now fail"), "{shown}");
    // An edited copy of the scenario, and a decision: that loss never hits.
    let scenario = fs::read_to_string(place.path("test.kdl")).unwrap();
    let (start, end) = (
        scenario.find("between").unwrap(),
        scenario.find("    properties").unwrap(),
    );
    let edited = format!("{}}}\n{}", &scenario[..start], &scenario[end..]);
    fs::write(place.path("edited.kdl"), edited).unwrap();
    let edited = place.path("edited.kdl").display().to_string();
    let shown = passes(&about(&recording, "whatif", &["--scenario", &edited]));
    assert!(shown.contains("fail, now pass"), "{shown}");
    let events = fs::read_to_string(recording.join("events.jsonl")).unwrap();
    let mut events = events
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap());
    let nmi = events
        .find(|event| event["fault"]["name"] == "nmi")
        .expect("there is one");
    let source = nmi["fault"]["details"]["source"]
        .as_str()
        .expect("it has a source");
    let set = format!("fault/happens/{source}:0=0");
    let shown = passes(&about(&recording, "whatif", &["--set", &set]));
    assert!(shown.contains("fail, now pass"), "{set}: {shown}");
    let unknown = about(kept, "whatif", &["--with-fault", "900ms nmi \"c\""]);
    assert_eq!(unknown.status.code(), USAGE, "{}", said(&unknown));
    assert!(said(&unknown).contains("nmi \"c\""), "{}", said(&unknown));
    // Other luck from the beginning on need not hit the same node.
    let lucky = (1..=12).any(|seed: u32| {
        let seed = seed.to_string();
        let options = ["--at", "100ms", "--seed", &seed, "--decides", "faults"];
        passes(&about(&recording, "whatif", &options)).contains("fail, now pass")
    });
    assert!(lucky, "twelve other seeds all hit the same node");
    for (options, code) in [
        (
            &["--without-fault", "3"][..],
            "chaosrun::whatif::no_such_fault",
        ),
        (
            &["--at", "1ms", "--seed", "1"],
            "chaosrun::whatif::too_early",
        ),
    ] {
        let output = about(&recording, "whatif", options);
        assert_eq!(output.status.code(), USAGE, "{}", said(&output));
        assert!(said(&output).contains(code), "{}", said(&output));
    }
}

#[test]
fn causes_are_found_where_chance_decided() {
    let (_place, recording) = failing();
    let shown = passes(&about(&recording, "causes", &["--runs", "12"]));
    let counts = shown.lines().filter_map(|line| {
        let (before, _) = line.split_once(" of 12, ")?;
        before.rsplit(' ').next()?.parse().ok()
    });
    let counts: Vec<u32> = counts.collect();
    // One of two nodes is drawn; and in the end there is no way out.
    assert!(counts.len() > 2 && (1..12).contains(&counts[0]), "{shown}");
    assert!(shown.contains("fails all the same   loss"), "{shown}");
    assert!(shown.contains("does not fail        nmi"), "{shown}");
    let other = about(&recording, "causes", &["--property", "no-panic"]);
    assert_eq!(other.status.code(), NOTHING_SELECTED, "{}", said(&other));
}

#[test]
fn single_decisions_that_a_failure_needs_are_found() {
    let place = Place::new(
        r#"scenario "test" schema=1 {
    kernel "tiny"
    guest "asks" {
        packages "busybox"
        command "/bin/busybox" "sh" "-c" "echo up; sleep 0.5; [ $(chaosrun-guest random 4) = 0 ] && ping -c 1 -W 1 b && echo answered; sleep 9"
    }
    guest "answers" { packages "busybox"; command "/bin/busybox" "sh" "-c" "echo up; sleep 9"; }
    network "lan" latency="1ms" loss="20%"
    node "a" { guest "asks"; memory "64MiB"; network "lan"; }
    node "b" { guest "answers"; memory "64MiB"; network "lan"; }
    ready console="up"
    properties { never "it is answered" console="answered" on="a"; }
    run duration="2s"
}"#,
    );
    // One of six asks and is answered.
    let recording = first_failure(&place, 30);
    let shown = passes(&about(&recording, "causes", &[]));
    let (_, needed) = shown.split_once("it needs these:").expect(&shown);
    let lines: Vec<&str> = needed.lines().collect();
    let has = |text: &str| lines.iter().find(|line| line.contains(text)).copied();
    assert!(has("b → a").is_some() && has("a → b").is_some(), "{shown}");
    let number = has("a random number of a").expect(&shown);
    // What is shown there can be tried.
    let (_, set) = number.split_once("--set '").expect(&shown);
    let set = set.trim_end_matches('\'');
    let other = passes(&about(&recording, "whatif", &["--set", set]));
    assert!(other.contains("it is answered: fail, now pass"), "{other}");
}

#[test]
fn two_faults_that_do_for_each_other_are_told_as_a_pair() {
    let guest = guest("misbehave");
    let place = Place::new(&format!(
        r#"scenario "test" schema=1 {{
    kernel "tiny"
    guest "calm" crate="{guest}" {{ args "calm"; }}
    node "a" {{ guest "calm"; memory "64MiB"; }}
    ready within="10s"
    faults {{
        at "70ms" {{ pause "a" for="300ms"; }}
        at "60ms" {{ process-pause "a" for="300ms"; }}
        quiet "0ms"
    }}
    properties {{ eventually "the calm node goes on" within="250ms" after="start"; }}
    run duration="1s"
}}"#
    ));
    place.run(&[]).exits(PROPERTY_FAILED);
    let shown = passes(&about(&place.path("out"), "causes", &["--runs", "2"]));
    assert!(shown.contains("fails all the same"), "{shown}");
    assert!(shown.contains("1 and 2: does not fail"), "{shown}");
}

#[test]
fn a_failure_is_told_as_an_issue_and_as_a_list() {
    let (_place, recording) = failing();
    let issue = passes(&about(&recording, "triage", &[]));
    for text in [
        "# test: never: nmi",
        "nmi \"a\"",
        "chaosrun reproduce ",
        "kernel tiny",
    ] {
        assert!(issue.contains(text), "no `{text}` in {issue}");
    }
    let page = passes(&about(&recording, "triage", &["--format", "html"]));
    assert!(page.starts_with("<!doctype html>") && page.contains("id=\"run-0\""));
    let json = passes(&about(&recording, "triage", &["--format", "json"]));
    let json: Value = serde_json::from_str(&json).expect("it is JSON");
    assert_eq!(json["finding"]["property"], "never: nmi", "{json:#}");
    let events = passes(&about(
        &recording,
        "replay",
        &["--grep", "nmi of", "--json"],
    ));
    let events: Vec<Value> = events
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    assert_eq!(events.len(), 1, "{events:?}");
    let at = events[0]["vtime_ns"].as_u64().expect("a time") - 1;
    let until = format!("{at}ns");
    let early = about(&recording, "events", &["--until", &until]);
    let shown = passes(&early);
    assert!(
        shown.contains("loss of a") && !shown.contains("nmi of"),
        "{shown}"
    );
    assert!(
        said(&early).contains("the recorded run up to"),
        "{}",
        said(&early)
    );
    // What was recorded is not believed, but compared.
    let copy = recording.join("../copy.crr");
    fs::copy(recording.join("recording.crr"), &copy).unwrap();
    assert_eq!(passes(&about(&copy, "replay", &["--until", &until])), shown);
}
