//! A queue that feeds an executor's workers a fixed list of requests, all known in advance. A
//! request describes one simulation to execute, such as one seed of a sweep.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::interface::{Executor, Request, RequestQueue, Response, StopCheck};
use super::task::TaskError;
use crate::run::{NodeOutput, RunError, RunProgress};

/// The callbacks of a batch. They are called on the executor's threads, with the index of a request.
pub(super) struct BatchClient<'a, Req, Res, T> {
    /// Returns the request when a worker is about to execute it.
    pub start: &'a (dyn Fn(usize) -> Req + Sync),
    /// See [`RequestQueue::progress`].
    pub progress: &'a (dyn Fn(usize, RunProgress) -> Option<String> + Sync),
    /// See [`RequestQueue::output`].
    pub output: &'a (dyn Fn(usize, NodeOutput) + Sync),
    /// Returns `Break` to keep further requests from starting.
    pub check: &'a (dyn Fn(usize, &Res) -> ControlFlow<()> + Sync),
    /// Reduces a response to the part that is retained, so that a large batch need not hold all responses.
    pub reduce: &'a (dyn Fn(usize, Res) -> T + Sync),
}

impl<Req, Res, T: Send> BatchClient<'_, Req, Res, T> {
    /// Calls `execute` with a queue of the requests `0..len`. Returns the reduced responses in request order,
    /// with `None` for the requests that were not executed.
    pub fn run(
        self,
        len: usize,
        execute: impl FnOnce(&dyn RequestQueue<Req, Res>),
    ) -> Vec<Option<T>> {
        let queue = BatchQueue {
            client: self,
            pending: Mutex::new((0..len).collect()),
            closed: AtomicBool::new(false),
            results: Mutex::new((0..len).map(|_| None).collect()),
        };
        execute(&queue);
        std::mem::take(&mut lock(&queue.results))
    }
}

struct BatchQueue<'a, Req, Res, T> {
    client: BatchClient<'a, Req, Res, T>,
    pending: Mutex<BTreeSet<usize>>,
    closed: AtomicBool,
    results: Mutex<Vec<Option<T>>>,
}

impl<Req, Res, T: Send> RequestQueue<Req, Res> for BatchQueue<'_, Req, Res, T> {
    fn next(&self) -> Option<(usize, Req)> {
        if self.closed.load(Ordering::Relaxed) {
            return None;
        }
        let id = lock(&self.pending).pop_first()?;
        Some((id, (self.client.start)(id)))
    }

    fn progress(&self, id: usize, progress: RunProgress) -> Option<String> {
        (self.client.progress)(id, progress)
    }

    fn output(&self, id: usize, output: NodeOutput) {
        (self.client.output)(id, output);
    }

    fn complete(&self, id: usize, response: Res) {
        if (self.client.check)(id, &response).is_break() {
            self.closed.store(true, Ordering::Relaxed);
        }
        let reduced = (self.client.reduce)(id, response);
        lock(&self.results)[id] = Some(reduced);
    }

    fn put_back(&self, id: usize, _: Req) {
        lock(&self.pending).insert(id);
    }

    fn remaining(&self) -> usize {
        match self.closed.load(Ordering::Relaxed) {
            true => 0,
            false => lock(&self.pending).len(),
        }
    }
}

/// Executes all `requests` and returns, in the same order, what `reduce` makes of each result.
///
/// # Errors
/// Returns the error of the first request that has one. No further request starts after an error.
pub fn execute_all<R: Request + Clone + Sync, T: Send>(
    executor: &mut dyn Executor<R>,
    requests: &[R],
    stop: StopCheck<'_>,
    reduce: &(dyn Fn(R::Output) -> T + Sync),
) -> Result<Vec<T>, R::Error> {
    let client = BatchClient {
        start: &|id| requests[id].clone(),
        progress: &|_, _| stop(),
        output: &|_, _| {},
        check: &|_, response: &Response<R>| match response {
            Ok(_) => ControlFlow::Continue(()),
            Err(_) => ControlFlow::Break(()),
        },
        reduce: &|_, response: Response<R>| response.map(reduce),
    };
    let responses = client.run(requests.len(), |queue| executor.execute(queue));
    responses.into_iter().map(or_no_worker).collect()
}

/// Turns a missing response into an error: the executor returned without executing the request.
pub(super) fn or_no_worker<T, E: From<TaskError>>(response: Option<Result<T, E>>) -> Result<T, E> {
    response.unwrap_or_else(|| Err(TaskError::from(RunError::NoThread).into()))
}

/// Locks a mutex, ignoring poisoning: a worker's panic is reported as its request's error.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
