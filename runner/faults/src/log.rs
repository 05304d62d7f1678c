//! The log of a run's requests, from which the run is replayed without any policy.
//!
//! As rr does with signals, the log stores each request with the point at which it was made: the virtual
//! time, and the executor's steps since that time began. Each input, scheduled event and cue is a step.

use serde::{Deserialize, Serialize};

use crate::{Cue, FaultExecutor, FaultRequest, RequestSource};

/// The most requests in a log. A run that makes more has none.
pub const MAX_LOGGED_REQUESTS: usize = 2_000_000;

/// Nanoseconds since power-on, and steps at that time.
type LogPosition = (u64, u64);

/// Everything that the policies of a run have asked of its executor, in order.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct InjectionLog(Vec<(LogPosition, FaultRequest)>);

impl InjectionLog {
    /// The requests, each with its time since power-on.
    pub fn requests(&self) -> impl Iterator<Item = (u64, &FaultRequest)> {
        self.0
            .iter()
            .map(|((time_ns, _), request)| (*time_ns, request))
    }
}

/// The executor's position, and its log so far.
#[derive(Debug, Clone)]
pub(crate) struct LogWriter {
    position: LogPosition,
    pub kept: Option<InjectionLog>,
}

impl LogWriter {
    pub fn new() -> Self {
        Self {
            position: (0, 0),
            kept: Some(InjectionLog::default()),
        }
    }

    pub const fn step(&mut self) {
        self.position.1 += 1;
    }

    pub fn set_time(&mut self, time_ns: u64) {
        self.step();
        self.position = self.position.max((time_ns, 0));
    }

    pub fn push(&mut self, request: impl FnOnce() -> FaultRequest) {
        match &mut self.kept {
            Some(log) if log.0.len() < MAX_LOGGED_REQUESTS => {
                log.0.push((self.position, request()))
            }
            kept => *kept = None,
        }
    }
}

/// A [`RequestSource`] that repeats the requests of a log.
#[derive(Debug, Clone)]
pub struct LogReader<'l> {
    requests: &'l [(LogPosition, FaultRequest)],
    /// How many have been made.
    done: usize,
}

impl<'l> LogReader<'l> {
    /// Reads the requests that were made before `end_ns`, in nanoseconds since power-on.
    pub fn new(log: &'l InjectionLog, end_ns: u64) -> Self {
        let count = log.0.partition_point(|((time_ns, _), _)| *time_ns < end_ns);
        Self {
            requests: &log.0[..count],
            done: 0,
        }
    }

    /// Whether all requests have been made.
    pub const fn is_at_end(&self) -> bool {
        self.done == self.requests.len()
    }

    /// The requests that have been made.
    pub fn past(&self) -> impl Iterator<Item = &'l FaultRequest> {
        self.requests[..self.done]
            .iter()
            .map(|(_, request)| request)
    }

    /// Makes the requests that are due. Policies also make some between two steps, when they observe the
    /// guests, so this must precede each input of the executor.
    pub fn catch_up(&mut self, executor: &mut FaultExecutor<'_>) {
        while let Some((position, request)) = self.requests.get(self.done)
            && *position <= executor.log.position
        {
            if !executor.can_repeat(request) {
                self.requests = &self.requests[..self.done];
                return executor.report_gap("the recorded faults do not fit this run".to_owned());
            }
            self.done += 1;
            self.repeat(request.clone(), executor);
        }
    }

    fn repeat(&mut self, request: FaultRequest, executor: &mut FaultExecutor<'_>) {
        match request {
            FaultRequest::StartFault(fault) => _ = executor.start_fault(*fault, self),
            FaultRequest::EndFault { id } => executor.end_fault(id, self),
            FaultRequest::EndFaultAt { at_ns, id } => executor.end_fault_at(at_ns, id),
            FaultRequest::SkipFault { source, action } => executor.skip_fault(&source, &action),
            FaultRequest::SetTimer { at_ns } => _ = executor.set_timer(at_ns),
            FaultRequest::CancelTimer(id) => executor.cancel_timer(id),
            FaultRequest::ArmTrap { nodes, trap } => _ = executor.arm_trap(&nodes, *trap),
            FaultRequest::RearmTrap { node, id, trap } => executor.rearm_trap(node, id, *trap),
            FaultRequest::DisarmTrap { id } => executor.disarm_trap(id),
            FaultRequest::InterruptVcpu { node, vcpu } => executor.interrupt_vcpu(node, vcpu),
            FaultRequest::PollWrites(is_on) => executor.poll_writes(is_on),
            FaultRequest::MoveQuietPeriod { start_ns } => executor.move_quiet_period(start_ns),
            FaultRequest::CountFiring(block) => executor.count_firing(&block),
            FaultRequest::CountSite(site) => executor.count_site(site),
            FaultRequest::ReportGap(why) => executor.report_gap(why),
        }
    }
}

impl<'p> RequestSource<'p> for LogReader<'_> {
    fn on_cue(&mut self, _: Cue<'_>, executor: &mut FaultExecutor<'p>) {
        self.catch_up(executor);
    }
}
