//! Tests of the checkers for assertions and console patterns.

use super::*;

#[test]
fn always_of_an_assertion() {
    let name = "always: safe";
    let mut run = CheckerHarness::of("always \"safe\"");
    run.catalog("safe", Always);
    assert_eq!(run.cut_verdict(name), Inconclusive);
    assert_eq!(run.verdict(name), Fail, "never reached");
    assert_eq!(run.hit(5, "safe", Always, true).verdict(name), Pass);
    assert!(!run.checkers.has_failed());
    let failed = run
        .hit(6, "safe", Always, false)
        .one(name, &RunEnd::completed(END));
    assert!(run.checkers.has_failed());
    assert_eq!(
        (failed.verdict, failed.failure),
        (Fail, Some(FindingKind::Invariant))
    );
    assert_eq!(failed.at.unwrap().vtime_ns, 6 * MS);
    assert!(failed.evidence[0].text.contains("\"term\": 3"));
}

#[test]
fn always_of_a_console() {
    let name = "always: prompt";
    let mut run = CheckerHarness::of("always \"prompt\" console=\"/^> /\" on=\"n1\"");
    assert_eq!(run.verdict(name), Inconclusive);
    run.console(1, "n1", "> a\n> b\n")
        .console(2, "n2", "else\n");
    assert_eq!(run.verdict(name), Pass);
    run.console(3, "n1", &format!("> {}\n", "long".repeat(20_000)));
    assert_eq!(
        run.verdict(name),
        Pass,
        "the first chunk of a long line matches"
    );
    assert_eq!(run.console(4, "n1", "c\n").verdict(name), Fail);
}

#[test]
fn never_of_an_assertion_and_of_a_console() {
    let mut run = CheckerHarness::of("never \"double\"\n never \"oops\" console=\"panicked at\"");
    assert_eq!(
        run.verdict("never: double"),
        Inconclusive,
        "no guest declares the assertion"
    );
    assert_eq!(run.verdict("never: oops"), Inconclusive, "no line");
    run.catalog("double", Unreachable)
        .console(1, "n1", "fine\n");
    assert_eq!(run.verdict("never: double"), Pass);
    assert_eq!(run.verdict("never: oops"), Pass);
    run.console(2, "n2", "thread panic")
        .console(3, "n2", "ked at x");
    assert!(run.checkers.has_failed(), "seen before the line ends");
    assert_eq!(run.verdict("never: oops"), Fail);
    assert_eq!(
        run.hit(4, "double", Unreachable, false)
            .verdict("never: double"),
        Fail
    );
}

#[test]
fn sometimes_and_reachable() {
    let properties = "sometimes \"elected\"\n reachable \"compacted\"\n \
                      sometimes \"seen\" console=\"snapshot\" on=\"n2\"";
    let names = [
        "sometimes: elected",
        "reachable: compacted",
        "sometimes: seen",
    ];
    let mut run = CheckerHarness::of(properties);
    run.hit(1, "elected", Sometimes, false)
        .console(1, "n1", "snapshot\n");
    for name in names {
        let result = run.one(name, &RunEnd::completed(END));
        assert_eq!(result.verdict, Fail, "{name}");
        assert_eq!(result.failure, Some(FindingKind::Unreached), "{name}");
        assert!(result.unreached, "{name}");
        assert_eq!(run.cut_verdict(name), Inconclusive, "{name}");
    }
    assert!(
        !run.checkers.has_failed(),
        "a later evaluation may satisfy it"
    );
    run.hit(2, "elected", Sometimes, true)
        .hit(2, "compacted", Reachable, true);
    run.console(3, "n2", "snapshot");
    for name in names {
        assert_eq!(run.verdict(name), Pass, "{name}");
    }
}

