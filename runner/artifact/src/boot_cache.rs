//! Boots that were executed, in the cache: what machines with an image do until their guests ask who they
//! are.
//!
//! Each is a file that is named by its image and by the version of the machines that executed it. What can't
//! be read is executed again.

use chaosrun_vmm::world::BootFileStore;

use super::disk_cache::{CacheUsage, DiskCache};
use super::{ArtifactError, ArtifactStore};

/// How many bytes all of them take at most.
const BYTES_MAX: u64 = 2 << 30;

/// The folder of boots.
#[derive(Debug)]
pub struct BootSnapshotStore {
    files: DiskCache,
    /// Shows people a line.
    warn: fn(&str),
}

impl BootSnapshotStore {
    /// The boots in the cache. What people have to know is told by `say`.
    ///
    /// # Errors
    /// The folder can't be made.
    pub fn open(store: &ArtifactStore, warn: fn(&str)) -> Result<Self, ArtifactError> {
        let files = DiskCache::open(store, "boots", "boot", BYTES_MAX)?;
        Ok(Self { files, warn })
    }

    /// What there is.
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
            (self.warn)(&format!("chaosrun: a boot was not kept as {path}: {error}"));
        }
    }

    fn refuse(&self, name: &str, why: &str) {
        let path = self.files.path(name);
        let shown = path.display();
        (self.warn)(&format!(
            "chaosrun: {shown} is not used, and executed again: {why}"
        ));
        self.files.remove(name);
    }
}
