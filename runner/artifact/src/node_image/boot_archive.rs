//! Assembly of a node's initrd from init, kernel modules and the node's files, and the check that it fits
//! into the node's memory.

use std::sync::Arc;

use chaosrun_language::plan::kernel::KernelName;
use chaosrun_language::plan::model::{DiskSpec, NodeSpec};

use super::base::{self, BaseFilesystem};
use super::modules::{KernelModule, ModuleIndex};
use crate::error::ArtifactError;
use crate::initrd::Initrd;
use crate::kernel::KernelArtifact;

/// Builds the initrd: init, the kernel modules, and the node's file system. With a root disk, only
/// the upper layer of the file system is included.
pub(super) fn boot_archive(
    base: BaseFilesystem,
    node: &NodeSpec,
    kernel: &KernelArtifact,
    init: &[u8],
    modules: &[&str],
) -> Result<Initrd, ArtifactError> {
    let on_disk = base.disk.is_some();
    let (mut first, over) = match on_disk {
        true => (Initrd::new(), Some(base.tree)),
        false => (base.tree, None),
    };
    add_modules(&mut first, node, kernel, on_disk, modules)?;
    first.console()?;
    first.file("init", 0o755, init)?;
    if let Some(over) = over {
        first.graft(chaosrun_protocol::node::ADDED, &over)?;
        // In model 1, `chaosrun-guest` is a link to init, which therefore must be visible in the new root.
        let init = format!("{}/init", chaosrun_protocol::node::ADDED);
        if base.links_init {
            first.link(&init, "init")?;
        }
    }
    Ok(first)
}

/// Adds the kernel modules for the node's devices and file systems, and their load order.
fn add_modules(
    root: &mut Initrd,
    node: &NodeSpec,
    kernel: &KernelArtifact,
    on_disk: bool,
    more: &[&str],
) -> Result<(), ArtifactError> {
    let Some(tree) = &kernel.modules else {
        return Ok(());
    };
    let mut wanted = vec!["virtio_mmio", "virtio_console", "virtio_rng"];
    if on_disk {
        wanted.extend(base::DRIVERS);
    }
    if on_disk || !node.disks.is_empty() {
        wanted.push("virtio_blk");
    }
    if !node.nics.is_empty() {
        wanted.push("virtio_net");
    }
    let filesystems = node.disks.iter().map(DiskSpec::filesystem);
    let of_modules = filesystems.filter(|filesystem| filesystem.package().is_some());
    wanted.extend(of_modules.map(|filesystem| filesystem.name()));
    wanted.extend(node.kernel.modules.iter().map(String::as_str));
    wanted.extend(more);
    let mut order = String::new();
    for KernelModule { name, content } in ModuleIndex::open(tree)?.in_order(&wanted)? {
        let path = format!("/.chaosrun/modules/{name}.ko");
        root.file(&path, 0o644, content)?;
        order += &path;
        order.push('\n');
    }
    root.file(chaosrun_protocol::node::MODULES, 0o644, order)?;
    Ok(())
}

/// Concatenates archives, aligning each to four bytes as Linux requires.
pub(super) fn concatenated(archives: &[Arc<[u8]>]) -> Vec<u8> {
    let mut all = Vec::with_capacity(archives.iter().map(|a| a.len() + 4).sum());
    for archive in archives {
        all.extend_from_slice(archive);
        all.resize(all.len().next_multiple_of(4), 0);
    }
    all
}

/// The approximate memory use of the kernel and its tables, in bytes.
const KERNEL_BYTES: u64 = 24 << 20;

/// Checks that the initrd fits. Linux unpacks it into a tmpfs limited to half of the memory that
/// remains after the kernel and the archive itself.
pub(super) fn check_memory(
    node: &NodeSpec,
    initrd_bytes: u64,
    unpacked: u64,
) -> Result<(), ArtifactError> {
    let kernel_bytes = match node.kernel.name {
        // About 15 MiB, and 64 bytes for each page of memory.
        KernelName::Tiny => KERNEL_BYTES.min((16 << 20) + node.memory_bytes / 64),
        _ => KERNEL_BYTES,
    };
    let taken = kernel_bytes.saturating_add(initrd_bytes);
    let room = node.memory_bytes.saturating_sub(taken) / 2;
    // A kernel configured for small machines uses less than `KERNEL_BYTES`.
    let is_small = initrd_bytes <= node.memory_bytes / 5 && unpacked <= KERNEL_BYTES / 2;
    if unpacked <= room || is_small {
        return Ok(());
    }
    Err(ArtifactError::Memory {
        node: node.name.clone(),
        memory_bytes: node.memory_bytes,
        initrd_bytes,
    })
}
