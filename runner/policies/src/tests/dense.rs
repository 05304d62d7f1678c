//! Tests of the faults of dense timelines. No node makes a call here, so each fault comes without one.

use chaosrun_checkers::property::observation::ProcessExitStatus;

use super::*;

/// The times and kinds of the faults of a dense run, whose clients' writes succeed only at `serves`.
fn dense_faults(faults: &str, seed: u64, serves: impl Fn(u64) -> bool) -> Vec<(u64, FaultEvent)> {
    faults_of_run(&plan(&format!("{faults}; dense")), seed, |injector, at| {
        if serves(at) {
            injector.executor.acknowledgements.on_success(at);
        }
    })
}

/// The times and kinds of the faults of a run. `guests` reports what has happened before each deadline.
fn faults_of_run(
    plan: &Plan,
    seed: u64,
    guests: impl Fn(&mut FaultInjector<'_>, u64),
) -> Vec<(u64, FaultEvent)> {
    let mut injector = FaultInjector::new(plan, &tape(plan, seed), None);
    (0..plan.nodes.len()).for_each(|node| injector.on_init_listening(0, node));
    let mut begun = Vec::new();
    while let Some(at) = injector.executor.next_deadline().filter(|at| *at <= 30 * S) {
        guests(&mut injector, at);
        for action in injector.advance(at) {
            if let FaultAction::World(WorldCommand::Start { node }) = action {
                injector.on_init_listening(at, node);
            }
            if let FaultAction::Record { stage, fault, .. } = action
                && matches!(stage, FaultTransition::Begin | FaultTransition::Instant)
            {
                begun.push((at, fault));
            }
        }
    }
    begun
}

#[test]
fn the_next_fault_waits_for_a_write() {
    let faults = r#"random rate="1/1000h" from="partition""#;
    let in_outage = |serves: fn(u64) -> bool| {
        let begun = dense_faults(faults, 1, serves).into_iter();
        begun.filter(|(at, _)| (7 * S..10 * S).contains(at)).count()
    };
    assert!(in_outage(|_| true) > 0);
    assert_eq!(in_outage(|at| !(5 * S..10 * S).contains(&at)), 0);
}

#[test]
fn disks_are_damaged_only_within_a_budget() {
    let damages = |budget: &str| {
        let faults = format!(r#"random rate="1/1000h" from="bit-flip,partition"; {budget}"#);
        let mut begun = (1..20).flat_map(|seed| dense_faults(&faults, seed, |_| true));
        begun.any(|(_, fault)| fault.name == "bit-flip")
    };
    assert!(damages("budget disks=1"));
    assert!(!damages("budget nodes=2"));
}

#[test]
fn a_repeated_block_crashes_no_more_nodes_than_it_could_by_itself() {
    for times in [1, 2] {
        let faults =
            format!(r#"between "1s" "2s" times={times} {{ kill "n" any=1 restart-after="10ms" }}"#);
        let begun = dense_faults(&faults, 1, |_| true);
        let nodes = BTreeSet::from_iter(begun.iter().flat_map(|(_, fault)| &fault.affected_nodes));
        assert!(begun.len() > 10, "{begun:?}");
        assert_eq!(nodes.len(), times);
    }
}

#[test]
fn a_window_of_random_faults_still_applies() {
    let faults = r#"random rate="1/1000h" from="pause,partition" start="4s" until="12s""#;
    let begun = dense_faults(faults, 1, |_| true);
    assert!(begun.len() >= 3, "{begun:?}");
    assert!(begun.iter().all(|(at, _)| (4 * S..12 * S).contains(at)));
}

#[test]
fn random_faults_spare_a_node_until_it_has_mounted_its_disks() {
    let pauses_booting_node = |model: u32| {
        let mut plan = plan(
            r#"at "1ms" { restart "n1" }
               random rate="20/s" from="pause" target="n1" start="10ms" for="1ms""#,
        );
        plan.model = model;
        let mut injector = FaultInjector::new(&plan, &tape(&plan, 1), None);
        injector.on_disks_mounted(0);
        let is_pause =
            |it: &FaultAction| matches!(it, FaultAction::World(WorldCommand::Pause { .. }));
        let while_booting = injector.advance(S).iter().any(is_pause);
        injector.on_disks_mounted(0);
        assert!(injector.advance(2 * S).iter().any(is_pause));
        while_booting
    };
    assert!(pauses_booting_node(3) && !pauses_booting_node(4));
}

#[test]
fn one_time_faults_are_repeated_only_if_clients_expect_faults_until_the_end() {
    let allows = |rest: &str| {
        let faults = format!(r#"between "1s" "2s" {{ kill "n1" restart-after="10ms" }}; {rest}"#);
        crate::released::allows_dense_faults(&plan(&faults))
    };
    assert!(!allows(""));
    assert!(allows("dense"));
    assert!(allows(r#"every "5s" { pause "n2" for="10ms" }"#));
}

#[test]
fn other_nodes_get_faults_while_one_restarts() {
    let faults = r#"random rate="1/1000h" from="kill,pause" for="3s""#;
    let overlaps = |seed| {
        let begun = dense_faults(faults, seed, |_| true);
        let mut pairs = begun.windows(2);
        pairs.any(|pair| pair[0].1.name == "kill" && pair[1].0 - pair[0].0 < 3 * S)
    };
    assert!((1..10).any(overlaps));
}

#[test]
fn some_seeds_aim_actions_at_outages() {
    let faults = r#"random rate="1/1000h" from="partition,action""#;
    let aims = |seed| {
        let begun = dense_faults(faults, seed, |_| true);
        begun
            .windows(2)
            .any(|pair| pair[0].1.name == "partition" && pair[1].1.name == "action")
    };
    assert!((3..20).contains(&(1..40).filter(|seed| aims(*seed)).count()));
}

/// The first letters of the kinds of faults of 40 runs with partitions and actions.
fn maintenance(guests: impl Fn(&mut FaultInjector<'_>, u64)) -> String {
    let plan = plan(r#"random rate="1/1000h" from="partition,action"; dense"#);
    let begun = (1..40).flat_map(|seed| faults_of_run(&plan, seed, &guests));
    begun.filter_map(|(_, it)| it.name.chars().next()).collect()
}

#[test]
fn a_failed_action_is_retried_once() {
    let letters = |has_succeeded: bool| {
        maintenance(|injector, at| {
            injector.executor.acknowledgements.on_success(at);
            for node in 0..5 {
                let (process, pid) = ("action text".to_owned(), 2);
                let started = InitObservation::Started {
                    process: process.clone(),
                    pid,
                };
                let status = ProcessExitStatus::Code((!has_succeeded).into());
                let ended = InitObservation::Ended {
                    process,
                    pid,
                    status,
                    by_fault: false,
                };
                injector.on_process_report(at, node, &started);
                injector.on_process_report(at, node, &ended);
            }
        })
    };
    let (failing, succeeding) = (letters(false), letters(true));
    assert!(
        failing.contains("paap") && !failing.contains("aaa"),
        "{failing}"
    );
    assert!(succeeding.contains("paaap"), "{succeeding}");
}

#[test]
fn an_action_can_follow_a_reaction_instead_of_a_write() {
    let letters = |reacts| {
        maintenance(|injector, at| match injector.has_active_faults() {
            true if reacts => {
                let (text, rare_class) = ("elected", Some(1));
                injector.observe(Some(at), 0, GuestOutput::Activity { text, rare_class });
            }
            true => {}
            false => injector
                .executor
                .acknowledgements
                .on_success(at.saturating_sub(1)),
        })
    };
    assert!(letters(true).contains('a') && !letters(false).contains('a'));
}

#[test]
fn the_peers_of_a_lagging_member_restart_as_far_as_the_budget_allows() {
    let most_at_once = |budget: &str| {
        let plan = plan(&format!(
            r#"random rate="1/1000h" from="partition,kill"; dense; {budget} }}
               workload "set" client="redis" on="n"
               properties {{"#
        ));
        let after_lag = |seed| {
            let begun = faults_of_run(&plan, seed, |it, at| {
                it.executor.acknowledgements.on_success(at)
            });
            let groups = Vec::from_iter(begun.chunk_by(|one, next| one.0 == next.0));
            let pairs = groups.windows(2);
            let lags = pairs.filter(|pair| pair[0][0].1.details.named.contains_key("writes"));
            lags.map(|pair| pair[1].len()).max()
        };
        (1..10).filter_map(after_lag).max()
    };
    assert_eq!(most_at_once("budget nodes=5"), Some(4));
    assert_eq!(most_at_once("budget nodes=2"), Some(2));
}

#[test]
fn some_seeds_wait_for_a_server_that_answers_no_reads() {
    let plan = plan(r#"random rate="1/1000h" from="partition" for="10ms"; dense"#);
    let faults = |seed, is_stuck: bool| {
        let mut injector = FaultInjector::new(&plan, &tape(&plan, seed), None);
        (0..5).for_each(|node| injector.on_init_listening(0, node));
        injector.executor.acknowledgements.on_recoveries(1);
        injector.executor.acknowledgements.on_faults_healed();
        injector
            .executor
            .acknowledgements
            .on_recoveries(if is_stuck { 1 } else { 2 });
        let mut has_fault = false;
        while let Some(at) = injector.executor.next_deadline().filter(|at| *at <= 4 * S) {
            injector.executor.acknowledgements.on_success(at);
            has_fault |= injector
                .advance(at)
                .iter()
                .any(|it| matches!(it, FaultAction::Record { .. }));
        }
        has_fault
    };
    assert!((1..40).all(|seed| faults(seed, false)));
    assert!((1..12).contains(&(1..40).filter(|seed| !faults(*seed, true)).count()));
}
