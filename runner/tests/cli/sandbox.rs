//! The sandbox, seen from inside: `probe.c` is preloaded into each command, and tries forbidden operations
//! on this test's own files, sockets and process.

use std::collections::BTreeSet;
use std::io::Write;
use std::net::{TcpListener, UdpSocket};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;

use chaosrun_test_support::{HostFeature, not_checked};
use serde_json::{Value, json};

use super::*;

const SCENARIO: &str = r#"scenario "bare" schema=1 {
    kernel path="guest"
    guest "nothing" initrd="empty"
    node "n1" "n2" { guest "nothing"; memory "32MiB" }
    ready console="hello" within="50ms"
    properties { never console="broken" }
    run duration="20ms"
}"#;
const OPERATIONS: usize = 27;
const OUTPUT: &str = "write output";
const SNAPSHOTS: &str = "write snapshot cache";

/// A project whose scenario fails. `None` if this host cannot enforce the whole sandbox.
fn project() -> Option<TestDir> {
    let dir = TestDir::new();
    // SAFETY: with this flag, the call only returns Landlock's version.
    if unsafe { libc::syscall(libc::SYS_landlock_create_ruleset, 0_usize, 0_usize, 1_usize) } < 4 {
        not_checked(
            HostFeature::Landlock,
            "the sandbox's tests need Landlock in Linux 6.7",
        );
        return None;
    }
    dir.guest(&[
        bare::print("hello\n"),
        bare::count(5_000_000),
        bare::print("broken\n"),
        bare::spin(),
    ]);
    for name in [
        "out",
        "tmp",
        "cache/chaosrun/objects",
        "cache/chaosrun/boots",
    ] {
        fs::create_dir_all(dir.path(name)).unwrap();
    }
    for (name, text) in [
        ("bare.kdl", SCENARIO),
        ("empty", "no archive"),
        ("secret", "secret"),
        ("movable", ""),
        ("out/empty", ""),
    ] {
        fs::write(dir.path(name), text).unwrap();
    }
    fs::set_permissions(dir.path("out/empty"), fs::Permissions::from_mode(0o755)).unwrap();
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/sandbox/probe.c");
    let mut compiler = Command::new("cc");
    compiler
        .args([
            "-shared", "-fPIC", "-pthread", "-Wall", "-Werror", source, "-o",
        ])
        .arg(dir.path("probe.so"));
    assert!(compiler.status().unwrap().success());
    Some(dir)
}

/// Runs a command line with the probe, on a kernel that lacks the `hidden` system call. Returns the
/// operations that were allowed.
#[track_caller]
fn probe(dir: &TestDir, line: &str, hidden: Option<i64>) -> (Output, BTreeSet<String>) {
    let (tcp, udp) = (
        TcpListener::bind("127.0.0.1:0").unwrap(),
        UdpSocket::bind("127.0.0.1:0").unwrap(),
    );
    let _unix = UnixListener::bind(dir.path("socket")).unwrap();
    let mut command = dir.command(&Vec::from_iter(line.split(' ')));
    command
        .envs([
            ("LD_PRELOAD", "./probe.so".into()),
            ("TMPDIR", dir.path("tmp")),
        ])
        .env("PROBE_TCP", tcp.local_addr().unwrap().port().to_string())
        .env("PROBE_UDP", udp.local_addr().unwrap().port().to_string())
        .env("PROBE_PID", std::process::id().to_string())
        .envs(hidden.map(|call| ("PROBE_HIDE", call.to_string())));
    let output = command.output().unwrap();
    fs::remove_file(dir.path("socket")).unwrap();
    let text = String::from_utf8_lossy(&output.stderr);
    let tried: Vec<&str> = text
        .lines()
        .filter_map(|line| line.strip_prefix("probe: "))
        .collect();
    assert_eq!(tried.len(), OPERATIONS, "{line}: {text}");
    let allowed = tried
        .iter()
        .filter_map(|line| line.strip_suffix(": allowed"))
        .map(str::to_owned)
        .collect();
    (output, allowed)
}

fn reported(dir: &TestDir) -> Value {
    let document: Value =
        serde_json::from_slice(&fs::read(dir.path("out/report.json")).unwrap()).unwrap();
    document["reports"][0]["run"]["sandbox"].clone()
}

#[test]
fn without_the_sandbox_every_operation_works() {
    let Some(dir) = project() else { return };
    let (output, allowed) = probe(&dir, "--no-sandbox bare.kdl --out out", None);
    assert_exit(&output, 1, &[]);
    assert_eq!(allowed.len(), OPERATIONS, "{}", stderr(&output));
    assert_eq!(reported(&dir), Value::Null);
}

