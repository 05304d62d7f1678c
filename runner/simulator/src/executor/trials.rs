//! The local executor for the minimizer's trials: variants of one plan that differ only after the cluster
//! is ready.
//!
//! The cluster is started once. Every trial restores that snapshot into a world whose JIT is already warm,
//! which takes a fraction of the time of a run from power-on.

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::world::{ThreadPool, World};
use serde::{Deserialize, Serialize};

use super::batch::{BatchClient, lock, or_no_worker};
use super::cluster::{ClusterSpec, never_ready};
use super::interface::{Executor, ExecutorError, Request, RequestQueue, Response, StopCheck};
use super::pool::{CancelObserver, Disposition, Worker, run_workers};
use super::result::BranchResult;
use crate::plan::Plan;
use crate::run::{BranchRunner, ReadySnapshot, RunEndReason, RunObserver, RunSetup, RunTrail};

/// A request to run a variant of the executor's plan from the ready cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TrialRequest {
    /// The variant. It must have the same nodes and networks as the executor's plan.
    pub plan: Plan,
    /// The tape that supplies the random decisions.
    pub tape: Tape,
    /// The maximum duration, in nanoseconds after the cluster is ready.
    pub most_ns: u64,
}

impl Request for TrialRequest {
    type Output = BranchResult;
    type Error = ExecutorError;
}

/// The result of searching a batch of trials for one that violates a property.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TrialBatchResult {
    /// The index of the first trial that violates the property.
    pub found: Option<usize>,
    /// The instructions executed by the trials up to and including that one, or by all if there is none.
    pub instructions: u64,
    /// The part of those that the last trial executed.
    pub last_instructions: u64,
    /// Whether one of those trials could not be run, was [not fully checked](BranchResult::fully_checked), or
    /// left the property inconclusive.
    pub inconclusive: bool,
}

impl TrialBatchResult {
    /// Runs `trials` until the first one that violates `property` with `symptom` is known. `None` stands for
    /// a trial that cannot be run. Trials after the first violation are cancelled and do not count, so the
    /// result does not depend on the number of workers.
    pub fn find_first(
        executor: &mut dyn Executor<TrialRequest>,
        trials: &[Option<TrialRequest>],
        (property, symptom): (&str, Option<&str>),
        stop: StopCheck<'_>,
    ) -> Result<Self, ExecutorError> {
        let runnable: Vec<&TrialRequest> = trials.iter().flatten().collect();
        let first_violation = AtomicUsize::new(usize::MAX);
        let client = BatchClient {
            start: &|id| runnable[id].clone(),
            progress: &|id, _| match first_violation.load(Ordering::Relaxed) < id {
                true => Some("an earlier trial failed".to_owned()),
                false => stop(),
            },
            output: &|_, _| {},
            check: &|id, response: &Response<TrialRequest>| match response {
                Ok(result) if result.shows(property, symptom) != Some(true) => {
                    ControlFlow::Continue(())
                }
                Ok(_) => {
                    first_violation.fetch_min(id, Ordering::Relaxed);
                    ControlFlow::Break(())
                }
                Err(_) => ControlFlow::Break(()),
            },
            reduce: &|_, response| response,
        };
        let mut responses = client
            .run(runnable.len(), |queue| executor.execute(queue))
            .into_iter();
        let mut batch = Self {
            found: None,
            instructions: 0,
            last_instructions: 0,
            inconclusive: false,
        };
        for (index, trial) in trials.iter().enumerate() {
            if trial.is_none() {
                batch.inconclusive = true;
                continue;
            }
            let result = or_no_worker(responses.next().flatten())?;
            let violates = result.shows(property, symptom);
            batch.last_instructions = result.summary.instructions;
            batch.instructions = batch.instructions.saturating_add(batch.last_instructions);
            batch.inconclusive |= violates.is_none() || result.inconclusive.contains(property);
            if violates == Some(true) {
                batch.found = Some(index);
                break;
            }
        }
        // A cancelled trial does not count, but one that broke its world is still an error.
        let mut errors = responses.flatten().filter_map(Result::err);
        let failure = errors.find(|error| matches!(error, ExecutorError::Failed(_)));
        failure.map_or(Ok(batch), Err)
    }
}

