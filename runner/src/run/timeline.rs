//! Any moment of a run. It is run once and saved on the way, and gone on with from there whenever somebody
//! wants to look at a moment.
//!
//! A run looks around at the ends of windows, and what it decides there depends on where these are. So a
//! moment within a window is reached from its beginning, and left by going back there: whoever looks changes
//! nothing. What is changed on purpose is beside the run, and given up with the next return to it.

use chaosrun_vmm::machine::{BreakpointHit, BreakpointSet, Machine, StateHash};
use chaosrun_vmm::time::VirtTime;
use chaosrun_vmm::world::{InFlightInfo, World, WorldError};

use super::host_memory::{notify, resident_bytes, shortage, snapshot_budget};
use super::outcome::{RunEndReason, RunOutcome};
use super::restore_stress::RunSnapshot;
use super::simulation::{NoopObserver, RunError, RunObserver, RunSetup, Simulation};

/// A moment is saved after so many instructions, which take about a quarter of a second.
const SNAPSHOT_INTERVAL: u64 = 100_000_000;
/// The most moments that are kept. With more, every second one is given up.
const MAX_SNAPSHOTS: usize = 256;

/// How long a world that was changed goes on at most, in nanoseconds of virtual time.
const MAX_DIVERSION_NS: u64 = 10_000_000_000;

/// How long the parts of a run are of which it is known whether something was written in them, in nanoseconds
/// of virtual time.
const SCAN_SEGMENT_NS: u64 = 20_000_000;
/// After how long it is looked whether something has come there, in nanoseconds of virtual time.
const POLL_NS: u64 = 1_000_000;

/// Moments of a run, in their order, the first of which is power-on.
struct TimelineSnapshots<'a> {
    all: Vec<RunSnapshot<'a>>,
    interval: u64,
    /// How many instructions there were when the last one was saved.
    last_retired: u64,
    capacity: usize,
    /// How much memory this process may take, in bytes.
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

    /// Saves the present moment, if it is time for that.
    fn take_if_due(&mut self, simulation: &mut Simulation<'a>) -> Result<(), RunError> {
        let retired = simulation.world.retired();
        // Nodes that are switched off take their count with them.
        let since = retired.abs_diff(self.last_retired);
        if !self.all.is_empty() && since < self.interval {
            return Ok(());
        }
        self.last_retired = retired;
        self.all.push(simulation.snapshot_without_logs()?);
        if resident_bytes() > self.memory {
            // Memory that is free again stays with the process, so that moments are counted from now on.
            self.capacity = self.capacity.min(self.all.len() - 1).max(2);
        }
        if self.all.len() > self.capacity {
            let mut number = 0..;
            self.all.retain(|_| {
                number
                    .next()
                    .is_some_and(|number: usize| number.is_multiple_of(2))
            });
            self.interval = self.interval.saturating_mul(2);
        }
        Ok(())
    }

    /// The last one that is not behind `ns`.
    fn at_or_before(&self, ns: u64) -> &RunSnapshot<'a> {
        let after = self
            .all
            .partition_point(|snapshot| snapshot_time(snapshot) <= ns);
        &self.all[after - 1]
    }
}

fn snapshot_time(snapshot: &RunSnapshot<'_>) -> u64 {
    snapshot.world.time().as_nanos()
}

/// See the module. Times are nanoseconds of virtual time since power-on.
pub struct ReplayTimeline<'a> {
    simulation: Simulation<'a>,
    snapshots: TimelineSnapshots<'a>,
    /// When windows began; the last one is the end of the run.
    windows: Vec<u64>,
    /// The beginning of the present window, if the present moment lies within it.
    window_start: Option<RunSnapshot<'a>>,
    diversion: Option<Diversion<'a>>,
    /// The present moment as it was before somebody looked at a machine.
    before_inspection: Option<RunSnapshot<'a>>,
}

/// A part of the run that has to be looked at closely.
struct ScanSegment<'a> {
    start: RunSnapshot<'a>,
    end_ns: u64,
}

/// A world that somebody has changed, and that goes on without the run.
struct Diversion<'a> {
    /// The moment of the run that was left.
    origin_ns: u64,
    /// The world as it was after the last change.
    changed: RunSnapshot<'a>,
}

