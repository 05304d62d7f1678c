//! Lowering of `network` blocks: subnets, address assignment, topology and link settings.

use chaosrun_chance::Chance;
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;

use serde::Deserialize;

use super::enums::{choice, variant};
use super::{Lowerer, clip};
use crate::plan::model::{FaultLayer, LinkSpec, NetworkSpec, NicSpec, NodeSpec, TopologySpec};
use crate::scenario::block::ScenarioBlock;
use crate::scenario::codes;
use crate::scenario::diag::Diag;
use crate::scenario::source::Span;

/// An IPv4 subnet.
#[derive(Clone, Copy)]
struct Ipv4Subnet {
    first: u32,
    prefix_len: u8,
}

impl Ipv4Subnet {
    fn size(self) -> u64 {
        1 << (32 - u32::from(self.prefix_len))
    }

    /// Whether the address is in the subnet and is neither the network nor the broadcast address.
    fn is_host_address(self, address: u32) -> bool {
        let offset = u64::from(address).wrapping_sub(u64::from(self.first));
        offset > 0 && offset < self.size() - 1
    }
}

/// An interface whose MAC address is derived from its IP address.
pub(super) fn interface(network: &str, address: Ipv4Addr, prefix_len: u8) -> NicSpec {
    let [a, b, c, d] = address.octets();
    NicSpec {
        network: network.to_owned(),
        address: address.to_string(),
        prefix_len,
        mac: format!("52:54:{a:02x}:{b:02x}:{c:02x}:{d:02x}"),
        aliases: Vec::new(),
    }
}

