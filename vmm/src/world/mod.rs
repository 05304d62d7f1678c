//! A simulated cluster: nodes, networks and clocks that advance in lockstep, with fault injection.
//!
//! The caller drives a [`World`]: [`World::step`] runs one window of virtual time,
//! [`World::take_events`] returns what happened, and [`World::command`] injects a fault or an
//! input. The result is a function of the configuration, the tape (the seeded source of random
//! decisions) and the timed commands. It depends neither on the number of threads nor on where
//! steps end.

mod backend;
mod boot_cache;
pub mod clock;
mod code_pool;
mod command;
pub mod config;
mod connection;
mod dispatch;
mod event;
pub mod fabric;
mod factory;
mod inspect;
mod node;
mod operation;
pub mod pcap;
mod snapshot;
#[cfg(test)]
mod tests;
mod thread_pool;
mod vm_backend;
mod window;

use std::sync::Arc;

use code_pool::CodeLease;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_128;

pub use boot_cache::{BootCache, BootCacheStats, BootFileStore};
pub use command::WorldCommand;
pub use config::{
    LinkFaultLayer, LinkRule, NetworkConfig, NicConfig, NodeConfig, Reachability, WorldConfig,
};
pub use connection::{ConnectionFault, ConnectionFaultKind, HttpErrors, SqlConflict};
pub use event::{WorldEvent, WorldEventKind};
pub use fabric::{
    Chance, InFlightInfo, LATENCY_MIN_NS, LinkCounters, LinkFault, LinkFaultKind, LinkShape,
    NetworkCounters,
};
pub use node::{NodeCounters, PowerState};
pub use operation::OperationCommand;
pub use snapshot::WorldSnapshot;
pub use thread_pool::ThreadPool;
pub use window::WINDOW_MAX_NS;

use crate::affinity::{self, AffinityError};
use crate::engine::{EdgeHit, EngineError};
use crate::machine::{HashComponent, MachineError, MachineInput, StateHash};
pub use crate::page_store::SnapshotReadError;
use crate::tape::Tape;
use crate::time::VirtTime;
use crate::trace::CallEvent;
use backend::MachineFactory;
use connection::ArmedConnectionFaults;
use dispatch::NodeDispatcher;
use fabric::{Fabric, FabricMember, FrameArrival};
use node::WorldNode;
use window::{NodeEmission, PendingEmission};

/// A failure to create or run a world.
#[derive(Debug, thiserror::Error)]
pub enum WorldError {
    /// A node's machine could not be created.
    #[error("node `{node}`: {source}")]
    Machine {
        /// The node's name.
        node: String,
        /// The cause.
        source: MachineError,
    },
    /// An engine failed.
    #[error("node `{node}`: {source}")]
    Engine {
        /// The node's name.
        node: String,
        /// The cause.
        source: EngineError,
    },
    /// A node refers to a network that does not exist.
    #[error("node `{node}` refers to network index {network}, but there are only {count} networks")]
    NoNetwork {
        /// The node's name.
        node: String,
        /// The invalid index.
        network: usize,
        /// The number of networks.
        count: usize,
    },
    /// A node is pinned to a host CPU that is missing or not allowed.
    #[error("cannot pin node `{node}` to host CPU {}", source.cpu)]
    Pin {
        /// The node's name.
        node: String,
        /// The CPU and the operating system's error.
        source: AffinityError,
    },
    /// Two nodes or networks have the same name, so their tape streams would collide.
    #[error("there are two {kind} called `{name}`")]
    Twice {
        /// `nodes` or `networks`.
        kind: &'static str,
        /// The name.
        name: String,
    },
    /// A restore failed partway.
    #[error("the world is unusable after a failed snapshot restore")]
    Poisoned,
}

/// The counters of all networks and nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorldCounters {
    /// The networks.
    pub networks: Vec<NetworkCounters>,
    /// The nodes.
    pub nodes: Vec<NodeCounters>,
}

