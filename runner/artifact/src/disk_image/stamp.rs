//! File metadata as evidence that a file has not changed since it was hashed.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;

use serde::{Deserialize, Serialize};

/// The metadata that identifies a file and reveals changes to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FileStamp {
    pub device: u64,
    pub inode: u64,
    pub size: u64,
    /// The mtime, in seconds and nanoseconds of Unix time.
    pub modified: (i64, i64),
    /// The ctime, in seconds and nanoseconds of Unix time.
    pub changed: (i64, i64),
}

impl FileStamp {
    pub fn of(meta: &Metadata) -> Self {
        Self {
            device: meta.dev(),
            inode: meta.ino(),
            size: meta.len(),
            modified: (meta.mtime(), meta.mtime_nsec()),
            changed: (meta.ctime(), meta.ctime_nsec()),
        }
    }
}
