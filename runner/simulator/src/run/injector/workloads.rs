//! Tells workloads when the scenario starts and when its faults end. Their images hold no times, so a
//! shortened run is a prefix of the full one.

use chaosrun_protocol::control::Action;
use chaosrun_protocol::node::BIN;

use super::control::NodeControl;
use crate::plan::model::GuestSource;

impl NodeControl<'_> {
    /// Sends `start` or `quiet` to each workload.
    pub(super) fn signal_workloads(&mut self, phase: &str) {
        let plan = self.plan;
        for (name, guest) in &plan.guests {
            if matches!(guest.program, GuestSource::Workload { .. }) {
                let action = Action::Run {
                    process: format!("{name}-{phase}"),
                    program: format!("{BIN}/{name}"),
                    args: vec![phase.to_owned()],
                    like: None,
                };
                self.send_to_init(self.index.workload_node(), action);
            }
        }
    }
}
