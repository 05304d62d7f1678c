//! The implementation of [`buggify!`](crate::buggify): named fault points in the style of
//! FoundationDB.

use core::sync::atomic::{AtomicU32, Ordering::Relaxed};

use chaosrun_protocol::Message;

use crate::random::{self, ChaosRng};
use crate::transport;

/// A fault point is enabled in one of this many processes.
const ENABLED_ONE_IN: u64 = 4;
/// A point reports the first this many times that it is taken, and then only when the count is a
/// power of two.
const TAKEN_SENT: u32 = 8;

const UNDECIDED: u32 = 0;
const OFF: u32 = 1;
const ON: u32 = 2;

/// The state of a fault point. Each use of [`buggify!`](crate::buggify) defines one as a static.
#[derive(Debug)]
pub struct Point {
    name: &'static str,
    state: AtomicU32,
    taken: AtomicU32,
}

impl Point {
    /// Creates a point that has not been reached yet.
    #[must_use]
    pub const fn new(name: &'static str) -> Self {
        Self {
            name,
            state: AtomicU32::new(UNDECIDED),
            taken: AtomicU32::new(0),
        }
    }

    /// Returns whether the point is taken this time. An enabled point is taken with probability
    /// `numerator / denominator`.
    #[inline]
    pub fn taken(&'static self, numerator: u64, denominator: u64) -> bool {
        Self::decide(self.name, &self.state, &self.taken, numerator, denominator)
    }

    /// Like [`Point::taken`], for a point whose state is stored elsewhere (in C), in two integers
    /// that start at 0.
    #[inline]
    pub fn decide(
        name: &str,
        state: &AtomicU32,
        taken: &AtomicU32,
        numerator: u64,
        denominator: u64,
    ) -> bool {
        state.load(Relaxed) != OFF && draw(name, state, taken, numerator, denominator)
    }
}

/// Decides whether a point that is enabled or still undecided is taken.
#[cold]
fn draw(
    name: &str,
    state: &AtomicU32,
    taken: &AtomicU32,
    numerator: u64,
    denominator: u64,
) -> bool {
    // Fault points are never taken outside chaosrun.
    let Some(mut numbers) = random::machine_stream(&["buggify/", name]) else {
        state.store(OFF, Relaxed);
        return false;
    };
    if !is_on(state, &mut numbers) || numbers.below(denominator.max(1)) >= numerator {
        return false;
    }
    let number = taken.fetch_add(1, Relaxed).wrapping_add(1);
    if number <= TAKEN_SENT || number.is_power_of_two() {
        transport::send(Message::FaultPoint {
            name: name.into(),
            taken: true,
        });
    }
    true
}

/// Returns whether a point is enabled, which is drawn when it is first reached. If two threads both
/// draw, the first to store its result wins.
fn is_on(state: &AtomicU32, numbers: &mut ChaosRng) -> bool {
    let mut decided = state.load(Relaxed);
    if decided == UNDECIDED {
        let drawn = if numbers.below(ENABLED_ONE_IN) == 0 {
            ON
        } else {
            OFF
        };
        decided = match state.compare_exchange(UNDECIDED, drawn, Relaxed, Relaxed) {
            Ok(_) => drawn,
            Err(earlier) => earlier,
        };
    }
    decided == ON
}
