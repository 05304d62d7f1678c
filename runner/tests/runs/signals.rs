//! SIGINT and SIGTERM at each stage of a command: chaosrun acknowledges the signal and writes a
//! partial report.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::Duration;

use crate::program::output_text;
use crate::runs::exploring::lossy_store;
use crate::runs::harness::{
    INCONCLUSIVE, PASSED, PROPERTY_FAILED, Project, RunResult, cluster, with_properties,
};
use crate::runs::host::{crate_dir, crate_scenario};

/// Reads stderr until a line contains `text`, and returns what it read. A thread drains the rest.
pub fn wait_for(child: &mut Child, text: &str) -> String {
    let stderr = child.stderr.take().expect("the stream is piped");
    let mut lines = BufReader::new(stderr).lines();
    let mut output_so_far = String::new();
    for line in &mut lines {
        let line = line.expect("the text is UTF-8");
        output_so_far += &(line.clone() + "\n");
        if line.contains(text) {
            // Keep the pipe open, so that the child's later writes do not fail.
            std::thread::spawn(move || lines.count());
            return output_so_far;
        }
    }
    panic!("no `{text}` in:\n{output_so_far}");
}

pub fn signal(child: &Child, name: &str) {
    let mut kill = Command::new("sh");
    kill.args(["-c", "kill -s \"$0\" \"$1\"", name, &child.id().to_string()]);
    assert!(kill.status().expect("run `kill`").success());
}

/// Runs a scenario, and calls `act` on the process as soon as its stderr contains `text`.
fn while_it_runs(
    project: &Project,
    options: &[&str],
    text: &str,
    act: impl FnOnce(&Child),
) -> RunResult {
    let mut command = project.command(options);
    let log = project.path("stderr.txt");
    let file = std::fs::File::create(&log).expect("create the file");
    command.stdout(Stdio::piped()).stderr(file);
    let child = command.spawn().expect("start the command");
    let output_so_far = || std::fs::read_to_string(&log).unwrap_or_default();
    let comes = within(TIMEOUT_SECS, || output_so_far().contains(text));
    assert!(comes, "no `{text}` in:\n{}", output_so_far());
    act(&child);
    let mut output = child.wait_with_output().expect("wait for the child");
    output.stderr = output_so_far().into_bytes();
    project.collect(&output)
}

/// Asserts that the run was interrupted and left an inconclusive, partial report.
#[track_caller]
fn assert_partial(result: &RunResult) {
    result.exits(INCONCLUSIVE).prints("chaosrun: interrupted");
    let stopped = result.error("chaosrun::run::stopped");
    assert!(stopped.contains("interrupted"), "{stopped}");
    assert_eq!(result.report()["verdict"], "inconclusive");
    let junit = String::from_utf8(result.file("junit.xml")).expect("the text is UTF-8");
    assert!(junit.contains("chaosrun::run::stopped"), "{junit}");
    result.file("events.jsonl");
    result.file("consoles/calm.log");
}

