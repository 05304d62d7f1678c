//! gdb against recordings: reverse execution from a crash to the write that caused it, threads,
//! symbols and malformed packets.

use std::fs;
use std::io::{BufRead, BufReader, Lines, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, ChildStderr, Stdio};
use std::time::Duration;

use chaosrun_test_support::ScratchDir;

use super::{packages, programs};
use crate::program;

/// Runs a program until it aborts, and returns the directory with the recording.
fn crashed(program: &Path) -> std::path::PathBuf {
    let dir = program.parent().expect("the path has a parent");
    let scenario = format!(
        r#"scenario "bank" schema=1 {{
    kernel "tiny"
    guest "bank" binary="{}"
    node "n1" {{ guest "bank"; vcpus 2; memory "96MiB"; }}
    ready console="the bank opens"
    properties {{ never "an account is overdrawn" console="is overdrawn"; }}
    run duration="1s"
}}"#,
        program.display()
    );
    fs::write(dir.join("bank.kdl"), scenario).unwrap();
    let mut command = program::command();
    command.args([
        "run",
        "bank.kdl",
        "--check-determinism",
        "none",
        "--out",
        "out",
    ]);
    let output = command.current_dir(dir).output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    dir.join("out")
}

/// Starts `chaosrun debug --gdb`. Returns the process, the rest of its stderr, and the gdb command
/// line that it printed.
pub fn start_server(recording: &Path) -> (Child, Lines<BufReader<ChildStderr>>, String) {
    let mut server = program::command()
        .args(["debug", "--gdb=127.0.0.1:0"])
        .arg(recording)
        .stderr(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(server.stderr.take().unwrap()).lines();
    let mut text = lines.by_ref().map_while(Result::ok);
    let command = text.find(|line| line.starts_with("  gdb "));
    (
        server,
        lines,
        command.expect("chaosrun prints a gdb command line"),
    )
}

/// Runs gdb on a recording, with the command line that chaosrun prints plus `script`, and returns
/// gdb's output.
pub fn gdb(recording: &Path, script: &[&str]) -> String {
    let (mut server, _lines, command) = start_server(recording);
    let words = shlex::split(&command).expect("the command line is valid shell syntax");
    let mut gdb = packages::gdb();
    gdb.args(["-nx", "-batch", "-ex", "set pagination off"])
        .args(&words[1..]);
    for line in script {
        gdb.args(["-ex", line]);
    }
    let output = gdb.output().unwrap();
    server.wait().unwrap();
    let text = [output.stdout, output.stderr].concat();
    String::from_utf8_lossy(&text).into_owned()
}

/// Asserts that the texts occur in this order.
#[track_caller]
pub fn assert_in_order(output: &str, order: &[&str]) {
    let mut rest = output;
    for text in order {
        let found = rest.find(text);
        let found =
            found.unwrap_or_else(|| panic!("`{text}` is missing or out of order:\n{output}"));
        rest = &rest[found + text.len()..];
    }
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn gdb_goes_back_to_the_write_that_caused_a_crash() {
    let scratch = ScratchDir::under(env!("CARGO_TARGET_TMPDIR"));
    let program = programs::c_program(scratch.path(), "overdrawn");
    let script = [
        // Go back to where the program notices the corruption, and from there to the write.
        "break audit",
        "reverse-continue",
        "print accounts[2].balance",
        "watch accounts[2].balance",
        "reverse-continue",
        "backtrace",
        "stepi",
        "print accounts[2].balance",
        // Function calls run in a throwaway copy and do not affect the replay.
        "print pay(0, 5)",
        "print pay(0, 5)",
        "stepi",
        "print pay(0, 0)",
        "monitor where",
        "detach",
    ];
    let order = [
        "audit () at",
        "$1 = -1",
        "Hardware watchpoint",
        "Old value = -1",
        "in spoil (",
        "in teller (unused=0x0) at",
        "$2 = -1",
        "$3 = 135",
        "$4 = 140",
        "$5 = 130",
        "after all nodes were ready",
    ];
    let recording = crashed(&program);
    assert_in_order(&gdb(&recording, &script), &order);

    // The other thread is blocked and not on any vCPU.
    let script = [
        "break teller",
        "reverse-continue",
        "info threads",
        "thread apply all backtrace",
        "detach",
    ];
    let order = [
        "teller (unused=0x0) at",
        "(bank, waits in futex)",
        "main () at",
    ];
    assert_in_order(&gdb(&recording, &script), &order);
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn breakpoint_conditions_are_evaluated_on_the_target() {
    let scratch = ScratchDir::under(env!("CARGO_TARGET_TMPDIR"));
    let program = programs::c_program(scratch.path(), "overdrawn");
    let script = [
        "break overdrawn.c:17 if i % 4 == 2 && accounts[2].balance == 70",
        "reverse-continue",
        "info breakpoints",
        "print i",
        // A new condition replaces the old one, and without a condition every hit stops.
        "condition 1 i == 5",
        "reverse-continue",
        "print i",
        "condition 1",
        "continue",
        "print i",
        "detach",
    ];
    let order = ["(target evals)", "$1 = 30", "$2 = 5", "$3 = 6"];
    let recording = crashed(&program);
    assert_in_order(&gdb(&recording, &script), &order);

    // gdb would re-evaluate the condition and silently resume after a false stop, so count its
    // requests.
    let script = [
        "break overdrawn.c:17 if i == 1",
        "set debug remote 1",
        "reverse-continue",
        "detach",
    ];
    let text = gdb(&recording, &script);
    assert_eq!(text.matches("Sending packet: $bc#").count(), 1, "{text}");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn gdb_goes_back_in_a_go_program_as_well() {
    let scratch = ScratchDir::under(env!("CARGO_TARGET_TMPDIR"));
    let program = programs::go_program(scratch.path(), "overdrawn");
    let script = [
        "break main.audit",
        "reverse-continue",
        "print 'main.accounts'[2].balance",
        "delete",
        "watch 'main.accounts'[2].balance",
        "reverse-continue",
        "backtrace",
        "detach",
    ];
    let order = [
        "main.audit () at",
        "$1 = -1",
        "Old value = -1",
        "main.spoil (",
        "overdrawn.go:15",
        "main.teller (",
    ];
    assert_in_order(&gdb(&crashed(&program), &script), &order);
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn malformed_gdb_packets_end_only_their_session() {
    let scratch = ScratchDir::under(env!("CARGO_TARGET_TMPDIR"));
    let recording = crashed(&programs::c_program(scratch.path(), "overdrawn"));
    let packet = |text: &str| {
        let sum = text.bytes().fold(0_u8, u8::wrapping_add);
        format!("+${text}#{sum:02x}").into_bytes()
    };
    let inputs = [
        Vec::new(),
        (0..=255).collect(),
        b"+$m12".to_vec(),
        b"+$m12,4#00".to_vec(),
        packet("mfffffffffffffff0,ffffffffffffffff"),
        packet("G00"),
        packet("Z0,zz,1"),
        packet("vCont;c:p1.ffff;s:p2.3;x"),
        packet("vFile:open:2f,0,0"),
        packet("qRcmd,ff00ff"),
    ];
    for bytes in inputs {
        let (mut server, lines, command) = start_server(&recording);
        let (_, address) = command
            .rsplit_once("remote ")
            .expect("the command line has an address");
        let mut gdb = TcpStream::connect(address.trim_end_matches('\'')).unwrap();
        gdb.set_read_timeout(Some(Duration::from_millis(300)))
            .unwrap();
        // The server may close the connection first.
        let _ = gdb.write_all(&bytes);
        let _ = gdb.read(&mut [0; 1024]);
        drop(gdb);
        let lines: Vec<String> = lines.map_while(Result::ok).collect();
        let status = server.wait().unwrap();
        let lines = lines.join("\n");
        assert!(matches!(status.code(), Some(0 | 69)), "{status}: {lines}");
        assert!(!lines.contains("panicked"), "{bytes:?}: {lines}");
    }
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn gdb_finds_a_program_and_its_libraries_by_itself() {
    let scratch = ScratchDir::under(env!("CARGO_TARGET_TMPDIR"));
    let scenario = r#"scenario "sleeps" schema=1 {
    kernel "tiny"
    guest "busybox" { packages "busybox"; command "/bin/busybox" "sh" "-c" "echo sleeps; exec sleep 1000"; }
    node "n1" { guest "busybox"; memory "64MiB"; }
    ready console="sleeps"
    run duration="1s"
}"#;
    fs::write(scratch.path().join("sleeps.kdl"), scenario).unwrap();
    let mut command = program::command();
    command.args([
        "run",
        "sleeps.kdl",
        "--record",
        "--check-determinism",
        "none",
        "--out",
    ]);
    let output = command.arg("out").current_dir(&scratch).output().unwrap();
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    let script = ["info sharedlibrary", "backtrace", "detach"];
    let order = [
        "target:/usr/bin/busybox",
        "libc.so.6\n",
        "clock_nanosleep () from target:/lib/x86_64-linux-gnu/libc.so.6",
    ];
    assert_in_order(&gdb(&scratch.path().join("out"), &script), &order);
}

#[test]
#[ignore = "merge: fetches gdb"]
fn gdb_shows_the_backtrace_of_a_failed_assertion_in_a_crate() {
    let scratch = ScratchDir::under(env!("CARGO_TARGET_TMPDIR"));
    let out = scratch.path().join("out");
    let scenario = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios/bugs/raft-bugs.kdl");
    let mut command = program::command();
    command.args([
        "run",
        "--seed",
        "1",
        "--check-determinism",
        "none",
        "-E",
        "scenario(double_vote)",
    ]);
    let output = command
        .arg("--out")
        .arg(&out)
        .arg(scenario)
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let order = [
        "chaosrun_sdk::site::AssertSite",
        "Node::grant_vote",
        "election.rs",
        "chaosrun_raft::main () at",
    ];
    assert_in_order(&gdb(&out, &["backtrace", "detach"]), &order);
}
