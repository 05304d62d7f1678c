//! Probes: single faults that a search injects at a call site or a flush.
//!
//! The search only counts its attempts at each site. This module decides which fault an attempt is.

use chaosrun_chance::Chance;
use chaosrun_vmm::trace::{CallEvent, CallKind, CallPhase, CallTrap};

use super::calls::{TrapPurpose, hold, one_of};
use super::permits::{FaultPermit, PermitSource};
use super::storm::log_uniform_over;
use super::{FaultInjector, is_crash};
use crate::plan::fault::{
    ConnectionFilter, CrashState, FaultEffect, FaultSpec, InjectableError, NodeAction, NodePick,
    OperationAction,
};
use crate::plan::model::DurationRange;
use crate::run::TapePolicy;
use crate::scenario::vocab::{
    DiskKind, FaultKind, NetworkKind, NodeKind, OperationFaultKind, ProcessKind,
};

pub(crate) const PROBE: &str = "call site";
const MS: u64 = 1_000_000;
/// A busy scheduler delays a thread this long, so it needs no permit.
const FREE_HOLD_NS: u64 = 32 * MS;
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
}

/// Crash state number `index` for `pages` unflushed pages. There are `2 * pages` distinct ones, and those
/// that reorder writes the most come first.
fn crash_state(index: u64, pages: u64) -> CrashState {
    let index = (index + 2) % (2 * pages);
    let step = index / 2;
    // Alternate between both ends of `1..pages`.
    let page = if step % 2 == 1 {
        step.div_ceil(2)
    } else {
        pages - step / 2
    };
    match index {
        0 => CrashState::First(0),
        1 => CrashState::All,
        _ if index.is_multiple_of(2) => CrashState::AllBut(page),
        _ => CrashState::First(page),
    }
}

/// The attempts for each power loss at a flush: the crash states, and each page torn while the rest survive.
const fn attempts_per_flush(pages: u64) -> u64 {
    3 * pages
}

/// Gives a power loss at a flush the crash state of an attempt.
pub(super) fn set_crash_state(fault: &mut FaultSpec, event: &CallEvent, attempt: u64) {
    if let pages @ 1.. = event.unflushed_pages
        && let FaultEffect::Node(NodeAction::PowerLoss { torn, keep, .. }) = &mut fault.action
    {
        let index = attempt % attempts_per_flush(pages);
        (*torn, *keep) = match index % 3 {
            2 => (Chance::ALWAYS, Some(CrashState::AllBut(pages - index / 3))),
            _ => (Chance::NEVER, Some(crash_state(index - index / 3, pages))),
        };
    }
}

