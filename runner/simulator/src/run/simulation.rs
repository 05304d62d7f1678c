//! The run loop, which alternates between advancing the simulated cluster by one window of virtual
//! time and letting the controller (checkers, logs and fault injector) react to its events.

use std::path::Path;

use chaosrun_vmm::machine::StateHash;
use chaosrun_vmm::tape::{StreamTopic, Tape};
use chaosrun_vmm::time::VirtTime;
use chaosrun_vmm::world::{World, WorldError};

use super::RunTrail;
use super::canary::CanaryStage;
use super::collect::collect;
use super::controller::{RunController, WorldSummary};
use super::costs::CostMeter;
use super::hash_chain::push_link;
use super::logs::captures::is_cut;
use super::outcome::{RunEndReason, RunOutcome};
use super::snapshot::EventBatch;
use crate::host_memory::{OUT_OF_MEMORY, is_shortage};
use crate::outcome::exercise::ExerciseAccount;
use crate::outcome::time::thousands;
use crate::plan::Plan;
use crate::plan::model::ForkSpec;
use chaosrun_faults::{FaultLedger, variation_number};
use chaosrun_policies::{CallWatch, RecordedFaults, TapePolicy};

/// How often disks are polled while a policy waits for unflushed writes. It is not a whole
/// millisecond, so that it does not stay in phase with the guests' timers.
const UNFLUSHED_POLL_NS: u64 = 930_000;

/// The limit on faults per run. Every fault stays in memory for the report.
const MAX_FAULTS: u64 = 200_000;

/// The inputs of a run.
pub struct RunSetup<'a> {
    /// The plan to run.
    pub plan: &'a Plan,
    /// The source of all random decisions.
    pub tape: &'a Tape,
    /// The faults to replay, if the policies are not to choose them.
    pub recorded: Option<RecordedFaults<'a>>,
    /// The world, before its first window.
    pub world: World,
}

/// The progress of a run. Times are nanoseconds of virtual time since power-on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RunProgress {
    /// The current time.
    pub now_ns: u64,
    /// When all nodes became ready, if they have.
    pub ready_ns: Option<u64>,
    /// The end of the run or, until all nodes are ready, the deadline for that.
    pub end_ns: u64,
    /// The instructions that all nodes have executed.
    pub instructions: u64,
}

/// What the nodes of a run have done since its observer last heard of them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeOutput {
    /// The new console lines, each with the index of its node.
    pub lines: Vec<(usize, String)>,
    /// The nodes that are on, but have not become ready in the cluster's start-up.
    pub unready: Vec<usize>,
}

/// Receives progress updates from a run, and may stop it.
pub trait RunObserver {
    /// Called after each window. Returning a reason stops the run.
    fn look(&mut self, progress: RunProgress) -> Option<String>;

    /// Called after a window with new console lines, and after each one of the start-up.
    fn hear(&mut self, _: NodeOutput) {}

    /// Called with each state hash. Returning `false` stops the run as
    /// [diverged](RunEndReason::Diverged).
    fn hash(&mut self, hash: &StateHash) -> bool {
        let _ = hash;
        true
    }
}

/// An observer that ignores all updates and never stops the run.
#[derive(Debug, Default)]
pub struct NoopObserver;

impl RunObserver for NoopObserver {
    fn look(&mut self, _: RunProgress) -> Option<String> {
        None
    }
}

