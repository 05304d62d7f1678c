//! A C++ compiler, which a host with only gcc lacks.

use std::process::Command;

use chaosrun::artifact::{ArtifactProgress, ArtifactStore, packages};
use chaosrun::outcome::text::shell_line;

/// The shell words that start the host's `g++`, or else Debian's from chaosrun's cache.
pub fn compiler() -> String {
    if Command::new("g++").arg("--version").output().is_ok() {
        return "g++".to_owned();
    }
    let store = ArtifactStore::open(ArtifactProgress::Silent).expect("there is a cache");
    let tree = packages::tree(&store, &["g++".to_owned()]).expect("Debian has g++");
    let tree = tree.path.display();
    shell_line(&[format!("{tree}/usr/bin/g++"), format!("--sysroot={tree}")])
}
