//! The background thread of a coordinator or worker, and the state that it shares with callers.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use tokio::sync::{Notify, watch};

use crate::wire::PeerIdentity;
use crate::{DistributedError, NoteSink, ServerOptions};

pub struct EndpointShared<T> {
    pub server: ServerOptions,
    pub identity: PeerIdentity,
    /// Never called with the state locked.
    pub note: NoteSink,
    /// Wakes callers.
    pub changed: Condvar,
    /// Wakes the background thread.
    pub wake: Notify,
    pub stopping: watch::Sender<bool>,
    pub error: OnceLock<DistributedError>,
    pub connected: AtomicBool,
    pub ever_connected: AtomicBool,
    state: Mutex<T>,
}

impl<T> EndpointShared<T> {
    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the first fatal error and stops the background thread.
    pub fn fail(&self, error: DistributedError) {
        self.error.get_or_init(|| error);
        self.stopping.send_replace(true);
        self.wake_callers();
    }

    pub fn set_connected(&self) {
        self.connected.store(true, Ordering::SeqCst);
        if self.ever_connected.swap(true, Ordering::SeqCst) {
            (self.note)(&format!(
                "reconnected to the NATS server at {}",
                self.server.redacted_url()
            ));
        }
        self.wake_callers();
    }

    fn wake_callers(&self) {
        // With the lock, no caller is between its check and its wait.
        let _state = self.lock();
        self.changed.notify_all();
    }

    pub async fn stopped(&self) {
        let _ = self
            .stopping
            .subscribe()
            .wait_for(|stopping| *stopping)
            .await;
    }

    /// Blocks until `take` yields a value, a fatal error occurs or the time is up.
    pub fn wait<V>(
        &self,
        timeout: Duration,
        mut take: impl FnMut(&mut T) -> Option<V>,
    ) -> Result<Option<V>, DistributedError> {
        let start = Instant::now();
        let mut state = self.lock();
        loop {
            if let Some(error) = self.error.get() {
                return Err(error.clone());
            }
            let value = take(&mut state);
            let left = timeout.saturating_sub(start.elapsed());
            if value.is_some() || left.is_zero() {
                return Ok(value);
            }
            state = self
                .changed
                .wait_timeout(state, left)
                .unwrap_or_else(PoisonError::into_inner)
                .0;
        }
    }
}

/// Stops and joins the thread when dropped.
pub struct EndpointThread<T> {
    pub shared: Arc<EndpointShared<T>>,
    thread: Option<JoinHandle<()>>,
}

impl<T: Send + 'static> EndpointThread<T> {
    /// Starts `run` and waits for its first connection.
    pub fn start(
        name: &str,
        server: &ServerOptions,
        identity: PeerIdentity,
        note: NoteSink,
        state: T,
        run: fn(&Arc<EndpointShared<T>>),
    ) -> Result<Self, DistributedError> {
        let shared = Arc::new(EndpointShared {
            server: server.clone(),
            identity,
            note,
            changed: Condvar::new(),
            wake: Notify::new(),
            stopping: watch::Sender::new(false),
            error: OnceLock::new(),
            connected: AtomicBool::new(false),
            ever_connected: AtomicBool::new(false),
            state: Mutex::new(state),
        });
        let inner = shared.clone();
        let thread = std::thread::Builder::new()
            .name(name.into())
            .spawn(move || {
                if catch_unwind(AssertUnwindSafe(|| run(&inner))).is_err() {
                    inner.fail(DistributedError::Thread("it panicked".into()));
                }
            });
        let thread = Some(thread.map_err(|error| DistributedError::Thread(error.to_string()))?);
        let this = Self { shared, thread };
        let is_up = || this.shared.ever_connected.load(Ordering::SeqCst);
        match this.shared.wait(Duration::MAX, |_| is_up().then_some(())) {
            Err(error) if !is_up() => Err(error),
            _ => Ok(this),
        }
    }
}

impl<T> Drop for EndpointThread<T> {
    fn drop(&mut self) {
        self.shared.stopping.send_replace(true);
        let _ = self.thread.take().map(JoinHandle::join);
    }
}