/// An error that prevents a run from having an outcome.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The VMM failed.
    #[error(transparent)]
    World(#[from] WorldError),
    /// A world could not be created.
    #[error(transparent)]
    Cluster(#[from] super::cluster::ClusterError),
    /// The packet captures could not be included in a snapshot.
    #[error("cannot save the packet captures in the snapshot: {0}")]
    Traffic(std::io::Error),
    /// The guests' output exceeds the limit of a snapshot's event log.
    #[error("the guests produced too much output to store in a snapshot")]
    OutputTooLarge,
    /// A run of this plan would not have reached the snapshot that it was to resume from.
    #[error("the snapshot was taken from a run of a different plan")]
    OtherPlan,
    /// No worker thread could be started.
    #[error("cannot start a worker thread")]
    NoThread,
}

/// Runs a plan to its end.
///
/// # Errors
/// Fails only if the VMM fails. Anything that a guest does is part of the outcome.
pub fn run(setup: RunSetup<'_>, observer: &mut dyn RunObserver) -> Result<RunOutcome, RunError> {
    let mut simulation = Simulation::new(setup);
    // Powering on the nodes has already produced events.
    simulation.deliver_events();
    simulation.run_to_end(observer)
}

/// Applies a fork's seeds and settings to `tape`.
pub(super) fn apply_fork(tape: &mut Tape, fork: &ForkSpec) {
    let ForkSpec {
        at_ns: _,
        faults,
        inputs,
        schedule,
        steps,
        storms,
        ambushes,
        vary,
        sequences,
        calm,
        dense,
        bursts,
        lag,
        probe,
        ref trial,
        quiet_after_ns,
        start: _,
    } = *fork;
    let seeds = [
        (StreamTopic::Faults, faults),
        (StreamTopic::Inputs, inputs),
        (StreamTopic::Schedule, schedule),
    ];
    for (topic, seed) in seeds {
        if let Some(seed) = seed {
            tape.reseed_topic(topic, seed);
        }
    }
    let hints = &mut tape.hints;
    hints.storms = storms.unwrap_or(hints.storms);
    hints.ambushes = ambushes.unwrap_or(hints.ambushes);
    hints.steps = steps.or(hints.steps);
    hints.vary = vary.unwrap_or(hints.vary);
    hints.sequences = sequences.unwrap_or(hints.sequences);
    hints.calm = calm.unwrap_or(hints.calm);
    hints.dense = dense.unwrap_or(hints.dense);
    hints.bursts = bursts.unwrap_or(hints.bursts);
    hints.lag = lag.unwrap_or(hints.lag);
    hints.probe = probe.or(hints.probe);
    if !trial.is_empty() {
        hints.trial.clone_from(trial);
    }
    hints.quiet_after_ns = quiet_after_ns.or(hints.quiet_after_ns);
}

/// A run in progress: a world, its controller and the chain of state hashes.
pub(crate) struct Simulation<'a> {
    /// The simulated cluster.
    pub(crate) world: World,
    /// The checkers, fault injector and logs.
    pub(super) controller: RunController<'a>,
    /// The state hashes so far.
    pub(super) chain: Vec<StateHash>,
    /// The interval between state hashes, in nanoseconds.
    pub(super) hash_every: u64,
    pub(super) next_hash: u64,
    /// Whether state hashes are computed. Windows end at the hash times either way, so the run is
    /// the same.
    pub(crate) takes_hashes: bool,
    /// The current tape, with all forks so far applied.
    pub(super) tape: Tape,
    /// The plan's forks that have not been applied yet.
    pub(super) forks: &'a [ForkSpec],

    /// An additional time at which a window must end, so that the caller can act there.
    pub(super) pause_ns: u64,
    /// The events delivered to the controller, if the run may be stored.
    pub(super) event_batches: Option<Vec<EventBatch>>,
    pub(super) canary: CanaryStage,
    /// The windows and snapshots so far, if later runs may start from them.
    pub(super) trail: Option<RunTrail>,
    pub(super) costs: CostMeter<'a>,
}

impl<'a> Simulation<'a> {
    pub(crate) fn new(setup: RunSetup<'a>) -> Self {
        let RunSetup {
            plan,
            tape,
            recorded,
            world,
        } = setup;
        let hash_every = plan.run.hash_every_ns.max(1);
        Self {
            world,
            controller: RunController::new(plan, tape, recorded),
            chain: Vec::new(),
            hash_every,
            next_hash: hash_every,
            takes_hashes: true,
            tape: tape.clone(),
            forks: &plan.run.forks,

            pause_ns: 0,
            event_batches: None,
            canary: CanaryStage::default(),
            trail: None,
            costs: CostMeter::new(plan),
        }
    }

