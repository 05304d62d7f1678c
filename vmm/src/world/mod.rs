//! The running cluster: nodes, networks and clocks in lockstep, and everything that can go wrong
//! with them.
//!
//! A [`World`] is driven from outside: [`World::step`] runs one window, [`World::take_events`] tells
//! what happened, [`World::command`] does something at the present moment. What happens is a function
//! of the configuration, the tape and the commands with their moments; neither the number of threads
//! nor where steps end has any effect on it.

mod backend;
mod boot_cache;
pub mod clock;
mod code_pool;
mod command;
pub mod config;
mod dispatch;
mod event;
pub mod fabric;
mod factory;
mod node;
pub mod pcap;
mod snapshot;
#[cfg(test)]
mod tests;
mod thread_pool;
mod vm_backend;
mod window;

use std::sync::Arc;

use code_pool::CodeLease;
use serde::Serialize;
use twox_hash::XxHash3_128;

pub use boot_cache::{BootCache, BootCacheStats, BootFileStore};
pub use command::WorldCommand;
pub use config::{
    LinkFaultLayer, LinkRule, NetworkConfig, NicConfig, NodeConfig, Reachability, WorldConfig,
};
pub use event::{WorldEvent, WorldEventKind};
pub use fabric::{
    Chance, InFlightInfo, LATENCY_MIN_NS, LinkCounters, LinkFault, LinkFaultKind, LinkShape,
    NetworkCounters,
};
pub use node::{NodeCounters, PowerState};
pub use snapshot::WorldSnapshot;
pub use thread_pool::ThreadPool;
pub use window::WINDOW_MAX_NS;

use crate::affinity::{self, AffinityError};
use crate::engine::{EdgeHit, EngineError};
use crate::machine::{
    BreakpointHit, BreakpointSet, HashComponent, Machine, MachineError, MachineInput, StateHash,
};
pub use crate::page_store::SnapshotReadError;
use crate::tape::{StreamState, Tape};
use crate::time::VirtTime;
use backend::{MachineFactory, NodeBackend};
use dispatch::NodeDispatcher;
use fabric::{Fabric, FabricMember, FrameArrival};
use node::WorldNode;
use window::{NodeEmission, PendingEmission};

/// Why a world could not be made or could not go on as it was.
#[derive(Debug, thiserror::Error)]
pub enum WorldError {
    /// A node's machine could not be made.
    #[error("node `{node}`: {source}")]
    Machine {
        /// The node's name.
        node: String,
        /// Why.
        source: MachineError,
    },
    /// An engine failed.
    #[error("node `{node}`: {source}")]
    Engine {
        /// The node's name.
        node: String,
        /// Why.
        source: EngineError,
    },
    /// A node is on a network that there is not.
    #[error("node `{node}` is on network number {network}, but there are only {count}")]
    NoNetwork {
        /// The node's name.
        node: String,
        /// The number of the network.
        network: usize,
        /// How many there are.
        count: usize,
    },
    /// A node is to be bound to a processor that the host does not have or does not give.
    #[error("node `{node}` cannot be bound to processor {} of this host", source.cpu)]
    Pin {
        /// The node's name.
        node: String,
        /// The processor, and what the operating system says.
        source: AffinityError,
    },
    /// A name is given twice, so that streams of decisions could not be told apart.
    #[error("there are two {what} called `{name}`")]
    Twice {
        /// `nodes` or `networks`.
        what: &'static str,
        /// The name.
        name: String,
    },
    /// A checkpoint was to be put back, and a part of it was not.
    #[error("a checkpoint was put back in part only, and the world can't be used any more")]
    Poisoned,
}

/// What happened on all networks and nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct WorldCounters {
    /// The networks.
    pub networks: Vec<NetworkCounters>,
    /// The nodes.
    pub nodes: Vec<NodeCounters>,
}

/// A node before it is switched on, as the parts of a world see it.
struct NodeBlueprint {
    name: String,
    nics: Vec<usize>,
    drift_ppb: i64,
    pin: Arc<[u32]>,
    disks: Vec<crate::disk::VirtualDisk>,
    factory: Box<dyn MachineFactory>,
}

