//! The object store of an output directory. It holds one shared copy of each bundle payload (the
//! compressed boot images of a run) that is too large to embed in every recording.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::Path;

use super::bundle::{Bundle, BundleManifest};
use super::file::{payload_name, read_bounded, write_atomically};

/// The name of the store's directory. Each file in it is named by its BLAKE3 hash.
const STORE_DIR: &str = "recorded-objects";
/// How many levels below the output directory a recording can be, as in `findings/001`.
const MAX_DEPTH: usize = 2;

/// Stores a bundle's payload in the output directory `root`, and removes payloads that no recording
/// refers to.
pub(crate) fn share(root: &Path, bundle: &Bundle) -> io::Result<()> {
    let dir = root.join(STORE_DIR);
    if dir.is_symlink() {
        return Err(io::Error::other("the object store is a symbolic link"));
    }
    fs::create_dir_all(&dir)?;
    let mut used = BTreeSet::new();
    // An unreadable recording may refer to any payload, so remove nothing in that case.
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

/// Adds to `used` the payloads that the recordings in and below `dir` refer to. Returns `None` if
/// something is unreadable.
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

/// Loads the payload of the recording at `path` from an object store beside or above it, and
/// verifies its hash.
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
