//! Checks of the histories in the middle of a dense branch. Otherwise a violation would only show at its end,
//! dozens of faults later.

use super::outcome::RunEndReason;
use super::simulation::Simulation;
use crate::property::CheckResult;

/// The least time between two checks. It grows with the history, all of which each check reads.
const INTERVAL_NS: u64 = 1_000_000_000;

pub(super) struct EarlyChecks {
    next_ns: u64,
}

impl EarlyChecks {
    pub fn new(simulation: &Simulation<'_>) -> Self {
        let controller = &simulation.controller;
        let mut properties = controller.plan.properties.iter();
        let is_due = simulation.tape.hints.dense
            && !controller.survives_failures
            && properties.any(|property| property.check.history().is_some());
        Self {
            next_ns: match is_due {
                true => simulation.now().saturating_add(INTERVAL_NS),
                false => u64::MAX,
            },
        }
    }

    /// Runs a check if one is due, and returns whether a property is certainly violated.
    pub fn find_violation(&mut self, simulation: &Simulation<'_>) -> bool {
        let controller = &simulation.controller;
        let since_ready = controller.since_ready();
        if simulation.now() < self.next_ns || since_ready >= controller.executor().quiet_from_ns() {
            return false;
        }
        self.next_ns = simulation
            .now()
            .saturating_add(INTERVAL_NS.max(since_ready / 5));
        let results = controller.verdicts(&RunEndReason::Stopped(String::new()));
        results.iter().any(CheckResult::is_violated)
    }
}