/// The inputs for building a node, independent of the backend type.
struct NodeBlueprint {
    name: String,
    nics: Vec<usize>,
    drift_ppb: i64,
    pin: Arc<[u32]>,
    disks: Vec<crate::disk::VirtualDisk>,
    factory: Box<dyn MachineFactory>,
}

/// A running cluster of nodes and networks.
pub struct World {
    now: VirtTime,
    nodes: Vec<WorldNode>,
    fabric: Fabric,
    tape: Arc<Tape>,
    dispatcher: NodeDispatcher,
    /// The JIT code store that all nodes share.
    code: CodeLease,
    /// Node outputs that are timestamped at or after `now`, and so have not been merged yet.
    pending: Vec<PendingEmission>,
    /// The number of node outputs so far, used as a sequence number.
    emitted: u64,
    events: Vec<WorldEvent>,
    connections: ArmedConnectionFaults,
    /// The trapped calls that have not been taken yet.
    trapped: Vec<CallEvent>,
    /// The same for all other calls, if they are observed.
    observed: Option<Vec<CallEvent>>,
    /// Whether those include reads and creations of files.
    observes_optional: bool,
    chain: u128,
    /// Whether a node's power state may have changed since `lookahead` was computed.
    lifecycle_changed: bool,
    /// For each node, the minimum latency to any other running node.
    lookahead: Vec<Option<u64>>,
    /// For each node, the time of its next activity without input, as of the start of the current
    /// window.
    earliest: Vec<Option<VirtTime>>,
    /// For each node, the frames that it receives in the current window.
    arriving: Vec<Vec<FrameArrival>>,
    /// Whether a restore failed partway.
    poisoned: bool,
}

impl World {
    /// Creates a world and powers all nodes on at time zero.
    ///
    /// # Errors
    /// If the configuration is invalid or a machine cannot be created.
    pub fn new(config: WorldConfig) -> Result<Self, WorldError> {
        let dispatcher = NodeDispatcher::new(config.jobs);
        Self::powered_on(config, dispatcher)
    }

    /// Like [`World::new`], but uses a shared thread pool and ignores `config.jobs`.
    ///
    /// # Errors
    /// As [`World::new`].
    pub fn with_thread_pool(config: WorldConfig, pool: &ThreadPool) -> Result<Self, WorldError> {
        Self::powered_on(config, NodeDispatcher::with_pool(pool.clone()))
    }

    /// Like [`World::with_thread_pool`], but the nodes in `off` wait for a [`WorldCommand::Start`].
    ///
    /// # Errors
    /// As [`World::new`].
    pub fn with_nodes_off(
        config: WorldConfig,
        pool: &ThreadPool,
        off: &[usize],
    ) -> Result<Self, WorldError> {
        if off.is_empty() {
            return Self::with_thread_pool(config, pool);
        }
        let code = config.lease_code(None);
        let mut world = Self::powered_off(config, NodeDispatcher::with_pool(pool.clone()), code)?;
        world.for_each_node(|node| node.factory.prepare(&node.disks));
        let mut on = (0..world.nodes.len()).filter(|index| !off.contains(index));
        on.try_for_each(|index| world.start(index))?;
        Ok(world)
    }

    fn powered_on(config: WorldConfig, dispatcher: NodeDispatcher) -> Result<Self, WorldError> {
        let code = config.lease_code(None);
        let mut world = Self::powered_off(config, dispatcher, code)?;
        world.start_all()?;
        Ok(world)
    }

