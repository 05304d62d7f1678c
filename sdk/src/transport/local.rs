//! Random numbers outside chaosrun: SplitMix64 over a counter that all threads share.

use core::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The counter's increment. It is odd, so the counter visits every value.
const STEP: u64 = 0x9e37_79b9_7f4a_7c15;

/// Returns the next random number.
pub(super) fn random() -> u64 {
    static COUNTER: AtomicU64 = AtomicU64::new(0);
    mix(seed().wrapping_add(COUNTER.fetch_add(STEP, Relaxed)))
}

fn mix(mut number: u64) -> u64 {
    number = (number ^ number >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    number = (number ^ number >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ number >> 31
}

/// Returns this process's seed: `CHAOSRUN_SDK_LOCAL_SEED`, or else the operating system's
/// randomness, obtained through `RandomState`.
#[cfg(feature = "std")]
fn seed() -> u64 {
    use std::hash::{BuildHasher, RandomState};
    use std::sync::OnceLock;

    static SEED: OnceLock<u64> = OnceLock::new();
    *SEED.get_or_init(|| {
        std::env::var("CHAOSRUN_SDK_LOCAL_SEED")
            .ok()
            .and_then(|seed| seed.parse().ok())
            .unwrap_or_else(|| RandomState::new().hash_one(0))
    })
}

/// Returns a fixed seed, because `no_std` has no source of entropy.
#[cfg(not(feature = "std"))]
fn seed() -> u64 {
    STEP
}
