//! A system's timeouts, as its reactions to outages show them, and faults that end near one.

use super::super::storm::log_uniform_over;
use super::super::{FaultInjector, SEQUENCE};
use super::{DenseStep, MS, PlannedStrike, Strike};

/// A reaction that comes sooner answers an error, and no timeout.
const LEAST_TIMEOUT_NS: u64 = 50 * MS;
const MAX_TIMEOUTS: usize = 24;
/// The range of a fault's duration, in percent of a timeout.
const NEAR_PERCENT: (u64, u64) = (75, 125);
/// The most outages that repeat the first, and the range of the time between them.
const MAX_REPEATS: u64 = 3;
const GAP_NS: (u64, u64) = (10 * MS, 320 * MS);

impl FaultInjector<'_> {
    /// Records how long an outage has lasted if a server has just reacted, or the first write has succeeded.
    pub(super) fn measure_timeout(&mut self, at: u64, strike: &mut Strike, has_reacted: bool) {
        let is_failover =
            strike.linger_ns.is_some() && self.acknowledgements.has_one_since(strike.began_ns);
        let waited_ns = at - strike.began_ns;
        if (has_reacted || is_failover)
            && strike.measurements_left > 0
            && waited_ns >= LEAST_TIMEOUT_NS
        {
            strike.measurements_left -= 1;
            if self.dense.timeouts.len() >= MAX_TIMEOUTS {
                self.dense.timeouts.remove(0);
            }
            self.dense.timeouts.push(waited_ns);
        }
    }

    /// Draws a time just below or above a measured timeout, unless it exceeds `max_ns`.
    pub(in crate::run::injector) fn draw_near_timeout(&mut self, max_ns: u64) -> Option<u64> {
        let timeouts = &self.dense.timeouts;
        if timeouts.is_empty() {
            return None;
        }
        let stream = self.random.stream(SEQUENCE);
        let timeout_ns = timeouts[stream.below(timeouts.len() as u64) as usize];
        Some(timeout_ns / 100 * stream.range(NEAR_PERCENT.0, NEAR_PERCENT.1))
            .filter(|ns| *ns <= max_ns)
    }

    /// Lets half of the outages near a timeout recur, before the system has settled.
    pub(super) fn plan_row(&mut self, outage: PlannedStrike) {
        let stream = self.random.stream(SEQUENCE);
        if self.dense.planned.is_empty() && stream.below(2) == 0 {
            self.dense.planned = vec![outage; stream.range(1, MAX_REPEATS) as usize];
        }
    }

    /// Draws the time until the next planned fault, unless that waits for the system to recover.
    pub(super) fn draw_gap_before_planned(&mut self) -> Option<u64> {
        self.dense
            .planned
            .last()
            .filter(|next| next.step != DenseStep::Rolling)?;
        Some(log_uniform_over(
            self.random.stream(SEQUENCE),
            GAP_NS.0,
            GAP_NS.1,
        ))
    }
}
