//! The object store of an output folder: payloads that are too large to embed in each of its recordings.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::Path;

use super::bundle::{Bundle, BundleManifest};
use super::file::{payload_name, read_bounded, write_atomically};

/// The store's folder. Its files are named by their BLAKE3 hash.
const STORE_DIR: &str = "recorded-objects";
/// How many levels a recording can be below the output folder, as in `findings/001`.
const MAX_DEPTH: usize = 2;

/// Stores a bundle's payload in the output folder `root`, and removes those that no recording names.
pub(crate) fn share(root: &Path, bundle: &Bundle) -> io::Result<()> {
    let dir = root.join(STORE_DIR);
    if dir.is_symlink() {
        return Err(io::Error::other("the object store is a symbolic link"));
    }
    fs::create_dir_all(&dir)?;
    let mut used = BTreeSet::new();
    // What cannot be read may name any of them.
    if collect_referenced(root, MAX_DEPTH, &mut used).is_some() {
        for entry in fs::read_dir(&dir)?.flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            if blake3::Hash::from_hex(&name).is_ok() && !used.contains(&name) {
                fs::remove_file(entry.path())?;
            }
        }
    }
    write_atomically(&dir.join(&bundle.manifest.payload), &bundle.payload)
}

/// Adds the payloads that the recordings in and below a folder name.
fn collect_referenced(dir: &Path, depth: usize, used: &mut BTreeSet<String>) -> Option<()> {
    for entry in fs::read_dir(dir).ok()? {
        let entry = entry.ok()?;
        let path = entry.path();
        if entry.file_type().ok()?.is_dir() {
            if depth > 0 {
                collect_referenced(&path, depth - 1, used)?;
            }
        } else if path.extension().is_some_and(|extension| extension == "crr") {
            used.extend(payload_name(&path).ok()?);
        }
    }
    Some(())
}

/// The payload of the recording at `path`, if a store beside or above it has it intact.
pub(super) fn find(path: &Path, manifest: &BundleManifest) -> Option<Vec<u8>> {
    let hash = blake3::Hash::from_hex(&manifest.payload).ok()?;
    let path = path.canonicalize().ok()?;
    path.ancestors()
        .skip(1)
        .take(MAX_DEPTH + 1)
        .find_map(|dir| {
            let object = dir.join(STORE_DIR).join(hash.to_hex());
            let bytes = read_bounded(&object, manifest.payload_bytes.min(1 << 33)).ok()?;
            (blake3::hash(&bytes) == hash).then_some(bytes)
        })
}
