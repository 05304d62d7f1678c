//! Turns a class of faults into the faults that start, and decides how long they last.

use chaosrun_chance::Chance;
use chaosrun_faults::{log_uniform_over, one_of};
use chaosrun_language::plan::fault::{
    ActionUse, ClockAction, ConnectionFilter, CrashState, FaultEffect, FaultGenerator, FaultSpec,
    InjectableError, NetworkAction, NodeAction, NodePick, OperationAction, PartitionLayout,
    PartitionShape, ProcessAction, WriteSurge,
};
use chaosrun_language::scenario::vocab::{
    ClockKind, DiskKind, Family, FaultKind, NetworkKind, NodeKind, ProcessKind,
};

use super::{MS, STREAM, TrialFault, stack};
use crate::PolicyContext;
use crate::released::SEQUENCE;
use crate::schedule::hold;

/// The longest fault, if its block leaves that open.
const OPEN_ENDED_NS: u64 = 10_000 * MS;
/// The range of a fault that should end before the system's timeouts, or around them.
const BRIEF_NS: (u64, u64) = (20 * MS, 1_000 * MS);
/// The range of one that should outlast them.
const LONG_NS: (u64, u64) = (400 * MS, 3_000 * MS);
/// The range of a stalled call that should outlast them. No failover shows that it has.
const STALL_NS: (u64, u64) = (1_000 * MS, 3_000 * MS);
/// A quick restart comes while the peers still rely on the node's earlier state.
const QUICK_RESTART_NS: (u64, u64) = (MS, 64 * MS);
/// The range of a wait for the system's own work, unless a fault at one of its moments ends that.
const WAIT_NS: (u64, u64) = (1_500 * MS, 4_000 * MS);
/// One in this many outages is brief, and one in as many lets the next steps begin while it lasts.
const BRIEF_ODDS: u64 = 3;
/// One in this many lasts through further turns, until the system has taken a number of writes in the range.
const LASTING_ODDS: u64 = 6;
const LASTING_WRITES: (u64, u64) = (32, 512);

/// What a fault waits for, once its drawn time is over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    Time,
    /// The system serves without the node, or has had all the time that it may take.
    Failover,
    /// This many writes of the run have succeeded.
    Writes(u64),
    /// The node's programs are back.
    Restart,
    /// They have been stopped more often than this.
    Stop(u64),
    /// This server has replied on this port, which ends the fault after this time.
    Reply {
        server: usize,
        port: u16,
        linger_ns: u64,
    },
}

/// A fault that has started, and what else has started with it.
#[derive(Debug, Clone)]
pub(super) struct HeldFault {
    pub fault: TrialFault,
    pub node: usize,
    /// The parts that the trial may end.
    pub ids: Vec<u64>,
    pub began_ns: u64,
    /// When its drawn time is over.
    pub until_ns: u64,
    pub ending: Ending,
    /// How long the system may take to serve during it.
    pub patience_ns: u64,
    /// Whether the next steps may begin while it lasts.
    pub is_background: bool,
}

impl HeldFault {
    /// A time without a fault.
    pub fn wait(node: usize, cx: &mut PolicyContext<'_, '_>) -> Self {
        Self {
            fault: TrialFault::Wait,
            node,
            ids: Vec::new(),
            began_ns: cx.now,
            until_ns: cx.now + cx.stream(STREAM).range(WAIT_NS.0, WAIT_NS.1),
            ending: Ending::Time,
            patience_ns: 0,
            is_background: false,
        }
    }
}

/// Starts a fault of a class at a node, if it can start. Unless it `is_timed`, the caller has to end it.
pub(super) fn strike(
    fault: TrialFault,
    node: usize,
    is_timed: bool,
    cx: &mut PolicyContext<'_, '_>,
) -> Option<HeldFault> {
    // Only a program whose kernel has kept running finds all late input waiting at once when it resumes.
    let is_process_pause = matches!(fault, TrialFault::PAUSE | TrialFault::PausePeer)
        && TrialFault::PROCESS_PAUSE.is_permitted(cx.plan, node)
        && cx.stream(STREAM).below(2) == 0;
    let class = if is_process_pause {
        TrialFault::PROCESS_PAUSE
    } else {
        fault
    };
    let (generator, kind) = class.generator(cx.plan, node)?;
    if !can_hit(kind, node, cx) {
        return None;
    }
    let longest_ns = longest_ns(generator, cx);
    let least_ns = if generator.is_open_ended {
        MS
    } else {
        generator.duration.min_ns
    };
    let (length_ns, ending, is_background) = draw_length(fault, kind, cx);
    let length_ns = length_ns.max(least_ns).min(longest_ns);

    let outer = cx.schedule.victim.replace(node);
    let spec = cx.draw_fault(generator, kind);
    cx.schedule.victim = outer;
    let mut spec = spec?;
    SEQUENCE.clone_into(&mut spec.name);
    let most_ns = if is_timed { length_ns } else { longest_ns };
    spec.duration = spec.duration.and(Some((most_ns, most_ns).into()));
    spec.surge = fault.surge_writes().map(|_| WriteSurge { writes: None });
    match fault {
        TrialFault::HOLD => spec = hold(SEQUENCE, length_ns),
        TrialFault::ERROR | TrialFault::RESET | TrialFault::LateMessage => {
            spec.action = FaultEffect::Operation(operation(fault, generator, cx)?);
            spec.duration = spec.duration.filter(|_| fault != TrialFault::ERROR);
        }
        _ => shape(
            &mut spec.action,
            fault,
            &generator.target.from,
            length_ns,
            cx,
        ),
    }
    let first_id = cx.executor.next_fault_id();
    if !cx.try_start_on(node, &spec) {
        return None;
    }
    if ending == Ending::Failover && !is_timed {
        drift_apart(node, generator, &spec, cx);
    }
    let started = cx.executor.active().range(first_id..);
    let own = started.filter(|(_, it)| it.source == SEQUENCE && it.event.max_duration_ns.is_some());
    Some(HeldFault {
        fault,
        node,
        ids: own.map(|(id, _)| *id).collect(),
        began_ns: cx.now,
        until_ns: cx.now + length_ns,
        ending,
        patience_ns: generator.duration.max_ns,
        is_background,
    })
}

