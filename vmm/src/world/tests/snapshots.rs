//! Tests that restored, branched and forked worlds match uninterrupted ones.

use super::*;
use crate::disk::{DiskFault, DiskFaultKind};
use crate::tape::Stream;

const NODES: usize = 4;
/// The number of steps in a schedule. Each compares the worlds and issues a command.
const STEPS: usize = 30;

/// Nodes that exchange random frames and write to their disks.
fn chatterers() -> Vec<NodeScript> {
    let script = |index| {
        let mut acts = vec![(index as u64, ScriptAction::Chatter(NODES, 60 * MICRO))];
        for number in 0..20 {
            let time = 300 * MICRO * (number + 1);
            acts.push((time, ScriptAction::Write(number % 9, number as u8 + 1)));
            if number % 4 == 3 {
                acts.push((time, ScriptAction::Flush));
            }
            acts.push((time + MICRO, ScriptAction::Read(number % 9)));
        }
        NodeScript {
            answers: true,
            seed: 77,
            ..NodeScript::new(index, acts)
        }
    };
    (0..NODES).map(script).collect()
}

/// A network on which every frame needs a decision.
fn jittery() -> NetworkConfig {
    let mut network = plain();
    network.shape.jitter_ns = 300 * MICRO;
    network
}

/// Draws a random command.
fn command(stream: &mut Stream) -> WorldCommand {
    let node = stream.below(NODES as u64) as usize;
    match stream.below(11) {
        0 => WorldCommand::Kill { node },
        1 => WorldCommand::PowerLoss {
            node,
            torn: Chance::ALWAYS,
        },
        2 | 3 => WorldCommand::Start { node },
        4 => WorldCommand::Pause { node },
        5 => WorldCommand::Resume { node },
        6 => WorldCommand::Drift {
            node,
            ppb: stream.below(1_000_000) as i64,
        },
        7 => WorldCommand::Control {
            node,
            bytes: b"hello".to_vec(),
        },
        8 => WorldCommand::ArmDisk {
            node,
            disk: 0,
            id: 1,
            fault: DiskFault::always(DiskFaultKind::ReadError),
        },
        9 => WorldCommand::DisarmDisk {
            node,
            disk: 0,
            id: 1,
        },
        _ => WorldCommand::SetDateOffset {
            node,
            moved_ns: stream.below(1000) as i64,
        },
    }
}

/// Draws a schedule of timed commands.
fn schedule(stream: &mut Stream) -> Vec<(u64, WorldCommand)> {
    let mut time = 0;
    let mut next = || {
        time += 1 + stream.below(600 * MICRO);
        (time, command(stream))
    };
    (0..STEPS).map(|_| next()).collect()
}

/// A world's state hash, events and counters at one time.
type WorldObservation = (u128, Vec<WorldEvent>, WorldCounters);

/// Runs to a step of the schedule, observes the world, and issues the step's command.
fn pass(world: &mut World, (time, command): &(u64, WorldCommand)) -> WorldObservation {
    run_to(world, *time);
    let shown = (
        world.state_hash().unwrap().chain,
        world.take_events(),
        world.counters(),
    );
    world.command(command.clone()).unwrap();
    shown
}

#[test]
#[ignore = "merge: takes seconds"]
fn a_restored_world_equals_an_uninterrupted_one() {
    rounds(5, 40);
}

#[test]
#[ignore = "takes minutes"]
fn a_thousand_restored_worlds_equal_uninterrupted_ones() {
    rounds(6, 1000);
}

/// Runs `count` worlds without interruption, then again with random snapshots and restores.
fn rounds(choices: u64, count: u64) {
    let mut all = Tape::new(choices).stream("rounds");
    for seed in 0..count {
        let schedule = schedule(&mut all);
        let mut whole = world(chatterers(), jittery(), seed, 1);
        let expected: Vec<WorldObservation> =
            schedule.iter().map(|time| pass(&mut whole, time)).collect();
        let chains: std::collections::BTreeSet<u128> =
            expected.iter().map(|shown| shown.0).collect();
        assert_eq!(chains.len(), STEPS, "there is something to compare");

        let mut world = world(chatterers(), jittery(), seed, 1 + seed as usize % 2);
        let mut snapshots = vec![(0, world.snapshot().unwrap())];
        let (mut at, mut jumps) = (0, 0);
        while at < STEPS {
            assert!(
                pass(&mut world, &schedule[at]) == expected[at],
                "seed {seed}: step {at} after {jumps} restores"
            );
            at += 1;
            if all.below(2) == 0 {
                snapshots.push((at, world.snapshot().unwrap()));
            }
            if jumps < 20 && all.below(3) == 0 {
                jumps += 1;
                // This may also jump forward, since all snapshots are from one timeline.
                let (to, snapshot) = &snapshots[all.below(snapshots.len() as u64) as usize];
                world.restore(snapshot).unwrap();
                at = *to;
            }
        }
        assert!(jumps > 0, "seed {seed}");
    }
}

