//! How fast three Raft nodes and a client simulate, from when all are ready.

use std::path::Path;
use std::time::{Duration, Instant};

use chaosrun::artifact::HostFiles;
use chaosrun::artifact::node_image::node_images;
use chaosrun::artifact::{ArtifactProgress as Told, ArtifactStore};
use chaosrun::plan::{CompiledPlan, compile_all};
use chaosrun::run::cluster::HostResources;
use chaosrun::run::{RunObserver, RunProgress, RunSetup, cluster, run};
use chaosrun::scenario::load_text;
use chaosrun::scenario::source::ScenarioSyntax;
use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::world::World;

/// Stretches of virtual time after everybody is ready, by their ends in seconds. In the first, much code is
/// compiled.
const STRETCHES: [(&str, u64); 2] = [("the first 10 s", 10), ("the next 30 s", 40)];

/// The cluster of `scenarios/raft.kdl` without its faults.
pub const SCENARIO: &str = r#"
scenario "speed" schema=1 {
    kernel "KERNEL"
    guest "raft" crate="raft"
    guest "raft-client" crate="raft" { args "client" }
    network "lan" latency="1ms" jitter="200us" bandwidth="1Gbit"
    node "n1" "n2" "n3" {
        guest "raft"
        memory "128MiB"
        disk "data" size="16MiB"
        network "lan"
    }
    node "client" { guest "raft-client"; memory "128MiB"; network "lan" }
    ready within="60s"
    run duration="41s"
}
"#;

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

/// Its world at power-on.
pub fn world(compiled: &CompiledPlan, tape: &Tape, means: HostResources<'_>) -> World {
    let store = ArtifactStore::open(Told::Silent).expect("there is a cache");
    let images = node_images(&store, &compiled.plan, &compiled.origins).expect("it can be built");
    cluster::world(&compiled.plan, &images, tape, means).expect("the cluster is possible")
}

/// The plan of a scenario whose crates are those of `guests`.
pub fn compiled(text: &str) -> CompiledPlan {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../guests");
    let mut loaded = load_text(text, ScenarioSyntax::Kdl, "speed.kdl", &folder);
    let files = HostFiles {
        kernels: Default::default(),
        presence_only: false,
    };
    compile_all(&mut loaded, &files)
        .pop()
        .expect("the scenario is right")
}
