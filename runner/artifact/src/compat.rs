//! Deprecated names that keep programs written against release 678e370 compiling.
//!
//! Each module here is re-exported by the module that it is named after. Enums, tuple structs and traits
//! are re-exports, because a type alias cannot replace them everywhere.

#![allow(deprecated, missing_docs)]

use std::sync::Arc;

use crate::initrd::Initrd;
use crate::sparse::SparseContent;
use crate::{
    ArtifactError, ArtifactStore, BootSnapshotStore, CacheUsage, DiskCache, ListedArtifact,
};

pub(crate) mod root {
    #[deprecated(note = "use `ArtifactProgress`")]
    pub use crate::ArtifactProgress as Progress;

    #[deprecated(note = "use `DiskCache`")]
    pub type Hoard = crate::DiskCache;
    #[deprecated(note = "use `CacheUsage`")]
    pub type Hoarded = crate::CacheUsage;
    #[deprecated(note = "use `KernelArtifact`")]
    pub type Kernel = crate::KernelArtifact;
    #[deprecated(note = "use `ListedArtifact`")]
    pub type Listed = crate::ListedArtifact;
    #[deprecated(note = "use `ArtifactStore`")]
    pub type Store = crate::ArtifactStore;
    #[deprecated(note = "use `BootSnapshotStore`")]
    pub type StoredBoots = crate::BootSnapshotStore;

    #[deprecated(note = "use `GITIGNORE_ALL`")]
    pub const IGNORES_ALL: &str = crate::GITIGNORE_ALL;

    #[deprecated(note = "use `DEFAULT_OUTPUT_DIR`")]
    pub const REPORTS: &str = crate::DEFAULT_OUTPUT_DIR;

    #[deprecated(note = "use `is_generated_dir`")]
    pub fn is_written_by_tools(dir: &std::path::Path) -> bool {
        crate::is_generated_dir(dir)
    }
}

pub(crate) mod guest {
    #[deprecated(note = "use `guest::GuestCrate`")]
    pub type Crate = crate::guest::GuestCrate;
}

pub(crate) mod initrd {
    #[deprecated(note = "use `initrd::FsNode`")]
    pub use crate::initrd::FsNode as Node;
}

pub(crate) mod node_image {
    #[deprecated(note = "use `node_image::ImageBuilder`")]
    pub type Images<'a> = crate::node_image::ImageBuilder<'a>;
    #[deprecated(note = "use `node_image::GuestSymbols`")]
    pub type Symbols = crate::node_image::GuestSymbols;
}

pub(crate) mod packages {
    #[deprecated(note = "use `packages::PackageRoot`")]
    pub type Packages = crate::packages::PackageRoot;
}

pub(crate) mod sparse {
    #[deprecated(note = "use `sparse::SparseContent`")]
    pub use crate::sparse::SparseContent as Sparse;
}

impl ArtifactStore {
    #[doc(hidden)]
    #[deprecated(note = "use `check_for_updates`")]
    pub fn look_for_newer(&self, listed: &mut [ListedArtifact]) -> Result<(), ArtifactError> {
        self.check_for_updates(listed)
    }
}

impl BootSnapshotStore {
    #[doc(hidden)]
    #[deprecated(note = "use `open`")]
    pub fn of(store: &ArtifactStore, warn: fn(&str)) -> Result<Self, ArtifactError> {
        Self::open(store, warn)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `usage`")]
    pub fn listed(&self) -> CacheUsage {
        self.usage()
    }
}

impl DiskCache {
    #[doc(hidden)]
    #[deprecated(note = "use `for_ready_snapshots`")]
    pub fn of_ready(store: &ArtifactStore) -> Result<Self, ArtifactError> {
        Self::for_ready_snapshots(store)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `for_machine_snapshots`")]
    pub fn of_machines(store: &ArtifactStore) -> Result<Self, ArtifactError> {
        Self::for_machine_snapshots(store)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `usage`")]
    pub fn listed(&self) -> CacheUsage {
        self.usage()
    }
}

impl Initrd {
    #[doc(hidden)]
    #[deprecated(note = "use `unpacked_size`")]
    pub fn unpacked(&self) -> u64 {
        self.unpacked_size()
    }
}

impl SparseContent {
    #[doc(hidden)]
    #[deprecated(note = "use `from_bytes`")]
    pub fn packed(bytes: Arc<[u8]>) -> Self {
        Self::from_bytes(bytes)
    }
}
