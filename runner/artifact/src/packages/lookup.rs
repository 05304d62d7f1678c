//! Package trees in the cache.
//!
//! A tree's cache object is its listing. The first line has the tree's hash and size, and each further line
//! has a package with its version. A package list has one entry for the versions that it first resolved to,
//! and one for each lock.

use std::fs;
use std::path::{Path, PathBuf};

use super::{PackageRoot, SUITE_MARK, fetch, recipe, sorted, suite};
use crate::archive::{PinnedPackages, locked};
use crate::error::ArtifactError;
use crate::store::ArtifactStore;
use chaosrun_language::plan::entry_problem;
use chaosrun_language::plan::kernel::suite_problem;
use chaosrun_language::plan::lock::{LockSubject, LockedPackages, ScenarioLock};
use chaosrun_language::plan::model::Artifact;

/// The name prefix of the trees' cache entries.
const CACHE_PREFIX: &str = "packages-";

/// Ends the first line of a listing if all packages can be fetched from Debian again.
pub(super) const DEBIAN_MARKER: &str = " debian";

/// A package list, and the versions that a lock requires for it.
#[derive(Clone, Copy)]
pub(crate) struct TreeRequest<'a> {
    pub names: &'a [String],
    pub locked: Option<&'a LockedPackages>,
}

impl<'a> TreeRequest<'a> {
    pub fn new(names: &'a [String], lock: &'a ScenarioLock) -> Self {
        let locked = lock.get(LockSubject::Tree(names));
        Self { names, locked }
    }

    pub const fn unlocked(names: &'a [String]) -> Self {
        Self {
            names,
            locked: None,
        }
    }

    /// The name and recipe of the request's own cache entry.
    fn cache_key(self) -> (String, String) {
        let mut recipe = recipe(self.names);
        if let Some(locked) = self.locked {
            recipe = blake3::hash(format!("{recipe}\0{locked:?}").as_bytes())
                .to_hex()
                .to_string();
        }
        (format!("{CACHE_PREFIX}{recipe:.16}"), recipe)
    }

    /// The tree, if the cache has it. Its files are not verified.
    pub fn cached(self, store: &ArtifactStore) -> Result<Option<PackageRoot>, ArtifactError> {
        let (name, recipe) = self.cache_key();
        if let Some(listing) = store.lookup(&name, &recipe)? {
            return read(store, &listing).map(Some);
        }
        let Some(lock) = self.locked else {
            return Ok(None);
        };
        let is_locked = |tree: &PackageRoot| {
            listed_packages(tree, self.names)
                .is_some_and(|own| locked::is_same(store, &own.versions, lock))
        };
        Ok(Self::unlocked(self.names).cached(store)?.filter(is_locked))
    }

    /// The tree, fetched on a cache miss. Verification is deferred until the tree is read: a large tree is
    /// read only once, into a root disk.
    pub fn tree(self, store: &ArtifactStore) -> Result<PackageRoot, ArtifactError> {
        self.cached(store)?.map_or_else(|| self.obtain(store), Ok)
    }

    /// The verified tree, fetched if it is missing or damaged.
    fn obtain(self, store: &ArtifactStore) -> Result<PackageRoot, ArtifactError> {
        for name in self.names {
            let why = match name.strip_prefix(SUITE_MARK) {
                Some(suite) => suite_problem(suite),
                None => entry_problem(name),
            };
            if let Some(why) = why {
                let name = name.clone();
                return Err(ArtifactError::BadPackageName { name, why });
            }
        }
        let (name, recipe) = self.cache_key();
        let listing = store.obtain(&name, &recipe, &|context| {
            fetch(&sorted(self.names), self.locked, context)
        })?;
        read(store, &listing)
    }

    /// The tree that a plan names, fetched on a cache miss. Its files are not verified.
    ///
    /// # Errors
    /// The tree is not available, or differs from the one that the plan was compiled with.
    pub fn wanted(
        self,
        store: &ArtifactStore,
        wanted: &Artifact,
    ) -> Result<PackageRoot, ArtifactError> {
        let is_wanted = |found: &PackageRoot| match wanted {
            Artifact::Content { blake3, .. } => *blake3 == found.hash,
            Artifact::Recipe { blake3, .. } => *blake3 == recipe(self.names),
        };
        // A stored plan comes without its lock.
        let cached = self.cached(store)?.filter(is_wanted);
        let found = match cached.or_else(|| with_hash(store, wanted.hash())) {
            Some(cached) => cached,
            None => self.tree(store)?,
        };
        match is_wanted(&found) {
            true => Ok(found),
            false => Err(ArtifactError::Changed { path: found.path }),
        }
    }

    /// The path of the tree that a plan names, verified, and fetched again if it is missing or damaged.
    ///
    /// # Errors
    /// See [`Self::wanted`]. Also fails if the tree was damaged before the cache stored its hash.
    pub fn verified(
        self,
        store: &ArtifactStore,
        wanted: &Artifact,
    ) -> Result<PathBuf, ArtifactError> {
        let mut found = self.wanted(store, wanted)?;
        if !is_intact(store, &found) {
            self.obtain(store)?;
            found = self.wanted(store, wanted)?;
        }
        match is_intact(store, &found) {
            true => Ok(found.path),
            false => Err(ArtifactError::Changed { path: found.path }),
        }
    }
}

/// Whether a cached tree's files have the hash in its listing.
pub(crate) fn is_intact(store: &ArtifactStore, tree: &PackageRoot) -> bool {
    store.cache.intact_tree(&tree.path).as_ref() == Some(&tree.hash)
}

/// The cached tree with this hash, whichever request fetched it. Its files are not verified.
pub(crate) fn with_hash(store: &ArtifactStore, hash: &str) -> Option<PackageRoot> {
    let names = store.cache.names().into_iter();
    names
        .filter(|name| name.starts_with(CACHE_PREFIX))
        .filter_map(|name| {
            read(
                store,
                &store.cache.object(&store.cache.entry(&name).ok()??.hash),
            )
            .ok()
        })
        .find(|tree| tree.hash == hash)
}

/// The exact versions in the cached tree of the package list `names`, if they are all Debian's.
pub(crate) fn listed_packages(tree: &PackageRoot, names: &[String]) -> Option<PinnedPackages> {
    // A tree and its listing have the same name, in sibling directories.
    let objects = tree.path.parent()?.with_file_name("objects");
    let text = fs::read_to_string(objects.join(tree.path.file_name()?)).ok()?;
    let mut lines = text.lines();
    let is_debian = lines.next()?.ends_with(DEBIAN_MARKER);
    is_debian.then(|| PinnedPackages::parse(suite(names), lines))
}

fn read(store: &ArtifactStore, listing: &Path) -> Result<PackageRoot, ArtifactError> {
    let text = fs::read_to_string(listing).map_err(ArtifactError::io("read", listing))?;
    let mut lines = text.lines();
    let mut first = lines.next().unwrap_or_default().split(' ');
    let hash = first.next().unwrap_or_default().to_owned();
    let bytes = first.next().and_then(|n| n.parse().ok()).unwrap_or(0);
    Ok(PackageRoot {
        path: store.tree_of_object(listing),
        hash,
        bytes,
        versions: lines.map(ToOwned::to_owned).collect(),
    })
}
