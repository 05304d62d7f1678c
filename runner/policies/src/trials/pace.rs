//! The faults that a trial holds: when each ends, and when the system is ready for the next step.

use chaosrun_faults::{log_uniform_over, peer_of};
use chaosrun_vmm::trace::{CallEvent, CallKind};

use super::stack::StackRests;
use super::strike::{Ending, HeldFault};
use super::{MS, STREAM, TrialFault};
use crate::PolicyContext;

/// The range of the time for which an outage goes on after a failover. A deposed leader can only mislead
/// clients during that time.
const LINGER_NS: (u64, u64) = (20 * MS, 1_000 * MS);
/// Writes have stalled if none that began this recently has succeeded.
const STALL_NS: u64 = 1_000 * MS;
/// The longest wait for a restart, and then for a recovery, is half the quiet period or this.
const PATIENCE_NS: u64 = 5_000 * MS;
/// A step waits this long for a write while another fault goes on.
const OVERLAP_PATIENCE_NS: u64 = 600 * MS;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Readiness {
    Reacting,
    /// It takes writes, but some server has yet to serve again.
    Serving,
    Ready,
    /// It has not recovered in time, although no fault is left.
    Stuck,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Pace {
    held: Vec<HeldFault>,
    /// When a fault last began or ended.
    changed_ns: u64,
    /// Until when TCP may still be backing off.
    backoff_ns: u64,
    /// When the last recurring fault at a call ends. No majority counts as healthy until then.
    disturbed_ns: u64,
    is_finishing: bool,
    /// The last failover that has been prolonged.
    lingered_ns: u64,
    /// Takes the place of the writes in a stack.
    pub rests: StackRests,
}

impl Pace {
    pub fn new(now: u64) -> Self {
        Self {
            changed_ns: now,
            ..Self::default()
        }
    }

    pub fn add(&mut self, strike: HeldFault) {
        self.changed_ns = strike.began_ns;
        self.rests.on_fault(&strike);
        self.held.retain(|it| it.fault != TrialFault::Wait);
        self.held.push(strike);
    }

    /// Times the end of the fault that waits for this call as its reply, and returns when that fault began.
    pub fn on_call(&mut self, event: &CallEvent, cx: &PolicyContext<'_, '_>) -> Option<u64> {
        self.held.iter_mut().find_map(|it| {
            let Ending::Reply {
                server,
                port,
                linger_ns,
            } = it.ending
            else {
                return None;
            };
            let is_reply = (event.node, event.call.kind, event.call.port)
                == (server, CallKind::Send, Some(port))
                && !event.call.is_on_client_socket()
                && peer_of(cx.plan, event).is_none_or(|peer| peer == it.node);
            is_reply.then(|| {
                (it.ending, it.until_ns) = (Ending::Time, cx.now + linger_ns);
                it.began_ns
            })
        })
    }

    /// Notes a recurring fault at a call.
    pub fn disturb(&mut self, until_ns: u64) {
        self.disturbed_ns = self.disturbed_ns.max(until_ns);
    }

    pub const fn is_disturbed(&self, now: u64) -> bool {
        now < self.disturbed_ns
    }

    pub const fn is_finishing(&self) -> bool {
        self.is_finishing
    }

    /// Whether no fault is in effect.
    pub fn is_calm(&self) -> bool {
        self.held.iter().all(|it| it.fault == TrialFault::Wait)
    }

    pub fn holds(&self, fault: TrialFault, node: usize) -> bool {
        self.held
            .iter()
            .any(|it| (it.fault, it.node) == (fault, node))
    }

    /// The number of nodes that its faults keep from serving.
    pub fn outages(&self, cx: &PolicyContext<'_, '_>) -> usize {
        let is_out = |node: &usize| {
            let is_held = |it: &HeldFault| it.node == *node && it.fault.is_crash();
            cx.executor.budget().is_impaired(*node) || self.held.iter().any(is_held)
        };
        (0..cx.plan.nodes.len()).filter(is_out).count()
    }

    /// The surge that is in progress.
    pub fn surge(&self) -> Option<&HeldFault> {
        (self.held.iter()).find(|it| it.fault.surge_writes().is_some())
    }

    pub fn has_fault_from(&self, began_ns: u64) -> bool {
        self.held.iter().any(|it| it.began_ns == began_ns)
    }

    /// Lets no further step begin while a fault lasts. Returns whether none does.
    pub fn finish(&mut self, now: u64) -> bool {
        self.is_finishing = true;
        self.held.iter_mut().for_each(|it| it.is_background = false);
        self.held.is_empty() && !self.is_disturbed(now)
    }

    /// Ends the faults that are `due`, and returns whether there were any.
    pub fn end(
        &mut self,
        mut due: impl FnMut(&HeldFault) -> bool,
        cx: &mut PolicyContext<'_, '_>,
    ) -> bool {
        let ended = Vec::from_iter(self.held.extract_if(.., |it| due(it)));
        for strike in &ended {
            strike.ids.iter().for_each(|id| cx.end_fault(*id));
            self.changed_ns = cx.now;
            if !strike.ids.is_empty() {
                self.backoff_ns = self.backoff_ns.max(2 * cx.now - strike.began_ns);
            }
        }
        !ended.is_empty()
    }

    /// Ends all faults that can be ended, and returns whether there were any.
    pub fn end_all(&mut self, cx: &mut PolicyContext<'_, '_>) -> bool {
        self.end(|it| !it.ids.is_empty(), cx)
    }

    /// Ends the faults whose condition holds.
    pub fn advance(&mut self, cx: &mut PolicyContext<'_, '_>) -> Readiness {
        self.linger(cx);
        let (now, plan) = (cx.now, cx.plan);
        let (nodes, writes) = (cx.executor.nodes(), &cx.executor.acknowledgements);
        let patience_ns = PATIENCE_NS.max(
            plan.run
                .duration_ns
                .saturating_sub(plan.faults.quiet_from_ns)
                / 2,
        );
        let waited_ns = now.saturating_sub(self.changed_ns.max(self.disturbed_ns));
        let has_write = writes.has_one_since(self.changed_ns);
        let is_stalled = !writes.has_one_since(now.saturating_sub(STALL_NS));
        let are_back = (0..plan.nodes.len())
            .all(|node| !plan.is_server(node) || nodes.is_serving(node) || nodes.is_paused(node));
        // An outage with a healthy majority gets the time to become too long.
        let is_owed = (is_stalled || !has_write)
            && (now <= self.disturbed_ns || cx.executor.healthy_majority().is_some());
        let is_due = |it: &HeldFault| match it.ending {
            _ if now < it.until_ns => false,
            Ending::Time => true,
            Ending::Failover => !is_owed || waited_ns >= it.patience_ns,
            Ending::Writes(total) => {
                let has_run_out = it
                    .ids
                    .iter()
                    .all(|id| !cx.executor.active().contains_key(id));
                writes.count() >= total || has_run_out || is_stalled && waited_ns >= it.patience_ns
            }
            Ending::Restart if it.fault == TrialFault::Blackout => {
                are_back || now - it.until_ns >= patience_ns
            }
            Ending::Restart => nodes.is_serving(it.node) || now - it.until_ns >= patience_ns,
            Ending::Stop(count) => {
                nodes.stops(it.node) > count || now - it.until_ns >= it.patience_ns
            }
            Ending::Reply { .. } => now - it.until_ns >= it.patience_ns,
        };
        let mut due = Vec::from_iter(self.held.iter().map(is_due)).into_iter();
        let has_recovered = are_back && has_write && !writes.awaits_reads();
        let checks_outages = plan.workloads().any(|it| it.checks_availability);
        let is_busy = self.end(|_| due.next() == Some(true), cx)
            || self.held.iter().any(|it| !it.is_background);
        if cx.schedule.index.is_stack {
            (self.rests).advance((!is_busy).then_some(waited_ns), are_back, cx)
        } else if is_busy {
            Readiness::Reacting
        } else if !self.held.is_empty() {
            match has_write && !is_stalled
                || !(is_owed && checks_outages) && waited_ns >= OVERLAP_PATIENCE_NS
            {
                true => Readiness::Ready,
                false => Readiness::Reacting,
            }
        } else if has_recovered {
            Readiness::Ready
        } else if now >= self.backoff_ns.max(now - waited_ns) + patience_ns {
            Readiness::Stuck
        } else if are_back && has_write {
            Readiness::Serving
        } else {
            Readiness::Reacting
        }
    }

    /// Prolongs the outages in which the first write has just succeeded.
    fn linger(&mut self, cx: &mut PolicyContext<'_, '_>) {
        for strike in &mut self.held {
            if strike.ending == Ending::Failover
                && strike.began_ns > self.lingered_ns
                && cx.executor.acknowledgements.has_one_since(strike.began_ns)
            {
                let linger_ns = log_uniform_over(cx.stream(STREAM), LINGER_NS.0, LINGER_NS.1);
                strike.until_ns = strike.until_ns.max(cx.now + linger_ns);
                self.lingered_ns = strike.began_ns;
            }
        }
    }
}
