//! Time travel through a run, for the debugger. The run is executed once with periodic snapshots;
//! seeking restores an earlier snapshot and runs forward.
//!
//! A run advances in windows of virtual time. Its controller acts at their boundaries, and its
//! decisions depend on where those fall. A time inside a window is therefore reached from the
//! window's start, and left by restoring that start, so inspection never changes the run.
//! Deliberate changes go into a *diversion* (as in rr), which is discarded on returning to the run.

pub mod hits;
pub mod observe;
pub mod transitions;

use chaosrun_vmm::machine::{Machine, StateHash};
use chaosrun_vmm::time::VirtTime;
use chaosrun_vmm::world::{InFlightInfo, World, WorldError};

use crate::host_memory::{notify, resident_bytes, shortage, snapshot_budget};
use crate::plan::Plan;
use crate::run::snapshot::RunSnapshot;
use crate::run::{
    CachedStart, NoopObserver, RunEndReason, RunError, RunObserver, RunOutcome, RunSetup,
    Simulation,
};

/// The initial number of instructions between snapshots, which take about a quarter of a second to
/// execute.
const SNAPSHOT_INTERVAL: u64 = 100_000_000;
/// The limit on snapshots. Beyond it, every second one is dropped and the interval doubles.
const MAX_SNAPSHOTS: usize = 256;

/// The periodic snapshots of a run, in time order. The first is at power-on.
struct TimelineSnapshots<'a> {
    all: Vec<RunSnapshot<'a>>,
    interval: u64,
    /// The world's instruction count at the last snapshot.
    last_retired: u64,
    capacity: usize,
    /// The resident memory above which the number of snapshots stops growing, in bytes.
    memory: u64,
}

impl<'a> TimelineSnapshots<'a> {
    fn new() -> Self {
        Self {
            all: Vec::new(),
            interval: SNAPSHOT_INTERVAL,
            last_retired: 0,
            capacity: MAX_SNAPSHOTS,
            memory: snapshot_budget(),
        }
    }

    /// Takes a snapshot if enough instructions have been executed since the last one.
    fn take_if_due(&mut self, simulation: &mut Simulation<'a>) -> Result<(), RunError> {
        let retired = simulation.world.retired();
        // The total can decrease, because a node that is powered off no longer counts.
        let since = retired.abs_diff(self.last_retired);
        if !self.all.is_empty() && since < self.interval {
            return Ok(());
        }
        self.last_retired = retired;
        self.all.push(simulation.snapshot_without_logs()?);
        if resident_bytes() > self.memory {
            // Freed memory stays resident, so limit the number of snapshots from now on instead of
            // their size.
            self.capacity = self.capacity.min(self.all.len() - 1).max(2);
        }
        if self.all.len() > self.capacity {
            // The second may be a cached start, without which seeks would repeat start-up.
            let mut number = 0..;
            let keeps =
                |number: usize| number.is_multiple_of(2) || (number == 1 && self.capacity > 3);
            self.all.retain(|_| number.next().is_some_and(keeps));
            self.interval = self.interval.saturating_mul(2);
        }
        Ok(())
    }

    /// The latest snapshot at or before `ns`.
    fn at_or_before(&self, ns: u64) -> &RunSnapshot<'a> {
        let after = self
            .all
            .partition_point(|snapshot| snapshot_time(snapshot) <= ns);
        &self.all[after - 1]
    }
}

/// Appends the time of each node's latest power-on, unless it is known.
fn note_boots(world: &World, boots: &mut [Vec<u64>]) {
    for (node, times) in boots.iter_mut().enumerate() {
        if let Some((count, time)) = world.last_power_on(node) {
            times.resize(count as usize, time.as_nanos());
        }
    }
}

fn snapshot_time(snapshot: &RunSnapshot<'_>) -> u64 {
    snapshot.world.time().as_nanos()
}

