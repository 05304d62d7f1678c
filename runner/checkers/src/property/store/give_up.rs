//! Lets a store give up after an injected I/O error. Some mark that path as unreachable, where others panic.

use chaosrun_language::plan::workload::STORE_EVENT;

use crate::property::assertions::AssertionsChecker;
use crate::property::check_result::CheckResult;
use crate::property::checker::{Checker, RunEnd};
use crate::property::observation::{AssertionKind, Observation, ObservationKind};

/// Checks assertions, except for the `unreachable` ones between an I/O error and the store's next start.
#[derive(Debug, Clone)]
pub(in crate::property) struct StoreAssertions {
    inner: AssertionsChecker,
    has_seen_error: bool,
}

impl StoreAssertions {
    pub const fn new(inner: AssertionsChecker) -> Self {
        Self {
            inner,
            has_seen_error: false,
        }
    }
}

impl Checker for StoreAssertions {
    fn observe(&mut self, observation: &Observation<'_>) {
        match &observation.kind {
            ObservationKind::FaultBegan { class, .. } => self.has_seen_error |= class == "disk",
            ObservationKind::Event { name, details }
                if name == STORE_EVENT && details["step"] == "start" =>
            {
                self.has_seen_error = false;
            }
            ObservationKind::Assert(hit)
                if self.has_seen_error && hit.site.kind == AssertionKind::Unreachable => {}
            _ => self.inner.observe(observation),
        }
    }

    fn has_failed(&self) -> bool {
        self.inner.has_failed()
    }

    fn finish(&mut self, end: &RunEnd) -> Vec<CheckResult> {
        self.inner.finish(end)
    }
}
