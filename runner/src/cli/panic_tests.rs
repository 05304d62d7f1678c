//! Tests of the panic hook's output, crash report and exit code. Each test reruns the test binary
//! as a child process that panics.

use std::ffi::OsString;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Output};

use chaosrun_simulator::crash_report::{ActiveRunGuard, install};
use tempfile::TempDir;

use super::{Exit, guarded};
use crate::allocator::ReserveAllocator;

/// The allocator of the `chaosrun` binary, which records the failures that the abort handler reports.
#[global_allocator]
static ALLOCATOR: ReserveAllocator = ReserveAllocator;

/// The environment variable that selects how the child process fails.
const VARIABLE: &str = "CHAOSRUN_TEST_CRASH";

fn print(text: &str) {
    let _ = writeln!(std::io::stderr(), "{text}");
}

fn exit() -> ! {
    std::process::exit(Exit::Internal as i32)
}

extern "C" fn cannot_unwind() {
    panic!("across an FFI boundary");
}

/// The body of the child process. It does nothing in a normal test run.
#[test]
fn process_that_panics() {
    let Ok(kind) = std::env::var(VARIABLE) else {
        return;
    };
    let command = ["chaosrun", "run", "a b.kdl"].map(OsString::from);
    install(&command, print, exit);
    let ended = guarded(|| {
        match kind.as_str() {
            "run" => {
                let running = ActiveRunGuard::new("raft", "0123456789abcdef0123".to_owned(), 7);
                running.set_time(1_234_567_890);
                std::thread::scope(|scope| {
                    scope.spawn(|| panic!("no entry\nfound"));
                });
            }
            "caught" => drop(std::panic::catch_unwind(|| {
                panic!("in one of several runs")
            })),
            "border" => cannot_unwind(),
            "allocation" => drop(std::hint::black_box(vec![1_u8; 1 << 60])),
            "thread" => panic!("failed to spawn thread: no room"),
            "nothing" => {}
            other => panic!("unknown failure kind {other}"),
        }
        Ok(Exit::Passed)
    });
    std::process::exit(ended as i32);
}

fn process(kind: &str, dir: &Path) -> Output {
    let me = std::env::current_exe().expect("the test binary has a path");
    Command::new(me)
        .args([
            "--exact",
            "cli::panic_tests::process_that_panics",
            "--nocapture",
        ])
        .env(VARIABLE, kind)
        .env("TMPDIR", dir)
        .output()
        .expect("the test binary can be started")
}

/// Runs the child, and returns its exit code, its stderr and the contents of its crash reports.
fn outcome(kind: &str) -> (Option<i32>, String, Vec<String>) {
    let dir = TempDir::new().expect("a temporary directory can be created");
    let output = process(kind, dir.path());
    let files = std::fs::read_dir(dir.path()).expect("the directory exists");
    let files = files
        .map(|file| {
            let path = file.expect("the entry is readable").path();
            let stderr = String::from_utf8_lossy(&output.stderr);
            assert!(stderr.contains(&path.display().to_string()), "{stderr}");
            std::fs::read_to_string(path).expect("the report is UTF-8")
        })
        .collect();
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    (output.status.code(), stderr, files)
}

#[test]
fn panic_in_a_run_is_one_paragraph_and_a_file_with_the_details() {
    let (code, stderr, files) = outcome("run");
    assert_eq!(code, Some(70), "{stderr}");
    assert_eq!(stderr.trim_end().lines().count(), 1, "{stderr}");
    for part in [
        "chaosrun: internal error: no entry found (",
        "cli/panic_tests.rs:",
        "/issues with the crash report ",
        concat!(
            "chaosrun ",
            env!("CARGO_PKG_VERSION"),
            ", `chaosrun run a b.kdl`"
        ),
        "scenario \"raft\" with seed 7 (plan 0123456789abcdef) after 1.234567890 s",
    ] {
        assert!(stderr.contains(part), "{part} is missing: {stderr}");
    }
    let [file] = files.as_slice() else {
        panic!("one file: {files:?}");
    };
    for part in [
        "message: no entry\nfound\nat: ",
        "command: chaosrun run a b.kdl",
        "scenario \"raft\", seed 7, plan 0123456789abcdef0123, after 1234567890 ns",
        "backtrace:\n",
        "process_that_panics",
    ] {
        assert!(file.contains(part), "{part} is missing: {file}");
    }
}

#[test]
fn a_caught_panic_is_reported_and_is_no_pass() {
    let (code, stderr, files) = outcome("caught");
    assert_eq!((code, files.len()), (Some(70), 1), "{stderr}");
    assert!(stderr.contains("in one of several runs"), "{stderr}");
}

#[test]
fn a_panic_that_cannot_unwind_is_reported_with_the_same_code() {
    let (code, stderr, files) = outcome("border");
    assert_eq!(code, Some(70), "{stderr}");
    assert_eq!(stderr.trim_end().lines().count(), 1, "{stderr}");
    assert!(
        stderr.contains("internal error: across an FFI boundary"),
        "{stderr}"
    );
    assert!(files[0].contains("cannot unwind"), "{files:?}");
}

#[test]
fn nothing_is_printed_or_written_without_a_panic() {
    let (code, stderr, files) = outcome("nothing");
    assert_eq!((code, files.len()), (Some(0), 0), "{stderr}");
    assert_eq!(stderr, "");
}

#[test]
fn details_that_cannot_be_written_are_printed() {
    let output = process("run", Path::new("/nowhere/at/all"));
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(70), "{stderr}");
    assert!(
        stderr.contains("could not be written to a file: /nowhere"),
        "{stderr}"
    );
    assert!(stderr.contains("backtrace:\n"), "{stderr}");
}

#[test]
fn a_refused_allocation_or_thread_is_the_fault_of_the_host() {
    for kind in ["allocation", "thread"] {
        let dir = TempDir::new().expect("a temporary directory can be created");
        let output = process(kind, dir.path());
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(
            output.status.code(),
            Some(Exit::HostCannot as i32),
            "{stderr}"
        );
        assert!(
            stderr.contains("out of memory") && !stderr.contains("internal error"),
            "{stderr}"
        );
    }
}
