//! Simulation speed of three Raft nodes and a client, measured from when all nodes are ready.

use std::time::{Duration, Instant};

use chaosrun_language::plan::CompiledPlan;
use chaosrun_simulator::run::cluster::HostResources;
use chaosrun_simulator::run::{RunObserver, RunProgress, RunSetup, run};
use chaosrun_testkit::raft::{SCENARIO, compiled, world};
use chaosrun_vmm::tape::Tape;

/// Measured intervals of virtual time, by their end in seconds after readiness. The first includes
/// most of the JIT's warm-up.
const INTERVALS: [(&str, u64); 2] = [("the first 10 s", 10), ("the next 30 s", 40)];

/// Host time, virtual time in nanoseconds, and the instructions retired by all nodes.
type Sample = (Instant, u64, u64);

/// Takes a sample when all nodes are ready and at the end of each interval.
#[derive(Default)]
struct Stopwatch(Vec<Sample>);

#[allow(
    clippy::disallowed_methods,
    reason = "measures wall time and does not affect the simulation"
)]
impl RunObserver for Stopwatch {
    fn look(&mut self, progress: RunProgress) -> Option<String> {
        let next = [0]
            .into_iter()
            .chain(INTERVALS.map(|(_, end)| end))
            .nth(self.0.len())?;
        if progress.now_ns >= progress.ready_ns? + next * 1_000_000_000 {
            self.0
                .push((Instant::now(), progress.now_ns, progress.instructions));
        }
        None
    }
}

/// Prints the medians of `times` single-threaded runs for both kernels.
pub fn report(times: usize) {
    for kernel in ["tiny", "debian"] {
        let compiled = compiled(&SCENARIO.replace("KERNEL", kernel));
        let runs: Vec<_> = (0..times).map(|_| once(&compiled)).collect();
        for (number, (name, _)) in INTERVALS.iter().enumerate() {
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

fn once(compiled: &CompiledPlan) -> Vec<Sample> {
    let tape = Tape::new(1);
    let setup = RunSetup {
        plan: &compiled.plan,
        tape: &tape,
        recorded: None,
        world: world(compiled, &tape, HostResources::default()),
    };
    let mut watch = Stopwatch::default();
    run(setup, &mut watch).expect("no simulation error");
    watch.0
}
