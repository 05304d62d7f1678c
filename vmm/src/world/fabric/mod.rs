//! The network fabric: one learning switch per network, with a separate link for each direction
//! between any two ports. Each link has its own shape (latency, bandwidth and error rates), faults
//! and counters.
//!
//! The switch first selects a frame's receivers. Each link then applies, in order: link state,
//! queue limit, transmission time, loss, added delay, reordering, duplication and corruption.
//! Faults that are armed later do not affect a frame in flight; it is lost only if its receiver
//! cannot accept it.
//!
//! ARP and IPv6 Neighbor Discovery frames bypass all of that unless the network's layer is
//! Ethernet. They see only the link's latency, even on a link that is down, and consume no
//! decisions.

mod config;
mod counters;
mod fault;
mod in_flight;
mod link;
mod neighbour;
mod network;
mod shape;
mod streams;
mod switch;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use config::{LinkFaultLayer, LinkRule, NetworkConfig, Reachability};
pub use counters::{LinkCounters, SwitchCounters};
pub use fault::{ArmedLinkFaultState, FLAP_MIN_NS, FlapState, LinkFault, LinkFaultKind};
pub use in_flight::{FramePayload, InFlightFrame, InFlightQueue};
pub use link::{DropCause, LinkState};
pub use network::{NetworkCounters, NetworkState, PairCounters};
pub use shape::{
    BANDWIDTH_MAX_BPS, BANDWIDTH_MIN_BPS, Chance, IN_FLIGHT_MAX_BYTES, LATENCY_MIN_NS, LinkShape,
};
pub use switch::{MacAddress, SwitchState};

use super::pcap::PcapWriter;
use crate::tape::Tape;
use crate::time::VirtTime;
use crate::validate::{Validity, require};
use network::{FabricNetwork, SwitchPort};

/// A node's attachment to the fabric.
#[derive(Debug, Clone)]
pub struct FabricMember {
    /// The node's name.
    pub name: String,
    /// The network index of each of its interfaces.
    pub nics: Vec<usize>,
}

/// A frame that has reached its receiver.
#[derive(Debug, Clone)]
pub struct FrameArrival {
    /// The arrival time.
    pub time: VirtTime,
    /// The index of the receiving interface.
    pub nic: usize,
    /// The frame.
    pub frame: InFlightFrame,
}

/// Faults of a single frame, in addition to those of its link.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct FrameImpairment {
    pub delay_ns: u64,
    pub drops: bool,
}

/// All networks of a world and their in-flight frames.
pub struct Fabric {
    networks: Vec<FabricNetwork>,
    in_flight: InFlightQueue,
    /// The (network, port) of each interface of each node.
    ports: Vec<Vec<(usize, usize)>>,
}

/// The saved state of a fabric, without its configuration and the tape.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FabricState {
    /// The networks.
    pub networks: Vec<NetworkState>,
    /// The in-flight frames.
    pub flight: InFlightQueue,
}

impl FabricState {
    /// Checks state from a file. `ports` has the number of ports of each network.
    pub(super) fn validate(&self, now: VirtTime, nodes: usize, ports: &[usize]) -> Validity {
        require(
            self.networks.len() == ports.len(),
            "the number of networks differs",
        )?;
        self.flight.validate(now, nodes, ports.len())?;
        for (index, network) in self.networks.iter().enumerate() {
            let frames = self.flight.all().map(|(_, frame)| frame);
            network.validate(ports[index], frames.filter(|frame| frame.network == index))?;
        }
        Ok(())
    }
}

/// A description of an in-flight frame, for debuggers.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct InFlightInfo {
    /// The arrival time.
    pub arrival: VirtTime,
    /// The name of its network.
    pub network: String,
    /// The name of the sender's port, normally that of its node.
    pub from: String,
    /// The name of the receiver's port.
    pub to: String,
    /// The frame's zero-based sequence number on this link. Setting this decision of the stream
    /// `net/NETWORK/FROM->TO/drop` to 1 drops the frame.
    pub number: u64,
    /// The frame, with its Ethernet header.
    pub bytes: Arc<[u8]>,
}

impl Fabric {
    /// Creates an idle fabric. All network and node indices in `members` and `configs` must be
    /// valid.
    pub fn new(configs: Vec<NetworkConfig>, members: &[FabricMember], tape: &Arc<Tape>) -> Self {
        let mut lists: Vec<Vec<SwitchPort>> = vec![Vec::new(); configs.len()];
        let mut ports = Vec::new();
        for (node, member) in members.iter().enumerate() {
            let mut own = Vec::new();
            for (nic, &network) in member.nics.iter().enumerate() {
                let list = &mut lists[network];
                let earlier = list.iter().filter(|port| port.node == node).count();
                let name = match earlier {
                    0 => member.name.clone(),
                    _ => format!("{}.{earlier}", member.name),
                };
                own.push((network, list.len()));
                list.push(SwitchPort { node, nic, name });
            }
            ports.push(own);
        }
        Self {
            networks: configs
                .into_iter()
                .zip(lists)
                .map(|(config, ports)| FabricNetwork::new(config, ports, tape))
                .collect(),
            in_flight: InFlightQueue::new(members.len()),
            ports,
        }
    }

