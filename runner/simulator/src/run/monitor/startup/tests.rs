//! Tests of which nodes count as failed to start and which are still waited for.

use super::*;
use crate::plan::sample_plan;

const SECOND: u64 = 1_000_000_000;

/// A monitor for two nodes with two programs each, and one node with none.
fn monitor(ready: &str) -> StartupMonitor {
    let text = format!(
        "scenario \"p\" schema=1 {{\n guest \"a\" binary=\"a\"\n guest \"b\" binary=\"b\"\n \
         node \"n1\" \"n2\" {{ guest \"a\"; guest \"b\" }}\n node \"bare\"\n \
         {ready}\n run duration=\"1s\"\n}}\n"
    );
    let plan = sample_plan(&text);
    StartupMonitor::new(&plan)
}

fn ended(process: &str, status: ProcessExitStatus) -> InitObservation {
    InitObservation::Ended {
        process: process.to_owned(),
        pid: 70,
        status,
        by_fault: false,
    }
}

#[test]
fn startup_fails_when_no_process_is_left() {
    let mut all = monitor("");
    all.on_init_report(0, SECOND, &ended("a", ProcessExitStatus::Code(1)));
    all.on_init_report(0, 2 * SECOND, &ended("b", ProcessExitStatus::Signal(9)));
    all.on_init_report(0, 2 * SECOND, &InitObservation::AllEnded);
    assert_eq!(
        all.failed_nodes(&[0, 1]),
        [],
        "an orphaned child may still be running"
    );
    all.on_init_report(0, 3 * SECOND, &InitObservation::NothingLeft);
    let lost = all.failed_nodes(&[0, 1]);
    assert_eq!(lost.len(), 1);
    assert_eq!((lost[0].node, lost[0].at_ns), (0, 3 * SECOND));
    assert_eq!(
        lost[0].why,
        "a on n1 ended with exit code 1 at 1 s; b on n1 ended with signal 9 at 2 s; no \
         process is left and none will restart"
    );
    assert_eq!(
        all.failed_nodes(&[1]),
        [],
        "only unready nodes are reported"
    );
}

#[test]
fn a_node_whose_programs_did_not_start_says_why() {
    let mut all = monitor("ready console=\"up\"");
    let reason = "No such file or directory".to_owned();
    let process = "a".to_owned();
    all.on_init_report(0, 1, &InitObservation::NotStarted { process, reason });
    all.on_init_report(0, 1, &InitObservation::NothingLeft);
    let why = all.failed_nodes(&[0]).remove(0).why;
    assert!(
        why.contains("a on n1 could not be started: No such file"),
        "{why}"
    );
    all.on_init_report(
        1,
        1,
        &InitObservation::Error("no program is started without its disk".to_owned()),
    );
    all.on_init_report(1, 1, &InitObservation::NothingLeft);
    let why = all.failed_nodes(&[1]).remove(0).why;
    assert!(
        why.contains("init on n2: no program is started without its disk"),
        "{why}"
    );
}

#[test]
fn a_stopped_machine_has_failed_until_it_restarts() {
    let mut all = monitor("ready console=\"up\"");
    all.on_down(2, SECOND, "the guest switched the machine off");
    all.on_down(2, 2 * SECOND, "again");
    let why = all.failed_nodes(&[2]).remove(0).why;
    assert_eq!(
        why,
        "the machine of bare stopped at 1 s (the guest switched the machine off) and will \
         not restart"
    );
    all.on_start(2);
    assert_eq!(all.failed_nodes(&[2]), []);
}

#[test]
fn a_node_that_may_still_become_ready_has_not_failed() {
    let mut all = monitor("ready event=\"up\"");
    all.on_init_report(0, 1, &InitObservation::NothingLeft);
    let process = "a".to_owned();
    all.on_init_report(0, 2, &InitObservation::Started { process, pid: 71 });
    assert_eq!(all.failed_nodes(&[0]), [], "the program was restarted");
    all.on_init_report(2, 1, &InitObservation::NothingLeft);
    assert_eq!(all.failed_nodes(&[2]), [], "the kernel is still running");
    let mut timed = monitor("ready after=\"3s\"");
    timed.on_down(0, 1, "triple fault");
    timed.on_init_report(1, 1, &InitObservation::NothingLeft);
    assert_eq!(
        timed.failed_nodes(&[0, 1]),
        [],
        "readiness depends only on time"
    );
}

#[test]
fn programs_that_fail_to_start_after_a_restart_are_inconclusive() {
    let mut all = monitor("");
    let start = |all: &mut StartupMonitor| {
        for process in ["a", "b"].map(str::to_owned) {
            all.on_init_report(0, SECOND, &InitObservation::Started { process, pid: 70 });
        }
    };
    start(&mut all);
    all.on_init_report(0, SECOND, &ended("a", ProcessExitStatus::Code(0)));
    all.on_init_report(0, SECOND, &InitObservation::NothingLeft);
    assert_eq!(all.check_starts(&[]), None);
    all.on_start(0);
    all.on_init_report(0, SECOND, &InitObservation::Error("no disk".to_owned()));
    all.on_init_report(0, SECOND, &InitObservation::NothingLeft);
    assert!(all.check_starts(&[]).unwrap().reason.contains("no disk"));
    all.on_start(0);
    start(&mut all);
    assert_eq!(all.check_starts(&[]), None);
}

#[test]
fn a_crash_loop_draws_one_warning() {
    let mut all = monitor("");
    let mut warnings = |program, code| {
        let ends = (0..20).map(|_| all.count_failure(0, program, ProcessExitStatus::Code(code)));
        Vec::from_iter(ends.flatten())
    };
    assert_eq!(
        warnings("a", 1),
        ["a on n1 has failed 5 times during the start-up, last with exit code 1"]
    );
    assert_eq!(warnings("b", 0), [""; 0]);
}
