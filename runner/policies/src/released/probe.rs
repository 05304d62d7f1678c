//! Probes: single faults that a search injects at a call site or a flush.
//!
//! The search only counts its attempts at each site. This module decides which fault an attempt is.

use crate::released::aimed::{AimedFaults, TrapPurpose};
use crate::schedule::hold;
use crate::{PolicyContext, TapePolicy, is_crash};
use chaosrun_faults::{log_uniform_over, one_of};
use chaosrun_vmm::trace::{CallEvent, CallKind, CallPhase, CallTrap};

use super::crash_states::crashes_of_attempt;
use super::permits::{FaultPermit, PermitSource};
use chaosrun_language::plan::ModelRule;
use chaosrun_language::plan::fault::{
    ConnectionFilter, FaultEffect, FaultSpec, InjectableError, NodeAction, NodePick,
    OperationAction,
};
use chaosrun_language::plan::model::DurationRange;
use chaosrun_language::scenario::vocab::{
    DiskKind, FaultKind, NetworkKind, NodeKind, OperationFaultKind, ProcessKind,
};

/// The source of a probe's faults, and the name of its stream.
pub const PROBE: &str = "call site";
const MS: u64 = 1_000_000;
/// The kinds of call at which an exhaustive search has faults.
const FILE_CALLS: [&str; 11] = [
    "sync",
    "write",
    "rename",
    "unlink",
    "truncate",
    "create",
    "read",
    "open",
    "metadata",
    "store",
    "partial-write",
];
/// A busy scheduler delays a thread this long, so it needs no permit.
const FREE_HOLD_NS: u64 = 32 * MS;
const MAX_HOLD_REPEATS: u32 = 15;
/// A large flush has thousands of crash states. They are all tried in turn, but only so many count as faults
/// that a search has yet to try.
const MAX_COUNTED_STATES: u64 = 64;
/// The timeouts that systems commonly use, in milliseconds.
const TIMEOUTS_MS: [u64; 8] = [100, 200, 500, 1_000, 2_000, 3_000, 5_000, 10_000];

