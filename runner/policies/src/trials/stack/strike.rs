//! Turns the classes of a stack into the faults that start, and decides how long they last.

use chaosrun_faults::{log_uniform_over, one_of, peer_of};
use chaosrun_language::plan::fault::{
    ClockAction, ConnectionFilter, FaultEffect, FaultGenerator, FaultSpec, FaultTarget, NodePick,
    OperationAction, ProcessAction,
};
use chaosrun_language::scenario::vocab::{FaultKind, ProcessKind};
use chaosrun_vmm::tape::Stream;

use super::StackFault;
use super::weights::SHORTEST_OUTAGE_S;
use crate::PolicyContext;
use crate::released::SEQUENCE;
use crate::schedule::hold;
use crate::trials::strike::{Ending, HeldFault, can_hit, longest_ns};
use crate::trials::{MS, STREAM, TrialAim, TrialFault};

/// The timeouts of requests that services commonly use, in milliseconds and in ascending order.
const TIMEOUTS_MS: [u64; 6] = [1_000, 1_000, 1_000, 2_000, 3_000, 5_000];
/// The time after such a timeout in which a retry does its work.
const RETRY_MS: (u64, u64) = (300, 900);
/// How long a fault lasts once its request or reply has been sent, and how long it waits for a reply.
const SENDING_NS: u64 = 200 * MS;
const REPLY_NS: u64 = 4_000 * MS;
const SPLIT_NS: u64 = 1_500 * MS;
const RESTART_NS: (u64, u64) = (MS, 200 * MS);
const BRIEF_GRACE_NS: (u64, u64) = (50 * MS, 2_000 * MS);
/// The time that init may take to report the end of a program.
const STOP_SLACK_NS: u64 = 1_000 * MS;
/// How long a dependency stays down after a service has had the time to start.
const ABSENCE_NS: u64 = 5_000 * MS;
/// A server that has done the work can still fail, or a proxy give up on it. But the last status says that
/// no work was done.
const STATUSES: [u16; 6] = [500, 502, 503, 503, 504, 429];

/// Draws a time that covers a timeout and the start of a retry.
fn draw_timeout(stream: &mut Stream) -> u64 {
    draw_timeout_among(&TIMEOUTS_MS, stream)
}

fn draw_timeout_among(timeouts_ms: &[u64], stream: &mut Stream) -> u64 {
    let timeout_ms = timeouts_ms[stream.below(timeouts_ms.len() as u64) as usize];
    (timeout_ms + stream.range(RETRY_MS.0, RETRY_MS.1)) * MS
}

/// Draws the time of a class that clusters have too, and what it waits for after that.
pub(in crate::trials) fn draw_length(fault: TrialFault, stream: &mut Stream) -> (u64, Ending) {
    match fault {
        TrialFault::LongKill => (draw_timeout(stream), Ending::Restart),
        _ if fault.is_crash() => (
            log_uniform_over(stream, RESTART_NS.0, RESTART_NS.1),
            Ending::Restart,
        ),
        _ => (draw_timeout(stream), Ending::Time),
    }
}

