//! Runs that are kept at a moment, and go on from there later and elsewhere.
//!
//! Of the world its state is kept. Of what observes it and decides, nothing is: that is a function of what it
//! was shown, which is kept instead and shown to it again.

use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::Mutex;

use chaosrun_vmm::machine::{MachineEvent, StateHash};
use chaosrun_vmm::time::VirtTime;
use chaosrun_vmm::world::{Checkpoint, UnpackError, WorldEvent, WorldEventKind};
use serde::{Deserialize, Serialize};

use super::captures::{self, Traffics};
use super::drive::{Drive, RunError, Setup, Watch};
use super::outcome::{End, Outcome};
use super::walk::Start;
use crate::outcome::time::human_duration;

/// The longest course of a run, in bytes. Its consoles and messages are in it.
const COURSE_MAX: u64 = 4 << 30;
/// The most that is remembered of what a world showed, in bytes. Guests may say any number of things.
pub(super) const SHOWN_MAX: usize = 2 << 30;
/// How much is spent on compressing: memories are large, and most of what is in them is packed well at once.
const LEVEL: i32 = 1;

/// What the world did up to the end of a window.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Shown {
    now: VirtTime,
    events: Vec<WorldEvent>,
}

impl Shown {
    /// Time has come to `now`, and this is what the world did until then.
    pub fn new(now: VirtTime, events: &[WorldEvent]) -> Self {
        let events = events.to_vec();
        Self { now, events }
    }

    /// About how much memory it takes, in bytes.
    pub fn weight(&self) -> usize {
        let weight = |event: &WorldEvent| match &event.kind {
            WorldEventKind::Machine(
                MachineEvent::Sdk(bytes)
                | MachineEvent::Control(bytes)
                | MachineEvent::Console(bytes),
            ) => bytes.len(),
            _ => 0,
        };
        let events = self.events.iter().map(weight).sum::<usize>();
        events + (1 + self.events.len()) * size_of::<WorldEvent>()
    }
}

/// A run up to a moment, without the state of its world.
#[derive(Serialize, Deserialize)]
pub(super) struct Course {
    shown: Vec<Shown>,
    chain: Vec<StateHash>,
    next_hash: u64,
    /// What was recorded of the networks.
    pub traffic: Traffics,
}

impl Course {
    /// Reads the course of a run, behind which its world is.
    ///
    /// # Errors
    /// It is not there, or is not understood.
    pub fn read(input: &mut dyn Read) -> Result<Self, UnpackError> {
        let mut length = [0; 8];
        input.read_exact(&mut length)?;
        let length = u64::from_le_bytes(length);
        let mut bytes = Vec::new();
        input.take(length.min(COURSE_MAX)).read_to_end(&mut bytes)?;
        Ok(postcard::from_bytes(&bytes)?)
    }

    /// It as the way to a `world` whose nodes are all ready.
    pub fn into_start(self, world: Checkpoint) -> Start {
        Start {
            shown: self.shown,
            next_hash: self.next_hash,
            world,
        }
    }
}

/// A run at a moment.
pub struct Kept {
    course: Course,
    world: Checkpoint,
}

impl Kept {
    /// The moment, in nanoseconds of virtual time since power-on.
    #[must_use]
    pub fn at_ns(&self) -> u64 {
        self.world.time().as_nanos()
    }

    /// The run for a file, compressed. Whoever writes it seals it.
    ///
    /// # Errors
    /// There is no room for it.
    pub fn to_bytes(&self) -> io::Result<Vec<u8>> {
        let course = postcard::to_allocvec(&self.course).map_err(io::Error::other)?;
        let mut out = zstd::Encoder::new(Vec::new(), LEVEL)?;
        out.write_all(&(course.len() as u64).to_le_bytes())?;
        out.write_all(&course)?;
        self.world.write(&mut out)?;
        out.finish()
    }
}

