//! Any moment of a run. It is run once and saved on the way, and gone on with from there whenever somebody
//! wants to look at a moment.
//!
//! A run looks around at the ends of windows, and what it decides there depends on where these are. So a
//! moment within a window is reached from its beginning, and left by going back there: whoever looks changes
//! nothing. What is changed on purpose is beside the run, and given up with the next return to it.

use chaosrun_vmm::machine::{Awaited, Hit, Machine, StateHash};
use chaosrun_vmm::time::VirtTime;
use chaosrun_vmm::world::{Underway, World, WorldError};

use super::drive::{Drive, RunError, Setup, Unwatched, Watch};
use super::jumps::Bookmark;
use super::outcome::{End, Outcome};
use super::room::{memory_to_take, notify, resident, shortage};

/// A moment is saved after so many instructions, which take about a quarter of a second.
const APART: u64 = 100_000_000;
/// The most moments that are kept. With more, every second one is given up.
const KEPT_MAX: usize = 256;

/// How long a world that was changed goes on at most, in nanoseconds of virtual time.
const BESIDE_NS: u64 = 10_000_000_000;

/// How long the parts of a run are of which it is known whether something was written in them, in nanoseconds
/// of virtual time.
const PART_NS: u64 = 20_000_000;
/// After how long it is looked whether something has come there, in nanoseconds of virtual time.
const LITTLE_NS: u64 = 1_000_000;

/// Moments of a run, in their order, the first of which is power-on.
struct Marks<'a> {
    all: Vec<Bookmark<'a>>,
    apart: u64,
    /// How many instructions there were when the last one was saved.
    last: u64,
    most: usize,
    /// How much memory this process may take, in bytes.
    memory: u64,
}

impl<'a> Marks<'a> {
    fn new() -> Self {
        Self {
            all: Vec::new(),
            apart: APART,
            last: 0,
            most: KEPT_MAX,
            memory: memory_to_take(),
        }
    }

    /// Saves the present moment, if it is time for that.
    fn look(&mut self, drive: &mut Drive<'a>) -> Result<(), RunError> {
        let retired = drive.world.retired();
        // Nodes that are switched off take their count with them.
        let since = retired.abs_diff(self.last);
        if !self.all.is_empty() && since < self.apart {
            return Ok(());
        }
        self.last = retired;
        self.all.push(drive.mark_lightly()?);
        if resident() > self.memory {
            // Memory that is free again stays with the process, so that moments are counted from now on.
            self.most = self.most.min(self.all.len() - 1).max(2);
        }
        if self.all.len() > self.most {
            let mut number = 0..;
            self.all.retain(|_| {
                number
                    .next()
                    .is_some_and(|number: usize| number.is_multiple_of(2))
            });
            self.apart = self.apart.saturating_mul(2);
        }
        Ok(())
    }

    /// The last one that is not behind `ns`.
    fn before(&self, ns: u64) -> &Bookmark<'a> {
        let behind = self.all.partition_point(|mark| time(mark) <= ns);
        &self.all[behind - 1]
    }
}

fn time(mark: &Bookmark<'_>) -> u64 {
    mark.checkpoint.time().as_nanos()
}

/// See the module. Times are nanoseconds of virtual time since power-on.
pub struct Traveller<'a> {
    drive: Drive<'a>,
    marks: Marks<'a>,
    /// When windows began; the last one is the end of the run.
    windows: Vec<u64>,
    /// The beginning of the present window, if the present moment lies within it.
    began: Option<Bookmark<'a>>,
    beside: Option<Beside<'a>>,
    /// The present moment as it was before somebody looked at a machine.
    looked: Option<Bookmark<'a>>,
}

/// A part of the run that has to be looked at closely.
struct Part<'a> {
    begins: Bookmark<'a>,
    ends_ns: u64,
}

/// A world that somebody has changed, and that goes on without the run.
struct Beside<'a> {
    /// The moment of the run that was left.
    left_ns: u64,
    /// The world as it was after the last change.
    changed: Bookmark<'a>,
}

