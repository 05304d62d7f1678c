//! The loop of a run: the world that runs, and the mind that observes it and decides, take turns.

use chaosrun_vmm::machine::StateHash;
use chaosrun_vmm::tape::{StreamTopic, Tape};
use chaosrun_vmm::time::VirtTime;
use chaosrun_vmm::world::{World, WorldError};

use super::captures::is_cut;
use super::collect::collect;
use super::compare::push_link;
use super::controller::{RunController, WorldSummary};
use super::host_memory::{OUT_OF_MEMORY, is_shortage};
use super::outcome::{RunEndReason, RunOutcome};
use super::stored::EventBatch;
use crate::outcome::time::thousands;
use crate::plan::Plan;
use crate::plan::model::ForkSpec;

/// How often disks are looked at while a crash waits for unflushed writes, in nanoseconds. It is no whole
/// millisecond, with which programs would keep in step.
const UNFLUSHED_POLL_NS: u64 = 930_000;

/// The most faults in one run. Each of them stays in memory for the report.
const MAX_FAULTS: u64 = 200_000;

/// What a run needs.
pub struct RunSetup<'a> {
    /// What to do.
    pub plan: &'a Plan,
    /// Where all choices come from.
    pub tape: &'a Tape,
    /// The cluster, before its first window.
    pub world: World,
}

/// How far a run has come. Times are nanoseconds of virtual time since power-on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RunProgress {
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
pub trait RunObserver {
    /// Called after each window. A text ends the run and says why.
    fn look(&mut self, progress: RunProgress) -> Option<String>;

    /// Called with each state hash. False ends the run, because it is not the expected one.
    fn hash(&mut self, hash: &StateHash) -> bool {
        let _ = hash;
        true
    }
}

/// A watch that sees nothing.
#[derive(Debug, Default)]
pub struct NoopObserver;