/// Where a run is to end and be kept.
pub struct Halt {
    /// The moment, in nanoseconds of virtual time since power-on. The run ends where it looks around next.
    pub at_ns: u64,
    /// The run, once it has come there.
    pub kept: Mutex<Option<Kept>>,
}

impl Drive<'_> {
    /// The run as it is now, between two turns. `captures` is the folder of what is recorded of networks.
    pub(super) fn keep(&mut self, captures: Option<&Path>) -> Result<Kept, RunError> {
        // Every field is named, so that a new one can't be forgotten.
        let Self {
            world,
            // Comes to the same when it is shown the same.
            mind: _,
            chain,
            // Is the plan's.
            hash_every: _,
            next_hash,
            shown,
            // Follow from the plan.
            tape: _,
            forks: _,
            // Are whoever's who drives.
            hashes: _,
            pause: _,
        } = self;
        let traffic = captures.map(|folder| captures::so_far(world, folder));
        let traffic = traffic.transpose().map_err(RunError::Traffic)?;
        let course = Course {
            shown: shown.clone().unwrap_or_default(),
            chain: chain.clone(),
            next_hash: *next_hash,
            traffic: traffic.unwrap_or_default(),
        };
        let world = world.checkpoint()?;
        Ok(Kept { course, world })
    }

    /// Shows the mind what it was shown in a run that was kept.
    fn retell(&mut self, course: Course) -> Result<(), RunError> {
        let Course {
            shown,
            chain,
            next_hash,
            // Is in the files already.
            traffic: _,
        } = course;
        if self.hear(shown)? {
            self.fork_world()?;
        }
        (self.chain, self.next_hash) = (chain, next_hash);
        Ok(())
    }

    /// Shows the mind what a world did that it did not observe. Returns whether other seeds decide since.
    pub(super) fn hear(
        &mut self,
        shown: impl IntoIterator<Item = Shown>,
    ) -> Result<bool, RunError> {
        let (mut before, mut forks) = (None, false);
        for Shown { now, events } in shown {
            if let Some(before) = before {
                self.mind.check_ready();
                forks |= self.fork_mind(before);
                // The world has done what it was told then.
                drop(self.mind.act());
                if self.mind.over().is_some() {
                    return Err(RunError::OtherCourse);
                }
            }
            self.mind.pass(now.as_nanos(), events);
            before = Some(now.as_nanos());
        }
        Ok(forks)
    }
}

/// Runs a plan up to a moment, and keeps the run there. If it is over before, nothing is kept.
///
/// # Errors
/// If the world fails, or what is recorded in the folder `captures` can't be kept.
pub(super) fn run_to(
    setup: Setup<'_>,
    halt: &Halt,
    captures: Option<&Path>,
    watch: &mut dyn Watch,
) -> Result<Outcome, RunError> {
    let mut drive = Drive::new(setup);
    drive.shown = Some(Vec::new());
    drive.show();
    let mut shown = 0;
    loop {
        let last = drive.shown.as_ref().and_then(|shown| shown.last());
        shown += last.map_or(0, Shown::weight);
        if shown > SHOWN_MAX {
            return Err(RunError::TooMuch);
        }
        if drive.now() >= halt.at_ns {
            let kept = drive.keep(captures)?;
            let why = format!("it was kept at {}", human_duration(kept.at_ns()));
            *halt.kept.lock().unwrap_or_else(|lock| lock.into_inner()) = Some(kept);
            return drive.finish(End::Stopped(why));
        }
        if let Some(end) = drive.turn(watch)? {
            return drive.finish(end);
        }
    }
}

/// Runs a plan to its end from where a run of it was kept, whose world is in `setup`.
///
/// # Errors
/// If the world fails, or the run that was kept is one of another plan.
pub(super) fn go_on(
    setup: Setup<'_>,
    course: Course,
    watch: &mut dyn Watch,
) -> Result<Outcome, RunError> {
    let mut drive = Drive::new(setup);
    drive.retell(course)?;
    loop {
        if let Some(end) = drive.turn(watch)? {
            return drive.finish(end);
        }
    }
}
