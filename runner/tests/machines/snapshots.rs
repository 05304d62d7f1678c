//! Snapshot restore and fork of worlds of Linux machines, compared with uninterrupted worlds.
//! Snapshots are taken during boots, open connections, disk writes and active faults, and while
//! nodes are paused or down.

use std::collections::BTreeSet;

use chaosrun_vmm::disk::{DiskFault, DiskFaultKind, VirtualDisk};
use chaosrun_vmm::engine::CoverageScope;
use chaosrun_vmm::machine::{Interleaving, MachineEvent};
use chaosrun_vmm::tape::{Stream, Tape};
use chaosrun_vmm::time::VirtTime;
use chaosrun_vmm::world::{
    BootCache, Chance, LinkFault, LinkFaultKind, NetworkConfig, SnapshotReadError, World,
    WorldCommand, WorldConfig, WorldEvent, WorldEventKind, WorldSnapshot,
};

use super::guest::{MILLI, SECOND};
use super::world::node;

/// The nodes' shell workloads: TCP connections and disk writes.
const SERVER: &str = "while :; do nc -l -p 7 | md5sum; done & \
     while :; do dd if=/dev/urandom of=/dev/vda bs=4k count=5 conv=fsync,notrunc; sleep 0.05; done";
const CLIENT: &str = "while :; do dd if=/dev/urandom bs=1k count=40 | nc 10.0.0.1 7; sleep 0.05; \
                      dd if=/dev/vda of=/dev/null bs=16k count=4; done";
const PINGER: &str = "while :; do ping -c 1 -W 1 10.0.0.1; date; done";

/// The parameters of a test world.
#[derive(Clone, Copy)]
struct Setup {
    vcpus: [u32; 3],
    interleaving: Interleaving,
    compile_after: u8,
    seed: u64,
    jobs: usize,
}

impl Setup {
    fn config(self) -> WorldConfig {
        let mut network = NetworkConfig::new("lan");
        network.shape.jitter_ns = MILLI / 2;
        let commands = [SERVER, CLIENT, PINGER];
        let nodes = (0..3).map(|index| {
            let mut node = node(index, commands[index]);
            node.vcpus = self.vcpus[index];
            node.interleaving = self.interleaving;
            node.engine_options.compile_after = self.compile_after;
            node
        });
        WorldConfig {
            tape: Tape::new(self.seed),
            nodes: nodes.collect(),
            networks: vec![network],
            jobs: self.jobs,
            boots: BootCache::disabled(),
        }
    }
}

/// Returns the times at which worlds are compared, each with an optional command to send then.
fn schedule(stream: &mut Stream) -> Vec<(u64, Option<WorldCommand>)> {
    let link = LinkFault {
        network: 0,
        from: vec![0],
        to: vec![1],
        kind: LinkFaultKind::Down,
    };
    let disk = DiskFault::always(DiskFaultKind::Slow {
        min: MILLI,
        max: 4 * MILLI,
    });
    let (node, torn) = (2, Chance::ALWAYS);
    let planned = [
        (300, WorldCommand::PowerLoss { node, torn }),
        (600, WorldCommand::Start { node }),
        (2000, WorldCommand::ArmLink { id: 1, fault: link }),
        (2200, WorldCommand::Pause { node: 1 }),
        (2400, WorldCommand::DisarmLink { id: 1 }),
        (
            2500,
            WorldCommand::ArmDisk {
                node: 0,
                disk: 0,
                id: 2,
                fault: disk,
            },
        ),
        (2600, WorldCommand::Resume { node: 1 }),
        (
            2800,
            WorldCommand::PowerLoss {
                node: 1,
                torn: Chance::NEVER,
            },
        ),
        (3000, WorldCommand::Start { node: 1 }),
    ];
    let mut steps: Vec<_> = planned
        .into_iter()
        .map(|(time, command)| (time * MILLI, Some(command)))
        .collect();
    steps.extend((0..25).map(|_| (stream.below(4 * SECOND), None)));
    steps.sort_by_key(|(time, _)| *time);
    steps
}

/// A world's state hash after a step, and the events since the previous step.
#[derive(PartialEq, Eq)]
pub struct Observed {
    chain: u128,
    events: Vec<WorldEvent>,
}

pub fn run_step(world: &mut World, (time, command): &(u64, Option<WorldCommand>)) -> Observed {
    while world.now().0 < *time {
        world.step(VirtTime(*time)).expect("no engine error");
    }
    let observed = Observed {
        chain: world.state_hash().unwrap().chain,
        events: whole_lines(world.take_events()),
    };
    if let Some(command) = command {
        world.command(command.clone()).unwrap();
    }
    observed
}

