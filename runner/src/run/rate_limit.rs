//! How much of what a node sends over the SDK is looked at.
//!
//! A guest can send hundreds of gigabytes in a second of its time. What exceeds an allowance that no
//! program needs is counted and not looked at, so that a run takes bounded time and memory. The
//! allowance is a matter of virtual time, hence the same in each run; and a run in which something was
//! not looked at is never a pass.

/// What a node may send at once, in bytes.
const BURST_BYTES: u64 = 32 << 20;
/// What it may send in a second of virtual time besides, in bytes.
pub(super) const BYTES_PER_SECOND: u64 = 16 << 20;
/// What a message costs besides its bytes.
const MESSAGE_OVERHEAD_BYTES: u64 = 128;

/// The allowance of one node.
#[derive(Debug, Clone)]
pub(super) struct TokenBucket {
    tokens: u64,
    time_ns: u64,
    /// Messages that exceeded it.
    dropped: u64,
}

impl Default for TokenBucket {
    fn default() -> Self {
        Self {
            tokens: BURST_BYTES,
            time_ns: 0,
            dropped: 0,
        }
    }
}

impl TokenBucket {
    /// Whether a message of this many bytes, sent at this moment, is looked at.
    pub fn try_consume(&mut self, time_ns: u64, bytes: usize) -> bool {
        let elapsed = u128::from(time_ns.saturating_sub(self.time_ns));
        let refill = elapsed * u128::from(BYTES_PER_SECOND) / 1_000_000_000;
        // Times too short to earn a byte add up.
        if refill > 0 {
            let refill = u64::try_from(refill).unwrap_or(BURST_BYTES);
            self.tokens = self.tokens.saturating_add(refill).min(BURST_BYTES);
            self.time_ns = time_ns;
        }
        let cost = MESSAGE_OVERHEAD_BYTES.saturating_add(bytes as u64);
        let fits = cost <= self.tokens;
        if fits {
            self.tokens -= cost;
        } else {
            self.dropped += 1;
        }
        debug_assert!(self.tokens <= BURST_BYTES && self.time_ns <= time_ns);
        fits
    }

    /// How many messages were not looked at.
    pub fn dropped(&self) -> u64 {
        self.dropped
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    /// How many messages of 32 KiB are taken if there are that many at each millisecond.
    fn accepted_messages(milliseconds: u64, each: u64) -> u64 {
        let mut bucket = TokenBucket::default();
        let sent = (0..milliseconds).flat_map(|ms| (0..each).map(move |_| ms * SECOND / 1000));
        let taken = sent
            .filter(|time| bucket.try_consume(*time, 32 << 10))
            .count() as u64;
        assert_eq!(taken + bucket.dropped(), milliseconds * each);
        taken
    }

    #[test]
    fn a_flood_is_limited_to_burst_plus_rate() {
        let bytes = (32 << 10) + MESSAGE_OVERHEAD_BYTES;
        let max = (BURST_BYTES + 2 * BYTES_PER_SECOND) / bytes;
        let taken = accepted_messages(2000, 100);
        assert!((max - 20..=max).contains(&taken), "{taken} of {max}");
    }

    #[test]
    fn a_moderate_sender_is_never_limited() {
        assert_eq!(accepted_messages(10_000, 0), 0);
        let mut bucket = TokenBucket::default();
        for number in 0..1_000_000u64 {
            // Ten thousand messages of a kilobyte in a second.
            assert!(bucket.try_consume(number * 100_000, 1024), "{number}");
        }
    }
}
