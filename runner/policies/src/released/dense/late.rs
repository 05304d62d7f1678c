//! A late message: the data of one connection waits while the timeline goes on, and arrives just after an
//! election, a reconnection or a restart.

use super::super::SEQUENCE;
use super::{DenseStep, MS, PlannedStrike};
use crate::PolicyContext;
use crate::released::aimed::AimedFaults;
use chaosrun_faults::log_uniform_over;

/// The most rare activities or new connections that the data waits for.
const MAX_CUES: u64 = 6;
/// The range of the time by which half of the messages miss their cue. The first write after a fault can
/// succeed long before the sender and the receiver talk to each other again.
const DELAY_NS: (u64, u64) = (20 * MS, 2_000 * MS);

/// When held data arrives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReleaseCue {
    /// After this many rare activities of servers, such as the lines of an election.
    Reactions(u64),
    /// After servers have accepted this many connections.
    Connections(u64),
    /// At the first write after the next fault has begun, or after it has at this time.
    Failover(Option<u64>),
    /// Once the system has recovered from the next fault.
    Recovery,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct LateMessage {
    fault: u64,
    cue: ReleaseCue,
}

impl LateMessage {
    pub const fn on_connection(&mut self) {
        if let ReleaseCue::Connections(left) = &mut self.cue {
            *left = left.saturating_sub(1);
        }
    }

    pub const fn on_next_fault(&mut self, at: u64) {
        if let ReleaseCue::Failover(began_ns @ None) = &mut self.cue {
            *began_ns = Some(at);
        }
    }
}

impl AimedFaults {
    /// Draws the end of the hold `fault`, and mostly plans a fault of its `sender` that makes its data stale.
    pub(super) fn follow_late_message(
        &mut self,
        at: u64,
        fault: u64,
        sender: usize,
        cx: &mut PolicyContext<'_, '_>,
    ) {
        self.dense.overlapped.insert(fault);
        let steps = [DenseStep::Partition, DenseStep::Pause, DenseStep::Crash];
        let mut next = self.draw_dense_step(at, &steps, cx);
        let stream = cx.stream(SEQUENCE);
        if next.is_some() && stream.below(4) == 0 {
            next = None;
        }
        let cue = match stream.below(if next.is_some() { 6 } else { 2 }) {
            0 => ReleaseCue::Reactions(stream.range(1, MAX_CUES)),
            1 => ReleaseCue::Connections(stream.range(1, MAX_CUES)),
            2 | 3 => ReleaseCue::Failover(None),
            _ => ReleaseCue::Recovery,
        };
        self.dense
            .planned
            .extend(next.map(|step| PlannedStrike::drawn(step, sender)));
        self.dense.late_message = Some(LateMessage { fault, cue });
    }

    pub(super) fn check_late_message(
        &mut self,
        at: u64,
        has_reacted: bool,
        cx: &mut PolicyContext<'_, '_>,
    ) {
        let Some(LateMessage { fault, cue }) = &mut self.dense.late_message else {
            return;
        };
        let is_due = match cue {
            ReleaseCue::Reactions(left) => {
                *left = left.saturating_sub(has_reacted.into());
                *left == 0
            }
            ReleaseCue::Connections(left) => *left == 0,
            ReleaseCue::Failover(began_ns) => {
                began_ns.is_some_and(|ns| cx.executor.acknowledgements.has_one_since(ns))
            }
            ReleaseCue::Recovery => false,
        };
        if is_due || !cx.executor.active().contains_key(fault) {
            let fault = *fault;
            self.dense.late_message = None;
            self.release_late_message(at, fault, cx);
        }
    }

    pub(super) fn release_late_message_after_recovery(
        &mut self,
        at: u64,
        cx: &mut PolicyContext<'_, '_>,
    ) {
        if let Some(late) = self
            .dense
            .late_message
            .take_if(|late| late.cue == ReleaseCue::Recovery)
        {
            self.release_late_message(at, late.fault, cx);
        }
    }

    fn release_late_message(&mut self, at: u64, fault: u64, cx: &mut PolicyContext<'_, '_>) {
        let stream = cx.stream(SEQUENCE);
        if stream.below(2) == 0 {
            return cx.end_fault(fault);
        }
        let delay_ns = log_uniform_over(stream, DELAY_NS.0, DELAY_NS.1);
        cx.executor.end_fault_at(at + delay_ns, fault);
    }
}