/// A finished run that can be inspected at any virtual time. Times are nanoseconds since power-on.
pub struct ReplayTimeline<'a> {
    plan: &'a Plan,
    simulation: Simulation<'a>,
    snapshots: TimelineSnapshots<'a>,
    /// The start time of each window that has been executed. The last entry is the end of the run.
    windows: Vec<u64>,
    /// The times at which each node was powered on.
    boots: Vec<Vec<u64>>,
    /// A snapshot of the current window's start, if the current time is inside the window.
    window_start: Option<RunSnapshot<'a>>,
    diversion: Option<Diversion<'a>>,
    /// A snapshot from before [`Self::inspect`], which is restored before the next operation.
    before_inspection: Option<RunSnapshot<'a>>,
}

/// A modified copy of the world, which runs without the controller and so without faults.
struct Diversion<'a> {
    /// The time at which the diversion left the run.
    origin_ns: u64,
    /// A snapshot taken after the last modification.
    changed: RunSnapshot<'a>,
}

impl<'a> ReplayTimeline<'a> {
    /// Executes a run to its end, and returns its timeline and its outcome. The timeline is positioned at
    /// `start` or at power-on. With a `start`, start-up is executed only if a seek leads into it.
    pub fn new(
        setup: RunSetup<'a>,
        start: Option<CachedStart>,
        observer: &mut dyn RunObserver,
    ) -> Result<(Self, RunOutcome), RunError> {
        let (plan, tape, recorded) = (setup.plan, setup.tape, setup.recorded);
        let mut simulation = Simulation::new(setup);
        simulation.deliver_events();
        let (mut snapshots, mut windows) = (TimelineSnapshots::new(), Vec::new());
        let mut boots = vec![Vec::new(); plan.nodes.len()];
        if let Some(CachedStart { world, log }) = start {
            let mut resumed = Simulation::new(RunSetup {
                plan,
                tape,
                recorded,
                world,
            });
            // This fails if a property ends the run during start-up.
            if resumed.replay_log(log).is_ok() {
                note_boots(&simulation.world, &mut boots);
                snapshots.take_if_due(&mut simulation)?;
                snapshots.last_retired = u64::MAX;
                simulation = resumed;
            }
        }
        let first_ns = simulation.now();
        let end = loop {
            note_boots(&simulation.world, &mut boots);
            snapshots.take_if_due(&mut simulation)?;
            windows.push(simulation.now());
            if let Some(why) = shortage() {
                notify(&format!("chaosrun: the run was stopped early: {why}"));
                break RunEndReason::Stopped(why);
            }
            if let Some(end) = simulation.step(observer)? {
                break end;
            }
        };
        let (outcome, world) = simulation.conclude(end)?;
        let mut simulation = Simulation::new(RunSetup {
            plan,
            tape,
            recorded,
            world,
        });
        simulation.takes_hashes = false;
        simulation.restore(snapshots.at_or_before(first_ns), None)?;
        let timeline = Self {
            plan,
            simulation,
            snapshots,
            windows,
            window_start: None,
            boots,
            diversion: None,
            before_inspection: None,
        };
        tracing::debug!(snapshots = timeline.snapshot_count(), "timeline is ready");
        Ok((timeline, outcome))
    }

    /// The current position.
    #[must_use]
    pub fn now_ns(&self) -> u64 {
        self.simulation.now()
    }

    /// The end of the run.
    #[must_use]
    pub fn end_ns(&self) -> u64 {
        self.windows.last().copied().unwrap_or(0)
    }

    /// The world at the current position.
    #[must_use]
    pub fn world(&self) -> &World {
        &self.simulation.world
    }

    /// The number of periodic snapshots held.
    #[must_use]
    pub fn snapshot_count(&self) -> usize {
        self.snapshots.all.len()
    }

    /// Modifies the world at the current position. This starts a diversion, which lasts until
    /// [`Self::return_to_run`].
    ///
    /// # Errors
    /// Fails if the VMM fails.
    pub fn divert<R>(
        &mut self,
        work: impl FnOnce(&mut World) -> Result<R, WorldError>,
    ) -> Result<R, RunError> {
        self.undo_inspection()?;
        let left_ns = self
            .diversion
            .take()
            .map_or(self.now_ns(), |diversion| diversion.origin_ns);
        let done = work(&mut self.simulation.world);
        let changed = self.simulation.snapshot_without_logs()?;
        self.diversion = Some(Diversion {
            origin_ns: left_ns,
            changed,
        });
        Ok(done?)
    }