/// The running cluster.
pub struct World {
    now: VirtTime,
    nodes: Vec<WorldNode>,
    fabric: Fabric,
    tape: Arc<Tape>,
    dispatcher: NodeDispatcher,
    /// Where the exact engine keeps compiled code.
    code: CodeLease,
    /// What nodes gave out at or behind the present moment.
    pending: Vec<PendingEmission>,
    /// How many things nodes gave out so far.
    emitted: u64,
    events: Vec<WorldEvent>,
    chain: u128,
    /// Whether nodes were switched on or off since `reach` was found.
    lifecycle_changed: bool,
    /// For each node how soon a frame from it can be at another one that runs.
    lookahead: Vec<Option<u64>>,
    /// When each node can do something by itself, as of the beginning of the present window.
    earliest: Vec<Option<VirtTime>>,
    /// The frames that nodes get in the present window.
    arriving: Vec<Vec<FrameArrival>>,
    /// Whether a checkpoint was put back in part only.
    poisoned: bool,
}

impl World {
    /// Makes a world and switches all nodes on, at time zero.
    ///
    /// # Errors
    /// If the configuration is not possible or a machine can't be made.
    pub fn new(config: WorldConfig) -> Result<Self, WorldError> {
        let dispatcher = NodeDispatcher::new(config.jobs);
        Self::powered_on(config, dispatcher)
    }

    /// As [`World::new`], with the threads of a crew instead of `config.jobs`.
    ///
    /// # Errors
    /// As [`World::new`].
    pub fn with_thread_pool(config: WorldConfig, pool: &ThreadPool) -> Result<Self, WorldError> {
        Self::powered_on(config, NodeDispatcher::with_pool(pool.clone()))
    }

    fn powered_on(config: WorldConfig, dispatcher: NodeDispatcher) -> Result<Self, WorldError> {
        let code = config.lease_code(None);
        let mut world = Self::powered_off(config, dispatcher, code)?;
        world.start_all()?;
        Ok(world)
    }

    /// A world whose nodes are all off, with compiled code in `code`.
    fn powered_off(
        config: WorldConfig,
        dispatcher: NodeDispatcher,
        code: CodeLease,
    ) -> Result<Self, WorldError> {
        let WorldConfig {
            tape,
            nodes,
            networks,
            boots,
            jobs: _,
        } = config;
        let tape = Arc::new(tape);
        let blueprints = nodes
            .into_iter()
            .map(|node| node.blueprint(&tape, &code, &boots))
            .collect();
        let mut world = Self::assemble(blueprints, networks, &tape, dispatcher)?;
        world.code = code;
        Ok(world)
    }

    fn assemble(
        blueprints: Vec<NodeBlueprint>,
        networks: Vec<NetworkConfig>,
        tape: &Arc<Tape>,
        dispatcher: NodeDispatcher,
    ) -> Result<Self, WorldError> {
        check_names("nodes", blueprints.iter().map(|node| &node.name))?;
        check_names("networks", networks.iter().map(|network| &network.name))?;
        let (mut members, mut nodes) = (Vec::new(), Vec::new());
        for blueprint in blueprints {
            let NodeBlueprint {
                name,
                nics,
                drift_ppb,
                pin,
                disks,
                factory,
            } = blueprint;
            if let Some(&network) = nics.iter().find(|network| **network >= networks.len()) {
                return Err(WorldError::NoNetwork {
                    node: name,
                    network,
                    count: networks.len(),
                });
            }
            if let Err(source) = affinity::check(&pin) {
                return Err(WorldError::Pin { node: name, source });
            }
            nodes.push(WorldNode::new(&name, drift_ppb, factory, disks, pin, tape));
            members.push(FabricMember { name, nics });
        }
        Ok(Self {
            now: VirtTime(0),
            fabric: Fabric::new(networks, &members, tape),
            tape: Arc::clone(tape),
            dispatcher,
            code: CodeLease::default(),
            pending: Vec::new(),
            emitted: 0,
            events: Vec::new(),
            chain: 0,
            lifecycle_changed: true,
            lookahead: Vec::new(),
            earliest: Vec::new(),
            arriving: nodes.iter().map(|_| Vec::new()).collect(),
            nodes,
            poisoned: false,
        })
    }

