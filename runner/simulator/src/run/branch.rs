//! Execution of a *branch*: restores a snapshot of a run and continues it with other random
//! decisions (another tape). The [executor](crate::executor) does this on each of its workers.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use chaosrun_policies::trials::TrialRecord;
use chaosrun_vmm::engine::EdgeHit;
use chaosrun_vmm::tape::{StreamTopic, Tape};
use chaosrun_vmm::world::World;

use super::RunTrail;
use super::call_sites::{SiteSampler, SiteVisit};
use super::controller::RunController;
use super::decisions::{DecisionTracker, RandomDecision};
use super::early_checks::EarlyChecks;
use super::exhaustive_probe::ExhaustiveProbe;
use super::failure::ObservedFailure;
use super::monitor::evidence::flood_errors;
use super::observed::ObservedState;
use super::outcome::{RunEndReason, unchecked_reason};
use super::outside_changes::OutsideChangeProbe;
use super::peaks::{PeakState, PeakTracker};
use super::simulation::{RunError, RunObserver, RunSetup, Simulation, apply_fork, fault_account};
use super::snapshot::{BranchSnapshot, EventBatch, MAX_BATCH_BYTES, ReadySnapshot};
use super::suspects::{RestSnapshots, SuspectedFaults, SuspicionBasis};
use crate::host_memory::is_shortage;
use crate::outcome::exercise::ExerciseAccount;
use crate::plan::Plan;
use crate::plan::model::EngineSetting;
use crate::property::CheckResult;
use crate::run::probes::SharedProbe;

/// A world that repeatedly restores a snapshot and runs one branch from it.
pub struct BranchRunner<'a> {
    plan: &'a Plan,
    simulation: Simulation<'a>,
    /// The call sites of the current branch, if they are observed.
    sites: Option<SiteSampler>,
    peaks: PeakTracker,
    /// What the last branch exercised.
    account: ExerciseAccount,
    /// Whether branches continue past failures that are not fatal.
    pub(crate) survives_failures: bool,
    /// The edges that branches observe like call sites, if the search probes edges.
    pub(crate) observed_edges: Option<Vec<u32>>,
    /// The edges that the last branch hit before its timeline's first fault, if it observed edges.
    pub(crate) faultless_edges: Vec<u32>,
    /// The most threads that a server had at once in the last branch, if it listed its call sites.
    pub(crate) most_threads: u64,
    /// The instructions that the last branch executed before each fault of its trial, and before its quiet
    /// period.
    pub(crate) trial_marks: Vec<u64>,
    /// Whether the next branch leaves a trail, and the trail that it may follow.
    pub(crate) leaves_trail: bool,
    pub(crate) earlier_trail: Option<Arc<RunTrail>>,
    /// Whether the failures of the next branch come with their suspects.
    pub(crate) lists_suspects: bool,
    /// Set if the next branch is to [bisect](Self::find_suspects) those.
    rests: Option<RestSnapshots<'a>>,
    /// One for each node, in an exhaustive search.
    exhaustive_probes: Vec<SharedProbe<ExhaustiveProbe>>,
}

/// The counters at the start of a branch, which its outcome is relative to.
struct BranchBaseline {
    positions: BTreeMap<String, u64>,
    executed: u64,
}

/// For each stream, the range of decision numbers that were drawn.
pub type DrawRanges = BTreeMap<String, Range<u64>>;

/// The result of running one branch.
pub struct BranchOutcome<'a> {
    /// How the run ended, or `None` if the branch only paused it.
    pub end: Option<RunEndReason>,
    /// The snapshot at the end of the branch. If the host ran out of memory, the snapshot at its
    /// start.
    pub snapshot: BranchSnapshot<'a>,
    /// The results of all properties at the end of the branch.
    pub verdicts: Vec<CheckResult>,
    /// The error that a plain run would report if the results do not cover everything that
    /// happened: a guest hit a limit of the engine or exceeded its message rate, or a fault was not
    /// healed.
    pub unchecked_reason: Option<String>,
    /// The guests' observable state at the end of the branch.
    pub observed: ObservedState,
    /// The edges hit during the branch, if coverage is enabled: see
    /// [`World::take_coverage`](chaosrun_vmm::world::World::take_coverage).
    pub coverage: Vec<EdgeHit>,
    /// The decisions drawn during the branch for faults, guest random numbers and vCPU scheduling.
    pub drawn: DrawRanges,
    /// The number of crashes that an ambush could still inject from the end of the branch.
    pub crashes: u64,
    /// The number of faults injected since the cluster became ready.
    pub faults: u64,
    /// The instructions that all nodes [executed](World::executed) during the branch.
    pub instructions: u64,
    /// The [steps](World::pct_steps) counted by the most recently started PCT pass.
    pub steps: u32,
}

