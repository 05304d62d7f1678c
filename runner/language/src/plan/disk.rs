//! Disks: what is on them at first, and where nodes have them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::model::Artifact;

/// A file system that a disk begins with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Filesystem {
    /// ext4, which is made on the host.
    Ext4,
    /// XFS, which the node makes when it finds the disk blank.
    Xfs,
    /// Btrfs, which the node makes when it finds the disk blank.
    Btrfs,
}

impl Filesystem {
    /// The kernel's name for it, which is that of its module, too.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ext4 => "ext4",
            Self::Xfs => "xfs",
            Self::Btrfs => "btrfs",
        }
    }

    /// The package with the program that nodes make it with, if they do.
    #[must_use]
    pub const fn package(self) -> Option<&'static str> {
        match self {
            Self::Ext4 => None,
            Self::Xfs => Some("xfsprogs"),
            Self::Btrfs => Some("btrfs-progs"),
        }
    }
}

/// Where a disk's first content comes from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum DiskSource {
    /// All zeros.
    Blank,
    /// An empty file system.
    Formatted {
        /// Which one.
        filesystem: Filesystem,
    },
    /// An image of its own.
    Image {
        /// The file.
        file: Artifact,
    },
    /// An image shared with other disks, over which writes are kept.
    Base {
        /// The file.
        file: Artifact,
    },
}

/// A disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Disk")]
pub struct DiskSpec {
    /// Its name, which is also the virtio serial number.
    pub name: String,
    /// Its size, a multiple of 512.
    pub size_bytes: u64,
    /// Its first content.
    pub source: DiskSource,
    /// Whether writes are refused.
    pub read_only: bool,
    /// Whether writes wait in a volatile cache for a flush.
    pub writeback: bool,
    /// How long each read, write and flush takes at least.
    #[serde(default = "fast")]
    pub latency_ns: u64,
    /// Where init mounts it.
    pub mount: Option<String>,
}

/// Where the disk is mounted that keeps what a node writes to its root file system.
pub const ROOT: &str = "/";

impl DiskSpec {
    /// Whether the disk keeps what the node writes to its root file system.
    #[must_use]
    pub fn is_root_overlay(&self) -> bool {
        self.mount.as_deref() == Some(ROOT)
    }

    /// The file system that nodes mount: the one that it begins with, or ext4 if it is an image.
    #[must_use]
    pub const fn filesystem(&self) -> Filesystem {
        match self.source {
            DiskSource::Formatted { filesystem } => filesystem,
            DiskSource::Blank | DiskSource::Image { .. } | DiskSource::Base { .. } => {
                Filesystem::Ext4
            }
        }
    }
}

/// What an operation takes on a disk of which nothing else is said.
fn fast() -> u64 {
    100_000
}
