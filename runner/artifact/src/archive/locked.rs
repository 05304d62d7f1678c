//! The hashes of locked package sets, and downloads that are verified against them.
//!
//! The cache remembers the hash of each set that it has fetched. A kernel or tree that was fetched without a
//! lock can therefore serve a lock with the same versions, and can be locked without the network.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use super::index::Stanza;
use super::mirror::sha256;
use super::suite::SuiteSpec;
use super::{PinnedPackages, SnapshotApi, deb};
use crate::cache::ProducedArtifact;
use crate::error::ArtifactError;
use crate::source::BuildContext;
use crate::store::ArtifactStore;
use chaosrun_language::plan::lock::LockedPackages;

type Versions = BTreeMap<String, String>;

/// The lock of packages that are given by name, version and the SHA-256 of their file.
fn lock_of<'a>(packages: impl Iterator<Item = (&'a str, &'a str, &'a str)>) -> LockedPackages {
    let sorted: BTreeMap<_, _> = packages
        .map(|(name, version, hash)| (name, (version, hash)))
        .collect();
    let mut versions = Versions::new();
    let mut lines = String::new();
    for (name, (version, hash)) in sorted {
        versions.insert(name.to_owned(), version.to_owned());
        lines += &format!("{name}={version} {hash}\n");
    }
    let sha256 = sha256(lines.as_bytes());
    LockedPackages { versions, sha256 }
}

/// The lock of packages of a signed index.
pub(crate) fn of_stanzas(stanzas: &[Stanza]) -> LockedPackages {
    lock_of(
        stanzas
            .iter()
            .map(|stanza| (&*stanza.package, &*stanza.version, &*stanza.sha256)),
    )
}

fn of_files(versions: &Versions, files: &[PathBuf]) -> Result<LockedPackages, ArtifactError> {
    let mut hashes = Vec::new();
    for file in files {
        let bytes = fs::read(file).map_err(ArtifactError::io("read", file))?;
        let package = versions.get_key_value(deb::package_name(file));
        hashes.extend(package.map(|(name, version)| (name, version, sha256(&bytes))));
    }
    Ok(lock_of(hashes.iter().map(|(name, version, hash)| {
        (&***name, &***version, &**hash)
    })))
}

/// The lock of exactly these packages: from the cache, from the suite's index, or else from their files.
pub(crate) fn of_pinned(
    store: &ArtifactStore,
    pinned: &PinnedPackages,
) -> Result<LockedPackages, ArtifactError> {
    if let Some(known) = remembered(store, &pinned.versions) {
        return Ok(known);
    }
    pinned.validate()?;
    let catalog = store.archives.catalog(pinned.suite.as_deref());
    let locked = match catalog.map(|catalog| pinned.split(&catalog.index)) {
        Ok((listed, replaced)) if replaced.is_empty() => of_stanzas(&listed),
        _ => {
            let scratch = store.cache.scratch("lock")?;
            let files = pinned.download(store, &SnapshotApi::authenticated(), scratch.path())?;
            of_files(&pinned.versions, &files)?
        }
    };
    remember(store, &locked)?;
    Ok(locked)
}

/// Downloads locked packages from the mirror, or from the snapshot archive if the mirror has replaced them.
/// Returns the verified files, sorted.
pub(crate) fn download(
    locked: &LockedPackages,
    suite: Option<&str>,
    context: &BuildContext<'_>,
) -> Result<Vec<PathBuf>, ArtifactError> {
    let pinned = PinnedPackages {
        // A date would bypass the mirror.
        suite: suite.map(|suite| SuiteSpec::parse(suite).name.to_owned()),
        versions: locked.versions.clone(),
    };
    let files = pinned.download(
        context.store,
        &SnapshotApi::authenticated(),
        context.scratch,
    )?;
    let found = of_files(&locked.versions, &files)?;
    if found != *locked {
        return Err(ArtifactError::Fetch {
            action: format!("use {pinned}"),
            output: format!(
                "the hash of the files is {}, and the lock has {}: the lock was edited, \
                 or a file was altered",
                found.sha256, locked.sha256
            ),
        });
    }
    remember(context.store, locked)?;
    Ok(files)
}

fn cache_name(versions: &Versions) -> String {
    let hash = blake3::hash(format!("{versions:?}").as_bytes());
    format!("sha256-{:.32}", hash.to_hex())
}

/// Stores the hash of a verified set, as the recipe of a cache entry.
pub(crate) fn remember(
    store: &ArtifactStore,
    locked: &LockedPackages,
) -> Result<(), ArtifactError> {
    store.obtain(&cache_name(&locked.versions), &locked.sha256, &|context| {
        let file = context.scratch.join("sha256");
        fs::write(&file, &locked.sha256).map_err(ArtifactError::io("write", &file))?;
        Ok(ProducedArtifact {
            file,
            version: String::new(),
            tree: None,
        })
    })?;
    Ok(())
}

/// The lock of these versions, if the cache has their hash.
pub(crate) fn remembered(store: &ArtifactStore, versions: &Versions) -> Option<LockedPackages> {
    let entry = store.cache.entry(&cache_name(versions)).ok()??;
    Some(LockedPackages {
        versions: versions.clone(),
        sha256: entry.recipe,
    })
}

/// Whether cached packages with these versions are the locked ones.
pub(crate) fn is_same(store: &ArtifactStore, versions: &Versions, locked: &LockedPackages) -> bool {
    *versions == locked.versions && remembered(store, versions).as_ref() == Some(locked)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stored locks depend on this value: `printf 'a=1:2 aa\nb=3 bb\n' | sha256sum`.
    #[test]
    fn the_hash_of_a_set_is_that_of_its_sorted_lines() {
        let locked = lock_of([("b", "3", "bb"), ("a", "1:2", "aa")].into_iter());
        assert_eq!(
            locked.sha256,
            "99896f4674398a5e2d0fb9565199f59026e69880118d96cab193c6b185245a31"
        );
    }
}
