//! Tests of the minimizer against simulated failures.

use std::convert::Infallible;

use chaosrun_language::plan::model::RedrawSpec;
use chaosrun_language::plan::sample_plan;
use chaosrun_outcome::outcome::event::InjectedFault;

use super::*;

fn faults(count: u64) -> Vec<ScheduledFault> {
    let scheduled = |number: u64| {
        let fault = InjectedFault::new("kill", "node", &[&format!("n{number}")]);
        ScheduledFault::at(1_234_567_891 * (number + 1), fault)
    };
    (0..count).map(scheduled).collect()
}

fn reproducer(faults: Vec<ScheduledFault>) -> Reproducer {
    Reproducer {
        faults: Some(faults),
        seed: 5,
        forks: vec![ForkSpec {
            at_ns: 7,
            faults: Some(1),
            inputs: None,
            schedule: None,
            ..ForkSpec::default()
        }],
        duration_ns: 60_000_000_000,
        ..Reproducer::default()
    }
}

fn nodes(reproducer: &Reproducer) -> Vec<&str> {
    let faults = reproducer.faults.iter().flatten();
    faults
        .map(|scheduled| scheduled.fault.affected_nodes[0].as_str())
        .collect()
}

fn minimized(count: u64, reproduces: impl Fn(&Reproducer) -> bool) -> Option<Minimized> {
    minimized_with(count, true, reproduces)
}

fn minimized_with(
    count: u64,
    may_move: bool,
    reproduces: impl Fn(&Reproducer) -> bool,
) -> Option<Minimized> {
    let mut first = |batch: &[Reproducer]| -> Result<BatchOutcome, Infallible> {
        Ok(batch
            .iter()
            .position(&reproduces)
            .map_or(BatchOutcome::None, BatchOutcome::Reproduces))
    };
    let Ok(found) = minimize(reproducer(faults(count)), may_move, None, &mut first);
    found
}

#[test]
fn exactly_the_required_faults_remain() {
    for needed in [&["n3"][..], &["n0", "n17"], &["n2", "n9", "n10"]] {
        let reproduces = |one: &Reproducer| needed.iter().all(|node| nodes(one).contains(node));
        let found = minimized(20, reproduces).expect("the original reproduces");
        assert_eq!(nodes(&found.difference), needed);
        assert!(found.complete);
        assert_eq!(found.faults_before, 20);
    }
}

#[test]
fn a_timing_dependent_failure_is_minimized_by_sampling() {
    // Any change makes the outcome random: one run in eight fails, provided it has the required
    // faults.
    let all = reproducer(faults(20));
    let is_exact = |luck: &u32| {
        let reproduces = |one: &Reproducer| {
            let lucky = blake3::hash(format!("{luck}{one:?}").as_bytes()).as_bytes()[0] < 32;
            let needed = ["n16", "n18"].iter().all(|node| nodes(one).contains(node));
            *one == all || (needed && lucky)
        };
        let found = minimized(20, reproduces)
            .expect("the original reproduces")
            .difference;
        assert!(reproduces(&found), "the result reproduces");
        nodes(&found) == ["n16", "n18"]
    };
    // A single attempt would depend on the `Debug` output of a reproducer.
    let exact = (0..21).filter(is_exact).count();
    assert!(exact >= 14, "{exact} of 21");
}

#[test]
fn required_forks_and_exact_times_remain() {
    let exact = faults(4)[1].at_ns;
    let reproduces = |one: &Reproducer| {
        let mut faults = one.faults.iter().flatten();
        faults.any(|scheduled| scheduled.at_ns == exact)
            && one.forks == reproducer(Vec::new()).forks
    };
    let found = minimized(4, reproduces)
        .expect("the original reproduces")
        .difference;
    assert_eq!(found, reproducer(vec![faults(4)[1].clone()]));
}

#[test]
fn times_are_rounded_if_the_failure_survives() {
    let found = minimized(3, |one| nodes(one) == ["n0"] || nodes(one).len() == 3);
    let faults = found.and_then(|found| found.difference.faults);
    let at_ns = faults.expect("the original reproduces")[0].at_ns;
    assert!(at_ns.is_multiple_of(100_000_000), "{at_ns}");
}

