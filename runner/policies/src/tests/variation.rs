//! Tests of the varied environment, and of the faults that sequences replace.

use super::*;

fn records(actions: &[(u64, FaultAction)], wanted: FaultTransition) -> Vec<(u64, &FaultEvent)> {
    let records = actions.iter().filter_map(|(at, action)| match action {
        FaultAction::Record { stage, fault, .. } if *stage == wanted => Some((*at, fault)),
        _ => None,
    });
    records.collect()
}

#[test]
fn a_large_clock_step_is_undone_before_liveness_is_checked() {
    let plan = plan(r#"random rate="2/s" from="clock-jump"; vary; quiet "5s""#);
    let mut offsets = BTreeMap::new();
    let mut largest_ns = 0;
    let mut injector = FaultInjector::new(&plan, &Tape::new(1), None);
    for action in injector.advance(25 * S) {
        if let FaultAction::World(WorldCommand::SetDateOffset { node, moved_ns }) = action {
            offsets.insert(node, moved_ns.unsigned_abs());
            largest_ns = largest_ns.max(moved_ns.unsigned_abs());
        }
    }
    assert!(largest_ns > 3600 * S, "{largest_ns}");
    assert!(offsets.values().all(|ns| *ns < 60 * S), "{offsets:?}");
}

#[test]
fn only_a_drawn_throttle_ends_when_its_node_goes_down() {
    let ends = |faults: &str, seed| {
        let plan = plan(&format!(
            r#"at "2s" {{ kill "n1" restart-after="1s" }}; quiet "5s"; {faults}"#
        ));
        let actions = play(&plan, seed);
        let ended = records(&actions, FaultTransition::End).into_iter();
        let throttles =
            ended.filter(|(_, fault)| fault.name == "throttle" && fault.affected_nodes == ["n1"]);
        Vec::from_iter(throttles.map(|(at, _)| at))
    };
    let drawn = Vec::from_iter((1..40).flat_map(|seed| ends("vary", seed)));
    assert!(
        !drawn.is_empty() && drawn.iter().all(|at| *at == 2 * S),
        "{drawn:?}"
    );
    assert_eq!(ends(r#"at "1s" { throttle "n1" to="50%" }"#, 1), [25 * S]);
}

#[test]
fn sequences_replace_only_repeating_outages_and_not_in_every_seed() {
    let seeds_with_faults = |faults: &str| {
        // Later models bring the outages back if sequences inject nothing.
        let plan = Plan {
            model: 2,
            ..plan(faults)
        };
        let has_faults = |seed: &u64| {
            let mut tape = Tape::new(*seed);
            tape.hints.sequences = true;
            // Without guests, no trap fires, so sequences inject nothing themselves.
            !commands(&play_with_tape(&plan, &tape)).is_empty()
        };
        (0..40).filter(has_faults).count()
    };
    for replaced in [
        r#"random rate="1/s" from="partition""#,
        r#"every "2s" { kill any=1 restart-after="1s" }"#,
    ] {
        assert!((1..20).contains(&seeds_with_faults(replaced)), "{replaced}");
    }
    for kept in [
        r#"random rate="1/s" from="loss""#,
        r#"at "2s" { kill any=1 restart-after="1s" }"#,
        r#"every "2s" { kill "n1" restart-after="1s"; pause "n2" for="1s" }"#,
    ] {
        assert_eq!(seeds_with_faults(kept), 40, "{kept}");
    }
}

#[test]
fn calm_runs_keep_only_actions_and_the_faults_at_fixed_times() {
    let plan = plan(
        r#"random rate="2/s" from="partition,action"; every "2s" { pause any=1 for="1s" }
           at "2s" { kill "n1" restart-after="1s" }"#,
    );
    let kinds = |seed| {
        let mut tape = Tape::new(seed);
        tape.hints.calm = true;
        let actions = play_with_tape(&plan, &tape);
        let started =
            [FaultTransition::Begin, FaultTransition::Instant].map(|it| records(&actions, it));
        let started = started.into_iter().flatten();
        std::collections::BTreeSet::from_iter(started.map(|(_, fault)| fault.name.clone()))
    };
    let seen = std::collections::BTreeSet::from_iter(
        (1..20).map(|seed| Vec::from_iter(kinds(seed)).join(" ")),
    );
    assert_eq!(Vec::from_iter(seen), ["action kill", "kill"]);
}

#[test]
fn sequences_in_a_varied_environment_always_get_slow_links() {
    let slow_seeds = |model, sequences| {
        let plan = Plan {
            model,
            ..plan("vary")
        };
        let is_slow = |seed: &u64| {
            let mut tape = Tape::new(*seed);
            tape.hints.sequences = sequences;
            commands(&play_with_tape(&plan, &tape)).iter().any(|(_, command)| {
                matches!(command, WorldCommand::ArmLink { fault, .. }
                    if matches!(fault.kind, LinkFaultKind::Latency { by_ns, .. } if by_ns >= 10 * MS))
            })
        };
        (0..40).filter(is_slow).count()
    };
    assert_eq!(slow_seeds(3, true), 40);
    assert!((1..12).contains(&slow_seeds(3, false)));
    assert_eq!(slow_seeds(2, true), slow_seeds(2, false));
}
