//! The work loop of all local executors: one thread for each worker, pulling requests from a queue.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use chaosrun_vmm::world::ThreadPool;

use super::interface::RequestQueue;
use super::task::TaskError;
use crate::host_memory::shortage;
use crate::run::{NodeOutput, RunObserver, RunProgress};

/// The maximum number of threads, whatever `--jobs` says.
pub(super) const MAX_THREADS: usize = 1024;

/// The state and behavior of one thread of a local executor.
pub(super) trait Worker<Req>: Send {
    type Output;
    type Error: From<TaskError>;

    /// Whether `run` gives its world the thread pool. Threads without a request then help to run the nodes
    /// of other workers' worlds.
    const SHARES_NODES: bool = false;

    /// Executes one request.
    fn run(
        &mut self,
        request: &Req,
        pool: &ThreadPool,
        observer: &mut dyn RunObserver,
    ) -> Result<Self::Output, Self::Error>;

    /// Decides what happens to the request and to this worker after `run` has returned or panicked.
    fn after(&self, response: &Result<Self::Output, Self::Error>) -> Disposition;
}

/// What the work loop does after a worker has executed a request.
pub(super) enum Disposition {
    /// Deliver the response and take the next request.
    Continue,
    /// Deliver the response and stop this worker, whose world is unusable.
    Retire,
    /// Put the request back, and stop all workers once they have finished their current requests.
    Retry,
}

/// Executes the requests of `queue` with `workers`, on `threads` threads including the calling one. Returns
/// true if it stopped early because a worker asked for a [retry](Disposition::Retry).
pub(super) fn run_workers<Req, W: Worker<Req>>(
    workers: &mut [W],
    threads: usize,
    queue: &dyn RequestQueue<Req, Result<W::Output, W::Error>>,
) -> bool {
    let pool = ThreadPool::default();
    let active = AtomicUsize::new(0);
    let retry = AtomicBool::new(false);
    let thread_main = |worker: Option<(&mut W, ActiveWorker<'_>)>| {
        if let Some((worker, _active)) = worker {
            work(worker, &pool, queue, &retry);
        }
        if W::SHARES_NODES {
            pool.run_worker();
        }
    };
    std::thread::scope(|scope| {
        let mut workers =
            (workers.iter_mut()).map(|worker| (worker, ActiveWorker::new(&active, &pool)));
        let own = workers.next().expect("an executor has at least one worker");
        for number in 1..threads.min(MAX_THREADS) {
            let worker = workers.next();
            let thread = std::thread::Builder::new().name(format!("worker-{number}"));
            if thread.spawn_scoped(scope, || thread_main(worker)).is_err() {
                // Results do not depend on the number of threads, so continue with fewer.
                break;
            }
        }
        thread_main(Some(own));
    });
    retry.into_inner()
}

fn work<Req, W: Worker<Req>>(
    worker: &mut W,
    pool: &ThreadPool,
    queue: &dyn RequestQueue<Req, Result<W::Output, W::Error>>,
    retry: &AtomicBool,
) {
    while !retry.load(Ordering::Relaxed)
        && let Some((id, request)) = queue.next()
    {
        let observer = &mut QueueObserver { queue, id };
        let response = catch_panic(|| worker.run(&request, pool, &mut MemoryGuard(observer)));
        match worker.after(&response) {
            Disposition::Continue => queue.complete(id, response),
            Disposition::Retire => return queue.complete(id, response),
            Disposition::Retry => {
                retry.store(true, Ordering::Relaxed);
                queue.put_back(id, request);
            }
        }
    }
}

/// Converts a panic into an error, so that a bug in one run or branch does not discard the results
/// of the others. After a panic, the state that `attempt` used must not be reused.
pub fn catch_panic<T, E: From<TaskError>>(attempt: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
    std::panic::catch_unwind(std::panic::AssertUnwindSafe(attempt)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        let text = text.unwrap_or_else(|| "unknown cause".to_owned());
        Err(TaskError::Panicked(text).into())
    })
}

/// Stops a run when the function returns a reason, or when the host is running out of memory.
pub(super) struct CancelObserver<F: Fn(RunProgress) -> Option<String>>(pub F);

impl<F: Fn(RunProgress) -> Option<String>> RunObserver for CancelObserver<F> {
    fn look(&mut self, progress: RunProgress) -> Option<String> {
        (self.0)(progress).or_else(shortage)
    }
}

