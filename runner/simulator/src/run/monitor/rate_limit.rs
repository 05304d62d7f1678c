//! Token bucket that limits a node's SDK messages to a burst of 32 MiB plus 16 MiB per virtual
//! second.
//!
//! A guest can send hundreds of gigabytes in one virtual second. Messages over the limit are
//! counted and dropped, which bounds the time and memory of a run. The bucket refills in virtual
//! time, so every replay drops the same messages. A run that dropped any message cannot pass.

/// The capacity of the bucket.
const BURST_BYTES: u64 = 32 << 20;
/// The refill rate, per second of virtual time.
pub(crate) const BYTES_PER_SECOND: u64 = 16 << 20;
/// The cost of a message in addition to its length.
const MESSAGE_OVERHEAD_BYTES: u64 = 128;

/// The token bucket of one node. A token is one byte.
#[derive(Debug, Clone)]
pub(crate) struct TokenBucket {
    tokens: u64,
    time_ns: u64,
    /// The number of messages that exceeded the limit.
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
    /// Charges a message of `bytes` sent at `time_ns`. Returns `false` if it must be dropped.
    pub fn try_consume(&mut self, time_ns: u64, bytes: usize) -> bool {
        let elapsed = u128::from(time_ns.saturating_sub(self.time_ns));
        let refill = elapsed * u128::from(BYTES_PER_SECOND) / 1_000_000_000;
        // Advance the clock only when a token is earned, so that short intervals accumulate.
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

    /// The number of messages dropped so far.
    pub fn dropped(&self) -> u64 {
        self.dropped
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    /// Sends `each` messages of 32 KiB per millisecond, and returns how many are accepted.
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
            // 10,000 messages of 1 KiB per second.
            assert!(bucket.try_consume(number * 100_000, 1024), "{number}");
        }
    }
}
