//! A C++ compiler for tests, also on hosts that have only a C compiler.

use std::process::Command;

use chaosrun_artifact::{ArtifactProgress, ArtifactStore, packages};
use chaosrun_outcome::outcome::text::shell_line;

/// Returns the shell command for the host's `g++`, or else for Debian's from chaosrun's cache.
pub fn compiler() -> String {
    if Command::new("g++").arg("--version").output().is_ok() {
        return "g++".to_owned();
    }
    let store = ArtifactStore::open(ArtifactProgress::Silent).expect("open the artifact store");
    let tree = packages::tree(&store, &["g++".to_owned()]).expect("fetch Debian's g++");
    let tree = tree.path.display();
    shell_line(&[format!("{tree}/usr/bin/g++"), format!("--sysroot={tree}")])
}
