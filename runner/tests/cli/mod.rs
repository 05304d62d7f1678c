//! Command-line tests of the `chaosrun` binary: what it prints on which stream, and its exit codes.

use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use chaosrun_test_support::ScratchDir;

use crate::program;

pub mod bare;
mod doctor_full;
mod kernels;
mod kvm;
mod locks;
mod machine_snapshots;
mod mirrors;
mod pure_commands;
pub mod released;
mod released_campaigns;
mod released_clusters;
mod released_crash_tests;
mod sandbox;
mod scenario_commands;
mod signed_archive;
mod stored_results;
mod trace;

/// A temporary working directory with its own chaosrun cache.
struct TestDir {
    directory: ScratchDir,
}

impl TestDir {
    fn new() -> Self {
        Self {
            directory: ScratchDir::new(),
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Writes a bare-metal guest and returns its relative path.
    fn guest(&self, parts: &[Vec<u8>]) -> &'static str {
        fs::write(self.path("guest"), bare::elf(&parts.concat())).unwrap();
        "./guest"
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = program::command();
        command.args(args).current_dir(self.directory.path());
        command.env("XDG_CACHE_HOME", self.path("cache"));
        command
    }

    fn run(&self, args: &[&str]) -> Output {
        self.command(args).output().unwrap()
    }
}

fn stdout(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Returns stderr with the line wrapping of error reports undone.
fn stderr(output: &Output) -> String {
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    text.replace('│', " ")
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
}

#[track_caller]
fn assert_exit(output: &Output, code: i32, expected: &[&str]) {
    let text = stderr(output);
    assert_eq!(output.status.code(), Some(code), "{text}");
    for expected in expected {
        assert!(text.contains(expected), "`{expected}` is not in: {text}");
    }
}

#[test]
fn boot_prints_the_console_on_stdout_and_the_summary_on_stderr() {
    let dir = TestDir::new();
    let guest = dir.guest(&[bare::print("hello\n"), bare::power_off()]);
    let output = dir.run(&["boot", guest]);
    assert_exit(
        &output,
        0,
        &["powered off", "instructions", "MIPS", "state hash"],
    );
    assert_eq!(stdout(&output), "hello\n");
}

#[test]
fn a_loop_with_interrupts_off_ends_when_the_time_is_up() {
    let dir = TestDir::new();
    let guest = dir.guest(&[bare::spin()]);
    let output = dir.run(&["boot", guest, "--for", "3ms"]);
    assert_exit(
        &output,
        0,
        &[
            "time limit reached",
            "virtual time 0.003000000 s",
            "3000000 instructions",
        ],
    );
}

#[test]
fn until_ends_the_run_and_its_absence_is_a_failure() {
    let dir = TestDir::new();
    let guest = dir.guest(&[bare::print("ready\n"), bare::spin()]);
    let found = dir.run(&["boot", guest, "--until", "ready", "--for", "50ms"]);
    assert_exit(&found, 0, &["the text was found"]);
    let missing = dir.run(&["boot", guest, "--until", "steady", "--for", "50ms"]);
    assert_exit(
        &missing,
        1,
        &["not_found", "`steady`", "time limit reached"],
    );
}

#[test]
fn a_triple_fault_a_final_halt_and_a_destroyed_machine_are_failures_of_the_guest() {
    for (code, expected) in [
        (bare::jump_into_nowhere(), "triple fault"),
        (bare::halt(), "halted"),
        (bare::write_everywhere(), "triple fault"),
    ] {
        let dir = TestDir::new();
        let guest = dir.guest(&[code]);
        let output = dir.run(&["boot", guest, "--for", "10s"]);
        assert_exit(&output, 1, &["guest_died", expected]);
    }
}

#[test]
fn equal_runs_are_verified() {
    let dir = TestDir::new();
    let guest = dir.guest(&[bare::print("x"), bare::spin()]);
    let output = dir.run(&[
        "check-determinism",
        guest,
        "-n",
        "3",
        "--for",
        "30ms",
        "--hash-every",
        "10ms",
    ]);
    assert_exit(&output, 0, &[]);
    let text = stdout(&output);
    assert!(text.contains("3 runs are identical"), "{text}");
    assert_eq!(text.matches("3 state hashes").count(), 3, "{text}");
}

#[test]
fn one_run_cannot_be_compared_with_itself() {
    let dir = TestDir::new();
    let guest = dir.guest(&[bare::power_off()]);
    assert_exit(
        &dir.run(&["check-determinism", guest, "-n", "1"]),
        2,
        &["1 is not in"],
    );
}

#[test]
fn check_determinism_refuses_options_that_do_not_apply_to_its_input() {
    let dir = TestDir::new();
    let guest = dir.guest(&[bare::power_off()]);
    let options = [
        ["--memory", "64MiB"],
        ["--vcpus", "2"],
        ["--for", "1s"],
        ["--engine", "exact"],
    ];
    for option in options {
        let output = dir.run(&["check-determinism", "raft.kdl", option[0], option[1]]);
        assert_exit(&output, 2, &[option[0], "applies only to a kernel"]);
    }
    let output = dir.run(&["check-determinism", "raft.toml", "initrd.img"]);
    assert_exit(&output, 2, &["[INITRD]", "applies only to a kernel"]);
    let output = dir.run(&["check-determinism", guest, "--jobs", "2"]);
    assert_exit(&output, 2, &["--jobs", "applies only to a scenario"]);
    // These options apply to scenarios, so the only error is the missing file.
    let suited = ["--seed", "3", "-n", "2", "--jobs", "1", "--interpret"];
    let output = dir.run(&[&["check-determinism", "raft.kdl"], &suited[..]].concat());
    assert_exit(&output, 3, &["raft.kdl"]);
}

#[test]
fn a_command_refuses_the_options_that_it_would_not_use() {
    let dir = TestDir::new();
    for (command, options) in [
        (
            "minimize out",
            "--findings=store --filterset=all() --partition=1/2 --seed=2 --seeds=1..2 --fail-fast \
             --check-determinism=all --record --dashboard",
        ),
        (
            "resume out",
            "--seed=2 --seeds=1..2 --out=other --filterset=all() --partition=1/2 --fail-fast \
             --allow-nondeterminism",
        ),
        (
            "explore a.kdl",
            "--seeds=1..2 --allow-nondeterminism --patience=1",
        ),
        (
            "crash-test --adapter=a",
            "--seeds=1..2 --fail-fast --filterset=all() --partition=1/2 --allow-nondeterminism",
        ),
        ("check-determinism a.kdl", "--audit=5"),
        ("new demo", "--no-build --no-sandbox --version"),
        ("check a.kdl", "--no-sandbox"),
        ("boot tiny", "--no-build"),
    ] {
        for option in options.split(' ') {
            let args = Vec::from_iter(command.split(' ').chain([option]));
            let name = option.split('=').next().unwrap();
            assert_exit(
                &dir.run(&args),
                2,
                &[&format!("unexpected argument '{name}'")],
            );
        }
    }
}

#[test]
fn logs_are_dumped_counted_and_compared() {
    let dir = TestDir::new();
    let boot = |letter: &str, log: &str| {
        let guest = dir.guest(&[bare::print(letter), bare::power_off()]);
        assert_exit(&dir.run(&["boot", guest, "--dlog", log]), 0, &[]);
    };
    boot("a", "a.dlog");
    boot("a", "again.dlog");
    boot("b", "b.dlog");

    let dump = stdout(&dir.run(&["dlog", "dump", "a.dlog"]));
    assert!(dump.contains("0x3f8/1 <- 0x61"), "{dump}");
    let stats = stdout(&dir.run(&["dlog", "stats", "a.dlog"]));
    assert!(stats.contains("console      1 bytes"), "{stats}");
    let equal = dir.run(&["dlog", "diff", "a.dlog", "again.dlog"]);
    assert_eq!(
        (equal.status.code(), stdout(&equal).as_str()),
        (Some(0), "equal\n")
    );
    let differ = dir.run(&["dlog", "diff", "a.dlog", "b.dlog"]);
    assert_eq!(differ.status.code(), Some(6));
    assert!(
        stdout(&differ).contains("0x3f8/1 <- 0x62"),
        "{}",
        stdout(&differ)
    );
}

#[test]
fn an_invalid_or_missing_determinism_log_is_refused() {
    let dir = TestDir::new();
    fs::write(dir.path("text"), "this is not a log").unwrap();
    for args in [["dlog", "dump", "text"], ["dlog", "stats", "missing"]] {
        assert_exit(&dir.run(&args), 2, &["dlog::unreadable", args[2]]);
    }
}

#[test]
fn invalid_kernel_files_are_refused() {
    let dir = TestDir::new();
    let good = bare::elf(&bare::power_off());
    let mut bzimage = vec![0; 4096];
    bzimage[0x1fe..0x200].copy_from_slice(&[0x55, 0xaa]);
    bzimage[0x202..0x206].copy_from_slice(b"HdrS");
    for content in [&b""[..], b"text", &good[..63], &good[..100], &bzimage] {
        fs::write(dir.path("kernel"), content).unwrap();
        let output = dir.run(&["boot", "./kernel"]);
        assert_exit(&output, 2, &["chaosrun::boot::refused", "cannot boot"]);
    }
}

#[test]
fn an_initrd_larger_than_ram_is_refused() {
    let dir = TestDir::new();
    let guest = dir.guest(&[bare::power_off()]);
    fs::write(dir.path("initrd"), vec![0; 64 << 20]).unwrap();
    let output = dir.run(&["boot", guest, "initrd", "--memory", "32MiB"]);
    assert_exit(
        &output,
        2,
        &["the initrd has 67108864 bytes", "more memory"],
    );
}

#[test]
fn a_directory_serves_as_initrd_and_a_missing_one_is_named() {
    let dir = TestDir::new();
    let guest = dir.guest(&[bare::power_off()]);
    fs::create_dir(dir.path("root")).unwrap();
    fs::write(dir.path("root/init"), "x").unwrap();
    assert_exit(&dir.run(&["boot", guest, "root"]), 0, &["powered off"]);
    assert_exit(
        &dir.run(&["boot", guest, "missing"]),
        2,
        &["boot::initrd", "`missing`"],
    );
}

#[test]
fn impossible_machines_are_refused() {
    let dir = TestDir::new();
    let guest = dir.guest(&[bare::power_off()]);
    for (option, value) in [
        ("--vcpus", "0"),
        ("--vcpus", "9"),
        ("--memory", "0B"),
        ("--memory", "1B"),
        ("--memory", "17179869183GiB"),
        ("--memory", "256"),
        ("--for", "2days"),
        ("--interleave", "fair"),
    ] {
        let output = dir.run(&["boot", guest, option, value]);
        assert_eq!(
            output.status.code(),
            Some(2),
            "{option} {value}: {}",
            stderr(&output)
        );
    }
}

#[test]
fn a_misspelt_kernel_is_answered_with_the_known_names() {
    let dir = TestDir::new();
    let output = dir.run(&["boot", "debain"]);
    assert_exit(&output, 2, &["did you mean `debian`?", "tiny-kcov"]);
}

#[test]
fn the_cache_is_where_xdg_says_and_starts_empty() {
    let dir = TestDir::new();
    let output = dir.run(&["artifact", "list", "--json"]);
    let rows: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(rows[0]["name"], "debian");
    assert!(rows[0]["path"].is_null());
    assert_eq!(
        stdout(&dir.run(&["artifact", "clean"]))
            .matches("/cache/chaosrun")
            .count(),
        1
    );
}

#[test]
fn missing_build_tools_are_named_with_their_packages_in_one_message() {
    let dir = TestDir::new();
    let output = dir
        .command(&["boot", "tiny"])
        .env("PATH", "/nowhere")
        .output()
        .unwrap();
    assert_exit(
        &output,
        69,
        &[
            "missing_tools",
            "`gcc`",
            "`ld`",
            "apt-get install",
            "binutils",
        ],
    );
}

#[test]
fn without_a_home_there_is_no_cache() {
    let dir = TestDir::new();
    let mut command = dir.command(&["artifact", "list"]);
    let output = command
        .env_remove("XDG_CACHE_HOME")
        .env_remove("HOME")
        .output()
        .unwrap();
    assert_exit(&output, 69, &["XDG_CACHE_HOME"]);
}

#[test]
fn ctrl_c_stops_a_boot_cleanly() {
    let dir = TestDir::new();
    let guest = dir.guest(&[bare::print("up\n"), bare::spin()]);
    let mut command = dir.command(&["boot", guest]);
    let mut child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut line = String::new();
    BufReader::new(child.stdout.take().unwrap())
        .read_line(&mut line)
        .unwrap();
    let killed = Command::new("sh")
        .args(["-c", "kill -s INT \"$0\"", &child.id().to_string()])
        .status()
        .unwrap();
    let mut printed = String::new();
    child
        .stderr
        .take()
        .unwrap()
        .read_to_string(&mut printed)
        .unwrap();

    assert_eq!(line, "up\n");
    assert!(killed.success());
    assert!(printed.contains("interrupted; virtual time"), "{printed}");
    assert_eq!(child.wait().unwrap().code(), Some(5));
}

#[test]
fn help_and_version_succeed_and_a_missing_command_is_a_usage_error() {
    let dir = TestDir::new();
    let help = dir.run(&["--help"]);
    assert_eq!(help.status.code(), Some(0));
    assert!(stdout(&help).contains("Exit codes:"));
    assert_eq!(dir.run(&["--version"]).status.code(), Some(0));
    assert_eq!(dir.run(&[]).status.code(), Some(2));
    assert_eq!(dir.run(&["frobnicate"]).status.code(), Some(2));
}
