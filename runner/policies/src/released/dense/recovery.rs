//! The wait between two faults of a dense timeline: for its servers, and then for a write.

use super::super::SEQUENCE;
use super::{DensePhase, DenseStep, MS};
use crate::PolicyContext;
use crate::released::aimed::AimedFaults;
use crate::released::dense::dense_style;
use chaosrun_faults::log_uniform_over;

/// The longest wait for a server that restarts, and then for a write, is half the quiet period or this.
const RECOVERY_PATIENCE_NS: u64 = 5_000 * MS;
/// A server that has stopped by itself for this long is not going to reboot.
const EXIT_PATIENCE_NS: u64 = 1_000 * MS;
/// The range of the time between two faults if no client reports its writes.
const BLIND_REST_NS: (u64, u64) = (400 * MS, 1_600 * MS);

impl AimedFaults {
    fn patience_ns(&self, cx: &PolicyContext<'_, '_>) -> u64 {
        let quiet_ns = (cx.plan.run.duration_ns).saturating_sub(cx.plan.faults.quiet_from_ns);
        RECOVERY_PATIENCE_NS.max(quiet_ns / 2)
    }

    /// Waits for the servers that restart, and meanwhile may inject a fault at the others.
    fn await_servers(&mut self, at: u64, since_ns: u64, cx: &mut PolicyContext<'_, '_>) {
        let nodes = cx.executor.nodes();
        let mut absent = (0..cx.plan.nodes.len())
            .filter(|node| cx.plan.is_server(*node) && !nodes.is_serving(*node))
            .peekable();
        let are_back = absent.peek().is_none();
        let are_gone = !are_back
            && at - since_ns >= EXIT_PATIENCE_NS
            && absent.all(|node| nodes.has_exited(node));
        if are_gone && cx.schedule.index.has_workloads() && cx.executor.is_short() {
            // Only the quiet period starts them again, so another timeline is the better use of the time.
            cx.move_quiet_period(at + 1);
        } else if are_back || are_gone || at - since_ns >= self.patience_ns(cx) {
            self.dense.overlapped_crash_ns = None;
            self.dense.phase = DensePhase::Recovering {
                since_ns: at,
                are_back: true,
            };
        } else if let Some(crash_ns) = self.dense.overlapped_crash_ns
            && cx.executor.acknowledgements.has_one_since(crash_ns)
        {
            // The system has just shown that it can do without the node, and is now made to rely on it.
            self.dense.overlapped_crash_ns = None;
            if let Some(step) = self.draw_dense_step(at, &DenseStep::DURING_RESTART, cx) {
                self.aim(at, step, cx);
            }
        }
    }

    pub(super) fn check_recovery(
        &mut self,
        at: u64,
        since_ns: u64,
        are_back: bool,
        cx: &mut PolicyContext<'_, '_>,
    ) {
        let is_overdue = at - since_ns >= self.patience_ns(cx);
        let has_workloads = cx.schedule.index.has_workloads();
        let awaits_reads =
            cx.executor.acknowledgements.awaits_reads() && dense_style(cx).awaits_reads;
        if !self.awaited_faults(cx).is_empty()
            || at < cx.executor.held_until()
            || cx.executor.holds_faults()
        {
            self.await_recovery(at);
        } else if !are_back {
            self.await_servers(at, since_ns, cx);
        } else if cx.schedule.index.is_stack {
            self.rest_stack(at, cx);
        } else if cx.executor.acknowledgements.has_one_since(since_ns) && !awaits_reads {
            self.aim_next_fault(at, cx);
        } else if !has_workloads && !cx.executor.acknowledgements.has_any() {
            let (min_ns, max_ns) = BLIND_REST_NS;
            let until_ns = at + log_uniform_over(cx.stream(SEQUENCE), min_ns, max_ns);
            self.dense.phase = DensePhase::Resting { until_ns };
        } else if is_overdue && has_workloads && cx.executor.is_short() {
            // Another crash could revive a stuck system or server, and so hide it from the final checks.
            cx.move_quiet_period(at + 1);
        } else if is_overdue {
            self.aim_next_fault(at, cx);
        }
    }
}
