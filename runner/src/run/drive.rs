//! The loop of a run: the world that runs, and the mind that observes it and decides, take turns.

use chaosrun_vmm::machine::StateHash;
use chaosrun_vmm::tape::{Tape, Topic};
use chaosrun_vmm::time::VirtTime;
use chaosrun_vmm::world::{World, WorldError};

use super::captures::is_cut;
use super::collect::collect;
use super::compare::push_link;
use super::kept::Shown;
use super::mind::{Mind, Ran};
use super::outcome::{End, Outcome};
use super::room::{OUT_OF_MEMORY, is_shortage};
use crate::outcome::time::thousands;
use crate::plan::Plan;
use crate::plan::model::Fork;

/// How often disks are looked at while a crash waits for unflushed writes, in nanoseconds. It is no whole
/// millisecond, with which programs would keep in step.
const LOOK_NS: u64 = 930_000;

/// The most faults in one run. Each of them stays in memory for the report.
const MAX_FAULTS: u64 = 200_000;

/// What a run needs.
pub struct Setup<'a> {
    /// What to do.
    pub plan: &'a Plan,
    /// Where all choices come from.
    pub tape: &'a Tape,
    /// The cluster, before its first window.
    pub world: World,
}

/// How far a run has come. Times are nanoseconds of virtual time since power-on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    /// The present moment.
    pub now_ns: u64,
    /// When all nodes were ready, if they are.
    pub ready_ns: Option<u64>,
    /// When the run or the time for getting ready ends.
    pub end_ns: u64,
    /// Instructions of all nodes.
    pub instructions: u64,
}

/// Whoever looks at a run while it is under way.
pub trait Watch {
    /// Called after each window. A text ends the run and says why.
    fn look(&mut self, progress: Progress) -> Option<String>;

    /// Called with each state hash. False ends the run, because it is not the expected one.
    fn hash(&mut self, hash: &StateHash) -> bool {
        let _ = hash;
        true
    }
}

/// A watch that sees nothing.
#[derive(Debug, Default)]
pub struct Unwatched;

impl Watch for Unwatched {
    fn look(&mut self, _: Progress) -> Option<String> {
        None
    }
}

/// Why there is no outcome.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The world failed.
    #[error(transparent)]
    World(#[from] WorldError),
    /// A world could not be made again as it was.
    #[error(transparent)]
    Cluster(#[from] super::cluster::ClusterError),
    /// What was recorded of a network can't be kept with the run.
    #[error("the traffic of the networks can't be kept: {0}")]
    Traffic(std::io::Error),
    /// A run is to be kept, and guests said more than is remembered of them.
    #[error("the guests have said more than can be kept with the run")]
    TooMuch,
    /// A run was to go on from a moment to which it does not come.
    #[error("what was kept is of a run of another plan")]
    OtherCourse,
    /// There is nobody to run it.
    #[error("the host gives no thread for it")]
    NoThread,
}

/// Runs a plan to its end.
///
/// # Errors
/// If the world itself fails; whatever a guest does is an outcome.
pub fn run(setup: Setup<'_>, watch: &mut dyn Watch) -> Result<Outcome, RunError> {
    let mut drive = Drive::new(setup);
    let end = drive.run(watch)?;
    drive.finish(end)
}

/// Gives the tape the seeds of a fork.
fn sow(tape: &mut Tape, fork: &Fork) {
    let Fork {
        at_ns: _,
        faults,
        inputs,
        schedule,
        steps,
        storms,
        ambushes,
    } = *fork;
    if let Some(storms) = storms {
        tape.set_storms(storms);
    }
    if let Some(ambushes) = ambushes {
        tape.set_ambushes(ambushes);
    }
    let seeds = [
        (Topic::Faults, faults),
        (Topic::Inputs, inputs),
        (Topic::Schedule, schedule),
    ];
    for (topic, seed) in seeds {
        if let Some(seed) = seed {
            tape.sow(topic, seed);
        }
    }
    if let Some(steps) = steps {
        tape.set_steps(steps);
    }
}

/// A run under way.
pub(super) struct Drive<'a> {
    /// What runs.
    pub(super) world: World,
    /// What observes it and decides.
    pub(super) mind: Mind<'a>,
    /// The state hashes so far.
    pub(super) chain: Vec<StateHash>,
    /// Their distance, and the moment of the next one.
    pub(super) hash_every: u64,
    pub(super) next_hash: u64,
    /// Whether they are taken. Windows end at their moments all the same.
    pub(super) hashes: bool,
    /// By which it decides now.
    pub(super) tape: Tape,
    /// The plan's forks that are still to come.
    pub(super) forks: &'a [Fork],
    /// A moment at which a window has to end, so that whoever drives can do something there.
    pub(super) pause: u64,
    /// What the mind was shown, if the run is to be kept.
    pub(super) shown: Option<Vec<Shown>>,
}

