//! Checkpoints of three Raft nodes and a client that are at work, on Debian's kernel.

use std::cell::LazyCell;
use std::hint::black_box;

use chaosrun::run::cluster::HostResources;
use chaosrun::run::host_memory::resident_bytes;
use chaosrun_testkit::raft;
use chaosrun_vmm::machine::MachineEvent;
use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::world::{
    BootCache, World, WorldCommand, WorldEvent, WorldEventKind, WorldSnapshot,
};
use criterion::{Criterion, SamplingMode};

use super::guest::{MILLI, SECOND};
use super::{MIB, timed};

/// Checkpoints that are kept to see how much memory they take.
const KEPT: usize = 1_000;

fn at_work() -> (World, WorldSnapshot) {
    let compiled = raft::compiled(&raft::SCENARIO.replace("KERNEL", "debian"));
    let means = HostResources {
        boots: BootCache::enabled(None),
        ..HostResources::default()
    };
    let mut world = raft::world(&compiled, &Tape::new(1), means);
    go_on(&mut world, 5 * SECOND);
    assert!(
        world.counters().nodes[0].disks[0].flushes > 50,
        "entries are written"
    );
    let checkpoint = world.snapshot().expect("it can be saved");
    (world, checkpoint)
}

fn go_on(world: &mut World, ns: u64) -> Vec<WorldEvent> {
    let until = world.now().after(ns);
    while world.now() < until {
        world.step(until).expect("the engines work");
    }
    world.take_events()
}

/// Starts the first node anew, and goes on until its program has read its log.
fn restart(world: &mut World) {
    for command in [
        WorldCommand::Kill { node: 0 },
        WorldCommand::Start { node: 0 },
    ] {
        world.command(command).expect("there is such a node");
    }
    let mut console = Vec::new();
    while !String::from_utf8_lossy(&console).contains("raft: recovered") {
        for event in go_on(world, MILLI) {
            if let WorldEventKind::Machine(MachineEvent::Console(bytes)) = event.kind {
                console.extend(bytes);
            }
        }
    }
}

pub fn worlds(criterion: &mut Criterion) {
    type Subject = (World, WorldSnapshot);
    let mut group = criterion.benchmark_group("raft");
    group.sample_size(30).sampling_mode(SamplingMode::Flat);
    let mut subject = LazyCell::new(at_work);
    let restore =
        |(world, checkpoint): &mut Subject| world.restore(checkpoint).expect("it can be put back");
    let work = |subject: &mut Subject| {
        restore(subject);
        go_on(&mut subject.0, 100 * MILLI);
    };
    let leave_alone = |subject: &mut Subject| {
        work(subject);
        (1..4).for_each(|node| {
            subject
                .0
                .command(WorldCommand::Pause { node })
                .expect("it runs")
        });
    };
    let mut bench = |name, prepare: &dyn Fn(&mut Subject), measured: fn(&mut Subject)| {
        group.bench_function(name, |bencher| {
            bencher.iter_custom(|times| timed(&mut *subject, times, prepare, measured));
        });
    };
    bench("restore after 100 ms", &work, restore);
    bench("checkpoint after 100 ms", &work, |(world, _)| {
        drop(black_box(world.snapshot()))
    });
    bench("restart of a node", &leave_alone, |(world, _)| {
        restart(world)
    });
    group.finish();
    if let Some(subject) = LazyCell::get_mut(&mut subject) {
        restore(subject);
        tell_memory(&mut subject.0);
    }
}

fn tell_memory(world: &mut World) {
    let (before, mut kept) = (resident_bytes(), Vec::new());
    for _ in 0..KEPT {
        go_on(world, 100 * MILLI);
        kept.push(world.snapshot().expect("it can be saved"));
    }
    let grown = resident_bytes().saturating_sub(before) / MIB;
    println!("raft/{KEPT} checkpoints, 100 ms apart: {grown} MiB");
}
