//! Debian kernels other than a suite's current one: those of locks, and the earlier ones that stored plans
//! name only by hash.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;

use super::choose::{self, KernelPackages};
use super::{listed_packages, product};
use crate::archive::{SnapshotApi, compare_versions, deb, locked};
use crate::cache::ProducedArtifact;
use crate::error::ArtifactError;
use crate::kernel::KernelArtifact;
use crate::source::BuildContext;
use crate::store::ArtifactStore;
use chaosrun_language::plan::kernel::DebianKernel;
use chaosrun_language::plan::lock::LockedPackages;

/// The name prefix of these kernels in the cache, and their total size limit in bytes.
const CACHED: (&str, u64) = ("kernel-", 4 << 30);

/// The most kernels that are fetched in search of one hash.
const EARLIER_MAX: usize = 64;

/// The cache's name and recipe for the kernel that `identity` describes.
fn cache_key(identity: &impl std::fmt::Debug) -> (String, String) {
    let recipe = blake3::hash(format!("exact kernel 1\0{identity:?}").as_bytes()).to_hex();
    (format!("{}{recipe:.16}", CACHED.0), recipe.to_string())
}

fn obtain(
    store: &ArtifactStore,
    identity: &impl std::fmt::Debug,
    make: &dyn Fn(&BuildContext<'_>) -> Result<ProducedArtifact, ArtifactError>,
) -> Result<KernelArtifact, ArtifactError> {
    let (name, recipe) = cache_key(identity);
    let kernel = store.obtain_kernel(&name, &recipe, make)?;
    store.evict(CACHED.0, &name, CACHED.1);
    Ok(kernel)
}

/// The kernel of a lock, if the cache has it. Its modules are not verified.
pub(crate) fn cached_locked(
    store: &ArtifactStore,
    choice: &DebianKernel,
    lock: &LockedPackages,
) -> Option<KernelArtifact> {
    let is_locked = |kernel: &KernelArtifact| {
        listed_packages(kernel, choice)
            .is_some_and(|own| locked::is_same(store, &own.versions, lock))
    };
    let own = store.lookup_kernel(&cache_key(lock).0);
    own.or_else(|| store.lookup_kernel(&choice.name()).filter(is_locked))
}

/// The kernel of a lock, fetched on a cache miss.
pub(crate) fn fetch_locked(
    store: &ArtifactStore,
    choice: &DebianKernel,
    lock: &LockedPackages,
) -> Result<KernelArtifact, ArtifactError> {
    let is_intact =
        |kernel: &KernelArtifact| store.cached_kernel(&kernel.name, &kernel.hash).is_some();
    if let Some(kernel) = cached_locked(store, choice, lock).filter(is_intact) {
        return Ok(kernel);
    }
    obtain(store, lock, &|context| {
        let files = locked::download(lock, choice.suite.as_deref(), context)?;
        product(&files, Some(&lock.versions), context)
    })
}

/// Fetches the earlier versions of a kernel until `is_wanted` accepts one. Those that the suite still lists
/// come first, and then those of the snapshot archive, each from the newest to the oldest.
///
/// # Errors
/// An archive cannot be reached.
pub fn find_earlier_kernel(
    store: &ArtifactStore,
    choice: &DebianKernel,
    is_wanted: &dyn Fn(&KernelArtifact) -> bool,
) -> Result<Option<KernelArtifact>, ArtifactError> {
    let catalog = store.archives.catalog(choice.suite.as_deref())?;
    let listed = choose::current_and_earlier(&catalog.index, choice);
    let Some(current) = listed.first() else {
        return Ok(None);
    };
    let note = format!(
        "`{}` has been updated; looking among its earlier versions",
        choice.name()
    );
    store.progress.note(&note);
    for KernelPackages { packages, .. } in listed.iter().take(EARLIER_MAX) {
        let lock = locked::of_stanzas(packages);
        let kernel = match cached_locked(store, choice, &lock) {
            Some(cached) if !is_wanted(&cached) => continue,
            _ => obtain(store, &lock, &|context| {
                let files = catalog.download(
                    packages,
                    &context.scratch.join("packages"),
                    context.progress,
                )?;
                product(&files, catalog.is_debian.then_some(&lock.versions), context)
            })?,
        };
        if is_wanted(&kernel) {
            return Ok(Some(kernel));
        }
    }
    if !catalog.is_debian {
        return Ok(None);
    }
    let api = SnapshotApi::authenticated();
    let package = choice.package.as_deref().unwrap_or(choose::METAPACKAGES[0]);
    let mut versions = Vec::from_iter(BTreeSet::from_iter(api.versions(package)?));
    versions.retain(|version| {
        compare_versions(version, &current.version).is_lt()
            && choose::allows(choice, version)
            && listed.iter().all(|tried| tried.version != *version)
    });
    versions.sort_by(|a, b| compare_versions(b, a));
    for version in versions
        .iter()
        .take(EARLIER_MAX.saturating_sub(listed.len()))
    {
        let start = (package, version.as_str());
        match obtain(store, &start, &|context| {
            from_snapshots(&api, start, context)
        }) {
            Ok(kernel) if is_wanted(&kernel) => return Ok(Some(kernel)),
            // The archive lacks a part of some versions.
            Ok(_) | Err(ArtifactError::MissingPart { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

/// Makes a kernel from a version of its package or metapackage in the snapshot archive.
fn from_snapshots(
    api: &SnapshotApi,
    (package, version): (&str, &str),
    context: &BuildContext<'_>,
) -> Result<ProducedArtifact, ArtifactError> {
    let mut found: BTreeMap<String, (String, PathBuf)> = BTreeMap::new();
    let mut pending = vec![(package.to_owned(), version.to_owned())];
    let into = context.scratch.join("packages");
    fs::create_dir_all(&into).map_err(ArtifactError::io("create", &into))?;
    while let Some((name, version)) = pending.pop() {
        if found.contains_key(&name) {
            continue;
        }
        let file = match found.len() < choose::PACKAGES_MAX {
            true => api.download((&name, &version), &into, context.progress)?,
            false => None,
        };
        let file = file.ok_or_else(|| ArtifactError::MissingPart {
            package: package.to_owned(),
            part: format!("{name} (= {version})"),
        })?;
        for alternatives in choose::relations(&deb::depends(&file)?) {
            // All parts of a kernel have the same version, unless the dependency names another.
            let own = match alternatives[0].constraint {
                Some(("=", exact)) => exact,
                _ => &version,
            };
            pending.push((alternatives[0].name.to_owned(), own.to_owned()));
        }
        found.insert(name, (version, file));
    }
    found.retain(|name, _| choose::has_kernel_files(name));
    let (versions, files): (BTreeMap<_, _>, Vec<_>) = found
        .into_iter()
        .map(|(name, (version, file))| ((name, version), file))
        .unzip();
    product(&files, Some(&versions), context)
}
