//! Tools from PyPI, installed under the tests' target directory.

use std::path::{Path, PathBuf};
use std::process::Command;

/// Installs a requirement such as `name==1.2.3` into its own directory, and returns the directory.
pub fn package(requirement: &str) -> PathBuf {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(requirement);
    if !dir.join("done").exists() {
        let mut pip = Command::new("python3");
        pip.args(["-m", "pip", "install", "--quiet", "--target"]);
        let status = pip.arg(&dir).arg(requirement).status();
        let status = status.expect("python3 is needed");
        assert!(status.success(), "pip cannot install {requirement}");
        std::fs::write(dir.join("done"), "").expect("create the file");
    }
    dir
}