    /// The present moment.
    pub fn now(&self) -> VirtTime {
        self.now
    }

    /// How many nodes run at once from now on; no effect on results.
    pub fn set_jobs(&mut self, jobs: usize) {
        self.dispatcher = NodeDispatcher::new(jobs);
    }

    /// Has the threads of a crew help from now on, which other worlds may have, too; no effect on results.
    pub fn set_thread_pool(&mut self, pool: &ThreadPool) {
        self.dispatcher = NodeDispatcher::with_pool(pool.clone());
    }

    /// Takes what happened before the present moment and was not taken yet, in the order of time,
    /// node and what came first.
    pub fn take_events(&mut self) -> Vec<WorldEvent> {
        std::mem::take(&mut self.events)
    }

    /// Adds an event at the present moment for each node whose disks have writes that are not flushed.
    pub fn report_unflushed(&mut self) {
        for (index, node) in self.nodes.iter_mut().enumerate() {
            let disks = (0..).map_while(|disk| Some(node.disk_mut(disk)?.unflushed()));
            if let bytes @ 1.. = disks.flatten().map(|(_, length)| length).sum() {
                self.events.push(WorldEvent {
                    time: self.now,
                    node: Some(index),
                    kind: WorldEventKind::Unflushed { bytes },
                });
            }
        }
    }

    /// What a node is doing.
    pub fn status(&self, node: usize) -> Option<PowerState> {
        self.nodes.get(node).map(WorldNode::status)
    }

    /// What the engines of the nodes can't promise on this host, or could not, with the node.
    pub fn caveats(&self) -> Vec<(usize, String)> {
        let bodies = self.nodes.iter().enumerate();
        let of = |(index, node): (usize, &WorldNode)| {
            let caveats = node.caveats().into_iter();
            caveats.map(move |caveat| (index, caveat))
        };
        bodies.flat_map(of).collect()
    }

    /// What a node's clock shows now, in nanoseconds since the world began; with drift it is not the
    /// same as [`World::now`], and it goes on while the node is down.
    pub fn local_time(&self, node: usize) -> Option<VirtTime> {
        let node = self.nodes.get(node)?;
        Some(node.state.clock.local_at(self.now))
    }

    /// Instructions that all nodes together have retired.
    pub fn retired(&self) -> u64 {
        self.nodes.iter().map(WorldNode::retired).sum()
    }

    /// Those of them that have to be executed: all but the beginnings that follow from images. It is the same
    /// with [`BootCache::disabled`], which executes those, too.
    pub fn executed(&self) -> u64 {
        self.retired()
            - self
                .nodes
                .iter()
                .map(WorldNode::boot_instructions)
                .sum::<u64>()
    }

    /// Begins a pass of PCT on all machines that can have one, or ends theirs: see [`Machine::set_pct_pass`].
    pub fn set_pct_pass(&mut self, steps: Option<u32>) {
        for node in 0..self.nodes.len() {
            if let Some(machine) = self.machine_mut(node) {
                machine.set_pct_pass(steps);
            }
        }
    }

    /// The most steps that a machine has taken in the pass that was begun last.
    pub fn pct_steps(&mut self) -> u32 {
        let steps =
            (0..self.nodes.len()).filter_map(|node| Some(self.machine_mut(node)?.pct_steps()));
        steps.max().unwrap_or(0)
    }

    /// The ways that the nodes' code went since the last time, ascending, as far as
    /// [`EngineOptions::coverage`](crate::engine::EngineOptions::coverage) says. What is executed since the
    /// world was made or put back decides them, and nothing else.
    pub fn take_coverage(&mut self) -> Vec<EdgeHit> {
        self.code.take_coverage()
    }

