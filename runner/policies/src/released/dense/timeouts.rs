//! A system's timeouts, as its reactions to outages show them, and faults that end near one.

use super::super::SEQUENCE;
use super::{DenseStep, MS, PlannedStrike, Strike};
use crate::PolicyContext;
use crate::released::aimed::AimedFaults;
use chaosrun_faults::log_uniform_over;
use chaosrun_language::plan::fault::{ClockAction, FaultEffect, FaultSpec};
use chaosrun_language::scenario::vocab::{ClockKind, FaultKind};

/// A reaction that comes sooner answers an error, and no timeout.
const LEAST_TIMEOUT_NS: u64 = 50 * MS;
const MAX_TIMEOUTS: usize = 24;
/// The range of a fault's duration, in percent of a timeout.
const NEAR_PERCENT: (u64, u64) = (75, 125);
/// The most outages that repeat the first, and the range of the time between them.
const MAX_REPEATS: u64 = 3;
const GAP_NS: (u64, u64) = (10 * MS, 320 * MS);

impl AimedFaults {
    /// Records how long an outage has lasted if a server has just reacted, or the first write has succeeded.
    pub(super) fn measure_timeout(
        &mut self,
        at: u64,
        strike: &mut Strike,
        has_reacted: bool,
        cx: &mut PolicyContext<'_, '_>,
    ) {
        let is_failover = strike.linger_ns.is_some()
            && cx.executor.acknowledgements.has_one_since(strike.began_ns);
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
    pub(crate) fn draw_near_timeout(
        &mut self,
        max_ns: u64,
        cx: &mut PolicyContext<'_, '_>,
    ) -> Option<u64> {
        let timeouts = &self.dense.timeouts;
        if timeouts.is_empty() {
            return None;
        }
        let stream = cx.stream(SEQUENCE);
        let timeout_ns = timeouts[stream.below(timeouts.len() as u64) as usize];
        Some(timeout_ns / 100 * stream.range(NEAR_PERCENT.0, NEAR_PERCENT.1))
            .filter(|ns| *ns <= max_ns)
    }

    /// Slows the clock of half of the nodes that an `outage` cuts off, by as much as is promised. Their
    /// leases and timeouts then outlast those of the others.
    pub(super) fn maybe_slow_clock(
        &mut self,
        at: u64,
        node: usize,
        outage: &FaultSpec,
        cx: &mut PolicyContext<'_, '_>,
    ) {
        let mut permits = self.permits(at, node, cx).into_iter();
        let Some(permit) =
            permits.find(|permit| permit.kind == FaultKind::Clock(ClockKind::ClockDrift))
        else {
            return;
        };
        let Some(sizes) = permit
            .generator()
            .and_then(|generator| generator.sizes.as_ref())
        else {
            return;
        };
        if cx.executor.nodes().drift(node) == 0
            && cx.stream(SEQUENCE).below(2) == 0
            && let Some(mut drift) = self.use_permit(SEQUENCE, permit, cx)
            && let FaultEffect::Clock(ClockAction::ClockDrift { by_ppb, .. }) = &mut drift.action
        {
            *by_ppb = -sizes.drift_ppb.cast_signed();
            drift.duration = outage.duration;
            cx.try_start(&drift);
        }
    }

    /// Lets half of the outages near a timeout recur, before the system has settled.
    pub(super) fn plan_row(&mut self, outage: PlannedStrike, cx: &mut PolicyContext<'_, '_>) {
        let stream = cx.stream(SEQUENCE);
        if self.dense.planned.is_empty() && stream.below(2) == 0 {
            self.dense.planned = vec![outage; stream.range(1, MAX_REPEATS) as usize];
        }
    }

    /// Draws the time until the next planned fault, unless that waits for the system to recover.
    pub(super) fn draw_gap_before_planned(
        &mut self,
        cx: &mut PolicyContext<'_, '_>,
    ) -> Option<u64> {
        self.dense
            .planned
            .last()
            .filter(|next| next.step != DenseStep::Rolling)?;
        Some(log_uniform_over(cx.stream(SEQUENCE), GAP_NS.0, GAP_NS.1))
    }
}