impl<'a> Drive<'a> {
    pub(super) fn new(setup: Setup<'a>) -> Self {
        let Setup { plan, tape, world } = setup;
        let hash_every = plan.run.hash_every_ns.max(1);
        Self {
            world,
            mind: Mind::new(plan, tape),
            chain: Vec::new(),
            hash_every,
            next_hash: hash_every,
            hashes: true,
            tape: tape.clone(),
            forks: &plan.run.forks,
            pause: 0,
            shown: None,
        }
    }

    pub(super) fn now(&self) -> u64 {
        self.world.now().as_nanos()
    }

    fn run(&mut self, watch: &mut dyn Watch) -> Result<End, RunError> {
        // Switching the nodes on is an event, too.
        self.show();
        loop {
            if let Some(end) = self.turn(watch)? {
                return Ok(end);
            }
        }
    }

    /// What is to be done at the present moment, and then a window of the world. Returns how the run ended,
    /// once it has.
    pub(super) fn turn(&mut self, watch: &mut dyn Watch) -> Result<Option<End>, RunError> {
        if let Some(end) = self.decide(watch)? {
            return Ok(Some(end));
        }
        let next = self.next_moment();
        self.world.step(VirtTime(next))?;
        // Whatever is to be done at that moment would come too late.
        assert!(self.now() <= next, "{} is behind {next}", self.now());
        self.show();
        Ok(None)
    }

    /// What is to be done at the present moment. Returns how the run ended, once it has.
    pub(super) fn decide(&mut self, watch: &mut dyn Watch) -> Result<Option<End>, RunError> {
        self.mind.check_ready();
        self.fork()?;
        // A long chain doubles in one allocation, which no reserve covers. The last link needs room too.
        if self.hashes && self.chain.try_reserve(2).is_err() {
            let why = format!("{OUT_OF_MEMORY}: no room for more state hashes; raise `hash-every`");
            return Ok(Some(End::Stopped(why)));
        }
        if self.now() >= self.next_hash && !self.hash(watch)? {
            return Ok(Some(End::Diverged));
        }
        for command in self.mind.act() {
            self.world.command(command)?;
        }
        if let Some(end) = self.mind.over() {
            return Ok(Some(end));
        }
        if self.mind.fault_count() > MAX_FAULTS {
            let why = format!("it injected more than {} faults", thousands(MAX_FAULTS));
            return Ok(Some(End::Stopped(why)));
        }
        let why = watch.look(self.progress());
        Ok(why.map(End::Stopped))
    }

    /// Goes on by other seeds, if the plan says so for this moment.
    fn fork(&mut self) -> Result<(), RunError> {
        let turns = self.tape.turns();
        if self.fork_mind(self.now()) {
            self.fork_world()?;
            self.begin_turns(turns);
        }
        Ok(())
    }

    /// Begins or ends a pass of PCT if the [turns](Tape::turns) of vCPUs are others now than `before`.
    pub(super) fn begin_turns(&mut self, before: (u64, Option<u32>)) {
        if self.tape.turns() != before {
            self.world.set_pass(self.tape.turns().1);
        }
    }

    /// Has the mind decide by other seeds, if the plan says so for `now`. Returns whether it does.
    pub(super) fn fork_mind(&mut self, now: u64) -> bool {
        let ready = self.mind.ready_ns().is_some_and(|ready| ready <= now);
        let mut others = ready && self.tape.begins_otherwise();
        if others {
            self.tape = self.tape.later();
        }
        while let Some((fork, rest)) = self.forks.split_first()
            && self.next_fork().is_some_and(|moment| moment <= now)
        {
            sow(&mut self.tape, fork);
            self.forks = rest;
            others = true;
        }
        if others {
            // Once, as a search does, which goes on from this moment by all of it.
            self.mind.decide_by(&self.tape);
        }
        others
    }

