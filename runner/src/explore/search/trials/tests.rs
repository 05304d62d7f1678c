//! Tests of the list, against a system in which each step strikes as soon as its moment comes.

use std::collections::BTreeSet;

use chaosrun_language::plan::sample_plan;
use chaosrun_policies::trials::InjectedStep;
use chaosrun_vmm::tape::Tape;

use super::*;

const TURNS: u64 = 12;
const RARE_SITE: u32 = 1_000;

fn table() -> TrialTable {
    TrialTable::new(&sample_plan(
        r#"scenario s schema=1 {
            guest db binary=db
            node n replicas=3 { guest db; disk data size="1MiB" }
            workload set client=redis
            tolerates
        }"#,
    ))
}

/// Runs trials of a system with `sites` syncs and sends, and a rename in every fifth trial. Returns the steps
/// that have struck.
fn run(
    table: &mut TrialTable,
    seed: u64,
    (trials, sites): (u32, u32),
    cost: impl Fn(TrialFault) -> u64,
) -> Vec<TrialStep> {
    let (mut draws, mut struck) = (Tape::new(seed).stream("test"), Vec::new());
    for number in 0..trials {
        let steps = table.choose(TURNS, false, [].iter(), &mut draws);
        let seen = |kind, id, calm_intervals| SeenMoment {
            moment: Moment { node: 0, kind, id },
            cause: (calm_intervals == 0).then_some(TrialFault::Isolate),
            is_uncaused: false,
            is_in_start: false,
            intervals: 1 + calm_intervals,
            calm_intervals,
            occurrences: 3,
            rows: 1,
        };
        let kinds = [MomentKind::Sync, MomentKind::Send].into_iter().cycle();
        let moments = (0..sites)
            .zip(kinds)
            .map(|(id, kind)| seen(kind, id, 10 * u32::from(id < 6)));
        let mut record = TrialRecord {
            moments: moments.collect(),
            calm_intervals: 10,
            ..TrialRecord::default()
        };
        let is_fifth = number % 5 == 0;
        record
            .moments
            .extend(is_fifth.then(|| seen(MomentKind::Replace, RARE_SITE, 0)));
        let mut marks = vec![0];
        for (index, step) in steps.iter().enumerate() {
            let step = TrialStep::try_from(*step).unwrap();
            if is_fifth || !matches!(step.aim, TrialAim::Call(RARE_SITE, _)) {
                record.injected.push(InjectedStep {
                    fault: step.fault,
                    step: Some(index),
                });
                marks.push(marks[marks.len() - 1] + cost(step.fault));
                struck.push(step);
            }
        }
        table.finish(&steps, &record, &marks);
    }
    struck.retain(|step| !matches!(step.fault, TrialFault::Wait | TrialFault::EndOfCrashes));
    struck
}

fn distinct(steps: &[TrialStep]) -> BTreeSet<u64> {
    steps.iter().copied().map(list::key_of).collect()
}

#[test]
fn trials_repeat_little_and_the_totals_say_what_they_have_tried() {
    let mut table = table();
    let struck = run(&mut table, 1, (12, 60), |_| 1_000);
    let tried = distinct(&struck).len();
    assert!(
        tried > 150 && 10 * tried >= 8 * struck.len(),
        "{tried} of {}",
        struck.len()
    );
    let [singles, interruptions] = table.list.totals();
    assert_eq!(singles.tried + interruptions.tried, tried as u64);
    assert!(singles.tried > 0 && interruptions.tried < interruptions.all);
}

#[test]
fn every_entry_gets_its_turn() {
    let mut table = table();
    run(&mut table, 1, (600, 8), |_| 1_000);
    let totals = table.list.totals();
    assert!(
        totals.iter().all(|it| it.all > 0 && it.tried == it.all),
        "{totals:?}"
    );
}

#[test]
fn a_moment_that_seldom_comes_is_still_interrupted_several_times() {
    let struck = run(&mut table(), 1, (51, 200), |_| 1_000);
    let is_rare = |step: &&TrialStep| matches!(step.aim, TrialAim::Call(RARE_SITE, _));
    let (rare, all) = (struck.iter().filter(is_rare).count(), struck.len());
    assert!(rare >= 3, "{rare} of {all}");
}

#[test]
fn each_action_soon_meets_a_rename_that_seldom_comes() {
    let mut table = TrialTable::new(&sample_plan(
        r#"scenario s schema=1 {
            guest db binary=db
            node n replicas=3 { guest db; disk data size="1MiB" }
            workload set client=redis
            action compact on=n { command compact }
            action defragment on=n { command defragment }
            tolerates
        }"#,
    ));
    let mut struck = run(&mut table, 1, (21, 60), |_| 1_000);
    struck.retain(|it| it.is_maintenance() && matches!(it.aim, TrialAim::Call(RARE_SITE, _)));
    assert_eq!(distinct(&struck).len(), 2, "{struck:?}");
}

