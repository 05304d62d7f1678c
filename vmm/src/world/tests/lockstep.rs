//! Tests of lockstep windows: exact arrival times, and independence from threads and step sizes.

use super::*;

/// A script entry that sends a frame containing `byte` at `time`.
fn sends(time: u64, from: usize, to: usize, byte: u8) -> (u64, ScriptAction) {
    (
        time,
        ScriptAction::Send(0, frame(mac(to), mac(from), &[byte])),
    )
}

/// How long a frame of this many bytes takes on the default link.
fn travel(len: u64) -> u64 {
    MILLI + (len * 8).div_ceil(10)
}

#[test]
fn a_frame_arrives_at_the_exact_moment_whatever_the_receiver_does() {
    let idle = NodeScript::new(1, vec![]);
    let sleepy = NodeScript::new(1, vec![(30 * MILLI, ScriptAction::Flush)]);
    let busy = NodeScript::new(
        1,
        (0..4000).map(|n| (n * 1111, ScriptAction::Flush)).collect(),
    );
    for receiver in [idle, sleepy, busy] {
        let sender = NodeScript::new(0, vec![sends(1000, 0, 1, 42)]);
        let mut world = world(vec![sender, receiver], plain(), 1, 1);
        run_to(&mut world, 50 * MILLI);
        let messages = messages(&mut world);
        let expected = 1000 + travel(15);
        let within = expected..expected + 2 * STEP;
        assert!(
            messages.len() == 1 && within.contains(&messages[0].0),
            "{messages:?}"
        );
        assert!(
            messages[0].2.starts_with("frame Some(42) at 100"),
            "{messages:?}"
        );
    }
}

#[test]
fn windows_extend_to_the_lookahead() {
    let lengths = |scripts: Vec<NodeScript>, until: u64| {
        let mut world = world(scripts, plain(), 1, 1);
        let mut ends = Vec::new();
        while world.now() < VirtTime(until) {
            world.step(VirtTime(until)).unwrap();
            ends.push(world.now().0);
        }
        ends
    };
    let idle = || vec![NodeScript::new(0, vec![]), NodeScript::new(1, vec![])];
    // All nodes are idle: one window.
    assert_eq!(lengths(idle(), 3600 * SECOND), [3600 * SECOND]);
    // One node wakes up late, twice.
    let mut late = idle();
    late[0].acts = vec![
        (SECOND, ScriptAction::Flush),
        (2 * SECOND, ScriptAction::Flush),
    ];
    let ends = [SECOND + MILLI, 2 * SECOND + MILLI, 5 * SECOND];
    assert_eq!(lengths(late, 5 * SECOND), ends);
    // A single node has no lookahead, so the maximum window applies.
    let alone = vec![NodeScript::new(
        0,
        (0..30 * MILLI)
            .step_by(1000)
            .map(|n| (n, ScriptAction::Flush))
            .collect(),
    )];
    assert_eq!(
        lengths(alone, 30 * MILLI),
        [10 * MILLI, 20 * MILLI, 30 * MILLI]
    );
    // Even a 1 ns step is one non-empty window.
    assert!(lengths(idle(), 1).len() == 1);
}

/// Five nodes that exchange frames endlessly over a lossy network.
fn noisy_world(seed: u64, jobs: usize) -> World {
    let often = Chance::new(1, 20);
    let network = NetworkConfig {
        shape: LinkShape {
            latency_ns: 50 * MICRO,
            jitter_ns: 20 * MICRO,
            bandwidth_bps: 100_000_000,
            loss: often,
            duplicate: often,
            corrupt: often,
            reorder: often,
            reorder_window_ns: 200 * MICRO,
            ..LinkShape::default()
        },
        ..plain()
    };
    let scripts = (0..5)
        .map(|index| NodeScript {
            answers: true,
            seed,
            ..NodeScript::new(
                index,
                vec![(index as u64, ScriptAction::Chatter(5, 60 * MICRO))],
            )
        })
        .collect();
    world(scripts, network, seed, jobs)
}