#[test]
fn unneeded_redraws_targets_and_duration_are_removed() {
    let fault = InjectedFault::new("pause", "node", &["a", "b", "c"]).lasting(64 * SECOND_NS);
    let mut from = reproducer(vec![ScheduledFault::at(0, fault)]);
    let redraw = |number| RedrawSpec {
        stream: "s".to_owned(),
        number,
        count: 1,
        seed: 1,
    };
    from.redraws = (0..11).map(redraw).collect();
    let needed = [redraw(2), redraw(10)];
    let hits = |ScheduledFault { fault, .. }: &ScheduledFault| {
        fault.affected_nodes.contains(&"b".to_owned())
            && fault.max_duration_ns > Some(3 * SECOND_NS)
    };
    let reproduces = |one: &Reproducer| {
        needed.iter().all(|it| one.redraws.contains(it)) && one.faults.iter().flatten().any(hits)
    };
    let Ok(found) = minimize::<Infallible>(from, false, None, &mut |batch| {
        Ok(batch
            .iter()
            .position(reproduces)
            .map_or(BatchOutcome::None, BatchOutcome::Reproduces))
    });
    let found = found.expect("the original reproduces").difference;
    assert_eq!(found.redraws, needed);
    let fault = InjectedFault::new("pause", "node", &["b"]).lasting(4 * SECOND_NS);
    assert_eq!(found.faults, Some(vec![ScheduledFault::at(0, fault)]));
}

#[test]
fn an_input_that_does_not_fail_is_not_minimized() {
    assert_eq!(minimized(3, |_| false), None);
}

#[test]
fn no_fault_is_left_where_none_is_needed() {
    let found = minimized(9, |_| true).expect("the original reproduces");
    assert_eq!(found.difference.faults, Some(Vec::new()));
    assert!(found.tried.runs < 9, "it tries no fault alone");
}

#[test]
fn the_time_after_the_last_fault_is_preserved() {
    let found = minimized(9, |one| nodes(one).contains(&"n8")).expect("the original reproduces");
    let (all, last) = (
        faults(9),
        found.difference.faults.expect("the faults are explicit"),
    );
    let tail =
        |faults: &[ScheduledFault], duration_ns| duration_ns - faults[faults.len() - 1].at_ns;
    let was = tail(&all, reproducer(Vec::new()).duration_ns);
    // Rounding moves faults slightly.
    let moved = tail(&last, found.difference.duration_ns) - was;
    assert!(moved < ROUNDINGS[2] + SECOND_NS, "{moved}");
    assert!(found.difference.duration_ns < 55_000_000_000);
}

#[test]
fn the_run_is_not_shortened_if_faults_may_not_move() {
    let original_ns = reproducer(Vec::new()).duration_ns;
    let reproduces = |one: &Reproducer| one.duration_ns < original_ns || nodes(one).contains(&"n2");
    let found = minimized_with(9, false, reproduces).expect("the original reproduces");
    assert_eq!(nodes(&found.difference), ["n2"]);
    assert_eq!(found.difference.duration_ns, original_ns);
}

#[test]
fn a_crash_after_the_damage_is_dropped_even_if_it_helped_detection() {
    let (all, was) = (faults(3), reproducer(Vec::new()).forks);
    let reproduces = |one: &Reproducer| {
        let faults = one.faults.as_deref().unwrap_or_default();
        let (early, late): (Vec<_>, Vec<_>) =
            (one.forks.iter().cloned()).partition(|fork| fork.at_ns < all[2].at_ns);
        let is_damaged = faults.starts_with(&all[..2]) && early == was;
        is_damaged && (faults == all || late.iter().any(|fork| fork.inputs == Some(5)))
    };
    for may_move in [false, true] {
        let found = minimized_with(3, may_move, reproduces).unwrap();
        assert_eq!(nodes(&found.difference), ["n0", "n1"]);
    }
}