    /// Has the world decide by the seeds by which the mind does.
    pub(super) fn fork_world(&mut self) -> Result<(), RunError> {
        let here = self.world.checkpoint()?;
        Ok(self.world.branch(&here, &self.tape)?)
    }

    /// When the next fork of the plan is.
    fn next_fork(&self) -> Option<u64> {
        let fork = self.forks.first()?;
        Some(self.mind.ready_ns()?.saturating_add(fork.at_ns))
    }

    /// Shows the mind what the world did.
    pub(super) fn show(&mut self) {
        if self.mind.director().awaits_writes() {
            self.world.tell_unflushed();
        }
        let events = self.world.take_events();
        if let Some(shown) = &mut self.shown {
            shown.push(Shown::new(self.world.now(), &events));
        }
        self.mind.pass(self.now(), events);
    }

    fn progress(&self) -> Progress {
        Progress {
            now_ns: self.now(),
            ready_ns: self.mind.ready_ns(),
            end_ns: self.mind.end_ns(),
            instructions: self.world.retired(),
        }
    }

    /// The next moment at which something besides the world has to act; after now.
    fn next_moment(&self) -> u64 {
        let now = self.now();
        let look = self
            .mind
            .director()
            .awaits_writes()
            .then(|| now.saturating_add(LOOK_NS));
        let own = [
            look,
            Some(self.next_hash),
            Some(self.pause),
            self.next_fork(),
        ]
        .into_iter();
        let own = own.flatten().filter(|moment| *moment > now);
        let next = self.mind.next_moment().into_iter().chain(own).min();
        next.unwrap_or_else(|| now.saturating_add(1))
    }

    /// Takes a state hash. False if the watch did not expect it.
    fn hash(&mut self, watch: &mut dyn Watch) -> Result<bool, RunError> {
        let every = self.hash_every;
        self.next_hash = (self.now() / every + 1).saturating_mul(every);
        if !self.hashes {
            return Ok(true);
        }
        let hash = self.world.state_hash()?;
        debug_assert!(self.chain.last().is_none_or(|last| last.time < hash.time));
        let expected = watch.hash(&hash);
        push_link(&mut self.chain, hash);
        Ok(expected)
    }

    pub(super) fn finish(self, end: End) -> Result<Outcome, RunError> {
        let plan = self.mind.plan;
        let (mut outcome, mut world) = self.conclude(end)?;
        // Collecting files runs the guests for longer.
        if matches!(&outcome.end, End::Stopped(why) if is_shortage(why)) {
            if plan.guests.values().any(|guest| !guest.collect.is_empty()) {
                let note = "no files were collected, because memory ran out";
                outcome.notes.push(note.to_owned());
            }
            return Ok(outcome);
        }
        let (files, notes) = collect(&mut world, plan);
        outcome.files = files;
        outcome.notes.extend(notes);
        Ok(outcome)
    }

    /// What the run came to, and its world, in which all faults have ended.
    pub(super) fn conclude(mut self, end: End) -> Result<(Outcome, World), RunError> {
        let last = self.chain.last();
        if last.is_none_or(|hash| hash.time != self.world.now()) {
            self.chain.push(self.world.state_hash()?);
        }
        for command in self.mind.close() {
            self.world.command(command)?;
        }
        let (mut captures_cut, mut trouble) = (Vec::new(), Vec::new());
        for (network, written) in self.world.finish_captures() {
            match written {
                Ok(()) => {}
                Err(error) if is_cut(&error) => captures_cut.push(network),
                Err(error) => {
                    trouble.push(format!("the traffic of {network} was not written: {error}"))
                }
            }
        }
        let ran = Ran {
            instructions: self.world.retired(),
            chain: self.chain,
            caveats: self.world.caveats(),
            captures_cut,
            trouble,
            counters: self.world.counters(),
        };
        Ok((self.mind.finish(end, ran), self.world))
    }
}
