//! In-memory snapshots of a [`World`] (a simulated cluster), and three ways to continue from one.
//!
//! *Restore* rewinds an existing world. *Branch* rewinds it and switches to another [`Tape`], so
//! that later random decisions can differ. *Fork* creates a separate world from the snapshot.

mod file;

use std::sync::Arc;

use chaosrun_x86::CodeStore;

use super::backend::{BackendSnapshot, Incarnation};
use super::dispatch::NodeDispatcher;
use super::fabric::FabricState;
use super::node::{WorldNode, WorldNodeState};
use super::window::PendingEmission;
use super::{World, WorldConfig, WorldError, WorldEvent};
use crate::disk::VirtualDisk;
use crate::engine::EngineError;
use crate::machine::MachineError;
use crate::tape::{StreamState, Tape};
use crate::time::VirtTime;
use crate::trace::CallEvent;
use crate::world::connection::ArmedConnectionFaults;

/// A snapshot of a world. Cloning is cheap, and unchanged RAM and disk pages are shared with other
/// snapshots.
#[derive(Clone)]
pub struct WorldSnapshot(Arc<WorldSnapshotData>);

impl WorldSnapshot {
    /// The world time of the snapshot.
    pub fn time(&self) -> VirtTime {
        self.0.now
    }
}

/// All world state other than the configuration and the tape.
struct WorldSnapshotData {
    now: VirtTime,
    nodes: Vec<NodeSnapshot>,
    fabric: FabricState,
    pending: Vec<PendingEmission>,
    emitted: u64,
    events: Vec<WorldEvent>,
    connections: ArmedConnectionFaults,
    trapped: Vec<CallEvent>,
    chain: u128,
    /// The JIT's code store, for forks to share. A cache, not state. `None` in a snapshot from a file.
    code: Option<CodeStore>,
}

/// The snapshot of one node.
struct NodeSnapshot {
    state: WorldNodeState,
    backend: Option<BackendSnapshot>,
    disks: Vec<VirtualDisk>,
    power: StreamState,
}

impl World {
    /// Takes a snapshot of all state, including untaken events but not packet captures. The run is
    /// unaffected.
    ///
    /// # Errors
    /// If an engine failed or the world is poisoned.
    pub fn snapshot(&mut self) -> Result<WorldSnapshot, WorldError> {
        self.check_not_poisoned()?;
        // Exhaustive destructuring: a new field fails to compile until it is handled.
        let Self {
            now,
            nodes,
            fabric,
            tape: _,
            dispatcher: _,
            observed: _,
            observes_optional: _,
            code,
            pending,
            emitted,
            events,
            connections,
            trapped,
            chain,
            // Derived from the other fields.
            lifecycle_changed: _,
            lookahead: _,
            earliest: _,
            // Empty between steps.
            arriving: _,
            poisoned: _,
        } = self;
        let save = |node: &mut WorldNode| {
            node.save().map_err(|source| WorldError::Engine {
                node: node.name.clone(),
                source,
            })
        };
        let saved = WorldSnapshotData {
            now: *now,
            nodes: nodes.iter_mut().map(save).collect::<Result<_, _>>()?,
            fabric: fabric.state(),
            pending: pending.clone(),
            emitted: *emitted,
            events: events.clone(),
            connections: connections.clone(),
            trapped: trapped.clone(),
            chain: *chain,
            code: Some(CodeStore::clone(code)),
        };
        tracing::trace!(time_ns = saved.now.0, "took a world snapshot");
        Ok(WorldSnapshot(Arc::new(saved)))
    }

    /// Restores an earlier or later snapshot of this world or of a fork. Later decisions come from
    /// this world's tape, and packet captures continue. The cost is proportional to the
    /// differences.
    ///
    /// # Errors
    /// If a machine cannot be created or its engine fails. The world is then poisoned and can only
    /// be dropped.
    ///
    /// # Panics
    /// If the snapshot belongs to a different configuration.
    pub fn restore(&mut self, snapshot: &WorldSnapshot) -> Result<(), WorldError> {
        self.check_not_poisoned()?;
        let WorldSnapshotData {
            now,
            nodes,
            fabric,
            pending,
            emitted,
            events,
            connections,
            trapped,
            chain,
            code,
        } = &*snapshot.0;
        assert_eq!(
            nodes.len(),
            self.nodes.len(),
            "the snapshot has a different number of nodes"
        );
        self.poisoned = true;
        for (node, saved) in self.nodes.iter_mut().zip(nodes) {
            node.restore(saved, &self.tape)
                .map_err(|source| WorldError::Machine {
                    node: node.name.clone(),
                    source,
                })?;
            // Catching up could take forever. Only a running engine can tell whether a machine is idle, so
            // this check cannot happen when the file is read.
            if code.is_none() && node.is_overdue(*now) {
                let why =
                    "the snapshot is damaged: a busy machine lags behind the cluster".to_owned();
                return Err(WorldError::Engine {
                    node: node.name.clone(),
                    source: EngineError::NotMade { why },
                });
            }
        }
        self.fabric.set_state(fabric, &self.tape);
        self.now = *now;
        self.pending.clone_from(pending);
        self.emitted = *emitted;
        self.events.clone_from(events);
        self.connections.clone_from(connections);
        self.trapped.clone_from(trapped);
        self.chain = *chain;
        self.lifecycle_changed = true;
        self.poisoned = false;
        tracing::trace!(time_ns = now.0, "restored a world snapshot");
        Ok(())
    }

