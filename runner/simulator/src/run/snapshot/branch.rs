//! The snapshots from which a [`BranchRunner`](crate::run::BranchRunner) starts a *branch*, a
//! continuation of a run with other random decisions.

use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::world::WorldSnapshot;

use super::event_log::EventBatch;
use super::in_memory::RunSnapshot;
use crate::run::outside_changes::OutsideContext;

/// A snapshot from which branches start: the world, the checkers and the fault injector at one point
/// of a run. It can be restored into any world of the same plan.
#[derive(Clone)]
pub struct BranchSnapshot<'a> {
    pub(in crate::run) run: RunSnapshot<'a>,
    pub(in crate::run) state_hash: u64,
    /// For each node, in an exhaustive search.
    pub(in crate::run) outside: Vec<OutsideContext>,
}

impl BranchSnapshot<'_> {
    /// The world's part of the snapshot, from which further worlds can be built.
    #[must_use]
    pub fn checkpoint(&self) -> &WorldSnapshot {
        &self.run.world
    }

    /// The snapshot's time, in nanoseconds of virtual time since power-on.
    #[must_use]
    pub fn at_ns(&self) -> u64 {
        self.run.world.time().as_nanos()
    }

    /// The tape with which the run would continue.
    #[must_use]
    pub fn tape(&self) -> &Tape {
        &self.run.tape
    }

    /// The low 64 bits of the world's state hash. It is not chained to earlier hashes, so it does not
    /// depend on where the run was paused or restored.
    #[must_use]
    pub const fn state_hash(&self) -> u64 {
        self.state_hash
    }
}

/// A snapshot of a ready cluster, with the events that led to it. Any plan for the same nodes can
/// start from it, by replaying those events to its own checkers.
pub struct ReadySnapshot {
    pub(in crate::run) batches: Vec<EventBatch>,
    pub(in crate::run) next_hash: u64,
    pub(in crate::run) world: WorldSnapshot,
}

impl ReadySnapshot {
    /// The world's part of the snapshot, from which further worlds can be built.
    #[must_use]
    pub fn checkpoint(&self) -> &WorldSnapshot {
        &self.world
    }
}
