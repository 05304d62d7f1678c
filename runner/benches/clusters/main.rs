//! Operations per CPU second of real clusters, under chaosrun, under QEMU's `-icount` and natively:
//! `cargo bench -p chaosrun --bench clusters [-- CLUSTER... BACKEND...]`. It prints the table of
//! docs/SPEED.md, which describes the method.

use std::fs;
use std::path::Path;

use chaosrun_checkers::property::history::OperationOutcome;
use chaosrun_language::plan::CompiledPlan;
use chaosrun_simulator::run::cluster::HostResources;
use chaosrun_simulator::run::{RunObserver, RunProgress, RunSetup, run};
use chaosrun_testkit::guest::SECOND;
use chaosrun_testkit::raft::{compiled_in, world};
use chaosrun_vmm::tape::Tape;
use loopback::LoopbackCluster;

mod loopback;

// The allocator of the chaosrun binary, so that the figures apply to the binary.
use chaosrun_allocator as _;

/// The names of the scenarios in this directory.
const CLUSTERS: [&str; 3] = ["etcd", "postgresql", "zookeeper"];
const BACKENDS: [&str; 3] = ["chaosrun", "QEMU", "native"];

/// The load before and during the measurement, on the servers' clock. The scenarios' quiet period follows.
const WARM_UP_SECONDS: u64 = 2;
const MEASURED_SECONDS: u64 = 4;

fn main() {
    // Cargo passes `--bench`.
    let words = Vec::from_iter(
        std::env::args()
            .skip(1)
            .filter(|word| !word.starts_with('-')),
    );
    for word in &words {
        let known = [CLUSTERS, BACKENDS].concat();
        assert!(
            known.contains(&word.as_str()),
            "`{word}` is not one of {known:?}"
        );
    }
    let is_named = |name: &str| words.iter().any(|word| word == name);
    let is_wanted = |name, all: [&str; 3]| is_named(name) || !all.into_iter().any(is_named);
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("benches/clusters");
    println!(
        "| cluster | {} | ÷ QEMU | ÷ native |\n|---|---|---|---|---|---|",
        BACKENDS.join(" | ")
    );
    for name in CLUSTERS
        .into_iter()
        .filter(|name| is_wanted(name, CLUSTERS))
    {
        let text = fs::read_to_string(dir.join(format!("{name}.kdl"))).expect("read the scenario");
        let compiled = compiled_in(&text, &dir);
        let loopback = || LoopbackCluster::new(name, &compiled).expect("prepare the cluster");
        let rates = BACKENDS.map(|backend| match backend {
            _ if !is_wanted(backend, BACKENDS) => None,
            "chaosrun" => Some(simulate(&compiled)),
            "QEMU" => loopback().qemu(),
            _ => loopback().native(),
        });
        let cell = |value: Option<f64>, digits: usize| {
            value.map_or("-".to_owned(), |it| format!("{it:.digits$}"))
        };
        let ratios = [1, 2].map(|other| Some(rates[other]? / rates[0]?));
        println!(
            "| {name} | {} | {} |",
            rates.map(|rate| cell(rate, 1)).join(" | "),
            ratios.map(|ratio| cell(ratio, 2)).join(" | ")
        );
    }
}

/// Samples virtual time and CPU time at both ends of the measurement.
#[derive(Default)]
struct LoadSampler(Vec<(u64, f64)>);

impl RunObserver for LoadSampler {
    fn look(&mut self, progress: RunProgress) -> Option<String> {
        let next = [WARM_UP_SECONDS, WARM_UP_SECONDS + MEASURED_SECONDS].get(self.0.len())?;
        if progress.now_ns >= progress.ready_ns? + next * SECOND {
            self.0
                .push((progress.now_ns, cpu_seconds(std::process::id())));
        }
        None
    }
}

/// Runs the scenario on one thread, and returns its operations per CPU second.
fn simulate(compiled: &CompiledPlan) -> f64 {
    let tape = Tape::new(1);
    let setup = RunSetup {
        plan: &compiled.plan,
        tape: &tape,
        recorded: None,
        world: world(compiled, &tape, HostResources::default()),
    };
    let mut sampler = LoadSampler::default();
    let results = run(setup, &mut sampler)
        .expect("no simulation error")
        .results;
    if let Some(failed) = results.iter().find(|result| result.is_violated()) {
        panic!("{}: {}", failed.name, failed.reason);
    }
    let [from, to] = sampler.0[..] else {
        panic!("the run ended before the measurement")
    };
    let history = results.iter().find_map(|result| result.history.as_ref());
    let operations = history
        .expect("the workload has a history")
        .operations
        .iter();
    let measured = operations
        .filter(|op| op.outcome == OperationOutcome::Ok)
        .filter_map(|op| op.returned)
        .filter(|returned| (from.0..to.0).contains(&returned.time_ns));
    measured.count() as f64 / (to.1 - from.1)
}

/// The user and system time of a process and its descendants, including those that have exited.
fn cpu_seconds(pid: u32) -> f64 {
    let read = |file: &str| fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default();
    let (stat, children) = (read("stat"), read(&format!("task/{pid}/children")));
    // Fields 14 to 17 of proc_pid_stat(5), in hundredths of a second on x86. Field 2 ends with `)`.
    let fields = stat
        .rsplit(')')
        .next()
        .unwrap_or_default()
        .split_whitespace();
    let ticks: f64 = fields.skip(11).take(4).flat_map(str::parse::<f64>).sum();
    ticks / 100.0
        + children
            .split_whitespace()
            .flat_map(str::parse)
            .map(cpu_seconds)
            .sum::<f64>()
}
