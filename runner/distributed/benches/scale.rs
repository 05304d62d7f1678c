//! How busy a coordinator keeps simulated workers through a real server on loopback.
//!
//! `cargo bench -p chaosrun-distributed --bench scale -- workers=1000 median=20`

#![allow(clippy::disallowed_methods, reason = "this measures host time")]

#[path = "../tests/nats/server.rs"]
mod server;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{fs, thread};

use chaosrun_distributed::*;
use fastrand::Rng;
use server::{JETSTREAM, NatsProcess};

/// The options and their defaults. Times are in seconds.
const OPTIONS: [(&str, f64); 8] = [
    ("workers", 1000.0),
    ("median", 20.0),
    ("sigma", 0.3),
    ("bytes", 100_000.0),
    ("audit", 2.0),
    ("lease", 30.0),
    ("warmup", 60.0),
    ("seconds", 120.0),
];

/// The start and end of every sleep.
static SLEEPS: Mutex<Vec<(Instant, Instant)>> = Mutex::new(Vec::new());

/// Job (e, i) needs (e - 1, i) and epoch e - 2 of three other islands.
struct SimulatedIslands {
    /// Completed epochs per island.
    epochs: Vec<u64>,
    waiting: BTreeSet<(u64, usize)>,
    submitted: BTreeMap<u64, usize>,
    artifact: ArtifactId,
    rng: Rng,
}

impl SimulatedIslands {
    fn take_ready(&mut self) -> Option<usize> {
        let is_ready = |(epoch, island): &&(u64, usize)| {
            [1, 17, 293]
                .iter()
                .all(|step| self.epochs[(island + step) % self.epochs.len()] + 1 >= *epoch)
        };
        let next = *self.waiting.iter().find(is_ready)?;
        self.waiting.remove(&next);
        Some(next.1)
    }

    fn run(&mut self, coordinator: &Coordinator, options: &BTreeMap<&str, f64>, seconds: f64) {
        let start = Instant::now();
        while start.elapsed().as_secs_f64() < seconds {
            while self.submitted.len() < 2 * coordinator.slots() + 8
                && let Some(island) = self.take_ready()
            {
                let normal = (-2.0 * (1.0 - self.rng.f64()).ln()).sqrt()
                    * (std::f64::consts::TAU * self.rng.f64()).cos();
                let length = options["median"] * (options["sigma"] * normal).exp();
                let mut input = vec![0; (options["bytes"] as usize).max(8)];
                self.rng.fill(&mut input);
                input[..8].copy_from_slice(&length.to_le_bytes());
                let job = RemoteJob {
                    artifact: self.artifact,
                    input,
                    affinity: Some(island as u64),
                    audit: true,
                };
                self.submitted.insert(coordinator.submit(job), island);
            }
            match coordinator.poll(Duration::from_millis(100)).unwrap() {
                Some(JobEvent::Done { job, .. }) => {
                    let island = self.submitted.remove(&job).unwrap();
                    self.epochs[island] += 1;
                    self.waiting.insert((self.epochs[island], island));
                }
                Some(JobEvent::RunLocally { .. }) => panic!("a job was lost three times"),
                None => {}
            }
        }
    }
}

fn work(client: &WorkerClient) {
    let mut has_artifact = false;
    while let Some(lease) = client.next(Duration::MAX).unwrap() {
        has_artifact = has_artifact || client.artifact(&lease).is_some();
        if has_artifact {
            let output = lease.input().to_vec();
            let length =
                Duration::from_secs_f64(f64::from_le_bytes(*output.first_chunk().unwrap()));
            let start = Instant::now();
            SLEEPS.lock().unwrap().push((start, start + length));
            thread::sleep(length);
            lease.complete(output);
        }
    }
}

/// The CPU time of the server, the coordinator and the workers, in hundredths of a second.
fn cpu_times(server: &NatsProcess) -> [f64; 3] {
    let stat = |dir: &str| fs::read_to_string(format!("{dir}/stat")).unwrap_or_default();
    let time = |stat: String| {
        stat.split(' ')
            .skip(13)
            .take(2)
            .flat_map(str::parse::<f64>)
            .sum::<f64>()
    };
    let tasks = fs::read_dir("/proc/self/task").unwrap().flatten();
    let background = tasks
        .map(|task| stat(&task.path().to_string_lossy()))
        .find(|stat| stat.contains("(nats-campaign)"));
    let coordinator = time(background.unwrap()) + time(stat("/proc/thread-self"));
    [
        time(stat(&format!("/proc/{}", server.child.id()))),
        coordinator,
        time(stat("/proc/self")) - coordinator,
    ]
}

fn main() {
    // `cargo test --all-targets` runs benchmarks without this flag.
    if !std::env::args().any(|argument| argument == "--bench") {
        return;
    }
    let mut options = BTreeMap::from(OPTIONS);
    for argument in std::env::args()
        .skip(1)
        .filter(|argument| argument != "--bench")
    {
        let (name, value) = argument.split_once('=').unwrap_or_default();
        let (Some(option), Ok(value @ 0.0..1e10)) = (options.get_mut(name), value.parse()) else {
            eprintln!("`{argument}` is not NAME=NUMBER; the defaults are {OPTIONS:?}");
            std::process::exit(2);
        };
        *option = value;
    }
    println!("{options:?}");
    let server = NatsProcess::start(JETSTREAM);
    let address = ServerOptions {
        url: server.url(),
        ..ServerOptions::default()
    };
    let build = BuildIdentity {
        version: "bench".into(),
        sources: String::new(),
        machine_model: 0,
    };
    let campaign = CoordinatorOptions {
        name: "scale".into(),
        build: build.clone(),
        lease: Duration::from_secs_f64(options["lease"]),
        audit_percent: options["audit"] as u8,
    };
    let workers = options["workers"] as usize;
    for index in 0..workers {
        let worker = WorkerClientOptions {
            name: index.to_string(),
            build: build.clone(),
            slots: 1,
        };
        let client = WorkerClient::connect(&address, worker, Arc::new(|_| {})).unwrap();
        thread::spawn(move || work(&client));
    }
    let coordinator =
        Coordinator::connect(&address, campaign, Arc::new(|note| println!("{note}"))).unwrap();
    let mut islands = SimulatedIslands {
        epochs: vec![0; 2 * workers],
        waiting: (0..2 * workers).map(|island| (0, island)).collect(),
        submitted: BTreeMap::new(),
        artifact: coordinator.add_artifact(vec![1; 2 << 20]),
        rng: Rng::with_seed(1),
    };
    let [(start, before, cpu_before), (end, after, cpu_after)] =
        ["warmup", "seconds"].map(|phase| {
            islands.run(&coordinator, &options, options[phase]);
            (Instant::now(), coordinator.status(), cpu_times(&server))
        });
    let seconds = (end - start).as_secs_f64();
    let busy: Duration = SLEEPS
        .lock()
        .unwrap()
        .iter()
        .map(|(from, to)| end.min(*to) - start.max(*from))
        .sum();
    println!(
        "{:.1} % busy, {:.1} jobs/s, {} audited, {} reissued, {} slots",
        100.0 * busy.as_secs_f64() / seconds / workers as f64,
        (after.completed - before.completed) as f64 / seconds,
        after.audited - before.audited,
        after.reissued - before.reissued,
        coordinator.slots(),
    );
    for (index, name) in ["server", "coordinator", "workers"].iter().enumerate() {
        println!(
            "{name}: {:.1} % of a core",
            (cpu_after[index] - cpu_before[index]) / seconds
        );
    }
}
