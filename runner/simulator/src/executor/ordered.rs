//! A request queue for a client that submits new requests while it consumes results, such as a search.
//!
//! Results are returned in submission order, whichever worker finishes first. That is what makes a search
//! independent of the number and speed of workers.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Condvar, Mutex, PoisonError};

use super::batch::{lock, or_no_worker};
use super::interface::{Executor, Request, RequestQueue, Response, StopCheck};
use super::request::CacheHint;
use crate::run::RunProgress;

/// Runs `executor` in the background while `client` uses the queue on the calling thread. When `client`
/// returns, waiting requests are dropped and running ones are cancelled.
pub fn with_ordered_queue<R: Request, T>(
    executor: &mut dyn Executor<R>,
    stop: StopCheck<'_>,
    client: impl FnOnce(&OrderedQueue<'_, R>) -> T,
) -> T {
    let queue = OrderedQueue {
        state: Mutex::new(QueueState {
            waiting: VecDeque::new(),
            finished: BTreeMap::new(),
            hints: Vec::new(),
            submitted: 0,
            consumed: 0,
        }),
        has_request: Condvar::new(),
        has_response: Condvar::new(),
        closed: AtomicBool::new(false),
        stop,
    };
    std::thread::scope(|scope| {
        // Either side closes the queue when it ends, even by a panic, so that the other never waits forever.
        let (_client_guard, executor_guard) = (CloseOnDrop(&queue), CloseOnDrop(&queue));
        let thread = std::thread::Builder::new().name("worker-0".to_owned());
        // If the thread cannot be started, its guard is dropped and `next_response` reports the error.
        let _ = thread.spawn_scoped(scope, move || {
            let guard = executor_guard;
            executor.execute(guard.0);
        });
        client(&queue)
    })
}

/// The queue between the client of [`with_ordered_queue`] and the executor.
pub struct OrderedQueue<'a, R: Request> {
    state: Mutex<QueueState<R>>,
    has_request: Condvar,
    has_response: Condvar,
    /// Set while `state` is locked. It is atomic so that `progress` need not take the lock.
    closed: AtomicBool,
    stop: StopCheck<'a>,
}

struct QueueState<R: Request> {
    waiting: VecDeque<(usize, R)>,
    /// Responses that the client has not consumed yet, by request ID.
    finished: BTreeMap<usize, Response<R>>,
    hints: Vec<CacheHint>,
    submitted: usize,
    consumed: usize,
}

impl<R: Request> OrderedQueue<'_, R> {
    /// Adds a request.
    pub fn submit(&self, request: R) {
        let mut state = lock(&self.state);
        let id = state.submitted;
        state.submitted += 1;
        state.waiting.push_back((id, request));
        self.has_request.notify_one();
    }

    /// The number of submitted requests whose responses have not been consumed.
    pub fn outstanding(&self) -> usize {
        let state = lock(&self.state);
        state.submitted - state.consumed
    }

    /// Passes a hint to the executor's snapshot cache.
    pub fn hint(&self, hint: CacheHint) {
        lock(&self.state).hints.push(hint);
    }

    /// Waits for the response to the oldest outstanding request.
    pub fn next_response(&self) -> Response<R> {
        let is_pending = |state: &mut QueueState<R>| {
            !state.finished.contains_key(&state.consumed) && !self.is_closed()
        };
        let state = self.has_response.wait_while(lock(&self.state), is_pending);
        let mut state = state.unwrap_or_else(PoisonError::into_inner);
        let id = state.consumed;
        state.consumed += 1;
        or_no_worker(state.finished.remove(&id))
    }

    fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Relaxed)
    }
}

impl<R: Request> RequestQueue<R, Response<R>> for OrderedQueue<'_, R> {
    fn next(&self) -> Option<(usize, R)> {
        let is_empty = |state: &mut QueueState<R>| state.waiting.is_empty() && !self.is_closed();
        let state = self.has_request.wait_while(lock(&self.state), is_empty);
        let mut state = state.unwrap_or_else(PoisonError::into_inner);
        let request = state.waiting.pop_front();
        if self.is_closed() { None } else { request }
    }

    fn progress(&self, _: usize, _: RunProgress) -> Option<String> {
        (self.stop)().or_else(|| self.is_closed().then(|| "cancelled".to_owned()))
    }

    fn complete(&self, id: usize, response: Response<R>) {
        lock(&self.state).finished.insert(id, response);
        self.has_response.notify_one();
    }

    fn put_back(&self, id: usize, request: R) {
        lock(&self.state).waiting.push_front((id, request));
        self.has_request.notify_one();
    }

    fn remaining(&self) -> usize {
        if self.is_closed() { 0 } else { usize::MAX }
    }

    fn take_cache_hints(&self) -> Vec<CacheHint> {
        std::mem::take(&mut lock(&self.state).hints)
    }
}

/// Closes the queue and wakes all threads that wait on it.
struct CloseOnDrop<'q, 'a, R: Request>(&'q OrderedQueue<'a, R>);

impl<R: Request> Drop for CloseOnDrop<'_, '_, R> {
    fn drop(&mut self) {
        let _state = lock(&self.0.state);
        self.0.closed.store(true, Ordering::Relaxed);
        self.0.has_request.notify_all();
        self.0.has_response.notify_all();
    }
}
