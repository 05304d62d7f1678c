//! The provenance of a plan's node images. It lets a recording name Debian's kernels and packages
//! instead of embedding them, and fetch them again later.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::archive::locked;
use crate::debian::{self, layout};
use crate::error::ArtifactError;
use crate::node_image::ImageBuilder;
use crate::packages::{self, TreeRequest};
use crate::store::ArtifactStore;
use chaosrun_language::plan::kernel::KernelName;
use chaosrun_language::plan::model::{GuestSource, KernelSpec};
use chaosrun_language::plan::{Plan, PlanOrigins};

pub use crate::archive::PinnedPackages;

/// The known origins of the contents of a plan's images. Anything not listed must be embedded.
#[derive(Default)]
pub struct Provenance {
    /// Debian's kernels, by hash.
    pub kernels: BTreeMap<String, PinnedPackages>,
    /// The package trees that guests run from.
    pub trees: Vec<PackageTree>,
    /// The programs of crate and binary guests, by guest.
    pub programs: BTreeMap<String, DebugProgram>,
}

/// A tree of Debian's packages in the cache.
pub struct PackageTree {
    /// The packages as the plan lists them.
    pub names: Vec<String>,
    /// The exact versions of the packages in the tree.
    pub pinned: PinnedPackages,
    /// The directory of the unpacked tree.
    pub path: PathBuf,
}

/// A guest's program with its debug information, in memory.
#[derive(Debug, Clone)]
pub struct DebugProgram {
    /// The program as nodes run it.
    pub loaded: Arc<[u8]>,
    /// The same program with debug information.
    pub symbols: Arc<[u8]>,
    /// The project that the debug information calls `/src`.
    pub sources: Option<PathBuf>,
}

impl Provenance {
    /// Inspects the cache. Nothing is fetched or built.
    pub fn of(
        store: &ArtifactStore,
        plan: &Plan,
        programs: BTreeMap<String, DebugProgram>,
    ) -> Self {
        let mut found = Self {
            programs,
            ..Self::default()
        };
        for kernel in plan.nodes.iter().map(|node| &node.kernel) {
            let pinned = kernel_packages(store, kernel);
            let hash = kernel.image.hash().to_owned();
            found.kernels.extend(pinned.map(|pinned| (hash, pinned)));
        }
        for guest in plan.guests.values() {
            if let GuestSource::Packages { packages, tree } = &guest.program
                && found.trees.iter().all(|known| known.names != *packages)
                && let Some(cached) = packages::with_hash(store, tree.hash())
                && let Some(pinned) = packages::listed_packages(&cached, packages)
            {
                found.trees.push(PackageTree {
                    names: packages.clone(),
                    pinned,
                    path: cached.path,
                });
            }
        }
        found
    }
}

/// The programs of a plan's crate and binary guests that still match the plan. Nothing is built.
pub fn programs(
    store: &ArtifactStore,
    plan: &Plan,
    origins: &PlanOrigins,
) -> BTreeMap<String, DebugProgram> {
    let mut images = ImageBuilder::new(store, plan, origins);
    let program = |name: &String| {
        let symbols = images.cached_symbols(name)?;
        let program = DebugProgram {
            loaded: symbols.program,
            symbols: fs::read(symbols.path).ok()?.into(),
            sources: symbols.sources,
        };
        Some((name.clone(), program))
    };
    plan.guests.keys().filter_map(program).collect()
}

fn kernel_packages(store: &ArtifactStore, kernel: &KernelSpec) -> Option<PinnedPackages> {
    let cached = store.cached_kernel(&kernel.artifact(), kernel.image.hash())?;
    if kernel.name == KernelName::File {
        return None;
    }
    debian::listed_packages(&cached, &kernel.choice)
}

/// The kernel with this hash: from the cache, or else from its packages.
pub fn fetch_kernel(
    store: &ArtifactStore,
    hash: &str,
    pinned: &PinnedPackages,
) -> Result<Vec<u8>, ArtifactError> {
    let cached = store.cached_kernel("debian", hash);
    if let Some(bytes) = cached.and_then(|kernel| kernel.read().ok()) {
        return Ok(bytes);
    }
    let path = layout::kernel(&pinned.unpack(store)?, &pinned.to_string())?.kernel;
    fs::read(&path).map_err(ArtifactError::io("read", &path))
}

/// The cached tree of a package list, if it is intact and has exactly these versions.
pub fn cached_tree(
    store: &ArtifactStore,
    names: &[String],
    pinned: &PinnedPackages,
) -> Option<PathBuf> {
    let lock = locked::remembered(store, &pinned.versions);
    let request = TreeRequest {
        names,
        locked: lock.as_ref(),
    };
    let cached = request.cached(store).ok()??;
    let is_same = packages::listed_packages(&cached, names)? == *pinned;
    (is_same && packages::is_intact(store, &cached)).then_some(cached.path)
}

/// The files of a tree that are as Debian ships them, by their path with a merged `/usr`. Links are not
/// followed, so none of them is outside the tree.
pub fn shipped_files(tree: &Path) -> BTreeMap<String, PathBuf> {
    let merged = packages::MERGED.iter();
    let mut pending: Vec<_> = merged
        .map(|name| (tree.join(name), format!("usr/{name}")))
        .collect();
    // Pushed last so that it is walked first: if two files have the same merged path, the one in
    // `/usr` wins.
    pending.push((tree.join("usr"), "usr".to_owned()));
    let mut files = BTreeMap::new();
    while let Some((path, name)) = pending.pop() {
        let Ok(metadata) = fs::symlink_metadata(&path) else {
            continue;
        };
        if metadata.is_dir() {
            for entry in fs::read_dir(&path).into_iter().flatten().flatten() {
                let below = entry.file_name().into_string().ok();
                pending.extend(below.map(|below| (entry.path(), format!("{name}/{below}"))));
            }
        // Skip `.pyc` files, which chaosrun generates, and files too small to be worth a reference.
        } else if metadata.is_file() && metadata.len() >= 256 && !name.ends_with(".pyc") {
            files.entry(name).or_insert(path);
        }
    }
    files
}