/// The longest time that a fault of this block may last from now on.
pub(super) fn longest_ns(generator: &FaultGenerator, cx: &PolicyContext<'_, '_>) -> u64 {
    // TCP needs as long again to resume, which must not use up the quiet period.
    let left_ns = cx.executor.quiet_from_ns().saturating_sub(cx.now) / 2;
    let open_ns = OPEN_ENDED_NS.min(left_ns) * u64::from(generator.is_open_ended);
    generator.duration.max_ns.max(open_ns)
}

/// Whether a node is in a state for a kind of fault. Otherwise the fault would choose another node.
pub(super) fn can_hit(kind: FaultKind, node: usize, cx: &PolicyContext<'_, '_>) -> bool {
    let nodes = cx.executor.nodes();
    cx.is_possible(kind)
        && match kind {
            FaultKind::Process(ProcessKind::Join) => true,
            FaultKind::Network(_) => nodes.is_up(node),
            FaultKind::Node(NodeKind::Kill | NodeKind::PowerLoss) => {
                nodes.is_up(node) && !nodes.is_booting(node)
            }
            _ => nodes.accepts_requests(node),
        }
}

/// Draws a fault's time, what it waits for after that, and whether the next steps may begin meanwhile.
fn draw_length(
    fault: TrialFault,
    kind: FaultKind,
    cx: &mut PolicyContext<'_, '_>,
) -> (u64, Ending, bool) {
    if cx.schedule.index.is_stack {
        let (length_ns, ending) = stack::draw_length(fault, cx.stream(STREAM));
        return (length_ns, ending, false);
    }
    let writes = cx.executor.acknowledgements.count();
    let stream = cx.stream(STREAM);
    let (is_brief, is_background) = (stream.below(BRIEF_ODDS) == 0, stream.below(BRIEF_ODDS) == 0);
    let is_lasting = stream.below(LASTING_ODDS) == 0;
    let is_outage = matches!(
        kind,
        FaultKind::Network(NetworkKind::Partition)
            | FaultKind::Node(NodeKind::Pause)
            | FaultKind::Process(ProcessKind::ProcessPause)
    );
    let mut draw = |(least_ns, most_ns)| log_uniform_over(stream, least_ns, most_ns);
    match fault {
        _ if let Some(count) = fault.surge_writes() => (0, Ending::Writes(writes + count), false),
        TrialFault::LongestKill => (u64::MAX, Ending::Restart, true),
        TrialFault::LongestIsolation => (u64::MAX, Ending::Time, true),
        TrialFault::LongKill => (draw(LONG_NS), Ending::Restart, is_background),
        _ if fault.is_crash() => (draw(QUICK_RESTART_NS), Ending::Restart, false),
        TrialFault::HOLD => (
            draw(if is_brief { BRIEF_NS } else { STALL_NS }),
            Ending::Time,
            false,
        ),
        TrialFault::ERROR | TrialFault::RESET => {
            (draw(QUICK_RESTART_NS).max(4 * MS), Ending::Time, false)
        }
        TrialFault::LateMessage => (draw(LONG_NS), Ending::Time, false),
        TrialFault::Action(_) => (draw(BRIEF_NS), Ending::Time, false),
        _ if is_outage && is_lasting => (
            draw(LONG_NS),
            Ending::Writes(writes + draw(LASTING_WRITES)),
            true,
        ),
        _ if is_outage && is_brief => (draw(BRIEF_NS), Ending::Time, false),
        _ if is_outage => (draw(LONG_NS), Ending::Failover, is_background),
        _ if kind.family() == Family::Disk && kind != FaultKind::Disk(DiskKind::DiskSlow) => {
            (draw(BRIEF_NS), Ending::Time, false)
        }
        // The rest stop no node, and matter most together with other faults.
        _ => (draw(LONG_NS), Ending::Time, true),
    }
}

