//! Going on from saved moments of a run, again and again, each time by other decisions.

use std::collections::BTreeMap;
use std::ops::Range;

use chaosrun_vmm::engine::EdgeHit;
use chaosrun_vmm::tape::{StreamTopic, Tape};
use chaosrun_vmm::world::{World, WorldCounters, WorldSnapshot};

use super::controller::RunController;
use super::decisions::{DecisionTracker, RandomDecision};
use super::host_memory::is_shortage;
use super::notes::flood_errors;
use super::observed::ObservedState;
use super::outcome::RunEndReason;
use super::report::networks;
use super::restore_stress::RunSnapshot;
use super::simulation::{RunError, RunObserver, RunSetup, Simulation};
use super::stored::{EventBatch, MAX_BATCH_BYTES};
use crate::outcome::summary::NetworkSummary;
use crate::plan::Plan;
use crate::property::CheckResult;

/// A moment of a run: the world, and all that observes it and decides. It can be gone on from in any world of
/// the same plan.
pub struct BranchSnapshot<'a>(RunSnapshot<'a>);

impl BranchSnapshot<'_> {
    /// The world at that moment, of which others can be made.
    #[must_use]
    pub fn checkpoint(&self) -> &WorldSnapshot {
        &self.0.world
    }

    /// When it is, in nanoseconds of virtual time since power-on.
    #[must_use]
    pub fn at_ns(&self) -> u64 {
        self.0.world.time().as_nanos()
    }

    /// The decisions by which the run goes on from there.
    #[must_use]
    pub fn tape(&self) -> &Tape {
        &self.0.tape
    }
}

/// A cluster whose nodes are all ready, with what it did until then: any plan for the same nodes can go on
/// from there.
pub struct ReadySnapshot {
    pub(super) batches: Vec<EventBatch>,
    pub(super) next_hash: u64,
    pub(super) world: WorldSnapshot,
}

impl ReadySnapshot {
    /// The world at that moment, of which others can be made.
    #[must_use]
    pub fn checkpoint(&self) -> &WorldSnapshot {
        &self.world
    }
}

/// A world that goes on from moments.
pub struct BranchRunner<'a> {
    plan: &'a Plan,
    simulation: Simulation<'a>,
}

/// The numbers of decisions that were taken, by stream.
pub type DrawRanges = BTreeMap<String, Range<u64>>;

/// What came of going on from a moment.
pub struct BranchOutcome<'a> {
    /// How the run ended, if it did.
    pub end: Option<RunEndReason>,
    /// The moment at which it ended or was to pause; if memory ran out, the one at which it began.
    pub moment: BranchSnapshot<'a>,
    /// What can be said of all properties now.
    pub verdicts: Vec<CheckResult>,
    /// Why they are not about all that happened, as a run's error would say: a guest has met a limit of the
    /// engine or has sent more than is looked at, or a fault was not undone.
    pub unjudged: Option<String>,
    /// What guests have shown of their state.
    pub sights: ObservedState,
    /// Which ways the branches of their programs went since the moment that was gone on from, if that is
    /// noted: see [`World::take_coverage`](chaosrun_vmm::world::World::take_coverage).
    pub coverage: Vec<EdgeHit>,
    /// What was decided on the way about faults, the numbers of programs and the turns of vCPUs.
    pub drawn: DrawRanges,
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

impl BranchOutcome<'_> {
    /// Whether a property was violated; none if that may have gone [unseen](Self::unjudged).
    #[must_use]
    pub fn violates(&self, property: &str) -> Option<bool> {
        let violated = CheckResult::violated(&self.verdicts, property).is_some();
        (violated || self.unjudged.is_none()).then_some(violated)
    }
}

impl<'a> BranchRunner<'a> {
    /// A walker in a world of the plan. Where that is does not matter.
    #[must_use]
    pub fn new(setup: RunSetup<'a>) -> Self {
        let plan = setup.plan;
        let mut simulation = Simulation::new(setup);
        // Whoever wants hashes and events takes the same path from power-on.
        simulation.takes_hashes = false;
        simulation.controller.disable_logs();
        Self { plan, simulation }
    }

