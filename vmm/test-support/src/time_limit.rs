//! A time limit for single tests, which Rust's test harness lacks.

use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::Duration;
use std::{env, fs, process, thread};

use rustix::process::{Pid, Signal, getpid, kill_process};

/// Overrides the limit, in seconds.
const VARIABLE: &str = "CHAOSRUN_TEST_SECONDS";
/// Enough for a test that finds the cache empty, and waits for downloads and builds of others.
const DEFAULT_SECONDS: u64 = 900;

/// Fails the test binary if the calling test is still running when the limit expires. Further calls of the
/// same test do nothing.
pub fn limit_time() {
    thread_local! {
        static WATCHDOG: Sender<()> = start_watchdog();
    }
    // With `--test-threads 1`, all tests share the main thread, so the end of one cannot be seen.
    if thread::current().name() != Some("main") {
        WATCHDOG.with(|_| ());
    }
}

/// Returns a sender whose drop stops the watchdog.
fn start_watchdog() -> Sender<()> {
    let seconds = env::var(VARIABLE).map_or(DEFAULT_SECONDS, |text| text.parse().expect(VARIABLE));
    let (sender, receiver) = mpsc::channel();
    let test = thread::current();
    thread::spawn(move || {
        if receiver.recv_timeout(Duration::from_secs(seconds)) == Err(RecvTimeoutError::Timeout) {
            let text = format!("still running after {seconds} s; {VARIABLE} sets the limit");
            crate::announce("TIMED OUT", &test, &text);
            let family = descendants(getpid());
            // Holding the lock keeps tests that fail because of the kills from being reported.
            let _stdout = std::io::stdout().lock();
            for pid in family {
                let _ = kill_process(pid, Signal::KILL);
            }
            process::exit(101);
        }
    });
    sender
}

fn descendants(ancestor: Pid) -> Vec<Pid> {
    let with_parent = |entry: fs::DirEntry| {
        let status = fs::read_to_string(entry.path().join("status")).ok()?;
        let field = |name| {
            let value = status.lines().find_map(|line| line.strip_prefix(name))?;
            Pid::from_raw(value.trim().parse().ok()?)
        };
        Some((field("Pid:")?, field("PPid:")?))
    };
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let all: Vec<_> = entries.filter_map(with_parent).collect();
    let (mut found, mut pending) = (Vec::new(), vec![ancestor]);
    while let Some(next) = pending.pop() {
        for &(child, _) in all.iter().filter(|(_, parent)| *parent == next) {
            found.push(child);
            pending.push(child);
        }
    }
    found
}

#[test]
fn a_test_that_hangs_is_named_and_its_processes_are_killed() {
    if env::var(VARIABLE).as_deref() == Ok("1") {
        let mut child = process::Command::new("sleep")
            .arg("infinity")
            .spawn()
            .unwrap();
        limit_time();
        child.wait().unwrap();
        return;
    }
    // `sleep` inherits the pipes, so the output only ends if it is killed.
    let output = process::Command::new(env::current_exe().unwrap())
        .args(["a_test_that_hangs", "--test-threads=2"])
        .env(VARIABLE, "1")
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(101), "{text}");
    assert!(
        text.contains("TIMED OUT: time_limit::a_test_that"),
        "{text}"
    );
}