/// An interface with the lowest address of `network` that none of `nodes` has.
pub(super) fn free_interface(network: &NetworkSpec, nodes: &[NodeSpec]) -> Option<NicSpec> {
    let subnet = Ipv4Subnet {
        first: network.subnet.parse::<Ipv4Addr>().ok()?.to_bits(),
        prefix_len: network.prefix_len,
    };
    let nics = nodes.iter().flat_map(|node| &node.nics);
    let taken = BTreeSet::from_iter(nics.filter_map(|nic| nic.address.parse::<Ipv4Addr>().ok()));
    let hosts = (subnet.first + 1..).take_while(|address| subnet.is_host_address(*address));
    let address = hosts
        .map(Ipv4Addr::from_bits)
        .find(|address| !taken.contains(address))?;
    Some(interface(&network.name, address, network.prefix_len))
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
enum TopologyKind {
    Mesh,
    Star,
    Ring,
    Line,
    Links,
}

impl Lowerer<'_> {
    /// Registers the network names, so that nodes can refer to them.
    pub(super) fn network_names(&mut self, body: &ScenarioBlock) {
        for block in body.blocks("network") {
            let Some(name) = &block.name else { continue };
            if let Some(first) = self.networks.insert(name.value.clone(), name.span) {
                self.push(
                    Diag::error(
                        codes::DUPLICATE_NAME,
                        format!("network `{}` is defined twice", clip(&name.value)),
                    )
                    .label(name.span, "second definition")
                    .label(first, "first definition")
                    .help("rename one of them"),
                );
            }
        }
    }

    /// Lowers all networks and assigns the nodes' addresses.
    pub(super) fn networks(
        &mut self,
        body: &ScenarioBlock,
        nodes: &mut [NodeSpec],
    ) -> Vec<NetworkSpec> {
        let mut blocks: Vec<Arc<ScenarioBlock>> = body.blocks("network").cloned().collect();
        blocks.sort_by(|a, b| {
            a.name
                .as_ref()
                .map(|n| &n.value)
                .cmp(&b.name.as_ref().map(|n| &n.value))
        });
        let nics = declared_addresses(body);
        let mut out: Vec<NetworkSpec> = Vec::new();
        for (index, block) in blocks.iter().enumerate() {
            let Some(name) = &block.name else { continue };
            let Some(subnet) = self.subnet(block, index) else {
                continue;
            };
            let members: Vec<usize> = (0..nodes.len())
                .filter(|i| nodes[*i].nics.iter().any(|n| n.network == name.value))
                .collect();
            self.addresses(&name.value, name.span, subnet, &members, nodes, &nics);
            let shape = shape(block, None);
            let links = self.links(block, &name.value, &shape);
            let topology = self.topology(block, &name.value);
            out.push(NetworkSpec {
                name: name.value.clone(),
                subnet: Ipv4Addr::from(subnet.first).to_string(),
                prefix_len: subnet.prefix_len,
                mtu_bytes: block
                    .unsigned("mtu")
                    .and_then(|n| u32::try_from(n).ok())
                    .unwrap_or(1500),
                topology,
                shape,
                layer: choice(block, "layer").unwrap_or(FaultLayer::Ip),
                links,
                members: members.iter().map(|i| nodes[*i].name.clone()).collect(),
                pcap: block.bool("pcap"),
            });
        }
        self.check_overlaps(&blocks, &out);
        out
    }

    fn subnet(&mut self, block: &ScenarioBlock, index: usize) -> Option<Ipv4Subnet> {
        let Some(text) = block.spanned_text("subnet") else {
            // 10.1.0.0/16 for the first network, and so on.
            let Ok(second @ 1..=255) = u32::try_from(index + 1) else {
                self.push(
                    Diag::error(
                        codes::BAD_ADDRESS,
                        "only the first 255 networks get a default subnet",
                    )
                    .label(block.span, "no default subnet is left")
                    .help("add a `subnet` to this network"),
                );
                return None;
            };
            return Some(Ipv4Subnet {
                first: (10 << 24) | (second << 16),
                prefix_len: 16,
            });
        };
        let parsed = text
            .value
            .split_once('/')
            .and_then(|(a, p)| Some((a.parse::<Ipv4Addr>().ok()?, p.parse::<u8>().ok()?)));
        let help = "e.g. \"10.1.0.0/16\"";
        match parsed {
            Some((address, prefix_len @ 8..=30)) => {
                let first = u32::from(address);
                let mask = u32::MAX << (32 - u32::from(prefix_len));
                if first & !mask != 0 {
                    let right = Ipv4Addr::from(first & mask);
                    self.push(
                        Diag::error(
                            codes::BAD_ADDRESS,
                            format!(
                                "`{}` is not the first address of its subnet",
                                clip(text.value)
                            ),
                        )
                        .label(text.span, "not a subnet")
                        .help(format!("write \"{right}/{prefix_len}\"")),
                    );
                    return None;
                }
                Some(Ipv4Subnet { first, prefix_len })
            }
            _ => {
                self.push(
                    Diag::error(
                        codes::BAD_ADDRESS,
                        format!("`{}` is not a subnet", clip(text.value)),
                    )
                    .label(text.span, "not a subnet")
                    .help(help),
                );
                None
            }
        }
    }

    /// Assigns each member of a network its requested address, or else the next free one.
    fn addresses(
        &mut self,
        network: &str,
        span: Span,
        subnet: Ipv4Subnet,
        members: &[usize],
        nodes: &mut [NodeSpec],
        declared: &DeclaredAddresses,
    ) {
        let mut taken: BTreeSet<u32> = BTreeSet::new();
        let mut chosen: Vec<Option<(u32, Option<String>)>> = Vec::new();
        for &index in members {
            let own = declared.get(&(self.nodes[index].span, network.to_owned()));
            chosen.push(own.and_then(|block| self.requested_address(block, subnet, &mut taken)));
        }
        let mut next = u64::from(subnet.first) + 1;
        for (&index, chosen) in members.iter().zip(chosen) {
            let (address, mac) = match chosen {
                Some((address, mac)) if address != 0 => (address, mac),
                other => {
                    while u32::try_from(next).is_ok_and(|a| taken.contains(&a)) {
                        next += 1;
                    }
                    let free = u32::try_from(next).unwrap_or(u32::MAX);
                    if !subnet.is_host_address(free) {
                        self.push(
                            Diag::error(
                                codes::BAD_ADDRESS,
                                format!("network `{network}` has more nodes than addresses"),
                            )
                            .label(span, format!("{} nodes", members.len()))
                            .help("use a larger `subnet`"),
                        );
                        return;
                    }
                    taken.insert(free);
                    (free, other.and_then(|(_, mac)| mac))
                }
            };
            if let Some(nic) = nodes[index].nics.iter_mut().find(|n| n.network == network) {
                let derived = interface(network, address.into(), subnet.prefix_len);
                *nic = NicSpec {
                    mac: mac.unwrap_or_else(|| derived.mac.clone()),
                    aliases: std::mem::take(&mut nic.aliases),
                    ..derived
                };
            }
        }
    }

    /// Returns the IPv4 address (0 for none) and the MAC address that a node requests.
    fn requested_address(
        &mut self,
        block: &ScenarioBlock,
        subnet: Ipv4Subnet,
        taken: &mut BTreeSet<u32>,
    ) -> Option<(u32, Option<String>)> {
        let mac = match block.spanned_text("mac") {
            Some(text) => Some(self.mac(text.value, text.span)?),
            None => None,
        };
        let Some(text) = block.spanned_text("address") else {
            return Some((0, mac));
        };
        let address = text.value.parse::<Ipv4Addr>().map(u32::from).ok();
        let why = match address {
            None => "is not an IPv4 address",
            Some(a) if !subnet.is_host_address(a) => {
                "is not a host address of the network's subnet"
            }
            Some(a) if !taken.insert(a) => "is already used by another node",
            Some(a) => return Some((a, mac)),
        };
        let range = format!(
            "the subnet is {}/{}; its first and last addresses are reserved",
            Ipv4Addr::from(subnet.first),
            subnet.prefix_len
        );
        self.push(
            Diag::error(codes::BAD_ADDRESS, format!("`{}` {why}", clip(text.value)))
                .label(text.span, "invalid address")
                .help(range),
        );
        None
    }

    fn mac(&mut self, text: &str, span: Span) -> Option<String> {
        let bytes: Vec<Option<u8>> = text
            .split(':')
            .map(|p| u8::from_str_radix(p, 16).ok().filter(|_| p.len() == 2))
            .collect();
        // The lowest bit of the first byte marks a multicast address.
        match bytes.as_slice() {
            [Some(first), Some(_), Some(_), Some(_), Some(_), Some(_)] if first & 1 == 0 => {
                Some(text.to_lowercase())
            }
            _ => {
                self.push(
                    Diag::error(
                        codes::BAD_ADDRESS,
                        format!("`{}` is not a unicast MAC address", clip(text)),
                    )
                    .label(span, "invalid MAC address")
                    .help("e.g. \"52:54:00:00:00:01\"; the first byte must be even"),
                );
                None
            }
        }
    }

    fn topology(&mut self, block: &ScenarioBlock, network: &str) -> TopologySpec {
        let kind = block.text("topology").unwrap_or("mesh").to_owned();
        let hub = block.spanned_text("hub");
        let without_hub = match variant(&kind) {
            TopologyKind::Mesh => Some(TopologySpec::Mesh),
            TopologyKind::Ring => Some(TopologySpec::Ring),
            TopologyKind::Line => Some(TopologySpec::Line),
            TopologyKind::Links => Some(TopologySpec::Links),
            TopologyKind::Star => None,
        };
        if let Some(topology) = without_hub {
            if let Some(hub) = hub {
                self.push(
                    Diag::error(
                        codes::CONFLICTING_KEYS,
                        format!("the topology `{kind}` has no hub"),
                    )
                    .label(hub.span, "unused")
                    .help("write `topology \"star\"`, or remove `hub`"),
                );
            }
            return topology;
        }
        let Some(hub) = hub else {
            self.push(
                Diag::error(codes::MISSING_KEY, "the topology `star` needs a hub")
                    .label(block.span_of("topology"), "missing `hub`")
                    .help("add `hub \"n1\"`"),
            );
            return TopologySpec::Mesh;
        };
        let name = hub.value.to_owned();
        match self.node_index.get(&name) {
            None => self.report_undefined_node(&name, hub.span),
            Some(index) if !self.nodes[*index].networks.iter().any(|n| n == network) => {
                let node = self.nodes[*index].span;
                self.push(
                    Diag::error(
                        codes::NOT_CONNECTED,
                        format!("the hub `{name}` is not on the network `{network}`"),
                    )
                    .label(hub.span, "hub named here")
                    .label(node, "node defined here")
                    .help(format!("add `network \"{network}\"` to the node")),
                );
            }
            Some(_) => {}
        }
        TopologySpec::Star { hub: name }
    }

    /// Reports overlapping subnets, which would break routing on any node that is on both.
    fn check_overlaps(&mut self, blocks: &[Arc<ScenarioBlock>], networks: &[NetworkSpec]) {
        let mut ranges: Vec<(u64, u64, usize)> = Vec::new();
        for (index, network) in networks.iter().enumerate() {
            let Ok(first) = network.subnet.parse::<Ipv4Addr>() else {
                continue;
            };
            let first = u64::from(u32::from(first));
            ranges.push((
                first,
                first + (1 << (32 - u32::from(network.prefix_len))),
                index,
            ));
        }
        ranges.sort_unstable();
        for pair in ranges.windows(2) {
            let ((_, end, a), (start, _, b)) = (pair[0], pair[1]);
            if start < end {
                let span = |i: usize| {
                    blocks
                        .iter()
                        .find(|k| k.name.as_ref().is_some_and(|n| n.value == networks[i].name))
                        .map(|k| k.span_of("subnet"))
                };
                let diag = Diag::error(
                    codes::BAD_ADDRESS,
                    format!(
                        "the subnets of the networks `{}` and `{}` overlap",
                        networks[a].name, networks[b].name
                    ),
                );
                self.push(
                    diag.label_opt(span(b), "this subnet")
                        .label_opt(span(a), "overlaps this one")
                        .help("change the `subnet` of one of them"),
                );
            }
        }
    }
}

