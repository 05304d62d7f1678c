//! Recurring steps. A fault of one connection, call or clock takes no server out and costs almost nothing, so
//! it strikes again and again beside the turns. It then also meets each reaction to those.

use chaosrun_faults::log_uniform_over;

use super::weights::{RECURRENCE_GAPS_NS, RECURRENCE_REST_FACTOR, RECURRING_SEQUEL_ODDS};
use super::{MAX_STRIKES, MS, STREAM, TrialFault, TrialPolicy, strike};
use crate::PolicyContext;
use crate::released::SEQUENCE;
use crate::schedule::hold;

/// Long enough for an action on a small database, and shorter than most timeouts.
const MAINTENANCE_HOLD_NS: u64 = 200 * MS;

/// A recurring step that is not waiting for its moment.
#[derive(Debug, Clone, Copy)]
pub(super) struct RestingStep {
    index: usize,
    /// When its last fault ends. A later write must succeed, so that it cannot keep a system from recovering.
    ends_ns: u64,
    until_ns: u64,
}

const fn end_of_rest(began_ns: u64, ends_ns: u64) -> u64 {
    ends_ns + RECURRENCE_REST_FACTOR * (ends_ns - began_ns)
}

impl TrialPolicy {
    /// A rare moment may come at once, as the catch-up after a surge does.
    pub(super) fn start_recurring(&mut self, index: usize, cx: &mut PolicyContext<'_, '_>) {
        match self.steps[index].is_rare && self.pace.surge().is_some() {
            true => self.arm(index, true, cx),
            false => self.rest_step(index, cx.now, cx),
        }
    }

    fn rest_step(&mut self, index: usize, ends_ns: u64, cx: &mut PolicyContext<'_, '_>) {
        let (least_ns, most_ns) = RECURRENCE_GAPS_NS[usize::from(self.steps[index].is_rare)];
        let gap_ns = log_uniform_over(cx.stream(STREAM), least_ns, most_ns);
        self.resting.push(RestingStep {
            index,
            ends_ns,
            until_ns: end_of_rest(cx.now, ends_ns).max(ends_ns + gap_ns),
        });
    }

    /// Lets a step whose trap was disarmed wait for its call again as soon as it may.
    pub(super) fn postpone_step(&mut self, index: usize) {
        self.resting.push(RestingStep {
            index,
            ends_ns: 0,
            until_ns: 0,
        });
    }

    /// Lets the steps that have rested for long enough wait for their moments again.
    pub(super) fn wake_steps(&mut self, cx: &mut PolicyContext<'_, '_>) {
        if self.is_suspended(cx) || self.pace.is_finishing() {
            return;
        }
        let writes = &cx.executor.acknowledgements;
        let is_due = |it: &mut RestingStep| {
            let step = self.steps[it.index];
            // Many calls come all the time, so faults at them could keep a system from its other work.
            let has_room = !step.is_at_call()
                || !self.pace.is_disturbed(cx.now)
                    && (step.is_rare || cx.now >= self.routine_rest_ns);
            has_room && cx.now >= it.until_ns && writes.has_one_since(it.ends_ns)
        };
        for RestingStep { index, .. } in Vec::from_iter(self.resting.extract_if(.., is_due)) {
            let step = self.steps[index];
            if step.is_at_call() {
                let is_for_all = step.is_rare || cx.stream(STREAM).below(2) == 0;
                self.arm(index, is_for_all, cx);
            } else if let Some(node) = cx.draw_in_role(step) {
                self.recur(index, node, cx);
            }
        }
    }

    /// Starts a step's action, and stalls the trapped call. Otherwise the work would be over before the
    /// server gets to the action.
    pub(super) fn maintain(&mut self, index: usize, node: usize, cx: &mut PolicyContext<'_, '_>) {
        if strike::strike(self.steps[index].fault, node, true, cx).is_none() {
            return;
        }
        self.recurrences.push(index);
        if TrialFault::HOLD.is_permitted(cx.plan, node)
            && cx.try_start_on(node, &hold(SEQUENCE, MAINTENANCE_HOLD_NS))
        {
            self.pace.disturb(cx.now + MAINTENANCE_HOLD_NS);
        }
    }

    pub(super) fn recur(&mut self, index: usize, node: usize, cx: &mut PolicyContext<'_, '_>) {
        if self.recurrences.len() >= MAX_STRIKES {
            return;
        }
        let step = self.steps[index];
        let Some(strike) = strike::strike(step.fault, node, true, cx) else {
            return self.rest_step(index, cx.now, cx);
        };
        self.recurrences.push(index);
        self.recorder.cause.get_or_insert(strike.fault);
        self.rest_step(index, strike.until_ns, cx);
        if step.is_at_call() {
            self.pace.disturb(strike.until_ns);
            if !step.is_rare {
                self.routine_rest_ns = end_of_rest(cx.now, strike.until_ns);
            }
            // A trap that stops a node is a fault too, even if nothing strikes there.
            let others = self
                .traps
                .disarm(|it| self.steps[*it].recurs(), cx.executor);
            others.into_iter().for_each(|it| self.postpone_step(it));
        }
        if self.sequel.is_none() && cx.stream(STREAM).below(RECURRING_SEQUEL_ODDS) == 0 {
            self.draw_sequel(&strike, true, cx);
        }
    }
}
