//! Tests of whole worlds with scripted machines.

use std::sync::Arc;

use super::*;
use crate::machine::{MachineEvent, MachineStop};
use script::{NodeScript, Rendezvous, STEP, ScriptAction, blueprint, frame, mac};

mod lifecycle;
mod lockstep;
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod pin;
mod script;
mod snapshots;

const MICRO: u64 = 1_000;
const MILLI: u64 = 1_000_000;
const SECOND: u64 = 1_000_000_000;

/// The default network: 1 ms of latency plus a short transmission time.
fn plain() -> NetworkConfig {
    NetworkConfig::new("lan")
}

fn world(scripts: Vec<NodeScript>, network: NetworkConfig, seed: u64, jobs: usize) -> World {
    let mut world = world_off(scripts, network, Tape::new(seed), jobs);
    world.start_all().expect("scripts can be started");
    world
}

/// A world whose nodes are off.
fn world_off(scripts: Vec<NodeScript>, network: NetworkConfig, tape: Tape, jobs: usize) -> World {
    let blueprints = scripts.into_iter().map(blueprint).collect();
    let tape = Arc::new(tape);
    World::assemble(blueprints, vec![network], &tape, NodeDispatcher::new(jobs))
        .expect("the configuration is valid")
}

fn run_to(world: &mut World, until: u64) {
    while world.now() < VirtTime(until) {
        world.step(VirtTime(until)).expect("the engines work");
    }
}

/// Takes the nodes' SDK messages, as (time, node, text).
fn messages(world: &mut World) -> Vec<(u64, usize, String)> {
    let events = world.take_events().into_iter();
    events
        .filter_map(|event| match event.kind {
            WorldEventKind::Machine(MachineEvent::Sdk(bytes)) => Some((
                event.time.0,
                event.node?,
                String::from_utf8_lossy(&bytes).into_owned(),
            )),
            _ => None,
        })
        .collect()
}

/// Takes the SDK messages and returns those of one node.
fn texts(world: &mut World, node: usize) -> Vec<String> {
    let all = messages(world).into_iter();
    all.filter(|message| message.1 == node)
        .map(|message| message.2)
        .collect()
}
