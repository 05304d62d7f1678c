//! Worlds of real kernels that go back to checkpoints, compared with those that never stop: in the middle of
//! a boot, with open connections, disks that are written to, faults in effect, nodes that stand still or are
//! down.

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

/// What runs in the nodes: connections, and writes to disks.
const SERVER: &str = "while :; do nc -l -p 7 | md5sum; done & \
     while :; do dd if=/dev/urandom of=/dev/vda bs=4k count=5 conv=fsync,notrunc; sleep 0.05; done";
const CLIENT: &str = "while :; do dd if=/dev/urandom bs=1k count=40 | nc 10.0.0.1 7; sleep 0.05; \
                      dd if=/dev/vda of=/dev/null bs=16k count=4; done";
const PINGER: &str = "while :; do ping -c 1 -W 1 10.0.0.1; date; done";

/// How a world is made.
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

/// What is done at a moment, if anything.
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
    let mut moments: Vec<_> = planned
        .into_iter()
        .map(|(time, command)| (time * MILLI, Some(command)))
        .collect();
    moments.extend((0..25).map(|_| (stream.below(4 * SECOND), None)));
    moments.sort_by_key(|(time, _)| *time);
    moments
}

/// What a world shows at a moment: its state hash, and what happened since the one before.
#[derive(PartialEq, Eq)]
pub struct Shown {
    chain: u128,
    events: Vec<WorldEvent>,
}

pub fn pass(world: &mut World, (time, command): &(u64, Option<WorldCommand>)) -> Shown {
    while world.now().0 < *time {
        world.step(VirtTime(*time)).expect("the engines work");
    }
    let shown = Shown {
        chain: world.state_hash().unwrap().chain,
        events: whole_lines(world.take_events()),
    };
    if let Some(command) = command {
        world.command(command.clone()).unwrap();
    }
    shown
}

/// Joins what consoles show up to the ends of lines. A window ends in the midst of one now and then, and
/// where windows end depends on where somebody has stopped.
fn whole_lines(events: Vec<WorldEvent>) -> Vec<WorldEvent> {
    let mut joined: Vec<WorldEvent> = Vec::new();
    for event in events {
        let shown = |event: &WorldEvent| match &event.kind {
            WorldEventKind::Machine(MachineEvent::Console(bytes)) => Some(bytes.clone()),
            _ => None,
        };
        let mut of_node = joined.iter_mut().rev().filter(|e| e.node == event.node);
        let before = of_node.find(|before| shown(before).is_some());
        match (before, shown(&event)) {
            (Some(before), Some(more)) if !shown(before).is_some_and(|b| b.ends_with(b"\n")) => {
                let all = [shown(before).unwrap_or_default(), more].concat();
                before.kind = WorldEventKind::Machine(MachineEvent::Console(all));
            }
            _ => joined.push(event),
        }
    }
    joined
}

/// A checkpoint as it is in a file.
fn written(checkpoint: &WorldSnapshot) -> Vec<u8> {
    let mut bytes = Vec::new();
    checkpoint.write(&mut bytes).expect("there is room");
    bytes
}

fn read(bytes: &[u8], config: &WorldConfig) -> Result<WorldSnapshot, SnapshotReadError> {
    WorldSnapshot::read(&mut &bytes[..], config)
}

/// Runs a schedule once without stopping, and once with many jumps to where it was before.
fn round_trip(setup: Setup, stream: &mut Stream) {
    let schedule = schedule(stream);
    let mut whole = World::new(setup.config()).unwrap();
    let expected: Vec<Shown> = schedule
        .iter()
        .map(|moment| pass(&mut whole, moment))
        .collect();
    let chains: BTreeSet<u128> = expected.iter().map(|shown| shown.chain).collect();
    assert_eq!(
        chains.len(),
        schedule.len(),
        "there is something to compare"
    );
    let counters = whole.counters();
    assert!(
        counters.nodes[0].disks[0].flushes > 10 && counters.networks[0].switch.frames > 100,
        "disks and networks are busy: {counters:?}"
    );

    let mut world = World::new(setup.config()).unwrap();
    let mut kept: Vec<(usize, WorldSnapshot)> = Vec::new();
    let (mut at, mut jumps) = (0, 0);
    while at < schedule.len() {
        assert!(
            pass(&mut world, &schedule[at]) == expected[at],
            "moment {at} at {} ns, after {jumps} jumps",
            schedule[at].0
        );
        at += 1;
        // Behind the last moment the world would run on, and count more.
        if at < schedule.len() && stream.below(2) == 0 {
            // At a moment of its own, so that it is in the middle of things.
            let next = schedule[at].0;
            let moment = world.now().0 + stream.below(20 * MILLI);
            if moment < next {
                world.step(VirtTime(moment)).unwrap();
            }
            let checkpoint = world.snapshot().unwrap();
            kept.push(match stream.below(4) {
                0 => (at, read(&written(&checkpoint), &setup.config()).unwrap()),
                _ => (at, checkpoint),
            });
        }
        if jumps < 12 && !kept.is_empty() && stream.below(2) == 0 {
            jumps += 1;
            let recent = kept.len() - kept.len().min(4);
            let span = (kept.len() - recent) as u64;
            let (to, checkpoint) = &kept[recent + stream.below(span) as usize];
            world.restore(checkpoint).unwrap();
            at = *to;
        }
    }
    assert!(jumps >= 8, "only {jumps} jumps");
    assert!(world.counters() == counters);
}

/// Three tests, so that they run beside each other.
fn goes_back(setup: Setup) {
    round_trip(setup, &mut Tape::new(9).stream("checkpoints"));
}

