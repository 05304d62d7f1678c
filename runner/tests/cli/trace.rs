//! `chaosrun kvm-trace` on bare-metal guests. On a host that cannot run or trace them, the tests print
//! `NOT CHECKED` and pass.

use std::io::Write;
use std::process::Child;
use std::sync::LazyLock;

use chaosrun_test_support::{HostFeature, not_checked};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::kvm::{doctor, has_kvm};
use super::*;

/// A shell command that runs the test's guest.
const BOOT: &str = "chaosrun boot ./guest --engine kvm";

/// A shell that runs `script` with chaosrun on its `PATH`.
fn shell(dir: &TestDir, script: &str) -> Command {
    let mut command = program::shell();
    command.args(["-ec", script]).current_dir(dir.path(""));
    command.env("XDG_CACHE_HOME", dir.path("cache"));
    command
}

/// Runs a script, checks its exit code and that it prints `expected`, and returns its stdout.
#[track_caller]
fn check(dir: &TestDir, script: &str, code: i32, expected: &str) -> String {
    let output = shell(dir, script).output().unwrap();
    let text = stdout(&output) + &stderr(&output);
    assert_eq!(output.status.code(), Some(code), "{script}: {text}");
    assert!(text.contains(expected), "{script}: {text}");
    stdout(&output)
}

/// Whether a script succeeds. If not, reports the test as skipped.
fn host_allows(dir: &TestDir, script: &str) -> bool {
    let output = shell(dir, script).output().unwrap();
    if !output.status.success() {
        not_checked(
            HostFeature::Tracing,
            &format!("`{script}` fails: {}", stderr(&output)),
        );
    }
    output.status.success()
}

/// A directory with a guest that prints `hello`, if this host can run and trace it.
fn traceable() -> Option<TestDir> {
    static HOST: LazyLock<(Value, Output)> = LazyLock::new(|| {
        let dir = TestDir::new();
        (
            doctor(&dir),
            dir.run(&["kvm-trace", "live", "-o", "a", "--events=pio", "true"]),
        )
    });
    let (report, attempt) = &*HOST;
    // A program that the verifier rejects is a bug, and must not skip the tests.
    if attempt.status.code() == Some(69) && !stderr(attempt).contains("verifier") {
        not_checked(HostFeature::Tracing, &stderr(attempt));
        return None;
    }
    let dir = TestDir::new();
    dir.guest(&[bare::print("hello"), bare::power_off()]);
    has_kvm(report).then_some(dir)
}

/// The guest's console output, according to the serial port writes in a trace.
fn console(dir: &TestDir, trace: &str) -> String {
    let dump = check(dir, &format!("chaosrun kvm-trace dump {trace}"), 0, "");
    let writes = dump
        .lines()
        .filter_map(|line| line.split_once("pio rw=1 port=0x3f8 size=1 count=1 val=0x"));
    writes
        .map(|(_, byte)| char::from(u8::from_str_radix(byte, 16).unwrap()))
        .collect()
}

/// A background process that is killed when the test ends.
struct BackgroundScript(Child);

impl BackgroundScript {
    fn start(dir: &TestDir, script: &str) -> Self {
        let mut command = shell(dir, &format!("exec 2>&1; {script}"));
        Self(
            command
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()
                .unwrap(),
        )
    }

    fn wait_for(&mut self, expected: &str) {
        let mut text = Vec::new();
        while !text.ends_with(expected.as_bytes()) {
            let mut next = self.0.stdout.as_mut().unwrap().take(1);
            let length = next.read_to_end(&mut text).unwrap();
            assert_eq!(
                length,
                1,
                "no `{expected}` in {}",
                String::from_utf8_lossy(&text)
            );
        }
    }
}

