//! A program without a health check may be a job, a repeated task or a service. What it does before the
//! faults tells them apart, or leaves its recovery in doubt.

use super::observation::{
    InitObservation, NodeChange, Observation, ObservationKind, ProcessExitStatus,
};

/// A process that ends this soon has done no work.
const BRIEF_NS: u64 = 2_000_000_000;

#[derive(Debug, Clone, Default)]
pub(super) struct ProgramRuns {
    /// When its process started, if it has one.
    started_ns: Option<u64>,
    /// Whether it has exited with 0 before any fault.
    pub ends_by_itself: bool,
    /// How long it ran before it failed without a fault, until it has succeeded or clearly run for longer.
    failed_after_ns: Option<u64>,
    /// Whether a fault has stopped it after it had run for a while.
    was_stopped: bool,
    has_left_at_once: bool,
}

impl ProgramRuns {
    /// Handles an observation of the node of `program`.
    pub fn observe(&mut self, program: &str, observation: &Observation<'_>, had_fault: bool) {
        let status = match &observation.kind {
            ObservationKind::Init(InitObservation::Started { process, .. })
                if process == program =>
            {
                self.started_ns = Some(observation.time_ns);
                return;
            }
            ObservationKind::Init(InitObservation::Ended {
                process,
                status,
                by_fault,
                ..
            }) if process == program => (!by_fault).then_some(*status),
            ObservationKind::Node(NodeChange::Crashed) => None,
            _ => return,
        };
        let Some(started_ns) = self.started_ns.take() else {
            return;
        };
        let uptime_ns = observation.time_ns.saturating_sub(started_ns);
        match status {
            Some(ProcessExitStatus::Code(0)) => {
                self.ends_by_itself |= !had_fault;
                self.has_left_at_once =
                    self.was_stopped && !self.ends_by_itself && uptime_ns < BRIEF_NS;
                self.failed_after_ns = None;
            }
            Some(_) if !had_fault => {
                self.failed_after_ns = self.failed_after_ns.max(Some(uptime_ns))
            }
            _ => {
                self.was_stopped |= status.is_none() && uptime_ns >= BRIEF_NS;
                self.failed_after_ns.take_if(|ns| outlasts(uptime_ns, *ns));
            }
        }
    }

    /// Why a program that could be a job may not have recovered, as a predicate.
    pub fn doubt(&self, now_ns: u64, has_listened: bool) -> Option<&'static str> {
        let uptime_ns = now_ns.saturating_sub(self.started_ns.unwrap_or(now_ns));
        if self.has_left_at_once {
            Some(
                "ran until a fault stopped it, and then exited at once; if it is a job, mark it as one",
            )
        } else {
            let is_failing = !has_listened
                && self
                    .failed_after_ns
                    .is_some_and(|ns| !outlasts(uptime_ns, ns));
            is_failing.then_some(
                "failed without a fault, and has neither succeeded nor run for longer since",
            )
        }
    }
}

/// Whether a process has outlived an earlier one by a clear margin.
pub(super) const fn outlasts(uptime_ns: u64, earlier_ns: u64) -> bool {
    uptime_ns > earlier_ns.saturating_add(earlier_ns / 4)
}
