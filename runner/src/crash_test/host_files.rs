//! Notices when a name that was taken for a program of the host is really data.
//!
//! `dump.sql` in a command may be a script, or left over from a run on the host. In the second case, the
//! commands would change or check a copy that no fault reaches.

use std::path::{Component, Path, PathBuf};

use super::programs::is_script_name;

/// `word` without `./`, unless it cannot name a file in the data directory.
pub(super) fn data_name(word: &str) -> Option<String> {
    let parts = Path::new(word).components();
    let name = PathBuf::from_iter(parts.filter(|part| *part != Component::CurDir));
    let is_inside = name
        .components()
        .all(|part| matches!(part, Component::Normal(_)));
    is_inside.then(|| name.to_string_lossy().into_owned())
}

/// Whether a file on the tested disk could be what a command means. `./db` may well keep its data in `db`.
/// A file that a call is about to create has no mode yet.
pub(crate) fn may_be_program(name: &str, mode: Option<u32>) -> bool {
    let mode = mode.unwrap_or(libc::S_IFREG);
    mode & libc::S_IFMT == libc::S_IFREG && (mode & 0o111 != 0 || is_script_name(Path::new(name)))
}
