//! The local executor for whole runs, such as the seeds of a sweep and their replays.
//!
//! Each run builds its own world. Threads without a run help to execute the nodes of other runs, so all
//! cores stay busy until the last run ends. If memory is tight, fewer runs execute at once. A run that
//! exhausts memory alongside others is retried with half as many at once.

use std::ops::ControlFlow;
use std::path::PathBuf;

use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::world::ThreadPool;
use serde::{Deserialize, Serialize};

use super::batch::BatchClient;
use super::interface::{Executor, Request, RequestQueue};
use super::pool::{Disposition, MAX_THREADS, Worker, run_workers};
use super::task::{RunTask, TaskError, run_task};
use crate::host_memory::{concurrent_runs, is_shortage, notify};
use crate::plan::Plan;
use crate::run::{NodeOutput, RunEndReason, RunObserver, RunOutcome, RunProgress};

type RunResponse = Result<RunOutcome, TaskError>;
type RunFn<'a, Req> = &'a (dyn Fn(&Req, &ThreadPool, &mut dyn RunObserver) -> RunResponse + Sync);

/// A request to run the executor's plan to its end. The outcome contains the run's chain of state hashes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunRequest {
    /// The seed and overrides of the run.
    pub tape: Tape,
    /// The directory on the executor's host that receives the packet captures, if they are wanted.
    pub capture_dir: Option<PathBuf>,
    /// Replaces the executor's [`RunTask::jumps`], if set.
    #[serde(default)]
    pub restores: Option<u64>,
    /// When the run leaves the executor's [`RunTask::recorded`] faults, if that is earlier than they end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recorded_until_ns: Option<u64>,
}

impl RunRequest {
    /// A plain run without packet captures.
    #[must_use]
    pub const fn new(tape: Tape) -> Self {
        Self {
            tape,
            capture_dir: None,
            restores: None,
            recorded_until_ns: None,
        }
    }
}

impl Request for RunRequest {
    type Output = RunOutcome;
    type Error = TaskError;
}

/// Executes [`RunRequest`]s for one plan on local threads.
pub struct RunExecutor<'a> {
    template: RunTask<'a>,
    jobs: usize,
}

impl<'a> RunExecutor<'a> {
    /// Creates an executor with up to `jobs` threads. Each run is `template` with the request's tape and
    /// capture directory.
    #[must_use]
    pub const fn new(template: RunTask<'a>, jobs: usize) -> Self {
        Self { template, jobs }
    }
}

impl Executor<RunRequest> for RunExecutor<'_> {
    fn execute(&mut self, queue: &dyn RequestQueue<RunRequest, RunResponse>) {
        let Self { template, jobs } = *self;
        let nodes = template.plan.nodes.len().saturating_mul(queue.remaining());
        serve(
            template.plan,
            jobs.min(nodes),
            queue,
            &|request, pool, observer| {
                let task = RunTask {
                    tape: &request.tape,
                    captures: request.capture_dir.as_deref(),
                    jumps: request.restores.or(template.jumps),
                    recorded: template
                        .recorded
                        .map(|it| it.before(request.recorded_until_ns.unwrap_or(u64::MAX))),
                    ..template
                };
                run_task(&task, pool, observer)
            },
        );
    }
}

/// Observes and controls the runs of a batch. Its methods are called from several threads, with the
/// index of the task.
pub trait BatchObserver: Sync {
    /// Called when a run starts.
    fn begin(&self, _task: usize) {}
    /// Called periodically during a run. Returning a reason stops the run.
    fn progress(&self, _task: usize, _progress: RunProgress) -> Option<String> {
        None
    }
    /// Called with what the nodes of a run on this host have written.
    fn output(&self, _task: usize, _output: NodeOutput) {}
    /// Called when a run has ended. Returning false skips all runs that have not started.
    fn end(&self, _task: usize, _outcome: &Result<RunOutcome, TaskError>) -> bool {
        true
    }
}

