//! Deprecated names that keep programs written against release 678e370 compiling.

#![allow(deprecated, missing_docs)]

use std::path::Path;
use std::sync::Arc;

use chaosrun_compat::aliases;

use crate::initrd::Initrd;
use crate::sparse::SparseContent;
use crate::{
    ArtifactError, ArtifactStore, BootSnapshotStore, CacheUsage, DiskCache, ListedArtifact,
};

aliases! {
    mod root {
        use ArtifactProgress as Progress;
        type Hoard = DiskCache;
        type Hoarded = CacheUsage;
        type Kernel = KernelArtifact;
        type Listed = ListedArtifact;
        type Store = ArtifactStore;
        type StoredBoots = BootSnapshotStore;
        const IGNORES_ALL: &str = GITIGNORE_ALL;
        const REPORTS: &str = DEFAULT_OUTPUT_DIR;
        fn is_written_by_tools(dir: &Path) -> bool = is_generated_dir;
    }
    mod guest {
        type Crate = guest::GuestCrate;
    }
    mod initrd {
        use initrd::FsNode as Node;
    }
    mod node_image {
        type Images<'a> = node_image::ImageBuilder;
        type Symbols = node_image::GuestSymbols;
    }
    mod packages {
        type Packages = packages::PackageRoot;
    }
    mod sparse {
        use sparse::SparseContent as Sparse;
    }
}

aliases! {
    impl ArtifactStore {
        fn look_for_newer(&self, listed: &mut [ListedArtifact]) -> Result<(), ArtifactError> =
            check_for_updates;
    }
    impl BootSnapshotStore {
        fn of(store: &ArtifactStore, warn: fn(&str)) -> Result<Self, ArtifactError> = open;
        fn listed(&self) -> CacheUsage = usage;
    }
    impl DiskCache {
        fn of_ready(store: &ArtifactStore) -> Result<Self, ArtifactError> = for_ready_snapshots;
        fn of_machines(store: &ArtifactStore) -> Result<Self, ArtifactError> = for_machine_snapshots;
        fn listed(&self) -> CacheUsage = usage;
    }
    impl Initrd {
        fn unpacked(&self) -> u64 = unpacked_size;
    }
    impl SparseContent {
        fn packed(bytes: Arc<[u8]>) -> Self = from_bytes;
    }
}
