//! One network: a switch, its ports, and the links between them.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::FrameImpairment;
use super::config::{LinkFaultLayer, NetworkConfig, Reachability};
use super::counters::{LinkCounters, SwitchCounters};
use super::fault::{ArmedLinkFault, ArmedLinkFaultState, LinkConditions, LinkFault};
use super::in_flight::{FramePayload, InFlightFrame, InFlightQueue};
use super::link::{DropCause, FabricLink, FrameDelivery, LinkState};
use super::neighbour::is_neighbor_discovery;
use super::shape::LATENCY_MIN_NS;
use super::switch::{HEADER, SwitchForward, SwitchState, TAG};
use crate::tape::Tape;
use crate::time::VirtTime;
use crate::validate::{Validity, require, require_counters};
use crate::world::pcap::{FrameAnnotations, PcapWriter};

/// A switch port, connected to one interface of a node.
#[derive(Debug, Clone)]
pub struct SwitchPort {
    /// The index of the node.
    pub node: usize,
    /// The index of the interface.
    pub nic: usize,
    /// The node's name. Its second interface on the same network is named `NAME.1`, and so on.
    pub name: String,
}

/// The counters of the link from one port to another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PairCounters {
    /// The sender.
    pub from: String,
    /// The receiver.
    pub to: String,
    /// The frame counters.
    pub counters: LinkCounters,
}

/// The counters of a network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkCounters {
    /// The network's name.
    pub name: String,
    /// The switch's counters.
    pub switch: SwitchCounters,
    /// The links' counters, ordered by sender and then by receiver.
    pub links: Vec<PairCounters>,
}

/// The saved state of a network, without its configuration and the tape.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkState {
    switch: SwitchState,
    counters: SwitchCounters,
    links: Vec<Option<LinkState>>,
    armed: BTreeMap<u64, ArmedLinkFaultState>,
    /// The number of flap faults armed so far, which numbers their streams.
    flaps: u64,
}

impl NetworkState {
    pub(super) fn validate<'a>(
        &self,
        ports: usize,
        in_flight: impl Iterator<Item = &'a InFlightFrame>,
    ) -> Validity {
        require(
            self.links.len() == ports * ports,
            "a network has different members",
        )?;
        let mut bytes = vec![0; self.links.len()];
        for InFlightFrame {
            from,
            to,
            bytes: payload,
            ..
        } in in_flight
        {
            let is_linked = *from < ports && *to < ports && self.links[from * ports + to].is_some();
            require(is_linked, "a frame is on an unknown link")?;
            bytes[from * ports + to] += payload.0.len() as u64;
        }
        for (link, bytes) in self.links.iter().zip(bytes) {
            link.iter().try_for_each(|link| link.validate(bytes))?;
        }
        self.switch.validate(ports)?;
        self.counters.validate()?;
        require_counters(&[self.flaps])
    }
}

/// One network of the fabric.
pub struct FabricNetwork {
    name: String,
    tape: Arc<Tape>,
    frame_max: usize,
    layer: LinkFaultLayer,
    ports: Vec<SwitchPort>,
    /// Indexed by `sender * ports + receiver`; `None` where the topology has no link.
    links: Vec<Option<FabricLink>>,
    switch: SwitchState,
    counters: SwitchCounters,
    armed: BTreeMap<u64, ArmedLinkFault>,
    flaps: u64,
    capture: Option<PcapWriter>,
}

