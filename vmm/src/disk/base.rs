//! The initial, read-only contents of a disk, shared by all disks created from it.

use std::fmt;
use std::sync::Arc;

/// A shared byte buffer.
pub type SharedBytes = Arc<dyn AsRef<[u8]> + Send + Sync>;

/// A lazily read disk image, such as a large file. It is an input of the run, so an offset must
/// always yield the same bytes.
pub trait DiskBacking: Send + Sync {
    /// The length in bytes.
    fn len(&self) -> u64;

    /// Whether the length is zero.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Copies the bytes at `offset` into `into`, with zeros beyond the end. Host read errors must
    /// not reach the guest: an implementation records them, and its owner must check before
    /// trusting the run.
    fn read(&self, offset: u64, into: &mut [u8]);

    /// Returns an `end >= offset` such that `offset..end` is all zeros. Only an optimization:
    /// returning `offset` is always correct.
    fn zeros_until(&self, offset: u64) -> u64 {
        offset
    }
}

/// The initial contents of a disk. They are immutable; writes go to a copy-on-write overlay.
#[derive(Clone, Default)]
pub enum DiskBase {
    /// Zeros only.
    #[default]
    Blank,
    /// These bytes, then zeros up to the size of the disk.
    Bytes(SharedBytes),
    /// Like `Bytes`, but read on demand.
    Content(Arc<dyn DiskBacking>),
}

impl DiskBase {
    /// A base of these bytes.
    pub fn from_bytes(bytes: impl AsRef<[u8]> + Send + Sync + 'static) -> Self {
        Self::Bytes(Arc::new(bytes))
    }

    /// The length of the backing data in bytes. The rest of the disk is zeros.
    pub fn len(&self) -> u64 {
        match self {
            Self::Blank => 0,
            Self::Bytes(bytes) => (**bytes).as_ref().len() as u64,
            Self::Content(content) => content.len(),
        }
    }

    /// Whether there is no backing data.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Copies the bytes at `offset` into `into`.
    pub fn read(&self, offset: u64, into: &mut [u8]) {
        let bytes = match self {
            Self::Blank => &[],
            Self::Bytes(bytes) => (**bytes).as_ref(),
            Self::Content(content) => return content.read(offset, into),
        };
        let start = usize::try_from(offset).map_or(bytes.len(), |start| start.min(bytes.len()));
        let known = (bytes.len() - start).min(into.len());
        into[..known].copy_from_slice(&bytes[start..start + known]);
        into[known..].fill(0);
    }

    /// Returns an `end >= offset` such that `offset..end` is all zeros; `u64::MAX` beyond the
    /// backing data.
    pub fn zeros_until(&self, offset: u64) -> u64 {
        match self {
            _ if offset >= self.len() => u64::MAX,
            Self::Blank | Self::Bytes(_) => offset,
            Self::Content(content) => content.zeros_until(offset),
        }
    }
}

impl fmt::Debug for DiskBase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Blank => f.write_str("Blank"),
            Self::Bytes(_) => write!(f, "Bytes({})", self.len()),
            Self::Content(_) => write!(f, "Content({})", self.len()),
        }
    }
}
