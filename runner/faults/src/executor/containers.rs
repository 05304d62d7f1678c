//! The executor's part in running containers: requests to a booting init, and pauses that guests ask for.

use chaosrun_protocol::setup::{BOOT_GUEST, SYNC_DISKS};

use crate::control::NodeControl;
use crate::control::queue::ScheduledEvent;
use crate::{FaultAction, FaultExecutor};
use chaosrun_language::plan::ModelRule;
use chaosrun_language::plan::model::{DiskSpec, GuestSource};

impl NodeControl<'_> {
    /// Tells a node's init which of its guests to boot.
    pub fn choose_guest(&mut self, node: usize) {
        let guest = self.nodes.get_mut(node).guest.clone();
        self.run_built_in(node, BOOT_GUEST, Vec::from_iter(guest));
    }

    /// Takes the requests to init that are pending before the cluster is ready.
    pub fn take_startup_actions(&mut self) -> Vec<FaultAction> {
        let is_request = |action: &mut FaultAction| matches!(action, FaultAction::World(_));
        match self.plan.has(ModelRule::Containers) {
            true => self.actions.extract_if(.., is_request).collect(),
            false => Vec::new(),
        }
    }

    /// Flushes the disks of containers with a persistent root. Entry points do not flush the files that they
    /// generate, because real crashes do not come seconds after the installation.
    pub fn sync_containers(&mut self) {
        let plan = self.plan;
        for (index, node) in plan.nodes.iter().enumerate() {
            let mut guests = node
                .workloads
                .iter()
                .filter_map(|process| plan.guests.get(&process.guest));
            if self.plan.has(ModelRule::Containers)
                && node.disks.iter().any(DiskSpec::is_root_overlay)
                && guests.any(|guest| matches!(guest.program, GuestSource::Image { .. }))
                && self.nodes.accepts_requests(index)
            {
                self.run_built_in(index, SYNC_DISKS, Vec::new());
            }
        }
    }
}

impl FaultExecutor<'_> {
    /// Handles `ANTITHESIS_STOP_FAULTS`: heals the cluster, and starts no fault for `duration_ns`.
    pub fn stop_faults(&mut self, now: u64, duration_ns: u64) {
        if self.plan.has(ModelRule::Containers) && duration_ns > 0 {
            self.stopped_until = self.stopped_until.max(now.saturating_add(duration_ns));
            self.control.queue.add(now, ScheduledEvent::HealAll);
            self.control
                .queue
                .add(self.stopped_until, ScheduledEvent::Retry);
        }
    }
}
