//! Integrity checks for the cache's directory trees.
//!
//! A tree is named after its object, so the name does not verify its content. The tree's own hash
//! is stored next to it, and checked once in each process that uses the tree.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use chaosrun_files::FileAccess;

use super::ArtifactCache;
use crate::error::ArtifactError;
use crate::tree::{TreeHashDetail, hash_tree};

/// The hashes of the trees that this process has verified, by path.
#[derive(Debug, Clone, Default)]
pub(super) struct VerifiedTrees(Arc<Mutex<BTreeMap<PathBuf, String>>>);

impl VerifiedTrees {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<PathBuf, String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ArtifactCache {
    /// The hash of a cached tree, or `None` if the tree is missing or has changed since it was
    /// inserted.
    pub(crate) fn intact_tree(&self, tree: &Path) -> Option<String> {
        if let Some(hash) = self.verified.lock().get(tree).filter(|_| tree.is_dir()) {
            return Some(hash.clone());
        }
        let hash = hash(tree).ok()?;
        match fs::read(hash_path(tree)) {
            Ok(stored) if stored == hash.as_bytes() => {}
            // Release 678e370 stored no hash. Fetching its kernels again could give newer ones, which its
            // recordings cannot use. The cache may be read-only.
            Err(error) if error.kind() == io::ErrorKind::NotFound => drop(store_hash(tree, &hash)),
            _ => return None,
        }
        self.verified.lock().insert(tree.to_owned(), hash.clone());
        Some(hash)
    }

    /// Moves a tree from a scratch directory to `target`, and replaces a different one that is there.
    pub(super) fn insert_tree(&self, tree: &Path, target: &Path) -> Result<(), ArtifactError> {
        let new = hash(tree).map_err(ArtifactError::io("read", tree))?;
        self.directory("trees")?;
        store_hash(target, &new).map_err(ArtifactError::io("write", &hash_path(target)))?;
        // An identical tree stays, because another process may be reading it.
        if hash(target).ok().as_ref() != Some(&new) {
            let discarded = self.scratch("discarded")?;
            if target.symlink_metadata().is_ok() {
                fs::rename(target, discarded.path().join("tree"))
                    .map_err(ArtifactError::io("remove", target))?;
            }
            fs::rename(tree, target).map_err(ArtifactError::io("create", target))?;
        }
        self.verified.lock().insert(target.to_owned(), new);
        Ok(())
    }
}

/// Removes a tree and its hash, ignoring errors.
pub(super) fn remove(tree: &Path) {
    let _ = fs::remove_dir_all(tree);
    let _ = fs::remove_file(hash_path(tree));
}

fn hash(tree: &Path) -> io::Result<String> {
    let hashed = hash_tree(tree, TreeHashDetail::FileSystem, &|_| true);
    Ok(hashed.map_err(io::Error::other)?.0)
}

fn hash_path(tree: &Path) -> PathBuf {
    tree.with_extension("blake3")
}

fn store_hash(tree: &Path, hash: &str) -> io::Result<()> {
    chaosrun_files::replace(&hash_path(tree), FileAccess::Private, |out| {
        out.write_all(hash.as_bytes())
    })
}
