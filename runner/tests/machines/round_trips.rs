//! The round trip of checkpoints as a property of worlds of Linux machines, whose failures are shrunk.
//!
//! Each size of cluster boots once, and all rounds go on from there, so that hundreds of them fit into CI.
//! [`super::checkpoints`] compares with worlds that were never put back at all.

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

use super::checkpoints::{Shown, pass};
use super::guest::{MILLI, SECOND};
use super::world::node;

/// What each node does: it writes to its disk, and tells the next one by a connection that stays open.
const WORK: &str = "sleep 999 | nc -l -p 7 & sleep 0.5; while :; do \
     dd if=/dev/urandom of=/dev/vda bs=512 count=2 conv=fsync 2>&1; sleep 0.006; done | nc 10.0.0.NEXT 7; \
     sleep 999";

/// What is done to a node.
#[derive(Debug, Clone, Copy)]
enum Deed {
    Pause,
    Resume,
    PowerLoss,
    Start,
    Cut,
    SlowDisk,
}

/// Who goes on from a checkpoint.
#[derive(Debug, Clone, Copy)]
enum Heir {
    /// The world that ran last.
    Same,
    /// One that interprets if that compiled, and the other way round.
    Other,
    /// A new one.
    Fork,
}

/// A while, and what is done after it, when a checkpoint is taken.
#[derive(Debug, Clone)]
struct Step {
    ns: u64,
    deed: Option<(Deed, Index)>,
    /// To which of the checkpoints so far it goes the first time that it gets here.
    jump: Option<(Heir, Index)>,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    use Deed::*;
    let deed = prop::sample::select(&[Pause, Resume, PowerLoss, Start, Cut, SlowDisk]);
    let heir = prop_oneof![12 => Just(Heir::Same), 7 => Just(Heir::Other), 1 => Just(Heir::Fork)];
    let deed = prop::option::of((deed, any::<Index>()));
    let jump = prop::option::of((heir, any::<Index>()));
    let step = (1..4 * MILLI, deed, jump).prop_map(|(ns, deed, jump)| Step { ns, deed, jump });
    prop::collection::vec(step, 1..14)
}

fn command(deed: Deed, node: usize, nodes: usize, id: u64) -> WorldCommand {
    match deed {
        Deed::Pause => WorldCommand::Pause { node },
        Deed::Resume => WorldCommand::Resume { node },
        Deed::PowerLoss => WorldCommand::PowerLoss {
            node,
            torn: Chance::ALWAYS,
        },
        Deed::Start => WorldCommand::Start { node },
        Deed::Cut => {
            let (from, to) = (vec![node], vec![(node + 1) % nodes]);
            let fault = LinkFault {
                network: 0,
                from,
                to,
                kind: LinkFaultKind::Down,
            };
            WorldCommand::ArmLink { id, fault }
        }
        Deed::SlowDisk => {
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

/// Nodes with 1 to 4 vCPUs, of which every second one takes random turns.
fn config(count: usize, interprets: bool, tape: &Tape) -> WorldConfig {
    let nodes = (0..count).map(|index| {
        let next = (index + 1) % count + 1;
        let mut node = node(index, &WORK.replace("NEXT", &next.to_string()));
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
    /// What goes through a round in one go.
    straight: World,
    /// What compiles, and what interprets.
    jumpers: [World; 2],
}

impl Cluster {
    fn boot(nodes: usize) -> Self {
        let config = |interprets| config(nodes, interprets, &Tape::new(0));
        let mut straight = World::new(config(false)).unwrap();
        pass(&mut straight, &(SECOND, None));
        let (booted, before) = (straight.snapshot().unwrap(), straight.counters());
        pass(&mut straight, &(SECOND + 20 * MILLI, None));
        let after = straight.counters();
        let mut both = before.nodes.iter().zip(&after.nodes);
        assert!(
            both.all(|(a, b)| a.disks[0].flushes < b.disks[0].flushes),
            "disks are busy"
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
            straight,
            jumpers,
        }
    }

    fn round(&mut self, tape: &Tape, steps: &[Step]) -> TestCaseResult {
        let mut now = SECOND;
        let moment = |(id, step): (u64, &Step)| {
            now += step.ns;
            let command =
                |(deed, node): (Deed, Index)| command(deed, node.index(self.nodes), self.nodes, id);
            (now, step.deed.map(command))
        };
        let moments: Vec<_> = (1..).zip(steps).map(moment).collect();
        self.straight.branch(&self.booted, tape)?;
        // What was put back is hashed at once, and again when it has gone on.
        let pass =
            |world: &mut World, moment| (world.state_hash().unwrap().chain, pass(world, moment));
        let expected: Vec<(u128, Shown)> = moments
            .iter()
            .map(|moment| pass(&mut self.straight, moment))
            .collect();

        let mut jumps: Vec<_> = steps.iter().map(|step| step.jump).collect();
        let (mut kept, mut at, mut which) = (vec![(0, self.booted.clone())], 0, 0);
        self.jumpers[which].branch(&self.booted, tape)?;
        while let Some(moment) = moments.get(at) {
            prop_assert!(
                pass(&mut self.jumpers[which], moment) == expected[at],
                "step {at}"
            );
            at += 1;
            kept.push((at, self.jumpers[which].snapshot()?));
            if let Some((heir, back)) = jumps[at - 1].take() {
                let (to, checkpoint) = back.get(&kept);
                at = *to;
                which ^= usize::from(matches!(heir, Heir::Other));
                match heir {
                    Heir::Same | Heir::Other => self.jumpers[which].branch(checkpoint, tape)?,
                    Heir::Fork => {
                        self.jumpers[which] =
                            World::fork(config(self.nodes, which == 1, tape), checkpoint)?
                    }
                }
            }
        }
        prop_assert!(self.jumpers[which].counters() == self.straight.counters());
        Ok(())
    }
}

/// Runs so many rounds, a fifth with each size of cluster.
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
fn whoever_goes_on_from_a_checkpoint_does_what_was_done_without_one() {
    rounds(50);
}

#[test]
#[ignore = "a campaign of minutes"]
fn a_thousand_round_trips_of_kernels() {
    rounds(1_000);
}