impl FabricNetwork {
    /// Creates an idle network.
    pub fn new(config: NetworkConfig, ports: Vec<SwitchPort>, tape: &Arc<Tape>) -> Self {
        let mut links = Vec::with_capacity(ports.len() * ports.len());
        for from in &ports {
            for to in &ports {
                links.push(make_link(&config, from, to, tape));
            }
        }
        let capture = config.capture.map(|out| {
            let names = ports.iter().map(|port| port.name.as_str());
            match config.append_capture {
                true => PcapWriter::resume(out),
                false => PcapWriter::new(out, names),
            }
        });
        Self {
            frame_max: config.mtu_bytes as usize + HEADER + TAG,
            layer: config.layer,
            name: config.name,
            tape: Arc::clone(tape),
            ports,
            links,
            switch: SwitchState::default(),
            counters: SwitchCounters::default(),
            armed: BTreeMap::new(),
            flaps: 0,
            capture,
        }
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// A copy of the state.
    pub fn state(&self) -> NetworkState {
        let armed = self.armed.iter().map(|(id, armed)| (*id, armed.state()));
        NetworkState {
            switch: self.switch.clone(),
            counters: self.counters,
            links: self
                .links
                .iter()
                .map(|link| link.as_ref().map(FabricLink::state))
                .collect(),
            armed: armed.collect(),
            flaps: self.flaps,
        }
    }

    /// Restores `state`. Later decisions come from `tape`.
    pub fn set_state(&mut self, state: &NetworkState, tape: &Arc<Tape>) {
        self.tape = Arc::clone(tape);
        self.switch = state.switch.clone();
        self.counters = state.counters;
        for (link, saved) in self.links.iter_mut().zip(&state.links) {
            if let (Some(link), Some(saved)) = (link, saved) {
                link.set_state(saved, tape);
            }
        }
        let resumed = state.armed.iter();
        self.armed = resumed
            .map(|(id, armed)| (*id, ArmedLinkFault::resume(armed, tape)))
            .collect();
        self.flaps = state.flaps;
    }

    /// Arms a fault.
    pub fn arm(&mut self, id: u64, fault: LinkFault, now: VirtTime) {
        let (name, tape, flaps) = (&self.name, &self.tape, &mut self.flaps);
        let armed = ArmedLinkFault::new(fault, now, || {
            *flaps += 1;
            tape.stream(&format!("net/{name}/flap/{flaps}"))
        });
        self.armed.insert(id, armed);
    }

    /// Disarms a fault.
    pub fn disarm(&mut self, id: u64) {
        self.armed.remove(&id);
    }

    /// The interface index of a port.
    pub fn nic(&self, port: usize) -> usize {
        self.ports[port].nic
    }

    /// The minimum latency in nanoseconds from `port` to a node that is up. At the IP layer this
    /// includes disabled links, which still carry neighbor discovery.
    pub fn lookahead(&self, port: usize, is_up: impl Fn(usize) -> bool) -> Option<u64> {
        let count = self.ports.len();
        (0..count)
            .filter(|to| is_up(self.ports[*to].node))
            .filter_map(|to| self.links[port * count + to].as_ref()?.latency(self.layer))
            .min()
    }

    /// The counters of the switch and all links.
    pub fn counters(&self) -> NetworkCounters {
        let count = self.ports.len();
        let pair = |(index, link): (usize, &Option<FabricLink>)| {
            Some(PairCounters {
                from: self.ports[index / count].name.clone(),
                to: self.ports[index % count].name.clone(),
                counters: link.as_ref()?.counters(),
            })
        };
        NetworkCounters {
            name: self.name.clone(),
            switch: self.counters,
            links: self.links.iter().enumerate().filter_map(pair).collect(),
        }
    }

    /// The counters of the links from any node in `from` to any in `to`.
    pub(super) fn link_counters(&self, from: &[usize], to: &[usize]) -> Vec<LinkCounters> {
        let count = self.ports.len();
        let ports = |nodes: &[usize]| {
            Vec::from_iter((0..count).filter(|port| nodes.contains(&self.ports[*port].node)))
        };
        let receivers = ports(to);
        let indices = ports(from)
            .into_iter()
            .flat_map(|from| receivers.iter().map(move |to| from * count + to));
        indices
            .filter_map(|index| Some(self.links[index].as_ref()?.counters()))
            .collect()
    }

    /// The name of a port.
    pub fn port_name(&self, port: usize) -> &str {
        &self.ports[port].name
    }

    /// The capture, if there is one.
    pub fn capture_mut(&mut self) -> Option<&mut PcapWriter> {
        self.capture.as_mut()
    }

    /// Removes and returns the capture.
    pub fn take_capture(&mut self) -> Option<PcapWriter> {
        self.capture.take()
    }

    /// Records the arrival of a frame on its link.
    pub fn arrived(&mut self, frame: &InFlightFrame, taken: bool) {
        let index = frame.from * self.ports.len() + frame.to;
        if let Some(link) = &mut self.links[index] {
            link.arrived(frame.bytes.0.len() as u64, taken);
        }
    }

    /// Sends a frame from `port` at `now`. `own` is this network's index.
    pub(super) fn send(
        &mut self,
        own: usize,
        now: VirtTime,
        port: usize,
        bytes: Vec<u8>,
        impairment: FrameImpairment,
        in_flight: &mut InFlightQueue,
    ) {
        self.counters.frames += 1;
        self.counters.bytes += bytes.len() as u64;
        // Format annotations only when capturing, since that is slow.
        let mut annotations = self.capture.as_ref().map(|_| FrameAnnotations::default());
        let bytes: Arc<[u8]> = bytes.into();
        match self.receivers(port, &bytes) {
            Err(remark) => annotations
                .iter_mut()
                .for_each(|annotations| annotations.add_comment(remark)),
            Ok(receivers) => {
                let exempt = self.layer == LinkFaultLayer::Ip && is_neighbor_discovery(&bytes);
                for to in receivers {
                    let outcome = self.carry(now, port, to, bytes.len() as u64, exempt, impairment);
                    if let Some(annotations) = &mut annotations {
                        annotate(annotations, (to, &self.ports[to].name), &outcome);
                    }
                    if let Ok(delivery) = outcome {
                        // Nodes may be this far apart in time, so an earlier arrival could be in
                        // the receiver's past.
                        assert!(
                            delivery.arrival >= now.after(LATENCY_MIN_NS),
                            "a frame sent at {now:?} arrives too early, at {:?}",
                            delivery.arrival
                        );
                        let frame = InFlightFrame {
                            network: own,
                            from: port,
                            to,
                            number: delivery.number,
                            bytes: corrupted(&bytes, &delivery.flipped),
                        };
                        let node = self.ports[to].node;
                        if delivery.doubled {
                            in_flight.add(node, delivery.arrival, frame.clone());
                        }
                        in_flight.add(node, delivery.arrival, frame);
                    }
                }
            }
        }
        if let (Some(capture), Some(annotations)) = (&mut self.capture, annotations) {
            capture.frame(now, port, &bytes, &annotations);
        }
    }

    /// The destination ports of a frame from `port`, or the reason for dropping it.
    fn receivers(&mut self, port: usize, bytes: &[u8]) -> Result<Vec<usize>, &'static str> {
        if bytes.len() < HEADER {
            self.counters.dropped_short += 1;
            return Err("dropped: shorter than an Ethernet header");
        }
        if bytes.len() > self.frame_max {
            self.counters.dropped_long += 1;
            return Err("dropped: longer than the MTU allows");
        }
        let count = self.ports.len();
        let forward = self.switch.forward(port, bytes);
        let linked = |to: &usize| self.links[port * count + to].is_some();
        let receivers: Vec<usize> = match forward {
            SwitchForward::Port(to) => Some(to).into_iter().filter(linked).collect(),
            SwitchForward::Flood => (0..count).filter(linked).collect(),
        };
        self.counters.flooded += u64::from(forward == SwitchForward::Flood);
        if receivers.is_empty() {
            self.counters.dropped_unreachable += 1;
            return Err("dropped: no link to the destination");
        }
        Ok(receivers)
    }

