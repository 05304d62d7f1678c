//! Process faults, observed by the target process and by a second process on the node that must be
//! unaffected.

use std::collections::BTreeSet;

use crate::faults::pair::{GuestEvent, Observed, faults};

const TWO: &str = r#"
scenario "processes" schema=1 {
    kernel "debian"
    guest "worker" crate="observer" { args "watch" "worker"; restart "always" }
    guest "witness" crate="observer" { args "watch" "witness"; restart "always" }
    node "n1" { guest "worker"; guest "witness"; memory "128MiB" }
    FAULTS
    run duration="2s" seed=1
}"#;

fn samples(observed: &Observed, name: &str) -> Vec<GuestEvent> {
    let mut samples = observed.events("sample");
    samples.retain(|event| event.text("name") == name);
    assert!(!samples.is_empty(), "{name} sent no samples");
    samples
}

fn pids(observed: &Observed, name: &str) -> usize {
    let samples = samples(observed, name);
    let pids: BTreeSet<i64> = samples.iter().map(|event| event.number("pid")).collect();
    pids.len()
}

/// Returns the longest gap between two samples of a process, in milliseconds.
fn silence(observed: &Observed, name: &str) -> u64 {
    let times: Vec<u64> = samples(observed, name)
        .iter()
        .map(|event| event.at_ms)
        .collect();
    let pairs = times.iter().zip(times.iter().skip(1));
    pairs.map(|(a, b)| b - a).max().unwrap_or(u64::MAX)
}

/// Asserts that the second process was neither restarted nor stalled.
fn assert_witness_unaffected(observed: &Observed) {
    assert_eq!(pids(observed, "witness"), 1);
    assert!(
        silence(observed, "witness") < 100,
        "{}",
        silence(observed, "witness")
    );
}

faults! { default_tier TWO;
    "process-kill" => a_killed_process_restarts_after_its_delay,
    r#"at "500ms" { process-kill "n1" process="worker" restart-after="300ms" }"#,
    |with, without| {
        assert_eq!(pids(&with, "worker"), 2);
        assert!((300..450).contains(&silence(&with, "worker")), "{}", silence(&with, "worker"));
        assert_witness_unaffected(&with);
        assert_eq!(pids(&without, "worker"), 1);
        assert!(silence(&without, "worker") < 100);
    }
    "process-restart" => a_restarted_process_is_replaced_immediately,
    r#"at "500ms" { process-restart "n1" process="worker" }"#,
    |with, without| {
        assert_eq!(pids(&with, "worker"), 2);
        assert!(silence(&with, "worker") < 150, "{}", silence(&with, "worker"));
        assert_witness_unaffected(&with);
        assert_eq!(pids(&without, "worker"), 1);
    }
    "process-pause" => a_paused_process_oversleeps_and_continues,
    // In the middle of a sleep, not while the process takes a sample, which it does every 50 ms.
    r#"at "522ms" { process-pause "n1" process="worker" for="600ms" }"#,
    |with, without| {
        let latest = |observed: &Observed, name| {
            samples(observed, name).iter().map(|event| event.number("latest_us")).max()
        };
        assert!(latest(&with, "worker") > Some(590_000), "{:?}", latest(&with, "worker"));
        assert_eq!(pids(&with, "worker"), 1);
        assert_witness_unaffected(&with);
        assert!(latest(&without, "worker") < Some(5_000), "{:?}", latest(&without, "worker"));
    }
    "exec" => exec_runs_a_command_without_disturbing_other_processes,
    r#"at "500ms" { exec "n1" { command "worker" "random"; } }"#,
    |with, without| {
        assert_eq!((with.events("random").len(), without.events("random").len()), (1, 0));
        assert_eq!(pids(&with, "worker"), 1);
        assert_witness_unaffected(&with);
    }
}
