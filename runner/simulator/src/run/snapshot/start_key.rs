//! The names under which the stages of a start-up are cached.

use chaosrun_vmm::tape::Tape;
use serde::Serialize;

use crate::artifact::node_image::{DiskImage, NodeImage};
use crate::plan::Plan;
use crate::plan::model::{EngineSetting, NodeSpec, RunSpec};

/// A point of the start-up from which a run can resume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(in crate::run) enum CachedStage {
    /// The node of the workloads is about to be powered on.
    Servers,
    /// All nodes are ready.
    Cluster,
}

/// A snapshot in memory also refers to the images of the nodes that are still off.
pub(super) fn name_in_memory(name: &str, images: &[NodeImage]) -> String {
    let inputs =
        serde_json::to_vec(&Vec::from_iter(images.iter().map(boot_inputs))).unwrap_or_default();
    format!("{name}-{}", blake3::hash(&inputs))
}

/// The cache key: a hash of every input that affects the run until `stage`. Returns `None` if the
/// plan has no such stage, or if a node runs on KVM, whose behavior also depends on the host.
pub(super) fn cache_key<'i>(
    plan: &Plan,
    images: &'i [NodeImage],
    tape: &Tape,
    stage: CachedStage,
) -> Option<String> {
    // Name every field, so that a new one does not compile until it is classified.
    let Plan {
        format,
        model,
        node_sets,
        networks,
        nodes,
        ready,
        run:
            RunSpec {
                hash_every_ns,
                duration_ns: _,
                seed_first: _,
                seed_last: _,
                stop_on_failure: _,
                wall_limit_ns: _,
                forks: _,
                // Covered by the tape.
                decisions: _,
                redraws: _,
            },
        // Covered by the boot images.
        guests: _,
        settings: _,
        // These matter only after start-up, or only to readers.
        name: _,
        variant: _,
        description: _,
        tags: _,
        faults: _,
        properties: _,
        explore: _,
        shard: _,
        optional: _,
        suite: _,
    } = plan;
    let exact = nodes.iter().all(|node| node.engine != EngineSetting::Kvm);
    if !exact || stage == CachedStage::Servers && !plan.holds_workloads() {
        return None;
    }
    let links = networks.iter().flat_map(|network| &network.links);
    let ends = links.map(|link| (node_sets.get(&link.from), node_sets.get(&link.to)));
    // The programs of a node that is still off do not matter, so editing a client or a test keeps the
    // snapshot.
    let is_off = |node: &NodeSpec| match stage {
        CachedStage::Servers => plan.starts_late(node),
        CachedStage::Cluster => node.runs_suite,
    };
    let inputs = |(node, image): (&NodeSpec, &'i NodeImage)| match is_off(node) {
        true => {
            let machine = NodeSpec {
                workloads: Vec::new(),
                files: Vec::new(),
                ..node.clone()
            };
            (machine, Err(image.disks.len()))
        }
        false => (node.clone(), Ok(boot_inputs(image))),
    };
    let nodes = Vec::from_iter(nodes.iter().zip(images).map(inputs));
    let parts = (
        (
            crate::run::build_id(),
            format,
            model,
            tape.boot_tape(),
            hash_every_ns,
            ready,
        ),
        (stage, nodes, networks, ends.collect::<Vec<_>>()),
    );
    let text = serde_json::to_vec(&parts).ok()?;
    Some(format!("{:.32}", blake3::hash(&text).to_hex()))
}

/// The hashes of a node's boot image, as part of the cache key.
#[derive(Serialize)]
struct BootInputs<'a> {
    kernel: &'a str,
    initrd: &'a str,
    cmdline: &'a str,
    identity: Option<&'a [u8]>,
    disks: Vec<Option<String>>,
}

fn boot_inputs(image: &NodeImage) -> BootInputs<'_> {
    // The plan covers the disks' sizes and settings.
    let disk = |disk: &DiskImage| disk.content.hash();
    BootInputs {
        kernel: &image.kernel_hash,
        initrd: &image.initrd_hash,
        cmdline: &image.cmdline,
        identity: image.identity.as_deref(),
        disks: image.disks.iter().map(disk).collect(),
    }
}
