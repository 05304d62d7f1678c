//! The data that a machine is started with: kernel, initrd, command line and disks.

use std::sync::Arc;

use crate::disk_image::DiskFile;
use crate::error::ArtifactError;
use crate::sparse::SparseContent;

/// Everything that one node boots from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeImage {
    /// The node's name.
    pub node: String,
    /// An ELF vmlinux or a bzImage.
    pub kernel: Arc<[u8]>,
    /// The hexadecimal BLAKE3 hash of the kernel.
    pub kernel_hash: String,
    /// The initial RAM disk.
    pub initrd: Arc<[u8]>,
    /// The hexadecimal BLAKE3 hash of the initial RAM disk.
    pub initrd_hash: String,
    /// The [`chaosrun_protocol::node::NodeConfig`] that init receives when it requests its
    /// identity, as JSON. `None` if the guest has its own init.
    pub identity: Option<Arc<[u8]>>,
    /// The kernel's command line.
    pub cmdline: String,
    /// The disks, in the order of `/dev/vda`, `/dev/vdb`, ...
    pub disks: Vec<DiskImage>,
}

/// A disk and its content at the node's first boot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiskImage {
    /// The disk's name, which is also its serial number.
    pub name: String,
    /// The disk's size, a multiple of 512.
    pub size_bytes: u64,
    /// The initial content, padded with zeros. Disks with the same image file share it.
    pub content: DiskContent,
    /// Whether writes are refused.
    pub read_only: bool,
    /// Whether writes wait in a volatile cache for a flush.
    pub writeback: bool,
}

/// The initial content of a disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DiskContent {
    /// All zeros.
    Blank,
    /// Bytes in memory.
    Bytes(Arc<[u8]>),
    /// The nonzero pages, in memory.
    Sparse(SparseContent),
    /// A host file, read on demand.
    File(Arc<DiskFile>),
}

impl NodeImage {
    /// Checks that the disks' image files have not changed since they were hashed. A run's result
    /// is valid only if this also succeeds after the run.
    ///
    /// # Errors
    /// An image file has changed or could not be read.
    pub fn verify(&self) -> Result<(), ArtifactError> {
        self.disks.iter().try_for_each(|disk| match &disk.content {
            DiskContent::File(file) => file.verify(),
            DiskContent::Blank | DiskContent::Bytes(_) | DiskContent::Sparse(_) => Ok(()),
        })
    }
}
