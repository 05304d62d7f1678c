//! A thread pool that several simulated clusters (*worlds*) can share.
//!
//! Idle workers take nodes from any world, so concurrent worlds together keep to one thread budget.
//! A world's own thread always works on its batch too, so it never depends on the pool: a late
//! worker just finds nothing left.
//!
//! A node's data stays in the CPU caches and allocator arena of the thread that ran it last.
//! Workers therefore prefer the nodes that they ran before.

use std::collections::VecDeque;
use std::panic::{self, AssertUnwindSafe};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, Thread};

/// The range of spin iterations before a waiting thread sleeps. The count shrinks after fruitless
/// spins, and the maximum takes about 10 µs. Waking a thread takes longer than that, and the next
/// window often starts sooner.
const SPINS_MIN: u32 = 32;
const SPINS_MAX: u32 = 512;

/// How many queued items a worker scans for one that it ran before.
const SCAN_MAX: usize = 64;

/// A pool of threads that run nodes for any number of worlds. The caller provides the threads, each
/// of which calls [`Self::run_worker`]. Clones share the pool.
#[derive(Clone, Default)]
pub struct ThreadPool(Arc<ThreadPoolInner>);

#[derive(Default)]
struct ThreadPoolInner {
    queue: Mutex<WorkQueue>,
    /// Signaled on a new batch and on shutdown.
    work: Condvar,
    /// Incremented on each new batch and on shutdown. Spinning workers read it without the lock.
    generation: AtomicUsize,
    /// The current number of workers.
    workers: AtomicUsize,
    /// The number of worker ids assigned so far.
    next_id: AtomicUsize,
    /// The number of workers that are spinning and so need no wake-up.
    spinning: AtomicUsize,
}

#[derive(Default)]
struct WorkQueue {
    /// The batches that worlds have published.
    batches: Vec<Arc<dyn SharedBatch>>,
    /// The number of sleeping workers.
    asleep: usize,
    shut_down: bool,
}

/// The id of a thread: 0 for a world's own thread, and a unique positive number for each pool
/// worker.
pub(super) type WorkerId = usize;

/// The id of a world's own thread.
const OWNER: WorkerId = 0;

/// A type-erased [`WorkBatch`], as workers see it.
trait SharedBatch: Send + Sync {
    /// Whether any item has not been started.
    fn has_work(&self) -> bool;
    /// Runs items until all have been started.
    fn help(&self, worker: WorkerId);
}

/// A list of inputs and the function to apply to each.
struct WorkBatch<T, R> {
    items: Mutex<VecDeque<WorkItem<T>>>,
    work: fn(T) -> R,
    done: Mutex<Vec<(usize, WorkerId, thread::Result<R>)>>,
    /// The number of unfinished items.
    remaining: AtomicUsize,
    /// The world's thread, which is unparked when the last item finishes.
    owner: Thread,
}

struct WorkItem<T> {
    number: usize,
    worker: WorkerId,
    input: T,
}

/// Locks a mutex, ignoring poisoning: no code that can panic runs under these locks.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl std::fmt::Debug for ThreadPool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ThreadPool")
            .field("serving", &self.workers())
            .finish_non_exhaustive()
    }
}

impl ThreadPool {
    /// Runs the calling thread as a worker until [`Self::shut_down`].
    pub fn run_worker(&self) {
        let shared = &*self.0;
        shared.workers.fetch_add(1, Ordering::Relaxed);
        let worker = 1 + shared.next_id.fetch_add(1, Ordering::Relaxed);
        let mut spins = SPINS_MIN;
        loop {
            let seen = shared.generation.load(Ordering::Acquire);
            match shared.find() {
                NextWork::Batch(batch) => batch.help(worker),
                NextWork::Dismissed => break,
                NextWork::Nothing => shared.wait_for_work(seen, &mut spins),
            }
        }
        shared.workers.fetch_sub(1, Ordering::Relaxed);
    }

    /// Makes all workers return once no work is left.
    pub fn shut_down(&self) {
        let mut queue = lock(&self.0.queue);
        queue.shut_down = true;
        self.0.generation.fetch_add(1, Ordering::Release);
        self.0.work.notify_all();
    }

    /// The current number of workers.
    pub fn workers(&self) -> usize {
        self.0.workers.load(Ordering::Relaxed)
    }

    /// Whether a worker is spinning, and so can take work without a wake-up.
    pub(super) fn has_spinning_worker(&self) -> bool {
        self.0.spinning.load(Ordering::Relaxed) > 0
    }

