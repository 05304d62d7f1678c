//! Load in bursts: the host signals when a fault has begun and when the faults are healed, and the workers
//! rest in between. A healthy cluster under full load costs the most and shows the least. If no fault follows
//! a recovery or a failover, volleys keep the system busy for a while. Its background work then meets writes,
//! also while a server is away, and the next fault finds several operations in flight.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::config::WorkloadConfig;

/// The mean time between the operations of all resting workers, which notice when a cluster serves again.
pub const RESTING_INTERVAL: Duration = Duration::from_millis(200);
/// The writes at a fault wait this long, so that a quick restart has one burst and not three.
const FAULT_DELAY: Duration = Duration::from_millis(60);
/// A failover counts as a recovery after this long. The reads that it calls for come first.
const FAILOVER_DELAY: Duration = Duration::from_millis(400);

/// The times after a recovery at which its busy spell begins and ends.
const BUSY_SPELL: (Duration, Duration) = (Duration::from_millis(40), Duration::from_secs(5));

/// The times until a worker's next operation.
pub struct WorkerRest {
    /// From the start of its last one, at rest.
    pub resting: Duration,
    /// The time between two volleys of a busy spell, in which all workers send at once.
    pub volleys: Duration,
    /// From the start of a burst or a volley.
    pub delay: Duration,
}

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
    /// The operations that it has yet to send. The read comes first.
    owes_read: bool,
    owes_write: bool,
    /// Whether the [witness](crate::witness) at its server has yet to read.
    calls_witness: bool,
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
    /// When the system last served again, until the next burst.
    recovered: Cell<Option<Instant>>,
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
            recovered: Cell::new(None),
            changed: Notify::new(),
        }
    }

    pub fn is_active(&self) -> bool {
        self.is_active.get()
    }

    /// With fewer workers, the servers may take only one connection each.
    fn has_witnesses(&self) -> bool {
        (2..self.config.concurrency).contains(&self.config.servers.len())
    }

    pub fn begin(&self, cause: BurstCause) {
        self.is_active.set(true);
        let is_degraded = cause == BurstCause::Failover;
        self.recovered
            .set(is_degraded.then(|| Instant::now() + FAILOVER_DELAY));
        self.outage
            .set((cause == BurstCause::Fault).then(Instant::now));
        self.recovery
            .set((cause == BurstCause::Healed).then(Instant::now));
        for (worker, burst) in self.workers.borrow_mut().iter_mut().enumerate() {
            let is_first_at_server = worker < self.config.servers.len();
            // The others stay in reserve, because a request during a fault often waits for its timeout.
            burst.owes_write |= match cause {
                BurstCause::Fault => is_first_at_server,
                BurstCause::Failover => false,
                BurstCause::Healed if self.has_witnesses() => worker == self.config.servers.len(),
                BurstCause::Healed => is_first_at_server,
            };
            let reader = match self.has_witnesses() {
                true => &mut burst.calls_witness,
                false => &mut burst.owes_read,
            };
            *reader |= is_first_at_server && cause != BurstCause::Fault;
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
            self.recovered.set(Some(Instant::now()));
            self.changed.notify_waiters();
        }
    }

    /// The times of the busy spell, if the system has recovered.
    fn busy_spell(&self) -> Option<Range<Instant>> {
        let recovered = self.recovered.get()?;
        Some(recovered + BUSY_SPELL.0..recovered + BUSY_SPELL.1)
    }

    /// Whether workers rest between their operations.
    pub fn is_resting(&self) -> bool {
        let is_busy = self
            .busy_spell()
            .is_some_and(|it| it.contains(&Instant::now()));
        self.is_active.get() && !is_busy
    }

    /// Whether the timeline waits for a write, so that other operations would only delay it. During a fault,
    /// the workers that stay with a server keep to their mix.
    pub fn awaits_write(&self, worker: usize) -> bool {
        self.recovery.get().is_some()
            || self.outage.get().is_some() && worker >= self.config.servers.len()
    }

    /// Waits until the witness at a server has to read. Returns `false` once no further burst can come.
    pub async fn await_witness(&self, server: usize) -> bool {
        while self.has_witnesses() && !self.is_over.get() {
            if std::mem::take(&mut self.workers.borrow_mut()[server].calls_witness) {
                return true;
            }
            self.changed.notified().await;
        }
        false
    }

    /// Takes the worker's next operation of a burst, and returns whether that is a write.
    pub fn take_operation(&self, worker: usize) -> Option<bool> {
        let burst = &mut self.workers.borrow_mut()[worker];
        if std::mem::take(&mut burst.owes_read) {
            return Some(false);
        }
        std::mem::take(&mut burst.owes_write).then_some(true)
    }

    fn is_in_burst(&self, worker: usize) -> bool {
        let burst = self.workers.borrow()[worker];
        burst.owes_read || burst.owes_write
    }

    /// Waits for the worker's next operation, after one that has `started` then.
    pub async fn rest(&self, worker: usize, started: Instant, rest: WorkerRest) {
        let mut was_woken = false;
        while self.is_active.get() && !self.surges(worker) && !self.is_in_burst(worker) {
            let volley = self.busy_spell().and_then(|spell| {
                let passed = Instant::now().checked_duration_since(spell.start);
                let count = passed.map_or(0, |it| it.as_nanos() / rest.volleys.as_nanos() + 1);
                Some(spell.start + rest.volleys * count as u32).filter(|at| *at < spell.end)
            });
            let until = volley.map_or(started + rest.resting, |at| {
                (at + rest.delay).min(started + rest.resting.max(rest.volleys))
            });
            tokio::select! {
                biased;
                () = self.changed.notified() => was_woken = true,
                () = tokio::time::sleep_until(until) => return,
            }
        }
        if was_woken {
            let is_at_fault = self.outage.get().is_some() && !self.surges(worker);
            sleep(rest.delay + FAULT_DELAY * u32::from(is_at_fault)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::config::ServerAddress;

    fn pacer(concurrency: usize) -> BurstPacer {
        let server = |node: &str| ServerAddress {
            node: node.to_owned(),
            host: String::new(),
            port: 1,
        };
        BurstPacer::new(Box::leak(Box::new(WorkloadConfig {
            servers: vec![server("a"), server("b")],
            concurrency,
            ..WorkloadConfig::default()
        })))
    }

    #[test]
    fn workers_read_back_the_first_later_write_if_there_is_no_room_for_witnesses() {
        let pacer = pacer(2);
        let take = || [0, 1].map(|worker| pacer.take_operation(worker));
        let (reads, writes) = ([Some(false); 2], [Some(true); 2]);
        let earlier = Instant::now() - Duration::from_millis(1);
        pacer.begin(BurstCause::Fault);
        assert_eq!((take(), take()), (writes, [None; 2]));
        pacer.on_write(earlier);
        assert_eq!(take(), [None; 2]);
        pacer.on_write(Instant::now());
        assert_eq!(take(), reads);
        pacer.on_write(Instant::now());
        assert_eq!(take(), [None; 2]);
        pacer.begin(BurstCause::Healed);
        assert_eq!((take(), take()), (reads, writes));
        assert_eq!(pacer.await_witness(0).now_or_never(), Some(false));
        pacer.on_write(earlier);
        assert!(pacer.awaits_write(0));
        pacer.on_write(Instant::now());
        assert!(!pacer.awaits_write(0));
    }

    #[test]
    fn volleys_follow_a_failover_until_the_next_fault() {
        let pacer = pacer(2);
        pacer.begin(BurstCause::Fault);
        assert_eq!(pacer.busy_spell(), None);
        let sent = Instant::now();
        pacer.on_write(sent);
        assert!(pacer.busy_spell().unwrap().start > sent + FAILOVER_DELAY);
        pacer.begin(BurstCause::Fault);
        assert_eq!(pacer.busy_spell(), None);
    }

    #[test]
    fn witnesses_read_at_a_failover_and_further_workers_stay_in_reserve() {
        let pacer = pacer(4);
        let take = || [0, 1, 2, 3].map(|worker| pacer.take_operation(worker));
        let called = || [0, 1].map(|server| pacer.await_witness(server).now_or_never());
        let write = Some(true);
        pacer.begin(BurstCause::Fault);
        assert_eq!((take(), called()), ([write, write, None, None], [None; 2]));
        assert_eq!([0, 2].map(|it| pacer.awaits_write(it)), [false, true]);
        pacer.on_write(Instant::now());
        assert_eq!(
            (take(), called(), called()),
            ([None; 4], [Some(true); 2], [None; 2])
        );
        pacer.begin(BurstCause::Healed);
        assert_eq!(
            (take(), called()),
            ([None, None, write, None], [Some(true); 2])
        );
        pacer.end();
        assert_eq!(called(), [Some(false); 2]);
    }
}
