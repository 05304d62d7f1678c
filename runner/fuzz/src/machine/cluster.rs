//! A cluster of two nodes that executes scripts: a guest program for the first node, interleaved with the
//! host's commands. The program runs on the real CPU, so it can do only what a guest can.

use std::cell::RefCell;
use std::io;
use std::sync::{Arc, LazyLock};

use chaosrun_vmm::disk::{DiskFault, VirtualDisk};
use chaosrun_vmm::machine::{Interleaving, MachineInput};
use chaosrun_vmm::model::MachineModel;
use chaosrun_vmm::ram::RAM_MIN;
use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::trace::{CallFate, CallTrap};
use chaosrun_vmm::world::{
    BootCache, Chance, ConnectionFault, LATENCY_MIN_NS, LinkFault, NetworkConfig, NicConfig,
    NodeConfig, OperationCommand, World, WorldCommand, WorldConfig, WorldError, WorldSnapshot,
};
use serde::{Deserialize, Serialize};

use super::guest::{self, GuestAction, GuestAssembler};

/// One step of a script.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum ClusterStep {
    Guest(GuestAction),
    /// Runs for this many nanoseconds.
    Run(u8),
    /// Lets `2^n` nanoseconds pass without executing.
    Skip(u8),
    Input(MachineInput),
    MoveDate(i64),
    DelayTimers(u64),
    Drift(i32),
    ArmDisk(DiskFault),
    ArmLink(LinkFault),
    ArmConnection(ConnectionFault),
    ArmTrap(CallTrap),
    /// Continues a trapped call after this many nanoseconds, optionally with an error.
    Release(u64, Option<u16>),
    PowerLoss,
    /// Writes a snapshot and continues from the file, which must not change the state.
    Reload,
}

pub(super) static KERNEL: LazyLock<Arc<[u8]>> = LazyLock::new(|| guest::kernel().into());

pub(super) fn disk() -> VirtualDisk {
    // The last page is incomplete.
    VirtualDisk::blank("data", 33 * 512).expect("the disk is valid")
}

pub(super) fn config() -> WorldConfig {
    static BOOTS: LazyLock<BootCache> = LazyLock::new(|| BootCache::enabled(None));
    let node = |index: u8| {
        let mut node = NodeConfig::new(&format!("n{index}"), KERNEL.clone());
        node.memory = RAM_MIN;
        // Coverage of the JIT would depend on earlier inputs.
        node.engine_options.compile_after = 0;
        node.identity = Some([7; 100].into());
        node.nics = vec![NicConfig {
            network: 0,
            mac: [2, 0, 0, 0, 0, index],
        }];
        node
    };
    let first = NodeConfig {
        vcpus: 2,
        interleaving: Interleaving::Random { min: 1, max: 50 },
        control: true,
        entropy: true,
        disks: vec![disk()],
        ..node(0)
    };
    let mut network = NetworkConfig::new("lan");
    network.shape.latency_ns = LATENCY_MIN_NS;
    network.capture = Some(Box::new(io::sink()));
    WorldConfig {
        tape: Tape::new(1).with_model(MachineModel::NEWEST),
        nodes: vec![first, node(1)],
        networks: vec![network],
        boots: BOOTS.clone(),
        jobs: 1,
    }
}

pub(super) fn advance(world: &mut World, nanos: u64) -> Result<(), WorldError> {
    let end = world.now().after(nanos);
    while world.now() < end {
        world.step(end)?;
    }
    Ok(())
}

pub(super) fn booted() -> World {
    let mut world = World::new(config()).expect("the configuration is valid");
    advance(&mut world, guest::BOOT_NS).expect("the kernel boots");
    world
}

pub(super) fn snapshot_file(world: &mut World) -> Vec<u8> {
    let mut file = Vec::new();
    let snapshot = world.snapshot().expect("take a snapshot");
    snapshot.write(&mut file).expect("write to memory");
    file
}

