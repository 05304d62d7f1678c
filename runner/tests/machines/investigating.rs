//! From a failure of a static C program to its cause: watchpoints, gdb, files, `strace` and coverage.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output};

use chaosrun_test_support::ScratchDir;
use serde_json::{Value, json};

use super::gdb::{assert_in_order, gdb, start_server};
use super::programs;
use crate::program;

const RESTART: &str = r#"faults { at "100ms" { kill "n" restart-after="50ms"; }; quiet "0s"; }"#;

/// A directory with a failed run of `suspects.c` in `out`.
struct Suspect(ScratchDir);

impl Suspect {
    fn new(mode: &str, node: &str, more: &str) -> Self {
        let suspect = Self(ScratchDir::under(env!("CARGO_TARGET_TMPDIR")));
        programs::c_program(suspect.0.path(), "suspects");
        let scenario = format!(
            r#"scenario "suspects" schema=1 {{
    kernel "tiny"
    guest "suspects" binary="suspects" {{ args "{mode}"; }}
    node "n" {{
        guest "suspects"; vcpus 2; memory "96MiB"; {node}
        disk "data" size="16MiB" filesystem="ext4" mount="/data"
    }}
    ready console="started" seed=1
    run duration="400ms"
    {more}
}}"#
        );
        fs::write(suspect.path("test.kdl"), scenario).unwrap();
        for seed in 1..100 {
            let output = suspect.invoke(
                &format!("run test.kdl --check-determinism none --out out --seed {seed}"),
                "",
            );
            if !output.status.success() {
                assert_eq!(output.status.code(), Some(1), "{output:?}");
                return suspect;
            }
        }
        panic!("no seed fails");
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn invoke(&self, line: &str, input: &str) -> Output {
        fs::write(self.path("input"), input).unwrap();
        let mut command = program::command();
        command
            .args(shlex::split(line).unwrap())
            .current_dir(&self.0);
        command
            .stdin(fs::File::open(self.path("input")).unwrap())
            .output()
            .unwrap()
    }

    #[track_caller]
    fn text(&self, line: &str, input: &str) -> String {
        let output = self.invoke(line, input);
        assert!(
            output.status.success(),
            "{line}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8(output.stdout).unwrap()
    }

    #[track_caller]
    fn json(&self, line: &str, input: &str) -> Vec<Value> {
        let text = self.text(&format!("{line} --json"), input);
        serde_json::Deserializer::from_str(&text)
            .into_iter()
            .map(Result::unwrap)
            .collect()
    }

    #[track_caller]
    fn assert_refused(&self, line: &str, input: &str, why: &str) {
        let output = self.invoke(line, input);
        let text = String::from_utf8_lossy(&output.stderr);
        let text = Vec::from_iter(text.split_whitespace()).join(" ");
        assert!(
            output.status.code() == Some(2) && text.contains(why),
            "{line}: {text}"
        );
    }
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn watchpoints_agree_with_single_steps_for_aliases_the_kernel_and_devices() {
    let suspect = Suspect::new("writes", "", "");
    let process = &suspect.json("debug out", "threads n")[0][0]["process"];
    let word = format!("n 10000000 8 -p {process}");
    let writes = suspect.json("debug out", &format!("written {word}\n").repeat(7));
    let changes = [(5, 6), (4, 5), (3, 4), (2, 3), (1, 2), (2, 1), (3, 2)];
    assert_eq!(writes.len(), changes.len());
    for (write, (old, new)) in writes.iter().zip(changes) {
        assert_eq!(write["writer"].is_null(), new == 4, "{write}");
        // An instruction takes one nanosecond. The kernel's REP MOVSB and the device can take two.
        let (at, back) = (&write["here"]["at_ns"], 1 + u8::from(matches!(new, 3 | 4)));
        let seen = suspect.json(
            "debug out",
            &format!("goto {at}ns\nmem {word}\ngoto -{back}ns\nmem {word}"),
        );
        let expected = [new, old].map(|value| format!("{value:02x}00000000000000"));
        assert_eq!(
            json!([seen[1]["bytes"], seen[3]["bytes"]]),
            json!(expected),
            "{write}"
        );
    }
    let copied = suspect.text("debug out", "written n inherited\nbacktrace n");
    assert_in_order(&copied, &["written by vCPU", "#0   writes at"]);

    let script = [
        "watch *(long *)0x10000000",
        "rc",
        "rc",
        "rc",
        "rc",
        "rc",
        "c",
        "c",
        "c",
        "detach",
    ];
    let shown = gdb(&suspect.path("out"), &script);
    let values = Vec::from_iter(
        shown
            .lines()
            .filter_map(|line| line.strip_prefix("New value = ")),
    );
    assert_eq!(values, ["5", "4", "3", "2", "1", "2", "3", "4"], "{shown}");
    assert_eq!(shown.matches("A device writes").count(), 2, "{shown}");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn gdb_opens_at_a_json_assertion_and_steps_over_system_calls() {
    let suspect = Suspect::new("clerk", "", "");
    let mut script = vec![
        "backtrace",
        "print ticket",
        "thread 3",
        "print ticket",
        "thread 1",
    ];
    script.extend([
        "tbreak violate",
        "reverse-continue",
        "print $ymm9.v4_int64",
        "reverse-finish",
    ]);
    script.extend(["reverse-next"; 6]);
    script.extend(["next", "next", "next", "next", "detach"]);
    let order = [
        "in violate ()",
        "in clerk (",
        "$1 = 77",
        "$2 = 5",
        "$3 = {11, 22, 33, 44}",
        "strlen(text)",
        "usleep(5000)",
        "puts(text)",
        "snprintf(",
        "puts(text)",
        "usleep(5000)",
        "strlen(text)",
    ];
    assert_in_order(&gdb(&suspect.path("out"), &script), &order);
    let triage = &suspect.json("triage out", "")[0];
    assert_in_order(
        triage["stack"].as_str().unwrap(),
        &["violate at", "clerk at"],
    );

    let (mut server, _stderr, _) = start_server(&suspect.path("out"));
    Command::new("sh")
        .args(["-c", &format!("kill {}", server.id())])
        .status()
        .unwrap();
    assert_eq!(server.wait().unwrap().code(), Some(5));
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_thread_that_is_about_to_crash_is_listed() {
    let suspect = Suspect::new("crash", "", "");
    let answers = suspect.json("debug out", "goto call\nstep n --back\nthreads n");
    let threads = answers[2].as_array().unwrap();
    assert!(
        threads.iter().any(|thread| thread["processor"].is_u64()),
        "{threads:?}"
    );
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn gdb_and_triage_show_the_instruction_that_crashed() {
    let suspect = Suspect::new("crash", "", "");
    assert_in_order(
        &gdb(&suspect.path("out"), &["backtrace", "detach"]),
        &["*nowhere = 1;", "#0 ", "crash ("],
    );
    assert_in_order(
        &suspect.text("triage out", ""),
        &["**stack trace**", "#0   crash at"],
    );
    let sources = concat!(env!("CARGO_MANIFEST_DIR"), "/../guests/software");
    for (directory, has_source) in [(sources, true), (".", false)] {
        let page = suspect.text(
            &format!("triage out --format html --sources '{directory}'"),
            "",
        );
        assert_eq!(page.contains("*nowhere = 1;"), has_source);
    }
    suspect.assert_refused(
        "triage out --format html --sources missing",
        "",
        "No such file",
    );
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn strace_shows_threads_arguments_and_results_without_changing_the_run() {
    let suspect = Suspect::new("clerk", "", "");
    let answers = suspect.json(
        "debug out",
        "state\nstrace n --from start -e write -p suspects\nstate",
    );
    assert_eq!(answers[0], answers[2]);
    let [started, clerk, _] = &answers[1]["calls"].as_array().unwrap()[..] else {
        panic!("{answers:?}")
    };
    assert_eq!(
        (&started["arguments"][1], &started["result"]),
        (&json!(r#""started\n""#), &json!(8))
    );
    assert_eq!(
        clerk["arguments"][1],
        format!(r#""clerk {}\n""#, clerk["thread"])
    );
    assert_eq!(clerk["process"], started["thread"]);
    let own = suspect.text(
        "debug out",
        &format!("strace n --from start -p {}", clerk["thread"]),
    );
    assert_in_order(
        &own,
        &[
            "clock_nanosleep(",
            "= 0 <5.",
            "openat(AT_FDCWD, \"/run/chaosrun/",
        ],
    );
    assert!(!own.contains("started"), "{own}");
    assert!(
        suspect
            .text("debug out", "strace n -n 2")
            .lines()
            .nth(2)
            .unwrap()
            .starts_with("more calls")
    );
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn files_and_a_shell_are_available_on_a_node_with_one_binary() {
    let suspect = Suspect::new("restart", "", RESTART);
    let ready = suspect.json("debug out", "where")[0]["ready_ns"]
        .as_u64()
        .unwrap();
    let [up, down] = [90, 120].map(|ms| format!("--at {}ns", ready + ms * 1_000_000));
    for (at, content) in [(&up, &b"durable\xfflost"[..]), (&down, b"durable\xff")] {
        let listed = &suspect.json(&format!("files out n /data/log {at}"), "")[0];
        let wal = json!({ "path": "/data/log/wal", "kind": "file", "mode": "0640", "bytes": content.len() });
        assert_eq!((&listed[0]["kind"], &listed[1]), (&json!("symlink"), &wal));
        suspect.text(&format!("files out n /data/log/wal {at} -o wal"), "");
        assert_eq!(fs::read(suspect.path("wal")).unwrap(), content);
        suspect.text(&format!("files out n /data {at} -o data.tar"), "");
        assert!(
            Command::new("tar")
                .args(["xf", "data.tar"])
                .current_dir(&suspect.0)
                .status()
                .unwrap()
                .success()
        );
        assert_eq!(fs::read(suspect.path("log/latest")).unwrap(), content);
    }
    suspect.assert_refused(
        &format!("files out n /tmp {down}"),
        "",
        "only its disks can be read: /data",
    );
    suspect.assert_refused(&format!("shell out n {down}"), "ls", "the node is down");
    suspect.assert_refused(
        "debug out",
        "run n no-such-program",
        "cannot start the program",
    );
    suspect.assert_refused("shell out n", "sleep 11", "did not finish");
    let answers = suspect.json(
        &format!("shell out n {up}"),
        "cd /data/log\ncat wal | wc -c; exit 3",
    );
    assert_eq!(
        (&answers[1]["lines"], &answers[1]["exit_code"]),
        (&json!(["12"]), &json!(3))
    );
    assert_in_order(
        &suspect.text("debug out", "run n ls -1 /data/log"),
        &["latest", "wal"],
    );
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn going_backwards_stops_at_a_reboot() {
    let suspect = Suspect::new("restart", "", RESTART);
    let shown = gdb(
        &suspect.path("out"),
        &["break sync", "reverse-continue", "detach"],
    );
    assert!(
        shown.contains("stops at the reboot of n") && shown.contains("No more reverse"),
        "{shown}"
    );
    let calls = suspect.text("debug out", "strace n --from ready -e mkdir,write");
    assert_in_order(
        &calls,
        &[
            "0750) = 0",
            r#"</data/log/wal>, "durable\xff", 8) = 8"#,
            "0750) = -1 EEXIST",
        ],
    );
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn coverage_shows_the_code_that_only_faults_reach() {
    let suspect = Suspect::new("restart", "", RESTART);
    let summary = suspect.text("coverage out --lcov lcov.info --include '*/suspects.c'", "");
    let listed = summary
        .split_once("ran only with faults:\n")
        .expect(&summary)
        .1
        .lines();
    assert_eq!(
        Vec::from_iter(listed.flat_map(|line| line.split_whitespace().next())),
        ["recover", "violate"]
    );
    let source = include_str!("../../../guests/software/suspects.c");
    let line = |text| source.lines().position(|line| line.contains(text)).unwrap() + 1;
    let lcov = fs::read_to_string(suspect.path("lcov.info")).unwrap();
    let (with, without) = lcov.split_once("TN:without_faults").unwrap();
    for (text, hits) in [
        ("\"recovering\"", [1, 0]),
        (" sync();", [1, 1]),
        ("in_threads(deposit", [0, 0]),
    ] {
        for (section, hits) in [with, without].into_iter().zip(hits) {
            assert!(
                section.contains(&format!("\nDA:{},{hits}\n", line(text))),
                "{text}: {section}"
            );
        }
    }
    assert_eq!(
        suspect
            .invoke("coverage out --include nothing", "")
            .status
            .code(),
        Some(4)
    );
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn causes_and_triage_recognize_a_minimized_finding() {
    let suspect = Suspect::new("restart", "", RESTART);
    assert_eq!(suspect.invoke("minimize out", "").status.code(), Some(1));
    for (dir, is_minimized) in [("out", false), ("out/minimal/findings/001", true)] {
        assert_eq!(
            suspect
                .text(&format!("triage {dir}"), "")
                .contains("chaosrun minimize"),
            !is_minimized
        );
        let causes = &suspect.json(&format!("causes {dir} --runs 1"), "")[0];
        assert_eq!(
            json!([causes["minimized"], causes["faults"][0]["fails_without"]]),
            json!([is_minimized, false])
        );
    }
    let shown = suspect.text("causes out/minimal/findings/001 --runs 1", "");
    assert!(
        shown.contains("minimized finding") && !shown.contains('█'),
        "{shown}"
    );
    assert_eq!(suspect.json("reproduce out", "")[0]["identical"], true);
    assert_eq!(suspect.json("whatif out", "")[0]["faults"][0]["number"], 1);
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn causes_names_the_threads_and_functions_of_a_race() {
    let suspect = Suspect::new("race", r#"interleave "random""#, "");
    let shown = suspect.text("causes out --runs 8", "");
    let rest = shown
        .split_once("(suspects) was preempted in deposit at ")
        .expect(&shown)
        .1;
    assert!(
        rest.lines().next().unwrap().contains("(suspects) ran in "),
        "{shown}"
    );
    let answer = &suspect.json(&format!("whatif out {}", rest.lines().nth(1).unwrap()), "")[0];
    assert_eq!(answer["verdict_changes"][0]["before"], "fail", "{answer}");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_profile_attributes_time_to_call_stacks() {
    let suspect = Suspect::new("busy", "", "");
    let profile = &suspect.json("profile out n --from start --folded stacks", "")[0];
    let folded = fs::read_to_string(suspect.path("stacks")).unwrap();
    let line = folded
        .lines()
        .find_map(|line| line.strip_prefix("suspects;")?.split_once(";main;busy "));
    let (samples, period) = (
        line.expect(&folded).1.parse::<u64>().unwrap(),
        profile["period_ns"].as_u64().unwrap(),
    );
    // The loop executes ten million instructions.
    assert!(
        (samples * period).abs_diff(10_000_000) < 300_000 && folded.contains("[kernel]"),
        "{folded}"
    );
}
