//! Networks in a plan: interfaces, links and topologies.

use chaosrun_chance::Chance;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::compat;

/// A network interface of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Nic")]
pub struct NicSpec {
    /// The name of the network.
    pub network: String,
    /// IPv4 address, e.g. `10.1.0.1`.
    pub address: String,
    /// The prefix length of the subnet.
    pub prefix_len: u8,
    /// MAC address, e.g. `52:54:0a:01:00:01`.
    pub mac: String,
    /// Names that resolve to this address on this network only.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
}

/// The latency, bandwidth and error rates of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "LinkShape")]
pub struct LinkSpec {
    /// The one-way delay of a frame.
    pub latency_ns: u64,
    /// The maximum random delay added to each frame.
    pub jitter_ns: u64,
    /// Whether jitter may reorder frames.
    #[serde(default = "compat::overtake")]
    pub overtake: bool,
    /// The link's bandwidth.
    pub bandwidth_bps: u64,
    /// The size of the send queue.
    pub queue_bytes: u64,
    /// The probability that a frame is dropped.
    pub loss: Chance,
    /// The probability that a frame is delivered twice.
    pub duplicate: Chance,
    /// The probability that a frame is corrupted.
    pub corrupt: Chance,
    /// The probability that a frame is held back, so that later frames overtake it.
    pub reorder: Chance,
    /// The maximum time for which a reordered frame is held back.
    pub reorder_window_ns: u64,
}

/// Which nodes of a network have direct links.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
#[schemars(rename = "Topology")]
pub enum TopologySpec {
    /// Every pair of nodes is linked.
    Mesh,
    /// Every node is linked to the hub only.
    Star {
        /// The name of the hub node.
        hub: String,
    },
    /// Consecutive members are linked, and so are the last and the first.
    Ring,
    /// Consecutive members are linked.
    Line,
    /// Only the pairs that a link rule names are linked.
    Links,
}

/// An override of the network's link settings for one direction between two node sets. Later rules
/// take precedence.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "LinkRule")]
pub struct LinkOverride {
    /// The name of the sending node set.
    pub from: String,
    /// The name of the receiving node set.
    pub to: String,
    /// Whether the link drops everything.
    pub down: bool,
    /// The complete link settings, with unchanged values copied from the network.
    pub shape: LinkSpec,
}

/// The layer at which a network's losses and faults apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "Layer")]
pub enum FaultLayer {
    /// IP packets only; ARP and IPv6 Neighbor Discovery always pass.
    Ip,
    /// All Ethernet frames.
    Ethernet,
}

/// A simulated Ethernet network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Network")]
pub struct NetworkSpec {
    /// The network name.
    pub name: String,
    /// The network address, e.g. `10.1.0.0`.
    pub subnet: String,
    /// The prefix length of the subnet.
    pub prefix_len: u8,
    /// The maximum packet size.
    pub mtu_bytes: u32,
    /// Which nodes have direct links.
    pub topology: TopologySpec,
    /// The default link settings.
    pub shape: LinkSpec,
    /// The layer at which losses and faults apply.
    #[serde(default = "compat::layer")]
    pub layer: FaultLayer,
    /// Overrides for specific links.
    pub links: Vec<LinkOverride>,
    /// The names of the member nodes, in plan order.
    pub members: Vec<String>,
    /// Whether traffic is captured to a pcapng file.
    pub pcap: bool,
}