#[test]
fn a_system_that_is_slow_to_restart_gets_fewer_crashes() {
    let crashes = |factor: u64| {
        let cost = |fault: TrialFault| {
            if fault.is_crash() {
                1_000 * factor
            } else {
                1_000
            }
        };
        let struck = run(&mut table(), 1, (30, 60), cost);
        struck.iter().filter(|step| step.fault.is_crash()).count()
    };
    let (cheap, costly) = (crashes(1), crashes(50));
    assert!(costly > 0 && 4 * costly < cheap, "{costly} and {cheap}");
}

#[test]
fn the_end_of_a_surge_serves_several_trials_once_it_has_shown_a_new_reaction() {
    let (mut table, lag) = (table(), TrialFault::Lag(2));
    table.prefixes.add(lag, 5, 900);
    assert_eq!(table.take_prefix(), None);

    let catch_up = SeenMoment {
        moment: Moment {
            node: 0,
            kind: MomentKind::Send,
            id: 7,
        },
        cause: Some(lag),
        is_uncaused: false,
        is_in_start: false,
        intervals: 1,
        calm_intervals: 0,
        occurrences: 5,
        rows: 1,
    };
    let record = TrialRecord {
        moments: vec![catch_up],
        ..TrialRecord::default()
    };
    table.finish(&[], &record, &[]);
    let taken = Vec::from_iter(std::iter::from_fn(|| table.take_prefix()));
    assert_eq!(taken, [(5, 900), (5, 0), (5, 0)]);

    let mut draws = Tape::new(1).stream("test");
    let steps = (0..50).flat_map(|_| table.choose(TURNS, true, [].iter(), &mut draws));
    let steps = Vec::from_iter(steps.flat_map(TrialStep::try_from));
    assert!(steps.iter().all(|it| it.fault.surge_writes().is_none()));
    let at_catch_up = steps
        .iter()
        .find(|it| matches!(it.aim, TrialAim::Call(7, _)));
    assert_eq!(at_catch_up.unwrap().max_skip, 4);
}

#[test]
fn trials_wait_more_for_a_system_that_has_work_of_its_own() {
    let waits = |is_uncaused| {
        let seen = |id| SeenMoment {
            moment: Moment {
                node: 0,
                kind: MomentKind::Sync,
                id,
            },
            cause: None,
            is_uncaused,
            is_in_start: false,
            intervals: 1,
            calm_intervals: 0,
            occurrences: 1,
            rows: 1,
        };
        let record = TrialRecord {
            moments: (0..20).map(seen).collect(),
            ..TrialRecord::default()
        };
        let (mut table, mut draws) = (table(), Tape::new(1).stream("test"));
        table.finish(&[], &record, &[]);
        let steps = (0..200).flat_map(|_| table.choose(TURNS, false, [].iter(), &mut draws));
        let steps = steps.flat_map(TrialStep::try_from);
        steps.filter(|it| it.fault == TrialFault::Wait).count()
    };
    let (own, caused) = (waits(true), waits(false));
    assert!(caused > 0 && 2 * own > 3 * caused, "{own} and {caused}");
}

#[test]
fn endless_messages_leave_room_for_other_moments() {
    let seen = |kind, id| SeenMoment {
        moment: Moment { node: 0, kind, id },
        cause: None,
        is_uncaused: false,
        is_in_start: false,
        intervals: 1,
        calm_intervals: 0,
        occurrences: 1,
        rows: 1,
    };
    let mut table = table();
    let mut add = |moments| {
        let record = TrialRecord {
            moments,
            ..TrialRecord::default()
        };
        table.finish(&[], &record, &[])
    };
    let sends = add(Vec::from_iter(
        (0..5_000).map(|id| seen(MomentKind::Send, id)),
    ));
    assert_eq!((sends, add(vec![seen(MomentKind::Sync, 0)])), (384, 1));
}

#[test]
fn four_islands_interrupt_four_times_as_many_rare_moments_as_one_search() {
    let rare = |mut table: TrialTable, seed| {
        // The list must be long enough for all four.
        let mut struck = run(&mut table, seed, (8, 240), |_| 1_000);
        struck.retain(|step| step.is_rare);
        distinct(&struck)
    };
    let one = rare(table(), 1).len();
    let islands = (0..4).flat_map(|it| rare(table().for_island(it, 4), it));
    let four = BTreeSet::from_iter(islands).len();
    assert!(one > 50 && 10 * four >= 9 * 4 * one, "{four} and {one}");
}