    /// Whether a diversion is active.
    #[must_use]
    pub fn is_diverted(&self) -> bool {
        self.diversion.is_some()
    }

    /// Discards the diversion, and returns to the time at which it left the run.
    ///
    /// # Errors
    /// Fails if the VMM fails.
    pub fn return_to_run(&mut self) -> Result<(), RunError> {
        match self.diversion.take() {
            Some(diversion) => self.go_from_snapshot(diversion.origin_ns),
            None => Ok(()),
        }
    }

    /// Seeks within a diversion, but not to before its last modification.
    fn go_in_diversion(&mut self, changed: &RunSnapshot<'a>, to_ns: u64) -> Result<(), RunError> {
        self.simulation.restore(changed, None)?;
        self.step_world(to_ns)
    }

    /// Seeks by restoring a periodic snapshot, regardless of the current state.
    fn go_from_snapshot(&mut self, to_ns: u64) -> Result<(), RunError> {
        (self.window_start, self.before_inspection) = (None, None);
        self.simulation
            .restore(self.snapshots.at_or_before(to_ns), None)?;
        self.go_to(to_ns)
    }

    /// Seeks to `to_ns`, or to the end of the run if that is earlier. In a diversion, the world
    /// runs without the controller, and cannot go back beyond its last modification.
    ///
    /// # Errors
    /// Fails if the VMM fails.
    pub fn go_to(&mut self, to_ns: u64) -> Result<(), RunError> {
        self.undo_inspection()?;
        if let Some(diversion) = self.diversion.take() {
            let result = self.go_in_diversion(&diversion.changed, to_ns);
            self.diversion = Some(diversion);
            return result;
        }
        let to = to_ns.min(self.end_ns());
        if to < self.windows[0] {
            self.cover_startup()?;
        }
        let begun = self.windows.partition_point(|window| *window <= to);
        let window = self.windows[begun - 1];
        let here = self
            .windows
            .partition_point(|window| *window <= self.now_ns());
        if self.window_start.is_some() && here == begun && self.now_ns() <= to {
            // Splitting a window into several steps does not affect the world.
            return self.step_world(to);
        }
        if let Some(began) = self.window_start.take() {
            self.simulation.restore(&began, None)?;
        }
        let saved = self.snapshots.at_or_before(window);
        if self.now_ns() > window || self.now_ns() < snapshot_time(saved) {
            self.simulation.restore(saved, None)?;
        }
        while self.now_ns() < window {
            self.step_window()?;
        }
        assert_eq!(
            self.now_ns(),
            window,
            "a replay must have the same window boundaries as the first run"
        );
        if to > window {
            self.window_start = Some(self.simulation.snapshot_without_logs()?);
            self.simulation.decide(&mut NoopObserver)?;
            self.step_world(to)?;
        }
        Ok(())
    }

    /// Executes the start-up that a cached snapshot has skipped, to learn its windows.
    fn cover_startup(&mut self) -> Result<(), RunError> {
        self.window_start = None;
        self.simulation.restore(&self.snapshots.all[0], None)?;
        let (mut snapshots, mut windows) = (TimelineSnapshots::new(), Vec::new());
        while self.now_ns() < self.windows[0] {
            snapshots.take_if_due(&mut self.simulation)?;
            windows.push(self.now_ns());
            self.step_window()?;
        }
        self.snapshots.all.splice(..1, snapshots.all);
        self.windows.splice(..0, windows);
        Ok(())
    }

    /// Runs the world to `to` without the controller.
    fn step_world(&mut self, to: u64) -> Result<(), RunError> {
        while self.now_ns() < to {
            self.simulation.world.step(VirtTime(to))?;
        }
        Ok(())
    }