#[test]
fn the_claim_is_only_what_the_final_runs_have_shown() {
    let claim = |reproduces: &dyn Fn(&[Reproducer]) -> (BatchOutcome, bool)| {
        let mut minimized = Minimized {
            difference: reproducer(faults(3)),
            faults_before: 5,
            tried: MinimizeStats::default(),
            complete: true,
        };
        let Ok(()) = minimized.confirm::<Infallible>(|batch| Ok(reproduces(batch)));
        (minimized.complete, minimized.claim())
    };
    let only_n1 = |batch: &[Reproducer]| {
        let found = batch.iter().position(|one| nodes(one).contains(&"n1"));
        (
            found.map_or(BatchOutcome::None, BatchOutcome::Reproduces),
            false,
        )
    };
    for ((complete, claim), expected) in [
        (claim(&only_n1), "needs 1 of 5 faults in this run"),
        (
            claim(&|_| (BatchOutcome::Reproduces(0), true)),
            "needs 0 of 5 faults",
        ),
        (
            claim(&|_| (BatchOutcome::Unknown, false)),
            "needs at most 3 of 5 faults: the minimizer ran out of budget",
        ),
        (
            claim(&|_| (BatchOutcome::None, true)),
            "needs at most 3 of 5 faults: a run with",
        ),
    ] {
        assert!(claim.starts_with(expected), "{claim}");
        assert_eq!(complete, !expected.contains("at most"), "{claim}");
    }
}

#[test]
fn an_exhausted_budget_leaves_the_result_incomplete() {
    let mut left = 3;
    let mut reproduces = |batch: &[Reproducer]| -> Result<BatchOutcome, Infallible> {
        left -= 1;
        let all = batch.iter().position(|one| nodes(one).len() == 5);
        Ok(match left {
            0 => BatchOutcome::Unknown,
            _ => all.map_or(BatchOutcome::None, BatchOutcome::Reproduces),
        })
    };
    let Ok(found) = minimize(reproducer(faults(5)), true, None, &mut reproduces);
    let found = found.expect("the original reproduces");
    assert_eq!((nodes(&found.difference).len(), found.complete), (5, false));
}

#[test]
fn the_frugal_minimizer_finds_the_required_faults_in_few_runs() {
    for (needed, most_runs) in [
        (&["n0"][..], 7),
        (&["n13"], 7),
        (&["n19"], 7),
        (&["n2", "n9"], 30),
    ] {
        let mut runs = 0;
        let mut first = |batch: &[Reproducer]| -> Result<BatchOutcome, Infallible> {
            let found = batch
                .iter()
                .position(|one| needed.iter().all(|node| nodes(one).contains(node)));
            runs += found.map_or(batch.len(), |index| index + 1);
            Ok(found.map_or(BatchOutcome::None, BatchOutcome::Reproduces))
        };
        let Ok(found) = minimize_frugally(reproducer(faults(20)), 5 * SECOND_NS, None, &mut first);
        let found = found.unwrap().difference;
        assert_eq!(nodes(&found), needed);
        assert!(runs <= most_runs, "{runs} runs for {needed:?}");
        assert_eq!(
            found.duration_ns,
            last_ns(found.faults.as_ref().unwrap()) + 7 * SECOND_NS
        );
    }
}

#[test]
fn a_dense_timeline_loses_spans_and_follows_its_leader_to_another_replica() {
    let text = r#"scenario s schema=1 {
        guest db binary=db; node n replicas=3 { guest db }
        faults { random rate="1/s" from="kill,pause"; quiet "5s" }
    }"#;
    let layout = DenseLayout::of(&sample_plan(text));
    let fault = |number: u64| {
        let kind = if number == 37 { "kill" } else { "pause" };
        let fault = InjectedFault::new(kind, "node", &[&format!("n{}", number % 3 + 1)]);
        ScheduledFault::at(1_000_000_000 * (number + 1), fault)
    };
    // Each pause moves the leader on, and the bug needs a kill of the leader.
    let reproduces = |run: &Reproducer| {
        let faults = run.faults.as_deref().unwrap();
        let kill = faults.iter().position(|it| it.fault.name == "kill");
        kill.is_some_and(|at| faults[at].fault.affected_nodes == [format!("n{}", at % 3 + 1)])
    };
    let mut faults_run = 0;
    let mut first = |batch: &[Reproducer]| -> Result<BatchOutcome, Infallible> {
        let found = batch.iter().position(reproduces);
        let ran = &batch[..found.map_or(batch.len(), |index| index + 1)];
        let counts = ran.iter().map(|run| run.faults.as_ref().unwrap().len());
        faults_run += counts.sum::<usize>();
        Ok(found.map_or(BatchOutcome::None, BatchOutcome::Reproduces))
    };
    let from = reproducer((0..50).map(fault).collect());
    let Ok(found) = minimize(from, false, Some(&layout), &mut first);
    let smallest = found.unwrap().difference;
    assert_eq!(nodes(&smallest), ["n1"]);
    assert!(smallest.duration_ns < 8_000_000_000, "{smallest:?}");
    assert!(faults_run < 6 * 50, "{faults_run}");
}