    pub(crate) fn now(&self) -> u64 {
        self.world.now().as_nanos()
    }

    pub(super) fn run_to_end(
        mut self,
        observer: &mut dyn RunObserver,
    ) -> Result<RunOutcome, RunError> {
        loop {
            if let Some(end) = self.step(observer)? {
                return self.finish(end);
            }
        }
    }

    /// Performs the work that is due now, then runs the world for one window. Returns why the run
    /// ended, if it has.
    pub(crate) fn step(
        &mut self,
        observer: &mut dyn RunObserver,
    ) -> Result<Option<RunEndReason>, RunError> {
        if let Some(end) = self.decide(observer)? {
            return Ok(Some(end));
        }
        let next = self.next_deadline(self.now());
        if let Some(trail) = &mut self.trail {
            trail.orders.deadline_ns = next;
        }
        let watch = self.controller.watches();
        if watch != CallWatch::Nothing {
            self.world.observe_calls(true);
            self.world.observe_optional_calls(watch == CallWatch::All);
        }
        self.costs
            .measure(&mut self.world, &self.controller, |world| {
                world.step(VirtTime(next))
            })?;
        // Overshooting the deadline would make the work that is due there late.
        assert!(
            self.now() <= next,
            "the world ran to {} ns, past its deadline of {next} ns",
            self.now()
        );
        self.deliver_events();
        Ok(None)
    }

    /// Performs the work that is due now: readiness, forks, the state hash and faults. Returns why
    /// the run ended, if it has.
    pub(crate) fn decide(
        &mut self,
        observer: &mut dyn RunObserver,
    ) -> Result<Option<RunEndReason>, RunError> {
        self.controller.check_ready();
        if let Some(output) = self.controller.take_node_output() {
            observer.hear(output);
        }
        self.apply_due_forks()?;
        // A long chain doubles in one allocation, which the allocator's reserve cannot cover.
        // Reserve for the final link too.
        if self.takes_hashes && self.chain.try_reserve(2).is_err() {
            let why =
                format!("{OUT_OF_MEMORY}: cannot store more state hashes; raise `hash-every`");
            return Ok(Some(RunEndReason::Stopped(why)));
        }
        if self.now() >= self.next_hash && !self.take_hash(observer)? {
            return Ok(Some(RunEndReason::Diverged));
        }
        if self.controller.ready_ns().is_some() {
            let now_ns = self.controller.since_ready();
            self.canary
                .advance(self.controller.plan, now_ns, &mut self.world)?;
        }
        let commands = self.controller.due_commands();
        self.controller.ledger().measure(&mut self.world);
        let operations = self.controller.take_operations();
        if let Some(trail) = &mut self.trail {
            trail.orders.operations.clone_from(&operations);
            trail.orders.commands.clone_from(&commands);
        }
        for operation in operations {
            self.world.operate(operation)?;
        }
        for command in commands {
            self.world.command(command)?;
        }
        if let Some(end) = self.controller.end_reason() {
            return Ok(Some(end));
        }
        if self.controller.fault_count() > MAX_FAULTS {
            let why = format!(
                "the limit of {} injected faults was exceeded",
                thousands(MAX_FAULTS)
            );
            return Ok(Some(RunEndReason::Stopped(why)));
        }
        let why = observer.look(self.progress());
        Ok(why.map(RunEndReason::Stopped))
    }

    /// Switches to new seeds if the plan has a fork that is due, or if the boot seed has just
    /// expired.
    fn apply_due_forks(&mut self) -> Result<(), RunError> {
        let schedule = self.tape.schedule();
        if self.reseed_controller(self.now()) {
            self.reseed_world()?;
            self.update_pct_pass(schedule);
            if let Some(trail) = &mut self.trail {
                trail.orders.tape = Some(Box::new(self.tape.clone()));
            }
        }
        Ok(())
    }

