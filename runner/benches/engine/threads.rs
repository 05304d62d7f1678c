//! Multi-threaded speedup of a single run: its wall time with one thread and with one per core, as
//! in `chaosrun --check-determinism none --jobs N`.

use std::time::{Duration, Instant};

use chaosrun_artifact::node_image::node_images;
use chaosrun_artifact::{ArtifactProgress, ArtifactStore};
use chaosrun_language::plan::CompiledPlan;
use chaosrun_simulator::executor::{BatchObserver, RunRange, RunTask, run_batch};
use chaosrun_simulator::run::RunEndReason;
use chaosrun_testkit::raft;
use chaosrun_vmm::engine::EngineOptions;
use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::world::BootCache;

use super::RUNS;

/// Fifty nodes that boot and then idle.
const FIFTY: &str = r#"
scenario "fifty" schema=1 {
    kernel "tiny"
    network "lan" latency="1ms"
    node "n" replicas=50 { memory "64MiB"; network "lan"; console loglevel=7 }
    ready console="Run /init" within="60s"
    run duration="100ms"
}
"#;

struct SilentObserver;

impl BatchObserver for SilentObserver {}

/// Prints the medians for a large and a small cluster.
pub fn report() {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    for (name, text) in [
        ("50 nodes boot", FIFTY.to_owned()),
        ("raft, 4 nodes", raft::SCENARIO.replace("KERNEL", "tiny")),
    ] {
        let compiled = raft::compiled(&text);
        let mut hashes = Vec::new();
        let mut median = |jobs| {
            let mut times: Vec<Duration> = (0..RUNS)
                .map(|_| {
                    let (took, hash) = once(&compiled, jobs);
                    hashes.push(hash);
                    took
                })
                .collect();
            times.sort_unstable();
            times[RUNS / 2].as_secs_f64()
        };
        let (one, all) = (median(1), median(cores));
        println!(
            "threads, {name}: {one:.2} s on one thread, {all:.2} s on {cores}, {:.2} times as fast",
            one / all
        );
        assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:x?}");
    }
}

/// Returns the wall time of one run and its final chained state hash.
#[allow(
    clippy::disallowed_methods,
    reason = "measures wall time and does not affect the simulation"
)]
fn once(compiled: &CompiledPlan, jobs: usize) -> (Duration, Option<u128>) {
    let store = ArtifactStore::open(ArtifactProgress::Silent).expect("open the artifact store");
    let images =
        node_images(&store, &compiled.plan, &compiled.origins).expect("build the node images");
    let task = RunTask {
        plan: &compiled.plan,
        images: &images,
        tape: &Tape::new(1),
        recorded: None,
        engine_options: EngineOptions::default(),
        captures: None,
        boots: &BootCache::disabled(),
        jumps: None,
        range: RunRange::Whole,
    };
    let begin = Instant::now();
    let outcomes = run_batch(&[task], jobs, &SilentObserver, &|_, outcome| outcome);
    let took = begin.elapsed();
    let outcome = outcomes
        .into_iter()
        .next()
        .flatten()
        .expect("the run started");
    let outcome = outcome.expect("no simulation error");
    assert_eq!(outcome.end, RunEndReason::Complete);
    (took, outcome.chain.last().map(|hash| hash.chain))
}
