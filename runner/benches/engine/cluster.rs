//! How fast three Raft nodes and a client simulate, from when all are ready.

use std::time::{Duration, Instant};

use chaosrun::plan::CompiledPlan;
use chaosrun::run::cluster::HostResources;
use chaosrun::run::{RunObserver, RunProgress, RunSetup, run};
use chaosrun_testkit::raft::{SCENARIO, compiled, world};
use chaosrun_vmm::tape::Tape;

/// Stretches of virtual time after everybody is ready, by their ends in seconds. In the first, much code is
/// compiled.
const STRETCHES: [(&str, u64); 2] = [("the first 10 s", 10), ("the next 30 s", 40)];

/// The host's time, virtual time in nanoseconds, and the instructions of all nodes.
type Mark = (Instant, u64, u64);

/// Notes when all nodes were ready, and when each stretch was over.
#[derive(Default)]
struct Stopwatch(Vec<Mark>);

#[allow(
    clippy::disallowed_methods,
    reason = "measures the host's time and has no part in what is simulated"
)]
impl RunObserver for Stopwatch {
    fn look(&mut self, progress: RunProgress) -> Option<String> {
        let next = [0]
            .into_iter()
            .chain(STRETCHES.map(|(_, end)| end))
            .nth(self.0.len())?;
        if progress.now_ns >= progress.ready_ns? + next * 1_000_000_000 {
            self.0
                .push((Instant::now(), progress.now_ns, progress.instructions));
        }
        None
    }
}

/// Prints medians of so many runs for both kernels, on one thread.
pub fn report(times: usize) {
    for kernel in ["tiny", "debian"] {
        let compiled = compiled(&SCENARIO.replace("KERNEL", kernel));
        let runs: Vec<_> = (0..times).map(|_| once(&compiled)).collect();
        for (number, (name, _)) in STRETCHES.iter().enumerate() {
            let mut took: Vec<_> = runs
                .iter()
                .map(|run| run[number + 1].0 - run[number].0)
                .collect();
            took.sort_unstable();
            let (from, to) = (runs[0][number], runs[0][number + 1]);
            let speed =
                |run: usize| Duration::from_nanos(to.1 - from.1).div_duration_f64(took[run]);
            println!(
                "cluster, {kernel}, {name}: {:.1} virtual seconds per second ({:.1} to {:.1}), {:.0} MIPS",
                speed(times / 2),
                speed(times - 1),
                speed(0),
                (to.2 - from.2) as f64 / took[times / 2].as_secs_f64() / 1e6,
            );
        }
    }
}

fn once(compiled: &CompiledPlan) -> Vec<Mark> {
    let tape = Tape::new(1);
    let setup = RunSetup {
        plan: &compiled.plan,
        tape: &tape,
        world: world(compiled, &tape, HostResources::default()),
    };
    let mut watch = Stopwatch::default();
    run(setup, &mut watch).expect("the world works");
    watch.0
}