impl<'a> Traveller<'a> {
    /// Runs a run to its end, and tells what it came to. The present moment is then power-on.
    ///
    /// # Errors
    /// If the world fails.
    pub fn new(setup: Setup<'a>, watch: &mut dyn Watch) -> Result<(Self, Outcome), RunError> {
        let (plan, tape) = (setup.plan, setup.tape);
        let mut drive = Drive::new(setup);
        drive.show();
        let (mut marks, mut windows) = (Marks::new(), Vec::new());
        let end = loop {
            marks.look(&mut drive)?;
            windows.push(drive.now());
            if let Some(why) = shortage() {
                notify(&format!("chaosrun: the run was stopped early: {why}"));
                break End::Stopped(why);
            }
            if let Some(end) = drive.turn(watch)? {
                break end;
            }
        };
        let (outcome, world) = drive.conclude(end)?;
        let mut drive = Drive::new(Setup { plan, tape, world });
        drive.hashes = false;
        drive.go_back(&marks.all[0], None)?;
        let traveller = Self {
            drive,
            marks,
            windows,
            began: None,
            beside: None,
            looked: None,
        };
        Ok((traveller, outcome))
    }

    /// The present moment.
    #[must_use]
    pub fn now_ns(&self) -> u64 {
        self.drive.now()
    }

    /// The last moment of the run.
    #[must_use]
    pub fn end_ns(&self) -> u64 {
        self.windows.last().copied().unwrap_or(0)
    }

    /// The world at the present moment.
    #[must_use]
    pub fn world(&self) -> &World {
        &self.drive.world
    }

    /// How many moments are saved.
    #[must_use]
    pub fn saved(&self) -> usize {
        self.marks.all.len()
    }

    /// Changes the world at the present moment. It goes on from there without the run, until that is
    /// [returned](Self::return_to_run) to.
    ///
    /// # Errors
    /// If the world fails.
    pub fn change<R>(
        &mut self,
        work: impl FnOnce(&mut World) -> Result<R, WorldError>,
    ) -> Result<R, RunError> {
        self.unlook()?;
        let left_ns = self
            .beside
            .take()
            .map_or(self.now_ns(), |beside| beside.left_ns);
        let done = work(&mut self.drive.world);
        let changed = self.drive.mark_lightly()?;
        self.beside = Some(Beside { left_ns, changed });
        Ok(done?)
    }

    /// Whether the present world is one that was changed.
    #[must_use]
    pub fn is_beside(&self) -> bool {
        self.beside.is_some()
    }

    /// Gives up what was changed, and goes back to the moment of the run at which it was.
    ///
    /// # Errors
    /// If the world fails.
    pub fn return_to_run(&mut self) -> Result<(), RunError> {
        match self.beside.take() {
            Some(beside) => self.go_afresh(beside.left_ns),
            None => Ok(()),
        }
    }

    /// Has a changed world go on to a moment, or back to where it was changed if that comes later.
    fn go_beside(&mut self, changed: &Bookmark<'a>, to_ns: u64) -> Result<(), RunError> {
        self.drive.go_back(changed, None)?;
        self.step(to_ns)
    }

    /// Goes to a moment from a saved one before it.
    fn go_afresh(&mut self, to_ns: u64) -> Result<(), RunError> {
        (self.began, self.looked) = (None, None);
        self.drive.go_back(self.marks.before(to_ns), None)?;
        self.go(to_ns)
    }

    /// Goes to a moment, or to the end if that comes before. A world that was changed goes there without the
    /// run, and not further back than to its last change.
    ///
    /// # Errors
    /// If the world fails.
    pub fn go(&mut self, to_ns: u64) -> Result<(), RunError> {
        self.unlook()?;
        if let Some(beside) = self.beside.take() {
            let gone = self.go_beside(&beside.changed, to_ns);
            self.beside = Some(beside);
            return gone;
        }
        let to = to_ns.min(self.end_ns());
        let begun = self.windows.partition_point(|window| *window <= to);
        let window = self.windows[begun - 1];
        let here = self
            .windows
            .partition_point(|window| *window <= self.now_ns());
        if self.began.is_some() && here == begun && self.now_ns() <= to {
            // Where steps end makes no difference to a world.
            return self.step(to);
        }
        if let Some(began) = self.began.take() {
            self.drive.go_back(&began, None)?;
        }
        let saved = self.marks.before(window);
        if self.now_ns() > window || self.now_ns() < time(saved) {
            self.drive.go_back(saved, None)?;
        }
        while self.now_ns() < window {
            self.turn()?;
        }
        assert_eq!(
            self.now_ns(),
            window,
            "a run has the same windows each time"
        );
        if to > window {
            self.began = Some(self.drive.mark_lightly()?);
            self.drive.decide(&mut Unwatched)?;
            self.step(to)?;
        }
        Ok(())
    }

