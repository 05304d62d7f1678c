//! The local executor for branches, which continue a run from a snapshot. Each worker owns a
//! simulated cluster, restores the nearest cached snapshot into it, re-derives any missing
//! snapshots of the path, and runs the branch.

use std::sync::{Arc, Mutex};

use chaosrun_vmm::engine::EdgeHit;
use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::world::ThreadPool;
use serde::{Deserialize, Serialize};

use super::batch::lock;
use super::cluster::{ClusterSpec, never_ready};
use super::interface::{Executor, ExecutorError, RequestQueue, Response, StopCheck};
use super::pool::{CancelObserver, Disposition, Worker, run_workers};
use super::request::{BranchRequest, CacheHint, Segment, SegmentTape, SnapshotId};
use super::result::BranchResult;
use super::snapshot_cache::SnapshotCache;
use super::task::TaskError;
use crate::host_memory::{concurrent_runs, resident_bytes};
use crate::outcome::time::human_duration;
use crate::run::observed::ObservedState;
use crate::run::{BranchRunner, BranchSnapshot, RunEndReason, RunObserver};

type SharedCache<'a> = Mutex<SnapshotCache<Arc<BranchSnapshot<'a>>>>;

/// Executes [`BranchRequest`]s for one cluster on local threads.
pub struct BranchExecutor<'a> {
    spec: ClusterSpec<'a>,
    runners: Vec<BranchRunner<'a>>,
    cache: Arc<SharedCache<'a>>,
    root: RootState,
}

/// A description of the ready cluster, from which every path starts.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RootState {
    /// When the cluster became ready, in nanoseconds of virtual time since power-on.
    pub ready_ns: u64,
    /// When a run ends, in the same unit.
    pub end_ns: u64,
    /// The [state hash](BranchSnapshot::state_hash) of the ready cluster.
    pub state_hash: u64,
    /// The tape in effect.
    pub tape: Tape,
    /// The guests' observable state.
    pub observed: ObservedState,
    /// The edges hit since power-on. Empty if the ready cluster came from the cache.
    pub coverage: Vec<EdgeHit>,
}

impl<'a> BranchExecutor<'a> {
    /// Runs the cluster until it is ready, unless it is cached, and creates up to `jobs` workers. The
    /// snapshot cache shrinks whenever the process has grown beyond `memory_limit` bytes. The inner error
    /// says how the run ended if the cluster never became ready.
    ///
    /// # Errors
    /// A world cannot be built or fails, or `stop` returned a reason.
    pub fn new(
        spec: ClusterSpec<'a>,
        jobs: usize,
        memory_limit: u64,
        stop: StopCheck<'_>,
    ) -> Result<Result<Self, RunEndReason>, ExecutorError> {
        // Loading a cached cluster never polls `stop`, and the cache must not change the outcome.
        if let Some(reason) = stop() {
            return Err(ExecutorError::Stopped(reason));
        }
        let ready = spec.cached_ready_snapshot(stop);
        // A new property may end the run before the cluster is ready. Only a run from power-on reports that.
        let cached = ready.and_then(|(world, ready)| {
            let mut runner = spec.runner(world);
            let snapshot = runner.start_at(&ready).ok()?;
            Some((runner, snapshot))
        });
        let (mut first, snapshot) = match cached {
            Some(cached) => cached,
            None => {
                let mut runner = spec.runner(spec.world()?);
                match runner.start(&mut CancelObserver(|_| stop()))? {
                    Ok(snapshot) => (runner, snapshot),
                    Err(end) => return never_ready(end),
                }
            }
        };
        let root = RootState {
            ready_ns: snapshot.at_ns(),
            end_ns: first.end_ns(),
            state_hash: snapshot.state_hash(),
            tape: snapshot.tape().clone(),
            observed: first.observed_state(),
            coverage: first.take_coverage(),
        };
        let mut runners = vec![first];
        for _ in 1..concurrent_runs(spec.plan, jobs) {
            match spec.fork(snapshot.checkpoint()) {
                Ok(world) => runners.push(spec.runner(world)),
                // Results do not depend on the number of workers.
                Err(error) if error.is_out_of_memory() => break,
                Err(error) => return Err(error.into()),
            }
        }
        tracing::info!(
            workers = runners.len(),
            root.ready_ns,
            "branch executor ready"
        );
        Ok(Ok(Self {
            spec,
            runners,
            cache: Arc::new(Mutex::new(SnapshotCache::new(
                Arc::new(snapshot),
                memory_limit,
            ))),
            root,
        }))
    }

    /// Divides the workers among at most `parts` executors, which share the snapshot cache.
    pub fn split(mut self, parts: usize) -> Vec<Self> {
        let parts = parts.clamp(1, self.runners.len());
        let part = |left| Self {
            spec: self.spec,
            runners: self.runners.drain(..self.runners.len() / left).collect(),
            cache: Arc::clone(&self.cache),
            root: self.root.clone(),
        };
        (1..=parts).rev().map(part).collect()
    }

    /// The ready cluster.
    #[must_use]
    pub const fn root(&self) -> &RootState {
        &self.root
    }

    /// The number of snapshots that were not cached and had to be re-derived.
    #[must_use]
    pub fn cache_misses(&self) -> u64 {
        lock(&self.cache).misses
    }
}

impl Executor<BranchRequest> for BranchExecutor<'_> {
    fn execute(&mut self, queue: &dyn RequestQueue<BranchRequest, Response<BranchRequest>>) {
        let workers = self.runners.iter_mut().map(|runner| BranchWorker {
            spec: self.spec,
            runner,
            cache: &self.cache,
            root: &self.root,
            queue,
        });
        let mut workers: Vec<_> = workers.collect();
        let threads = workers.len().min(queue.remaining());
        run_workers(&mut workers, threads, queue);
        apply_hints(&self.cache, queue);
    }
}