    /// Looks at the machine of a node as it is now; none if the node is down. A machine whose boot is known,
    /// and is not executed, is executed for that: go back to a [`WorldSnapshot`] before the world goes on.
    ///
    /// # Errors
    /// If an engine failed.
    pub fn inspect<R>(
        &mut self,
        node: usize,
        look: impl FnOnce(&Machine) -> R,
    ) -> Result<Option<R>, WorldError> {
        let body = self.current_backend(node)?;
        Ok(body.and_then(|body| body.inspect()).map(look))
    }

    /// What a node runs on, as it is now; none if the node is down, or there is none.
    fn current_backend(
        &mut self,
        node: usize,
    ) -> Result<Option<&mut Box<dyn NodeBackend>>, WorldError> {
        self.check_not_poisoned()?;
        if node >= self.nodes.len() {
            return Ok(None);
        }
        self.catch_up(node)?;
        Ok(self.nodes[node].backend.as_mut())
    }

    /// Changes the machine of a node as it is now; none if the node is down or boots. Whoever does that goes
    /// back to a [`WorldSnapshot`] before the world goes on as a run.
    ///
    /// # Errors
    /// If an engine failed.
    pub fn modify<R>(
        &mut self,
        node: usize,
        alter: impl FnOnce(&mut Machine) -> R,
    ) -> Result<Option<R>, WorldError> {
        let body = self.current_backend(node)?;
        Ok(body.and_then(|body| body.machine_mut()).map(alter))
    }

    /// Has a node wait for instructions and data from now on, until the world is put back to a
    /// [`WorldSnapshot`]. To be said again before each step, since a node that starts knows nothing of it. Of a
    /// boot that is known, nothing is waited for.
    ///
    /// # Errors
    /// If its engine can't wait.
    pub fn watch(&mut self, node: usize, breakpoints: &BreakpointSet) -> Result<(), WorldError> {
        let Some(node) = self.nodes.get_mut(node) else {
            return Ok(());
        };
        let body = node.backend.as_mut();
        let waits = body.map_or(Ok(()), |body| body.watch(breakpoints));
        waits.map_err(|source| WorldError::Engine {
            node: node.name.clone(),
            source,
        })
    }

    /// Notes from now on whether a node writes to the pages of these linear addresses, until the world is put
    /// back to a [`WorldSnapshot`].
    pub fn track_page_writes(&mut self, node: usize, addresses: &[u64]) {
        if let Some(machine) = self.machine_mut(node) {
            machine.track_page_writes(addresses);
        }
    }

    /// Whether a node may have done so since the last time. One that starts knows nothing of it.
    pub fn take_pages_written(&mut self, node: usize) -> bool {
        self.machine_mut(node)
            .is_none_or(Machine::take_pages_written)
    }

    /// The machine of a node, if it is one that executes.
    fn machine_mut(&mut self, node: usize) -> Option<&mut Machine> {
        self.nodes.get_mut(node)?.backend.as_mut()?.machine_mut()
    }

    /// Takes notice of what came of what a node waits for, in the order of time, which is the world's.
    pub fn take_hits(&mut self, node: usize) -> Vec<BreakpointHit> {
        let Some(node) = self.nodes.get_mut(node) else {
            return Vec::new();
        };
        let machine = node.backend.as_mut().and_then(|body| body.machine_mut());
        let hits = machine.map(Machine::take_hits).unwrap_or_default();
        let in_world = |hit: BreakpointHit| BreakpointHit {
            time: node.world_time(hit.time),
            ..hit
        };
        hits.into_iter().map(in_world).collect()
    }

    /// How far the streams are from which a node's programs and the turns of its processors are drawn. A node
    /// that is off or boots has none.
    pub fn stream_positions(&mut self, node: usize) -> Vec<StreamState> {
        self.machine_mut(node)
            .map(|machine| machine.stream_positions())
            .unwrap_or_default()
    }

    /// The frames that travel, in the order in which they arrive.
    pub fn frames_in_flight(&self) -> Vec<InFlightInfo> {
        self.fabric.frames_in_flight()
    }

