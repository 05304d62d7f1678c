//! Going on from saved moments of a run, again and again, each time by other decisions.

use std::collections::BTreeMap;
use std::ops::Range;

use chaosrun_vmm::engine::Gone;
use chaosrun_vmm::tape::{Tape, Topic};
use chaosrun_vmm::world::{Checkpoint, Counters, World};

use super::decisions::{Decision, Noted};
use super::drive::{Drive, RunError, Setup, Watch};
use super::jumps::Bookmark;
use super::kept::{SHOWN_MAX, Shown};
use super::mind::Mind;
use super::notes::unheard;
use super::outcome::End;
use super::report::networks;
use super::room::is_shortage;
use super::sights::Sights;
use crate::outcome::summary::NetworkSummary;
use crate::plan::Plan;
use crate::property::Judgement;

/// A moment of a run: the world, and all that observes it and decides. It can be gone on from in any world of
/// the same plan.
pub struct Moment<'a>(Bookmark<'a>);

impl Moment<'_> {
    /// The world at that moment, of which others can be made.
    #[must_use]
    pub fn checkpoint(&self) -> &Checkpoint {
        &self.0.checkpoint
    }

    /// When it is, in nanoseconds of virtual time since power-on.
    #[must_use]
    pub fn at_ns(&self) -> u64 {
        self.0.checkpoint.time().as_nanos()
    }

    /// The decisions by which the run goes on from there.
    #[must_use]
    pub fn tape(&self) -> &Tape {
        &self.0.tape
    }
}

/// A cluster whose nodes are all ready, with what it did until then: any plan for the same nodes can go on
/// from there.
pub struct Start {
    pub(super) shown: Vec<Shown>,
    pub(super) next_hash: u64,
    pub(super) world: Checkpoint,
}

impl Start {
    /// The world at that moment, of which others can be made.
    #[must_use]
    pub fn checkpoint(&self) -> &Checkpoint {
        &self.world
    }
}

/// A world that goes on from moments.
pub struct Walker<'a> {
    plan: &'a Plan,
    drive: Drive<'a>,
}

/// The numbers of decisions that were taken, by stream.
pub type Drawn = BTreeMap<String, Range<u64>>;

/// What came of going on from a moment.
pub struct Walked<'a> {
    /// How the run ended, if it did.
    pub end: Option<End>,
    /// The moment at which it ended or was to pause; if memory ran out, the one at which it began.
    pub moment: Moment<'a>,
    /// What can be said of all properties now.
    pub verdicts: Vec<Judgement>,
    /// Why they are not about all that happened, as a run's error would say: a guest has met a limit of the
    /// engine or has sent more than is looked at, or a fault was not undone.
    pub unjudged: Option<String>,
    /// What guests have shown of their state.
    pub sights: Sights,
    /// Which ways the branches of their programs went since the moment that was gone on from, if that is
    /// noted: see [`World::take_coverage`](chaosrun_vmm::world::World::take_coverage).
    pub coverage: Vec<Gone>,
    /// What was decided on the way about faults, the numbers of programs and the turns of vCPUs.
    pub drawn: Drawn,
    /// How many crashes an ambush could bring about from there.
    pub crashes: u64,
    /// What networks carried on the way.
    pub traffic: Vec<NetworkSummary>,
    /// How many faults there were since all nodes were ready.
    pub faults: u64,
    /// Instructions that all nodes [had to execute](World::executed) on the way.
    pub instructions: u64,
    /// The [steps](World::steps) of the pass of PCT that was begun last.
    pub steps: u32,
}

impl Walked<'_> {
    /// Whether a property was violated; none if that may have gone [unseen](Self::unjudged).
    #[must_use]
    pub fn violates(&self, property: &str) -> Option<bool> {
        let violated = Judgement::violated(&self.verdicts, property).is_some();
        (violated || self.unjudged.is_none()).then_some(violated)
    }
}

impl<'a> Walker<'a> {
    /// A walker in a world of the plan. Where that is does not matter.
    #[must_use]
    pub fn new(setup: Setup<'a>) -> Self {
        let plan = setup.plan;
        let mut drive = Drive::new(setup);
        // Whoever wants hashes and events takes the same path from power-on.
        drive.hashes = false;
        drive.mind.keep_nothing();
        Self { plan, drive }
    }

