//! Lines that show a log that a long step is still going on. A terminal has spinners instead.

#![allow(
    clippy::disallowed_methods,
    reason = "progress lines depend on the host's clock"
)]

use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// The time between two lines. It is longer once a step has shown that it is slow.
const INTERVAL: Duration = Duration::from_secs(5);
const SLOW_INTERVAL: Duration = Duration::from_secs(15);
const SLOW_STEP: Duration = Duration::from_secs(600);

type StatusText = Mutex<String>;

/// The steps in progress, from the outermost. Only the innermost prints.
static STEPS: Mutex<Vec<Weak<StatusText>>> = Mutex::new(Vec::new());

/// Prints a step's status every few seconds, until it is dropped.
#[derive(Debug)]
pub struct Heartbeat {
    status: Arc<StatusText>,
    /// Dropping the sender wakes the thread. It is `None` if none could be started.
    thread: Option<(Sender<()>, JoinHandle<()>)>,
}

impl Heartbeat {
    /// Starts to pass lines with `status` and the elapsed time to `print`.
    pub fn start(status: String, print: fn(&str)) -> Self {
        Self::with_interval(status, print, INTERVAL)
    }

    fn with_interval(
        status: String,
        print: impl Fn(&str) + Send + 'static,
        interval: Duration,
    ) -> Self {
        let status = Arc::new(Mutex::new(status));
        let own = Arc::downgrade(&status);
        STEPS
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push(own.clone());
        let (sender, receiver) = mpsc::channel();
        let started = Instant::now();
        let beat = move || {
            let pause = || {
                if started.elapsed() < SLOW_STEP {
                    interval
                } else {
                    SLOW_INTERVAL
                }
            };
            while receiver.recv_timeout(pause()) == Err(RecvTimeoutError::Timeout) {
                let steps = STEPS.lock().unwrap_or_else(PoisonError::into_inner);
                let innermost = steps
                    .last()
                    .filter(|step| step.ptr_eq(&own))
                    .and_then(Weak::upgrade);
                drop(steps);
                if let Some(status) = innermost {
                    let status = status
                        .lock()
                        .unwrap_or_else(PoisonError::into_inner)
                        .clone();
                    print(&format!(
                        "chaosrun: {status} ({} s)",
                        started.elapsed().as_secs()
                    ));
                }
            }
        };
        let thread = thread::Builder::new()
            .name("heartbeat".to_owned())
            .spawn(beat);
        Self {
            status,
            thread: thread.ok().map(|thread| (sender, thread)),
        }
    }

    /// Replaces the text of later lines.
    pub fn set_status(&self, status: String) {
        *self.status.lock().unwrap_or_else(PoisonError::into_inner) = status;
    }
}

impl Drop for Heartbeat {
    fn drop(&mut self) {
        let own = Arc::downgrade(&self.status);
        STEPS
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .retain(|step| !step.ptr_eq(&own));
        if let Some((sender, thread)) = self.thread.take() {
            drop(sender);
            // The panic hook has already reported any panic.
            _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_innermost_step_prints() {
        let (sender, lines) = mpsc::channel();
        let start = |status: &str| {
            let sender = sender.clone();
            let print = move |line: &str| _ = sender.send(line.to_owned());
            Heartbeat::with_interval(status.to_owned(), print, Duration::from_millis(1))
        };
        let _outer = start("searching");
        let inner = start("recording");
        let mut lines = lines.iter().skip_while(|line| line.contains("searching"));
        assert!(lines.next().unwrap().starts_with("chaosrun: recording ("));
        drop(inner);
        assert!(lines.any(|line| line.contains("searching")));
    }
}
