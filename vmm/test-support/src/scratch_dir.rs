//! Temporary directories that outlive a failed test.

use std::path::Path;

use tempfile::TempDir;

/// A test's temporary directory. It is kept if the test fails, and starts the test's
/// [time limit](crate::limit_time).
#[derive(Debug)]
pub struct ScratchDir(TempDir);

#[allow(clippy::new_without_default, reason = "it creates a directory")]
impl ScratchDir {
    /// Creates a directory in the system's temporary directory.
    pub fn new() -> Self {
        Self::under(std::env::temp_dir())
    }

    /// Creates a directory in `parent`.
    pub fn under(parent: impl AsRef<Path>) -> Self {
        crate::limit_time();
        Self(tempfile::tempdir_in(parent).expect("create a temporary directory"))
    }

    /// The directory's path.
    pub fn path(&self) -> &Path {
        self.0.path()
    }
}

impl AsRef<Path> for ScratchDir {
    fn as_ref(&self) -> &Path {
        self.path()
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.disable_cleanup(true);
            eprintln!("kept the test's directory {}", self.path().display());
        }
    }
}

#[test]
fn only_a_failure_keeps_the_directory() {
    for fails in [false, true] {
        let dir = ScratchDir::new();
        let path = dir.path().to_owned();
        let test = std::thread::spawn(move || assert!(!fails, "{dir:?}"));
        assert_eq!(test.join().is_err(), fails);
        assert_eq!(std::fs::remove_dir(path).is_ok(), fails);
    }
}