    /// Finds the next frame that arrives after the current position or, unless `forward`, the last
    /// one before it. This ends any diversion, but does not otherwise change the position.
    ///
    /// # Errors
    /// Fails if the VMM fails.
    pub fn find_arrival(&mut self, forward: bool) -> Result<Option<InFlightInfo>, RunError> {
        self.return_to_run()?;
        self.undo_inspection()?;
        let now = self.now_ns();
        let found = match forward {
            true => self.next_arrival(now)?,
            false => self.last_arrival(now)?,
        };
        self.go_from_snapshot(now)?;
        Ok(found)
    }

    /// A frame always arrives after the window in which it was sent, so polling at window
    /// boundaries sees every frame.
    fn next_arrival(&mut self, now: u64) -> Result<Option<InFlightInfo>, RunError> {
        if let Some(began) = self.window_start.take() {
            self.simulation.restore(&began, None)?;
        }
        let mut next: Option<InFlightInfo> = None;
        loop {
            let frames = self.simulation.world.frames_in_flight().into_iter();
            let later = frames.filter(|frame| frame.arrival.as_nanos() > now);
            next = next
                .into_iter()
                .chain(later)
                .min_by_key(|frame| frame.arrival);
            let known = next
                .as_ref()
                .is_some_and(|next| next.arrival <= self.simulation.world.now());
            if known || self.now_ns() >= self.end_ns() {
                return Ok(next.filter(|next| next.arrival.as_nanos() <= self.end_ns()));
            }
            self.step_window()?;
        }
    }

    fn last_arrival(&mut self, now: u64) -> Result<Option<InFlightInfo>, RunError> {
        let mut before = now;
        while before > 0 {
            let from = self.snapshots.at_or_before(before - 1);
            let since = snapshot_time(from);
            self.simulation.restore(from, None)?;
            let mut last: Option<InFlightInfo> = None;
            loop {
                let frames = self.simulation.world.frames_in_flight().into_iter();
                let earlier = frames.filter(|frame| frame.arrival.as_nanos() < now);
                last = last
                    .into_iter()
                    .chain(earlier)
                    .max_by_key(|frame| frame.arrival);
                if self.now_ns() >= before {
                    break;
                }
                self.step_window()?;
            }
            if last.is_some() {
                return Ok(last);
            }
            before = since;
        }
        Ok(None)
    }

    /// Runs one window.
    fn step_window(&mut self) -> Result<(), RunError> {
        let end = self.simulation.step(&mut NoopObserver)?;
        assert_eq!(end, None, "the replay ended earlier than the first run");
        Ok(())
    }

    /// Calls `work` on the world at the current position, then restores the world.
    ///
    /// # Errors
    /// Fails if the VMM fails.
    pub fn with_scratch_world<R>(
        &mut self,
        work: impl FnOnce(&mut World) -> Result<R, WorldError>,
    ) -> Result<R, RunError> {
        self.undo_inspection()?;
        let here = self.simulation.snapshot_without_logs()?;
        let done = work(&mut self.simulation.world);
        self.simulation.restore(&here, None)?;
        Ok(done?)
    }

    /// Calls `inspect` on a node's machine, or returns `None` if the node is off. Any side effects
    /// are undone only before the next other operation, so repeated inspections are cheap.
    ///
    /// # Errors
    /// Fails if the VMM fails.
    pub fn inspect<R>(
        &mut self,
        node: usize,
        inspect: impl FnOnce(&Machine) -> R,
    ) -> Result<Option<R>, RunError> {
        if self.before_inspection.is_none() {
            self.before_inspection = Some(self.simulation.snapshot_without_logs()?);
        }
        Ok(self.simulation.world.inspect(node, inspect)?)
    }

    fn undo_inspection(&mut self) -> Result<(), RunError> {
        match self.before_inspection.take() {
            Some(here) => self.simulation.restore(&here, None),
            None => Ok(()),
        }
    }

    /// The state hash at the current position, with its components. It does not depend on the seeks
    /// that led here.
    ///
    /// # Errors
    /// Fails if an engine fails.
    pub fn state_hash(&mut self) -> Result<StateHash, RunError> {
        self.with_scratch_world(World::state_hash)
    }
}