    /// Starts or ends a PCT pass if the tape's vCPU schedule differs from `before`.
    pub(super) fn update_pct_pass(&mut self, before: (u64, Option<u32>)) {
        if self.tape.schedule() != before {
            self.world.set_pct_pass(self.tape.schedule().1);
        }
    }

    /// Applies the seed changes that are due at `now` to the tape and the controller. Returns
    /// whether there were any.
    pub(super) fn reseed_controller(&mut self, now: u64) -> bool {
        let ready = self.controller.ready_ns().is_some_and(|ready| ready <= now);
        let mut reseeded = ready && self.tape.has_boot_seed();
        if reseeded {
            self.tape = self.tape.without_boot_seed();
        }
        while let Some((fork, rest)) = self.forks.split_first()
            && self.next_fork().is_some_and(|time| time <= now)
        {
            // Each variation of a regression test has other seeds after a fork too.
            let offset = variation_number(self.controller.plan, self.tape.seed()).unwrap_or(0);
            let vary = |seed: Option<u64>| seed.map(|seed| seed.wrapping_add(offset));
            let faults = vary(fork.faults);
            let inputs = vary(fork.inputs);
            let schedule = vary(fork.schedule);
            apply_fork(
                &mut self.tape,
                &ForkSpec {
                    faults,
                    inputs,
                    schedule,
                    ..fork.clone()
                },
            );
            self.forks = rest;
            reseeded = true;
        }
        if reseeded {
            // Switch once for all changes together, exactly as a search does when it branches here.
            self.controller.switch_tape(&self.tape);
        }
        reseeded
    }

    /// Makes the world draw from the current tape, as the controller already does.
    pub(super) fn reseed_world(&mut self) -> Result<(), RunError> {
        let here = self.world.snapshot()?;
        Ok(self.world.branch(&here, &self.tape)?)
    }

    /// The time of the plan's next fork.
    fn next_fork(&self) -> Option<u64> {
        let fork = self.forks.first()?;
        Some(self.controller.ready_ns()?.saturating_add(fork.at_ns))
    }

    /// Delivers the world's pending events to the controller.
    pub(crate) fn deliver_events(&mut self) {
        if self.controller.executor().polls_writes() {
            self.world.report_unflushed();
        }
        let events = self.world.take_events();
        let mut traps = self.world.take_trapped_calls();
        if self.controller.watches() != CallWatch::Nothing {
            traps.extend(self.world.take_observed_calls());
            self.world.observe_calls(false);
        }
        if let Some(batches) = &mut self.event_batches {
            batches.push(EventBatch::new(self.world.now(), &events, &traps));
        }
        if let Some(trail) = &mut self.trail {
            trail.end_window(EventBatch::new(self.world.now(), &events, &traps));
        }
        self.controller.advance(self.now(), traps, events);
    }

    fn progress(&self) -> RunProgress {
        RunProgress {
            now_ns: self.now(),
            ready_ns: self.controller.ready_ns(),
            end_ns: self.controller.end_ns(),
            instructions: self.world.retired(),
        }
    }

    /// The next time after `now` at which the run loop or the controller must act.
    pub(super) fn next_deadline(&self, now: u64) -> u64 {
        let poll = self
            .controller
            .executor()
            .polls_writes()
            .then(|| now.saturating_add(UNFLUSHED_POLL_NS));
        let canary = self
            .controller
            .ready_ns()
            .zip(self.canary.next_ns(self.controller.plan));
        let own = [
            poll,
            canary.map(|(ready, time)| ready.saturating_add(time)),
            Some(self.next_hash),
            Some(self.pause_ns),
            self.next_fork(),
        ]
        .into_iter();
        let own = own.flatten().filter(|time| *time > now);
        let next = self.controller.next_deadline().into_iter().chain(own).min();
        next.unwrap_or_else(|| now.saturating_add(1))
    }

    pub(super) fn schedule_hash(&mut self, now: u64) {
        self.next_hash = (now / self.hash_every + 1).saturating_mul(self.hash_every);
    }