impl<'a> BranchRunner<'a> {
    /// Creates a runner for a world of the plan. The world may be in any state if a snapshot is
    /// restored next.
    #[must_use]
    pub fn new(setup: RunSetup<'a>) -> Self {
        let plan = setup.plan;
        let mut simulation = Simulation::new(setup);
        // Branches record neither a hash chain nor events. A run of the same path from power-on
        // provides those.
        simulation.takes_hashes = false;
        simulation.controller.disable_logs();
        Self {
            plan,
            simulation,
            sites: None,
            peaks: PeakTracker::default(),
            account: ExerciseAccount::default(),
            survives_failures: false,
            observed_edges: None,
            faultless_edges: Vec::new(),
            most_threads: 0,
            trial_marks: Vec::new(),
            leaves_trail: false,
            earlier_trail: None,
            lists_suspects: false,
            rests: None,
            exhaustive_probes: Vec::new(),
        }
    }

    /// Runs from power-on until the cluster is ready, and returns that snapshot. The inner error
    /// says how the run ended if the cluster never became ready.
    ///
    /// # Errors
    /// The world failed.
    pub fn start(
        &mut self,
        observer: &mut dyn RunObserver,
    ) -> Result<Result<BranchSnapshot<'a>, RunEndReason>, RunError> {
        self.simulation.deliver_events();
        while !self.simulation.controller.check_ready() {
            if let Some(end) = self.simulation.step(observer)? {
                return Ok(Err(end));
            }
        }
        Ok(Ok(self.snapshot()?))
    }

    /// Like [`BranchRunner::start`], but returns a snapshot that other plans for the same nodes can
    /// start from.
    ///
    /// # Errors
    /// The world failed, or the guests produced too much output to store.
    pub fn start_shared(
        &mut self,
        observer: &mut dyn RunObserver,
    ) -> Result<Result<ReadySnapshot, RunEndReason>, RunError> {
        self.simulation.event_batches = Some(Vec::new());
        let started = self.start(observer)?;
        let batches = self.simulation.event_batches.take().unwrap_or_default();
        let bytes: usize = batches.iter().map(EventBatch::approximate_bytes).sum();
        if bytes > MAX_BATCH_BYTES {
            return Err(RunError::OutputTooLarge);
        }
        Ok(started.map(|snapshot| ReadySnapshot {
            batches,
            next_hash: self.simulation.next_hash,
            world: snapshot.run.world,
        }))
    }

    /// Restores a ready cluster that may come from another plan for the same nodes, and returns it
    /// as a snapshot of this plan.
    ///
    /// # Errors
    /// The world failed, or a run of this plan would have ended before the cluster was ready.
    pub fn start_at(&mut self, start: &ReadySnapshot) -> Result<BranchSnapshot<'a>, RunError> {
        let simulation = &mut self.simulation;
        simulation.replay_batches(start.batches.iter().cloned())?;
        if !simulation.controller.check_ready() {
            return Err(RunError::OtherPlan);
        }
        simulation.next_hash = start.next_hash;
        simulation.world.branch(&start.world, &simulation.tape)?;
        self.snapshot()
    }

    /// The outcome of a run that [`Self::start`] could not bring to ready, with a snapshot of its end.
    pub(crate) fn failed_start(
        &mut self,
        end: RunEndReason,
    ) -> Result<(BranchSnapshot<'a>, BranchOutcome<'a>), RunError> {
        let here = self.snapshot()?;
        let baseline = self.baseline(&here);
        let outcome = self.outcome(&here, baseline, Some(end))?;
        Ok((here, outcome))
    }

    pub(crate) fn awaits_start_crash(&self) -> bool {
        self.simulation.controller.awaits_start_crash()
    }

    /// The instructions that all nodes have executed since power-on.
    pub(crate) fn executed(&self) -> u64 {
        self.simulation.world.executed()
    }

    /// Releases the world for use with another plan.
    #[must_use]
    pub fn into_world(self) -> World {
        self.simulation.world
    }

    /// Restores `from` and continues exactly as its own run does, until the first window that ends at
    /// or after `until_ns`, or the end of the run. The random decisions are stored in `decisions`.
    ///
    /// # Errors
    /// The world failed.
    pub fn replay(
        &mut self,
        from: &BranchSnapshot<'a>,
        until_ns: u64,
        decisions: Option<&mut Vec<RandomDecision>>,
        observer: &mut dyn RunObserver,
    ) -> Result<BranchOutcome<'a>, RunError> {
        self.simulation.restore(&from.run, None)?;
        let baseline = self.baseline(from);
        let simulation = &mut self.simulation;
        // An extra pause could end a window where the run itself does not.
        simulation.pause_ns = 0;
        let nodes = self.plan.nodes.len();
        let mut tracked =
            decisions.map(|list| (list, DecisionTracker::new(&mut simulation.world, nodes)));
        let mut end = None;
        while end.is_none() && simulation.now() < until_ns {
            end = simulation.step(observer)?;
            if let (None, Some((_, tracker))) = (&end, &mut tracked) {
                tracker.poll(&mut simulation.world);
            }
        }
        if let Some((list, tracker)) = tracked {
            *list = tracker.all;
        }
        self.outcome(from, baseline, end)
    }

    /// Restores `from` and continues with `tape` until `until_ns` of virtual time since power-on,
    /// the end of the run, or a certain violation of a property. The plan's own forks are ignored.
    ///
    /// # Errors
    /// The world failed.
    pub fn run_branch(
        &mut self,
        from: &BranchSnapshot<'a>,
        tape: &Tape,
        until_ns: u64,
        observer: &mut dyn RunObserver,
    ) -> Result<BranchOutcome<'a>, RunError> {
        self.simulation.branch(&from.run, tape)?;
        // Otherwise the plan's next fork would replace the seeds of `tape`.
        self.simulation.forks = &[];
        self.run_until(from, until_ns, observer)
    }

    /// Like [`BranchRunner::run_branch`], but the plan's forks still change the seeds, as in a
    /// plain run.
    ///
    /// # Errors
    /// The world failed.
    pub fn run_branch_with_forks(
        &mut self,
        from: &BranchSnapshot<'a>,
        tape: &Tape,
        until_ns: u64,
        observer: &mut dyn RunObserver,
    ) -> Result<BranchOutcome<'a>, RunError> {
        // Switch tapes once, as a plain run does: whether guest kernels are reseeded depends on that switch.
        let mut tape = tape.clone();
        let since_ready = from.run.controller.since_ready();
        let due = from
            .run
            .forks
            .partition_point(|fork| fork.at_ns <= since_ready);
        let (due, later) = from.run.forks.split_at(due);
        due.iter().for_each(|fork| apply_fork(&mut tape, fork));
        self.simulation.branch(&from.run, &tape)?;
        self.simulation.forks = later;
        self.run_until(from, until_ns, observer)
    }

    fn run_until(
        &mut self,
        from: &BranchSnapshot<'a>,
        until_ns: u64,
        observer: &mut dyn RunObserver,
    ) -> Result<BranchOutcome<'a>, RunError> {
        let baseline = self.baseline(from);
        self.attach_exhaustive_probes(from);
        let simulation = &mut self.simulation;
        simulation.pause_ns = until_ns;
        simulation.controller.peaks = Some(PeakTracker::default());
        simulation
            .world
            .observe_edges(self.observed_edges.as_deref().unwrap_or_default());
        if self.leaves_trail {
            simulation.begin_trail(self.earlier_trail.as_deref())?;
        }
        let mut early_checks = EarlyChecks::new(simulation);
        let servers = self.plan.single_vcpu_servers();
        self.most_threads = 0;
        self.trial_marks.clear();
        let mut faultless = Vec::new();
        let mut note_faultless = |simulation: &Simulation<'_>| {
            if self.observed_edges.is_some() && simulation.controller.fault_count() == 0 {
                faultless = simulation.world.peek_coverage();
            }
        };
        let mut end = None;
        while end.is_none() && (simulation.now() < until_ns || simulation.controller.is_ending()) {
            observe_next_window(simulation, self.sites.is_some());
            if simulation
                .controller
                .next_fault_ns()
                .is_some_and(|due_ns| due_ns <= simulation.now())
            {
                note_faultless(simulation);
            }
            simulation.mark_trail()?;
            end = simulation.step(observer)?;
            mark_trial(simulation, baseline.executed, &mut self.trial_marks);
            if let Some(rests) = &mut self.rests {
                rests.follow(simulation)?;
            }
            if let Some(sites) = &mut self.sites {
                let survey = simulation.controller.survey();
                for call in simulation.world.take_observed_calls() {
                    if let Some(survey) = &survey {
                        sites.add(&call, self.plan, survey);
                    }
                }
                let threads = servers
                    .iter()
                    .map(|node| simulation.world.thread_count(*node));
                self.most_threads = threads.fold(self.most_threads, u64::max);
            }
            for (node, probe) in self.exhaustive_probes.iter().enumerate() {
                for (read, is_at_end) in probe.get().finished_reads.drain(..) {
                    if let Some(sites) = &mut self.sites {
                        sites.finish_read(node, read, is_at_end);
                    }
                }
            }
            if end.is_none()
                && (simulation.controller.has_failed() || early_checks.find_violation(simulation))
            {
                end = Some(RunEndReason::Failed);
            }
        }
        note_faultless(simulation);
        self.faultless_edges = faultless.iter().map(|hit| hit.edge).collect();
        simulation.world.observe_calls(false);
        (0..self.exhaustive_probes.len()).for_each(|node| simulation.world.set_probe(node, None));
        self.peaks = simulation.controller.peaks.take().unwrap_or_default();
        self.outcome(from, baseline, end)
    }

    fn attach_exhaustive_probes(&mut self, from: &BranchSnapshot<'a>) {
        self.exhaustive_probes.clear();
        if self.plan.faults.exhaustive.is_empty() {
            return;
        }
        for (node, spec) in self.plan.nodes.iter().enumerate() {
            let probe = SharedProbe::new(ExhaustiveProbe::default());
            probe.get().outside = OutsideChangeProbe::new(self.plan, node);
            probe.get().outside.context = from.outside.get(node).cloned().unwrap_or_default();
            if spec.engine != EngineSetting::Kvm {
                self.simulation.world.set_probe(node, probe.handle());
            }
            self.exhaustive_probes.push(probe);
        }
    }

    /// The [routes](OutsideChangeProbe::routes) of the last branch.
    pub(crate) fn take_outside_routes(&mut self) -> Vec<u64> {
        let probes = self.exhaustive_probes.drain(..);
        probes
            .flat_map(|probe| std::mem::take(&mut probe.get().outside.routes))
            .collect()
    }

    /// Sets whether the next branches collect their call sites. That does not affect them.
    pub(crate) fn observe_sites(&mut self, enabled: bool) {
        self.sites = enabled.then(SiteSampler::default);
    }

    /// Sets whether the next branch keeps the snapshots for [`Self::find_suspects`].
    pub(crate) fn keep_rests(&mut self, enabled: bool) {
        self.rests = enabled.then(RestSnapshots::default);
    }

    /// Narrows down which faults of the last branch have caused the `failures` that its final tests found.
    pub(crate) fn find_suspects(
        &mut self,
        failures: &mut BTreeMap<String, ObservedFailure>,
        observer: &mut dyn RunObserver,
    ) -> Result<(), RunError> {
        let controller = &self.simulation.controller;
        let is_quiet = controller.since_ready() > controller.executor().quiet_from_ns();
        match self.rests.take() {
            Some(rests) if is_quiet => rests.bisect(&mut self.simulation, failures, observer),
            _ => Ok(()),
        }
    }

    pub(crate) fn plan(&self) -> &Plan {
        self.plan
    }

    /// Describes a violation in the last branch, which has executed these `instructions`.
    pub(crate) fn describe_failure(
        &self,
        violation: &CheckResult,
        instructions: u64,
    ) -> ObservedFailure {
        let controller = &self.simulation.controller;
        let timeline = |ready_ns| SuspectedFaults {
            events: controller.fault_events(),
            ready_ns,
            quiet_ns: controller.executor().quiet_from_ns(),
            span_ns: 0..controller.since_ready(),
            basis: SuspicionBasis::Violation,
            instructions,
        };
        let ready_ns = controller.ready_ns().filter(|_| self.lists_suspects);
        ObservedFailure {
            suspects: ready_ns.map(|ready_ns| timeline(ready_ns).around(violation)),
            ..controller.describe_failure(violation)
        }
    }

    /// What the trial of the last branch has recorded.
    pub(crate) fn trial_record(&self) -> Option<TrialRecord> {
        Some(self.simulation.controller.injector().trial()?.record())
    }

    pub(crate) fn take_trail(&mut self) -> Option<RunTrail> {
        self.simulation.trail.take()
    }

    pub(crate) fn take_account(&mut self) -> ExerciseAccount {
        std::mem::take(&mut self.account)
    }

    pub(crate) fn take_peaks(&mut self) -> Vec<PeakState> {
        std::mem::take(&mut self.peaks).into_peaks()
    }

    pub(crate) fn take_sites(&mut self) -> Vec<SiteVisit> {
        self.sites
            .as_mut()
            .map(SiteSampler::take)
            .unwrap_or_default()
    }

    /// Reads the counters just after `from` has been restored.
    fn baseline(&mut self, from: &BranchSnapshot<'a>) -> BranchBaseline {
        self.simulation.controller.restart_account();
        self.simulation.controller.survives_failures = self.survives_failures;
        let world = &mut self.simulation.world;
        // Discard the coverage of whatever this world executed before.
        world.take_coverage();
        BranchBaseline {
            positions: stream_positions(world, &from.run.controller),
            executed: world.executed(),
        }
    }

    fn outcome(
        &mut self,
        from: &BranchSnapshot<'a>,
        baseline: BranchBaseline,
        end: Option<RunEndReason>,
    ) -> Result<BranchOutcome<'a>, RunError> {
        let Simulation {
            world, controller, ..
        } = &mut self.simulation;
        let paused = RunEndReason::Stopped("the branch covers only part of the run".to_owned());
        let reason = end.as_ref().unwrap_or(&paused);
        // The run itself may go on in later branches.
        let ended = controller
            .clone()
            .end(reason, |ledger| fault_account(self.plan, ledger, world));
        self.account = ended.account;
        let positions = stream_positions(world, controller).into_iter();
        let drawn = positions.filter_map(|(stream, next)| {
            // The initial scheduling position of a node that was still booting is unknown.
            let default = (StreamTopic::of(&stream) != StreamTopic::Schedule).then_some(0);
            let first = baseline.positions.get(&stream).copied().or(default)?;
            (first < next).then_some((stream, first..next))
        });
        let counters = world.counters();
        let floods = flood_errors(self.plan, &ended.dropped_messages, &counters);
        Ok(BranchOutcome {
            unchecked_reason: unchecked_reason(reason, floods, &ended.unhealed, &ended.results),
            drawn: drawn.collect(),
            crashes: controller
                .survey()
                .map_or(0, |survey| survey.available_crashes()),
            verdicts: ended.results,
            observed: controller.observed_state().clone(),
            coverage: world.take_coverage(),
            faults: controller.fault_count(),
            instructions: world.executed() - baseline.executed,
            steps: world.pct_steps(),
            snapshot: match &end {
                // Taking a snapshot would copy every page written since the last one.
                Some(RunEndReason::Stopped(reason)) if is_shortage(reason) => from.clone(),
                _ => self.snapshot()?,
            },
            end,
        })
    }

    fn snapshot(&mut self) -> Result<BranchSnapshot<'a>, RunError> {
        // Hash first: the snapshot then includes the disks' page hashes, so a branch from it hashes only the
        // pages that it writes.
        let state_hash = self.simulation.world.state_hash()?.unchained() as u64;
        let run = self.simulation.snapshot()?;
        let outside = self
            .exhaustive_probes
            .iter()
            .map(|probe| probe.get().outside.context.clone())
            .collect();
        Ok(BranchSnapshot {
            run,
            state_hash,
            outside,
        })
    }

    /// When the run ends, in nanoseconds of virtual time since power-on. Valid once the cluster is
    /// ready.
    #[must_use]
    pub fn end_ns(&self) -> u64 {
        self.simulation.controller.end_ns()
    }

    /// Takes the edges hit since the last branch, or since power-on.
    pub fn take_coverage(&mut self) -> Vec<EdgeHit> {
        self.simulation.world.take_coverage()
    }

    /// The guests' observable state at the current time.
    #[must_use]
    pub fn observed_state(&self) -> ObservedState {
        self.simulation.controller.observed_state().clone()
    }
}