    /// Runs from power-on until all nodes are ready, which is the first moment to go on from. How the run
    /// ended, if they never are.
    ///
    /// # Errors
    /// If the world fails.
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
        Ok(Ok(BranchSnapshot(self.simulation.snapshot()?)))
    }

    /// As [`BranchRunner::start`], for other plans.
    ///
    /// # Errors
    /// If the world fails, or its guests say more than is kept.
    pub fn start_shared(
        &mut self,
        observer: &mut dyn RunObserver,
    ) -> Result<Result<ReadySnapshot, RunEndReason>, RunError> {
        self.simulation.event_batches = Some(Vec::new());
        let started = self.start(observer)?;
        let batches = self.simulation.event_batches.take().unwrap_or_default();
        if batches
            .iter()
            .map(EventBatch::approximate_bytes)
            .sum::<usize>()
            > MAX_BATCH_BYTES
        {
            return Err(RunError::TooMuch);
        }
        Ok(started.map(|snapshot| ReadySnapshot {
            batches,
            next_hash: self.simulation.next_hash,
            world: snapshot.0.world,
        }))
    }

    /// The moment at which all nodes are ready, where a run of another plan for the same nodes came to it.
    ///
    /// # Errors
    /// If the world fails, or this plan would not have come there.
    pub fn start_at(&mut self, start: &ReadySnapshot) -> Result<BranchSnapshot<'a>, RunError> {
        let simulation = &mut self.simulation;
        simulation.replay_batches(start.batches.iter().cloned())?;
        if !simulation.controller.check_ready() {
            return Err(RunError::OtherCourse);
        }
        simulation.next_hash = start.next_hash;
        simulation.world.branch(&start.world, &simulation.tape)?;
        Ok(BranchSnapshot(simulation.snapshot()?))
    }

    /// Its world, for another plan.
    #[must_use]
    pub fn into_world(self) -> World {
        self.simulation.world
    }

    /// Goes on from a moment as the run itself does, to moments at which every run of the plan pauses. What
    /// is behind its end is left out.
    ///
    /// # Errors
    /// If the world fails.
    pub fn follow(
        &mut self,
        from: &BranchSnapshot<'a>,
        moments: &[u64],
        observer: &mut dyn RunObserver,
    ) -> Result<Vec<BranchSnapshot<'a>>, RunError> {
        let simulation = &mut self.simulation;
        simulation.restore(&from.0, None)?;
        let mut passed = Vec::new();
        for snapshot in moments {
            while simulation.now() < *snapshot {
                if simulation.step(observer)?.is_some() {
                    return Ok(passed);
                }
            }
            passed.push(BranchSnapshot(simulation.snapshot()?));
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
        from: &BranchSnapshot<'a>,
        until_ns: u64,
        observer: &mut dyn RunObserver,
    ) -> Result<Vec<RandomDecision>, RunError> {
        let simulation = &mut self.simulation;
        simulation.restore(&from.0, None)?;
        let mut noted = DecisionTracker::new(&mut simulation.world, self.plan.nodes.len());
        while simulation.now() < until_ns && simulation.step(observer)?.is_none() {
            noted.poll(&mut simulation.world);
        }
        Ok(noted.all)
    }

    /// Goes on from a moment by the decisions of `tape`, until `until_ns` of virtual time since power-on,
    /// or until the run is over or a property is certainly violated.
    ///
    /// # Errors
    /// If the world fails.
    pub fn run_branch(
        &mut self,
        from: &BranchSnapshot<'a>,
        tape: &Tape,
        until_ns: u64,
        observer: &mut dyn RunObserver,
    ) -> Result<BranchOutcome<'a>, RunError> {
        self.simulation.branch(&from.0, tape)?;
        // Else the plan's own seeds would decide again from its next fork on.
        self.simulation.forks = &[];
        self.run_until(from, until_ns, observer)
    }

    /// As [`BranchRunner::run_branch`], but the plan's own seeds decide from each of its forks on, as in the run itself.
    ///
    /// # Errors
    /// If the world fails.
    pub fn run_branch_with_forks(
        &mut self,
        from: &BranchSnapshot<'a>,
        tape: &Tape,
        until_ns: u64,
        observer: &mut dyn RunObserver,
    ) -> Result<BranchOutcome<'a>, RunError> {
        self.simulation.branch(&from.0, tape)?;
        self.run_until(from, until_ns, observer)
    }

    fn run_until(
        &mut self,
        from: &BranchSnapshot<'a>,
        until_ns: u64,
        observer: &mut dyn RunObserver,
    ) -> Result<BranchOutcome<'a>, RunError> {
        let simulation = &mut self.simulation;
        let first = stream_positions(&mut simulation.world, &from.0.controller);
        let before = simulation.world.executed();
        let traffic_before = networks(self.plan, &simulation.world.counters());
        // What was executed before is another walk's.
        simulation.world.take_coverage();
        simulation.pause_ns = until_ns;
        let mut end = None;
        // At the end of the run it takes another turn to notice.
        while end.is_none()
            && (simulation.now() < until_ns || simulation.now() >= simulation.controller.end_ns())
        {
            end = simulation.step(observer)?;
            if end.is_none() && simulation.controller.has_failed() {
                end = Some(RunEndReason::Failed);
            }
        }
        let paused = || RunEndReason::Stopped("it is a part of a run".to_owned());
        let verdicts = simulation
            .controller
            .verdicts(&end.clone().unwrap_or_else(paused));
        let last = stream_positions(&mut simulation.world, &simulation.controller).into_iter();
        let drawn = last.filter_map(|(stream, next)| {
            // Of a node that was booting it is not known how many turns it had had.
            let unknown = (StreamTopic::of(&stream) != StreamTopic::Schedule).then_some(0);
            let first = first.get(&stream).copied().or(unknown)?;
            (first < next).then_some((stream, first..next))
        });
        let counters = simulation.world.counters();
        let snapshot = match &end {
            // A snapshot would copy all that the guests have written since the last one.
            Some(RunEndReason::Stopped(why)) if is_shortage(why) => from.0.clone(),
            _ => simulation.snapshot()?,
        };
        Ok(BranchOutcome {
            unjudged: incomplete_reason(self.plan, &simulation.controller, &counters)
                .or_else(|| super::evidence::incomplete_reason(&verdicts)),
            drawn: drawn.collect(),
            crashes: simulation
                .controller
                .injector()
                .available_crashes(simulation.controller.since_ready()),
            end,
            moment: BranchSnapshot(snapshot),
            verdicts,
            sights: simulation.controller.observed_state().clone(),
            coverage: simulation.world.take_coverage(),
            traffic: {
                let now = networks(self.plan, &counters);
                let both = now.iter().zip(&traffic_before);
                both.map(|(now, before)| now.since(before)).collect()
            },
            faults: simulation.controller.fault_count(),
            instructions: simulation.world.executed() - before,
            steps: simulation.world.pct_steps(),
        })
    }

    /// When the run ends, in nanoseconds of virtual time since power-on, once all nodes are ready.
    #[must_use]
    pub fn end_ns(&self) -> u64 {
        self.simulation.controller.end_ns()
    }

    /// Which ways code went since the last walk, or since power-on.
    pub fn take_coverage(&mut self) -> Vec<EdgeHit> {
        self.simulation.world.take_coverage()
    }

    /// What guests have shown of their state up to now.
    #[must_use]
    pub fn observed_state(&self) -> ObservedState {
        self.simulation.controller.observed_state().clone()
    }
}

/// The number of the next decision of streams, by their names.
fn stream_positions(world: &mut World, controller: &RunController<'_>) -> BTreeMap<String, u64> {
    let of_nodes = (0..controller.plan.nodes.len()).flat_map(|node| world.stream_positions(node));
    let all = of_nodes.chain(controller.injector().stream_states().cloned());
    all.map(|state| (state.name, state.next)).collect()
}

/// See [`BranchOutcome::unjudged`].
fn incomplete_reason(
    plan: &Plan,
    controller: &RunController<'_>,
    counters: &WorldCounters,
) -> Option<String> {
    let from_end = match controller.end_reason() {
        Some(RunEndReason::Unimplemented(what)) => Some(what),
        Some(RunEndReason::Complete) => {
            let (_, unhealed) = controller
                .injector()
                .clone()
                .close(controller.since_ready());
            unhealed.into_iter().next()
        }
        _ => controller.injector().unhealed().first().cloned(),
    };
    let floods = flood_errors(plan, &controller.dropped_messages(), counters);
    from_end.or(floods.into_iter().next().map(|error| error.message))
}
