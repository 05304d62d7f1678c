//! Property test, with shrinking, of snapshot round trips in worlds of Linux machines.
//!
//! Each cluster size boots once and all cases start from that snapshot, so that hundreds of cases
//! fit into CI. [`super::snapshots`] compares with worlds that were never restored at all.

use std::cell::RefCell;

use chaosrun_vmm::disk::{DiskFault, DiskFaultKind};
use chaosrun_vmm::machine::Interleaving;
use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::world::{
    BootCache, Chance, LinkFault, LinkFaultKind, NetworkConfig, World, WorldCommand, WorldConfig,
    WorldSnapshot,
};
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::{Config, RngSeed, TestCaseResult, TestRunner};

use super::guest::{MILLI, SECOND};
use super::snapshots::{Observed, run_step};
use super::world::node;

/// Each node's workload: write to the disk, and stream the output to the next node over a
/// long-lived connection.
const WORKLOAD: &str = "sleep 999 | nc -l -p 7 & sleep 0.5; while :; do \
     dd if=/dev/urandom of=/dev/vda bs=512 count=2 conv=fsync 2>&1; sleep 0.006; done | nc 10.0.0.NEXT 7; \
     sleep 999";

/// A fault or command that is applied to a node.
#[derive(Debug, Clone, Copy)]
enum Action {
    Pause,
    Resume,
    PowerLoss,
    Start,
    Cut,
    SlowDisk,
}

/// The world into which a snapshot is restored.
#[derive(Debug, Clone, Copy)]
enum RestoreTarget {
    /// The world that ran last.
    Same,
    /// The other world, which switches between the JIT and the interpreter.
    Other,
    /// A new world.
    Fork,
}

/// One step of a case: run for `ns`, apply the action, and take a snapshot.
#[derive(Debug, Clone)]
struct Step {
    ns: u64,
    action: Option<(Action, Index)>,
    /// The earlier snapshot to restore the first time that this step completes.
    restore: Option<(RestoreTarget, Index)>,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    use Action::*;
    let action = prop::sample::select(&[Pause, Resume, PowerLoss, Start, Cut, SlowDisk]);
    let target = prop_oneof![
        12 => Just(RestoreTarget::Same),
        7 => Just(RestoreTarget::Other),
        1 => Just(RestoreTarget::Fork),
    ];
    let action = prop::option::of((action, any::<Index>()));
    let restore = prop::option::of((target, any::<Index>()));
    let step = (1..4 * MILLI, action, restore).prop_map(|(ns, action, restore)| Step {
        ns,
        action,
        restore,
    });
    prop::collection::vec(step, 1..14)
}

fn command(action: Action, node: usize, nodes: usize, id: u64) -> WorldCommand {
    match action {
        Action::Pause => WorldCommand::Pause { node },
        Action::Resume => WorldCommand::Resume { node },
        Action::PowerLoss => WorldCommand::PowerLoss {
            node,
            torn: Chance::ALWAYS,
        },
        Action::Start => WorldCommand::Start { node },
        Action::Cut => {
            let (from, to) = (vec![node], vec![(node + 1) % nodes]);
            let fault = LinkFault {
                network: 0,
                from,
                to,
                kind: LinkFaultKind::Down,
            };
            WorldCommand::ArmLink { id, fault }
        }
        Action::SlowDisk => {
            let fault = DiskFault::always(DiskFaultKind::Slow {
                min: MILLI,
                max: 4 * MILLI,
            });
            WorldCommand::ArmDisk {
                node,
                disk: 0,
                id,
                fault,
            }
        }
    }
}

/// Returns a cluster of nodes with 1 to 4 vCPUs. Every second node interleaves its vCPUs randomly.
fn config(count: usize, interprets: bool, tape: &Tape) -> WorldConfig {
    let nodes = (0..count).map(|index| {
        let next = (index + 1) % count + 1;
        let mut node = node(index, &WORKLOAD.replace("NEXT", &next.to_string()));
        node.vcpus = 1 + (index + count) as u32 % 4;
        if index % 2 == 0 {
            node.interleaving = Interleaving::Random {
                min: 1_000,
                max: 90_000,
            };
        }
        if interprets {
            node.engine_options.compile_after = 0;
        }
        node
    });
    let mut network = NetworkConfig::new("lan");
    network.shape.jitter_ns = MILLI / 2;
    WorldConfig {
        tape: tape.clone(),
        nodes: nodes.collect(),
        networks: vec![network],
        jobs: 1,
        boots: BootCache::disabled(),
    }
}