impl Drop for BackgroundScript {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
#[ignore = "merge: takes seconds"]
fn two_runs_of_a_deterministic_guest_are_equal() {
    let Some(dir) = traceable() else { return };
    for name in ["a", "b"] {
        let script = format!("chaosrun kvm-trace live --out {name} -- {BOOT}");
        assert_eq!(check(&dir, &script, 0, "0 lost").trim_end(), "hello");
    }
    assert_eq!(console(&dir, "a"), "hello");
    check(
        &dir,
        "chaosrun kvm-trace diff a b --ignore-host-exits",
        0,
        "equal",
    );
    check(
        &dir,
        "chaosrun kvm-trace diff --trace-a a --trace-b b --events pio",
        0,
        "equal",
    );
    check(
        &dir,
        "sed '$d' b > cut; chaosrun kvm-trace diff a cut",
        5,
        "`cut` is truncated",
    );
    check(
        &dir,
        "chaosrun kvm-trace export a -o ./a",
        2,
        "would overwrite",
    );
    let json = |script| serde_json::from_str::<Value>(&check(&dir, script, 0, "")).unwrap();
    let export = json("chaosrun kvm-trace export a -o a.json; cat a.json");
    let entries = export["traceEvents"].as_array().unwrap().iter();
    let instants = entries.filter(|entry| entry["ph"] == "i").count();
    assert_eq!(
        json("chaosrun kvm-trace stats a --json")["events"],
        instants
    );
}

/// Prints 256 times `a` or `b`, depending on the parity of bits 8 to 15 of the time stamp counter.
const BRANCH_ON_RDTSC: [u8; 26] = [
    0xb9, 0, 1, 0, 0, // mov ecx, 256
    0x0f, 0x31, // rdtsc
    0x84, 0xe4, // test ah, ah
    0xb0, b'a', // mov al, 'a'
    0x7a, 0x02, // jp over the next instruction
    0xb0, b'b', // mov al, 'b'
    0x66, 0xba, 0xf8, 0x03, // mov dx, 0x3f8
    0xee, // out dx, al
    0x48, 0x83, 0xe9, 1, // sub rcx, 1
    0x75, 0xeb, // jnz to the rdtsc
];

#[test]
#[ignore = "merge: takes seconds"]
fn a_guest_that_branches_on_rdtsc_differs_where_its_console_does() {
    let Some(dir) = traceable() else { return };
    dir.guest(&[
        bare::print("hello"),
        BRANCH_ON_RDTSC.to_vec(),
        bare::power_off(),
    ]);
    let [a, b] = ["a", "b"].map(|name| {
        check(
            &dir,
            &format!("chaosrun kvm-trace live -o {name} {BOOT}"),
            0,
            "",
        )
    });
    let mut pairs = a.bytes().zip(b.bytes()).enumerate();
    let (index, (left, right)) = pairs.find(|(_, (left, right))| left != right).unwrap();
    let verify = "chaosrun kvm-trace diff a b --ignore-host-exits";
    let report = check(
        &dir,
        verify,
        6,
        &format!("pio has val={left:#x} versus {right:#x}"),
    );
    let dump = check(&dir, "chaosrun kvm-trace dump a", 0, "");
    let write = dump
        .lines()
        .filter(|line| line.contains("port=0x3f8"))
        .nth(index);
    let reported = report
        .lines()
        .skip(3)
        .find_map(|line| line.strip_prefix('-'));
    assert_eq!(reported.unwrap(), write.unwrap());
    check(&dir, &format!("{verify} --ignore-payloads"), 0, "equal");
}

#[test]
fn lost_events_are_counted_and_make_verify_inconclusive() {
    let Some(dir) = traceable() else { return };
    dir.guest(&[bare::print(&"x".repeat(500)), bare::power_off()]);
    // The recorder is stopped while the guest runs, so the small buffer overflows on any host.
    let command = format!("sh -c 'kill -STOP $PPID; {BOOT}; kill -CONT $PPID'");
    let live = "chaosrun kvm-trace live --events pio";
    check(&dir, &format!("{live} -o a {command}"), 0, "0 lost");
    check(
        &dir,
        &format!("{live} -o b --buffer 4KiB {command}"),
        5,
        "events were lost",
    );
    let [all, delivered] = ["a", "b"].map(|name| {
        check(&dir, &format!("chaosrun kvm-trace dump {name}"), 0, "")
            .lines()
            .count()
    });
    let expected = format!("inconclusive: `b` lost {} events", all - delivered);
    check(&dir, "chaosrun kvm-trace diff a b", 5, &expected);
    check(&dir, "chaosrun kvm-trace diff b b", 5, &expected);
}

#[test]
fn only_the_target_is_recorded() {
    let Some(dir) = traceable() else { return };
    let live = "exec chaosrun kvm-trace live --events pio";
    let target = BackgroundScript::start(&dir, &format!("read go; exec {BOOT}"));
    let mut attached =
        BackgroundScript::start(&dir, &format!("{live} -o a --pid {}", target.0.id()));
    let mut started =
        BackgroundScript::start(&dir, &format!("{live} -o b sh -c 'read go; {BOOT}; true'"));
    attached.wait_for("tracing:");
    started.wait_for("tracing:");
    // Two more guests run while both recorders are active.
    check(
        &dir,
        &format!("{live} -o c --no-children sh -c '{BOOT}; exec {BOOT}'"),
        0,
        "",
    );
    for waiting in [&target, &started] {
        writeln!(waiting.0.stdin.as_ref().unwrap()).unwrap();
    }
    assert!(attached.0.wait().unwrap().success() && started.0.wait().unwrap().success());
    assert_eq!(
        ["a", "b", "c"].map(|name| console(&dir, name)),
        ["hello"; 3]
    );
}

#[test]
fn targets_are_found_inside_pid_namespaces() {
    let Some(dir) = traceable().filter(|dir| host_allows(dir, "unshare -pf true")) else {
        return;
    };
    let live = "chaosrun kvm-trace live --events pio";
    check(
        &dir,
        &format!("unshare -pf {live} -o a unshare -pf {BOOT}"),
        0,
        "",
    );
    // The file exists once recording has begun.
    let target = format!("(until test -e b; do sleep 0.1; done; exec {BOOT})");
    check(
        &dir,
        &format!("unshare -pf sh -c '{target} & {live} -o b --pid $!'"),
        0,
        "",
    );
    assert_eq!(["a", "b"].map(|name| console(&dir, name)), ["hello"; 2]);
}

#[test]
fn the_time_limit_terminates_a_command_but_not_an_attached_process() {
    let Some(dir) = traceable() else { return };
    let live = "chaosrun kvm-trace live --events pio --duration 50ms -o a";
    let mut target = BackgroundScript::start(&dir, "read never");
    check(
        &dir,
        &format!("{live} --pid {}", target.0.id()),
        5,
        "time limit was reached",
    );
    assert_eq!(target.0.try_wait().unwrap(), None);
    // A surviving command would hold the pipe open, and print in the end.
    let script = format!("{live} sh -c 'for i in $(seq 600); do sleep 0.1; done; echo survived'");
    assert_eq!(check(&dir, &script, 5, "time limit was reached"), "");
    check(&dir, "chaosrun kvm-trace diff a a", 5, "no events");
}

#[test]
fn ctrl_c_keeps_a_whole_trace() {
    let Some(dir) = traceable() else { return };
    let script = format!(
        "exec chaosrun kvm-trace live --events pio -o a sh -c '{BOOT}; echo booted; read never'"
    );
    let mut recorder = BackgroundScript::start(&dir, &script);
    recorder.wait_for("booted");
    kill_process(Pid::from_child(&recorder.0), Signal::INT).unwrap();
    recorder.wait_for("wrote");
    assert!(recorder.0.wait().unwrap().success());
    assert_eq!(console(&dir, "a"), "hello");
    check(
        &dir,
        "chaosrun kvm-trace stats a",
        0,
        "0 lost; the recording was interrupted",
    );
}

#[test]
#[ignore = "merge: takes seconds"]
fn a_command_that_fails_is_reported_and_one_that_cannot_start_keeps_the_old_trace() {
    let Some(dir) = traceable() else { return };
    let live = "chaosrun kvm-trace live --events pio -o a";
    check(&dir, &format!("{live} sh -c 'exit 7'"), 1, "exit code 7");
    check(
        &dir,
        &format!("{live} ./missing"),
        2,
        "cannot trace `./missing`",
    );
    check(&dir, "chaosrun kvm-trace stats a", 0, "exit code 7");
}

#[test]
fn missing_privileges_or_tracepoints_give_one_message() {
    let dir = TestDir::new();
    let unprivileged = match rustix::process::geteuid().is_root() {
        true => "setpriv --bounding-set=-all --inh-caps=-all",
        false => "",
    };
    let without_kvm = "unshare -m sh -ec \
        'mount -t tmpfs none $0; mkdir $0/events; exec \"$@\"' /sys/kernel/tracing";
    for (wrapper, expected) in [
        (unprivileged, "needs privileges"),
        (without_kvm, "no KVM tracepoints"),
    ] {
        if host_allows(&dir, &format!("test -e /dev/kvm; {wrapper} true")) {
            let script = format!("{wrapper} chaosrun kvm-trace live -o a touch started");
            let output = shell(&dir, &script).output().unwrap();
            assert_exit(&output, 69, &[expected]);
            assert_eq!(stderr(&output).matches("chaosrun::").count(), 1);
            assert!(!dir.path("a").exists() && !dir.path("started").exists());
        }
    }
}

#[test]
fn invalid_arguments_are_usage_errors() {
    let dir = TestDir::new();
    dir.guest(&[bare::halt()]);
    for (args, expected) in [
        ("live -o a", "--pid"),
        ("live -o a --pid 0", "no such process"),
        ("live -o a --pid 4294967295", "no such process"),
        ("live -o a --buffer 2GiB true", "4KiB to 1GiB"),
        ("live -o a --events poi true", "pio"),
        (
            "live -o a --events eoi --exclude irqchip true",
            "is excluded",
        ),
        ("diff a", "<B>"),
        ("stats missing", "`missing`"),
        ("dump guest", "first line is not"),
    ] {
        check(&dir, &format!("chaosrun kvm-trace {args}"), 2, expected);
    }
}
