//! Threads that help worlds with work on many nodes.
//!
//! Worlds that run beside each other share a crew, so that a thread which has nothing to do in one helps in
//! another, and no more threads are busy than there are supposed to be. A world always does the work on
//! its own thread as well and needs no help: a helper that comes late finds nothing left to do.
//!
//! What belongs to a node lies in the caches of the core that had it last, and in the part of the allocator's
//! memory that is its thread's. So a thread that looks for work prefers the nodes that it had before, and
//! takes others when none of those is left.

use std::collections::VecDeque;
use std::panic::{self, AssertUnwindSafe};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, Thread};

/// How often a thread looks for work, or for the end of another thread's work, before it goes to sleep: the
/// least if it has lately looked in vain, and at most for about ten microseconds. A thread that sleeps
/// takes longer than that to wake up, and windows often follow each other sooner.
const SPINS_MIN: u32 = 32;
const SPINS_MAX: u32 = 512;

/// How many things a thread looks through for one that it had before.
const LOOK_AHEAD: usize = 64;

/// Threads that help whichever world has something to do. Copies are the same crew.
#[derive(Clone, Default)]
pub struct ThreadPool(Arc<ThreadPoolInner>);

#[derive(Default)]
struct ThreadPoolInner {
    queue: Mutex<WorkQueue>,
    /// There is work, or it is over.
    work: Condvar,
    /// How many batches were begun; looked at without the lock.
    generation: AtomicUsize,
    /// How many threads serve.
    workers: AtomicUsize,
    /// How many ever did.
    next_id: AtomicUsize,
    /// How many of them look for work at the moment and need not be woken.
    spinning: AtomicUsize,
}

#[derive(Default)]
struct WorkQueue {
    /// What worlds want to have done.
    batches: Vec<Arc<dyn SharedBatch>>,
    /// How many threads sleep.
    asleep: usize,
    shut_down: bool,
}

/// Which of the threads that help a world had a node last: 0 is the world's own, and each thread that
/// serves a crew has a number of its own.
pub(super) type WorkerId = usize;

/// The lane of a world's own thread.
const OWNER: WorkerId = 0;

/// What the crew sees of a batch.
trait SharedBatch: Send + Sync {
    /// Whether something is left to begin.
    fn has_work(&self) -> bool;
    /// Works until nothing is left to begin.
    fn help(&self, worker: WorkerId);
}

/// Things with which something is to be done.
struct WorkBatch<T, R> {
    items: Mutex<VecDeque<WorkItem<T>>>,
    work: fn(T) -> R,
    done: Mutex<Vec<(usize, WorkerId, thread::Result<R>)>>,
    /// How many things are not done yet.
    remaining: AtomicUsize,
    /// The world's own thread, which waits for the last.
    owner: Thread,
}

struct WorkItem<T> {
    number: usize,
    worker: WorkerId,
    input: T,
}

/// Nothing that panics holds a lock, so that none is ever poisoned in a way that matters.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl std::fmt::Debug for ThreadPool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Crew")
            .field("serving", &self.workers())
            .finish_non_exhaustive()
    }
}

impl ThreadPool {
    /// Has the calling thread help until the crew is dismissed.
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

    /// Sends all threads that serve away as soon as nothing is left to do.
    pub fn shut_down(&self) {
        let mut queue = lock(&self.0.queue);
        queue.shut_down = true;
        self.0.generation.fetch_add(1, Ordering::Release);
        self.0.work.notify_all();
    }

    /// How many threads serve.
    pub fn workers(&self) -> usize {
        self.0.workers.load(Ordering::Relaxed)
    }

    /// Whether a thread looks for work at this moment, so that having it help costs little.
    pub(super) fn has_spinning_worker(&self) -> bool {
        self.0.spinning.load(Ordering::Relaxed) > 0
    }

    /// Does `work` with all `things`, beginning with the first, each of which comes with the lane that had it
    /// last. Besides the calling thread, `helpers` may help. Results are in the order of the things, each
    /// with the lane that had it now, or with why there is none.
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
        assert_eq!(done.len(), count, "not all that was begun is done");
        done.sort_by_key(|(number, ..)| *number);
        done.into_iter()
            .map(|(_, worker, result)| (worker, result))
            .collect()
    }
}

/// What there is to do.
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

    /// Waits until something was begun after `seen`: looks for that a while, and then sleeps.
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

    /// Shows a batch to the crew, of which `wanted` threads could help.
    fn publish(&self, batch: &Arc<dyn SharedBatch>, wanted: usize) {
        let mut queue = lock(&self.queue);
        queue.batches.push(Arc::clone(batch));
        // Under the lock, so that nobody falls asleep in between.
        self.generation.fetch_add(1, Ordering::Release);
        let spinning = self.spinning.load(Ordering::Relaxed);
        for _ in 0..wanted.saturating_sub(spinning).min(queue.asleep) {
            self.work.notify_one();
        }
    }

    /// Takes a batch back of which nothing is left to begin.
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
    /// What the thread of `lane` begins next: the first thing that it had before, or else the first of all.
    fn take(&self, worker: WorkerId) -> Option<WorkItem<T>> {
        let mut items = lock(&self.items);
        let before = items
            .iter()
            .take(LOOK_AHEAD)
            .position(|item| item.worker == worker);
        items.remove(before.unwrap_or(0))
    }

    /// Waits, on the owner's thread, until all is done.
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