    /// Applies `work` to all inputs, starting from the first, on the calling thread and by waking
    /// up to `helpers` workers. Each input comes with the id of the thread that ran it last.
    /// Returns, in input order, the thread that ran each one and its result or panic.
    pub(super) fn run<T: Send + 'static, R: Send + 'static>(
        &self,
        inputs: Vec<(WorkerId, T)>,
        helpers: usize,
        work: fn(T) -> R,
    ) -> Vec<(WorkerId, thread::Result<R>)> {
        let count = inputs.len();
        let item = |(number, (worker, input))| WorkItem {
            number,
            worker,
            input,
        };
        let batch = Arc::new(WorkBatch {
            items: Mutex::new(inputs.into_iter().enumerate().map(item).collect()),
            work,
            done: Mutex::new(Vec::with_capacity(count)),
            remaining: AtomicUsize::new(count),
            owner: thread::current(),
        });
        let shared: Arc<dyn SharedBatch> = Arc::clone(&batch) as _;
        self.0.publish(&shared, helpers);
        batch.help(OWNER);
        self.0.withdraw(&shared);
        batch.wait();
        let mut done = std::mem::take(&mut *lock(&batch.done));
        assert_eq!(done.len(), count, "a batch lost an item");
        done.sort_by_key(|(number, ..)| *number);
        done.into_iter()
            .map(|(_, worker, result)| (worker, result))
            .collect()
    }
}

/// The result of a worker's search for work.
enum NextWork {
    Batch(Arc<dyn SharedBatch>),
    Nothing,
    Dismissed,
}

impl ThreadPoolInner {
    fn find(&self) -> NextWork {
        let queue = lock(&self.queue);
        let mut batches = queue.batches.iter();
        match batches.find(|batch| batch.has_work()) {
            Some(batch) => NextWork::Batch(Arc::clone(batch)),
            None if queue.shut_down => NextWork::Dismissed,
            None => NextWork::Nothing,
        }
    }

    /// Waits until the generation differs from `seen`: spins adaptively, then sleeps.
    fn wait_for_work(&self, seen: usize, spins: &mut u32) {
        self.spinning.fetch_add(1, Ordering::Relaxed);
        let came = (0..*spins).any(|_| {
            std::hint::spin_loop();
            self.generation.load(Ordering::Acquire) != seen
        });
        self.spinning.fetch_sub(1, Ordering::Relaxed);
        if came {
            *spins = (*spins * 2).min(SPINS_MAX);
        } else {
            *spins = (*spins / 2).max(SPINS_MIN);
            let mut queue = lock(&self.queue);
            queue.asleep += 1;
            while self.generation.load(Ordering::Acquire) == seen {
                queue = self
                    .work
                    .wait(queue)
                    .unwrap_or_else(PoisonError::into_inner);
            }
            queue.asleep -= 1;
        }
    }

    /// Publishes a batch and wakes enough sleepers to have `wanted` workers on it.
    fn publish(&self, batch: &Arc<dyn SharedBatch>, wanted: usize) {
        let mut queue = lock(&self.queue);
        queue.batches.push(Arc::clone(batch));
        // Increment under the lock, so that no worker misses the wake-up.
        self.generation.fetch_add(1, Ordering::Release);
        let spinning = self.spinning.load(Ordering::Relaxed);
        for _ in 0..wanted.saturating_sub(spinning).min(queue.asleep) {
            self.work.notify_one();
        }
    }

    /// Removes a batch whose items have all been started.
    fn withdraw(&self, batch: &Arc<dyn SharedBatch>) {
        lock(&self.queue)
            .batches
            .retain(|other| !Arc::ptr_eq(other, batch));
    }
}

impl<T: Send, R: Send> SharedBatch for WorkBatch<T, R> {
    fn has_work(&self) -> bool {
        !lock(&self.items).is_empty()
    }

    fn help(&self, worker: WorkerId) {
        while let Some(item) = self.take(worker) {
            let result = panic::catch_unwind(AssertUnwindSafe(|| (self.work)(item.input)));
            lock(&self.done).push((item.number, worker, result));
            if self.remaining.fetch_sub(1, Ordering::AcqRel) == 1 {
                self.owner.unpark();
            }
        }
    }
}

impl<T, R> WorkBatch<T, R> {
    /// Takes the first item that this worker ran last time, or else the first item.
    fn take(&self, worker: WorkerId) -> Option<WorkItem<T>> {
        let mut items = lock(&self.items);
        let before = items
            .iter()
            .take(SCAN_MAX)
            .position(|item| item.worker == worker);
        items.remove(before.unwrap_or(0))
    }

    /// Blocks the owner's thread until all items have finished.
    fn wait(&self) {
        let is_over = || self.remaining.load(Ordering::Acquire) == 0;
        let soon = (0..SPINS_MAX).any(|_| {
            std::hint::spin_loop();
            is_over()
        });
        while !soon && !is_over() {
            thread::park();
        }
    }
}
