//! Checkpoints: a world at a moment, to go back to or to go on from more than once.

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

/// A world at a moment. Copies are the same one, and cheap. Pages of RAM and of disks are shared with other
/// checkpoints as far as they are the same.
#[derive(Clone)]
pub struct WorldSnapshot(Arc<WorldSnapshotData>);

impl WorldSnapshot {
    /// The moment.
    pub fn time(&self) -> VirtTime {
        self.0.now
    }
}

/// All of a world that has to be saved besides its configuration and the tape.
struct WorldSnapshotData {
    now: VirtTime,
    nodes: Vec<NodeSnapshot>,
    fabric: FabricState,
    pending: Vec<PendingEmission>,
    emitted: u64,
    events: Vec<WorldEvent>,
    chain: u128,
    /// Where compiled code is, which is no state: forks begin with it.
    code: Option<CodeStore>,
}

/// A node at a moment.
struct NodeSnapshot {
    state: WorldNodeState,
    backend: Option<BackendSnapshot>,
    disks: Vec<VirtualDisk>,
    power: StreamState,
}

impl World {
    /// Saves the world, with everything that decides what happens next and the events that nobody has taken.
    /// It goes on as if nothing had happened. Captures of networks are no part of it.
    ///
    /// # Errors
    /// If an engine failed, or the world is poisoned.
    pub fn snapshot(&mut self) -> Result<WorldSnapshot, WorldError> {
        self.check_not_poisoned()?;
        // Every field is named, so that a new one can't be forgotten.
        let Self {
            now,
            nodes,
            fabric,
            tape: _,
            dispatcher: _,
            code,
            pending,
            emitted,
            events,
            chain,
            // Follow from the others.
            lifecycle_changed: _,
            lookahead: _,
            earliest: _,
            // Only in the middle of a step.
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
            chain: *chain,
            code: Some(CodeStore::clone(code)),
        };
        Ok(WorldSnapshot(Arc::new(saved)))
    }

    /// Goes back, or forward, to a checkpoint of this world or of a fork of it. Later decisions are those of
    /// this world's tape. Captures of networks go on. Its cost is that of what differs.
    ///
    /// # Errors
    /// If a machine can't be made or its engine failed. The world is then poisoned: it can only be dropped.
    ///
    /// # Panics
    /// If the checkpoint is of a world of another configuration.
    pub fn restore(&mut self, snapshot: &WorldSnapshot) -> Result<(), WorldError> {
        self.check_not_poisoned()?;
        let WorldSnapshotData {
            now,
            nodes,
            fabric,
            pending,
            emitted,
            events,
            chain,
            code: _,
        } = &*snapshot.0;
        assert_eq!(
            nodes.len(),
            self.nodes.len(),
            "a checkpoint is of a world with the same nodes"
        );
        self.poisoned = true;
        for (node, saved) in self.nodes.iter_mut().zip(nodes) {
            node.restore(saved, &self.tape)
                .map_err(|source| WorldError::Machine {
                    node: node.name.clone(),
                    source,
                })?;
        }
        self.fabric.set_state(fabric, &self.tape);
        self.now = *now;
        self.pending.clone_from(pending);
        self.emitted = *emitted;
        self.events.clone_from(events);
        self.chain = *chain;
        self.lifecycle_changed = true;
        self.poisoned = false;
        Ok(())
    }

    /// As [`World::restore`], and from there on decides by another tape: another branch of what may happen.
    /// The world keeps its machine model, whichever the tape names.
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

    /// Makes another world that goes on from a checkpoint, with the decisions of its own tape. `config` is
    /// otherwise that of the world which the checkpoint is of. The two share compiled code, and may run on
    /// different threads.
    ///
    /// # Errors
    /// If the configuration is not possible or a machine can't be made.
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

    /// Refuses a world of which only a part was put back.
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
            backend: body,
            disks,
            power,
            // What it is.
            name: _,
            factory: _,
            pin: _,
            // Estimates, which have no effect on results.
            weight: _,
            worker: _,
        } = self;
        Ok(NodeSnapshot {
            state: state.clone(),
            backend: body.as_mut().map(|body| body.save()).transpose()?,
            disks: disks.clone(),
            power: power.state().clone(),
        })
    }

    fn restore(&mut self, saved: &NodeSnapshot, tape: &Tape) -> Result<(), MachineError> {
        let NodeSnapshot {
            state,
            backend: body,
            disks,
            power,
        } = saved;
        self.backend = match (self.backend.take(), body) {
            // A machine can be put back into any life of its node.
            (Some(mut body), Some(saved)) => {
                body.restore(saved)?;
                Some(body)
            }
            (None, Some(saved)) => {
                let incarnation = Incarnation {
                    // The first one is number zero.
                    number: state.life - 1,
                    born: state.born,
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