/// Joins console events into whole lines. A window can end in the middle of a line, and window
/// boundaries depend on where the caller stopped the world.
fn whole_lines(events: Vec<WorldEvent>) -> Vec<WorldEvent> {
    let mut joined: Vec<WorldEvent> = Vec::new();
    for event in events {
        let observed = |event: &WorldEvent| match &event.kind {
            WorldEventKind::Machine(MachineEvent::Console(bytes)) => Some(bytes.clone()),
            _ => None,
        };
        let mut of_node = joined.iter_mut().rev().filter(|e| e.node == event.node);
        let before = of_node.find(|before| observed(before).is_some());
        match (before, observed(&event)) {
            (Some(before), Some(more)) if !observed(before).is_some_and(|b| b.ends_with(b"\n")) => {
                let all = [observed(before).unwrap_or_default(), more].concat();
                before.kind = WorldEventKind::Machine(MachineEvent::Console(all));
            }
            _ => joined.push(event),
        }
    }
    joined
}

/// Serializes a snapshot.
fn serialize(snapshot: &WorldSnapshot) -> Vec<u8> {
    let mut bytes = Vec::new();
    snapshot.write(&mut bytes).expect("serialize the snapshot");
    bytes
}

fn read(bytes: &[u8], config: &WorldConfig) -> Result<WorldSnapshot, SnapshotReadError> {
    WorldSnapshot::read(&mut &bytes[..], config)
}

/// Runs a schedule once straight through and once with many restores, and compares every step.
fn round_trip(setup: Setup, stream: &mut Stream) {
    let schedule = schedule(stream);
    let mut whole = World::new(setup.config()).unwrap();
    let expected: Vec<Observed> = schedule
        .iter()
        .map(|time| run_step(&mut whole, time))
        .collect();
    let chains: BTreeSet<u128> = expected.iter().map(|observed| observed.chain).collect();
    assert_eq!(
        chains.len(),
        schedule.len(),
        "every step should have a different hash"
    );
    let counters = whole.counters();
    assert!(
        counters.nodes[0].disks[0].flushes > 10 && counters.networks[0].switch.frames > 100,
        "disks and networks should be busy: {counters:?}"
    );

    let mut world = World::new(setup.config()).unwrap();
    let mut snapshots: Vec<(usize, WorldSnapshot)> = Vec::new();
    let (mut at, mut restores) = (0, 0);
    while at < schedule.len() {
        assert!(
            run_step(&mut world, &schedule[at]) == expected[at],
            "step {at} at {} ns, after {restores} restores",
            schedule[at].0
        );
        at += 1;
        // No snapshot after the last step: running further would change the counters.
        if at < schedule.len() && stream.below(2) == 0 {
            // Advance to a random time between steps, so that the snapshot catches work in
            // progress.
            let next = schedule[at].0;
            let time = world.now().0 + stream.below(20 * MILLI);
            if time < next {
                world.step(VirtTime(time)).unwrap();
            }
            let snapshot = world.snapshot().unwrap();
            snapshots.push(match stream.below(4) {
                0 => (at, read(&serialize(&snapshot), &setup.config()).unwrap()),
                _ => (at, snapshot),
            });
        }
        if restores < 12 && !snapshots.is_empty() && stream.below(2) == 0 {
            restores += 1;
            let recent = snapshots.len() - snapshots.len().min(4);
            let span = (snapshots.len() - recent) as u64;
            let (to, snapshot) = &snapshots[recent + stream.below(span) as usize];
            world.restore(snapshot).unwrap();
            at = *to;
        }
    }
    assert!(restores >= 8, "only {restores} restores");
    assert!(world.counters() == counters);
}

