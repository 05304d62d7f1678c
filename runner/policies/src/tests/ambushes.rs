//! Tests of ambushes, the crashes that guest activity triggers.

use super::*;

const FAULTS: &str = r#"
    between "10s" "20s" times=3 { power-loss "n1" "n2" "n3" any=1 restart-after="100ms..1s" }
    budget nodes=1
    quiet "5s"
"#;

/// The times and nodes of all power losses over 20 seeds. `report` supplies the guests' activity
/// for each millisecond.
fn crashes(ambushes: bool, report: impl Fn(&mut FaultInjector<'_>, u64)) -> Vec<(u64, usize)> {
    let (plan, mut all) = (plan(FAULTS), Vec::new());
    for seed in 0..20 {
        let mut tape = Tape::new(seed);
        tape.hints.ambushes = ambushes;
        let (mut injector, mut actions) = (FaultInjector::new(&plan, &tape, None), Vec::new());
        for now in (0..26 * S).step_by(MS as usize) {
            report(&mut injector, now);
            actions.extend(
                injector
                    .advance(now)
                    .into_iter()
                    .map(|action| (now, action)),
            );
        }
        assert_eq!(max_nodes_down(&actions), 1, "the budget holds");
        for pair in commands(&actions).chunks(2) {
            let &[
                (at, WorldCommand::PowerLoss { node, .. }),
                (back, WorldCommand::Start { .. }),
            ] = pair
            else {
                panic!("{pair:?}");
            };
            assert!(
                at >= 10 * S && node < 3 && back - at >= 100 * MS,
                "the plan forbids {pair:?}"
            );
            all.push((at, node));
        }
    }
    assert_eq!(all.len(), 20 * 3, "the count holds");
    all
}

#[test]
fn power_loss_hits_the_node_with_large_unflushed_writes() {
    let writes = |injector: &mut FaultInjector<'_>, now| match now / MS % 10 {
        0 => injector.on_unflushed(now, 1, 8192),
        5 => injector.on_unflushed(now, 4, 8192),
        _ => injector.on_unflushed(now, 0, 512),
    };
    let hits = |ambushes| {
        let all = crashes(ambushes, writes).into_iter();
        all.filter(|&(at, node)| node == 1 && at.is_multiple_of(10 * MS))
            .count()
    };
    let (drawn, aimed) = (hits(false), hits(true));
    assert!(drawn < 6 && aimed > 20, "{drawn} and {aimed}");
}

#[test]
fn rare_activity_triggers_a_crash_and_frequent_activity_does_not() {
    let activity = |injector: &mut FaultInjector<'_>, now: u64| {
        injector.on_activity(now, 0, &format!("committed {now}"));
        if now.is_multiple_of(S) {
            injector.on_activity(now, 2, "elected");
        }
    };
    let hits = |ambushes| {
        let all = crashes(ambushes, activity).into_iter();
        all.filter(|&(at, node)| node == 2 && at % S <= 4 * MS)
            .count()
    };
    let (drawn, aimed) = (hits(false), hits(true));
    assert!(drawn < 2 && aimed > 8, "{drawn} and {aimed}");
}