#[test]
fn a_fork_continues_with_its_own_tape() {
    let mut stream = Tape::new(6).stream("forks");
    let schedule = schedule(&mut stream);
    let (before, after) = schedule.split_at(STEPS / 2);
    let mut parent = world(chatterers(), jittery(), 1, 1);
    for time in before {
        pass(&mut parent, time);
    }
    let snapshot = parent.snapshot().unwrap();
    let fork = |tape| {
        let mut fork = world_off(chatterers(), jittery(), tape, 1);
        fork.restore(&snapshot).unwrap();
        fork
    };
    let continue_run = |mut world: World| -> Vec<WorldObservation> {
        after.iter().map(|time| pass(&mut world, time)).collect()
    };
    // Forks on several threads affect neither each other nor the parent.
    let same = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..4)
            .map(|_| scope.spawn(|| continue_run(fork(Tape::new(1)))))
            .collect();
        let join = |thread: std::thread::ScopedJoinHandle<'_, _>| thread.join().unwrap();
        threads.into_iter().map(join).collect::<Vec<_>>()
    });
    let other = continue_run(fork(Tape::new(2)));
    // A world with a different history branches from the snapshot.
    let mut branch = world(chatterers(), jittery(), 3, 1);
    pass(&mut branch, &schedule[0]);
    branch.branch(&snapshot, &Tape::new(2)).unwrap();
    assert!(continue_run(branch) == other, "a branch equals a fork");
    let expected = continue_run(parent);
    assert!(same.iter().all(|shown| *shown == expected));
    assert!(other != expected, "a different tape gives a different run");
}

#[test]
fn restore_recomputes_the_lookahead() {
    let send = ScriptAction::Send(0, frame(mac(1), mac(0), &[2]));
    let scripts = vec![
        NodeScript::new(0, vec![(3 * MILLI, send)]),
        NodeScript::new(1, vec![]),
    ];
    let mut world = world(scripts, plain(), 1, 1);
    run_to(&mut world, MILLI);
    let snapshot = world.snapshot().unwrap();
    // With node 1 down, no link bounds the lookahead of node 0.
    world.command(WorldCommand::Kill { node: 1 }).unwrap();
    run_to(&mut world, 2 * MILLI);
    world.restore(&snapshot).unwrap();
    run_to(&mut world, 30 * MILLI);
    let heard = messages(&mut world);
    assert!(
        matches!(&heard[..], [(time, 1, _)] if (4 * MILLI..5 * MILLI).contains(time)),
        "{heard:?}"
    );
}

#[test]
fn a_failed_restore_poisons_the_world() {
    let mut scripts = chatterers();
    scripts[2].refuses = true;
    let mut world = world(scripts, plain(), 1, 1);
    run_to(&mut world, MILLI);
    let snapshot = world.snapshot().unwrap();
    assert!(matches!(
        world.restore(&snapshot),
        Err(WorldError::Machine { node, .. }) if node == "n2"
    ));
    let poisoned = |result: Result<(), WorldError>| matches!(result, Err(WorldError::Poisoned));
    assert!(poisoned(world.step(VirtTime(2 * MILLI))));
    assert!(poisoned(world.command(WorldCommand::Kill { node: 0 })));
    assert!(poisoned(world.state_hash().map(drop)));
    assert!(poisoned(world.snapshot().map(drop)));
    assert!(poisoned(world.restore(&snapshot)));
}

#[test]
#[ignore = "merge: takes seconds"]
fn an_override_of_a_decision_changes_nothing_before_it_is_taken() {
    // At each step: the state hash, and the number of frames sent from node 0 to node 1.
    let course = |tape: Tape| -> Vec<(u128, u64)> {
        // Otherwise a frame that waits for its predecessor could hide the changed jitter.
        let mut network = jittery();
        network.shape.overtake = true;
        let mut world = world_off(chatterers(), network, tape, 1);
        world.start_all().unwrap();
        let look = |step: u64| {
            run_to(&mut world, step * 40 * MICRO);
            let links = &world.counters().networks[0].links;
            (world.state_hash().unwrap().chain, links[0].counters.sent)
        };
        (1..150).map(look).collect()
    };
    let mut choices = Tape::new(3).stream("overrides");
    for seed in 0..30 {
        let plain = course(Tape::new(seed));
        let number = choices.below(plain[plain.len() - 1].1);
        let mut tape = Tape::new(seed);
        tape.set("net/lan/n0->n1/jitter", number, choices.below(300 * MICRO));
        let differs = plain
            .iter()
            .zip(course(tape))
            .position(|(one, other)| *one != other);
        let taken = plain.iter().position(|(_, sent)| *sent > number);
        assert_eq!(differs, taken, "seed {seed}, decision {number}");
    }
}