/// Stops a run when the host is running out of memory, and otherwise leaves it to another observer.
pub(super) struct MemoryGuard<'a>(pub &'a mut dyn RunObserver);

impl RunObserver for MemoryGuard<'_> {
    fn look(&mut self, progress: RunProgress) -> Option<String> {
        self.0.look(progress).or_else(shortage)
    }

    fn hear(&mut self, output: NodeOutput) {
        self.0.hear(output);
    }
}

/// Tells a queue about one of its requests.
struct QueueObserver<'a, Req, Res> {
    queue: &'a dyn RequestQueue<Req, Res>,
    id: usize,
}

impl<Req, Res> RunObserver for QueueObserver<'_, Req, Res> {
    fn look(&mut self, progress: RunProgress) -> Option<String> {
        self.queue.progress(self.id, progress)
    }

    fn hear(&mut self, output: NodeOutput) {
        self.queue.output(self.id, output);
    }
}

/// A guard that counts the workers that may still execute requests. Dropping the last one, even by a panic,
/// releases the threads that only help.
struct ActiveWorker<'a> {
    active: &'a AtomicUsize,
    pool: &'a ThreadPool,
}

impl<'a> ActiveWorker<'a> {
    fn new(active: &'a AtomicUsize, pool: &'a ThreadPool) -> Self {
        active.fetch_add(1, Ordering::Relaxed);
        Self { active, pool }
    }
}

impl Drop for ActiveWorker<'_> {
    fn drop(&mut self) {
        if self.active.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.pool.shut_down();
        }
    }
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::executor::ordered::with_ordered_queue;
    use crate::executor::{Executor, ExecutorError, Request, Response, execute_all};

    #[derive(Clone, Serialize, Deserialize)]
    struct Echo(u32);

    impl Request for Echo {
        type Output = u32;
        type Error = ExecutorError;
    }

    /// Returns each request's number, and panics on 5.
    #[derive(Clone)]
    struct EchoWorker;

    impl Worker<Echo> for EchoWorker {
        type Output = u32;
        type Error = ExecutorError;

        fn run(&mut self, echo: &Echo, _: &ThreadPool, _: &mut dyn RunObserver) -> Response<Echo> {
            assert!(echo.0 != 5, "the fifth");
            Ok(echo.0)
        }

        fn after(&self, response: &Response<Echo>) -> Disposition {
            match response {
                Ok(_) => Disposition::Continue,
                Err(_) => Disposition::Retire,
            }
        }
    }

    struct EchoExecutor(usize);

    impl Executor<Echo> for EchoExecutor {
        fn execute(&mut self, queue: &dyn RequestQueue<Echo, Response<Echo>>) {
            run_workers(&mut vec![EchoWorker; self.0], self.0, queue);
        }
    }

    fn is_the_panic(error: &ExecutorError) -> bool {
        matches!(error, ExecutorError::Failed(TaskError::Panicked(text)) if text == "the fifth")
    }

    #[test]
    fn a_batch_returns_results_in_order_and_a_panic_on_any_thread_as_an_error() {
        for threads in [1, 3] {
            let run = |numbers: std::ops::Range<u32>| {
                let requests = Vec::from_iter(numbers.map(Echo));
                execute_all(&mut EchoExecutor(threads), &requests, &|| None, &|number| {
                    number
                })
            };
            assert_eq!(run(6..200).unwrap(), Vec::from_iter(6..200));
            assert!(is_the_panic(&run(0..20).unwrap_err()));
        }
    }

    #[test]
    fn an_ordered_queue_returns_results_in_submission_order() {
        for threads in [1, 3] {
            let results = with_ordered_queue(&mut EchoExecutor(threads), &|| None, |queue| {
                (6..200).for_each(|number| queue.submit(Echo(number)));
                Vec::from_iter((6..200).map(|_| queue.next_response().unwrap()))
            });
            assert_eq!(results, Vec::from_iter(6..200));
        }
    }

    #[test]
    fn an_ordered_queue_does_not_wait_for_an_executor_without_workers() {
        with_ordered_queue(&mut EchoExecutor(1), &|| None, |queue| {
            queue.submit(Echo(5));
            queue.submit(Echo(6));
            assert!(is_the_panic(&queue.next_response().unwrap_err()));
            assert!(queue.next_response().is_err());
        });
    }
}