    /// Runs from power-on until all nodes are ready, which is the first moment to go on from. How the run
    /// ended, if they never are.
    ///
    /// # Errors
    /// If the world fails.
    pub fn start(&mut self, watch: &mut dyn Watch) -> Result<Result<Moment<'a>, End>, RunError> {
        self.drive.show();
        while !self.drive.mind.check_ready() {
            if let Some(end) = self.drive.turn(watch)? {
                return Ok(Err(end));
            }
        }
        Ok(Ok(Moment(self.drive.mark()?)))
    }

    /// As [`Walker::start`], for other plans.
    ///
    /// # Errors
    /// If the world fails, or its guests say more than is kept.
    pub fn start_for_others(
        &mut self,
        watch: &mut dyn Watch,
    ) -> Result<Result<Start, End>, RunError> {
        self.drive.shown = Some(Vec::new());
        let started = self.start(watch)?;
        let shown = self.drive.shown.take().unwrap_or_default();
        if shown.iter().map(Shown::weight).sum::<usize>() > SHOWN_MAX {
            return Err(RunError::TooMuch);
        }
        Ok(started.map(|moment| Start {
            shown,
            next_hash: self.drive.next_hash,
            world: moment.0.checkpoint,
        }))
    }

    /// The moment at which all nodes are ready, where a run of another plan for the same nodes came to it.
    ///
    /// # Errors
    /// If the world fails, or this plan would not have come there.
    pub fn start_at(&mut self, start: &Start) -> Result<Moment<'a>, RunError> {
        let drive = &mut self.drive;
        drive.hear(start.shown.iter().cloned())?;
        if !drive.mind.check_ready() {
            return Err(RunError::OtherCourse);
        }
        drive.next_hash = start.next_hash;
        drive.world.branch(&start.world, &drive.tape)?;
        Ok(Moment(drive.mark()?))
    }

    /// Its world, for another plan.
    #[must_use]
    pub fn into_world(self) -> World {
        self.drive.world
    }

    /// Goes on from a moment as the run itself does, to moments at which every run of the plan pauses. What
    /// is behind its end is left out.
    ///
    /// # Errors
    /// If the world fails.
    pub fn follow(
        &mut self,
        from: &Moment<'a>,
        moments: &[u64],
        watch: &mut dyn Watch,
    ) -> Result<Vec<Moment<'a>>, RunError> {
        let drive = &mut self.drive;
        drive.go_back(&from.0, None)?;
        let mut passed = Vec::new();
        for moment in moments {
            while drive.now() < *moment {
                if drive.turn(watch)?.is_some() {
                    return Ok(passed);
                }
            }
            passed.push(Moment(drive.mark()?));
        }
        Ok(passed)
    }

    /// What is decided when the run itself goes on from a moment until `until_ns` of virtual time since
    /// power-on, at which every run of the plan pauses.
    ///
    /// # Errors
    /// If the world fails.
    pub fn decisions(
        &mut self,
        from: &Moment<'a>,
        until_ns: u64,
        watch: &mut dyn Watch,
    ) -> Result<Vec<Decision>, RunError> {
        let drive = &mut self.drive;
        drive.go_back(&from.0, None)?;
        let mut noted = Noted::new(&mut drive.world, self.plan.nodes.len());
        while drive.now() < until_ns && drive.turn(watch)?.is_none() {
            noted.look(&mut drive.world);
        }
        Ok(noted.all)
    }

    /// Goes on from a moment by the decisions of `tape`, until `until_ns` of virtual time since power-on,
    /// or until the run is over or a property is certainly violated.
    ///
    /// # Errors
    /// If the world fails.
    pub fn walk(
        &mut self,
        from: &Moment<'a>,
        tape: &Tape,
        until_ns: u64,
        watch: &mut dyn Watch,
    ) -> Result<Walked<'a>, RunError> {
        self.drive.branch(&from.0, tape)?;
        // Else the plan's own seeds would decide again from its next fork on.
        self.drive.forks = &[];
        self.go_on(from, until_ns, watch)
    }

    /// As [`Walker::walk`], but the plan's own seeds decide from each of its forks on, as in the run itself.
    ///
    /// # Errors
    /// If the world fails.
    pub fn walk_as_planned(
        &mut self,
        from: &Moment<'a>,
        tape: &Tape,
        until_ns: u64,
        watch: &mut dyn Watch,
    ) -> Result<Walked<'a>, RunError> {
        self.drive.branch(&from.0, tape)?;
        self.go_on(from, until_ns, watch)
    }

    fn go_on(
        &mut self,
        from: &Moment<'a>,
        until_ns: u64,
        watch: &mut dyn Watch,
    ) -> Result<Walked<'a>, RunError> {
        let drive = &mut self.drive;
        let first = positions(&mut drive.world, &from.0.mind);
        let before = drive.world.executed();
        let carried = networks(self.plan, &drive.world.counters());
        // What was executed before is another walk's.
        drive.world.take_coverage();
        drive.pause = until_ns;
        let mut end = None;
        // At the end of the run it takes another turn to notice.
        while end.is_none() && (drive.now() < until_ns || drive.now() >= drive.mind.end_ns()) {
            end = drive.turn(watch)?;
            if end.is_none() && drive.mind.has_failed() {
                end = Some(End::Failed);
            }
        }
        let paused = || End::Stopped("it is a part of a run".to_owned());
        let verdicts = drive.mind.verdicts(&end.clone().unwrap_or_else(paused));
        let last = positions(&mut drive.world, &drive.mind).into_iter();
        let drawn = last.filter_map(|(stream, next)| {
            // Of a node that was booting it is not known how many turns it had had.
            let unknown = (Topic::of(&stream) != Topic::Schedule).then_some(0);
            let first = first.get(&stream).copied().or(unknown)?;
            (first < next).then_some((stream, first..next))
        });
        let counters = drive.world.counters();
        let moment = match &end {
            // A snapshot would copy all that the guests have written since the last one.
            Some(End::Stopped(why)) if is_shortage(why) => from.0.clone(),
            _ => drive.mark()?,
        };
        Ok(Walked {
            unjudged: unjudged(self.plan, &drive.mind, &counters)
                .or_else(|| super::evidence::incomplete(&verdicts)),
            drawn: drawn.collect(),
            crashes: drive
                .mind
                .director()
                .crashes_at_hand(drive.mind.since_ready()),
            end,
            moment: Moment(moment),
            verdicts,
            sights: drive.mind.sights().clone(),
            coverage: drive.world.take_coverage(),
            traffic: {
                let now = networks(self.plan, &counters);
                let both = now.iter().zip(&carried);
                both.map(|(now, before)| now.since(before)).collect()
            },
            faults: drive.mind.fault_count(),
            instructions: drive.world.executed() - before,
            steps: drive.world.steps(),
        })
    }

    /// When the run ends, in nanoseconds of virtual time since power-on, once all nodes are ready.
    #[must_use]
    pub fn end_ns(&self) -> u64 {
        self.drive.mind.end_ns()
    }

    /// Which ways code went since the last walk, or since power-on.
    pub fn take_coverage(&mut self) -> Vec<Gone> {
        self.drive.world.take_coverage()
    }

    /// What guests have shown of their state up to now.
    #[must_use]
    pub fn sights(&self) -> Sights {
        self.drive.mind.sights().clone()
    }
}

/// The number of the next decision of streams, by their names.
fn positions(world: &mut World, mind: &Mind<'_>) -> BTreeMap<String, u64> {
    let of_nodes = (0..mind.plan.nodes.len()).flat_map(|node| world.drawn(node));
    let all = of_nodes.chain(mind.director().drawn().cloned());
    all.map(|state| (state.name, state.next)).collect()
}

/// See [`Walked::unjudged`].
fn unjudged(plan: &Plan, mind: &Mind<'_>, counters: &Counters) -> Option<String> {
    let of_its_end = match mind.over() {
        Some(End::Unimplemented(what)) => Some(what),
        Some(End::Complete) => {
            let (_, unhealed) = mind.director().clone().close(mind.since_ready());
            unhealed.into_iter().next()
        }
        _ => mind.director().unhealed().first().cloned(),
    };
    let floods = unheard(plan, &mind.unheard(), counters);
    of_its_end.or(floods.into_iter().next().map(|error| error.message))
}