    /// Has the world go on within a window.
    fn step(&mut self, to: u64) -> Result<(), RunError> {
        while self.now_ns() < to {
            self.drive.world.step(VirtTime(to))?;
        }
        Ok(())
    }

    /// When a node does something that is waited for: the next time after now, or the last time before. None
    /// if it never does, or if `goes_on` says no, which is asked again and again. The present moment stays
    /// what it is.
    ///
    /// # Errors
    /// If the world fails, or the node's engine can't wait.
    pub fn seek(
        &mut self,
        node: usize,
        awaited: &Awaited,
        ahead: bool,
        goes_on: &mut dyn FnMut() -> bool,
    ) -> Result<Option<Hit>, RunError> {
        self.unlook()?;
        let now = self.now_ns();
        if self.beside.is_some() {
            let found = self.seek_beside(node, awaited, goes_on)?;
            self.go(now)?;
            return Ok(found.filter(|_| ahead));
        }
        let found = match ahead {
            true => self.seek_ahead(node, awaited, goes_on)?,
            false => self.seek_back(node, awaited, goes_on)?,
        };
        // What waited is gone when the world is put back.
        self.go_afresh(now)?;
        Ok(found)
    }

    fn seek_beside(
        &mut self,
        node: usize,
        awaited: &Awaited,
        goes_on: &mut dyn FnMut() -> bool,
    ) -> Result<Option<Hit>, RunError> {
        let world = &mut self.drive.world;
        let end = VirtTime(world.now().as_nanos().saturating_add(BESIDE_NS));
        while world.now() < end && goes_on() {
            world.watch(node, awaited)?;
            // What comes after it is executed for nothing.
            world.step(end.min(world.now().after(LITTLE_NS)))?;
            if let Some(hit) = world.take_hits(node).into_iter().next() {
                return Ok(Some(hit));
            }
        }
        Ok(None)
    }

    fn seek_ahead(
        &mut self,
        node: usize,
        awaited: &Awaited,
        goes_on: &mut dyn FnMut() -> bool,
    ) -> Result<Option<Hit>, RunError> {
        let (now, end) = (self.now_ns(), self.end_ns());
        if let Some(began) = self.began.take() {
            self.drive.go_back(&began, None)?;
        }
        while self.now_ns() < end && goes_on() {
            let until = match self.part(node, awaited, end)? {
                Some(part) => {
                    self.drive.go_back(&part.begins, None)?;
                    part.ends_ns
                }
                // Nothing is written where it would have to be.
                None if awaited.what.is_written() => continue,
                None => self.now_ns() + 1,
            };
            while self.now_ns() < until {
                let hits = self.hits(node, awaited)?;
                let found = hits.into_iter().find(|hit| hit.time.as_nanos() > now);
                if found.is_some() {
                    return Ok(found);
                }
            }
        }
        Ok(None)
    }