#[test]
fn kernels_that_go_back_do_the_same_again() {
    goes_back(Setup {
        vcpus: [1, 2, 1],
        interleaving: Interleaving::default(),
        compile_after: 24,
        seed: 1,
        jobs: 1,
    });
}

#[test]
fn kernels_whose_processors_take_random_turns_do_the_same_again() {
    let random = Interleaving::Random {
        min: 1000,
        max: 90_000,
    };
    goes_back(Setup {
        vcpus: [4, 1, 2],
        interleaving: random,
        compile_after: 24,
        seed: 2,
        jobs: 2,
    });
}

#[test]
fn kernels_that_are_interpreted_do_the_same_again() {
    goes_back(Setup {
        vcpus: [1, 1, 1],
        interleaving: Interleaving::default(),
        compile_after: 0,
        seed: 3,
        jobs: 1,
    });
}

#[test]
fn forks_on_several_threads_share_what_they_have_and_disturb_nobody() {
    let setup = Setup {
        vcpus: [1, 2, 1],
        interleaving: Interleaving::default(),
        compile_after: 24,
        seed: 4,
        jobs: 1,
    };
    let mut parent = World::new(setup.config()).unwrap();
    pass(&mut parent, &(2 * SECOND, None));
    let checkpoint = parent.snapshot().unwrap();
    let moments: Vec<(u64, Option<WorldCommand>)> = (1..8)
        .map(|number| (2 * SECOND + number * 70 * MILLI, None))
        .collect();
    let go_on = |world: &mut World| -> Vec<Shown> {
        moments.iter().map(|moment| pass(world, moment)).collect()
    };
    let fork = |seed| {
        let config = Setup { seed, ..setup }.config();
        let mut fork = World::fork(config, &checkpoint).unwrap();
        go_on(&mut fork)
    };
    let (same, expected, other) = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..2).map(|_| scope.spawn(|| fork(4))).collect();
        let other = scope.spawn(|| fork(5));
        let expected = go_on(&mut parent);
        let same: Vec<Vec<Shown>> = threads
            .into_iter()
            .map(|thread| thread.join().unwrap())
            .collect();
        (same, expected, other.join().unwrap())
    });
    assert!(same.iter().all(|shown| *shown == expected));
    assert!(
        other.last() != expected.last(),
        "another tape decides otherwise"
    );
    // And the parent can go back to where they began.
    parent.restore(&checkpoint).unwrap();
    assert!(go_on(&mut parent) == expected);
}

#[test]
fn a_checkpoint_from_a_file_is_of_the_same_cluster_or_refused() {
    let setup = Setup {
        vcpus: [1, 1, 1],
        interleaving: Interleaving::default(),
        compile_after: 24,
        seed: 6,
        jobs: 1,
    };
    let mut world = World::new(setup.config()).unwrap();
    pass(&mut world, &(SECOND, None));
    let bytes = written(&world.snapshot().unwrap());
    assert!(read(&bytes, &setup.config()).is_ok());
    let others: [fn(&mut WorldConfig); 5] = [
        |config| drop(config.nodes.pop()),
        |config| config.nodes[0].vcpus = 2,
        // What the processor remembers of page tables leads beyond the end of this RAM.
        |config| config.nodes[1].memory = 2 << 20,
        |config| config.nodes[1].disks.clear(),
        |config| config.nodes[2].disks = vec![VirtualDisk::blank("data", 2 << 20).unwrap()],
    ];
    for (number, change) in others.into_iter().enumerate() {
        let mut config = setup.config();
        change(&mut config);
        let refused = read(&bytes, &config).map(|_| "it was taken");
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
fn coverage_follows_from_what_is_executed_and_changes_nothing() {
    let (programs, all) = (ways(CoverageScope::Programs), ways(CoverageScope::Kernel));
    assert!(all > 2 * programs, "{programs} and {all}");
}

/// How many ways are gone in a while, which are the same however that is done.
fn ways(covered: CoverageScope) -> usize {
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
        pass(&mut world, &until);
        let before = world.take_coverage();
        let checkpoint = world.snapshot().unwrap();
        // Each branch of a search begins so.
        world.restore(&checkpoint).unwrap();
        let shown = pass(&mut world, &then);
        (world, checkpoint, before, shown)
    };
    let (mut world, checkpoint, before, shown) = run(setup, covered);
    let ways = world.take_coverage();
    assert!(ways.len() > 500, "{} ways", ways.len());
    assert!(ways.iter().any(|gone| gone.times > 1));
    assert!(ways != before, "a moment has its own");
    // Neither whether it is noted makes a difference, nor what is compiled, nor on how many threads.
    let (mut without, _, nothing, same) = run(setup, CoverageScope::Nothing);
    assert!(shown == same && nothing.is_empty() && without.take_coverage().is_empty());
    for (compile_after, jobs) in [(0, 1), (1, 2)] {
        let other = Setup {
            compile_after,
            jobs,
            ..setup
        };
        let (mut other, _, early, same) = run(other, covered);
        assert!(shown == same && early == before, "{compile_after}, {jobs}");
        assert!(other.take_coverage() == ways, "{compile_after}, {jobs}");
    }
    // A fork has its own, and so has a world that goes back.
    let mut fork = World::fork(config(setup, covered), &checkpoint).unwrap();
    pass(&mut fork, &then);
    assert!(world.take_coverage().is_empty() && fork.take_coverage() == ways);
    world.restore(&checkpoint).unwrap();
    pass(&mut world, &then);
    assert!(world.take_coverage() == ways);
    ways.len()
}