/// Executes `requests` and returns, in their order, what `reduce` makes of each outcome. `reduce` is called
/// as soon as a run ends, so a long sweep need not hold every outcome. A run that never started has `None`.
pub fn execute_runs<T: Send>(
    executor: &mut dyn Executor<RunRequest>,
    requests: &[RunRequest],
    observer: &dyn BatchObserver,
    reduce: &(dyn Fn(usize, RunResponse) -> T + Sync),
) -> Vec<Option<T>> {
    observed_batch(requests, observer, reduce, |queue| executor.execute(queue))
}

/// Runs `tasks` on `jobs` local threads. Unlike the requests of a [`RunExecutor`], the tasks may differ in
/// plan, images and engine options.
///
/// Returns, in the order of the tasks, what `reduce` makes of each outcome. `reduce` is called as soon as a
/// run ends, so a long batch need not hold every outcome. A run that never started has `None`.
pub fn run_batch<T: Send>(
    tasks: &[RunTask<'_>],
    jobs: usize,
    observer: &dyn BatchObserver,
    reduce: &(dyn Fn(usize, RunResponse) -> T + Sync),
) -> Vec<Option<T>> {
    let Some(first) = tasks.first() else {
        return Vec::new();
    };
    let nodes = tasks.iter().map(|task| task.plan.nodes.len()).sum();
    observed_batch(tasks, observer, reduce, |queue| {
        serve(
            first.plan,
            jobs.min(nodes),
            queue,
            &|task, pool, observer| run_task(task, pool, observer),
        );
    })
}

/// Calls `execute` with a queue of `requests` that reports to `observer`.
fn observed_batch<Req: Clone + Sync, T: Send>(
    requests: &[Req],
    observer: &dyn BatchObserver,
    reduce: &(dyn Fn(usize, RunResponse) -> T + Sync),
    execute: impl FnOnce(&dyn RequestQueue<Req, RunResponse>),
) -> Vec<Option<T>> {
    let client = BatchClient {
        start: &|id| {
            observer.begin(id);
            requests[id].clone()
        },
        progress: &|id, progress| observer.progress(id, progress),
        output: &|id, output| observer.output(id, output),
        check: &|id, response| match observer.end(id, response) {
            true => ControlFlow::Continue(()),
            false => ControlFlow::Break(()),
        },
        reduce,
    };
    client.run(requests.len(), execute)
}

/// Executes the queue's requests on `threads` threads, which is useful up to the total number of nodes.
/// `plan` provides the estimate of a run's memory.
fn serve<Req>(
    plan: &Plan,
    threads: usize,
    queue: &dyn RequestQueue<Req, RunResponse>,
    run: RunFn<'_, Req>,
) {
    let mut concurrent = concurrent_runs(plan, threads.min(queue.remaining()));
    loop {
        tracing::debug!(threads, concurrent, "executing runs");
        let can_retry = concurrent > 1;
        let workers = (0..concurrent.clamp(1, MAX_THREADS)).map(|_| RunWorker { run, can_retry });
        let needs_retry = run_workers(&mut Vec::from_iter(workers), threads, queue);
        if !needs_retry || queue.remaining() == 0 {
            return;
        }
        concurrent /= 2;
        notify(&format!(
            "chaosrun: out of memory; retrying with {concurrent} at a time"
        ));
    }
}

struct RunWorker<'a, Req> {
    run: RunFn<'a, Req>,
    /// Whether other runs share the host's memory, so that a retry with fewer of them may succeed.
    can_retry: bool,
}

impl<Req> Worker<Req> for RunWorker<'_, Req> {
    type Output = RunOutcome;
    type Error = TaskError;

    const SHARES_NODES: bool = true;

    fn run(
        &mut self,
        request: &Req,
        pool: &ThreadPool,
        observer: &mut dyn RunObserver,
    ) -> RunResponse {
        (self.run)(request, pool, observer)
    }

    fn after(&self, response: &RunResponse) -> Disposition {
        let out_of_memory = match response {
            Ok(outcome) => {
                matches!(&outcome.end, RunEndReason::Stopped(reason) if is_shortage(reason))
            }
            Err(error) => error.is_out_of_memory(),
        };
        match out_of_memory && self.can_retry {
            true => Disposition::Retry,
            false => Disposition::Continue,
        }
    }
}
