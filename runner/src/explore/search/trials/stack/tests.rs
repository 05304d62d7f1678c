//! Tests of the choice, against a stack in which each step strikes.

use chaosrun_language::plan::sample_plan;
use chaosrun_policies::trials::{InjectedStep, SeenMoment};
use chaosrun_vmm::tape::Tape;

use super::*;

/// The indices of the services.
const APP: usize = 0;
const DB: usize = 1;
const MOCK: usize = 2;
const TO_DB: [(usize, usize); 3] = [(APP, DB); 3];

fn table(restart: &str, promises: &str) -> TrialTable {
    TrialTable::new(&sample_plan(&format!(
        r#"scenario s schema=1 {{
            guest app packages=app restart={restart} {{ command app }}
            guest db binary=db restart={restart}
            guest mock binary=mock
            network lan
            node app {{ guest app; network lan }}
            node db {{ guest db; network lan }}
            node mock {{ guest mock; network lan; spared-from all }}
            check "true" in=app
            tolerates standard-faults=#false {promises}
            faults {{ random rate="1/s" from="partition,process-kill,process-restart,pause"; quiet "5s" }}
        }}"#
    )))
}

/// Runs trials of a stack with an HTTP request for each of the `routes`. A second of an outage costs `rate`.
fn run(
    table: &mut TrialTable,
    trials: u32,
    routes: &[(usize, usize)],
    rate: u64,
) -> Vec<Vec<TrialStep>> {
    let mut draws = Tape::new(1).stream("test");
    let requests = routes
        .iter()
        .zip(0..)
        .map(|(&(node, server), id)| SeenRequest {
            moment: Moment {
                node,
                kind: MomentKind::HttpRequest,
                id,
            },
            servers: [server].into(),
            label: format!("request {id}"),
            retries: 0,
            only_reads: false,
        });
    let seen = |request: SeenRequest| SeenMoment {
        moment: request.moment,
        cause: None,
        is_uncaused: true,
        is_in_start: false,
        intervals: 20,
        calm_intervals: 10,
        occurrences: 20,
        rows: 20,
    };
    let trial = |_| {
        let numbers = table.choose_for_stack([].iter(), &mut draws).unwrap();
        let steps = Vec::from_iter(numbers.iter().map(|it| TrialStep::try_from(*it).unwrap()));
        let mut record = TrialRecord {
            moments: requests.clone().map(seen).collect(),
            requests: requests.clone().collect(),
            ..TrialRecord::default()
        };
        let mut marks = vec![0];
        for (index, step) in steps.iter().enumerate() {
            record.injected.push(InjectedStep {
                fault: step.fault,
                step: Some(index),
            });
            let cost = match step.aim {
                TrialAim::Lasting(seconds) => u64::from(seconds) * rate,
                _ => 1_000,
            };
            marks.push(marks[index] + cost);
        }
        table.finish(&numbers, &record, &marks);
        steps
    };
    (0..trials).map(trial).collect()
}

fn aims_of(fault: TrialFault, trials: &[Vec<TrialStep>]) -> Vec<(usize, TrialAim)> {
    let steps = trials.iter().flatten().filter(|it| it.fault == fault);
    steps.map(|it| (it.node, it.aim)).collect()
}