/// The `network` blocks of nodes that request an address, keyed by the span of the node's name and
/// the network.
type DeclaredAddresses = std::collections::BTreeMap<(Span, String), Arc<ScenarioBlock>>;

fn declared_addresses(body: &ScenarioBlock) -> DeclaredAddresses {
    let mut out = DeclaredAddresses::new();
    for node in body.blocks("node") {
        let Some(name) = &node.name else { continue };
        for nic in node.blocks("network") {
            if let Some(network) = &nic.name
                && (nic.has("address") || nic.has("mac"))
            {
                out.insert((name.span, network.value.clone()), Arc::clone(nic));
            }
        }
    }
    out
}

/// Reads link settings. A key that is absent takes its value from `base`, or else from the
/// vocabulary's default.
pub(super) fn shape(block: &ScenarioBlock, base: Option<&LinkSpec>) -> LinkSpec {
    let amount = |key: &str, base: Option<u64>| {
        if block.has(key) {
            block.amount(key)
        } else {
            base.or_else(|| block.amount(key))
        }
        .unwrap_or(0)
    };
    let chance = |key: &str, base: Option<Chance>| {
        if block.has(key) {
            block.ratio(key)
        } else {
            base.or_else(|| block.ratio(key))
        }
        .unwrap_or(Chance::NEVER)
    };
    LinkSpec {
        latency_ns: amount("latency", base.map(|b| b.latency_ns)),
        jitter_ns: amount("jitter", base.map(|b| b.jitter_ns)),
        overtake: match base {
            Some(base) if !block.has("overtake") => base.overtake,
            _ => block.bool("overtake"),
        },
        bandwidth_bps: amount("bandwidth", base.map(|b| b.bandwidth_bps)),
        queue_bytes: amount("queue", base.map(|b| b.queue_bytes)),
        loss: chance("loss", base.map(|b| b.loss)),
        duplicate: chance("duplicate", base.map(|b| b.duplicate)),
        corrupt: chance("corrupt", base.map(|b| b.corrupt)),
        reorder: chance("reorder", base.map(|b| b.reorder)),
        reorder_window_ns: amount("reorder-window", base.map(|b| b.reorder_window_ns)),
    }
}