    fn seek_back(
        &mut self,
        node: usize,
        awaited: &Awaited,
        goes_on: &mut dyn FnMut() -> bool,
    ) -> Result<Option<Hit>, RunError> {
        let now = self.now_ns();
        let mut before = now;
        while before > 0 {
            let from = self.marks.before(before - 1);
            let since = time(from);
            self.drive.go_back(from, None)?;
            let mut parts = Vec::new();
            if awaited.what.is_written() {
                while self.now_ns() < before && goes_on() {
                    parts.extend(self.part(node, awaited, before)?);
                }
            } else {
                parts.push(Part {
                    begins: self.drive.mark_lightly()?,
                    ends_ns: before,
                });
            }
            for part in parts.into_iter().rev() {
                self.drive.go_back(&part.begins, None)?;
                let mut last = None;
                while self.now_ns() < part.ends_ns {
                    if !goes_on() {
                        return Ok(None);
                    }
                    let mut hits = self.hits(node, awaited)?.into_iter();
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
    pub fn arrival(&mut self, ahead: bool) -> Result<Option<Underway>, RunError> {
        self.return_to_run()?;
        self.unlook()?;
        let now = self.now_ns();
        let found = match ahead {
            true => self.next_arrival(now)?,
            false => self.last_arrival(now)?,
        };
        self.go_afresh(now)?;
        Ok(found)
    }

    /// A frame that is sent in a window arrives behind its end, so that each is seen between two windows.
    fn next_arrival(&mut self, now: u64) -> Result<Option<Underway>, RunError> {
        if let Some(began) = self.began.take() {
            self.drive.go_back(&began, None)?;
        }
        let mut next: Option<Underway> = None;
        loop {
            let frames = self.drive.world.underway().into_iter();
            let later = frames.filter(|frame| frame.arrival.as_nanos() > now);
            next = next
                .into_iter()
                .chain(later)
                .min_by_key(|frame| frame.arrival);
            let known = next
                .as_ref()
                .is_some_and(|next| next.arrival <= self.drive.world.now());
            if known || self.now_ns() >= self.end_ns() {
                return Ok(next.filter(|next| next.arrival.as_nanos() <= self.end_ns()));
            }
            self.turn()?;
        }
    }

    fn last_arrival(&mut self, now: u64) -> Result<Option<Underway>, RunError> {
        let mut before = now;
        while before > 0 {
            let from = self.marks.before(before - 1);
            let since = time(from);
            self.drive.go_back(from, None)?;
            let mut last: Option<Underway> = None;
            loop {
                let frames = self.drive.world.underway().into_iter();
                let earlier = frames.filter(|frame| frame.arrival.as_nanos() < now);
                last = last
                    .into_iter()
                    .chain(earlier)
                    .max_by_key(|frame| frame.arrival);
                if self.now_ns() >= before {
                    break;
                }
                self.turn()?;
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
    fn part(
        &mut self,
        node: usize,
        awaited: &Awaited,
        until: u64,
    ) -> Result<Option<Part<'a>>, RunError> {
        if !awaited.what.is_written() {
            return Ok(None);
        }
        let begins = self.drive.mark_lightly()?;
        let addresses: Vec<u64> = awaited.what.data.iter().map(|data| data.address).collect();
        self.drive.world.glance(node, &addresses);
        let ends_ns = until.min(self.now_ns() + PART_NS);
        while self.now_ns() < ends_ns {
            self.turn()?;
        }
        let ends_ns = self.now_ns();
        let glimpsed = self.drive.world.glimpsed(node);
        Ok(glimpsed.then_some(Part { begins, ends_ns }))
    }

    /// Goes on by a window.
    fn turn(&mut self) -> Result<(), RunError> {
        let end = self.drive.turn(&mut Unwatched)?;
        assert_eq!(end, None, "the run went on from here");
        Ok(())
    }

    /// Goes on by a window, and tells what of what is waited for has come in it.
    fn hits(&mut self, node: usize, awaited: &Awaited) -> Result<Vec<Hit>, RunError> {
        self.drive.world.watch(node, awaited)?;
        self.turn()?;
        Ok(self.drive.world.take_hits(node))
    }

    /// Does something with the world at the present moment, and goes back to it.
    ///
    /// # Errors
    /// If the world fails.
    pub fn aside<R>(
        &mut self,
        work: impl FnOnce(&mut World) -> Result<R, WorldError>,
    ) -> Result<R, RunError> {
        self.unlook()?;
        let here = self.drive.mark_lightly()?;
        let done = work(&mut self.drive.world);
        self.drive.go_back(&here, None)?;
        Ok(done?)
    }

    /// Looks at the machine of a node; none if it is off. What that leaves is removed before anything else is
    /// done, so that looking again and again costs nothing.
    ///
    /// # Errors
    /// If the world fails.
    pub fn look<R>(
        &mut self,
        node: usize,
        look: impl FnOnce(&Machine) -> R,
    ) -> Result<Option<R>, RunError> {
        if self.looked.is_none() {
            self.looked = Some(self.drive.mark_lightly()?);
        }
        Ok(self.drive.world.look(node, look)?)
    }

    fn unlook(&mut self) -> Result<(), RunError> {
        match self.looked.take() {
            Some(here) => self.drive.go_back(&here, None),
            None => Ok(()),
        }
    }

    /// The state at the present moment, by its parts. It does not depend on the way here.
    ///
    /// # Errors
    /// If an engine failed.
    pub fn state(&mut self) -> Result<StateHash, RunError> {
        self.aside(World::state_hash)
    }
}
