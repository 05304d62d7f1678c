//! What a workload does if its system promises to stay available: it probes each server during an outage, and
//! goes on after the faults until writes are about as fast as they have been.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;

/// An outage has begun if no write has succeeded for this long. A probing worker rests no longer either.
pub const OUTAGE_START: Duration = Duration::from_millis(500);
/// The writes whose median latency is one measurement.
const BATCH: usize = 8;
/// Writes count as fast again if they take at most this many times their best latency, plus the margin.
const SLOWDOWN: u32 = 10;
const MARGIN: Duration = Duration::from_millis(50);

pub struct AvailabilityWatch {
    last_write: Cell<Instant>,
    batch: RefCell<Vec<Duration>>,
    /// The best measurement before the quiet period, and the latest one in it.
    before: Cell<Option<Duration>>,
    after: Cell<Option<Duration>>,
}

impl AvailabilityWatch {
    pub fn new() -> Self {
        Self {
            last_write: Cell::new(Instant::now()),
            batch: RefCell::default(),
            before: Cell::new(None),
            after: Cell::new(None),
        }
    }

    pub fn is_in_outage(&self) -> bool {
        self.last_write.get().elapsed() >= OUTAGE_START
    }

    /// Discards the unfinished measurement, which would mix the two phases.
    pub fn begin_quiet_period(&self) {
        self.batch.take();
    }

    /// Records a successful write, and returns whether it has completed a measurement.
    pub fn on_write(&self, latency: Duration, is_quiet: bool) -> bool {
        self.last_write.set(Instant::now());
        let mut batch = self.batch.borrow_mut();
        batch.push(latency);
        if batch.len() < BATCH {
            return false;
        }
        batch.sort_unstable();
        let median = std::mem::take(&mut *batch)[BATCH / 2];
        match is_quiet {
            true if self.is_fast_again() => {}
            true => self.after.set(Some(median)),
            false => self.before.set(Some(
                self.before.get().map_or(median, |best| best.min(median)),
            )),
        }
        true
    }

    /// Without an earlier measurement, nothing is left to wait for.
    pub fn is_fast_again(&self) -> bool {
        let limit = self
            .before
            .get()
            .map_or(Duration::MAX, |best| best * SLOWDOWN + MARGIN);
        self.after.get().is_some_and(|latest| latest <= limit)
    }

    pub fn status(&self) -> Value {
        let nanos = |latency: &Cell<Option<Duration>>| latency.get().map(|it| it.as_nanos() as u64);
        json!({
            "before_ns": self.after.get().and(nanos(&self.before)),
            "after_ns": nanos(&self.after),
            "is_back": self.is_fast_again(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_must_return_to_a_multiple_of_their_best_latency() {
        let watch = AvailabilityWatch::new();
        let measure = |millis, is_quiet| {
            (0..BATCH).for_each(|_| _ = watch.on_write(Duration::from_millis(millis), is_quiet));
            watch.is_fast_again()
        };
        assert!(!measure(5, false) && !measure(500, false));
        assert!(!measure(101, true));
        assert!(measure(100, true) && measure(500, true));
    }
}
