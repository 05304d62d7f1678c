//! Members that fall behind, and faults while they catch up.

use crate::PolicyContext;
use crate::released::aimed::{AimedFaults, TrapPurpose};
use chaosrun_faults::log_uniform_over;
use chaosrun_vmm::trace::{CallPhase, CallTrap};

use super::super::SEQUENCE;
use super::super::probe::SiteFault;
use super::{DensePhase, DenseStep, FollowUp, MS, PlannedStrike};
use chaosrun_language::plan::fault::{FaultEffect, FaultSpec, NetworkAction, WriteSurge};

/// The writes that a member misses in the successive lags of a timeline. A search keeps longer lags as
/// further roots.
const WRITES: [u64; 3] = [24, 96, 384];
/// A member has this long to catch up, besides the time for which it was away and TCP has backed off.
const CATCH_UP_NS: u64 = 500 * MS;
/// The calls with which a member installs what it has received.
const INSTALLING_CALLS: [&str; 5] = ["fsync", "fdatasync", "rename", "unlink", "truncate"];
const MAX_INSTALLING_CALLS: u64 = 12;
const MAX_CALLS: u64 = 256;

#[derive(Debug, Clone, Copy)]
struct Laggard {
    node: usize,
    fault: u64,
    since_ns: u64,
    /// Whether it stays away until the tape changes.
    is_long: bool,
}

#[derive(Debug, Clone, Default)]
pub(super) struct LagState {
    laggard: Option<Laggard>,
    count: usize,
    /// Whether a catch-up begins only once the peers have restarted.
    awaits_peers: bool,
}

impl LagState {
    pub const fn has_laggard(&self) -> bool {
        self.laggard.is_some()
    }
}

/// Makes a partition cut both directions, under full load.
fn make_lag(fault: &mut FaultSpec, writes: Option<u64>, longest_ns: u64) {
    if let FaultEffect::Network(NetworkAction::Partition { one_way, .. }) = &mut fault.action {
        *one_way = false;
    }
    fault.surge = Some(WriteSurge { writes });
    fault.duration = Some((longest_ns, longest_ns).into());
}

impl AimedFaults {
    /// Makes a partition last for more writes than the last lag did.
    pub(super) fn raise_lag(&mut self, fault: &mut FaultSpec, longest_ns: u64) {
        make_lag(
            fault,
            Some(WRITES[self.dense.lag.count % WRITES.len()]),
            longest_ns,
        );
        self.dense.lag.count += 1;
    }

    pub(super) const fn follow_laggard(&mut self, at: u64, fault: u64, node: usize) {
        self.dense.lag.laggard = Some(Laggard {
            node,
            fault,
            since_ns: at,
            is_long: false,
        });
    }

    /// Cuts off a server for as long as the tape says so.
    pub(super) fn begin_long_lag(&mut self, at: u64, cx: &mut PolicyContext<'_, '_>) {
        self.await_recovery(at);
        let mut targets = self.step_targets(at, DenseStep::Lag, cx);
        let stream = cx.schedule.random.stream(SEQUENCE);
        // A leader that is cut off has entries to drop, but many systems then take no writes.
        if stream.below(3) != 0 && targets.len() > 1 {
            targets.retain(|node| !cx.schedule.roles.holders().contains(node));
        }
        let Some(&node) = targets.get(stream.below(targets.len() as u64) as usize) else {
            return;
        };
        let permit = self.step_permits(at, DenseStep::Lag, node, cx)[0];
        cx.schedule.victim = Some(node);
        if let Some(mut spec) = self.draw_site_fault(SEQUENCE, SiteFault::Permitted(permit), cx) {
            make_lag(&mut spec, None, cx.executor.quiet_from_ns() - at);
            if let Some(fault) = self.start_own_fault(&spec, cx).flatten() {
                self.dense.lag.laggard = Some(Laggard {
                    node,
                    fault,
                    since_ns: at,
                    is_long: true,
                });
                self.dense.phase = DensePhase::Lagging;
            }
        }
        cx.schedule.victim = None;
    }

    /// Notices the end of a lag, and then aims at the catch-up.
    pub(super) fn check_laggard(&mut self, at: u64, cx: &mut PolicyContext<'_, '_>) {
        let Some(laggard) = self.dense.lag.laggard else {
            return;
        };
        if laggard.is_long && !cx.schedule.random.tape.hints.lag {
            cx.end_fault(laggard.fault);
        }
        if cx.executor.active().contains_key(&laggard.fault) {
            return;
        }
        self.dense.lag.laggard = None;
        self.disarm_dense_traps(cx);
        self.dense.phase = DensePhase::Resting {
            until_ns: at + (at - laggard.since_ns) + CATCH_UP_NS,
        };
        if cx.stream(SEQUENCE).below(2) == 0 {
            self.restart_peers(at, laggard.node, cx);
        }
        self.aim_at_catch_up(at, laggard.node, cx);
    }

    /// Crashes as many peers of a member as the budget allows. Most servers keep the writes for slow members
    /// only in memory, so even a short lag then needs a snapshot.
    fn restart_peers(&mut self, at: u64, laggard: usize, cx: &mut PolicyContext<'_, '_>) {
        for node in self.step_targets(at, DenseStep::Crash, cx) {
            cx.schedule.victim = Some(node);
            let crash = PlannedStrike::drawn(DenseStep::Crash, node);
            if node != laggard && self.inject_dense_fault(at, crash, None, cx).is_some() {
                self.dense.lag.awaits_peers = true;
                self.await_recovery(at);
            }
        }
        cx.schedule.victim = None;
        self.dense.overlapped_crash_ns = None;
    }

    /// Gives a member time to catch up from peers that have just restarted. Returns `false` if there is none.
    pub(super) fn rest_for_catch_up(&mut self, at: u64) -> bool {
        let is_due = std::mem::take(&mut self.dense.lag.awaits_peers);
        if is_due {
            self.dense.phase = DensePhase::Resting {
                until_ns: at + CATCH_UP_NS,
            };
        }
        is_due
    }

    fn aim_at_catch_up(&mut self, at: u64, laggard: usize, cx: &mut PolicyContext<'_, '_>) {
        let Some(step) = self.draw_dense_step(at, &DenseStep::IN_CATCH_UP, cx) else {
            return;
        };
        let mut nodes = self.step_targets(at, step, cx);
        let mut trap = CallTrap::default();
        let stream = cx.stream(SEQUENCE);
        trap.phase = [CallPhase::Before, CallPhase::After][stream.below(2) as usize];
        let aim = stream.below(8);
        match aim {
            // An undisturbed catch-up is a test too.
            0 | 1 => return,
            2 => trap.skip = log_uniform_over(stream, 1, MAX_CALLS),
            3 => {
                trap.kinds = vec!["receive".to_owned()];
                trap.skip = log_uniform_over(stream, 1, MAX_CALLS);
            }
            _ => {
                trap.kinds = INSTALLING_CALLS.map(str::to_owned).into();
                trap.skip = log_uniform_over(stream, 1, MAX_INSTALLING_CALLS) - 1;
            }
        }
        nodes.retain(|node| (*node == laggard) != (aim == 2));
        self.arm_trap(&nodes, trap, TrapPurpose::Dense(step), cx);
        if aim == 2 {
            // The peer that sends the data shows itself by reaching new sites.
            self.dense.follow_up = FollowUp::Armed(step);
        }
    }
}