    /// What happened so far on all networks and nodes.
    pub fn counters(&mut self) -> WorldCounters {
        WorldCounters {
            networks: self.fabric.counters(),
            nodes: self.nodes.iter_mut().map(WorldNode::counters).collect(),
        }
    }

    /// Has all that was captured so far written to where it is written to, and returns for each network that
    /// has a capture the first error so far.
    pub fn flush_captures(&mut self) -> Vec<(String, Result<(), &std::io::Error>)> {
        self.fabric.flush_captures()
    }

    /// Ends the captures of all networks that have one, and returns what became of each.
    pub fn finish_captures(&mut self) -> Vec<(String, std::io::Result<()>)> {
        self.fabric.finish_captures()
    }

    /// Takes the next link of the chain of state hashes: over all nodes, all that waits or travels,
    /// all links and the positions of all streams of decisions.
    ///
    /// # Errors
    /// If an engine failed.
    pub fn state_hash(&mut self) -> Result<StateHash, WorldError> {
        self.check_not_poisoned()?;
        let mut parts = Vec::new();
        for index in 0..self.nodes.len() {
            self.catch_up(index)?;
        }
        let components = self.for_each_node(|node| node.components(XxHash3_128::oneshot));
        for (node, own) in self.nodes.iter().zip(components) {
            parts.extend(own.map_err(|source| WorldError::Engine {
                node: node.name.clone(),
                source,
            })?);
        }
        let mut part = |name: String, digest| parts.push(HashComponent { name, digest });
        let fabric = self.fabric.state();
        for (counters, state) in self.fabric.counters().iter().zip(&fabric.networks) {
            part(format!("net/{}", counters.name), digest_of(state));
        }
        part("travelling".to_owned(), digest_of(&fabric.flight));
        part("waiting".to_owned(), self.pending_digest());
        let before = self.chain ^ self.tape.model().hash_salt();
        let hash = StateHash::chained(before, self.now, parts);
        self.chain = hash.chain;
        Ok(hash)
    }

    /// The digest of the frames that nodes sent at or behind the present moment.
    fn pending_digest(&self) -> u128 {
        let mut frames: Vec<_> = self
            .pending
            .iter()
            .filter_map(|pending| match &pending.what {
                NodeEmission::Frame { nic, bytes } => {
                    Some((pending.time, pending.node, *nic, bytes))
                }
                NodeEmission::Event(_) => None,
            })
            .collect();
        // What a node sends at one moment is already in its order.
        frames.sort_by_key(|frame| (frame.0, frame.1));
        digest_of(&frames)
    }

    /// Does something at the present moment.
    ///
    /// # Errors
    /// If a machine can't be made or its engine failed; nothing has changed then, except that the
    /// node may be down.
    pub fn command(&mut self, command: WorldCommand) -> Result<(), WorldError> {
        self.check_not_poisoned()?;
        match command {
            WorldCommand::ArmLink { id, fault } => self.fabric.arm(id, fault, self.now),
            WorldCommand::DisarmLink { id } => self.fabric.disarm(id),
            WorldCommand::Kill { node }
            | WorldCommand::PowerLoss { node, .. }
            | WorldCommand::Start { node }
            | WorldCommand::Pause { node }
            | WorldCommand::Resume { node }
            | WorldCommand::Throttle { node, .. }
            | WorldCommand::Drift { node, .. }
            | WorldCommand::MoveWall { node, .. }
            | WorldCommand::Input { node, .. }
            | WorldCommand::Control { node, .. }
            | WorldCommand::DelayTimers { node, .. }
            | WorldCommand::ArmDisk { node, .. }
            | WorldCommand::DisarmDisk { node, .. } => {
                if node < self.nodes.len() {
                    self.catch_up(node)?;
                    self.command_node(node, command)?;
                }
            }
        }
        Ok(())
    }