/// Adds the instructions executed after the first `before` for each new fault of a trial, and for its end.
fn mark_trial(simulation: &Simulation<'_>, before: u64, marks: &mut Vec<u64>) {
    let controller = &simulation.controller;
    if let Some(trial) = controller.injector().trial() {
        let is_quiet = controller.since_ready() >= controller.executor().quiet_from_ns();
        let count = trial.fault_count() + usize::from(is_quiet);
        marks.resize_with(count, || simulation.world.executed() - before);
    }
}

/// Collects calls in the next window if the branch `lists_sites`, and faults may follow.
fn observe_next_window(simulation: &mut Simulation<'_>, lists_sites: bool) {
    let Simulation {
        world, controller, ..
    } = simulation;
    let observes = lists_sites && controller.since_ready() < controller.executor().quiet_from_ns();
    world.observe_calls(observes);
    world.observe_optional_calls(!controller.plan.faults.exhaustive.is_empty());
}

/// The number of the next decision of each stream, by stream name.
fn stream_positions(world: &mut World, controller: &RunController<'_>) -> BTreeMap<String, u64> {
    let from_nodes = (0..controller.plan.nodes.len()).flat_map(|node| world.stream_positions(node));
    let all = from_nodes.chain(controller.injector().stream_states().cloned());
    all.map(|state| (state.name, state.next)).collect()
}