/// The fault of the trapped call, or of its connection.
fn operation(
    fault: TrialFault,
    generator: &FaultGenerator,
    cx: &mut PolicyContext<'_, '_>,
) -> Option<OperationAction> {
    let set = &generator.target.from;
    let target = one_of(set);
    if fault == TrialFault::ERROR {
        let call = cx.executor.trapped_call()?.call.kind.name();
        let errors = [
            ("EIO", DiskKind::DiskWriteError),
            ("ENOSPC", DiskKind::DiskFull),
        ]
        .into_iter();
        let errors = Vec::from_iter(errors.filter(|(name, kind)| {
            generator.kinds.contains(&FaultKind::Disk(*kind))
                && InjectableError::from_name(name).is_some_and(|it| it.calls.contains(&call))
        }));
        let (error, _) = errors.get(cx.stream(STREAM).below(errors.len() as u64) as usize)?;
        let error = (*error).to_owned();
        return Some(OperationAction::CallError { target, error });
    }
    let connection = |to: &str| ConnectionFilter {
        target: target.clone(),
        to: to.to_owned(),
        port: None,
    };
    Some(match fault {
        TrialFault::RESET => OperationAction::ConnectionReset {
            connection: connection("all"),
        },
        _ => OperationAction::ConnectionHold {
            connection: connection(set),
        },
    })
}

/// Sets the parameters of a drawn fault that its class determines.
fn shape(
    action: &mut FaultEffect,
    fault: TrialFault,
    set: &str,
    downtime_ns: u64,
    cx: &mut PolicyContext<'_, '_>,
) {
    let downtime = Some((downtime_ns, downtime_ns).into());
    match action {
        // Clients keep reaching the node, so that they can see it misbehave.
        FaultEffect::Network(NetworkAction::Partition { split, one_way, .. }) => {
            let among = set.to_owned();
            *one_way = fault == TrialFault::Mute;
            let shape = match fault {
                TrialFault::Deafen => Some(PartitionShape::Inbound),
                TrialFault::CutLink => Some(PartitionShape::Link),
                _ => None,
            };
            let target = one_of(set);
            *split = match shape {
                Some(shape) => PartitionLayout::Partial { shape, among },
                None if fault == TrialFault::Split => PartitionLayout::Groups { count: 2, among },
                None => PartitionLayout::Isolate { target, among },
            };
        }
        FaultEffect::Node(NodeAction::PowerLoss {
            target,
            restart_after,
            torn,
            keep,
            ..
        }) => {
            *restart_after = downtime;
            if fault == TrialFault::Blackout {
                target.pick = NodePick::All;
            }
            // A flush keeps some of its pages. Elsewhere, losing all unflushed writes shows the most.
            let pages = cx
                .executor
                .trapped_call()
                .map_or(0, |it| it.unflushed_pages);
            let stream = cx.stream(STREAM);
            if pages > 0 {
                let length = pages.min(32) as u8;
                let bits = stream.below(1 << length) as u32;
                *keep = Some(CrashState::Pattern { bits, length });
            } else if stream.below(4) != 0 {
                (*torn, *keep) = (Chance::NEVER, Some(CrashState::First(0)));
            }
        }
        FaultEffect::Node(NodeAction::Kill { restart_after, .. })
        | FaultEffect::Process(ProcessAction::ProcessKill { restart_after, .. }) => {
            *restart_after = downtime;
        }
        FaultEffect::Action(ActionUse::Action { id, .. }) => {
            if let TrialFault::Action(index) = fault
                && let Some(name) = cx.plan.faults.actions.keys().nth(index.into())
            {
                id.clone_from(name);
            }
        }
        _ => {}
    }
}

/// Gives `slow` the slowest promised clock and its peers the fastest, so that its leases outlast their
/// timeouts.
fn drift_apart(
    slow: usize,
    generator: &FaultGenerator,
    outage: &FaultSpec,
    cx: &mut PolicyContext<'_, '_>,
) {
    let most_ppb = generator
        .sizes
        .as_ref()
        .map_or(0, |it| it.drift_ppb)
        .cast_signed();
    for node in cx.schedule.index.node_set(&generator.target.from) {
        let drift = FaultSpec {
            action: FaultEffect::Clock(ClockAction::ClockDrift {
                target: one_of(&generator.target.from),
                by_ppb: if node == slow { -most_ppb } else { most_ppb },
            }),
            ..outage.clone()
        };
        let is_spared = cx
            .plan
            .is_spared_from(node, FaultKind::Clock(ClockKind::ClockDrift));
        if most_ppb > 0
            && cx.executor.nodes().drift(node) == 0
            && cx.executor.nodes().is_serving(node)
            && !is_spared
        {
            cx.try_start_on(node, &drift);
        }
    }
}