/// Starts a fault of a stack's class, or a graceful restart, if it can start. A service takes up to
/// `start_ns` to start. The load goes on while a request waits, so the first trials outlast only the shortest
/// timeout.
pub(in crate::trials) fn strike(
    fault: TrialFault,
    (node, aim): (usize, TrialAim),
    start_ns: u64,
    is_early_trial: bool,
    cx: &mut PolicyContext<'_, '_>,
) -> Option<HeldFault> {
    let (generator, kind) = fault.generator(cx.plan, node)?;
    if !can_hit(kind, node, cx) {
        return None;
    }
    let mut strike = StackStrike {
        generator,
        node,
        longest_ns: longest_ns(generator, cx),
        cx,
    };
    let downtime_ns = strike.cx.plan.faults.deployment.downtime_ns;
    let first_id = strike.cx.executor.next_fault_id();
    let stop = Ending::Stop(strike.cx.executor.nodes().stops(node));
    let (length_ns, ending) = match (fault, aim) {
        (TrialFault::Stack(StackFault::BriefStop), _) => {
            let stream = strike.cx.stream(STREAM);
            let grace_ns = log_uniform_over(stream, BRIEF_GRACE_NS.0, BRIEF_GRACE_NS.1);
            (strike.stop(grace_ns)?, stop)
        }
        (TrialFault::Stack(StackFault::StartWithoutPeer), TrialAim::Peer(peer)) => {
            (strike.start_without(peer, start_ns)?, Ending::Restart)
        }
        (TrialFault::Stack(StackFault::LongOutage), TrialAim::Lasting(seconds)) => {
            let length_ns = downtime_ns.min(u64::from(seconds) * 1_000 * MS);
            (strike.kill(node, length_ns)?, Ending::Restart)
        }
        (TrialFault::Stack(StackFault::LongPause), _) => {
            let length_ns = downtime_ns.min(u64::from(SHORTEST_OUTAGE_S) * 1_000 * MS);
            (strike.pause(kind, length_ns)?, Ending::Time)
        }
        (TrialFault::Stack(StackFault::ClockStep), _) => (strike.step_date()?, Ending::Time),
        (TrialFault::Stack(StackFault::SplitMessages), _) => (strike.split()?, Ending::Time),
        (TrialFault::Stack(StackFault::SlowLookup), _) => (strike.hold_call()?, Ending::Time),
        (TrialFault::Stack(own), _) if is_early_trial => {
            strike.hit_request(own, &TIMEOUTS_MS[..1])?
        }
        (TrialFault::Stack(own), _) => strike.hit_request(own, &TIMEOUTS_MS)?,
        _ => (strike.stop(strike.cx.plan.stop_grace_ns(node))?, stop),
    };
    let is_open = matches!(ending, Ending::Stop(_) | Ending::Reply { .. });
    let started = cx.executor.active().range(first_id..).map(|(id, _)| *id);
    Some(HeldFault {
        fault,
        node,
        ids: started.filter(|_| is_open).collect(),
        began_ns: cx.now,
        until_ns: if is_open { cx.now } else { cx.now + length_ns },
        ending,
        patience_ns: length_ns,
        is_background: false,
    })
}

/// Each method starts faults that end by themselves, and returns how long they last at most.
struct StackStrike<'c, 'a, 'p> {
    generator: &'p FaultGenerator,
    node: usize,
    /// The longest time that the generator allows.
    longest_ns: u64,
    cx: &'c mut PolicyContext<'a, 'p>,
}

