//! Tells workloads when the scenario starts and when its faults end. Their images hold no times, so a
//! shortened run is a prefix of the full one.

use chaosrun_protocol::control::Action;
use chaosrun_protocol::node::BIN;

use super::FaultInjector;
use crate::plan::model::GuestSource;
use crate::plan::workload::SYSTEM_NODES;

impl FaultInjector<'_> {
    pub(super) fn has_workloads(&self) -> bool {
        self.sets.contains_key(SYSTEM_NODES)
    }

    /// The index of the workloads' node, which comes last.
    pub(super) fn workload_node(&self) -> usize {
        self.plan.selectable_nodes().len() - 1
    }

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
                self.send_to_init(self.workload_node(), action);
            }
        }
    }
}
