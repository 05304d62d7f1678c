//! Lowering of volumes: those of images, tmpfs, and shared ones with the node that stores them.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::path::{Component, Path, PathBuf};

use chaosrun_protocol::setup::{SIDECARS, VOLUME_SERVER, VOLUMES};

use super::{Lowerer, clip, network};
use crate::plan::container::{BindMount, SharedMount, VOLUME_NODE};
use crate::plan::kernel::KernelName;
use crate::plan::model::{
    DiskSpec, FaultLayer, LinkSpec, NetworkSpec, NicSpec, NodeSpec, TopologySpec,
};
use crate::scenario::block::ScenarioBlock;
use crate::scenario::diag::Diag;
use crate::scenario::source::Spanned;
use crate::scenario::{codes, vocab};

/// The space that all shared volumes have together.
const SHARED_BYTES: u64 = 4 << 30;
/// Each file operation takes a few round trips, but a shorter latency would shorten every window.
const LATENCY_NS: u64 = 200_000;
const PREFIX_LEN: u8 = 19;

impl Lowerer<'_> {
    /// Adds a node's shared volumes, tmpfs, binds and disks for image volumes.
    pub(super) fn add_volumes(&mut self, block: &ScenarioBlock, node: &mut NodeSpec) {
        let mut taken = BTreeSet::from_iter(
            node.disks
                .iter()
                .flat_map(|disk| &disk.mount)
                .map(PathBuf::from),
        );
        for inner in block.blocks("volume").chain(block.blocks("tmpfs")) {
            let Some(mount) = inner.spanned_text("mount") else {
                continue;
            };
            let source = Vec::from_iter(
                inner
                    .text("source")
                    .into_iter()
                    .chain(inner.text("subpath")),
            )
            .join("/");
            let (path, is_shared) = (Path::new(mount.value), inner.has("source"));
            let problem = if !path.is_absolute() || path.parent().is_none() {
                Some("the mount point must be an absolute path other than `/`")
            } else if !taken.insert(path.to_owned()) {
                Some("something else is mounted there")
            } else if source.starts_with('.')
                || !Path::new(&source)
                    .components()
                    .all(|part| matches!(part, Component::Normal(_)))
            {
                Some("the name can't start with `.`, and `subpath` must stay inside the volume")
            } else if is_shared
                && !matches!(node.kernel.name, KernelName::Debian | KernelName::File)
            {
                Some("shared volumes need NFS; use `kernel \"debian\"`")
            } else {
                None
            };
            if let Some(help) = problem {
                let diag = Diag::error(
                    codes::BAD_VALUE,
                    format!("can't mount `{}`", clip(mount.value)),
                );
                self.push(diag.label(mount.span, "this mount").help(help));
            }
            let mount = mount.value.to_owned();
            match is_shared {
                true => node.volumes.push(SharedMount {
                    source,
                    mount,
                    read_only: inner.bool("read-only"),
                }),
                false => {
                    _ = node
                        .tmpfs
                        .insert(mount, inner.text("options").unwrap_or_default().to_owned())
                }
            }
        }
        for inner in block.blocks("bind") {
            let [Some(mount), Some(source)] = ["mount", "from"].map(|key| inner.spanned_text(key))
            else {
                continue;
            };
            let paths =
                [&mount, &source].map(|path| Spanned::new(path.value.to_owned(), path.span));
            self.require_absolute(
                paths,
                "invalid path",
                "e.g. `bind \"/backup\" from=\"/data\"`",
            );
            taken.insert(mount.value.into());
            node.binds.push(BindMount {
                source: source.value.to_owned(),
                mount: mount.value.to_owned(),
                read_only: inner.bool("read-only"),
            });
        }
        self.add_image_volumes(node, taken);
    }

    /// Adds a disk for each `VOLUME` of the node's images that is not among the `taken` mount points.
    fn add_image_volumes(&self, node: &mut NodeSpec, mut taken: BTreeSet<PathBuf>) {
        let mut numbers = 1..;
        for (index, process) in node.workloads.iter().enumerate() {
            let Some(size) = self.image_volumes.get(&process.guest) else {
                continue;
            };
            let guest = &self.guests[&process.guest].0;
            let root = match self.is_sidecar(&node.workloads[..index], &process.guest) {
                true => format!("{SIDECARS}/{}", process.guest),
                false => String::new(),
            };
            let binds = guest.files.iter().filter(|file| file.bind.is_some());
            taken.extend(binds.map(|file| format!("{root}{}", file.path).into()));
            let paths = guest
                .container
                .facts
                .volumes
                .iter()
                .map(|path| format!("{root}{path}"));
            for (path, number) in paths
                .filter(|path| taken.insert(path.into()))
                .zip(&mut numbers)
            {
                // Faults that name no disk should hit data before the root file system.
                let index = node
                    .disks
                    .iter()
                    .take_while(|disk| !disk.is_root_overlay())
                    .count();
                node.disks.insert(
                    index,
                    DiskSpec::ext4(&format!("image-{number}"), *size, &path),
                );
            }
        }
    }

    /// Appends the node and the network for shared volumes, if any node has one. Selectors and faults
    /// have been lowered by now, so they never include them.
    pub(super) fn add_volume_node(
        &mut self,
        body: &ScenarioBlock,
        nodes: &mut Vec<NodeSpec>,
        networks: &mut Vec<NetworkSpec>,
    ) {
        let Some(client) = nodes.iter().find(|node| !node.volumes.is_empty()) else {
            return;
        };
        let node = self
            .node_index
            .get(VOLUME_NODE)
            .map(|index| &self.nodes[*index].span);
        if let Some(&span) = node.or(self.networks.get(VOLUME_NODE)) {
            let title =
                format!("the name `{VOLUME_NODE}` is reserved in a scenario with shared volumes");
            let diag = Diag::error(codes::DUPLICATE_NAME, title);
            return self.push(
                diag.label(span, "reserved name")
                    .help("choose another name"),
            );
        }
        let mut server = self.node(
            &ScenarioBlock::empty(&vocab::NODE, body.span),
            body,
            Some(&client.kernel),
        );
        VOLUME_NODE.clone_into(&mut server.name);
        server
            .disks
            .push(DiskSpec::ext4("volumes", SHARED_BYTES, VOLUMES));
        server.nics.push(nic(0));
        let mut members = Vec::new();
        for (number, node) in (1..).zip(nodes.iter_mut().filter(|node| !node.volumes.is_empty())) {
            node.nics.push(nic(number));
            members.push(node.name.clone());
        }
        members.push(server.name.clone());
        nodes.push(server);
        let shape = network::shape(&ScenarioBlock::empty(&vocab::NETWORK, body.span), None);
        networks.push(NetworkSpec {
            name: VOLUME_NODE.to_owned(),
            subnet: Ipv4Addr::from_bits(VOLUME_SERVER.to_bits() - 1).to_string(),
            prefix_len: PREFIX_LEN,
            mtu_bytes: 1500,
            topology: TopologySpec::Star {
                hub: VOLUME_NODE.to_owned(),
            },
            shape: LinkSpec {
                latency_ns: LATENCY_NS,
                ..shape
            },
            layer: FaultLayer::Ip,
            links: Vec::new(),
            members,
            pcap: false,
        });
    }
}

/// An interface with a link-local address, which programs do not mistake for their own.
fn nic(number: u32) -> NicSpec {
    let address = Ipv4Addr::from_bits(VOLUME_SERVER.to_bits() + number);
    network::interface(VOLUME_NODE, address, PREFIX_LEN)
}