struct Cluster {
    nodes: usize,
    booted: WorldSnapshot,
    /// The world that runs each case without restores.
    reference: World,
    /// The worlds that restore: one with the JIT and one with the interpreter.
    restored: [World; 2],
}

impl Cluster {
    fn boot(nodes: usize) -> Self {
        let config = |interprets| config(nodes, interprets, &Tape::new(0));
        let mut straight = World::new(config(false)).unwrap();
        run_step(&mut straight, &(SECOND, None));
        let (booted, before) = (straight.snapshot().unwrap(), straight.counters());
        run_step(&mut straight, &(SECOND + 20 * MILLI, None));
        let after = straight.counters();
        let mut both = before.nodes.iter().zip(&after.nodes);
        assert!(
            both.all(|(a, b)| a.disks[0].flushes < b.disks[0].flushes),
            "the disks should be busy"
        );
        let frames = after.networks[0].switch.frames - before.networks[0].switch.frames;
        assert!(
            nodes == 1 || frames >= 2 * nodes as u64,
            "only {frames} frames"
        );
        let jumpers =
            [false, true].map(|interprets| World::fork(config(interprets), &booted).unwrap());
        Self {
            nodes,
            booted,
            reference: straight,
            restored: jumpers,
        }
    }

    fn round(&mut self, tape: &Tape, steps: &[Step]) -> TestCaseResult {
        let mut now = SECOND;
        let time = |(id, step): (u64, &Step)| {
            now += step.ns;
            let command = |(action, node): (Action, Index)| {
                command(action, node.index(self.nodes), self.nodes, id)
            };
            (now, step.action.map(command))
        };
        let schedule: Vec<_> = (1..).zip(steps).map(time).collect();
        self.reference.branch(&self.booted, tape)?;
        // Hash before each step too, so that a restored state is checked before it runs.
        let pass =
            |world: &mut World, time| (world.state_hash().unwrap().chain, run_step(world, time));
        let expected: Vec<(u128, Observed)> = schedule
            .iter()
            .map(|time| pass(&mut self.reference, time))
            .collect();

        let mut restores: Vec<_> = steps.iter().map(|step| step.restore).collect();
        let (mut snapshots, mut at, mut which) = (vec![(0, self.booted.clone())], 0, 0);
        self.restored[which].branch(&self.booted, tape)?;
        while let Some(time) = schedule.get(at) {
            prop_assert!(
                pass(&mut self.restored[which], time) == expected[at],
                "step {at}"
            );
            at += 1;
            snapshots.push((at, self.restored[which].snapshot()?));
            if let Some((target, back)) = restores[at - 1].take() {
                let (to, snapshot) = back.get(&snapshots);
                at = *to;
                which ^= usize::from(matches!(target, RestoreTarget::Other));
                match target {
                    RestoreTarget::Same | RestoreTarget::Other => {
                        self.restored[which].branch(snapshot, tape)?
                    }
                    RestoreTarget::Fork => {
                        self.restored[which] =
                            World::fork(config(self.nodes, which == 1, tape), snapshot)?
                    }
                }
            }
        }
        prop_assert!(self.restored[which].counters() == self.reference.counters());
        Ok(())
    }
}

/// Runs `count` cases, a fifth of them with each cluster size.
fn rounds(count: u32) {
    for nodes in 1..=5 {
        let cluster = RefCell::new(Cluster::boot(nodes));
        let mut runner = TestRunner::new(Config {
            cases: count / 5,
            rng_seed: RngSeed::Fixed(u64::from(count) + nodes as u64),
            failure_persistence: None,
            ..Config::default()
        });
        let round =
            |(seed, steps): (u64, Vec<Step>)| cluster.borrow_mut().round(&Tape::new(seed), &steps);
        if let Err(failure) = runner.run(&(0..1_000_u64, steps()), round) {
            panic!("with {nodes} nodes: {failure}");
        }
    }
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn restored_and_forked_worlds_match_an_uninterrupted_one() {
    rounds(50);
}

#[test]
#[ignore = "takes minutes"]
fn a_thousand_snapshot_round_trips() {
    rounds(1_000);
}
