//! Whether all services are healthy, for the checks that wait for that.

use crate::plan::ModelRule;
use crate::plan::Plan;
use crate::property::ServicesChecker;
use crate::property::checker::Checker;
use crate::property::observation::Observation;

#[derive(Debug, Clone)]
pub(crate) struct HealthMonitor(ServicesChecker);

impl HealthMonitor {
    /// Returns `None` if nothing in the plan waits for health.
    pub fn new(plan: &Plan) -> Option<Self> {
        let has_tests = plan.has(ModelRule::RecoveryChecks)
            && plan.guests.values().any(|guest| guest.tests.is_some());
        (has_tests || plan.has_checks()).then(|| Self(ServicesChecker::new("", plan)))
    }

    pub fn observe(&mut self, observation: &Observation<'_>) {
        self.0.observe(observation);
    }

    /// Why the cluster is not healthy.
    pub fn problem(&self, now_ns: u64) -> Option<String> {
        self.0
            .first_problem(now_ns)
            .or_else(|| self.0.awaited_port(now_ns))
    }
}