impl<'p> FaultInjector<'p> {
    /// Arms the tape's probe, if it has one.
    pub(super) fn arm_probe(&mut self) {
        self.disarm_traps(|purpose| matches!(purpose, TrapPurpose::Probe { .. }));
        if let Some(probe) = self.tape.probe() {
            let mut trap = CallTrap::default();
            (trap.site, trap.phase) = (Some(probe.site), probe.phase);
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
            );
        }
    }

    /// The number of different probes that are possible at a call at time `at`.
    pub(crate) fn possible_probes(&self, at: u64, event: &CallEvent) -> u64 {
        let each = match event.phase {
            CallPhase::Flush(_) if event.unflushed_pages == 0 => 0,
            CallPhase::Flush(_) => attempts_per_flush(event.unflushed_pages),
            _ => 1,
        };
        each * self.site_faults(at, event).len() as u64
    }

    /// The faults that the plan allows at a call.
    pub(super) fn site_faults(&self, at: u64, event: &CallEvent) -> Vec<SiteFault<'p>> {
        let mut faults = Vec::new();
        if !self.may_impair(at, &[event.node]) {
            return faults;
        }
        let permits = self.permits(at, event.node);
        let is_flush = matches!(event.phase, CallPhase::Flush(_));
        // A crash at a lock leaves the same state as one at the neighboring write.
        let may_crash = event.call.kind != CallKind::Lock;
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
                && let all @ [_, _, ..] = &self.node_set(&generator.target.from)[..]
                && cuts_power
                && generator.target.pick == NodePick::All
                && self.may_impair(at, all)
            {
                faults.push(SiteFault::Crash {
                    permit,
                    all_nodes: true,
                });
            }
        }
        // Leave out nodes that no fault may hit, such as clients.
        if !is_flush && (!permits.is_empty() || self.holds_without_permit(event.node)) {
            faults.extend(self.mild_faults(&permits, event));
        }
        faults
    }

    fn holds_without_permit(&self, node: usize) -> bool {
        self.plan.faults.random.is_empty() && self.node_set(self.system_nodes()).contains(&node)
    }

    fn mild_faults(&self, permits: &[FaultPermit<'p>], event: &CallEvent) -> Vec<SiteFault<'p>> {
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
        faults.extend(
            find(&[partition])
                .filter(|_| on_socket)
                .map(SiteFault::Permitted),
        );
        if event.phase != CallPhase::Before {
            return faults;
        }
        if event.call.kind == CallKind::Send {
            let duration = |kind| Some(find(&[FaultKind::Operation(kind), partition])?.duration);
            faults.extend(duration(ConnectionStall).map(SiteFault::Stall));
            faults.extend(duration(ConnectionReset).map(SiteFault::Reset));
        }
        let mut mounts = self.plan.nodes[event.node]
            .disks
            .iter()
            .flat_map(|disk| &disk.mount);
        let on_disk = (event.call.file.as_deref())
            .is_some_and(|file| mounts.any(|path| file.starts_with(path)));
        for error in InjectableError::drawable(self.plan.model) {
            let implied = match error.name {
                "EIO" if on_disk => FaultKind::Disk(DiskKind::DiskWriteError),
                "ENOSPC" if on_disk => FaultKind::Disk(DiskKind::DiskFull),
                _ => FaultKind::Operation(CallError),
            };
            if error.calls.contains(&event.call.kind.name())
                && find(&[FaultKind::Operation(CallError), implied]).is_some()
            {
                faults.push(SiteFault::Error(error.name));
            }
        }
        faults
    }

    /// Injects a probe's fault, and returns whether to repeat it at the next call. Short holds are repeated,
    /// because they cost little and a race also needs the right thread to overtake.
    pub(super) fn inject_probe(&mut self, at: u64, event: &CallEvent, attempt: u32) -> bool {
        let faults = self.site_faults(at, event);
        // Each site starts with another fault, because a short search tries most sites only once.
        let index = (attempt as usize + event.call.site as usize).checked_rem(faults.len());
        let Some(mut fault) = index.and_then(|index| self.draw_site_fault(PROBE, faults[index]))
        else {
            return false;
        };
        set_crash_state(&mut fault, event, u64::from(attempt) / faults.len() as u64);
        self.try_start(at, &fault)
            && matches!(
                index.map(|index| faults[index]),
                Some(SiteFault::Hold(FREE_HOLD_NS))
            )
    }

    /// Draws the parameters of a fault called `name`.
    pub(super) fn draw_site_fault(
        &mut self,
        name: &str,
        fault: SiteFault<'_>,
    ) -> Option<FaultSpec> {
        let target = one_of("all");
        let connection = ConnectionFilter {
            target: target.clone(),
            to: "all".to_owned(),
            port: None,
        };
        let (action, duration) = match fault {
            SiteFault::Crash { permit, all_nodes } => {
                let mut fault = self.use_permit(name, permit)?;
                if all_nodes
                    && let FaultEffect::Node(NodeAction::PowerLoss { target, .. }) =
                        &mut fault.action
                {
                    target.pick = NodePick::All;
                }
                return Some(fault);
            }
            SiteFault::Permitted(permit) => return self.use_permit(name, permit),
            SiteFault::Hold(max_ns) => {
                let stream = self.stream(name);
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
            SiteFault::Reset(duration) => (
                OperationAction::ConnectionReset { connection },
                Some(duration),
            ),
        };
        Some(FaultSpec {
            name: name.to_owned(),
            action: FaultEffect::Operation(action),
            duration,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_prefix_and_every_single_loss_is_enumerated_once() {
        for pages in 1..20 {
            let all = (1_u32 << pages) - 1;
            let kept = (0..2 * pages).map(|index| match crash_state(index, pages) {
                CrashState::All => all,
                CrashState::First(count) => (1 << count) - 1,
                CrashState::AllBut(page) => all ^ 1 << (page - 1),
            });
            let prefixes = (0..=pages).map(|count| (1 << count) - 1);
            let expected: BTreeSet<u32> = prefixes
                .chain((0..pages).map(|page| all ^ 1 << page))
                .collect();
            assert_eq!(expected.len() as u64, 2 * pages);
            assert_eq!(kept.collect::<BTreeSet<_>>(), expected);
        }
    }
}
