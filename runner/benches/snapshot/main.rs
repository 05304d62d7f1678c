//! Benchmarks of snapshot save, restore and fork: `cargo bench -p chaosrun --bench snapshot`.
//!
//! A Linux guest writes to a tmpfs file and is restored after about 500 dirty pages, at several RAM
//! sizes, with a plain copy of as many pages as the baseline. The cluster of `scenarios/raft.kdl`
//! is measured as well.

use std::cell::LazyCell;
use std::hint::black_box;
use std::time::{Duration, Instant};

use chaosrun_vmm::machine::{
    Machine, MachineConfig, MachineInput, MachineOutputKind, MachineStop, VmSnapshot,
};
use criterion::{Criterion, SamplingMode, criterion_group, criterion_main};

mod raft;

use chaosrun_testkit::guest;

use guest::{MILLI, QUIET, SECOND, busybox_root, pack, tiny};

// The allocator of the chaosrun binary, so that the figures apply to the binary.
use chaosrun_allocator as _;

/// Pages that a branch dirties.
const PAGES: usize = 500;
const MIB: u64 = 1 << 20;
/// Guest RAM sizes in MiB.
const SIZES: [u64; 4] = [64, 128, 512, 2048];

/// Guest commands that overwrite whole pages with new bytes. The first is so quick that the pages
/// are still in the host's caches. The second takes 20 ms of host time, in which other tenants of a
/// shared host evict them.
const WRITERS: [(&str, &str); 2] = [
    (
        "copied",
        "for s in 0 1; do dd if=/tmp/source of=/tmp/file bs=64k skip=$s conv=notrunc 2>/dev/null; done",
    ),
    (
        "computed",
        "dd if=/dev/urandom of=/tmp/file bs=64k count=30 conv=notrunc 2>/dev/null",
    ),
];

/// The configuration of a benchmarked machine.
fn config(memory: u64, initrd: &[u8]) -> MachineConfig<'_> {
    MachineConfig {
        memory,
        initrd: Some(initrd),
        cmdline: QUIET.to_owned(),
        ..MachineConfig::new(tiny())
    }
}

/// Boots a machine until it prints `ready`.
fn booted(config: &MachineConfig<'_>) -> Machine {
    let mut machine = Machine::new(config).expect("create the machine");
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
    let stop = machine.run_until(until).expect("no engine error");
    assert_eq!(stop, MachineStop::Reached);
}

/// Runs until [`PAGES`] pages are dirty.
fn branch(machine: &mut Machine) {
    while machine.dirty_pages().expect("no engine error") < PAGES {
        run(machine, MILLI / 200);
    }
}

/// Returns the total time of `times` calls of `work`, each after an untimed `prepare`.
#[allow(
    clippy::disallowed_methods,
    reason = "wall time is what a benchmark measures"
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

/// A machine, a snapshot of it, and a second snapshot taken one branch later.
struct Subject {
    machine: Machine,
    saved: VmSnapshot,
    ahead: VmSnapshot,
}

impl Subject {
    fn new(config: &MachineConfig<'_>) -> Self {
        let mut machine = booted(config);
        // Forks share the current RAM contents copy-on-write.
        machine.share_ram().expect("no engine error");
        let saved = machine.save().expect("take a snapshot");
        branch(&mut machine);
        let ahead = machine.save().expect("take a snapshot");
        Self {
            machine,
            saved,
            ahead,
        }
    }

    fn restore(&mut self) {
        self.machine
            .restore(&self.saved)
            .expect("restore the snapshot");
    }

    fn save(&mut self) {
        drop(black_box(self.machine.save()));
    }

    fn branch_again(&mut self) {
        self.restore();
        branch(&mut self.machine);
    }
}

fn machines(criterion: &mut Criterion) {
    for (how, command) in WRITERS {
        let source = "mkdir -p /tmp; head -c 3000000 /dev/urandom >/tmp/source; echo ready";
        let initrd = pack(&busybox_root(&format!(
            "{source}; while :; do {command}; done"
        )));
        let name = format!("machine of 128 MiB, {PAGES} pages {how}");
        if machine(criterion, &name, &config(128 * MIB, &initrd)) {
            sizes(how, &initrd);
        }
    }
}

/// Prints the medians for all RAM sizes. The measurements are interleaved, because host noise is
/// larger than the differences between sizes.
fn sizes(how: &str, initrd: &[u8]) {
    let mut subjects = SIZES.map(|size| Subject::new(&config(size * MIB, initrd)));
    for (name, work) in [
        ("restore", Subject::restore as fn(&mut Subject)),
        ("save", Subject::save),
    ] {
        let mut times = SIZES.map(|_| Vec::new());
        for _ in 0..30 {
            for (subject, times) in subjects.iter_mut().zip(&mut times) {
                times.extend((0..8).map(|_| timed(subject, 1, Subject::branch_again, work)));
            }
        }
        let medians = times.map(|mut times| {
            times.sort_unstable();
            times[times.len() / 2].as_micros()
        });
        println!("machines of {SIZES:?} MiB, {PAGES} pages {how}/{name}: {medians:?} us");
    }
}

/// Runs the benchmark group of one machine. Returns whether criterion's filter selected any of it.
fn machine(criterion: &mut Criterion, name: &str, config: &MachineConfig<'_>) -> bool {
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
    after_branch("save", &mut Subject::save);
    // Each fork dirties pages before it is dropped, so that the next fork has to revert them.
    let mut fork = None;
    group.bench_function("fork", |bencher| {
        let prepare = |fork: &mut Option<Machine>| fork.take().iter_mut().for_each(branch);
        let resume = |fork: &mut Option<Machine>| {
            *fork = Some(Machine::resume(config, &subject.ahead).expect("create the machine"));
        };
        bencher.iter_custom(|times| timed(&mut fork, times, prepare, resume));
    });
    group.finish();
    LazyCell::get(&subject).is_some()
}

/// Times a minimal branch: restore, inject an ARP request (RFC 826), and run until the reply.
fn packets(criterion: &mut Criterion) {
    let (other, ask) = ([2, 0, 0, 0, 0, 2], [8, 6, 0, 1, 8, 0, 6, 4, 0, 1]);
    let bytes = [
        &[0xff; 6][..],
        &other,
        &ask,
        &other,
        &[10, 0, 0, 2],
        &[0; 6],
        &[10, 0, 0, 1],
    ]
    .concat();
    let mut subject = LazyCell::new(|| {
        let script = "ip addr add 10.0.0.1/24 dev eth0; ip link set eth0 up; echo ready; sleep 100";
        let initrd = pack(&busybox_root(script));
        let mut machine = booted(&MachineConfig {
            nics: vec![[2, 0, 0, 0, 0, 1]],
            ..config(128 * MIB, &initrd)
        });
        machine.take_outputs();
        (machine.save().expect("take a snapshot"), machine)
    });
    criterion.bench_function(
        "machine of 128 MiB/restore, a packet and its answer",
        |bencher| {
            let (saved, machine) = &mut *subject;
            bencher.iter(|| {
                machine.restore(saved).expect("restore the snapshot");
                machine.input(MachineInput::Frame {
                    nic: 0,
                    bytes: bytes.clone(),
                });
                run(machine, MILLI);
                let outputs = machine.take_outputs();
                assert!(
                    outputs
                        .iter()
                        .any(|output| matches!(output.kind, MachineOutputKind::Frame { .. }))
                );
            });
        },
    );
}

criterion_group!(benches, machines, packets, raft::worlds);
criterion_main!(benches);
