//! Disks in a plan: their size, initial content and mount point.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::model::Artifact;

/// The file system that a disk is formatted with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Filesystem {
    /// ext4, created on the host.
    Ext4,
    /// XFS, created by the node when it finds the disk blank.
    Xfs,
    /// Btrfs, created by the node when it finds the disk blank.
    Btrfs,
}

impl Filesystem {
    /// The kernel's name for the file system, which is also its module name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ext4 => "ext4",
            Self::Xfs => "xfs",
            Self::Btrfs => "btrfs",
        }
    }

    /// The Debian package that provides `mkfs`, if the node formats the disk itself.
    #[must_use]
    pub const fn package(self) -> Option<&'static str> {
        match self {
            Self::Ext4 => None,
            Self::Xfs => Some("xfsprogs"),
            Self::Btrfs => Some("btrfs-progs"),
        }
    }
}

/// The initial content of a disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum DiskSource {
    /// All zeros.
    Blank,
    /// An empty file system.
    Formatted {
        /// The file system type.
        filesystem: Filesystem,
    },
    /// An image used by this disk only.
    Image {
        /// The image file.
        file: Artifact,
    },
    /// A base image shared with other disks; writes go to a copy-on-write overlay.
    Base {
        /// The image file.
        file: Artifact,
    },
}

/// A virtio block device of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Disk")]
pub struct DiskSpec {
    /// The disk name, which is also its virtio serial number.
    pub name: String,
    /// The size, a multiple of 512.
    pub size_bytes: u64,
    /// The initial content.
    pub source: DiskSource,
    /// Whether the device rejects writes.
    pub read_only: bool,
    /// Whether writes stay in a volatile cache until the next flush.
    pub writeback: bool,
    /// The minimum latency of each read, write and flush.
    #[serde(default = "default_latency_ns")]
    pub latency_ns: u64,
    /// The path at which init mounts the disk.
    pub mount: Option<String>,
    /// The options with which init mounts it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub options: String,
    /// Whether its physical sectors have 4 KiB, so that a power loss tears no page.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_large_sectors: bool,
}

/// The mount point of a disk that persists the node's writes to its root file system.
pub const ROOT: &str = "/";

impl DiskSpec {
    /// An empty ext4 with default settings, mounted at `mount`.
    #[must_use]
    pub fn ext4(name: &str, size_bytes: u64, mount: &str) -> Self {
        Self {
            name: name.to_owned(),
            size_bytes,
            source: DiskSource::Formatted {
                filesystem: Filesystem::Ext4,
            },
            read_only: false,
            writeback: true,
            latency_ns: default_latency_ns(),
            mount: Some(mount.to_owned()),
            options: String::new(),
            has_large_sectors: false,
        }
    }

    /// Whether the disk persists the node's writes to its root file system.
    #[must_use]
    pub fn is_root_overlay(&self) -> bool {
        self.mount.as_deref() == Some(ROOT)
    }

    /// The file system type to mount. Images are assumed to be ext4.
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

/// The default latency of a disk operation, in nanoseconds.
fn default_latency_ns() -> u64 {
    100_000
}