/// Executes a host's step. `id` identifies the fault that it arms.
pub(super) fn apply(world: &mut World, id: u64, step: ClusterStep) -> Result<(), WorldError> {
    let node = 0;
    match step {
        ClusterStep::Guest(_) => Ok(()),
        ClusterStep::Run(nanos) => advance(world, nanos.into()),
        ClusterStep::Skip(log2) => {
            (0..2).try_for_each(|node| world.command(WorldCommand::Pause { node }))?;
            advance(world, 1 << (log2 % 48))?;
            (0..2).try_for_each(|node| world.command(WorldCommand::Resume { node }))
        }
        ClusterStep::Input(input) => world.command(WorldCommand::Input { node, input }),
        ClusterStep::MoveDate(moved_ns) => {
            world.command(WorldCommand::SetDateOffset { node, moved_ns })
        }
        ClusterStep::DelayTimers(by_ns) => world.command(WorldCommand::DelayTimers { node, by_ns }),
        ClusterStep::Drift(ppb) => world.command(WorldCommand::Drift {
            node,
            ppb: ppb.into(),
        }),
        ClusterStep::ArmDisk(fault) => world.command(WorldCommand::ArmDisk {
            node,
            disk: 0,
            id,
            fault,
        }),
        ClusterStep::ArmLink(fault) => world.command(WorldCommand::ArmLink { id, fault }),
        ClusterStep::ArmConnection(fault) => {
            world.operate(OperationCommand::ArmConnection { id, fault })
        }
        ClusterStep::ArmTrap(trap) => world.operate(OperationCommand::ArmTrap { node, id, trap }),
        ClusterStep::Release(hold_ns, errno) => {
            let mut fate = CallFate::default();
            (fate.hold_ns, fate.errno) = (hold_ns, errno);
            world.operate(OperationCommand::Release { node, fate })
        }
        ClusterStep::PowerLoss => world.command(WorldCommand::PowerLoss {
            node,
            torn: Chance::new(1, 2),
        }),
        ClusterStep::Reload => {
            let file = snapshot_file(world);
            let before = world.state_hash()?;
            let snapshot = WorldSnapshot::read(&mut &file[..], &config());
            world.restore(&snapshot.expect("every reachable state is valid"))?;
            assert_eq!(world.state_hash()?.differences(&before), [""; 0]);
            Ok(())
        }
    }
}

/// Executes `script` on a booted cluster. The program continues with `epilogue` if the caller runs it.
pub(super) fn execute(world: &mut World, script: Vec<ClusterStep>, epilogue: &[GuestAction]) {
    let mut program = GuestAssembler::default();
    let mut host_steps = Vec::new();
    for step in script.into_iter().chain([ClusterStep::Run(0)]) {
        match step {
            ClusterStep::Guest(action) => program.add(&action),
            // An instruction takes one nanosecond.
            step => host_steps.push((std::mem::take(&mut program.instructions), step)),
        }
    }
    epilogue.iter().for_each(|action| program.add(action));
    world.observe_calls(true);
    let started = world.modify(0, |machine| program.start_on(machine));
    started.ok().flatten().expect("the node is up");
    for (id, (delay, step)) in (0..).zip(host_steps) {
        let result = advance(world, delay).and_then(|()| apply(world, id, step));
        result.expect("a guest cannot make the VMM fail");
    }
}

/// Executes an encoded script, with only those guest actions that are `in_scope` for the target.
pub(super) fn run(input: &[u8], in_scope: fn(&GuestAction) -> bool) {
    thread_local! {
        static CLUSTER: RefCell<(WorldSnapshot, World)> = {
            let mut world = booted();
            RefCell::new((world.snapshot().expect("take a snapshot"), world))
        };
    }
    let mut script = super::decode(input);
    let mut reloaded = false;
    script.retain(|step| match step {
        ClusterStep::Guest(action) => in_scope(action),
        // It is slow.
        ClusterStep::Reload => !std::mem::replace(&mut reloaded, true),
        _ => true,
    });
    CLUSTER.with_borrow_mut(|(start, world)| {
        world.restore(start).expect("restore the booted cluster");
        execute(world, script, &[]);
    });
}

pub(super) fn guest_steps(actions: impl IntoIterator<Item = GuestAction>) -> Vec<ClusterStep> {
    actions.into_iter().map(ClusterStep::Guest).collect()
}

/// The cluster after a script, which must have left it running.
#[cfg(test)]
pub(super) fn after(script: &[ClusterStep]) -> World {
    let mut world = booted();
    execute(&mut world, super::decode(&super::encode(script)), &[]);
    advance(&mut world, 10_000).unwrap();
    assert_eq!(world.counters().nodes[0].stops, 0, "{script:x?}");
    world
}