#[test]
fn suspected_faults_are_tried_first_and_early() {
    let span_ns = 9 * SECOND_NS..11 * SECOND_NS;
    let singles = single_fault_candidates(&reproducer(faults(20)), span_ns.clone(), 5 * SECOND_NS);
    assert!(
        singles.len() > 1
            && singles
                .iter()
                .all(|one| nodes(one) == ["n7"] && one.duration_ns < 11 * SECOND_NS)
    );
    let mut runs = 0;
    let mut first = |batch: &[Reproducer]| -> Result<BatchOutcome, Infallible> {
        runs += batch.len();
        let found = batch
            .iter()
            .position(|one| nodes(one).ends_with(&["n6", "n7"]));
        Ok(found.map_or(BatchOutcome::None, BatchOutcome::Reproduces))
    };
    let Ok(found) = minimize_frugally(
        reproducer(faults(20)),
        5 * SECOND_NS,
        Some(span_ns),
        &mut first,
    );
    assert_eq!(nodes(&found.unwrap().difference), ["n6", "n7"]);
    assert_eq!(runs, 1);
}

/// The nodes of the faults in each of the likely runs, if the damage was done at `at_ms`.
fn likely_nodes(faults: Vec<ScheduledFault>, at_ms: u64) -> Vec<String> {
    let span_ns = at_ms * 1_000_000..50 * SECOND_NS;
    let candidates = likely_candidates(&reproducer(faults), &span_ns, 5 * SECOND_NS);
    assert!(candidates.iter().all(|it| it.duration_ns < 25 * SECOND_NS));
    candidates.iter().map(|it| nodes(it).join(" ")).collect()
}

#[test]
fn the_faults_around_the_damage_are_tried_alone_and_then_in_pairs() {
    let expected = ["n7", "n8", "n19", "n7", "n8", "n19", "n6 n7", "n7 n8"];
    assert_eq!(likely_nodes(faults(20), 10_000), expected);
    assert_eq!(likely_nodes(faults(1), 0), ["n0", "n0"]);
    assert!(likely_nodes(Vec::new(), 10_000).is_empty());
}

#[test]
fn a_likely_fault_without_a_restart_comes_first_and_early_commands_stay() {
    let mut faults = faults(20);
    faults[0].fault = InjectedFault::new("exec", "process", &["setup"]);
    faults[2].fault = InjectedFault::new("pause", "node", &["ended"]).lasting(SECOND_NS);
    faults[3].fault = InjectedFault::new("pause", "node", &["lasting"]).lasting(9 * SECOND_NS);
    let expected = ["setup lasting", "setup n7", "setup n8"];
    assert_eq!(likely_nodes(faults, 10_000)[..3], expected);
}

#[test]
fn the_first_crash_after_the_damage_is_a_suspect() {
    let mut faults = faults(20);
    for scheduled in &mut faults[7..=9] {
        scheduled.fault.name = "pause".to_owned();
    }
    let tried = likely_nodes(faults, 10_000);
    assert_eq!(tried[..3], ["n7", "n8", "n10"]);
    assert_eq!(tried[6..], ["n6 n7", "n7 n8", "n7 n10"]);
}
