//! The wait between two faults of a dense timeline: for its servers, and then for a write.

use super::super::storm::log_uniform_over;
use super::super::{FaultInjector, SEQUENCE};
use super::{DensePhase, DenseStep, MS};

/// The longest wait for a server that restarts, and then for a write, is half the quiet period or this.
const RECOVERY_PATIENCE_NS: u64 = 5_000 * MS;
/// A server that has stopped by itself for this long is not going to reboot.
const EXIT_PATIENCE_NS: u64 = 1_000 * MS;
/// The range of the time between two faults if no client reports its writes.
const BLIND_REST_NS: (u64, u64) = (400 * MS, 1_600 * MS);

impl FaultInjector<'_> {
    fn patience_ns(&self) -> u64 {
        let quiet_ns = (self.plan.run.duration_ns).saturating_sub(self.plan.faults.quiet_from_ns);
        RECOVERY_PATIENCE_NS.max(quiet_ns / 2)
    }

    /// Waits for the servers that restart, and meanwhile may inject a fault at the others.
    fn await_servers(&mut self, at: u64, since_ns: u64) {
        let nodes = &self.control.nodes;
        let mut absent = (0..self.plan.nodes.len())
            .filter(|node| self.plan.is_server(*node) && !nodes.is_serving(*node))
            .peekable();
        let are_back = absent.peek().is_none();
        let are_gone = !are_back
            && at - since_ns >= EXIT_PATIENCE_NS
            && absent.all(|node| nodes.has_exited(node));
        if are_gone && self.index.has_workloads() && self.is_short() {
            // Only the quiet period starts them again, so another timeline is the better use of the time.
            self.move_quiet_period(at, at + 1);
        } else if are_back || are_gone || at - since_ns >= self.patience_ns() {
            self.dense.overlapped_crash_ns = None;
            self.dense.phase = DensePhase::Recovering {
                since_ns: at,
                are_back: true,
            };
        } else if let Some(crash_ns) = self.dense.overlapped_crash_ns
            && self.acknowledgements.has_one_since(crash_ns)
        {
            // The system has just shown that it can do without the node, and is now made to rely on it.
            self.dense.overlapped_crash_ns = None;
            if let Some(step) = self.draw_dense_step(at, &DenseStep::DURING_RESTART) {
                self.aim(at, step);
            }
        }
    }

    pub(super) fn check_recovery(&mut self, at: u64, since_ns: u64, are_back: bool) {
        let is_overdue = at - since_ns >= self.patience_ns();
        let has_workloads = self.index.has_workloads();
        let awaits_reads = self.acknowledgements.awaits_reads() && self.dense_style().awaits_reads;
        if !self.awaited_faults().is_empty() || at < self.calls.held_until || self.holds_faults() {
            self.await_recovery(at);
        } else if !are_back {
            self.await_servers(at, since_ns);
        } else if self.index.is_stack {
            self.rest_stack(at);
        } else if self.acknowledgements.has_one_since(since_ns) && !awaits_reads {
            self.aim_next_fault(at);
        } else if !has_workloads && !self.acknowledgements.has_any() {
            let (min_ns, max_ns) = BLIND_REST_NS;
            let until_ns = at + log_uniform_over(self.random.stream(SEQUENCE), min_ns, max_ns);
            self.dense.phase = DensePhase::Resting { until_ns };
        } else if is_overdue && has_workloads && self.is_short() {
            // Another crash could revive a stuck system or server, and so hide it from the final checks.
            self.move_quiet_period(at, at + 1);
        } else if is_overdue {
            self.aim_next_fault(at);
        }
    }
}
