//! Records the commit that is being built, and hashes of the code that determines results.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

/// The sources of the chaosrun binary, relative to the repository.
const PROGRAM: &[&str] = &[
    "runner/src",
    "runner/artifact/src",
    "runner/judge/src",
    "runner/language/src",
    "sdk/protocol/src",
    "vmm/src",
    "vmm/chance/src",
    "vmm/x86/src",
];

/// The code that builds a world from a plan and drives it, relative to this package. Its hash is part of
/// the key of cached ready snapshots, so that a build never restores one that other code produced.
const DRIVING: &[&str] = &["src/run"];

fn main() {
    let package = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets it"));
    let root = package.parent().expect("the package is in the repository");
    // Several checkouts may share a target directory.
    println!("cargo::rerun-if-env-changed=CARGO_MANIFEST_DIR");
    println!("cargo::rustc-env=CHAOSRUN_BUILD_COMMIT={}", commit(root));
    let mut hasher = DefaultHasher::new();
    for part in DRIVING {
        println!("cargo::rerun-if-changed={part}");
        hash_tree(&package.join(part), &mut hasher);
    }
    println!("cargo::rustc-env=CHAOSRUN_DRIVING={:016x}", hasher.finish());
    // Workers and shards must also agree on the checkers and the search.
    for part in PROGRAM {
        hash_tree(&root.join(part), &mut hasher);
    }
    println!("cargo::rustc-env=CHAOSRUN_PROGRAM={:016x}", hasher.finish());
}

/// Hashes the contents of a file, or of all files below a directory in the order of their names.
fn hash_tree(path: &Path, hasher: &mut DefaultHasher) {
    let Ok(entries) = fs::read_dir(path) else {
        return fs::read(path).expect("sources are readable").hash(hasher);
    };
    let mut children: Vec<_> = entries
        .map(|entry| entry.expect("sources are readable").path())
        .collect();
    children.sort();
    for child in children {
        hash_tree(&child, hasher);
    }
}

/// The commit that is being built, with `-changed` if the checkout has changes; empty if it is unknown.
fn commit(root: &Path) -> String {
    println!("cargo::rerun-if-env-changed=CHAOSRUN_COMMIT");
    // Watching `.git` would rebuild chaosrun after every commit. Watch the sources instead.
    for part in PROGRAM {
        println!("cargo::rerun-if-changed={}", root.join(part).display());
    }
    let git = |args: &[&str]| {
        let output = Command::new("git").args(args).current_dir(root).output();
        let output = output.ok().filter(|output| output.status.success())?;
        String::from_utf8(output.stdout).ok()
    };
    let checked_out = || {
        root.join(".git").exists().then_some(())?;
        let head = git(&["rev-parse", "--short=12", "HEAD"])?;
        let changes = git(&["--no-optional-locks", "status", "--porcelain", "-uno"])?;
        let mark = if changes.is_empty() { "" } else { "-changed" };
        Some(format!("{}{mark}", head.trim()))
    };
    let given = env::var("CHAOSRUN_COMMIT").ok();
    given.or_else(checked_out).unwrap_or_default()
}
