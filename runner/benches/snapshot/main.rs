//! What checkpoints cost: `cargo bench -p chaosrun --bench snapshot`.
//!
//! A machine that runs Linux and writes to a file in memory is put back after about 500 pages, at several
//! sizes of its RAM, next to a plain copy of as many; and so is the cluster of `scenarios/raft.kdl`.

use std::cell::LazyCell;
use std::hint::black_box;
use std::time::{Duration, Instant};

use chaosrun_vmm::machine::{Machine, MachineConfig, SavedMachine, Stop};
use criterion::{Criterion, SamplingMode, criterion_group, criterion_main};

#[path = "../engine/cluster.rs"]
#[allow(dead_code, reason = "shared with the other bench")]
mod cluster;
#[path = "../../tests/machines/guest.rs"]
#[allow(dead_code, reason = "shared with the tests")]
mod guest;
#[path = "../../tests/machines/packages.rs"]
#[allow(dead_code, reason = "shared with the tests")]
mod packages;
mod raft;

use guest::{MILLI, QUIET, SECOND, busybox_root, pack, tiny};

/// Pages that a branch writes.
const PAGES: usize = 500;
const MIB: u64 = 1 << 20;

/// How pages are written, all of each with other bytes. The first is over so soon that the host's caches
/// still have them. The second takes the host 20 ms, in which those of a shared one are emptied by others.
const WRITERS: [(&str, &str, &[u64]); 2] = [
    (
        "copied",
        "for s in 0 1; do dd if=/tmp/source of=/tmp/file bs=64k skip=$s conv=notrunc 2>/dev/null; done",
        &[64, 128, 512, 2048],
    ),
    (
        "computed",
        "dd if=/dev/urandom of=/tmp/file bs=64k count=30 conv=notrunc 2>/dev/null",
        &[128],
    ),
];

/// What a machine that writes boots.
fn config(memory: u64, initrd: &[u8]) -> MachineConfig<'_> {
    MachineConfig {
        memory,
        initrd: Some(initrd),
        cmdline: QUIET.to_owned(),
        ..MachineConfig::new(tiny())
    }
}

/// A machine that has booted and writes.
fn writer(config: &MachineConfig<'_>) -> Machine {
    let mut machine = Machine::new(config).expect("it can be made");
    let mut console = String::new();
    while !console.contains("ready") {
        run(&mut machine, 50 * MILLI);
        console.push_str(&String::from_utf8_lossy(&machine.take_console()));
    }
    run(&mut machine, SECOND / 10);
    machine
}

fn run(machine: &mut Machine, ns: u64) {
    let until = machine.now().after(ns);
    let stop = machine.run_until(until).expect("the engine works");
    assert_eq!(stop, Stop::Reached);
}

/// Runs until enough pages were written.
fn branch(machine: &mut Machine) {
    while machine.pages_unsaved().expect("the engine works") < PAGES {
        run(machine, MILLI / 200);
    }
}

/// The time that `work` takes, over many repetitions of which each is prepared.
#[allow(
    clippy::disallowed_methods,
    reason = "a bench measures the host's time"
)]
fn timed<T>(
    subject: &mut T,
    times: u64,
    mut prepare: impl FnMut(&mut T),
    mut work: impl FnMut(&mut T),
) -> Duration {
    let mut total = Duration::ZERO;
    for _ in 0..times {
        prepare(subject);
        let begin = Instant::now();
        work(subject);
        total += begin.elapsed();
    }
    total
}

/// A machine, a moment of it, and one that is a branch later.
struct Subject {
    machine: Machine,
    saved: SavedMachine,
    ahead: SavedMachine,
}

impl Subject {
    fn new(config: &MachineConfig<'_>) -> Self {
        let mut machine = writer(config);
        // Forks share what RAM holds now until they write.
        machine.settle().expect("the engine works");
        let saved = machine.save().expect("it can be saved");
        branch(&mut machine);
        let ahead = machine.save().expect("it can be saved");
        Self {
            machine,
            saved,
            ahead,
        }
    }

    fn restore(&mut self) {
        self.machine
            .restore(&self.saved)
            .expect("it can be put back");
    }

    fn branch_again(&mut self) {
        self.restore();
        branch(&mut self.machine);
    }
}

fn machines(criterion: &mut Criterion) {
    for (how, command, sizes) in WRITERS {
        let source = "mkdir -p /tmp; head -c 3000000 /dev/urandom >/tmp/source; echo ready";
        let initrd = pack(&busybox_root(&format!(
            "{source}; while :; do {command}; done"
        )));
        for size in sizes {
            let name = format!("machine of {size} MiB, {PAGES} pages {how}");
            machine(criterion, &name, &config(size * MIB, &initrd));
        }
    }
}

fn machine(criterion: &mut Criterion, name: &str, config: &MachineConfig<'_>) {
    let mut group = criterion.benchmark_group(name);
    group.sample_size(30).sampling_mode(SamplingMode::Flat);
    let mut subject = LazyCell::new(|| Subject::new(config));
    let mut after_branch = |name, work: &mut dyn FnMut(&mut Subject)| {
        group.bench_function(name, |bencher| {
            bencher.iter_custom(|times| {
                timed(&mut *subject, times, Subject::branch_again, &mut *work)
            });
        });
    };
    let mut pairs = vec![[[1_u8; 4096], [2; 4096]]; PAGES];
    after_branch("plain copy", &mut |_| {
        pairs
            .iter_mut()
            .for_each(|[to, from]| black_box(to).copy_from_slice(from));
    });
    after_branch("restore", &mut Subject::restore);
    after_branch("save", &mut |subject| {
        drop(black_box(subject.machine.save()))
    });
    // Each works before it goes, and the next one has to undo that.
    let mut fork = None;
    group.bench_function("fork", |bencher| {
        let prepare = |fork: &mut Option<Machine>| fork.take().iter_mut().for_each(branch);
        let resume = |fork: &mut Option<Machine>| {
            *fork = Some(Machine::resume(config, &subject.ahead).expect("it can be made"));
        };
        bencher.iter_custom(|times| timed(&mut fork, times, prepare, resume));
    });
    group.bench_function("restore and 50 us of work", |bencher| {
        bencher.iter(|| {
            subject.restore();
            run(&mut subject.machine, MILLI / 20);
        });
    });
    group.finish();
}

criterion_group!(benches, machines, raft::worlds);
criterion_main!(benches);