/// A fault that can be injected at a call.
#[derive(Debug, Clone, Copy)]
pub(super) enum SiteFault<'p> {
    Crash {
        permit: FaultPermit<'p>,
        all_nodes: bool,
    },
    /// A fault of the permit's own kind that hits the calling node.
    Permitted(FaultPermit<'p>),
    /// A hold of at most this many nanoseconds.
    Hold(u64),
    Error(&'static str),
    Stall(DurationRange),
    Reset(DurationRange),
    /// A hold of the data for another server.
    Late(DurationRange),
}

/// Whether a crash here needs a try of its own. Without a send or a change to a file in between, two crashes
/// leave the same state. One after a send is kept, because the next call may be long in coming.
pub(super) fn is_crash_point(kind: CallKind, phase: CallPhase) -> bool {
    match kind {
        CallKind::Send | CallKind::Edge => true,
        CallKind::Receive | CallKind::Accept | CallKind::Connect => false,
        _ => phase != CallPhase::After && !kind.is_lock(),
    }
}

/// The index of the fault that a site tries first. A short search tries most sites only once.
fn first_fault(faults: &[SiteFault<'_>], event: &CallEvent) -> Option<usize> {
    let crash = |wanted: fn(FaultKind) -> bool| {
        faults.iter().position(|fault| match fault {
            SiteFault::Crash { permit, .. } => wanted(permit.kind),
            _ => false,
        })
    };
    // A crash after a call on a file leaves the same state as one before the next call.
    match event.call.file.as_ref().map(|_| event.phase)? {
        // Unlike a power loss, this keeps what has been written since the last sync.
        CallPhase::Before => crash(|kind| kind == FaultKind::Process(ProcessKind::ProcessKill))
            .or_else(|| crash(is_crash)),
        CallPhase::After => faults
            .iter()
            .rposition(|it| matches!(it, SiteFault::Hold(_))),
        CallPhase::Flush(_) => None,
    }
}

impl AimedFaults {
    /// Arms the tape's probe, if it has one.
    pub(super) fn arm_probe(&mut self, cx: &mut PolicyContext<'_, '_>) {
        self.disarm_traps(|purpose| matches!(purpose, TrapPurpose::Probe { .. }), cx);
        if let Some(probe) = cx.schedule.random.tape.probe() {
            let mut trap = CallTrap::default();
            trap.site = Some(probe.site);
            trap.phase = probe.phase;
            if cx.schedule.index.is_exhaustive() {
                // A site alone does not select the kinds that are costly to trace.
                trap.kinds.extend(FILE_CALLS.map(str::to_owned));
            }
            let trap = if probe.is_edge {
                CallTrap::at_edge(probe.site)
            } else {
                trap
            };
            self.arm_trap(
                &[probe.node],
                trap,
                TrapPurpose::Probe {
                    attempt: probe.attempt,
                    repeats: 0,
                },
                cx,
            );
        }
    }

    /// The number of different probes that are possible at a call at time `at`.
    pub(super) fn possible_probes(
        &self,
        at: u64,
        event: &CallEvent,
        cx: &PolicyContext<'_, '_>,
    ) -> u64 {
        if cx.schedule.index.is_exhaustive() {
            return self.exhaustive_faults(at, event, cx).len() as u64;
        }
        let each = match event.phase {
            CallPhase::Flush(_) if cx.plan.has(ModelRule::ScatteredCrashStates) => {
                self.crash_state_count(event, cx).min(MAX_COUNTED_STATES)
            }
            CallPhase::Flush(_) => self.crash_state_count(event, cx),
            _ => 1,
        };
        each * self.probe_faults(at, event, cx).len() as u64
    }

    fn probe_faults<'p>(
        &self,
        at: u64,
        event: &CallEvent,
        cx: &PolicyContext<'_, 'p>,
    ) -> Vec<SiteFault<'p>> {
        let mut faults = self.site_faults(at, event, cx);
        if cx.plan.has(ModelRule::MergedCrashPoints)
            && !is_crash_point(event.call.kind, event.phase)
        {
            faults.retain(|fault| !matches!(fault, SiteFault::Crash { .. }));
        }
        faults
    }

    /// The faults that the plan allows at a call.
    pub(super) fn site_faults<'p>(
        &self,
        at: u64,
        event: &CallEvent,
        cx: &PolicyContext<'_, 'p>,
    ) -> Vec<SiteFault<'p>> {
        let mut faults = Vec::new();
        if !self.may_impair(at, &[event.node], cx) {
            return faults;
        }
        let permits = self.permits(at, event.node, cx);
        let is_flush = matches!(event.phase, CallPhase::Flush(_));
        // A crash at a lock leaves the same state as one at the neighboring write.
        let may_crash = !event.call.kind.is_lock();
        for &permit in permits
            .iter()
            .filter(|permit| may_crash && is_crash(permit.kind))
        {
            let cuts_power = permit.kind == FaultKind::Node(NodeKind::PowerLoss);
            if cuts_power || !is_flush {
                faults.push(SiteFault::Crash {
                    permit,
                    all_nodes: false,
                });
            }
            if let PermitSource::Generator(generator) = permit.source
                && let all @ [_, _, ..] = &cx.schedule.index.node_set(&generator.target.from)[..]
                && cuts_power
                && generator.target.pick == NodePick::All
                && self.may_impair(at, all, cx)
            {
                faults.push(SiteFault::Crash {
                    permit,
                    all_nodes: true,
                });
            }
        }
        // Leave out nodes that no fault may hit, such as clients.
        if !is_flush && (!permits.is_empty() || self.holds_without_permit(event.node, cx)) {
            faults.extend(self.mild_faults(&permits, event, cx));
        }
        faults
    }

    fn holds_without_permit(&self, node: usize, cx: &PolicyContext<'_, '_>) -> bool {
        cx.plan.faults.random.is_empty()
            && cx
                .schedule
                .index
                .node_set(cx.schedule.index.system_nodes())
                .contains(&node)
    }

    fn mild_faults<'p>(
        &self,
        permits: &[FaultPermit<'p>],
        event: &CallEvent,
        cx: &PolicyContext<'_, 'p>,
    ) -> Vec<SiteFault<'p>> {
        use OperationFaultKind::{CallError, CallHold, ConnectionReset, ConnectionStall};
        let find = |kinds: &[FaultKind]| {
            permits
                .iter()
                .copied()
                .find(|permit| kinds.contains(&permit.kind))
        };
        let partition = FaultKind::Network(NetworkKind::Partition);
        let pauses = [
            FaultKind::Operation(CallHold),
            FaultKind::Node(NodeKind::Pause),
            FaultKind::Process(ProcessKind::ProcessPause),
        ];
        let mut faults = vec![SiteFault::Hold(FREE_HOLD_NS)];
        faults.extend(find(&pauses).map(|permit| SiteFault::Hold(permit.duration.max_ns)));
        let on_socket = event.call.port.is_some();
        if on_socket {
            faults.extend(find(&[partition]).map(SiteFault::Permitted));
        }
        if event.phase != CallPhase::Before {
            return faults;
        }
        if event.call.kind == CallKind::Send {
            let duration = |kind| Some(find(&[FaultKind::Operation(kind), partition])?.duration);
            faults.extend(duration(ConnectionStall).map(SiteFault::Stall));
            faults.extend(duration(ConnectionReset).map(SiteFault::Reset));
        }
        let mut mounts = cx.plan.nodes[event.node]
            .disks
            .iter()
            .flat_map(|disk| &disk.mount);
        let on_disk = (event.call.file.as_deref())
            .is_some_and(|file| mounts.any(|path| file.starts_with(path)));
        for error in InjectableError::drawable(cx.plan.model) {
            let implied = match error.name {
                "EIO" if on_disk => FaultKind::Disk(DiskKind::DiskWriteError),
                "ENOSPC" if on_disk => FaultKind::Disk(DiskKind::DiskFull),
                _ => FaultKind::Operation(CallError),
            };
            if error.calls.contains(&event.call.kind.name())
                && event.call.kind != CallKind::Unlock
                && find(&[FaultKind::Operation(CallError), implied]).is_some()
            {
                faults.push(SiteFault::Error(error.name));
            }
        }
        faults
    }

    /// Injects a probe's fault after that many `repeats`, and returns whether to repeat it at the next call.
    /// Short holds are repeated, because they cost little and a race also needs the right thread to overtake.
    pub(super) fn inject_probe(
        &mut self,
        at: u64,
        event: &CallEvent,
        attempt: u32,
        repeats: u32,
        cx: &mut PolicyContext<'_, '_>,
    ) -> bool {
        if cx.schedule.index.is_exhaustive() {
            self.inject_exhaustive_fault(at, event, attempt, cx);
            return false;
        }
        let faults = self.probe_faults(at, event, cx);
        let first = if cx.plan.has(ModelRule::LikeliestProbeFirst) {
            first_fault(&faults, event)
        } else {
            None
        };
        let index = attempt as usize + first.unwrap_or(event.call.site as usize);
        let Some(chosen) = index.checked_rem(faults.len()).map(|index| faults[index]) else {
            return false;
        };
        let Some(mut fault) = self.draw_site_fault(PROBE, chosen, cx) else {
            return false;
        };
        let is_flush = matches!(event.phase, CallPhase::Flush(_));
        let state = match is_flush && repeats > 0 {
            true => cx.stream(PROBE).any(),
            false => u64::from(attempt) / faults.len() as u64,
        };
        self.set_crash_state(&mut fault, event, state, cx);
        let max_repeats = match chosen {
            SiteFault::Hold(FREE_HOLD_NS) => MAX_HOLD_REPEATS,
            _ if is_flush && cx.plan.has(ModelRule::ScatteredCrashStates) => {
                crashes_of_attempt(attempt) - 1
            }
            _ => 0,
        };
        cx.try_start(&fault) && repeats < max_repeats
    }

    /// Draws the parameters of a fault called `name`.
    pub(super) fn draw_site_fault(
        &mut self,
        name: &str,
        fault: SiteFault<'_>,
        cx: &mut PolicyContext<'_, '_>,
    ) -> Option<FaultSpec> {
        let target = one_of("all");
        let connection = ConnectionFilter {
            target: target.clone(),
            to: "all".to_owned(),
            port: None,
        };
        let (action, duration) = match fault {
            SiteFault::Crash { permit, all_nodes } => {
                let mut fault = self.use_permit(name, permit, cx)?;
                if all_nodes
                    && let FaultEffect::Node(NodeAction::PowerLoss { target, .. }) =
                        &mut fault.action
                {
                    target.pick = NodePick::All;
                }
                return Some(fault);
            }
            SiteFault::Permitted(permit) => return self.use_permit(name, permit, cx),
            SiteFault::Hold(max_ns) if let Some(ns) = self.draw_near_timeout(max_ns, cx) => {
                return Some(hold(name, ns));
            }
            SiteFault::Hold(max_ns) => {
                let stream = cx.stream(name);
                let timeout = TIMEOUTS_MS[stream.below(TIMEOUTS_MS.len() as u64) as usize];
                let near_timeout =
                    Some(timeout * MS / 100 * stream.range(85, 115)).filter(|ns| *ns <= max_ns);
                return Some(hold(
                    name,
                    near_timeout.unwrap_or_else(|| log_uniform_over(stream, MS, max_ns)),
                ));
            }
            SiteFault::Error(error) => (
                OperationAction::CallError {
                    target,
                    error: error.to_owned(),
                },
                None,
            ),
            SiteFault::Stall(duration) => (
                OperationAction::ConnectionStall { connection },
                Some(duration),
            ),
            SiteFault::Late(duration) => {
                let to = cx.schedule.index.system_nodes().to_owned();
                (
                    OperationAction::ConnectionHold {
                        connection: ConnectionFilter { to, ..connection },
                    },
                    Some(duration),
                )
            }
            SiteFault::Reset(duration) => (
                OperationAction::ConnectionReset { connection },
                Some(duration),
            ),
        };
        Some(FaultSpec {
            name: name.to_owned(),
            action: FaultEffect::Operation(action),
            duration,
            surge: None,
        })
    }
}