/// A fixed schedule of faults for [`noisy_world`].
fn fault_schedule() -> Vec<(u64, WorldCommand)> {
    let fault = |kind| LinkFault {
        network: 0,
        from: vec![0, 1, 2],
        to: vec![2, 3, 4],
        kind,
    };
    let flap = LinkFaultKind::Flap {
        down: (100 * MICRO, 300 * MICRO),
        up: (100 * MICRO, 900 * MICRO),
    };
    let commands = vec![
        (
            700 * MICRO,
            WorldCommand::Drift {
                node: 1,
                ppb: 40_000_000,
            },
        ),
        (MILLI, WorldCommand::Pause { node: 2 }),
        (
            1_500 * MICRO,
            WorldCommand::ArmLink {
                id: 7,
                fault: fault(flap),
            },
        ),
        (2 * MILLI, WorldCommand::Resume { node: 2 }),
        (2_345_678, WorldCommand::Kill { node: 4 }),
        (
            3 * MILLI,
            WorldCommand::Drift {
                node: 1,
                ppb: -70_000_000,
            },
        ),
        (3 * MILLI, WorldCommand::Start { node: 4 }),
        (
            3_100_001,
            WorldCommand::Control {
                node: 0,
                bytes: vec![b'x'],
            },
        ),
        (4 * MILLI, WorldCommand::DisarmLink { id: 7 }),
        (4 * MILLI, WorldCommand::Start { node: 3 }),
        (
            5 * MILLI,
            WorldCommand::ArmLink {
                id: 8,
                fault: fault(LinkFaultKind::Down),
            },
        ),
        (
            6 * MILLI,
            WorldCommand::PowerLoss {
                node: 0,
                torn: Chance::new(1, 2),
            },
        ),
    ];
    commands
}

/// Runs the fault schedule for 8 ms in steps of at most `cut`. Returns the state hash at each
/// millisecond, the events and the counters.
fn run_with_faults(mut world: World, cut: u64) -> (Vec<StateHash>, Vec<WorldEvent>, WorldCounters) {
    let (mut hashes, mut events) = (Vec::new(), Vec::new());
    let mut mishaps = fault_schedule().into_iter().peekable();
    for milli in 1..=8 {
        while world.now().0 < milli * MILLI {
            let due = mishaps.peek().map_or(u64::MAX, |(time, _)| *time);
            let until = (world.now().0 + cut).min(due).min(milli * MILLI);
            world.step(VirtTime(until)).unwrap();
            if world.now().0 == due {
                world.command(mishaps.next().unwrap().1).unwrap();
            }
            events.extend(world.take_events());
        }
        hashes.push(world.state_hash().unwrap());
    }
    (hashes, events, world.counters())
}

#[test]
fn the_number_of_threads_makes_no_difference() {
    let one = run_with_faults(noisy_world(3, 1), u64::MAX / 4);
    assert!(one.1.len() > 1000, "{} events", one.1.len());
    let travelled: u64 = one.2.networks[0]
        .links
        .iter()
        .map(|l| l.counters.delivered)
        .sum();
    assert!(travelled > 1000, "{travelled} frames");
    for jobs in [2, 3, 4, 8] {
        let other = run_with_faults(noisy_world(3, jobs), u64::MAX / 4);
        assert_eq!(one.0, other.0, "{jobs}");
        assert!(one == other, "{jobs}");
    }
}

#[test]
fn where_steps_end_makes_no_difference() {
    let whole = run_with_faults(noisy_world(3, 1), u64::MAX / 4);
    for cut in [997, 10 * MICRO, 49_999, 50_001, 777_777] {
        let pieces = run_with_faults(noisy_world(3, 2), cut);
        for (a, b) in whole.0.iter().zip(&pieces.0) {
            assert_eq!(a.differences(b), Vec::<&str>::new(), "{cut}");
        }
        assert!(whole.1 == pieces.1, "{cut}");
    }
}

#[test]
fn equal_seeds_give_equal_worlds_and_different_ones_different() {
    let chain = |seed| {
        run_with_faults(noisy_world(seed, 1), u64::MAX / 4)
            .0
            .last()
            .unwrap()
            .chain
    };
    assert_eq!(chain(5), chain(5));
    assert_ne!(chain(5), chain(6));
}

#[test]
fn threads_can_be_added_and_taken_away_at_any_time() {
    let expected = run_with_faults(noisy_world(9, 1), 100 * MICRO).0;
    let mut world = noisy_world(9, 4);
    world.set_jobs(1);
    world.set_jobs(3);
    assert_eq!(run_with_faults(world, 100 * MICRO).0, expected);
}

#[test]
fn worlds_that_share_helpers_do_not_notice() {
    let expected = [4, 5].map(|seed| run_with_faults(noisy_world(seed, 1), 100 * MICRO).0);
    let pool = ThreadPool::default();
    let run = |seed: u64| {
        let mut world = noisy_world(seed, 1);
        world.set_thread_pool(&pool);
        run_with_faults(world, 100 * MICRO).0
    };
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| pool.run_worker());
        }
        let other = scope.spawn(|| run(5));
        assert_eq!(run(4), expected[0]);
        assert_eq!(other.join().unwrap(), expected[1]);
        pool.shut_down();
    });
    assert_eq!(pool.workers(), 0);
    // A world still works after its pool has shut down.
    assert_eq!(run(5), expected[1]);
}

