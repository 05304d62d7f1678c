//! Trails: snapshots along one run, from which a run of a similar plan can skip what they have in common.
//!
//! A trail has everything that the controller told the world in each window, and the events that came back.
//! While another plan's controller gives the same orders for those events, its world would be the same.

use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::world::{OperationCommand, WorldCommand, WorldSnapshot};

use super::event_log::EventBatch;
use crate::host_memory::{resident_bytes, snapshot_budget};
use crate::run::simulation::{RunError, Simulation};
use chaosrun_faults::FaultLedger;

/// The virtual time between two snapshots, which is about that of a crash and its recovery.
const MARK_EVERY_NS: u64 = 2_000_000_000;

/// What the controller tells the world before a window.
#[derive(Debug, Clone, Default, PartialEq)]
pub(in crate::run) struct WindowOrders {
    /// The new tape, after a fork.
    pub tape: Option<Box<Tape>>,
    pub operations: Vec<OperationCommand>,
    pub commands: Vec<WorldCommand>,
    pub deadline_ns: u64,
}

#[derive(Clone)]
struct TrailMark {
    /// The number of windows before it.
    windows: usize,
    world: WorldSnapshot,
    ledger: FaultLedger,
}

#[derive(Clone)]
pub(crate) struct RunTrail {
    tape: Tape,
    windows: Vec<(WindowOrders, EventBatch)>,
    marks: Vec<TrailMark>,
    next_mark_ns: u64,
    /// The orders of the window that is running.
    pub(in crate::run) orders: WindowOrders,
}

impl RunTrail {
    pub(in crate::run) fn end_window(&mut self, batch: EventBatch) {
        self.windows.push((std::mem::take(&mut self.orders), batch));
    }
}

impl Simulation<'_> {
    /// Begins a trail, and skips to the last snapshot of `earlier` that this run would reach. That trail
    /// must have begun at the same snapshot.
    pub(in crate::run) fn begin_trail(
        &mut self,
        earlier: Option<&RunTrail>,
    ) -> Result<(), RunError> {
        let mut trail = RunTrail {
            tape: self.tape.clone(),
            windows: Vec::new(),
            marks: Vec::new(),
            next_mark_ns: 0,
            orders: WindowOrders::default(),
        };
        if let Some(earlier) = earlier.filter(|earlier| earlier.tape == self.tape) {
            trail.marks = earlier.marks[..self.replay_to_last_mark(earlier)].to_vec();
            if let Some(mark) = trail.marks.last() {
                trail.windows = earlier.windows[..mark.windows].to_vec();
                self.world.branch(&mark.world, &self.tape)?;
                self.controller.ledger().adopt(mark.ledger.clone());
            }
        }
        trail.next_mark_ns = self.now().saturating_add(MARK_EVERY_NS);
        self.trail = Some(trail);
        Ok(())
    }

    /// Brings the controller to the last mark up to which it gives the trail's orders. Returns the number of
    /// marks that it has reached.
    fn replay_to_last_mark(&mut self, trail: &RunTrail) -> usize {
        let mut now = self.now();
        let mut start = 0;
        for (reached, mark) in trail.marks.iter().enumerate() {
            let before = (
                self.controller.clone(),
                self.tape.clone(),
                self.forks,
                self.next_hash,
            );
            for (orders, batch) in &trail.windows[start..mark.windows] {
                if !self.replay_window(now, orders, batch) {
                    (self.controller, self.tape, self.forks, self.next_hash) = before;
                    return reached;
                }
                now = batch.now.as_nanos();
            }
            start = mark.windows;
        }
        trail.marks.len()
    }

    /// Does what [`Self::step`] does to the controller. Returns whether the run is still on the trail.
    fn replay_window(&mut self, now: u64, orders: &WindowOrders, batch: &EventBatch) -> bool {
        let tape = self
            .reseed_controller(now)
            .then(|| Box::new(self.tape.clone()));
        self.schedule_hash(now);
        let own = WindowOrders {
            tape,
            commands: self.controller.due_commands(),
            operations: self.controller.take_operations(),
            deadline_ns: self.next_deadline(now),
        };
        if own != *orders || self.controller.end_reason().is_some() {
            return false;
        }
        self.controller.advance(
            batch.now.as_nanos(),
            batch.traps.clone(),
            batch.events.clone(),
        );
        !self.controller.has_failed() && batch.now.as_nanos() < self.pause_ns
    }

    /// Adds a snapshot to the trail if one is due, and if memory allows.
    pub(in crate::run) fn mark_trail(&mut self) -> Result<(), RunError> {
        let now = self.now();
        let Some(trail) = self
            .trail
            .as_mut()
            .filter(|trail| trail.next_mark_ns <= now)
        else {
            return Ok(());
        };
        trail.next_mark_ns = now.saturating_add(MARK_EVERY_NS);
        if resident_bytes() < snapshot_budget() {
            trail.marks.push(TrailMark {
                windows: trail.windows.len(),
                world: self.world.snapshot()?,
                ledger: self.controller.ledger().clone(),
            });
        }
        Ok(())
    }
}