impl<'a> ReplayTimeline<'a> {
    /// Runs a run to its end, and tells what it came to. The present moment is then power-on.
    ///
    /// # Errors
    /// If the world fails.
    pub fn new(
        setup: RunSetup<'a>,
        observer: &mut dyn RunObserver,
    ) -> Result<(Self, RunOutcome), RunError> {
        let (plan, tape) = (setup.plan, setup.tape);
        let mut simulation = Simulation::new(setup);
        simulation.deliver_events();
        let (mut snapshots, mut windows) = (TimelineSnapshots::new(), Vec::new());
        let end = loop {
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
        let mut simulation = Simulation::new(RunSetup { plan, tape, world });
        simulation.takes_hashes = false;
        simulation.restore(&snapshots.all[0], None)?;
        let timeline = Self {
            simulation,
            snapshots,
            windows,
            window_start: None,
            diversion: None,
            before_inspection: None,
        };
        Ok((timeline, outcome))
    }

    /// The present moment.
    #[must_use]
    pub fn now_ns(&self) -> u64 {
        self.simulation.now()
    }

    /// The last moment of the run.
    #[must_use]
    pub fn end_ns(&self) -> u64 {
        self.windows.last().copied().unwrap_or(0)
    }

    /// The world at the present moment.
    #[must_use]
    pub fn world(&self) -> &World {
        &self.simulation.world
    }

    /// How many moments are saved.
    #[must_use]
    pub fn snapshot_count(&self) -> usize {
        self.snapshots.all.len()
    }

    /// Changes the world at the present moment. It goes on from there without the run, until that is
    /// [returned](Self::return_to_run) to.
    ///
    /// # Errors
    /// If the world fails.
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

    /// Whether the present world is one that was changed.
    #[must_use]
    pub fn is_diverted(&self) -> bool {
        self.diversion.is_some()
    }

    /// Gives up what was changed, and goes back to the moment of the run at which it was.
    ///
    /// # Errors
    /// If the world fails.
    pub fn return_to_run(&mut self) -> Result<(), RunError> {
        match self.diversion.take() {
            Some(diversion) => self.go_from_snapshot(diversion.origin_ns),
            None => Ok(()),
        }
    }

    /// Has a changed world go on to a moment, or back to where it was changed if that comes later.
    fn go_in_diversion(&mut self, changed: &RunSnapshot<'a>, to_ns: u64) -> Result<(), RunError> {
        self.simulation.restore(changed, None)?;
        self.step_world(to_ns)
    }

    /// Goes to a moment from a saved one before it.
    fn go_from_snapshot(&mut self, to_ns: u64) -> Result<(), RunError> {
        (self.window_start, self.before_inspection) = (None, None);
        self.simulation
            .restore(self.snapshots.at_or_before(to_ns), None)?;
        self.go_to(to_ns)
    }

    /// Goes to a moment, or to the end if that comes before. A world that was changed goes there without the
    /// run, and not further back than to its last change.
    ///
    /// # Errors
    /// If the world fails.
    pub fn go_to(&mut self, to_ns: u64) -> Result<(), RunError> {
        self.undo_inspection()?;
        if let Some(diversion) = self.diversion.take() {
            let result = self.go_in_diversion(&diversion.changed, to_ns);
            self.diversion = Some(diversion);
            return result;
        }
        let to = to_ns.min(self.end_ns());
        let begun = self.windows.partition_point(|window| *window <= to);
        let window = self.windows[begun - 1];
        let here = self
            .windows
            .partition_point(|window| *window <= self.now_ns());
        if self.window_start.is_some() && here == begun && self.now_ns() <= to {
            // Where steps end makes no difference to a world.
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
            "a run has the same windows each time"
        );
        if to > window {
            self.window_start = Some(self.simulation.snapshot_without_logs()?);
            self.simulation.decide(&mut NoopObserver)?;
            self.step_world(to)?;
        }
        Ok(())
    }

    /// Has the world go on within a window.
    fn step_world(&mut self, to: u64) -> Result<(), RunError> {
        while self.now_ns() < to {
            self.simulation.world.step(VirtTime(to))?;
        }
        Ok(())
    }

    /// When a node does something that is waited for: the next time after now, or the last time before. None
    /// if it never does, or if `goes_on` says no, which is asked again and again. The present moment stays
    /// what it is.
    ///
    /// # Errors
    /// If the world fails, or the node's engine can't wait.
    pub fn find_hit(
        &mut self,
        node: usize,
        breakpoints: &BreakpointSet,
        forward: bool,
        keep_going: &mut dyn FnMut() -> bool,
    ) -> Result<Option<BreakpointHit>, RunError> {
        self.undo_inspection()?;
        let now = self.now_ns();
        if self.diversion.is_some() {
            let found = self.find_hit_in_diversion(node, breakpoints, keep_going)?;
            self.go_to(now)?;
            return Ok(found.filter(|_| forward));
        }
        let found = match forward {
            true => self.find_next_hit(node, breakpoints, keep_going)?,
            false => self.find_previous_hit(node, breakpoints, keep_going)?,
        };
        // What waited is gone when the world is put back.
        self.go_from_snapshot(now)?;
        Ok(found)
    }

    fn find_hit_in_diversion(
        &mut self,
        node: usize,
        breakpoints: &BreakpointSet,
        keep_going: &mut dyn FnMut() -> bool,
    ) -> Result<Option<BreakpointHit>, RunError> {
        let world = &mut self.simulation.world;
        let end = VirtTime(world.now().as_nanos().saturating_add(MAX_DIVERSION_NS));
        while world.now() < end && keep_going() {
            world.watch(node, breakpoints)?;
            // What comes after it is executed for nothing.
            world.step(end.min(world.now().after(POLL_NS)))?;
            if let Some(hit) = world.take_hits(node).into_iter().next() {
                return Ok(Some(hit));
            }
        }
        Ok(None)
    }

    fn find_next_hit(
        &mut self,
        node: usize,
        breakpoints: &BreakpointSet,
        keep_going: &mut dyn FnMut() -> bool,
    ) -> Result<Option<BreakpointHit>, RunError> {
        let (now, end) = (self.now_ns(), self.end_ns());
        if let Some(began) = self.window_start.take() {
            self.simulation.restore(&began, None)?;
        }
        while self.now_ns() < end && keep_going() {
            let until = match self.scan_segment(node, breakpoints, end)? {
                Some(segment) => {
                    self.simulation.restore(&segment.start, None)?;
                    segment.end_ns
                }
                // Nothing is written where it would have to be.
                None if breakpoints.what.is_write_only() => continue,
                None => self.now_ns() + 1,
            };
            while self.now_ns() < until {
                let hits = self.step_window_for_hits(node, breakpoints)?;
                let found = hits.into_iter().find(|hit| hit.time.as_nanos() > now);
                if found.is_some() {
                    return Ok(found);
                }
            }
        }
        Ok(None)
    }

    fn find_previous_hit(
        &mut self,
        node: usize,
        breakpoints: &BreakpointSet,
        keep_going: &mut dyn FnMut() -> bool,
    ) -> Result<Option<BreakpointHit>, RunError> {
        let now = self.now_ns();
        let mut before = now;
        while before > 0 {
            let from = self.snapshots.at_or_before(before - 1);
            let since = snapshot_time(from);
            self.simulation.restore(from, None)?;
            let mut segments = Vec::new();
            if breakpoints.what.is_write_only() {
                while self.now_ns() < before && keep_going() {
                    segments.extend(self.scan_segment(node, breakpoints, before)?);
                }
            } else {
                segments.push(ScanSegment {
                    start: self.simulation.snapshot_without_logs()?,
                    end_ns: before,
                });
            }
            for segment in segments.into_iter().rev() {
                self.simulation.restore(&segment.start, None)?;
                let mut last = None;
                while self.now_ns() < segment.end_ns {
                    if !keep_going() {
                        return Ok(None);
                    }
                    let mut hits = self.step_window_for_hits(node, breakpoints)?.into_iter();
                    last = hits.rfind(|hit| hit.time.as_nanos() < now).or(last);
                }
                if last.is_some() {
                    return Ok(last);
                }
            }
            before = since;
        }
        Ok(None)
    }

    /// The frame that arrives next after now, or the last one that did before. None if there is none. The
    /// present moment stays what it is.
    ///
    /// # Errors
    /// If the world fails.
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

    /// A frame that is sent in a window arrives behind its end, so that each is seen between two windows.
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

    /// Goes on for a while, at most to `until`. If a node may have written there where somebody waits for
    /// that, what was gone through has to be looked at closely. None if not, or if it is waited for something
    /// else.
    fn scan_segment(
        &mut self,
        node: usize,
        breakpoints: &BreakpointSet,
        until: u64,
    ) -> Result<Option<ScanSegment<'a>>, RunError> {
        if !breakpoints.what.is_write_only() {
            return Ok(None);
        }
        let begins = self.simulation.snapshot_without_logs()?;
        let addresses: Vec<u64> = breakpoints
            .what
            .data
            .iter()
            .map(|data| data.address)
            .collect();
        self.simulation.world.track_page_writes(node, &addresses);
        let ends_ns = until.min(self.now_ns() + SCAN_SEGMENT_NS);
        while self.now_ns() < ends_ns {
            self.step_window()?;
        }
        let ends_ns = self.now_ns();
        let glimpsed = self.simulation.world.take_pages_written(node);
        Ok(glimpsed.then_some(ScanSegment {
            start: begins,
            end_ns: ends_ns,
        }))
    }

    /// Goes on by a window.
    fn step_window(&mut self) -> Result<(), RunError> {
        let end = self.simulation.step(&mut NoopObserver)?;
        assert_eq!(end, None, "the run went on from here");
        Ok(())
    }

    /// Goes on by a window, and tells what of what is waited for has come in it.
    fn step_window_for_hits(
        &mut self,
        node: usize,
        breakpoints: &BreakpointSet,
    ) -> Result<Vec<BreakpointHit>, RunError> {
        self.simulation.world.watch(node, breakpoints)?;
        self.step_window()?;
        Ok(self.simulation.world.take_hits(node))
    }

    /// Does something with the world at the present moment, and goes back to it.
    ///
    /// # Errors
    /// If the world fails.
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

    /// Looks at the machine of a node; none if it is off. What that leaves is removed before anything else is
    /// done, so that looking again and again costs nothing.
    ///
    /// # Errors
    /// If the world fails.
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

    /// The state at the present moment, by its parts. It does not depend on the way here.
    ///
    /// # Errors
    /// If an engine failed.
    pub fn state_hash(&mut self) -> Result<StateHash, RunError> {
        self.with_scratch_world(World::state_hash)
    }
}
