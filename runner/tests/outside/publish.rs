//! A dry run of publishing the SDK crates to crates.io.

use std::path::Path;
use std::process::Command;

use chaosrun_test_support::ScratchDir;

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn the_sdk_can_be_published() {
    // Cargo caches unpacked and built crates by directory name and crate version, so a reused
    // target directory would verify stale sources.
    let dir = ScratchDir::under(env!("CARGO_TARGET_TMPDIR"));
    let mut cargo = Command::new(env!("CARGO"));
    cargo.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(".."));
    cargo.args(["publish", "--dry-run", "--allow-dirty", "--target-dir"]);
    cargo.arg(dir.path());
    for package in ["chaosrun-protocol", "chaosrun-sdk", "chaosrun-sdk-c"] {
        cargo.args(["--package", package]);
    }
    let output = cargo.output().expect("run cargo");
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{printed}");
    // Missing crates.io metadata is only a warning.
    assert!(!printed.contains("manifest has no"), "{printed}");
}