/// Executes [`TrialRequest`]s for one cluster on local threads.
pub struct TrialExecutor {
    /// Each worker's world, or `None` after it has failed.
    worlds: Vec<Option<World>>,
    ready: ReadySnapshot,
    /// Whether trials take snapshots on their way.
    leaves_trails: bool,
    /// The trail of the latest trial that failed, on which a minimizer bases the next ones.
    trail: SharedTrail,
}

type SharedTrail = Mutex<Option<Arc<RunTrail>>>;

impl TrialExecutor {
    /// Runs the cluster until it is ready, and creates `jobs` workers. The inner error says how the run ended
    /// if the cluster never became ready.
    ///
    /// # Errors
    /// A world cannot be built or fails, or `stop` returned a reason.
    pub fn new(
        spec: ClusterSpec<'_>,
        jobs: usize,
        stop: StopCheck<'_>,
    ) -> Result<Result<Self, RunEndReason>, ExecutorError> {
        let (world, ready) = match spec.cached_ready_snapshot(stop) {
            Some(cached) => cached,
            None => {
                let mut runner = spec.runner(spec.world()?);
                match runner.start_shared(&mut CancelObserver(|_| stop()))? {
                    Ok(ready) => (runner.into_world(), ready),
                    Err(end) => return never_ready(end),
                }
            }
        };
        let mut worlds = vec![Some(world)];
        for _ in 1..jobs {
            worlds.push(Some(spec.fork(ready.checkpoint())?));
        }
        Ok(Ok(Self {
            worlds,
            ready,
            leaves_trails: false,
            trail: Mutex::default(),
        }))
    }

    /// Lets each trial skip the beginning that it shares with the last failed one. That costs memory, pays
    /// for long runs, and does not change any result.
    pub const fn share_beginnings(&mut self) {
        self.leaves_trails = true;
    }
}

impl Executor<TrialRequest> for TrialExecutor {
    fn execute(&mut self, queue: &dyn RequestQueue<TrialRequest, Response<TrialRequest>>) {
        let ready = &self.ready;
        let trail = self.leaves_trails.then_some(&self.trail);
        let mut workers = Vec::from_iter(self.worlds.iter_mut().map(|world| TrialWorker {
            world,
            ready,
            trail,
        }));
        let threads = workers.len().min(queue.remaining());
        run_workers(&mut workers, threads, queue);
    }
}

struct TrialWorker<'w> {
    world: &'w mut Option<World>,
    ready: &'w ReadySnapshot,
    trail: Option<&'w SharedTrail>,
}

impl Worker<TrialRequest> for TrialWorker<'_> {
    type Output = BranchResult;
    type Error = ExecutorError;

    fn run(
        &mut self,
        request: &TrialRequest,
        _: &ThreadPool,
        observer: &mut dyn RunObserver,
    ) -> Response<TrialRequest> {
        let TrialRequest {
            plan,
            tape,
            most_ns,
        } = request;
        let world = self
            .world
            .take()
            .expect("an executor is not reused after a failure");
        let mut runner = BranchRunner::new(RunSetup {
            plan,
            tape,
            recorded: None,
            world,
        });
        runner.survives_failures = !plan.run.stop_on_failure;
        runner.leaves_trail = self.trail.is_some();
        runner.earlier_trail = self.trail.and_then(|trail| lock(trail).clone());
        let start = runner.start_at(self.ready)?;
        let until_ns = start.at_ns().saturating_add(*most_ns).min(runner.end_ns());
        let outcome = runner.run_branch_with_forks(&start, tape, until_ns, observer)?;
        let result = BranchResult::new(&mut runner, &start, outcome);
        if let (Some(shared), Ok((result, _))) = (self.trail, &result)
            && !result.summary.failures.is_empty()
        {
            *lock(shared) = runner.take_trail().map(Arc::new);
        }
        *self.world = Some(runner.into_world());
        Ok(result?.0)
    }

    fn after(&self, _: &Response<TrialRequest>) -> Disposition {
        match self.world {
            Some(_) => Disposition::Continue,
            None => Disposition::Retire,
        }
    }
}
