//! Construction of the simulated cluster ([`World`]) from a compiled scenario and the nodes' boot
//! images, at power-on or from a snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use chaosrun_artifact::node_image::programs::program_pages;
use chaosrun_vmm::disk::{DiskBacking, DiskBase, DiskConfig, DiskError, LATENCY, VirtualDisk};
use chaosrun_vmm::engine::{CoverageScope, EngineKind, EngineOptions};
use chaosrun_vmm::machine::Interleaving;
use chaosrun_vmm::model::MachineModel;
use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::world::config::{
    LinkFaultLayer, LinkRule, LinkShape, NetworkConfig, NicConfig, NodeConfig, Reachability,
    WorldConfig,
};
use chaosrun_vmm::world::{
    BootCache, SnapshotReadError, ThreadPool, World, WorldError, WorldSnapshot,
};

use super::logs::captures::{self, PartialCaptures};
use super::snapshot::{EventLog, StoredRun};
use crate::artifact::node_image::{DiskContent, DiskImage, NodeImage};
use crate::plan::Plan;
use crate::plan::model::{
    self, CpuLevel, EngineSetting, InterleaveSpec, NetworkSpec, NodeSpec, TopologySpec,
};

const SECOND_NS: i64 = 1_000_000_000;

/// An error while creating a world from a plan.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// The VMM rejected the configuration or could not allocate a machine.
    #[error(transparent)]
    World(#[from] WorldError),
    /// A disk's configuration is invalid.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// A packet capture file cannot be created.
    #[error("cannot write `{}`: {source}", path.display())]
    Capture {
        /// The path of the capture file.
        path: PathBuf,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// The snapshot cannot be decoded, or belongs to another world.
    #[error("cannot restore the snapshot: {0}")]
    Snapshot(#[from] SnapshotReadError),
    /// The plan is inconsistent, for example because it refers to an unknown network.
    #[error("invalid plan: {0}")]
    Plan(String),
}

/// Host resources that a world uses. They affect its speed and side outputs, never its results.
#[derive(Debug, Clone, Default)]
pub struct HostResources<'a> {
    /// Options for the nodes' execution engines.
    pub engine_options: EngineOptions,
    /// The directory for packet captures, or `None` to capture nothing.
    pub captures: Option<&'a Path>,
    /// The thread pool that may run nodes in parallel.
    pub pool: ThreadPool,
    /// The cache of boot snapshots.
    pub boots: BootCache,
}

/// Creates the world of a plan at power-on. It runs on the thread that steps it.
///
/// # Errors
/// Fails if the VMM rejects the plan, or if a capture file cannot be created.
pub fn world(
    plan: &Plan,
    images: &[NodeImage],
    tape: &Tape,
    resources: HostResources<'_>,
) -> Result<World, ClusterError> {
    let crew = resources.pool.clone();
    let config = config(plan, images, tape, resources, &PartialCaptures::new())?;
    let off =
        Vec::from_iter((0..plan.nodes.len()).filter(|index| plan.starts_late(&plan.nodes[*index])));
    Ok(World::with_nodes_off(config, &crew, &off)?)
}

/// Creates a world from a snapshot of the same plan. The new world captures no packets.
///
/// # Errors
/// See [`world`].
pub fn fork(
    plan: &Plan,
    images: &[NodeImage],
    tape: &Tape,
    resources: HostResources<'_>,
    from: &WorldSnapshot,
) -> Result<World, ClusterError> {
    let captures = None;
    let crew = resources.pool.clone();
    let resources = HostResources {
        captures,
        ..resources
    };
    let config = config(plan, images, tape, resources, &PartialCaptures::new())?;
    let mut world = World::fork(config, from)?;
    world.set_thread_pool(&crew);
    Ok(world)
}

/// Creates a world from a serialized [`StoredRun`], and returns it with that
/// run. Packet captures continue where they stopped.
///
/// # Errors
/// See [`world`]. Also fails if the snapshot belongs to another world.
pub(crate) fn resume(
    plan: &Plan,
    images: &[NodeImage],
    tape: &Tape,
    resources: HostResources<'_>,
    stored: &[u8],
) -> Result<(World, StoredRun), ClusterError> {
    let mut packed = zstd::Decoder::new(stored).map_err(SnapshotReadError::Read)?;
    let log = EventLog::read(&mut packed)?;
    let crew = resources.pool.clone();
    let config = config(plan, images, tape, resources, &log.traffic)?;
    let checkpoint = WorldSnapshot::read(&mut packed, &config)?;
    log.validate(plan, checkpoint.time())
        .map_err(SnapshotReadError::Other)?;
    let mut world = World::fork(config, &checkpoint)?;
    world.set_thread_pool(&crew);
    Ok((
        world,
        StoredRun {
            log,
            world: checkpoint,
        },
    ))
}

/// Like [`resume`], for a run that is in memory.
pub(crate) fn fork_stored(
    plan: &Plan,
    images: &[NodeImage],
    tape: &Tape,
    resources: HostResources<'_>,
    run: &StoredRun,
) -> Result<World, ClusterError> {
    let crew = resources.pool.clone();
    let mut world = World::fork(
        config(plan, images, tape, resources, &run.log.traffic)?,
        &run.world,
    )?;
    world.set_thread_pool(&crew);
    Ok(world)
}

/// Translates a plan into a VMM configuration. `before` holds the packets captured before a
/// snapshot.
fn config(
    plan: &Plan,
    images: &[NodeImage],
    tape: &Tape,
    resources: HostResources<'_>,
    before: &PartialCaptures,
) -> Result<WorldConfig, ClusterError> {
    let HostResources {
        engine_options,
        captures,
        pool: _,
        boots,
    } = resources;
    let model = super::model(plan).map_err(|error| ClusterError::Plan(error.to_string()))?;
    if let Some(node) = plan.nodes.get(images.len()) {
        return Err(ClusterError::Plan(format!(
            "node `{}` has no boot image",
            node.name
        )));
    }
    let mut networks = Vec::new();
    for network in &plan.networks {
        networks.push(network_config(plan, network, captures, before)?);
    }
    let mut nodes = Vec::new();
    let explore = plan.explore.as_ref();
    let covered = explore.and_then(|explore| plan.node_sets.get(explore.coverage_on.as_ref()?));
    for (index, (node, image)) in plan.nodes.iter().zip(images).enumerate() {
        let mut engine_options = engine_options;
        let is_client = !plan.is_server(index);
        if covered.map_or(is_client, |covered| !covered.contains(&node.name)) {
            engine_options.coverage = CoverageScope::Nothing;
        }
        nodes.push(NodeConfig {
            engine_options,
            ..node_config(plan, model, node, image)?
        });
    }
    Ok(WorldConfig {
        nodes,
        networks,
        boots: boots.with_programs(program_pages(plan, images)),
        tape: tape.clone().with_model(model),
        jobs: 1,
    })
}

fn node_config(
    plan: &Plan,
    model: MachineModel,
    node: &NodeSpec,
    image: &NodeImage,
) -> Result<NodeConfig, ClusterError> {
    let mut nics = Vec::new();
    for nic in &node.nics {
        let network = plan
            .networks
            .iter()
            .position(|network| network.name == nic.network);
        let network = network.ok_or_else(|| {
            ClusterError::Plan(format!(
                "node `{}` is attached to the unknown network `{}`",
                node.name, nic.network
            ))
        })?;
        nics.push(NicConfig {
            network,
            mac: parse_mac(&nic.mac)?,
        });
    }
    Ok(NodeConfig {
        engine: match node.engine {
            EngineSetting::Kvm => EngineKind::Kvm,
            // Where `auto` can use KVM, the caller has already replaced it in the plan.
            EngineSetting::Auto | EngineSetting::Exact => EngineKind::Exact,
        },
        memory: node.memory_bytes,
        vcpus: node.vcpus,
        interleaving: match node.interleave {
            InterleaveSpec::RoundRobin { quantum } => Interleaving::RoundRobin { quantum },
            InterleaveSpec::Random { min, max } => Interleaving::Random { min, max },
            InterleaveSpec::Pct { depth, max } => Interleaving::Pct { depth, max },
            InterleaveSpec::Races { max } => Interleaving::Races { max },
        },
        model: model.cpu(node.cpu == CpuLevel::V3),
        rate: node.instructions_per_us,
        epoch: node.clock.date_ns / SECOND_NS,
        skew_ns: (node.clock.skew_ns).saturating_add(node.clock.date_ns % SECOND_NS),
        drift_ppb: node.clock.drift_ppb,
        initrd: Some(Arc::clone(&image.initrd)),
        cmdline: image.cmdline.clone(),
        disks: image
            .disks
            .iter()
            .map(|image| disk(node, image))
            .collect::<Result<_, _>>()?,
        control: true,
        entropy: true,
        identity: image.identity.clone(),
        pin: node.pin.clone(),
        nics,
        ..NodeConfig::new(&node.name, Arc::clone(&image.kernel))
    })
}

fn disk(node: &NodeSpec, disk: &DiskImage) -> Result<VirtualDisk, DiskError> {
    // The root file system is a disk that the plan does not list.
    let planned = node.disks.iter().find(|planned| planned.name == disk.name);
    VirtualDisk::new(DiskConfig {
        serial: disk.name.clone(),
        size: disk.size_bytes,
        base: match &disk.content {
            DiskContent::Blank => DiskBase::Blank,
            DiskContent::Bytes(bytes) => DiskBase::from_bytes(Arc::clone(bytes)),
            DiskContent::Sparse(pages) => DiskBase::Content(Arc::new(pages.clone())),
            DiskContent::File(file) => DiskBase::Content(Arc::clone(file) as Arc<dyn DiskBacking>),
        },
        read_only: disk.read_only,
        writeback: disk.writeback,
        latency: planned.map_or(LATENCY, |planned| planned.latency_ns),
    })
}

/// Parses a MAC address such as `52:54:0a:01:00:01`.
fn parse_mac(text: &str) -> Result<[u8; 6], ClusterError> {
    let bytes: Option<Vec<u8>> = text
        .split(':')
        .map(|part| u8::from_str_radix(part, 16).ok())
        .collect();
    let mac = bytes.and_then(|bytes| <[u8; 6]>::try_from(bytes).ok());
    mac.ok_or_else(|| ClusterError::Plan(format!("`{text}` is not a valid MAC address")))
}

fn network_config(
    plan: &Plan,
    network: &NetworkSpec,
    captures: Option<&Path>,
    before: &PartialCaptures,
) -> Result<NetworkConfig, ClusterError> {
    let before = before.get(&network.name);
    let capture = |dir| {
        let path = captures::path(dir, &network.name);
        captures::create(&path, before).map_err(|source| ClusterError::Capture { path, source })
    };
    let index: BTreeMap<&str, usize> = plan
        .nodes
        .iter()
        .enumerate()
        .map(|(i, node)| (node.name.as_str(), i))
        .collect();
    let set = |name: &str| -> Vec<usize> {
        let names = plan
            .node_sets
            .get(name)
            .map(Vec::as_slice)
            .unwrap_or_default();
        names
            .iter()
            .filter_map(|name| index.get(name.as_str()).copied())
            .collect()
    };
    let links: Vec<LinkRule> = network
        .links
        .iter()
        .map(|rule| LinkRule {
            from: set(&rule.from),
            to: set(&rule.to),
            down: rule.down,
            shape: link_shape(&rule.shape),
        })
        .collect();
    let members: Vec<usize> = network
        .members
        .iter()
        .filter_map(|name| index.get(name.as_str()).copied())
        .collect();
    Ok(NetworkConfig {
        mtu_bytes: network.mtu_bytes,
        shape: link_shape(&network.shape),
        layer: match network.layer {
            model::FaultLayer::Ip => LinkFaultLayer::Ip,
            model::FaultLayer::Ethernet => LinkFaultLayer::Ethernet,
        },
        reach: reachability(&network.topology, &members, &index, &links),
        links,
        capture: match captures {
            Some(dir) if network.pcap => Some(capture(dir)?),
            _ => None,
        },
        append_capture: before.is_some(),
        ..NetworkConfig::new(&network.name)
    })
}

fn link_shape(shape: &model::LinkSpec) -> LinkShape {
    LinkShape {
        latency_ns: shape.latency_ns,
        jitter_ns: shape.jitter_ns,
        overtake: shape.overtake,
        bandwidth_bps: shape.bandwidth_bps,
        queue_bytes: shape.queue_bytes,
        loss: shape.loss,
        duplicate: shape.duplicate,
        corrupt: shape.corrupt,
        reorder: shape.reorder,
        reorder_window_ns: shape.reorder_window_ns,
    }
}

/// The pairs of members that a topology connects directly.
fn reachability(
    topology: &TopologySpec,
    members: &[usize],
    index: &BTreeMap<&str, usize>,
    links: &[LinkRule],
) -> Reachability {
    let mut pairs = BTreeSet::new();
    let mut both = |a: usize, b: usize| {
        pairs.insert((a, b));
        pairs.insert((b, a));
    };
    match topology {
        TopologySpec::Mesh => return Reachability::All,
        TopologySpec::Star { hub } => {
            let hub = index.get(hub.as_str()).copied();
            for member in members {
                if let Some(hub) = hub.filter(|hub| hub != member) {
                    both(hub, *member);
                }
            }
        }
        TopologySpec::Ring | TopologySpec::Line => {
            for neighbours in members.windows(2) {
                both(neighbours[0], neighbours[1]);
            }
            if let (TopologySpec::Ring, [first, .., last]) = (topology, members) {
                both(*first, *last);
            }
        }
        TopologySpec::Links => {
            for rule in links {
                for from in &rule.from {
                    for to in rule.to.iter().filter(|to| *to != from) {
                        pairs.insert((*from, *to));
                    }
                }
            }
        }
    }
    Reachability::Pairs(pairs)
}