#[test]
fn eventually_counts_only_in_its_window() {
    let name = "eventually: leader";
    let mut run = CheckerHarness::of("eventually \"leader\" within=\"5s\" after=\"quiet\"");
    run.hit(9_000, "leader", Sometimes, true);
    assert_eq!(run.verdict(name), Inconclusive, "no quiet period came");
    run.quiet();
    assert_eq!(
        run.one(name, &RunEnd::completed(14_000 * MS)).verdict,
        Inconclusive
    );
    assert!(!run.checkers.advance(15_000 * MS));
    let mut late = CheckerHarness {
        checkers: run.checkers.clone(),
        seq: 100,
    };
    assert!(late.checkers.advance(15_001 * MS));
    late.hit(15_002, "leader", Sometimes, true);
    let failed = late.one(name, &RunEnd::completed(END * MS));
    assert_eq!(
        (failed.verdict, failed.failure),
        (Fail, Some(FindingKind::Liveness))
    );
    assert!(
        failed.reason.contains("it was true on n1 at"),
        "{}",
        failed.reason
    );
    assert_eq!(
        run.hit(15_000, "leader", Sometimes, true).verdict(name),
        Pass
    );
}

#[test]
fn eventually_of_consoles_needs_every_one() {
    let name = "eventually: up";
    let mut run = CheckerHarness::of(
        "eventually \"up\" console=\"ready\" on=\"n1,n2\" within=\"5s\" after=\"start\"",
    );
    run.console(1_000, "n1", "ready\n");
    assert_eq!(run.verdict(name), Fail);
    assert!(
        run.one(name, &RunEnd::completed(END * MS))
            .reason
            .contains("of n2")
    );
    let mut run = CheckerHarness::of(
        "eventually \"up\" console=\"ready\" on=\"n1,n2\" within=\"5s\" after=\"start\"",
    );
    assert_eq!(
        run.console(1, "n1", "ready\n")
            .console(2, "n2", "ready")
            .verdict(name),
        Pass
    );
}

#[test]
fn eventually_after_the_last_fault_restarts_with_each_fault() {
    let name = "eventually: leader";
    let mut run = CheckerHarness::of("eventually \"leader\" within=\"2s\" after=\"last-fault\"");
    run.hit(100, "leader", Sometimes, true);
    let fault = ObservationKind::FaultBegan {
        id: 1,
        class: "network".into(),
        nodes: Vec::new(),
    };
    run.observe(1_000, None, fault);
    run.observe(3_000, None, ObservationKind::FaultEnded { id: 1 });
    assert_eq!(run.quiet().verdict(name), Fail);
    let mut run = CheckerHarness::of("eventually \"leader\" within=\"2s\" after=\"last-fault\"");
    let fault = ObservationKind::FaultBegan {
        id: 1,
        class: "network".into(),
        nodes: Vec::new(),
    };
    run.observe(1_000, None, fault);
    run.observe(3_000, None, ObservationKind::FaultEnded { id: 1 });
    run.hit(4_000, "leader", Sometimes, true);
    assert_eq!(
        run.cut_verdict(name),
        Inconclusive,
        "another fault may follow"
    );
    assert_eq!(run.quiet().verdict(name), Pass);
}

#[test]
fn eventually_reports_an_early_match_and_suggests_sometimes() {
    let name = "eventually: leader";
    let mut run =
        CheckerHarness::of("eventually \"leader\" console=\"I lead\" on=\"n1\" within=\"5s\"");
    run.console(3_000, "n1", "I lead\n").quiet();
    // The run ends before the deadline, so the result is inconclusive.
    let unsure = run.one(name, &RunEnd::completed(12_000 * MS));
    let failed = run.one(name, &RunEnd::completed(END * MS));
    assert_eq!((unsure.verdict, failed.verdict), (Inconclusive, Fail));
    for result in [unsure, failed] {
        let reason = &result.reason;
        assert!(reason.contains("it was printed on n1 at 3 s"), "{reason}");
        assert!(reason.contains("before the quiet period began"), "{reason}");
        assert!(reason.contains("`sometimes`"), "{reason}");
        let shown = |e: &crate::outcome::Evidence| e.text == "I lead";
        assert!(result.evidence.iter().any(shown), "{result:?}");
    }
    let mut run =
        CheckerHarness::of("eventually \"leader\" console=\"I lead\" on=\"n1\" within=\"5s\"");
    let reason = run
        .quiet()
        .one(name, &RunEnd::completed(12_000 * MS))
        .reason;
    assert!(
        reason.starts_with("not satisfied yet;") && !reason.contains("sometimes"),
        "{reason}"
    );
}
