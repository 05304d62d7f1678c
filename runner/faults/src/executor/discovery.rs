//! Tells the DNS servers of Compose services which of the others have stopped. Under Docker, the name of a
//! stopped container does not resolve.

use chaosrun_protocol::setup::STOPPED_SERVICES;

use crate::FaultExecutor;
use chaosrun_checkers::property::observation::InitObservation;

impl FaultExecutor<'_> {
    /// Follows the container that owns a node's names.
    pub(crate) fn track_service(&mut self, node: usize, report: &InitObservation) {
        let (process, is_running) = match report {
            InitObservation::Started { process, .. } => (process, true),
            InitObservation::Ended { process, .. } => (process, false),
            _ => return,
        };
        // Several services on one node share its address, which stays known while the node is up.
        match &self.plan.nodes[node].workloads[..] {
            [only] if only.guest == *process => self.set_service_running(node, is_running),
            [_, _, ..] if is_running => self.set_service_running(node, true),
            _ => {}
        }
    }

    pub(crate) fn set_service_running(&mut self, node: usize, is_running: bool) {
        let has_changed = match is_running {
            true => self.stopped_services.remove(&node),
            false => {
                self.plan.discovers_services(&self.plan.nodes[node])
                    && self.stopped_services.insert(node)
            }
        };
        if has_changed {
            (0..self.plan.nodes.len()).for_each(|other| self.announce_stopped_services(other));
        }
    }

    pub(crate) fn announce_stopped_services(&mut self, to: usize) {
        let nodes = &self.plan.nodes;
        if self.plan.discovers_services(&nodes[to]) && self.control.nodes.accepts_requests(to) {
            let others = self.stopped_services.iter().filter(|node| **node != to);
            let addresses = others
                .flat_map(|node| &nodes[*node].nics)
                .map(|nic| nic.address.clone());
            self.control
                .run_built_in(to, STOPPED_SERVICES, addresses.collect());
        }
    }
}
