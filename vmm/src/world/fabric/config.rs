//! The configuration of a network.

use std::collections::BTreeSet;
use std::io::Write;

use super::shape::LinkShape;

/// An override of the network's link shape for the links from some nodes to others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkRule {
    /// Indices of the senders.
    pub from: Vec<usize>,
    /// Indices of the receivers.
    pub to: Vec<usize>,
    /// Whether these links are permanently down.
    pub down: bool,
    /// The shape, which replaces the network's completely.
    pub shape: LinkShape,
}

/// A network's topology: which nodes have a direct link.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reachability {
    /// A full mesh.
    All,
    /// Only these (sender, receiver) pairs of node indices.
    Pairs(BTreeSet<(usize, usize)>),
}

/// The protocol layer at which faults, losses and disabled links apply.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LinkFaultLayer {
    /// IP packets, like firewall rules on the nodes. ARP and IPv6 Neighbor Discovery frames see
    /// only the link's latency. Otherwise a one-way cut would break address resolution, and with it
    /// the other direction.
    #[default]
    Ip,
    /// All frames, like a pulled cable.
    Ethernet,
}

/// The configuration of a network.
pub struct NetworkConfig {
    /// The network's name, which is part of its tape stream names.
    pub name: String,
    /// The largest packet in bytes, without the Ethernet header.
    pub mtu_bytes: u32,
    /// The default shape of the links.
    pub shape: LinkShape,
    /// Overrides for particular links; later rules take precedence.
    pub links: Vec<LinkRule>,
    /// The topology.
    pub reach: Reachability,
    /// The layer at which faults and losses apply.
    pub layer: LinkFaultLayer,
    /// The destination of a pcapng capture, if any.
    pub capture: Option<Box<dyn Write + Send>>,
    /// Whether `capture` appends to an existing capture, so that no file header is written.
    pub append_capture: bool,
}

impl NetworkConfig {
    /// A network of default links on which all nodes reach each other.
    pub fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            mtu_bytes: 1500,
            shape: LinkShape::default(),
            links: Vec::new(),
            reach: Reachability::All,
            layer: LinkFaultLayer::default(),
            capture: None,
            append_capture: false,
        }
    }
}
