//! Tests of the built-in replication checker.

use super::*;
use crate::property::replication::NAME;

fn event(run: &mut CheckerHarness, ms: u64, name: &str, details: Value) {
    let name = name.to_owned();
    run.on(ms, "n3", ObservationKind::Event { name, details });
}

/// Checks a run of `end_ms` with an update every 100 ms and a fault during `fault_ms`. `n1` has
/// every update at once; `n2` has `present(time)` updates, or does not answer.
fn check(end_ms: u64, fault_ms: &[u64], present: impl Fn(u64) -> Option<u64>) -> CheckResult {
    let mut run = CheckerHarness::of("");
    event(
        &mut run,
        0,
        "chaosrun.replicas",
        json!({ "nodes": ["n1", "n2"] }),
    );
    for ms in (100..end_ms).step_by(100) {
        if fault_ms.first() == Some(&ms) {
            let (class, nodes) = ("network".to_owned(), Vec::new());
            run.observe(
                ms,
                None,
                ObservationKind::FaultBegan {
                    id: 1,
                    class,
                    nodes,
                },
            );
        } else if fault_ms.last() == Some(&ms) {
            run.observe(ms, None, ObservationKind::FaultEnded { id: 1 });
        }
        for (node, present) in [("n1", Some(ms / 100)), ("n2", present(ms))] {
            if let Some(present) = present {
                let read = json!({
                    "node": node, "acknowledged": ms / 100, "present": present, "seen": null
                });
                event(&mut run, ms, "chaosrun.replica-read", read);
            }
        }
    }
    run.one(NAME, &RunEnd::completed(end_ms * MS))
}

#[test]
fn updates_in_flight_at_the_end_are_not_lost() {
    let lagging = check(3_000, &[], |ms| Some(ms.saturating_sub(300) / 100));
    assert_eq!(
        (lagging.verdict, &*lagging.checked),
        (Pass, "58 reads of 2 nodes")
    );
    let gossip_every_5_s = check(14_000, &[], |ms| Some(ms / 5_000 * 50));
    assert_eq!(gossip_every_5_s.verdict, Pass);
    let healed = check(4_000, &[1_000, 3_000], |ms| {
        Some(if (1_000..3_200).contains(&ms) {
            9
        } else {
            ms / 100
        })
    });
    assert_eq!(healed.verdict, Pass);
}

#[test]
fn a_lost_update_never_passes_and_fails_after_the_recovery_time() {
    let stuck = |ms: u64| Some((ms / 100).min(10));
    assert_eq!(check(3_000, &[], stuck).verdict, Inconclusive);
    assert_eq!(check(2_200, &[1_000, 2_000], stuck).verdict, Inconclusive);
    assert_eq!(check(12_000, &[1_000, 2_000], stuck).verdict, Fail);
    let never_healed = check(15_000, &[1_000], stuck);
    assert_eq!(never_healed.verdict, Inconclusive);
    let forgets = check(3_000, &[], |ms| Some(if ms < 2_800 { ms / 100 } else { 0 }));
    assert_eq!(forgets.verdict, Inconclusive);
}

#[test]
fn a_node_that_does_not_answer_is_not_checked() {
    assert_eq!(check(3_000, &[], |_| None).verdict, Inconclusive);
    let dies = check(15_000, &[], |ms| (ms < 1_000).then_some(ms / 100));
    assert_eq!(dies.verdict, Inconclusive);
}
