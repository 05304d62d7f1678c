//! Build script that hashes the VMM's sources into `CHAOSRUN_VMM_SOURCES`, so that one build never
//! loads the cached boots or snapshots of another, which may behave differently.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::{env, fs, io};

/// This package's sources.
const OWN: &[&str] = &["src", "Cargo.toml"];

/// The other sources that affect guest behavior, relative to the package. A packaged crate lacks them
/// and hashes its version instead.
const WORKSPACE: &[&str] = &[
    "x86/src",
    "x86/Cargo.toml",
    "chance/src",
    "chance/Cargo.toml",
    "../sdk/protocol/src",
    "../sdk/protocol/Cargo.toml",
    "../Cargo.lock",
];

fn main() {
    let package = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets it"));
    // Several checkouts may share one target directory.
    println!("cargo::rerun-if-env-changed=CARGO_MANIFEST_DIR");
    let mut hasher = DefaultHasher::new();
    // `cargo package` adds this file.
    let is_packaged = package.join("Cargo.toml.orig").exists() && !package.join("x86").exists();
    let others = if is_packaged { &[] } else { WORKSPACE };
    for part in OWN.iter().chain(others) {
        let path = package.join(part);
        println!("cargo::rerun-if-changed={}", path.display());
        // Skipping a path would let two different builds share cached boots and snapshots.
        if let Err(error) = feed(&path, &mut hasher) {
            println!(
                "cargo::error=cannot fingerprint {}: {error}",
                path.display()
            );
        }
    }
    env::var("CARGO_PKG_VERSION")
        .unwrap_or_default()
        .hash(&mut hasher);
    println!(
        "cargo::rustc-env=CHAOSRUN_VMM_SOURCES={:016x}",
        hasher.finish()
    );
}

/// Hashes a file, or all files below a directory in name order.
fn feed(path: &Path, hasher: &mut DefaultHasher) -> io::Result<()> {
    if path.is_dir() {
        let entries = fs::read_dir(path)?.map(|entry| entry.map(|entry| entry.path()));
        let mut entries = entries.collect::<io::Result<Vec<_>>>()?;
        entries.sort();
        return entries.iter().try_for_each(|entry| feed(entry, hasher));
    }
    fs::read(path)?.hash(hasher);
    Ok(())
}
