//! The files of the host that a crash test has substituted for relative names in its commands.

use std::path::PathBuf;

use crate::plan::Plan;

/// The store's variable that has the host's working directory and then the relative names, as shell words.
pub const HOST_FILES_VARIABLE: &str = "CHAOSRUN_HOST_PATH";

/// Each absolute path that replaces a relative name in a crash test's commands, with that name.
pub fn host_files(plan: &Plan) -> Vec<(PathBuf, String)> {
    let lists = plan
        .guests
        .values()
        .filter_map(|guest| guest.env.get(HOST_FILES_VARIABLE));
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