    fn command_node(&mut self, index: usize, command: WorldCommand) -> Result<(), WorldError> {
        let now = self.now;
        let node = &mut self.nodes[index];
        match command {
            WorldCommand::Kill { .. } => node.power_loss(Chance::NEVER),
            WorldCommand::PowerLoss { torn, .. } => node.power_loss(torn),
            WorldCommand::Start { .. } => return self.start(index),
            WorldCommand::Pause { .. } => node.pause(),
            WorldCommand::Resume { .. } => node.resume(now),
            WorldCommand::Throttle { num, den, .. } => node.throttle(num, den),
            WorldCommand::Drift { ppb, .. } => node.state.clock.set_drift(now, ppb),
            WorldCommand::MoveWall { moved_ns, .. } => node.set_realtime_offset(moved_ns),
            WorldCommand::Input { input, .. } => {
                node.input(input);
            }
            WorldCommand::Control { bytes, .. } => {
                node.input(MachineInput::Control(bytes));
            }
            WorldCommand::DelayTimers { by_ns, .. } => node.delay_timers(by_ns),
            WorldCommand::ArmDisk {
                disk, id, fault, ..
            } => {
                if let Some(disk) = node.disk_mut(disk) {
                    disk.arm(id, fault);
                }
            }
            WorldCommand::DisarmDisk { disk, id, .. } => {
                if let Some(disk) = node.disk_mut(disk) {
                    disk.disarm(id);
                }
            }
            WorldCommand::ArmLink { .. } | WorldCommand::DisarmLink { .. } => {}
        }
        self.lifecycle_changed = true;
        Ok(())
    }

    /// Switches all nodes on, at time zero.
    fn start_all(&mut self) -> Result<(), WorldError> {
        self.for_each_node(|node| node.factory.prepare(&node.disks));
        let results = self.for_each_node(|node| node.start(VirtTime(0)));
        for (index, result) in results.into_iter().enumerate() {
            self.started(index, result)?;
        }
        Ok(())
    }

    /// Does something with all nodes, and returns what came of it in their order.
    fn for_each_node<R: Send + 'static>(&mut self, work: fn(&mut WorldNode) -> R) -> Vec<R> {
        let nodes = std::mem::take(&mut self.nodes);
        let count = nodes.len();
        let (nodes, results) = self
            .dispatcher
            .for_each_node(nodes, work)
            .into_iter()
            .unzip();
        self.nodes = nodes;
        assert_eq!(self.nodes.len(), count, "a node was lost");
        results
    }

    /// Switches a node on.
    fn start(&mut self, index: usize) -> Result<(), WorldError> {
        let result = self.nodes[index].start(self.now);
        self.started(index, result)
    }

    /// A node was switched on, or could not be.
    fn started(
        &mut self,
        index: usize,
        result: Result<(), MachineError>,
    ) -> Result<(), WorldError> {
        self.lifecycle_changed = true;
        result.map_err(|source| WorldError::Machine {
            node: self.nodes[index].name.clone(),
            source,
        })?;
        let started = NodeEmission::Event(WorldEventKind::Started);
        self.push(index, self.now, started);
        Ok(())
    }

    /// Lets a node that was left out of the last windows, because it had nothing to do, run up to now.
    fn catch_up(&mut self, index: usize) -> Result<(), WorldError> {
        if self.nodes[index].status() != PowerState::Running {
            return Ok(());
        }
        match self.job(index, Vec::new(), self.now) {
            Some(job) => {
                let done = job.run();
                self.finish_job(done)
            }
            None => Ok(()),
        }
    }
}

fn check_names<'a>(
    what: &'static str,
    names: impl Iterator<Item = &'a String>,
) -> Result<(), WorldError> {
    let mut seen = std::collections::BTreeSet::new();
    for name in names {
        if !seen.insert(name) {
            let name = name.clone();
            return Err(WorldError::Twice { what, name });
        }
    }
    Ok(())
}

/// The digest of something serialisable, by its postcard form.
fn digest_of(state: &impl Serialize) -> u128 {
    let bytes = postcard::to_allocvec(state).expect("the parts of a world have a postcard form");
    XxHash3_128::oneshot(&bytes)
}
