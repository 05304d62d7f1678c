//! Load in bursts: the host signals when a fault has begun and when the faults are healed, and the workers
//! rest in between. A healthy cluster under full load costs the most and shows the least.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::config::WorkloadConfig;

/// The operations of each worker in a burst.
const BURST_OPERATIONS: u32 = 2;
/// A worker whose operation has taken this long at a failover may be stuck at the old leader.
const STUCK_AFTER: Duration = Duration::from_millis(100);
/// The mean time between the operations of all resting workers, which notice when a cluster serves again.
pub const RESTING_INTERVAL: Duration = Duration::from_millis(125);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BurstCause {
    /// A fault has begun.
    Fault,
    /// The first write that was sent after that has succeeded, perhaps through a new leader.
    Failover,
    /// No fault is active any more.
    Healed,
}

#[derive(Debug, Clone, Copy, Default)]
struct WorkerBurst {
    operations_left: u32,
    reads_back: bool,
    /// When its pending operation began.
    busy_since: Option<Instant>,
    /// Whether it was stuck at a failover, so that it could not read back in time.
    has_missed_failover: bool,
}

/// Workers run at the mix's rate until the first burst, and again after [`Self::end`].
pub struct BurstPacer {
    config: &'static WorkloadConfig,
    is_active: Cell<bool>,
    is_surging: Cell<bool>,
    is_over: Cell<bool>,
    workers: RefCell<Vec<WorkerBurst>>,
    /// When the fault began, until a later write has succeeded.
    outage: Cell<Option<Instant>>,
    /// When the faults ended, until a later write has succeeded.
    recovery: Cell<Option<Instant>>,
    changed: Notify,
}

impl BurstPacer {
    pub fn new(config: &'static WorkloadConfig) -> Self {
        Self {
            config,
            is_active: Cell::new(false),
            is_surging: Cell::new(false),
            is_over: Cell::new(false),
            workers: RefCell::new(vec![WorkerBurst::default(); config.concurrency]),
            outage: Cell::new(None),
            recovery: Cell::new(None),
            changed: Notify::new(),
        }
    }

    pub fn is_active(&self) -> bool {
        self.is_active.get()
    }

    pub fn begin(&self, cause: BurstCause) {
        self.is_active.set(true);
        self.outage
            .set((cause == BurstCause::Fault).then(Instant::now));
        self.recovery
            .set((cause == BurstCause::Healed).then(Instant::now));
        for (worker, burst) in self.workers.borrow_mut().iter_mut().enumerate() {
            let is_first_at_server = worker < self.config.servers.len();
            // The others stay in reserve, because a request during a fault often waits for its timeout.
            if is_first_at_server || cause == BurstCause::Healed {
                burst.operations_left = BURST_OPERATIONS;
            }
            burst.reads_back = is_first_at_server && cause != BurstCause::Fault;
            burst.has_missed_failover = cause == BurstCause::Failover
                && burst
                    .busy_since
                    .is_some_and(|since| since.elapsed() >= STUCK_AFTER);
        }
        self.changed.notify_waiters();
    }

    pub fn set_surge(&self, is_surging: bool) {
        self.is_surging.set(is_surging);
        self.changed.notify_waiters();
    }

    /// Whether the worker writes at full speed. Those that stay with a server keep to their mix.
    pub fn surges(&self, worker: usize) -> bool {
        let servers = self.config.servers.len();
        self.is_surging.get() && (worker >= servers || self.config.concurrency <= servers)
    }

    pub fn end(&self) {
        self.is_over.set(true);
        self.is_surging.set(false);
        self.is_active.set(false);
        self.outage.set(None);
        self.recovery.set(None);
        self.changed.notify_waiters();
    }

    /// Reports that a write which was sent at `sent` has succeeded.
    pub fn on_write(&self, sent: Instant) {
        if self.outage.get().is_some_and(|began| began <= sent) {
            self.begin(BurstCause::Failover);
        }
        if self.recovery.get().is_some_and(|began| began <= sent) {
            self.recovery.set(None);
        }
    }

