//! The TCP listeners of a node. They stand in for the health checks that its services lack.

use std::collections::BTreeSet;

use chaosrun_protocol::setup::PORTS_EVENT;
use serde::Deserialize;

use super::observation::{InitObservation, NodeChange, Observation, ObservationKind};

/// A service may close a port for good, so it has this long after its start to open them all again.
const PORT_GRACE_NS: u64 = 30_000_000_000;
/// Init reports changes twice a second, so after this long the open ports are those of the new process.
const REPORT_NS: u64 = 1_000_000_000;

#[derive(Debug, Clone, Default)]
pub(super) struct NodeListeners {
    open: BTreeSet<u16>,
    ever: BTreeSet<u16>,
    started_ns: u64,
    /// The last start since the node first listened. Recordings of machine model 3 depend on this.
    restarted_ns: u64,
    /// The time from the start until the first listener was reported.
    first_delay_ns: Option<u64>,
    /// Whether a fault has stopped a program while a port was open, and the node has not listened since.
    is_interrupted: bool,
    is_stopped: bool,
    /// The ports that were open when a fault last stopped a program, and have not been since.
    owed: BTreeSet<u16>,
}

impl NodeListeners {
    /// Handles an observation of the node.
    pub fn observe(&mut self, observation: &Observation<'_>) {
        let uptime_ns = observation.time_ns.saturating_sub(self.started_ns);
        match &observation.kind {
            ObservationKind::Event { name, details } if name == PORTS_EVENT => {
                let had_survivor = !self.open.is_empty() && uptime_ns > REPORT_NS;
                self.open = BTreeSet::deserialize(&details["ports"]).unwrap_or_default();
                self.ever.extend(&self.open);
                if !self.open.is_empty() {
                    self.first_delay_ns.get_or_insert(uptime_ns);
                }
                if !self.is_stopped && (had_survivor || !self.open.is_empty()) {
                    self.is_interrupted = false;
                    self.owed.retain(|port| !self.open.contains(port));
                }
            }
            ObservationKind::Node(NodeChange::Crashed | NodeChange::Restarted) => {
                self.interrupt();
                self.open.clear();
            }
            ObservationKind::Init(InitObservation::Ended { by_fault: true, .. }) => {
                self.interrupt()
            }
            ObservationKind::Init(InitObservation::Started { .. }) => {
                self.started_ns = observation.time_ns;
                self.is_stopped = false;
                if self.has_listened() {
                    self.restarted_ns = observation.time_ns;
                }
            }
            _ => {}
        }
    }

    fn interrupt(&mut self) {
        self.is_interrupted |= !self.open.is_empty();
        self.is_stopped = true;
        self.owed.extend(&self.open);
    }

    /// A port that it may still be about to open again.
    pub fn awaited_port(&self, now_ns: u64) -> Option<u16> {
        let port = *self.ever.difference(&self.open).next()?;
        (now_ns.saturating_sub(self.restarted_ns) < PORT_GRACE_NS).then_some(port)
    }

    pub fn has_listened(&self) -> bool {
        !self.ever.is_empty()
    }

    /// The ports that a fault has closed for good, while the node listens on others.
    pub fn lost_ports(&self) -> impl Iterator<Item = &u16> {
        let lost = (!self.open.is_empty()).then(|| self.owed.difference(&self.open));
        lost.into_iter().flatten()
    }

    /// Whether a fault has stopped a server, and nothing has listened since.
    pub fn is_deaf(&self) -> bool {
        self.is_interrupted && self.open.is_empty()
    }

    /// Whether it has had less than twice the time that its first start took.
    pub fn may_be_starting(&self, now_ns: u64) -> bool {
        now_ns.saturating_sub(self.started_ns) / 2 < self.first_delay_ns.unwrap_or(0)
    }
}
