//! On-disk cache of boot snapshots: a machine's state when its guest first requests its node
//! identity.
//!
//! Each snapshot is a file whose name is derived from hashes of the boot image and of the VMM's
//! source code. If a file cannot be used, the machine boots again.

use chaosrun_vmm::world::BootFileStore;

use crate::disk_cache::{CacheUsage, DiskCache};
use crate::error::ArtifactError;
use crate::store::ArtifactStore;

/// The total size limit of all boot snapshots, in bytes.
const BYTES_MAX: u64 = 2 << 30;

/// The cache's directory of boot snapshots.
#[derive(Debug)]
pub struct BootSnapshotStore {
    files: DiskCache,
    /// Prints a line for the user.
    warn: fn(&str),
}

impl BootSnapshotStore {
    /// Opens the boot snapshots of a store. `warn` prints notices and warnings for the user.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub fn open(store: &ArtifactStore, warn: fn(&str)) -> Result<Self, ArtifactError> {
        let files = DiskCache::open(store, "boots", "boot", BYTES_MAX)?;
        Ok(Self { files, warn })
    }

    /// The number and total size of the cached snapshots.
    #[must_use]
    pub fn usage(&self) -> CacheUsage {
        self.files.usage()
    }
}

impl BootFileStore for BootSnapshotStore {
    fn load(&self, name: &str) -> Option<Vec<u8>> {
        self.files.load(name)
    }

    fn begin(&self, _name: &str) {
        (self.warn)("chaosrun: booting a new image, once for this and later runs");
    }

    fn store(&self, name: &str, bytes: &[u8]) {
        if let Err(error) = self.files.store(name, bytes) {
            let path = self.files.path(name);
            let path = path.display();
            (self.warn)(&format!(
                "chaosrun: cannot cache the boot snapshot as {path}: {error}"
            ));
        }
    }

    fn refuse(&self, name: &str, why: &str) {
        let path = self.files.path(name);
        let shown = path.display();
        (self.warn)(&format!(
            "chaosrun: discarding the cached snapshot {shown}: {why}"
        ));
        self.files.remove(name);
    }
}
