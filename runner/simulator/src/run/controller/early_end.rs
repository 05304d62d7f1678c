//! Runs that end early: a short timeline once its properties are decided, and any with its finite workload.

use serde_json::Value;

use super::RunController;
use crate::outcome::{FindingKind, Verdict};
use crate::property::CheckResult;
use crate::run::outcome::RunEndReason;

/// The time from a workload's last report to the first check, for output that is still on its way.
const FIRST_CHECK_NS: u64 = 50_000_000;
/// The least time between checks. Each one analyzes the whole history.
const RECHECK_NS: u64 = 250_000_000;

/// Times are nanoseconds of virtual time since power-on.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct EarlyEnd {
    pub next_check_ns: Option<u64>,
    pub decided_ns: Option<u64>,
    /// Whether a finite workload has ended since its node last had a fault.
    pub is_done: bool,
}

/// Whether more time could change the result.
fn is_open(result: &CheckResult) -> bool {
    !result.unreached
        && (result.verdict == Verdict::Inconclusive
            || result.failure == Some(FindingKind::Liveness))
}

impl RunController<'_> {
    /// Schedules a check once a workload reports that it has read its data back.
    pub(super) fn await_early_end(&mut self, time_ns: u64, status: &Value) {
        if self.executor().is_short() && self.quiet && !status["keys_read"].is_null() {
            self.early_end.next_check_ns = Some(time_ns.saturating_add(FIRST_CHECK_NS));
        }
    }

    /// Handles a step of the driver of a store.
    pub(super) fn on_store_step(&mut self, details: &Value) {
        self.early_end.is_done = details["step"] == "done" && self.plan.ends_with_workload();
    }

    pub(super) fn check_early_end(&mut self) {
        let now_ns = self.now_ns;
        if self.early_end.is_done && self.executor().is_settled() {
            self.early_end.decided_ns.get_or_insert(now_ns);
        }
        if self
            .early_end
            .next_check_ns
            .take_if(|due_ns| *due_ns <= now_ns)
            .is_none()
        {
            return;
        }
        if self.verdicts(&RunEndReason::Complete).iter().any(is_open) {
            let waited_ns = self
                .since_ready()
                .saturating_sub(self.executor().quiet_from_ns());
            self.early_end.next_check_ns =
                Some(now_ns.saturating_add(RECHECK_NS.max(waited_ns / 4)));
        } else {
            self.early_end.decided_ns = Some(now_ns);
        }
    }
}
