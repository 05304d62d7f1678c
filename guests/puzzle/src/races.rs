//! Programs with threads that are right, but for a few instructions.

use std::hint::black_box;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::thread::{scope, sleep};
use std::time::Duration;

use chaosrun_sdk::{assert_always_or_unreachable, assert_unreachable, publish};
use serde_json::json;

/// How much each thread computes between two steps that matter, so that these seldom meet.
const BETWEEN: u64 = 20_000;
const STEPS: u64 = 40;
/// Threads that have done nothing for so long wait for each other.
const PATIENCE: Duration = Duration::from_millis(50);

/// Something that takes time.
fn compute() {
    black_box((0..BETWEEN).fold(0u64, |sum, n| {
        sum.wrapping_mul(31).wrapping_add(black_box(n))
    }));
}

/// Two threads count in one place: each reads, adds and writes, as if nobody else did.
pub fn lost_update() {
    for round in 0u64.. {
        let count = AtomicU64::new(0);
        let work = || {
            for _ in 0..STEPS {
                compute();
                // Else the compiler makes one instruction of the three steps.
                let before = black_box(count.load(Ordering::Relaxed));
                count.store(before + 1, Ordering::Relaxed);
            }
        };
        scope(|scope| {
            scope.spawn(work);
            scope.spawn(work);
        });
        let counted = count.into_inner();
        assert_always_or_unreachable!(
            counted == 2 * STEPS,
            "no update is lost",
            &json!({ "counted": counted, "expected": 2 * STEPS })
        );
        publish("round", round);
    }
}

/// Two threads take two locks, each in its own order. If both have one, both wait for ever.
pub fn lock_order() {
    let (first, second, done) = (Mutex::new(0u64), Mutex::new(0u64), AtomicU64::new(0));
    let work = |one: &Mutex<u64>, other: &Mutex<u64>| loop {
        compute();
        let one = one.lock();
        let other = other.lock();
        if let (Ok(mut one), Ok(mut other)) = (one, other) {
            (*one, *other) = (*one + 1, *other + 1);
        }
        done.fetch_add(1, Ordering::Relaxed);
    };
    scope(|scope| {
        scope.spawn(|| work(&first, &second));
        scope.spawn(|| work(&second, &first));
        let mut before = u64::MAX;
        loop {
            sleep(PATIENCE);
            let now = done.load(Ordering::Relaxed);
            if now == before {
                assert_unreachable!("two threads wait for each other", &json!({ "done": now }));
                return;
            }
            before = now;
            publish("done", now);
        }
    });
}

/// Things that threads take from a stack without locks, and put back.
struct Stack {
    /// The number of the thing on top; `END` if there is none.
    top: AtomicUsize,
    /// What lies below each.
    below: [AtomicUsize; THINGS],
}

const THINGS: usize = 4;
const END: usize = usize::MAX;

impl Stack {
    fn take(&self) -> Option<usize> {
        loop {
            let top = self.top.load(Ordering::Acquire);
            let below = self.below.get(top)?.load(Ordering::Acquire);
            // The wrong idea: that the same thing is on top does not say that the same one is below it.
            let exchange =
                self.top
                    .compare_exchange(top, below, Ordering::AcqRel, Ordering::Acquire);
            if exchange.is_ok() {
                return Some(top);
            }
        }
    }

    fn put(&self, thing: usize) {
        let mut top = self.top.load(Ordering::Acquire);
        loop {
            self.below[thing].store(top, Ordering::Release);
            match self
                .top
                .compare_exchange(top, thing, Ordering::AcqRel, Ordering::Acquire)
            {
                Ok(_) => return,
                Err(now) => top = now,
            }
        }
    }
}

/// Two threads share things, each of which belongs to one at a time. One is taken off the stack, and back on
/// it, while the other looks below it (the ABA problem).
pub fn reuse() {
    let below = |thing| AtomicUsize::new(if thing + 1 < THINGS { thing + 1 } else { END });
    // A thing can also be lost, and with too few of them nothing goes wrong any more.
    for round in 0u64.. {
        let stack = Stack {
            top: AtomicUsize::new(0),
            below: std::array::from_fn(below),
        };
        let taken: [AtomicBool; THINGS] = Default::default();
        let take = || {
            let thing = stack.take()?;
            let alone = !taken[thing].swap(true, Ordering::AcqRel);
            assert_always_or_unreachable!(
                alone,
                "a thing belongs to one thread",
                &json!({ "thing": thing })
            );
            alone.then_some(thing)
        };
        let put = |thing: usize| {
            taken[thing].store(false, Ordering::Release);
            stack.put(thing);
        };
        let work = || {
            for _ in 0..STEPS {
                compute();
                let (first, second) = (take(), take());
                // In the order in which they came, so that the one on top is there again first.
                first.into_iter().for_each(put);
                second.into_iter().for_each(put);
            }
        };
        scope(|scope| {
            scope.spawn(work);
            scope.spawn(work);
        });
        publish("round", round);
    }
}

/// One thread makes something and says too early that it is there.
pub fn half_made() {
    for round in 0u64.. {
        let (made, value) = (AtomicBool::new(false), AtomicU64::new(0));
        let seen = scope(|scope| {
            scope.spawn(|| {
                compute();
                // The wrong way round.
                made.store(true, Ordering::Release);
                value.store(42, Ordering::Release);
            });
            let reader = scope.spawn(|| {
                while !made.load(Ordering::Acquire) {
                    black_box(());
                }
                value.load(Ordering::Acquire)
            });
            reader.join().unwrap_or_default()
        });
        assert_always_or_unreachable!(
            seen == 42,
            "what is said to be there is there",
            &json!({ "seen": seen })
        );
        publish("round", round);
    }
}

/// One thread looks whether something is open and then uses it, at once. Another one closes it when all of
/// its work is done. That happens once, and goes wrong only if the first one stands still for all that time.
pub fn closed() {
    // A search begins a moment after the program has said that it is ready.
    sleep(PATIENCE);
    let (is_open, work) = (Mutex::new(true), AtomicU64::new(0));
    let look = || is_open.lock().is_ok_and(|is_open| *is_open);
    scope(|scope| {
        scope.spawn(|| {
            for _ in 0..STEPS {
                compute();
                work.fetch_add(1, Ordering::AcqRel);
            }
            if let Ok(mut is_open) = is_open.lock() {
                *is_open = false;
            }
        });
        let is_usable = !look() || look();
        assert_always_or_unreachable!(is_usable, "what is used is open", &json!({}));
    });
    loop {
        sleep(PATIENCE);
    }
}