#[test]
fn a_dozen_trials_try_each_fault_at_each_request() {
    let mut table = table("always", r#"downtime="6m" error-replies=#true"#);
    run(&mut table, 12, &TO_DB, 1_000);
    let summary = table.list.summary(&[]).unwrap();
    assert_eq!(
        Vec::from_iter(summary.request_lines()),
        [0, 1, 2].map(|id| format!("request {id}: all 12 faults"))
    );
    assert!(
        summary.singles.values().all(|it| it.tried == it.all),
        "{summary:?}"
    );
}

#[test]
fn the_first_trial_aborts_delays_and_repeats_requests_and_the_second_has_other_faults() {
    let table = table("always", "error-replies=#true");
    let mut draws = Tape::new(1).stream("test");
    let first = table.choose_for_stack([].iter(), &mut draws).unwrap();
    let second = table.choose_for_stack(first.iter(), &mut draws).unwrap();
    let [first, second] = [first, second]
        .map(|trial| Vec::from_iter(trial.into_iter().map(|it| TrialStep::try_from(it).unwrap())));
    for (fault, count) in OPENING {
        let aims = aims_of(fault, std::slice::from_ref(&first));
        assert_eq!(aims, vec![(APP, TrialAim::Request); count], "{fault:?}");
    }
    let is_other = |it: &&TrialStep| first.iter().all(|earlier| earlier.fault != it.fault);
    assert!(
        second.iter().filter(is_other).count() > TURNS / 2,
        "{second:?}"
    );
}

#[test]
fn nothing_restarts_a_service_that_may_have_given_up() {
    let mut table = table("always", r#"downtime="6m" error-replies=#true"#);
    let trials = run(&mut table, 24, &TO_DB, 1_000);
    assert_eq!(aims_of(START, &trials), [(APP, TrialAim::Peer(DB)); 2]);
    for steps in &trials {
        let mut tail = steps
            .iter()
            .skip_while(|it| it.fault != TrialFault::EndOfCrashes);
        assert!(
            !tail.clone().any(|it| weights::restarts(it.fault)),
            "{steps:?}"
        );
        let is_started = tail.any(|it| it.fault == START);
        assert!(!is_started || !tail.any(|it| (it.fault, it.node) == (OUTAGE, APP)));
    }
}

#[test]
fn outages_grow_as_far_as_they_are_cheap_and_promised() {
    let lengths = |promises, rate| {
        let aims = aims_of(
            OUTAGE,
            &run(&mut table("always", promises), 12, &TO_DB, rate),
        );
        let of_db = aims.into_iter().filter(|(node, _)| *node == DB);
        Vec::from_iter(of_db.map(|(_, aim)| aim))
    };
    let lasting = TrialAim::Lasting;
    assert_eq!(lengths(r#"downtime="6m""#, 1_000), [45, 360].map(lasting));
    assert_eq!(
        lengths(r#"downtime="6m""#, 30_000_000),
        [45, 100].map(lasting)
    );
    assert_eq!(lengths(r#"downtime="6m""#, 200_000_000), [lasting(45)]);
    assert_eq!(lengths(r#"downtime="20s""#, 1_000), [lasting(20)]);
    assert_eq!(lengths("", 1_000), []);
}

#[test]
fn a_dependency_hangs_once_even_if_long_faults_are_costly() {
    let pauses = |promises| {
        let trials = run(&mut table("always", promises), 12, &TO_DB, 200_000_000);
        aims_of(PAUSE, &trials)
    };
    assert_eq!(pauses(r#"downtime="6m""#), [(DB, TrialAim::Lasting(45))]);
    assert_eq!(pauses(""), []);
}

#[test]
fn no_trial_has_a_fault_that_the_stack_need_not_survive() {
    let starts =
        |restart, routes: &[_]| aims_of(START, &run(&mut table(restart, ""), 12, routes, 1));
    assert_eq!(starts("always", &TO_DB).len(), 1);
    assert_eq!(starts("never", &TO_DB), []);
    assert_eq!(starts("always", &[(APP, DB), (DB, APP)]), []);
    let at_mock = run(
        &mut table("always", "error-replies=#true"),
        12,
        &[(APP, MOCK)],
        1,
    );
    for fault in [
        TrialFault::KillPeer,
        TrialFault::Stack(StackFault::LostReply),
    ] {
        assert_eq!(aims_of(fault, &at_mock[1..]), []);
    }
    assert!(!aims_of(TrialFault::Stack(StackFault::BriefStop), &at_mock[1..]).is_empty());
    let trials = run(&mut table("always", ""), 12, &TO_DB, 1);
    for fault in [
        StackFault::Rejection,
        StackFault::FailedReply,
        StackFault::ClockStep,
    ] {
        assert_eq!(aims_of(TrialFault::Stack(fault), &trials), []);
    }
}

#[test]
fn a_deployment_restarts_each_replica_in_turn() {
    let mut table = TrialTable::new(&sample_plan(
        r#"scenario s schema=1 {
            guest app packages=app { command app }
            network lan
            node app replicas=3 { guest app; network lan }
            check "true" in=app1
            faults { random rate="1/s" from="partition,process-restart"; quiet "5s" }
        }"#,
    ));
    let restarts = aims_of(TrialFault::RESTART, &run(&mut table, 1, &[], 1));
    let rollout = [0, 1, 2].map(|node| (0, TrialAim::Replica(node)));
    assert!(restarts.windows(3).any(|it| it == rollout), "{restarts:?}");
}

#[test]
fn a_request_that_is_retried_without_a_delay_is_listed() {
    let mut table = table("always", "");
    run(&mut table, 1, &TO_DB, 1);
    let mut requests = Vec::from_iter(table.stack.as_ref().unwrap().requests.values().cloned());
    for request in &mut requests {
        request.retries = 49 + request.moment.id % 2;
    }
    let record = TrialRecord {
        requests,
        ..TrialRecord::default()
    };
    table.finish(&[], &record, &[]);
    let summary = table.list.summary(&[]).unwrap();
    assert_eq!(
        Vec::from_iter(summary.request_lines().skip(3)),
        ["request 1: retried 50 times in a row without a delay, while it got errors"]
    );
}

#[test]
fn only_eight_costly_trials_spend_the_budget_of_a_stack() {
    let mut search = crate::explore::checkpoint::tests::checkpoint()
        .search
        .unwrap();
    (search.branches, search.round.instructions) = (8, 400_000_000_000);
    assert!(!search.has_spent_stack_budget());
    search.portfolio.trials = table("always", "");
    assert!(search.has_spent_stack_budget());
    search.branches = 7;
    assert!(!search.has_spent_stack_budget());
    (search.branches, search.round.instructions) = (11, 60_000_000_000);
    assert!(!search.has_spent_stack_budget());
}