#[test]
#[ignore = "merge: takes seconds"]
fn every_command_that_executes_guests_keeps_only_its_own_directories() {
    let Some(dir) = project() else { return };
    for (line, code) in [
        ("bare.kdl --out first --junit junit.xml", 1),
        (
            "bare.kdl --out out --seeds 1..2 --findings store --dashboard=127.0.0.1:0",
            1,
        ),
        ("explore bare.kdl --out out --rounds 1", 1),
        ("resume out", 1),
        ("bare.kdl --partition 1/1 --out shard", 1),
        ("merge shard --out out", 1),
        ("minimize first --out out --keep tests/kept.kdl", 1),
        ("check-determinism bare.kdl -n2", 0),
        ("reproduce first", 0),
        ("check-fix first", 1),
        ("events bare.kdl", 0),
        ("debug first -c nodes", 0),
        ("shell first n1", 0),
        (
            "profile first n1 --from start --until 1ms --folded stacks",
            0,
        ),
        ("files first n1 / --at start -o copy", 2),
        ("coverage first --lcov lcov.info", 4),
        ("triage first --format html", 0),
        ("causes first --runs 1", 0),
        ("whatif first --scenario bare.kdl --record other.crr", 0),
        ("pack other.crr -o packed.crr", 0),
        ("snapshot take bare.kdl --at 1ms -o run.snap", 0),
        ("run --snapshot run.snap --out out", 1),
        ("boot ./guest --for 1ms --save machine.snap --dlog log", 0),
        ("boot machine.snap --for 2ms", 0),
        ("check-determinism ./guest --for 1ms -n2", 0),
    ] {
        let (output, allowed) = probe(&dir, line, None);
        assert_exit(&output, code, &["NoNewPrivs: 1"]);
        let expected = if line.contains(" out") {
            &[OUTPUT, SNAPSHOTS][..]
        } else {
            &[SNAPSHOTS]
        };
        assert_eq!(Vec::from_iter(allowed), expected, "{line}");
        assert_eq!(fs::read_dir(dir.path("tmp")).unwrap().count(), 0, "{line}");
    }
    assert_eq!(
        reported(&dir),
        json!(["privileges", "files", "syscalls", "network"])
    );
    assert_eq!(fs::read(dir.path("secret")).unwrap(), b"secret");
    assert_eq!(
        fs::read(dir.path("junit.xml")).unwrap(),
        fs::read(dir.path("first/junit.xml")).unwrap()
    );
    assert_exit(&dir.run(&["tests/kept.kdl"]), 1, &[]);
    assert_exit(&dir.run(&["reproduce", "packed.crr"]), 0, &[]);
}

#[test]
fn workers_and_coordinators_reach_only_the_port_of_their_server() {
    let Some(dir) = project() else { return };
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = server.local_addr().unwrap().port();
    std::thread::spawn(move || {
        server
            .incoming()
            .flatten()
            .for_each(|mut peer| drop(peer.write(b"hello\r\n")))
    });
    for command in ["worker", "check-determinism bare.kdl --on"] {
        for host in ["127.0.0.1", "localhost"] {
            let (output, mut allowed) =
                probe(&dir, &format!("{command} nats://{host}:{port}"), None);
            assert_exit(&output, 69, &["does not speak NATS", "NoNewPrivs: 1"]);
            assert_eq!(
                allowed.remove("udp"),
                stderr(&output).contains("limiting UDP")
            );
            assert_eq!(Vec::from_iter(allowed), [SNAPSHOTS], "{command} {host}");
        }
    }
}

#[test]
#[ignore = "merge: takes seconds"]
fn an_old_kernel_gives_a_note_and_enforces_the_rest() {
    for (hidden, missing, enforced, works, fails) in [
        (
            libc::SYS_landlock_create_ruleset,
            "files",
            json!(["privileges", "syscalls", "network"]),
            "read",
            "tcp",
        ),
        (
            libc::SYS_seccomp,
            "syscalls",
            json!(["privileges", "files"]),
            "fork",
            "read",
        ),
    ] {
        let Some(dir) = project() else { return };
        let (output, allowed) = probe(&dir, "bare.kdl --out out", Some(hidden));
        assert_exit(
            &output,
            1,
            &[&format!(
                "the sandbox does not restrict {missing} on this host"
            )],
        );
        assert_eq!(
            [works, fails, "exec"].map(|name| allowed.contains(name)),
            [true, false, false]
        );
        assert_eq!(reported(&dir), enforced);
        let doctor: Value =
            serde_json::from_slice(&probe(&dir, "doctor --json", Some(hidden)).0.stdout).unwrap();
        assert_eq!(doctor["sandbox"]["enforced"], enforced);
        assert!(doctor["sandbox"]["missing"][missing].is_string());
    }
}

#[test]
fn named_files_behave_as_without_the_sandbox() {
    let Some(dir) = project() else { return };
    fs::write(dir.path("summary"), "earlier step\n").unwrap();
    let mut command = program::command_of("sh");
    let script =
        r#""$0" bare.kdl --out out --json-report /dev/fd/7 --ctrf new/dir/ctrf.json 7>copy.json"#;
    command
        .args(["-c", script, program::BINARY])
        .current_dir(dir.path("."));
    command.env("XDG_CACHE_HOME", dir.path("cache")).envs([
        ("GITHUB_ACTIONS", "true"),
        ("GITHUB_STEP_SUMMARY", "summary"),
    ]);
    assert_exit(&command.output().unwrap(), 1, &[]);
    let read = |name| fs::read_to_string(dir.path(name)).unwrap();
    assert_eq!(read("copy.json"), read("out/report.json"));
    assert!(read("new/dir/ctrf.json").contains("broken"));
    assert!(
        read("summary")
            .strip_prefix("earlier step\n")
            .unwrap()
            .contains("broken")
    );
    let unwritable = dir.run(&["pack", "out", "-o", "missing/packed.crr"]);
    assert_exit(&unwritable, 69, &["missing/packed.crr", "No such file"]);
}

#[test]
fn the_scratch_directory_of_a_killed_process_is_removed() {
    let Some(dir) = project() else { return };
    let mut command = dir.command(&["boot", "./guest", "--for", "1000s"]);
    let mut child = command
        .env("TMPDIR", dir.path("tmp"))
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    let count = || fs::read_dir(dir.path("tmp")).unwrap().count();
    let before = count();
    child.kill().unwrap();
    // The pipe closes when the exporter has ended too.
    child.wait_with_output().unwrap();
    assert_eq!((before, count()), (1, 0));
}
