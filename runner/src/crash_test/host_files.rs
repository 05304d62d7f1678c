//! Notices when a name that was taken for a program of the host is really data.
//!
//! `dump.sql` in a command may be a script, or left over from a run on the host. In the second case, the
//! commands would change or check a copy that no fault reaches.

use std::path::{Component, Path, PathBuf};

use super::programs::is_script_name;
use crate::plan::Plan;

/// The store's variable that has the host's working directory and then the relative names, as shell words.
pub(super) const VARIABLE: &str = "CHAOSRUN_HOST_PATH";

/// `word` without `./`, unless it cannot name a file in the data directory.
pub(super) fn data_name(word: &str) -> Option<String> {
    let parts = Path::new(word).components();
    let name = PathBuf::from_iter(parts.filter(|part| *part != Component::CurDir));
    let is_inside = name
        .components()
        .all(|part| matches!(part, Component::Normal(_)));
    is_inside.then(|| name.to_string_lossy().into_owned())
}

/// Each absolute path that replaces a relative name in a crash test's commands, with that name.
pub(crate) fn host_files(plan: &Plan) -> Vec<(PathBuf, String)> {
    let lists = plan
        .guests
        .values()
        .filter_map(|guest| guest.env.get(VARIABLE));
    let words = lists.filter_map(|list| shlex::split(list));
    let files = words.flat_map(|words| {
        let directory = PathBuf::from(words.first().map_or("", String::as_str));
        words
            .into_iter()
            .skip(1)
            .map(move |name| (directory.join(&name), name))
    });
    files.collect()
}

/// Whether a file on the tested disk could be what a command means. `./db` may well keep its data in `db`.
pub(crate) fn may_be_program(name: &str, mode: u32) -> bool {
    mode & libc::S_IFMT == libc::S_IFREG && (mode & 0o111 != 0 || is_script_name(Path::new(name)))
}
