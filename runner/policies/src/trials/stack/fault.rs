//! The faults that deployments and dependencies have, and what in a plan allows them.

use chaosrun_language::plan::Plan;
use chaosrun_language::plan::model::RestartPolicy;
use chaosrun_language::scenario::vocab::{ClockKind, FaultKind, OperationFaultKind};

use crate::trials::TrialFault;

/// A class of faults that only the trials of a stack have. Those of a request hit the trapped one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StackFault {
    /// A reset of the connection, before the server has got the request.
    LostRequest,
    /// The same once it has handled the request.
    LostReply,
    /// The request arrives after a common timeout.
    LateRequest,
    /// Its reply does.
    LateReply,
    /// An HTTP error instead of the request.
    Rejection,
    /// An HTTP error instead of its reply.
    FailedReply,
    /// HTTP errors for all requests to the server, for some seconds.
    Overload,
    /// All messages to the services arrive in two parts.
    SplitMessages,
    /// A stop signal, and a kill if the service has not exited soon.
    BriefStop,
    /// A restart while a service that it depends on is down.
    StartWithoutPeer,
    /// A kill that outlasts common limits on retries.
    LongOutage,
    /// A pause that outlasts common leases.
    LongPause,
    /// A step of the date, and soon one back.
    ClockStep,
    /// A deadlock or a serialization failure, which rolls the transaction back.
    Conflict,
    /// DNS answers after a common timeout.
    SlowLookup,
}

impl StackFault {
    pub(in crate::trials) const ALL: [Self; 15] = [
        Self::LostRequest,
        Self::LostReply,
        Self::LateRequest,
        Self::LateReply,
        Self::Rejection,
        Self::FailedReply,
        Self::Overload,
        Self::SplitMessages,
        Self::BriefStop,
        Self::StartWithoutPeer,
        Self::LongOutage,
        Self::LongPause,
        Self::ClockStep,
        Self::Conflict,
        Self::SlowLookup,
    ];

    /// The classes of which a node must allow one.
    pub(in crate::trials) fn implied_by(self, plan: &Plan, node: usize) -> &'static [TrialFault] {
        use OperationFaultKind::{
            CallHold, ConnectionHold, ConnectionReset, ConnectionSplit, HttpError, SqlError,
        };
        let promises = plan.faults.deployment;
        let is_hit_by = |kind| !plan.is_spared_from(node, FaultKind::Operation(kind));
        let (is_promised, classes): (_, &[_]) = match self {
            Self::LostRequest | Self::LostReply => {
                (is_hit_by(ConnectionReset), &[TrialFault::Isolate])
            }
            Self::LateRequest | Self::LateReply => {
                (is_hit_by(ConnectionHold), &[TrialFault::Isolate])
            }
            Self::SplitMessages => (is_hit_by(ConnectionSplit), &[TrialFault::Isolate]),
            Self::Rejection | Self::FailedReply | Self::Overload => (
                promises.error_replies && is_hit_by(HttpError),
                &[TrialFault::Isolate],
            ),
            Self::Conflict => (
                promises.error_replies && is_hit_by(SqlError),
                &[TrialFault::Isolate],
            ),
            Self::SlowLookup => (is_hit_by(CallHold), &[TrialFault::PAUSE]),
            Self::BriefStop => (
                TrialFault::KILL.is_permitted(plan, node),
                &[TrialFault::RESTART],
            ),
            Self::StartWithoutPeer => {
                let least = 2 - u64::from(promises.any_start_order);
                let has_room = plan.faults.budget.nodes.is_none_or(|most| most >= least);
                (
                    has_room && restarts_by_itself(plan, node),
                    &[TrialFault::KILL],
                )
            }
            Self::LongOutage => (promises.downtime_ns > 0, &[TrialFault::KILL]),
            Self::LongPause => (
                promises.downtime_ns > 0,
                &[TrialFault::PROCESS_PAUSE, TrialFault::PAUSE],
            ),
            Self::ClockStep => (
                promises.clock_step_ns > 0
                    && !plan.is_spared_from(node, FaultKind::Clock(ClockKind::ClockSkew)),
                &[TrialFault::PAUSE],
            ),
        };
        match is_promised && super::has_stack_trials(plan) {
            true => classes,
            false => &[],
        }
    }

    /// Whether it hits a request's connection, and so both of its ends.
    pub(in crate::trials) const fn hits_connection(self) -> bool {
        use StackFault::{
            Conflict, FailedReply, LateReply, LateRequest, LostReply, LostRequest, Overload,
            Rejection,
        };
        matches!(
            self,
            LostRequest
                | LostReply
                | LateRequest
                | LateReply
                | Rejection
                | FailedReply
                | Overload
                | Conflict
        )
    }

    pub(in crate::trials) const fn name(self) -> &'static str {
        match self {
            Self::LostRequest => "lost request",
            Self::LostReply => "lost reply",
            Self::LateRequest => "late request",
            Self::LateReply => "late reply",
            Self::Rejection => "error before the handler",
            Self::FailedReply => "error after the handler",
            Self::Overload => "errors for every retry",
            Self::SplitMessages => "split messages",
            Self::BriefStop => "brief stop",
            Self::StartWithoutPeer => "start without a dependency",
            Self::LongOutage => "long outage",
            Self::LongPause => "long pause",
            Self::ClockStep => "step of the date",
            Self::Conflict => "conflict",
            Self::SlowLookup => "slow lookup",
        }
    }
}

/// Without a restart policy, only `docker compose up` starts a service, and that keeps to `depends_on`.
fn restarts_by_itself(plan: &Plan, node: usize) -> bool {
    let mut programs = plan
        .nodes
        .get(node)
        .into_iter()
        .flat_map(|it| &it.workloads);
    programs
        .all(|it| (plan.guests.get(&it.guest)).is_some_and(|it| it.restart != RestartPolicy::Never))
}