    /// A copy of the state.
    pub fn state(&self) -> FabricState {
        FabricState {
            networks: self.networks.iter().map(FabricNetwork::state).collect(),
            flight: self.in_flight.clone(),
        }
    }

    /// Restores `state`, which must come from a fabric with the same configuration. Later decisions
    /// come from `tape`.
    pub fn set_state(&mut self, state: &FabricState, tape: &Arc<Tape>) {
        for (network, saved) in self.networks.iter_mut().zip(&state.networks) {
            network.set_state(saved, tape);
        }
        self.in_flight = state.flight.clone();
    }

    /// Sends a frame from interface `nic` of `node`. Calls must be in time order. An unknown
    /// interface is ignored.
    pub fn send(&mut self, time: VirtTime, node: usize, nic: usize, bytes: Vec<u8>) {
        self.send_impaired(time, node, nic, bytes, FrameImpairment::default());
    }

    pub(super) fn send_impaired(
        &mut self,
        time: VirtTime,
        node: usize,
        nic: usize,
        bytes: Vec<u8>,
        impairment: FrameImpairment,
    ) {
        let Some(&(network, port)) = self.ports.get(node).and_then(|nics| nics.get(nic)) else {
            return;
        };
        self.networks[network].send(network, time, port, bytes, impairment, &mut self.in_flight);
    }

    /// Arms `fault` from `now` on, replacing any fault with this `id` on its network. A fault for
    /// an unknown network is ignored.
    pub fn arm(&mut self, id: u64, fault: LinkFault, now: VirtTime) {
        if let Some(network) = self.networks.get_mut(fault.network) {
            network.arm(id, fault, now);
        }
    }

    /// Disarms the fault with this `id` on all networks.
    pub fn disarm(&mut self, id: u64) {
        for network in &mut self.networks {
            network.disarm(id);
        }
    }

    /// Makes the frames that `is_chosen` selects by their arrival and bytes arrive at `arrival`, in order.
    pub(super) fn expedite(
        &mut self,
        arrival: VirtTime,
        is_chosen: impl Fn(VirtTime, &[u8]) -> bool,
    ) {
        self.in_flight.expedite(arrival, is_chosen);
    }

    /// When the next frame arrives at `node`.
    pub fn next_arrival(&self, node: usize) -> Option<VirtTime> {
        self.in_flight.first(node)
    }

    /// Takes the frames that arrive at `node` before `end`, in order. The caller must report each
    /// to [`Fabric::record_delivery`].
    pub fn take_arrivals(&mut self, node: usize, end: VirtTime) -> Vec<FrameArrival> {
        let mut arrivals = Vec::new();
        while let Some((time, frame)) = self.in_flight.pop(node, end) {
            let nic = self.networks[frame.network].nic(frame.to);
            arrivals.push(FrameArrival { time, nic, frame });
        }
        arrivals
    }

    /// Records whether the receiver accepted `frame`.
    pub fn record_delivery(&mut self, frame: &InFlightFrame, taken: bool) {
        self.networks[frame.network].arrived(frame, taken);
    }

    /// The minimum latency in nanoseconds from `node` to any node for which `is_up` holds, or
    /// `None` if it reaches none.
    pub fn lookahead(&self, node: usize, is_up: impl Fn(usize) -> bool) -> Option<u64> {
        self.ports[node]
            .iter()
            .filter_map(|&(network, port)| self.networks[network].lookahead(port, &is_up))
            .min()
    }

    /// The counters of all networks.
    pub fn counters(&self) -> Vec<NetworkCounters> {
        self.networks.iter().map(FabricNetwork::counters).collect()
    }

    pub(super) fn link_counters(
        &self,
        network: usize,
        from: &[usize],
        to: &[usize],
    ) -> Vec<LinkCounters> {
        self.networks
            .get(network)
            .map_or_else(Vec::new, |network| network.link_counters(from, to))
    }

    /// The in-flight frames, in order of arrival.
    pub fn frames_in_flight(&self) -> Vec<InFlightInfo> {
        let frame = |(arrival, frame): (VirtTime, &InFlightFrame)| {
            let network = &self.networks[frame.network];
            InFlightInfo {
                arrival,
                network: network.name().to_owned(),
                from: network.port_name(frame.from).to_owned(),
                to: network.port_name(frame.to).to_owned(),
                number: frame.number,
                bytes: Arc::clone(&frame.bytes.0),
            }
        };
        let mut frames: Vec<InFlightInfo> = self.in_flight.all().map(frame).collect();
        frames.sort_by_key(|frame| frame.arrival);
        frames
    }

    /// Flushes the packet captures. Returns each captured network's name and its first error so
    /// far.
    pub fn flush_captures(&mut self) -> Vec<(String, Result<(), &std::io::Error>)> {
        let captured = self.networks.iter_mut().filter_map(|network| {
            let name = network.name().to_owned();
            Some((name, network.capture_mut()?.flush()))
        });
        captured.collect()
    }

    /// Closes the packet captures. Returns each captured network's name and result.
    pub fn finish_captures(&mut self) -> Vec<(String, std::io::Result<()>)> {
        self.networks
            .iter_mut()
            .filter_map(|network| {
                let capture = network.take_capture()?;
                Some((network.name().to_owned(), PcapWriter::finish(capture)))
            })
            .collect()
    }
}