const ENDLESS: &str = r#"run duration="1000s" wall-limit="10m""#;

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn ctrl_c_during_a_run_leaves_a_partial_report() {
    let project = Project::new(&cluster("spin", "", ENDLESS));
    let result = while_it_runs(&project, &[], " started", |child| {
        sleep(Duration::from_secs(2));
        signal(child, "INT");
    });
    assert_partial(&result);
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn sigterm_leaves_a_partial_report_that_counts_the_skipped_seeds() {
    let project = Project::new(&cluster("spin", "", ENDLESS));
    let options = ["--seeds", "1..5"];
    let result = while_it_runs(&project, &options, " started", |child| {
        sleep(Duration::from_millis(500));
        signal(child, "TERM");
    });
    result
        .exits(INCONCLUSIVE)
        .prints("4 of 5 seeds were not run");
    result.error("chaosrun::run::stopped");
    result.error("chaosrun::run::interrupted");
    assert!(project.path("out/seed-1/events.jsonl").exists());
    // The dashboard must not show the interrupted run as passed.
    let progress = String::from_utf8(result.file("progress.jsonl")).expect("the text is UTF-8");
    let seeds: Vec<&str> = progress.lines().skip(1).collect();
    assert_eq!(seeds.len(), 1, "{progress}");
    assert!(
        seeds[0].contains(r#""verdict":"inconclusive""#),
        "{progress}"
    );
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_finding_survives_a_signal_during_minimization() {
    let project = lossy_store("400ms", r#"run duration="1s"; explore mode="random""#);
    let is_cut_short = || {
        let result = while_it_runs(&project, &[], "minimizing the faults", |child| {
            signal(child, "TERM")
        });
        result
            .exits(PROPERTY_FAILED)
            .has_verdict("monotonic", "fail");
        let mut again = project.chaosrun(&["reproduce", "out/findings/001"]);
        project.execute(&mut again).exits(PASSED);
        result
            .stdout
            .contains("chaosrun was interrupted; the finding")
    };
    // On a busy host, minimization may finish before the signal is sent, so retry.
    assert!((0..20).any(|_| is_cut_short()));
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_signal_during_a_search_skips_the_remaining_scenarios() {
    let more = r#"run duration="1s"; explore rounds=1000000 wall-limit="5m"
    matrix { variant "one"; variant "two"; }"#;
    let project = Project::new(&cluster("calm", "", more));
    let result = while_it_runs(&project, &[], "exploring", |child| signal(child, "TERM"));
    result
        .exits(INCONCLUSIVE)
        .prints("1 of 2 scenarios were not run");
    assert!(!result.stderr.contains("[two]"), "{}", result.stderr);
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn an_interrupted_analysis_of_a_recording_is_inconclusive() {
    // The replay must last much longer than the start of the process, or the signal may miss it.
    let more = r#"faults { at "30s" { nmi "calm"; }; quiet "0s"; }; run duration="31s""#;
    let never = r#"never console="NMI received""#;
    let project = Project::new(&with_properties(&cluster("spin", "", more), never));
    project.run(&[]).exits(PROPERTY_FAILED);
    for subcommand in ["triage", "causes", "whatif"] {
        let after = |millis| {
            let mut command = project.chaosrun(&[subcommand, "out"]);
            command.stdout(Stdio::piped()).stderr(Stdio::piped());
            let child = command.spawn().expect("start the command");
            sleep(Duration::from_millis(millis));
            signal(&child, "TERM");
            child.wait_with_output().expect("wait for the child")
        };
        // A signal before the run starts takes another code path, so retry with longer delays.
        let mut outputs = (0..10).map(|doublings| after(50 << doublings));
        let output = outputs.find(|output| {
            output.status.code().is_some()
                && !output_text(output).contains("before any run started")
        });
        let output = output.expect("the replay starts");
        assert_eq!(
            output.status.code(),
            INCONCLUSIVE,
            "{}",
            output_text(&output)
        );
        let text = output_text(&output);
        assert!(
            text.contains("the run was stopped before it produced a result"),
            "{text}"
        );
    }
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn ctrl_c_during_the_boot_leaves_a_partial_report() {
    // The silent node never becomes ready.
    let more = r#"ready within="1000s"; run duration="1s" wall-limit="10m""#;
    let project = Project::new(&cluster("silent", "", more));
    let result = while_it_runs(&project, &[], " started", |child| signal(child, "INT"));
    assert_partial(&result);
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn two_signals_in_quick_succession_count_as_one() {
    let project = Project::new(&cluster("spin", "", ENDLESS));
    let twice = |child: &Child| {
        // Two different signals, because a second instance of a pending signal is discarded
        // (signal(7)).
        let mut kill = Command::new("sh");
        kill.args([
            "-c",
            "kill -s INT $0; kill -s TERM $0",
            &child.id().to_string(),
        ]);
        kill.status().expect("run `kill`");
    };
    // On a busy host the signals may arrive far apart, so retry.
    let mut runs = (0..5).map(|_| while_it_runs(&project, &[], " started", twice));
    let result = runs.find(|result| !result.stderr.contains("interrupted again"));
    assert_partial(&result.expect("the second signal is ignored"));
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_second_signal_exits_immediately() {
    // The vCPU only writes CR0, which flushes its TLB, at 100,000 instructions per microsecond. The
    // first window has a billion instructions and takes most of a minute.
    let project = Project::new(
        r#"scenario "test" schema=1 {
    node "deaf" { kernel path="deaf.elf"; memory "16MiB"; speed 100000; }
    run duration="1000s" hash-every="1000s"
}"#,
    );
    // again: mov %cr0, %rax; mov %rax, %cr0; jmp again
    let code = [0x0f, 0x20, 0xc0, 0x0f, 0x22, 0xc0, 0xeb, 0xf8];
    std::fs::write(
        project.path("deaf.elf"),
        crate::runs::elf::executable(&code),
    )
    .expect("write the file");
    let result = while_it_runs(
        &project,
        &["--check-determinism", "none"],
        " started",
        |child| {
            wait_for_cpu_time(child, Duration::from_millis(500));
            signal(child, "INT");
            let output_so_far =
                || std::fs::read_to_string(project.path("stderr.txt")).unwrap_or_default();
            assert!(within(TIMEOUT_SECS, || output_so_far().contains("interrupted")));
            // A second signal that follows immediately would count as a duplicate.
            sleep(Duration::from_secs(2));
            signal(child, "INT");
        },
    );
    result.exits(INCONCLUSIVE).prints("interrupted again");
    assert!(result.document.is_null());
}

/// Waits until a process has used `time` of user CPU time, which unlike wall time does not depend
/// on host load.
fn wait_for_cpu_time(child: &Child, time: Duration) {
    let path = format!("/proc/{}/stat", child.id());
    // utime is field 14, in hundredths of a second (proc_pid_stat(5)). Field 2 ends with the last
    // parenthesis.
    let user = || -> Option<u64> {
        let stat = std::fs::read_to_string(&path).ok()?;
        let fields = stat.rsplit_once(')')?.1;
        fields.split_whitespace().nth(11)?.parse().ok()
    };
    let has = || u128::from(user().expect("the process is running")) * 10 >= time.as_millis();
    assert!(within(TIMEOUT_SECS, has), "the process uses no CPU time");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn ctrl_c_during_a_guest_build_exits_immediately_and_kills_the_build() {
    // The signal goes to chaosrun alone, so chaosrun has to stop cargo.
    let build = r#"fn main() {
        std::fs::write("started", std::process::id().to_string()).unwrap();
        std::fs::rename("started", "pid").unwrap();
        std::thread::sleep(std::time::Duration::from_secs(600));
    }"#;
    let scenario = crate_scenario("chaosrun-test-slow", "fn main() {}", build);
    let pid = crate_dir("chaosrun-test-slow").join("pid");
    let _ = std::fs::remove_file(&pid);
    let project = Project::new(&scenario);
    let result = while_it_runs(&project, &[], "building", |child| {
        assert!(
            within(TIMEOUT_SECS, || pid.exists()),
            "the build script did not start"
        );
        signal(child, "INT");
    });
    result
        .exits(INCONCLUSIVE)
        .prints("interrupted before any run started");
    assert!(result.document.is_null());
    let pid = std::fs::read_to_string(&pid).expect("the path exists");
    // The build script may be an unreaped zombie.
    let ends = within(10, || {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"));
        stat.is_err() || stat.is_ok_and(|stat| stat.contains(") Z "))
    });
    assert!(ends, "the build is still running");
}

/// How long a stage may take to start. A kernel may have to be built first, on a loaded host.
const TIMEOUT_SECS: u64 = 900;

/// Polls a condition. Returns false if it does not hold within `seconds`.
pub fn within(seconds: u64, is_so: impl Fn() -> bool) -> bool {
    (0..seconds * 50).any(|_| {
        sleep(Duration::from_millis(20));
        is_so()
    })
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn the_wall_limit_ends_a_run_as_inconclusive() {
    let text = cluster("spin", "", r#"run duration="1000s" wall-limit="1s""#);
    let project = Project::new(&text);
    let result = project.run(&[]);
    result.exits(INCONCLUSIVE);
    let stopped = result.error("chaosrun::run::stopped");
    assert!(stopped.contains("wall-limit"), "{stopped}");
    result.file("events.jsonl");
    result.file("junit.xml");
}