    /// Like [`World::restore`], but continues with `tape`, to explore a different future. The world
    /// keeps its machine model, whichever the tape names.
    ///
    /// # Errors
    /// As [`World::restore`].
    ///
    /// # Panics
    /// As [`World::restore`].
    pub fn branch(&mut self, snapshot: &WorldSnapshot, tape: &Tape) -> Result<(), WorldError> {
        self.tape = Arc::new(tape.clone().with_model(self.tape.model()));
        for node in &self.nodes {
            node.factory.set_tape(&self.tape);
        }
        self.restore(snapshot)
    }

    /// Creates a new world from a snapshot. `config` must match the original world's, except for
    /// the tape. The two worlds share compiled code and may run on different threads.
    ///
    /// # Errors
    /// If the configuration is invalid or a machine cannot be created.
    ///
    /// # Panics
    /// As [`World::restore`].
    pub fn fork(config: WorldConfig, snapshot: &WorldSnapshot) -> Result<Self, WorldError> {
        let pool = NodeDispatcher::new(config.jobs);
        let code = config.lease_code(snapshot.0.code.as_ref());
        let mut world = Self::powered_off(config, pool, code)?;
        world.restore(snapshot)?;
        Ok(world)
    }

    /// Returns one node's memory and disks to their state in `snapshot`, and lets it run. To the node, the
    /// time in between looks like a pause.
    ///
    /// # Errors
    /// As [`World::restore`].
    ///
    /// # Panics
    /// If this world or that of the snapshot has no such node.
    pub fn roll_back(&mut self, index: usize, snapshot: &WorldSnapshot) -> Result<(), WorldError> {
        self.check_not_poisoned()?;
        self.poisoned = true;
        let node = &mut self.nodes[index];
        node.restore(&snapshot.0.nodes[index], &self.tape)
            .map_err(|source| WorldError::Machine {
                node: node.name.clone(),
                source,
            })?;
        node.pause();
        node.resume(self.now);
        self.lifecycle_changed = true;
        self.poisoned = false;
        Ok(())
    }

    /// Fails if an earlier restore failed partway.
    pub(super) fn check_not_poisoned(&self) -> Result<(), WorldError> {
        if self.poisoned {
            return Err(WorldError::Poisoned);
        }
        Ok(())
    }
}

impl WorldNode {
    fn save(&mut self) -> Result<NodeSnapshot, EngineError> {
        let Self {
            state,
            backend,
            disks,
            power,
            // Configuration.
            name: _,
            factory: _,
            pin: _,
            probe: _,
            // Load-balancing hints, which do not affect results.
            weight: _,
            worker: _,
        } = self;
        Ok(NodeSnapshot {
            state: state.clone(),
            backend: backend.as_mut().map(|backend| backend.save()).transpose()?,
            disks: disks.clone(),
            power: power.state().clone(),
        })
    }

    fn restore(&mut self, saved: &NodeSnapshot, tape: &Tape) -> Result<(), MachineError> {
        let NodeSnapshot {
            state,
            backend,
            disks,
            power,
        } = saved;
        self.backend = match (self.backend.take(), backend) {
            // A backend can be restored to any incarnation of its node.
            (Some(mut backend), Some(saved)) => {
                backend.restore(saved)?;
                Some(backend)
            }
            (None, Some(saved)) => {
                let incarnation = Incarnation {
                    // Incarnations are numbered from zero.
                    number: state.incarnations - 1,
                    started_at: state.started_at,
                    moved_ns: state.moved_ns,
                };
                Some(self.factory.resume(incarnation, saved)?)
            }
            (_, None) => None,
        };
        self.state.clone_from(state);
        self.disks.clone_from(disks);
        for disk in &mut self.disks {
            disk.set_tape(tape);
        }
        self.power = tape.resume(power);
        Ok(())
    }
}
