//! Tests of the `exit`, `no-panic` and `no-hang` checkers.

use super::*;

#[test]
fn exit_codes() {
    let name = "exit: app on n1";
    let text = "exit \"n1\" process=\"app\" code=0 required=#true";
    let mut run = CheckerHarness::of(text);
    assert_eq!(run.verdict(name), Inconclusive, "not seen to start");
    assert_eq!(run.started(0).verdict(name), Fail, "still runs");
    assert_eq!(run.cut_verdict(name), Inconclusive);
    assert_eq!(
        run.ended(5, "n1", ProcessExitStatus::Code(0), false)
            .verdict(name),
        Pass
    );
    assert_eq!(
        run.ended(6, "n1", ProcessExitStatus::Code(3), false)
            .verdict(name),
        Fail
    );
    let mut run = CheckerHarness::of(text);
    run.started(0)
        .ended(5, "n1", ProcessExitStatus::Signal(9), true);
    assert_eq!(
        run.verdict(name),
        Inconclusive,
        "a fault stopped the program"
    );
    let mut run = CheckerHarness::of("exit \"n1\" code=0");
    assert_eq!(
        run.started(0).verdict("exit: n1"),
        Pass,
        "exiting is not required"
    );
}

#[test]
fn panics_and_crashes() {
    let name = "no-panic";
    let mut run = CheckerHarness::of("no-panic on=\"n1,n2\"");
    assert_eq!(run.verdict(name), Inconclusive, "no observations");
    run.console(1, "n1", "hello\n").console(1, "n2", "hello\n");
    run.node(2, "n1", NodeChange::Crashed);
    run.ended(3, "n2", ProcessExitStatus::Signal(9), true);
    run.ended(3, "n2", ProcessExitStatus::Code(101), false);
    run.console(4, "n3", "[    1.000000] Kernel panic - not syncing: x\n");
    assert_eq!(run.verdict(name), Pass);
    let panic = "[    1.000000] Kernel panic - not syncing: x\nmore\n";
    let failed = run
        .console(5, "n1", panic)
        .one(name, &RunEnd::completed(END));
    assert_eq!(
        (failed.verdict, failed.failure),
        (Fail, Some(FindingKind::Panic))
    );
    assert!(failed.evidence[0].text.ends_with("more"));

    let mut run = CheckerHarness::of("");
    run.console(1, "n1", "")
        .ended(3, "n1", ProcessExitStatus::Signal(11), false);
    assert_eq!(run.verdict(name), Fail);
    let mut run = CheckerHarness::of("");
    assert_eq!(
        run.node(1, "n1", NodeChange::TripleFault).verdict(name),
        Fail
    );
    let mut run = CheckerHarness::of("");
    let feature = "an instruction".to_owned();
    assert_eq!(
        run.node(1, "n1", NodeChange::Unimplemented { feature })
            .verdict(name),
        Inconclusive
    );
}

#[test]
fn the_kernel_may_kill_programs_while_a_fault_takes_memory() {
    let mut run = CheckerHarness::of("");
    run.started(0);
    let nodes = vec!["n1".to_owned()];
    run.observe(
        1,
        None,
        ObservationKind::FaultBegan {
            id: 1,
            class: "memory".into(),
            nodes,
        },
    );
    assert_eq!(
        run.ended(2, "n1", ProcessExitStatus::Signal(9), false)
            .verdict("no-panic"),
        Pass
    );
    assert_eq!(
        run.ended(2, "n2", ProcessExitStatus::Signal(9), false)
            .verdict("no-panic"),
        Fail
    );
}

#[test]
fn hangs() {
    let name = "no-hang";
    let kind = StuckKind::InterruptsOff { vcpu: 0, rip: 1 };
    let mut run = CheckerHarness::of("no-hang within=\"5s\" on=\"n1\"");
    assert_eq!(run.verdict(name), Inconclusive, "no observations");
    run.node(1_000, "n1", NodeChange::Stuck { kind })
        .node(3_000, "n1", NodeChange::Unstuck);
    assert_eq!(run.verdict(name), Pass);
    run.node(4_000, "n1", NodeChange::Stuck { kind });
    run.node(5_000, "n1", NodeChange::Paused);
    assert!(!run.checkers.advance(11_000 * MS), "the node is paused");
    run.node(11_000, "n1", NodeChange::Resumed);
    assert_eq!(
        run.one(name, &RunEnd::completed(12_000 * MS)).verdict,
        Inconclusive
    );
    assert!(run.checkers.advance(16_000 * MS));
    assert_eq!(
        run.one(name, &RunEnd::completed(END * MS)).failure,
        Some(FindingKind::Hang)
    );
    let mut run = CheckerHarness::of("");
    run.started(0)
        .node(1_000, "n1", NodeChange::Stuck { kind })
        .node(2_000, "n1", NodeChange::Crashed);
    assert_eq!(run.verdict(name), Pass, "the node was killed");
}

#[test]
fn a_node_that_halted_forever_hangs_however_soon_the_run_ends() {
    let kind = StuckKind::HaltedForever;
    let mut run = CheckerHarness::of("");
    run.started(0).node(1_000, "n1", NodeChange::Stuck { kind });
    assert_eq!(
        run.one("no-hang", &RunEnd::completed(1_500 * MS)).verdict,
        Fail
    );
    run.node(1_600, "n1", NodeChange::Restarted);
    assert_eq!(
        run.one("no-hang", &RunEnd::completed(1_700 * MS)).verdict,
        Pass
    );
}

#[test]
fn a_node_that_does_not_become_ready_hangs() {
    let mut run = CheckerHarness::of("always \"safe\"");
    run.started(0);
    let kind = RunEndKind::NotReady {
        nodes: vec!["n2".into()],
    };
    let end = RunEnd {
        time_ns: 60_000 * MS,
        kind,
    };
    let hang = run.one("no-hang", &end);
    assert_eq!(
        (hang.verdict, hang.failure),
        (Fail, Some(FindingKind::Hang))
    );
    assert!(hang.reason.contains("n2"), "{}", hang.reason);
    assert_eq!(run.one("always: safe", &end).verdict, Inconclusive);
}