    /// Sends a frame over the link between two ports, which must exist. An `exempt` frame sees only
    /// the link's latency.
    fn carry(
        &mut self,
        now: VirtTime,
        port: usize,
        to: usize,
        len: u64,
        exempt: bool,
        impairment: FrameImpairment,
    ) -> Result<FrameDelivery, DropCause> {
        let link = self.links[port * self.ports.len() + to].as_mut();
        let link = link.ok_or(DropCause::Down)?;
        if exempt {
            return link.carry_unimpaired(now, len);
        }
        let (sender, receiver) = (self.ports[port].node, self.ports[to].node);
        let mut conditions = LinkConditions {
            latency_ns: impairment.delay_ns,
            down: impairment.drops.then_some(DropCause::Loss),
            ..LinkConditions::default()
        };
        for armed in self.armed.values_mut() {
            armed.add_to(&mut conditions, now, sender, receiver);
        }
        link.carry(now, len, &conditions)
    }
}

/// The link from one port to another, unless the topology has none.
fn make_link(
    config: &NetworkConfig,
    from: &SwitchPort,
    to: &SwitchPort,
    tape: &Arc<Tape>,
) -> Option<FabricLink> {
    let apart = from.node != to.node;
    let reached = match &config.reach {
        Reachability::All => true,
        Reachability::Pairs(pairs) => pairs.contains(&(from.node, to.node)),
    };
    if !apart || !reached {
        return None;
    }
    let (mut shape, mut down) = (config.shape, false);
    for rule in &config.links {
        if rule.from.contains(&from.node) && rule.to.contains(&to.node) {
            (shape, down) = (rule.shape, rule.down);
        }
    }
    let prefix = format!("net/{}/{}->{}", config.name, from.name, to.name);
    Some(FabricLink::new(shape, down, prefix, tape))
}

/// A copy of the frame with the given bits flipped.
fn corrupted(bytes: &Arc<[u8]>, flipped: &[u64]) -> FramePayload {
    if flipped.is_empty() {
        return FramePayload(Arc::clone(bytes));
    }
    let mut copy = bytes.to_vec();
    for bit in flipped {
        copy[(bit / 8) as usize] ^= 1 << (bit % 8);
    }
    FramePayload(copy.into())
}

/// Annotates a captured frame with the outcome for one receiver: the arrival time, and any drop,
/// delay, duplication or corruption.
fn annotate(
    annotations: &mut FrameAnnotations,
    (to, name): (usize, &str),
    delivery: &Result<FrameDelivery, DropCause>,
) {
    let delivery = match delivery {
        Ok(delivery) => delivery,
        Err(cause) => {
            annotations.add_copy(to, None);
            return annotations.add_comment(&format!("{name}: {}", cause.description()));
        }
    };
    annotations.add_copy(to, Some(delivery.arrival));
    if delivery.held_ns > 0 {
        annotations.add_comment(&format!(
            "{name}: held back {} ns for reordering",
            delivery.held_ns
        ));
    }
    if delivery.doubled {
        annotations.add_copy(to, Some(delivery.arrival));
        annotations.add_comment(&format!("{name}: duplicated"));
    }
    for bit in &delivery.flipped {
        let (byte, bit) = (bit / 8, bit % 8);
        annotations.add_comment(&format!("{name}: bit {bit} of byte {byte} flipped"));
    }
}