    /// Takes a state hash. Returns `false` if the observer rejects it.
    fn take_hash(&mut self, observer: &mut dyn RunObserver) -> Result<bool, RunError> {
        self.schedule_hash(self.now());
        if !self.takes_hashes {
            return Ok(true);
        }
        let hash = self.world.state_hash()?;
        debug_assert!(self.chain.last().is_none_or(|last| last.time < hash.time));
        let expected = observer.hash(&hash);
        match self.now() >= self.controller.end_ns() {
            // A search compares the components of the last link with its own run.
            true => self.chain.push(hash),
            false => push_link(&mut self.chain, hash),
        }
        Ok(expected)
    }

    pub(crate) fn finish(self, end: RunEndReason) -> Result<RunOutcome, RunError> {
        let plan = self.controller.plan;
        let (mut outcome, mut world) = self.conclude(end)?;
        // Collecting files runs the guests further, which needs more memory.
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

    /// Ends the run without collecting files, and returns its outcome and its world.
    pub(crate) fn conclude(mut self, end: RunEndReason) -> Result<(RunOutcome, World), RunError> {
        tracing::debug!(at_ns = self.now(), reason = ?end, "run ended");
        let last = self.chain.last();
        if last.is_none_or(|hash| hash.time != self.world.now()) {
            self.chain.push(self.world.state_hash()?);
        }
        let plan = self.controller.plan;
        let mut ended = self
            .controller
            .end(&end, |ledger| fault_account(plan, ledger, &mut self.world));
        for command in ended.commands.drain(..) {
            self.world.command(command)?;
        }
        let mut captures_cut = Vec::new();
        let mut host_errors = Vec::new();
        for (network, written) in self.world.finish_captures() {
            match written {
                Ok(()) => {}
                Err(error) if is_cut(&error) => captures_cut.push(network),
                Err(error) => host_errors.push(format!(
                    "cannot write the packet capture of network {network}: {error}"
                )),
            }
        }
        let summary = WorldSummary {
            instructions: self.world.retired(),
            chain: std::mem::take(&mut self.chain),
            caveats: self.world.caveats(),
            captures_cut,
            host_errors,
            counters: self.world.counters(),
        };
        Ok((
            self.controller.into_outcome(end, ended, summary),
            self.world,
        ))
    }
}

/// The triggers and faults so far, with their effects.
pub(super) fn fault_account(
    plan: &Plan,
    ledger: &FaultLedger,
    world: &mut World,
) -> ExerciseAccount {
    let mut account = ledger.account(world);
    account
        .untraced_io
        .extend(world.untraced_io().map(str::to_owned));
    for (index, node) in plan.nodes.iter().enumerate() {
        let mounts = node.disks.iter().flat_map(|disk| &disk.mount);
        let is_in_memory = |file: &&str| !mounts.clone().any(|it| Path::new(file).starts_with(it));
        let (in_memory, on_disks): (Vec<_>, Vec<_>) =
            world.changed_files(index).partition(is_in_memory);
        if plan.ends_with_workload() {
            account
                .files_in_memory
                .extend(in_memory.into_iter().map(str::to_owned));
            continue;
        }
        let (has_synced_disk, synced) = world.synced_files(index);
        // The file of a raw disk is in memory, but its data is not.
        let is_device = |file: &str| file.starts_with("/dev/") && !file.starts_with("/dev/shm/");
        if synced.is_some_and(is_device) {
            continue;
        }
        // The paths of a sidecar do not show which of them are on the node's disks.
        let has_idle_disks = node.workloads.len() == 1
            && mounts.clone().next().is_some()
            && on_disks.is_empty()
            && !has_synced_disk;
        let changed = in_memory.first().copied().filter(|_| has_idle_disks);
        if let Some(file) = synced.filter(is_in_memory).or(changed)
            && plan.is_server(index)
        {
            account
                .data_in_memory
                .insert(node.name.clone(), file.to_owned());
        }
    }
    account
}
