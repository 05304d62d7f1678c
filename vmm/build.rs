//! Build script that hashes the VMM's sources into `CHAOSRUN_VMM_SOURCES`, so that one build never
//! loads the cached boots or snapshots of another, which may behave differently.

use std::path::Path;

mod source_hash;

/// This package's sources.
const OWN: &[&str] = &["src", "Cargo.toml"];

/// The other sources that affect guest behavior, relative to the package. A packaged crate lacks them
/// and hashes its version instead.
const WORKSPACE: &[&str] = &[
    "x86/src",
    "x86/Cargo.toml",
    "chance/src",
    "chance/Cargo.toml",
    "model/src",
    "../sdk/protocol/src",
    "../sdk/protocol/Cargo.toml",
    "../Cargo.lock",
];

fn main() {
    // `cargo package` adds this file.
    let is_packaged = Path::new("Cargo.toml.orig").exists() && !Path::new("x86").exists();
    let others = if is_packaged { &[] } else { WORKSPACE };
    source_hash::export("CHAOSRUN_VMM_SOURCES", &[OWN, others].concat());
}
