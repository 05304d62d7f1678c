//! The directory with the scenario that a command writes for its options.
//!
//! Findings include that scenario, so each set of options has a directory of its own, which no other command
//! replaces. The link `input` leads to the latest.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

pub(crate) const INPUT_PREFIX: &str = "input-";
const LINK: &str = "input";
/// The subdirectory with a crash test's copies of programs, which can be large.
pub(crate) const PROGRAMS: &str = "root";
/// Enough for `VARIANT/findings/001/scenario.kdl`.
const FINDING_DEPTH: usize = 4;

/// The name of the directory for these options.
pub(crate) fn input_name(options: &str) -> String {
    format!(
        "{INPUT_PREFIX}{:.12}",
        blake3::hash(options.as_bytes()).to_hex()
    )
}

/// An input directory, which may not exist yet. No other can be claimed beside it until it is dropped.
pub(crate) struct InputDir {
    pub path: PathBuf,
    _lock: File,
}

impl InputDir {
    pub fn claim(out: &Path, name: &str) -> io::Result<Self> {
        fs::create_dir_all(out)?;
        let lock = File::open(out)?;
        match lock.try_lock() {
            Err(TryLockError::WouldBlock) => Err(io::Error::new(
                io::ErrorKind::ResourceBusy,
                "another chaosrun process is using it",
            )),
            // A file system without locks is still usable.
            Ok(()) | Err(TryLockError::Error(_)) => Ok(Self {
                path: out.join(name),
                _lock: lock,
            }),
        }
    }

    /// Points the link here, and deletes the programs that it led to unless a finding needs them. A directory
    /// with the link's name stays, because it is the user's or that of an older release.
    pub fn make_latest(&self) {
        let link = self.path.with_file_name(LINK);
        let name = self.path.file_name().unwrap_or_default();
        let earlier = fs::read_link(&link)
            .ok()
            .and_then(|it| it.into_os_string().into_string().ok());
        if let Some(earlier) =
            earlier.filter(|it| it.starts_with(INPUT_PREFIX) && !it.contains('/') && **it != *name)
        {
            let dir = link.with_file_name(&earlier);
            if !dir.is_symlink()
                && !is_included(link.parent().unwrap_or(&link), &earlier, FINDING_DEPTH)
            {
                let _ = fs::remove_dir_all(dir.join(PROGRAMS));
            }
            let _ = fs::remove_file(&link);
        }
        // Nothing depends on the link.
        let _ = std::os::unix::fs::symlink(name, link);
    }
}

/// Whether a scenario below `dir` names the input directory `name`.
fn is_included(dir: &Path, name: &str, depth: usize) -> bool {
    let mut entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.any(|entry| match entry.file_type() {
        _ if entry
            .file_name()
            .to_string_lossy()
            .starts_with(INPUT_PREFIX) =>
        {
            false
        }
        Ok(kind) if kind.is_dir() => depth > 1 && is_included(&entry.path(), name, depth - 1),
        Ok(kind) if kind.is_file() && entry.file_name() == "scenario.kdl" => {
            fs::read_to_string(entry.path()).is_ok_and(|text| text.contains(name))
        }
        _ => false,
    })
}