/// The body of three separate tests, which can then run in parallel.
fn check_restores(setup: Setup) {
    round_trip(setup, &mut Tape::new(9).stream("checkpoints"));
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn restored_worlds_repeat_their_execution() {
    check_restores(Setup {
        vcpus: [1, 2, 1],
        interleaving: Interleaving::default(),
        compile_after: 24,
        seed: 1,
        jobs: 1,
    });
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn restored_worlds_with_random_interleaving_repeat_their_execution() {
    let random = Interleaving::Random {
        min: 1000,
        max: 90_000,
    };
    check_restores(Setup {
        vcpus: [4, 1, 2],
        interleaving: random,
        compile_after: 24,
        seed: 2,
        jobs: 2,
    });
}

#[test]
#[ignore = "takes minutes"]
fn restored_interpreted_worlds_repeat_their_execution() {
    check_restores(Setup {
        vcpus: [1, 1, 1],
        interleaving: Interleaving::default(),
        compile_after: 0,
        seed: 3,
        jobs: 1,
    });
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn forks_on_several_threads_do_not_affect_each_other_or_the_parent() {
    let setup = Setup {
        vcpus: [1, 2, 1],
        interleaving: Interleaving::default(),
        compile_after: 24,
        seed: 4,
        jobs: 1,
    };
    let mut parent = World::new(setup.config()).unwrap();
    run_step(&mut parent, &(2 * SECOND, None));
    let snapshot = parent.snapshot().unwrap();
    let steps: Vec<(u64, Option<WorldCommand>)> = (1..8)
        .map(|number| (2 * SECOND + number * 70 * MILLI, None))
        .collect();
    let advance = |world: &mut World| -> Vec<Observed> {
        steps.iter().map(|time| run_step(world, time)).collect()
    };
    let fork = |seed| {
        let config = Setup { seed, ..setup }.config();
        let mut fork = World::fork(config, &snapshot).unwrap();
        advance(&mut fork)
    };
    let (same, expected, other) = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..2).map(|_| scope.spawn(|| fork(4))).collect();
        let other = scope.spawn(|| fork(5));
        let expected = advance(&mut parent);
        let same: Vec<Vec<Observed>> = threads
            .into_iter()
            .map(|thread| thread.join().unwrap())
            .collect();
        (same, expected, other.join().unwrap())
    });
    assert!(same.iter().all(|observed| *observed == expected));
    assert!(
        other.last() != expected.last(),
        "another tape should give another run"
    );
    // The parent can still restore the snapshot that the forks started from.
    parent.restore(&snapshot).unwrap();
    assert!(advance(&mut parent) == expected);
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_serialized_snapshot_of_another_cluster_is_refused() {
    let setup = Setup {
        vcpus: [1, 1, 1],
        interleaving: Interleaving::default(),
        compile_after: 24,
        seed: 6,
        jobs: 1,
    };
    let mut world = World::new(setup.config()).unwrap();
    run_step(&mut world, &(SECOND, None));
    let bytes = serialize(&world.snapshot().unwrap());
    assert!(read(&bytes, &setup.config()).is_ok());
    let others: [fn(&mut WorldConfig); 5] = [
        |config| drop(config.nodes.pop()),
        |config| config.nodes[0].vcpus = 2,
        // The saved TLB entries point past the end of this RAM.
        |config| config.nodes[1].memory = 2 << 20,
        |config| config.nodes[1].disks.clear(),
        |config| config.nodes[2].disks = vec![VirtualDisk::blank("data", 2 << 20).unwrap()],
    ];
    for (number, change) in others.into_iter().enumerate() {
        let mut config = setup.config();
        change(&mut config);
        let refused = read(&bytes, &config).map(|_| "the snapshot was accepted");
        assert!(
            matches!(refused, Err(SnapshotReadError::Other(_))),
            "{number}: {refused:?}"
        );
    }
    for length in [0, 7, 8, 30, 5000, bytes.len() / 2, bytes.len() - 1] {
        assert!(
            read(&bytes[..length], &setup.config()).is_err(),
            "{length} bytes"
        );
    }
}

#[test]
#[ignore = "takes minutes"]
fn coverage_is_deterministic_and_does_not_affect_execution() {
    let (programs, all) = (
        count_edges(CoverageScope::Programs),
        count_edges(CoverageScope::Kernel),
    );
    assert!(all > 2 * programs, "{programs} and {all}");
}

/// Returns the number of edges covered in 200 ms, and asserts that the edges do not depend on how
/// the world is executed.
fn count_edges(covered: CoverageScope) -> usize {
    let setup = Setup {
        vcpus: [1, 2, 1],
        interleaving: Interleaving::default(),
        compile_after: 24,
        seed: 7,
        jobs: 1,
    };
    let config = |setup: Setup, coverage| {
        let mut config = setup.config();
        for node in &mut config.nodes {
            node.engine_options.coverage = coverage;
        }
        config
    };
    let (until, then) = ((2 * SECOND, None), (2 * SECOND + 200 * MILLI, None));
    let run = |setup, coverage| {
        let mut world = World::new(config(setup, coverage)).unwrap();
        run_step(&mut world, &until);
        let before = world.take_coverage();
        let snapshot = world.snapshot().unwrap();
        // Each branch of a search starts with a restore.
        world.restore(&snapshot).unwrap();
        let observed = run_step(&mut world, &then);
        (world, snapshot, before, observed)
    };
    let (mut world, snapshot, before, observed) = run(setup, covered);
    let edges = world.take_coverage();
    assert!(edges.len() > 500, "{} edges", edges.len());
    assert!(edges.iter().any(|hit| hit.times > 1));
    assert!(
        edges != before,
        "each interval should have its own coverage"
    );
    // Collecting coverage does not change execution, and neither the JIT nor the thread count
    // changes coverage.
    let (mut without, _, nothing, same) = run(setup, CoverageScope::Nothing);
    assert!(observed == same && nothing.is_empty() && without.take_coverage().is_empty());
    for (compile_after, jobs) in [(0, 1), (1, 2)] {
        let other = Setup {
            compile_after,
            jobs,
            ..setup
        };
        let (mut other, _, early, same) = run(other, covered);
        assert!(
            observed == same && early == before,
            "{compile_after}, {jobs}"
        );
        assert!(other.take_coverage() == edges, "{compile_after}, {jobs}");
    }
    // A fork and a restored world each collect the same coverage again, independently.
    let mut fork = World::fork(config(setup, covered), &snapshot).unwrap();
    run_step(&mut fork, &then);
    assert!(world.take_coverage().is_empty() && fork.take_coverage() == edges);
    world.restore(&snapshot).unwrap();
    run_step(&mut world, &then);
    assert!(world.take_coverage() == edges);
    edges.len()
}