#[test]
fn a_pool_worker_runs_nodes_in_parallel() {
    let meeting = Rendezvous::default();
    let script = |index| {
        let warm = (0..10).map(|n| (n * MILLI, ScriptAction::Flush));
        let meets = (10 * MILLI, ScriptAction::Meet(meeting.clone()));
        NodeScript::new(index, warm.chain([meets]).collect())
    };
    let pool = ThreadPool::default();
    std::thread::scope(|scope| {
        scope.spawn(|| pool.run_worker());
        while pool.workers() == 0 {
            std::thread::yield_now();
        }
        let mut world = world(vec![script(0), script(1)], plain(), 1, 1);
        world.set_thread_pool(&pool);
        run_to(&mut world, 20 * MILLI);
        pool.shut_down();
        assert_eq!(texts(&mut world, 0), ["both are here"]);
    });
}

#[test]
fn events_come_in_the_order_of_time_and_node() {
    let (_, events, _) = run_with_faults(noisy_world(2, 2), u64::MAX / 4);
    let keys: Vec<_> = events
        .iter()
        .map(|event| (event.time, event.node))
        .collect();
    assert!(keys.is_sorted());
}

#[test]
fn state_hash_names_the_part_that_differs() {
    let hash = |content: u8| {
        let scripts = vec![
            NodeScript::new(0, vec![sends(5, 0, 1, content)]),
            NodeScript::new(1, vec![]),
        ];
        let mut world = world(scripts, plain(), 1, 1);
        run_to(&mut world, MILLI / 2);
        world.state_hash().unwrap()
    };
    assert_eq!(hash(1).differences(&hash(1)), Vec::<&str>::new());
    assert_eq!(hash(1).differences(&hash(3)), ["travelling"]);
}

#[test]
fn what_cannot_be_configured_is_refused() {
    let node = |index: usize| blueprint(NodeScript::new(index, vec![]));
    let tape = Arc::new(Tape::new(1));
    let none = World::assemble(vec![node(0)], vec![], &tape, NodeDispatcher::new(1)).map(drop);
    assert!(matches!(
        none,
        Err(WorldError::NoNetwork { network: 0, .. })
    ));
    let same = World::assemble(
        vec![node(3), node(3)],
        vec![plain()],
        &tape,
        NodeDispatcher::new(1),
    )
    .map(drop);
    assert_eq!(
        same.unwrap_err().to_string(),
        "there are two nodes called `n3`"
    );
    let same = World::assemble(
        vec![node(0)],
        vec![plain(), plain()],
        &tape,
        NodeDispatcher::new(1),
    )
    .map(drop);
    assert!(matches!(
        same,
        Err(WorldError::Twice {
            kind: "networks",
            ..
        })
    ));
    assert!(World::assemble(vec![], vec![], &tape, NodeDispatcher::new(0)).is_ok());
}

#[test]
fn an_engine_that_fails_takes_only_its_node_down() {
    for jobs in [1, 2] {
        let scripts = vec![
            NodeScript::new(0, vec![(MILLI, ScriptAction::Fail)]),
            NodeScript::new(
                1,
                (0..9).map(|n| (n * MILLI, ScriptAction::Read(0))).collect(),
            ),
        ];
        let mut world = world(scripts, plain(), 1, jobs);
        let mut errors = Vec::new();
        while world.now().0 < SECOND {
            errors.extend(
                world
                    .step(VirtTime(SECOND))
                    .err()
                    .map(|error| error.to_string()),
            );
        }
        assert_eq!(errors.len(), 1);
        assert!(errors[0].starts_with("node `n0`: "), "{errors:?}");
        assert_eq!(world.status(0), Some(PowerState::Down));
        assert_eq!(texts(&mut world, 1).len(), 9);
    }
}

#[test]
#[should_panic(expected = "scripted")]
fn a_panic_on_another_thread_is_a_panic_here() {
    let busy = |index, act: ScriptAction| {
        let warm = (0..100).map(|n| (n * MICRO, ScriptAction::Flush));
        NodeScript::new(index, warm.chain([(MILLI / 2, act)]).collect())
    };
    let scripts = vec![
        busy(0, ScriptAction::Panic),
        busy(1, ScriptAction::Panic),
        busy(2, ScriptAction::Flush),
    ];
    let mut world = world(scripts, plain(), 1, 3);
    for time in 1..200 {
        world.step(VirtTime(time * 5 * MICRO)).unwrap();
    }
}
