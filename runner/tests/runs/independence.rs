//! Host independence: a run depends only on the scenario and the seed.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::runs::harness::{PASSED, Project, RunResult, cluster};

/// Returns a scenario with faults, random numbers and traffic, all of which could diverge.
pub fn scenario() -> String {
    let more = r#"
    faults {
        random rate="20/s" from="network" for="10ms..50ms"
        at "100ms" { kill "calm" restart-after="50ms" }
        quiet "100ms"
    }
    run duration="500ms""#;
    let lossy = r#"latency="1ms" jitter="300us" loss="5%""#;
    let text = cluster("network calm", "speed 100", more);
    text.replace(r#"latency="1ms""#, lossy)
}

/// Returns what must be equal between runs: the state hash, instruction count, events and packet
/// capture.
fn facts(result: &RunResult) -> (String, u64, Vec<u8>, Vec<u8>) {
    result.exits(PASSED);
    let run = &result.report()["run"];
    let hash = run["state_hash"]
        .as_str()
        .expect("the report has a state hash")
        .to_owned();
    let instructions = run["instructions"].as_u64().expect("a JSON number");
    (
        hash,
        instructions,
        result.file("events.jsonl"),
        result.file("lan.pcapng"),
    )
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_run_depends_on_the_seed_but_not_on_threads_directory_environment_or_load() {
    let text = scenario();
    let project = Project::new(&text);
    let reference = facts(&project.run(&[]));

    // Two threads, and an output directory that holds the first run's reports.
    assert!(facts(&project.run(&["--jobs", "2"])) == reference);

    // More threads than nodes, with the determinism check running concurrently.
    let replayed = project.run(&["--jobs", "8", "--check-determinism", "first"]);
    replayed.has_verdict("replay-is-identical", "pass");
    assert!(facts(&replayed) == reference);

    // Three runs on two threads, so that the last run gets both.
    let seeds = project.run(&["--jobs", "2", "--seeds", "1..3"]);
    let hashes = seeds.exits(PASSED).reports().iter();
    let hashes: Vec<&serde_json::Value> =
        hashes.map(|report| &report["run"]["state_hash"]).collect();
    assert_eq!(hashes.len(), 3);
    assert!(
        hashes.contains(&&serde_json::json!(reference.0)),
        "{hashes:?}"
    );

    // Another directory, another environment, and busy host CPUs.
    let busy = AtomicBool::new(true);
    let elsewhere = Project::new(&text);
    let loaded = std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| {
                while busy.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            });
        }
        let mut command = elsewhere.command(&["--jobs", "2"]);
        command.envs([
            ("TZ", "Pacific/Chatham"),
            ("LANG", "tr_TR.UTF-8"),
            ("LC_ALL", "tr_TR.UTF-8"),
            ("TERM", "dumb"),
            ("COLUMNS", "40"),
            ("USER", "somebody"),
            ("PWD", "/"),
            ("RUST_BACKTRACE", "1"),
            ("SOURCE_DATE_EPOCH", "1"),
        ]);
        let result = elsewhere.execute(&mut command);
        busy.store(false, Ordering::Relaxed);
        result
    });
    assert!(facts(&loaded) == reference);

    let other = facts(&project.run(&["--seed", "7"]));
    assert_ne!(other.0, reference.0);
    assert_ne!(other.2, reference.2);
}
