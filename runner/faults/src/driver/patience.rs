//! When loads rest, and how long checks wait after a long outage.

use std::collections::BTreeMap;

const MS: u64 = 1_000_000;
/// The pause between two runs of a load. It doubles with each run in a row that fails, up to a limit.
const LOAD_PAUSE_NS: u64 = 50 * MS;
const MAX_DOUBLINGS: u32 = 5;
/// An outage is long once it has outlasted every random fault.
const LONG_OUTAGE_NS: u64 = 12_000 * MS;
/// A load then rests this many times as long as the outage has lasted.
const REST_FACTOR: u64 = 3;

/// What a stack's loads and checks wait for.
#[derive(Debug, Clone, Default)]
pub(crate) struct SuitePatience {
    /// For each load, when its last run ended, and how many in a row have failed.
    runs: BTreeMap<usize, (u64, u32)>,
    /// Since when some node has been out.
    outage_ns: Option<u64>,
    /// Until when clients may still be backing off from a long outage.
    pub backoff_ns: u64,
}

impl SuitePatience {
    pub fn follow_outage(&mut self, now: u64, is_any_out: bool) {
        if is_any_out {
            self.outage_ns.get_or_insert(now);
        } else if let Some(began_ns) = self.outage_ns.take()
            && now - began_ns >= LONG_OUTAGE_NS
        {
            // A client that doubles its delays tries again within the length of the outage.
            self.backoff_ns = self.backoff_ns.max(now.saturating_add(now - began_ns));
        }
    }

    /// Notes the end of a load's run, and returns the earliest time of its next one.
    pub fn end_run(&mut self, load: usize, now: u64, has_failed: bool) -> u64 {
        let (ended_ns, failures) = self.runs.entry(load).or_default();
        *ended_ns = now;
        *failures = if has_failed {
            failures.saturating_add(1)
        } else {
            0
        };
        now.saturating_add(LOAD_PAUSE_NS << failures.saturating_sub(1).min(MAX_DOUBLINGS))
    }

    /// Whether a load rests. Idle time costs little, so that is what makes a long outage affordable.
    pub fn is_resting(&self, load: usize, now: u64) -> bool {
        let Some(&(ended_ns, _)) = self.runs.get(&load) else {
            return false;
        };
        let lasted_ns = self
            .outage_ns
            .map_or(0, |began_ns| ended_ns.saturating_sub(began_ns));
        now < self.backoff_ns
            || lasted_ns >= LONG_OUTAGE_NS && now < ended_ns + REST_FACTOR * lasted_ns
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000 * MS;

    #[test]
    fn a_failing_load_backs_off_until_it_succeeds() {
        let mut patience = SuitePatience::default();
        let failures = [true, true, true, true, true, true, true, false, true];
        let pauses = failures.map(|has_failed| patience.end_run(0, 0, has_failed) / MS);
        assert_eq!(pauses, [50, 100, 200, 400, 800, 1_600, 1_600, 50, 50]);
    }

    #[test]
    fn only_a_long_outage_makes_loads_rest_and_checks_wait() {
        for (seconds, rests, wait) in [(10, false, 0), (40, true, 40), (360, true, 360)] {
            let mut patience = SuitePatience::default();
            patience.follow_outage(0, true);
            patience.end_run(0, (seconds - 1) * SECOND, true);
            assert_eq!(patience.is_resting(0, seconds * SECOND), rests);
            patience.follow_outage(seconds * SECOND, false);
            assert_eq!((patience.backoff_ns / SECOND).saturating_sub(seconds), wait);
            assert!(!patience.is_resting(0, (seconds + wait) * SECOND));
        }
    }
}
