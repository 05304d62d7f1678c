//! Source hashes for build scripts, which include this file. Tests are left out, so that editing one neither
//! rebuilds chaosrun nor invalidates cached boots.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;
use std::{env, fs, io};

/// Sets `variable` to a hash of the package's version and of `parts`, which are files or directories relative
/// to the package. The script runs again when one of the hashed files changes.
pub fn export(variable: &str, parts: &[&str]) {
    let mut hasher = DefaultHasher::new();
    let version = env::var_os("CARGO_PKG_VERSION").expect("cargo sets this variable");
    version.hash(&mut hasher);
    for part in parts {
        // The script runs in the package. With absolute paths, a clone elsewhere could not reuse the build.
        let path = Path::new(part);
        // Skipping a path would let two different builds share cached boots and snapshots.
        if let Err(error) = feed(path, &mut hasher) {
            println!("cargo::error=cannot hash {}: {error}", path.display());
        }
    }
    println!("cargo::rustc-env={variable}={:016x}", hasher.finish());
}

/// Hashes a file, or the files below a directory in name order. Directories need no watching: a new file only
/// takes effect through a change to one that names it.
fn feed(path: &Path, hasher: &mut DefaultHasher) -> io::Result<()> {
    if !path.is_dir() {
        println!("cargo::rerun-if-changed={}", path.display());
        fs::read(path)?.hash(hasher);
        return Ok(());
    }
    let entries = fs::read_dir(path)?.map(|entry| entry.map(|entry| entry.path()));
    let mut entries = entries.collect::<io::Result<Vec<_>>>()?;
    entries.retain(|entry| !entry.ends_with("tests") && !entry.ends_with("tests.rs"));
    entries.sort();
    entries.iter().try_for_each(|entry| feed(entry, hasher))
}
