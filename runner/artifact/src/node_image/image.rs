//! The data that a machine is started with: kernel, initrd, command line and disks.

use std::io::{self, Read, Seek, SeekFrom};
use std::sync::Arc;

use chaosrun_vmm::disk::DiskBacking;

use crate::disk_image::{DiskFile, hash_bytes};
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

impl DiskContent {
    /// Identifies the content, unless it is blank.
    #[must_use]
    pub fn hash(&self) -> Option<String> {
        match self {
            // A recording has the bytes of what was a file, and must get the same hash.
            Self::Bytes(bytes) => Some(hash_bytes(bytes).to_hex().to_string()),
            Self::Sparse(pages) => Some(blake3::hash(pages.bytes()).to_hex().to_string()),
            Self::File(file) => Some(file.hash().to_owned()),
            Self::Blank => None,
        }
    }
}

/// Reads a disk's initial content, however that is stored.
pub(super) struct DiskImageReader<'a> {
    pub disk: &'a DiskImage,
    pub position: u64,
}

impl Read for DiskImageReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self
            .disk
            .size_bytes
            .saturating_sub(self.position)
            .min(buffer.len() as u64);
        let buffer = &mut buffer[..length as usize];
        buffer.fill(0);
        match &self.disk.content {
            DiskContent::Blank => {}
            DiskContent::Bytes(bytes) => {
                _ = bytes
                    .get(self.position as usize..)
                    .unwrap_or_default()
                    .read(buffer)?
            }
            DiskContent::Sparse(pages) => pages.read(self.position, buffer),
            DiskContent::File(file) => file.read(self.position, buffer),
        }
        self.position += length;
        Ok(buffer.len())
    }
}

impl Seek for DiskImageReader<'_> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let position = match to {
            SeekFrom::Start(offset) => Some(offset),
            SeekFrom::Current(offset) => self.position.checked_add_signed(offset),
            SeekFrom::End(offset) => self.disk.size_bytes.checked_add_signed(offset),
        };
        self.position = position.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.position)
    }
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