fn apply_hints(
    cache: &SharedCache<'_>,
    queue: &dyn RequestQueue<BranchRequest, Response<BranchRequest>>,
) {
    // Hints are taken under the lock, so that they apply in order and before any later insertion.
    let mut cache = lock(cache);
    for hint in queue.take_cache_hints() {
        match hint {
            CacheHint::Release(ids) => ids.into_iter().for_each(|id| cache.remove(id)),
            CacheHint::Evict { pinned } => cache.evict(&pinned, resident_bytes()),
        }
    }
}

struct BranchWorker<'w, 'a> {
    spec: ClusterSpec<'a>,
    runner: &'w mut BranchRunner<'a>,
    cache: &'w SharedCache<'a>,
    root: &'w RootState,
    queue: &'w dyn RequestQueue<BranchRequest, Response<BranchRequest>>,
}

impl Worker<BranchRequest> for BranchWorker<'_, '_> {
    type Output = BranchResult;
    type Error = ExecutorError;

    fn run(
        &mut self,
        request: &BranchRequest,
        _: &ThreadPool,
        observer: &mut dyn RunObserver,
    ) -> Response<BranchRequest> {
        check_hash(self.root.ready_ns, self.root.state_hash, request.root_hash)?;
        apply_hints(self.cache, self.queue);
        if let Some(start) = request.own_start {
            return super::own_start::run((self.spec, self.root), (request, start), observer);
        }
        self.runner.observe_sites(false);
        self.runner.keep_rests(false);
        self.runner.lists_suspects = false;
        self.runner.observed_edges = None;
        // A search's path can lead past a failure that it knows.
        self.runner.survives_failures = request.start_ns.is_some();
        let mut id = SnapshotId::ROOT;
        let ids = request.path.iter().map(|step| {
            id = id.child(&step.segment);
            id
        });
        let ids: Vec<SnapshotId> = ids.collect();
        let (mut start, cached) = lock(self.cache).nearest(&ids);
        if let Some(step) = request.path[..cached].last() {
            check_hash(start.at_ns(), start.state_hash(), step.state_hash)?;
        }
        for (index, step) in request.path.iter().enumerate().skip(cached) {
            let until_ns = step.segment.until_ns;
            tracing::debug!(depth = index + 1, until_ns, "re-deriving a snapshot");
            start = Arc::new(self.run_segment(&start, &step.segment, observer)?.1);
            if start.at_ns() != until_ns {
                return Err(diverged(until_ns, "has another time when it is re-derived"));
            }
            check_hash(until_ns, start.state_hash(), step.state_hash)?;
            // A resumed search starts with an empty cache, and would otherwise replay each path
            // from the root.
            lock(self.cache).insert(ids[index], index + 1, Arc::clone(&start));
        }
        self.runner.observe_sites(request.list_sites);
        self.runner
            .observed_edges
            .clone_from(&request.observed_edges);
        self.runner.survives_failures = request.survives_failures;
        // Once the search has a failure, most further ones repeat it.
        let is_first_search = request.start_ns.is_some() && !request.survives_failures;
        self.runner.lists_suspects = is_first_search;
        self.runner
            .keep_rests(is_first_search && self.spec.plan.is_tested_stack());
        let (mut result, end) = self.run_segment(&start, &request.segment, observer)?;
        if request.cache_end && !result.summary.run_ended {
            let end_id = id.child(&request.segment);
            lock(self.cache).insert(end_id, ids.len() + 1, Arc::new(end));
        } else {
            drop(end);
        }
        self.runner.find_suspects(&mut result.causes, observer)?;
        Ok(result)
    }

    fn after(&self, response: &Response<BranchRequest>) -> Disposition {
        match response {
            Err(ExecutorError::Failed(_)) => Disposition::Retire,
            _ => Disposition::Continue,
        }
    }
}

impl<'a> BranchWorker<'_, 'a> {
    fn run_segment(
        &mut self,
        from: &BranchSnapshot<'a>,
        segment: &Segment,
        observer: &mut dyn RunObserver,
    ) -> Result<(BranchResult, BranchSnapshot<'a>), ExecutorError> {
        let runner = &mut *self.runner;
        let until_ns = segment.until_ns;
        let mut decisions = Vec::new();
        let outcome = match &segment.tape {
            SegmentTape::Replace(tape) => runner.run_branch(from, tape, until_ns, observer),
            SegmentTape::ReplaceKeepingForks(tape) => {
                runner.run_branch_with_forks(from, tape, until_ns, observer)
            }
            SegmentTape::Inherit { list_decisions } => {
                let decisions = list_decisions.then_some(&mut decisions);
                runner.replay(from, until_ns, decisions, observer)
            }
        };
        let (result, end) = BranchResult::new(runner, from, outcome?)?;
        Ok((
            BranchResult {
                decisions,
                sites: runner.take_sites(),
                peaks: runner.take_peaks(),
                ..result
            },
            end,
        ))
    }
}

/// Fails if a snapshot is not in the state that the client saw earlier.
fn check_hash(at_ns: u64, actual: u64, expected: Option<u64>) -> Result<(), ExecutorError> {
    match expected.filter(|expected| *expected != actual) {
        Some(expected) => Err(diverged(
            at_ns,
            &format!("has state hash {actual:016x}, but the same path gave {expected:016x} before"),
        )),
        None => Ok(()),
    }
}

/// The internal error for a path that leads elsewhere than it did before. Either execution is not
/// deterministic or the path was edited, so no result derived from it could be reproduced.
fn diverged(at_ns: u64, how: &str) -> ExecutorError {
    TaskError::Panicked(format!("the snapshot at {} {how}", human_duration(at_ns))).into()
}