impl RunObserver for NoopObserver {
    fn look(&mut self, _: RunProgress) -> Option<String> {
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
pub fn run(setup: RunSetup<'_>, observer: &mut dyn RunObserver) -> Result<RunOutcome, RunError> {
    let mut simulation = Simulation::new(setup);
    let end = simulation.run(observer)?;
    simulation.finish(end)
}

/// Gives the tape the seeds of a fork.
fn apply_fork(tape: &mut Tape, fork: &ForkSpec) {
    let ForkSpec {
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
        (StreamTopic::Faults, faults),
        (StreamTopic::Inputs, inputs),
        (StreamTopic::Schedule, schedule),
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
pub(super) struct Simulation<'a> {
    /// What runs.
    pub(super) world: World,
    /// What observes it and decides.
    pub(super) controller: RunController<'a>,
    /// The state hashes so far.
    pub(super) chain: Vec<StateHash>,
    /// Their distance, and the moment of the next one.
    pub(super) hash_every: u64,
    pub(super) next_hash: u64,
    /// Whether they are taken. Windows end at their moments all the same.
    pub(super) takes_hashes: bool,
    /// By which it decides now.
    pub(super) tape: Tape,
    /// The plan's forks that are still to come.
    pub(super) forks: &'a [ForkSpec],
    /// A moment at which a window has to end, so that whoever drives can do something there.
    pub(super) pause_ns: u64,
    /// What the mind was shown, if the run is to be kept.
    pub(super) event_batches: Option<Vec<EventBatch>>,
}

impl<'a> Simulation<'a> {
    pub(super) fn new(setup: RunSetup<'a>) -> Self {
        let RunSetup { plan, tape, world } = setup;
        let hash_every = plan.run.hash_every_ns.max(1);
        Self {
            world,
            controller: RunController::new(plan, tape),
            chain: Vec::new(),
            hash_every,
            next_hash: hash_every,
            takes_hashes: true,
            tape: tape.clone(),
            forks: &plan.run.forks,
            pause_ns: 0,
            event_batches: None,
        }
    }

    pub(super) fn now(&self) -> u64 {
        self.world.now().as_nanos()
    }

    fn run(&mut self, observer: &mut dyn RunObserver) -> Result<RunEndReason, RunError> {
        // Switching the nodes on is an event, too.
        self.deliver_events();
        loop {
            if let Some(end) = self.step(observer)? {
                return Ok(end);
            }
        }
    }

    /// What is to be done at the present moment, and then a window of the world. Returns how the run ended,
    /// once it has.
    pub(super) fn step(
        &mut self,
        observer: &mut dyn RunObserver,
    ) -> Result<Option<RunEndReason>, RunError> {
        if let Some(end) = self.decide(observer)? {
            return Ok(Some(end));
        }
        let next = self.next_deadline();
        self.world.step(VirtTime(next))?;
        // Whatever is to be done at that moment would come too late.
        assert!(self.now() <= next, "{} is behind {next}", self.now());
        self.deliver_events();
        Ok(None)
    }

    /// What is to be done at the present moment. Returns how the run ended, once it has.
    pub(super) fn decide(
        &mut self,
        observer: &mut dyn RunObserver,
    ) -> Result<Option<RunEndReason>, RunError> {
        self.controller.check_ready();
        self.apply_due_forks()?;
        // A long chain doubles in one allocation, which no reserve covers. The last link needs room too.
        if self.takes_hashes && self.chain.try_reserve(2).is_err() {
            let why = format!("{OUT_OF_MEMORY}: no room for more state hashes; raise `hash-every`");
            return Ok(Some(RunEndReason::Stopped(why)));
        }
        if self.now() >= self.next_hash && !self.take_hash(observer)? {
            return Ok(Some(RunEndReason::Diverged));
        }
        for command in self.controller.due_commands() {
            self.world.command(command)?;
        }
        if let Some(end) = self.controller.end_reason() {
            return Ok(Some(end));
        }
        if self.controller.fault_count() > MAX_FAULTS {
            let why = format!("it injected more than {} faults", thousands(MAX_FAULTS));
            return Ok(Some(RunEndReason::Stopped(why)));
        }
        let why = observer.look(self.progress());
        Ok(why.map(RunEndReason::Stopped))
    }

    /// Goes on by other seeds, if the plan says so for this moment.
    fn apply_due_forks(&mut self) -> Result<(), RunError> {
        let schedule = self.tape.turns();
        if self.reseed_controller(self.now()) {
            self.reseed_world()?;
            self.update_pct_pass(schedule);
        }
        Ok(())
    }

    /// Begins or ends a pass of PCT if the [turns](Tape::turns) of vCPUs are others now than `before`.
    pub(super) fn update_pct_pass(&mut self, before: (u64, Option<u32>)) {
        if self.tape.turns() != before {
            self.world.set_pct_pass(self.tape.turns().1);
        }
    }

    /// Has the mind decide by other seeds, if the plan says so for `now`. Returns whether it does.
    pub(super) fn reseed_controller(&mut self, now: u64) -> bool {
        let ready = self.controller.ready_ns().is_some_and(|ready| ready <= now);
        let mut reseeded = ready && self.tape.has_boot_seed();
        if reseeded {
            self.tape = self.tape.without_boot_seed();
        }
        while let Some((fork, rest)) = self.forks.split_first()
            && self.next_fork().is_some_and(|time| time <= now)
        {
            apply_fork(&mut self.tape, fork);
            self.forks = rest;
            reseeded = true;
        }
        if reseeded {
            // Once, as a search does, which goes on from this moment by all of it.
            self.controller.switch_tape(&self.tape);
        }
        reseeded
    }

    /// Has the world decide by the seeds by which the mind does.
    pub(super) fn reseed_world(&mut self) -> Result<(), RunError> {
        let here = self.world.snapshot()?;
        Ok(self.world.branch(&here, &self.tape)?)
    }

    /// When the next fork of the plan is.
    fn next_fork(&self) -> Option<u64> {
        let fork = self.forks.first()?;
        Some(self.controller.ready_ns()?.saturating_add(fork.at_ns))
    }

    /// Shows the mind what the world did.
    pub(super) fn deliver_events(&mut self) {
        if self.controller.injector().awaits_writes() {
            self.world.report_unflushed();
        }
        let events = self.world.take_events();
        if let Some(shown) = &mut self.event_batches {
            shown.push(EventBatch::new(self.world.now(), &events));
        }
        self.controller.advance(self.now(), events);
    }

    fn progress(&self) -> RunProgress {
        RunProgress {
            now_ns: self.now(),
            ready_ns: self.controller.ready_ns(),
            end_ns: self.controller.end_ns(),
            instructions: self.world.retired(),
        }
    }

    /// The next moment at which something besides the world has to act; after now.
    fn next_deadline(&self) -> u64 {
        let now = self.now();
        let poll = self
            .controller
            .injector()
            .awaits_writes()
            .then(|| now.saturating_add(UNFLUSHED_POLL_NS));
        let own = [
            poll,
            Some(self.next_hash),
            Some(self.pause_ns),
            self.next_fork(),
        ]
        .into_iter();
        let own = own.flatten().filter(|time| *time > now);
        let next = self.controller.next_deadline().into_iter().chain(own).min();
        next.unwrap_or_else(|| now.saturating_add(1))
    }

    /// Takes a state hash. False if the watch did not expect it.
    fn take_hash(&mut self, observer: &mut dyn RunObserver) -> Result<bool, RunError> {
        let every = self.hash_every;
        self.next_hash = (self.now() / every + 1).saturating_mul(every);
        if !self.takes_hashes {
            return Ok(true);
        }
        let hash = self.world.state_hash()?;
        debug_assert!(self.chain.last().is_none_or(|last| last.time < hash.time));
        let expected = observer.hash(&hash);
        push_link(&mut self.chain, hash);
        Ok(expected)
    }

    pub(super) fn finish(self, end: RunEndReason) -> Result<RunOutcome, RunError> {
        let plan = self.controller.plan;
        let (mut outcome, mut world) = self.conclude(end)?;
        // Collecting files runs the guests for longer.
        if matches!(&outcome.end, RunEndReason::Stopped(why) if is_shortage(why)) {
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
    pub(super) fn conclude(mut self, end: RunEndReason) -> Result<(RunOutcome, World), RunError> {
        let last = self.chain.last();
        if last.is_none_or(|hash| hash.time != self.world.now()) {
            self.chain.push(self.world.state_hash()?);
        }
        for command in self.controller.close() {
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
        let summary = WorldSummary {
            instructions: self.world.retired(),
            chain: self.chain,
            caveats: self.world.caveats(),
            captures_cut,
            trouble,
            counters: self.world.counters(),
        };
        Ok((self.controller.finish(end, summary), self.world))
    }
}