    /// Creates a world with all nodes off.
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
        let mut members = Vec::new();
        let mut nodes = Vec::new();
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
            connections: ArmedConnectionFaults::default(),
            trapped: Vec::new(),
            observed: None,
            observes_optional: false,
            chain: 0,
            lifecycle_changed: true,
            lookahead: Vec::new(),
            earliest: Vec::new(),
            arriving: nodes.iter().map(|_| Vec::new()).collect(),
            nodes,
            poisoned: false,
        })
    }

    /// The current world time.
    pub fn now(&self) -> VirtTime {
        self.now
    }

    /// Sets the number of threads that run nodes. Does not affect results.
    pub fn set_jobs(&mut self, jobs: usize) {
        self.dispatcher = NodeDispatcher::new(jobs);
    }

    /// Switches to a thread pool that other worlds may share. Does not affect results.
    pub fn set_thread_pool(&mut self, pool: &ThreadPool) {
        self.dispatcher = NodeDispatcher::with_pool(pool.clone());
    }

    /// Takes the events that precede the current time, ordered by time, node and sequence.
    pub fn take_events(&mut self) -> Vec<WorldEvent> {
        std::mem::take(&mut self.events)
    }

    /// Emits a [`WorldEventKind::Unflushed`] event for each node whose disks have unflushed writes.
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

    /// A node's power state; `None` if the index is out of range.
    pub fn status(&self, node: usize) -> Option<PowerState> {
        self.nodes.get(node).map(WorldNode::status)
    }

    /// The sources of nondeterminism of all current and past machines, each with its node's index.
    pub fn caveats(&self) -> Vec<(usize, String)> {
        let bodies = self.nodes.iter().enumerate();
        let of = |(index, node): (usize, &WorldNode)| {
            let caveats = node.caveats().into_iter();
            caveats.map(move |caveat| (index, caveat))
        };
        bodies.flat_map(of).collect()
    }

    /// A node's local time since the start of the world. It differs from [`World::now`] under
    /// drift, and keeps advancing while the node is down.
    pub fn local_time(&self, node: usize) -> Option<VirtTime> {
        let node = self.nodes.get(node)?;
        Some(node.state.clock.local_at(self.now))
    }

    /// Instructions that all nodes together have retired.
    pub fn retired(&self) -> u64 {
        self.nodes.iter().map(WorldNode::retired).sum()
    }

    /// The retired instructions outside the shared boots. The value is the same with
    /// [`BootCache::disabled`], although the boots are then executed too.
    pub fn executed(&self) -> u64 {
        self.retired()
            - self
                .nodes
                .iter()
                .map(WorldNode::boot_instructions)
                .sum::<u64>()
    }

    /// Each node's part of [`Self::executed`].
    pub fn executed_by_node(&self) -> impl Iterator<Item = u64> {
        let executed = |node: &WorldNode| node.retired().saturating_sub(node.boot_instructions());
        self.nodes.iter().map(executed)
    }

    /// Starts or ends a PCT pass on every machine that supports one. See
    /// [`Machine::set_pct_pass`](crate::machine::Machine::set_pct_pass).
    pub fn set_pct_pass(&mut self, steps: Option<u32>) {
        for node in 0..self.nodes.len() {
            if let Some(machine) = self.machine_mut(node) {
                machine.set_pct_pass(steps);
            }
        }
    }

    /// The largest number of steps that any machine took in the latest PCT pass.
    pub fn pct_steps(&mut self) -> u32 {
        let steps =
            (0..self.nodes.len()).filter_map(|node| Some(self.machine_mut(node)?.pct_steps()));
        steps.max().unwrap_or(0)
    }

    /// Takes the coverage edges hit since the last call, in ascending order;
    /// [`EngineOptions::coverage`](crate::engine::EngineOptions::coverage) selects the code. They
    /// depend only on what was executed since the world was created or restored.
    pub fn take_coverage(&mut self) -> Vec<EdgeHit> {
        self.code.take_coverage()
    }

    /// Like [`Self::take_coverage`], without resetting the counts.
    pub fn peek_coverage(&self) -> Vec<EdgeHit> {
        self.code.peek_coverage()
    }

    /// The in-flight frames, in order of arrival.
    pub fn frames_in_flight(&self) -> Vec<InFlightInfo> {
        self.fabric.frames_in_flight()
    }

    /// The counters of all networks and nodes.
    pub fn counters(&mut self) -> WorldCounters {
        WorldCounters {
            networks: self.fabric.counters(),
            nodes: self.node_counters(),
        }
    }

    /// The counters of all nodes.
    pub fn node_counters(&mut self) -> Vec<NodeCounters> {
        self.nodes.iter_mut().map(WorldNode::counters).collect()
    }

    /// The counters of a network's links from any node in `from` to any in `to`.
    pub fn link_counters(
        &self,
        network: usize,
        from: &[usize],
        to: &[usize],
    ) -> Vec<fabric::LinkCounters> {
        self.fabric.link_counters(network, from, to)
    }

    /// Flushes the packet captures. Returns each captured network's name and its first error so
    /// far.
    pub fn flush_captures(&mut self) -> Vec<(String, Result<(), &std::io::Error>)> {
        self.fabric.flush_captures()
    }

    /// Closes the packet captures. Returns each captured network's name and result.
    pub fn finish_captures(&mut self) -> Vec<(String, std::io::Result<()>)> {
        self.fabric.finish_captures()
    }

    /// Computes the next link in the chain of state hashes. It covers all nodes, links, pending and
    /// in-flight frames, and stream positions.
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
        if !self.connections.0.is_empty() {
            part("connections".to_owned(), digest_of(&self.connections));
        }
        let before = self.chain ^ self.tape.model().hash_salt();
        let hash = StateHash::chained(before, self.now, parts);
        self.chain = hash.chain;
        Ok(hash)
    }

    /// The digest of the frames that have been sent but not merged yet.
    fn pending_digest(&self) -> u128 {
        let mut frames: Vec<_> = self
            .pending
            .iter()
            .filter_map(|pending| match &pending.emission {
                NodeEmission::Frame { nic, bytes } => {
                    Some((pending.time, pending.node, *nic, bytes))
                }
                NodeEmission::Event(_) => None,
            })
            .collect();
        // The sort is stable, which preserves the order of one node's simultaneous frames.
        frames.sort_by_key(|frame| (frame.0, frame.1));
        digest_of(&frames)
    }

    /// Executes a command at the current time.
    ///
    /// # Errors
    /// If a machine cannot be created or its engine fails. The node may then be down; nothing else
    /// has changed.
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
            | WorldCommand::SetDateOffset { node, .. }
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
            WorldCommand::SetDateOffset { moved_ns, .. } => node.set_realtime_offset(moved_ns),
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

    /// Powers all nodes on at time zero.
    fn start_all(&mut self) -> Result<(), WorldError> {
        self.for_each_node(|node| node.factory.prepare(&node.disks));
        let results = self.for_each_node(|node| node.start(VirtTime(0)));
        for (index, result) in results.into_iter().enumerate() {
            self.started(index, result)?;
        }
        Ok(())
    }

    /// Applies `work` to all nodes, possibly in parallel, and returns the results in node order.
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

    /// Powers a node on, or resets it.
    fn start(&mut self, index: usize) -> Result<(), WorldError> {
        let result = self.nodes[index].start(self.now);
        self.started(index, result)
    }

    /// Emits the `Started` event, or converts the error of a failed start.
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
        tracing::debug!(node = %self.nodes[index].name, time_ns = self.now.0, "node powered on");
        let started = NodeEmission::Event(WorldEventKind::Started);
        self.push(index, self.now, started);
        Ok(())
    }

    /// Advances an idle node, which recent windows skipped, to the current time.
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
    kind: &'static str,
    names: impl Iterator<Item = &'a String>,
) -> Result<(), WorldError> {
    let mut seen = std::collections::BTreeSet::new();
    for name in names {
        if !seen.insert(name) {
            let name = name.clone();
            return Err(WorldError::Twice { kind, name });
        }
    }
    Ok(())
}

/// Hashes the postcard encoding of `state`.
fn digest_of(state: &impl Serialize) -> u128 {
    let bytes = postcard::to_vec(state).expect("world state is serializable");
    XxHash3_128::oneshot(&bytes)
}