impl StackStrike<'_, '_, '_> {
    fn start(&mut self, node: usize, action: FaultEffect, duration_ns: Option<u64>) -> Option<u64> {
        let spec = FaultSpec {
            name: SEQUENCE.to_owned(),
            action,
            duration: duration_ns.map(|ns| (ns, ns).into()),
            surge: None,
        };
        (self.cx.try_start_on(node, &spec)).then_some(duration_ns.unwrap_or(0))
    }

    fn kill(&mut self, node: usize, downtime_ns: u64) -> Option<u64> {
        let (generator, kind) = TrialFault::KILL.generator(self.cx.plan, node)?;
        let kill = ProcessAction::ProcessKill {
            target: one_of(&generator.target.from),
            process: None,
            restart_after: Some((downtime_ns, downtime_ns).into()),
        };
        can_hit(kind, node, self.cx).then_some(())?;
        self.start(node, FaultEffect::Process(kill), None)?;
        Some(downtime_ns)
    }

    fn start_without(&mut self, peer: usize, start_ns: u64) -> Option<u64> {
        let absence_ns = match self.generator.is_open_ended {
            true => start_ns + ABSENCE_NS,
            false => self.longest_ns,
        };
        self.kill(peer, absence_ns)?;
        self.cx.schedule.is_beyond_budget = self.cx.plan.faults.deployment.any_start_order;
        let restart = self.kill(self.node, RESTART_NS.1);
        self.cx.schedule.is_beyond_budget = false;
        restart.and(Some(absence_ns))
    }

    fn stop(&mut self, grace_ns: u64) -> Option<u64> {
        let kind = FaultKind::Process(ProcessKind::ProcessRestart);
        let mut action = self.cx.draw_fault(self.generator, kind)?.action;
        if let FaultEffect::Process(ProcessAction::ProcessRestart { grace_ns: own, .. }) =
            &mut action
        {
            *own = grace_ns;
        }
        self.start(self.node, action, None)?;
        Some(grace_ns + STOP_SLACK_NS)
    }

    fn pause(&mut self, kind: FaultKind, length_ns: u64) -> Option<u64> {
        let action = self.cx.draw_fault(self.generator, kind)?.action;
        self.start(self.node, action, Some(length_ns))
    }

    fn hold_call(&mut self) -> Option<u64> {
        let length_ns = draw_timeout(self.cx.stream(STREAM)).min(self.longest_ns);
        self.start(self.node, hold(SEQUENCE, length_ns).action, Some(length_ns))
    }

    fn step_date(&mut self) -> Option<u64> {
        let most_ns = self.cx.plan.faults.deployment.clock_step_ns.cast_signed();
        let stream = self.cx.stream(STREAM);
        let skew = ClockAction::ClockSkew {
            target: one_of(&self.generator.target.from),
            by_ns: [most_ns, -most_ns][stream.below(2) as usize],
        };
        let length_ns = draw_timeout(stream);
        self.start(self.node, FaultEffect::Clock(skew), Some(length_ns))
    }

    /// A load's own requests are split too, but not the replies that it judges.
    fn split(&mut self) -> Option<u64> {
        let target = FaultTarget {
            from: "all".to_owned(),
            pick: NodePick::All,
        };
        let connection = ConnectionFilter {
            target,
            to: self.generator.target.from.clone(),
            port: None,
        };
        let split = OperationAction::ConnectionSplit {
            connection,
            at: None,
        };
        self.start(self.node, FaultEffect::Operation(split), Some(SPLIT_NS))
    }

    fn hit_request(&mut self, fault: StackFault, timeouts_ms: &[u64]) -> Option<(u64, Ending)> {
        use StackFault::{
            Conflict, FailedReply, LateReply, LateRequest, LostReply, LostRequest, Overload,
        };
        let plan = self.cx.plan;
        let call = self.cx.executor.trapped_call()?;
        let (server, port) = (peer_of(plan, call)?, call.call.port?);
        TrialFault::Stack(fault).generator(plan, server)?;
        let services = &self.generator.target.from;
        let connection = ConnectionFilter {
            target: one_of(services),
            to: services.clone(),
            port: None,
        };
        let stream = self.cx.stream(STREAM);
        let timeout_ns = draw_timeout_among(timeouts_ms, stream);
        let statuses = STATUSES.len() as u64 - u64::from(fault == FailedReply);
        let action = match fault {
            LostRequest | LostReply => OperationAction::ConnectionReset { connection },
            LateRequest | LateReply => OperationAction::ConnectionHold { connection },
            Conflict => OperationAction::SqlError {
                connection,
                deadlock: stream.below(2) == 0,
            },
            _ => OperationAction::HttpError {
                connection,
                status: STATUSES[stream.below(statuses) as usize],
                handled: fault == FailedReply,
                times: if fault == Overload { 1_000 } else { 1 },
            },
        };
        let reply = |linger_ns| Ending::Reply {
            server,
            port,
            linger_ns,
        };
        let (length_ns, ending) = match fault {
            LateRequest => (timeout_ns, Ending::Time),
            Overload => (2 * timeout_ns, Ending::Time),
            LateReply => (REPLY_NS + timeout_ns, reply(timeout_ns)),
            LostReply | FailedReply => (REPLY_NS, reply(SENDING_NS)),
            _ => (SENDING_NS, Ending::Time),
        };
        let length_ns = length_ns.min(self.longest_ns);
        let sender = match fault {
            LostReply | LateReply => server,
            _ => self.node,
        };
        self.start(sender, FaultEffect::Operation(action), Some(length_ns))?;
        Some((length_ns, ending))
    }
}
