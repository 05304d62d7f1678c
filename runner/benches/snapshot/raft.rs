//! Snapshot benchmarks of three busy Raft nodes and a client, on Debian's kernel.

use std::cell::LazyCell;
use std::hint::black_box;

use chaosrun_simulator::host_memory::resident_bytes;
use chaosrun_simulator::run::cluster::HostResources;
use chaosrun_testkit::raft;
use chaosrun_vmm::machine::MachineEvent;
use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::world::{
    BootCache, World, WorldCommand, WorldEvent, WorldEventKind, WorldSnapshot,
};
use criterion::{Criterion, SamplingMode};

use super::guest::{MILLI, SECOND};
use super::{MIB, timed};

/// How many snapshots are retained to measure their memory.
const SNAPSHOTS: usize = 1_000;

fn busy_cluster() -> (World, WorldSnapshot) {
    let compiled = raft::compiled(&raft::SCENARIO.replace("KERNEL", "debian"));
    let resources = HostResources {
        boots: BootCache::enabled(None),
        ..HostResources::default()
    };
    let mut world = raft::world(&compiled, &Tape::new(1), resources);
    advance(&mut world, 5 * SECOND);
    assert!(
        world.counters().nodes[0].disks[0].flushes > 50,
        "the leader should be writing log entries"
    );
    let snapshot = world.snapshot().expect("take a snapshot");
    (world, snapshot)
}

fn advance(world: &mut World, ns: u64) -> Vec<WorldEvent> {
    let until = world.now().after(ns);
    while world.now() < until {
        world.step(until).expect("no engine error");
    }
    world.take_events()
}

/// Restarts the first node and runs until its program has recovered its log.
fn restart(world: &mut World) {
    for command in [
        WorldCommand::Kill { node: 0 },
        WorldCommand::Start { node: 0 },
    ] {
        world.command(command).expect("node 0 exists");
    }
    let mut console = Vec::new();
    while !String::from_utf8_lossy(&console).contains("raft: recovered") {
        for event in advance(world, MILLI) {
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
    let mut subject = LazyCell::new(busy_cluster);
    let restore =
        |(world, snapshot): &mut Subject| world.restore(snapshot).expect("restore the snapshot");
    let work = |subject: &mut Subject| {
        restore(subject);
        advance(&mut subject.0, 100 * MILLI);
    };
    let pause_others = |subject: &mut Subject| {
        work(subject);
        (1..4).for_each(|node| {
            subject
                .0
                .command(WorldCommand::Pause { node })
                .expect("pause the node")
        });
    };
    let mut bench = |name, prepare: &dyn Fn(&mut Subject), measured: fn(&mut Subject)| {
        group.bench_function(name, |bencher| {
            bencher.iter_custom(|times| timed(&mut *subject, times, prepare, measured));
        });
    };
    bench("restore after 100 ms", &work, restore);
    bench("snapshot after 100 ms", &work, |(world, _)| {
        drop(black_box(world.snapshot()))
    });
    bench("restart of a node", &pause_others, |(world, _)| {
        restart(world)
    });
    group.finish();
    if let Some(subject) = LazyCell::get_mut(&mut subject) {
        restore(subject);
        report_memory(&mut subject.0);
    }
}

fn report_memory(world: &mut World) {
    let (before, mut snapshots) = (resident_bytes(), Vec::new());
    for _ in 0..SNAPSHOTS {
        advance(world, 100 * MILLI);
        snapshots.push(world.snapshot().expect("take a snapshot"));
    }
    let grown = resident_bytes().saturating_sub(before) / MIB;
    println!("raft/{SNAPSHOTS} snapshots, 100 ms apart: {grown} MiB");
}
