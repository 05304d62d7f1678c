//! Tests of storms, the bursts of follow-up faults.

use super::*;

const FAULTS: &str = r#"
    every "5s" jitter="1s" { pause any=1 for="100ms..1s" }
    between "10s" "20s" times=3 { kill any=1 restart-after="200ms..1s" }
    random rate="1/s" from="network,clock" until="22s"
    budget nodes=1
    quiet "5s"
"#;

/// The faults that started in a run, with their times.
fn faults(plan: &Plan, seed: u64, storms: bool) -> Vec<(u64, FaultEvent)> {
    let mut tape = Tape::new(seed);
    tape.hints.storms = storms;
    let actions = play_with_tape(plan, &tape);
    assert!(max_nodes_down(&actions) <= 1, "the budget holds");
    let begun = actions.into_iter().filter_map(|(at, action)| match action {
        FaultAction::Record {
            stage: FaultTransition::Begin | FaultTransition::Instant,
            fault,
            ..
        } => Some((at, fault)),
        _ => None,
    });
    begun.collect()
}

#[test]
fn in_storms_a_node_is_hit_again_at_once_many_times_as_often() {
    let plan = plan(FAULTS);
    let again = |storms| -> usize {
        let close = |pair: &&[(u64, FaultEvent)]| {
            pair[1].0 - pair[0].0 < 200 * MS && pair[0].1.affected_nodes == pair[1].1.affected_nodes
        };
        (0..50)
            .map(|seed| faults(&plan, seed, storms).windows(2).filter(close).count())
            .sum()
    };
    let (calm, stormy) = (again(false), again(true));
    assert!(calm > 0 && stormy > 5 * calm, "{calm} and {stormy}");
}

#[test]
fn nothing_happens_in_storms_that_the_plan_does_not_allow() {
    let plan = plan(FAULTS);
    for seed in 0..200 {
        let all = faults(&plan, seed, true);
        for (at, fault) in &all {
            let lasts = fault.max_duration_ns.unwrap_or(0);
            let allowed = match fault.name.as_str() {
                "kill" => *at >= 10 * S,
                "pause" => at % (5 * S) <= S && (100 * MS..=S).contains(&lasts),
                _ => *at < 22 * S,
            };
            assert!(allowed, "seed {seed}, at {at}: {fault:?}");
        }
        let count = |name| all.iter().filter(|(_, fault)| fault.name == name).count();
        assert!(count("kill") <= 3 && count("pause") <= 4, "seed {seed}");
    }
}
