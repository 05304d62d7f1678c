//! The files that a reboot clears. A check that needs one would blame the program for every power loss.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use super::node;

const DIRECTORIES: [&str; 3] = ["/tmp", "/run", "/dev/shm"];
/// Init and the driver keep their own files there.
const OWN_PREFIXES: [&str; 2] = ["/tmp/chaosrun-", "/run/chaosrun/"];

#[derive(Default)]
pub struct TemporaryFiles(BTreeSet<PathBuf>);

impl TemporaryFiles {
    pub fn list() -> Self {
        let is_own = |file: &PathBuf| {
            OWN_PREFIXES
                .iter()
                .any(|it| file.to_string_lossy().starts_with(it))
        };
        let all = DIRECTORIES
            .iter()
            .flat_map(|it| node::entries(Path::new(it)));
        Self(
            all.map(|(path, _)| path)
                .filter(|file| !is_own(file))
                .collect(),
        )
    }

    /// Removes the files and directories that have appeared since this list, and returns them.
    pub fn remove_newer(&self) -> Vec<PathBuf> {
        let newer = Vec::from_iter(Self::list().0.difference(&self.0).cloned());
        for path in newer.iter().rev() {
            _ = fs::remove_file(path).or_else(|_| fs::remove_dir(path));
        }
        newer
    }
}