    /// Whether the timeline waits for a write, so that other operations would only delay it. During a fault,
    /// the workers that stay with a server keep to their mix.
    pub fn awaits_write(&self, worker: usize) -> bool {
        self.recovery.get().is_some()
            || self.outage.get().is_some() && worker >= self.config.servers.len()
    }

    pub fn set_busy(&self, worker: usize, is_busy: bool) {
        self.workers.borrow_mut()[worker].busy_since = is_busy.then(Instant::now);
    }

    /// Waits for a failover at which the worker is stuck. Returns `false` once no further one can come.
    pub async fn await_missed_failover(&self, worker: usize) -> bool {
        while !self.is_over.get() {
            if std::mem::take(&mut self.workers.borrow_mut()[worker].has_missed_failover) {
                return true;
            }
            self.changed.notified().await;
        }
        false
    }

    /// Whether the worker's next operation reads back an earlier write.
    pub fn take_read_back(&self, worker: usize) -> bool {
        std::mem::take(&mut self.workers.borrow_mut()[worker].reads_back)
    }

    /// Waits until `until`, or until a burst that includes the worker begins.
    pub async fn rest(&self, worker: usize, until: Instant, delay: Duration) {
        let mut was_woken = false;
        while self.is_active.get()
            && !self.surges(worker)
            && self.workers.borrow()[worker].operations_left == 0
        {
            tokio::select! {
                biased;
                () = self.changed.notified() => was_woken = true,
                () = tokio::time::sleep_until(until) => return,
            }
        }
        if was_woken {
            sleep(delay).await;
        }
    }

    /// Counts an operation of the worker, and returns whether its burst goes on.
    pub fn count_operation(&self, worker: usize) -> bool {
        let left = &mut self.workers.borrow_mut()[worker].operations_left;
        *left = left.saturating_sub(1);
        *left > 0
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::config::ServerAddress;

    fn pacer() -> BurstPacer {
        let server = |node: &str| ServerAddress {
            node: node.to_owned(),
            host: String::new(),
            port: 1,
        };
        BurstPacer::new(Box::leak(Box::new(WorkloadConfig {
            servers: vec![server("a"), server("b")],
            concurrency: 3,
            ..WorkloadConfig::default()
        })))
    }

    #[test]
    fn only_a_worker_that_is_stuck_misses_a_failover() {
        let pacer = pacer();
        let missed = || [0, 1].map(|worker| pacer.await_missed_failover(worker).now_or_never());
        pacer.begin(BurstCause::Fault);
        assert_eq!(
            [0, 2].map(|worker| pacer.awaits_write(worker)),
            [false, true]
        );
        pacer.workers.borrow_mut()[0].busy_since = Some(Instant::now() - STUCK_AFTER);
        assert_eq!(missed(), [None; 2]);
        pacer.on_write(Instant::now());
        assert_eq!((missed(), missed()), ([Some(true), None], [None; 2]));
        pacer.end();
        assert_eq!(missed(), [Some(false); 2]);
    }

    #[test]
    fn a_fault_leaves_workers_in_reserve_and_the_first_later_write_is_read_back() {
        let pacer = pacer();
        let busy = || [0, 1, 2].map(|worker| pacer.count_operation(worker));
        let reading = || [0, 1, 2].map(|worker| pacer.take_read_back(worker));
        let earlier = Instant::now() - Duration::from_millis(1);
        pacer.begin(BurstCause::Fault);
        assert_eq!((busy(), busy()), ([true, true, false], [false; 3]));
        pacer.on_write(earlier);
        assert_eq!(reading(), [false; 3]);
        pacer.on_write(Instant::now());
        assert_eq!(reading(), [true, true, false]);
        pacer.on_write(Instant::now());
        assert_eq!(reading(), [false; 3]);
        pacer.begin(BurstCause::Healed);
        assert_eq!(busy(), [true; 3]);
        pacer.on_write(earlier);
        assert!(pacer.awaits_write(0));
        pacer.on_write(Instant::now());
        assert!(!pacer.awaits_write(0));
    }
}
