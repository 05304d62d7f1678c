//! Chooses the directories outside the data directory that get a disk, because programs change files there.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

use chaosrun_protocol::store::VOLATILE_DIRECTORIES;

/// Each disk makes a reboot slower.
pub(crate) const MAX_DISKS: usize = 8;
/// A disk there would hide the programs that fill it.
const SYSTEM_DIRECTORIES: [&str; 11] = [
    "/",
    "/bin",
    "/sbin",
    "/lib",
    "/lib64",
    "/usr",
    "/usr/bin",
    "/usr/sbin",
    "/usr/lib",
    "/host",
    "/data",
];

/// Parses the value of `--disk`.
pub(crate) fn disk_directory(text: &str) -> Result<String, &'static str> {
    let path = PathBuf::from_iter(Path::new(text).components());
    if !path.is_absolute() || path.components().any(|it| it == Component::ParentDir) {
        return Err("expected an absolute path without `..`");
    }
    if VOLATILE_DIRECTORIES.iter().any(|it| path.starts_with(it)) {
        return Err("a reboot clears that directory");
    }
    if SYSTEM_DIRECTORIES.iter().any(|it| path == Path::new(it)) || path.starts_with("/data") {
        return Err("that directory has the guest's programs, or a disk already");
    }
    Ok(path.to_string_lossy().into_owned())
}

/// The directories that are in no other one.
pub(crate) fn outermost(all: BTreeSet<String>) -> Vec<String> {
    let is_inside = |own: &String| {
        all.iter()
            .any(|it| it != own && Path::new(own).starts_with(it))
    };
    all.iter().filter(|it| !is_inside(it)).cloned().collect()
}

/// The innermost directory that has both.
fn common_directory(one: &Path, other: &Path) -> PathBuf {
    let pairs = one.components().zip(other.components());
    pairs
        .take_while(|(own, other)| own == other)
        .map(|it| it.0)
        .collect()
}

/// `disks` with directories for the changed `files`, or `None` if no disk would help. Files in the same
/// top-level directory share one where they can, because a rename cannot leave its file system.
pub(crate) fn with_disks_for<'a>(
    disks: &[String],
    files: impl Iterator<Item = &'a String>,
) -> Option<Vec<String>> {
    let parents = files.filter_map(|file| Path::new(file).parent());
    let wanted = Vec::from_iter(parents.chain(disks.iter().map(Path::new)));
    let mut shared: BTreeMap<Component<'_>, PathBuf> = BTreeMap::new();
    for directory in &wanted {
        if let Some(top) = directory.components().nth(1) {
            let known = shared.entry(top).or_insert_with(|| directory.to_path_buf());
            *known = common_directory(known, directory);
        }
    }
    let candidates = shared
        .values()
        .map(PathBuf::as_path)
        .chain(wanted.iter().copied());
    let chosen = outermost(
        candidates
            .filter_map(|it| disk_directory(it.to_str()?).ok())
            .collect(),
    );
    let is_new = chosen.iter().any(|it| !disks.contains(it));
    (is_new && chosen.len() <= MAX_DISKS).then_some(chosen)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_files_get_the_fewest_and_innermost_disks() {
        for (disks, files, expected) in [
            ("", "/srv/.notes", "/srv"),
            (
                "",
                "/var/lib/app /var/spool/mail/a /etc/passwd",
                "/etc /var",
            ),
            ("", "/db /db/file", "/db"),
            (
                "",
                "/usr/share/a/file /usr/local/b/file",
                "/usr/local/b /usr/share/a",
            ),
            ("/var/lib", "/var/log/file", "/var"),
            ("", "/file /usr/bin/program", ""),
            ("/root", "/file", ""),
        ] {
            let words = |text: &str| Vec::from_iter(text.split_whitespace().map(str::to_owned));
            let chosen = with_disks_for(&words(disks), words(files).iter());
            assert_eq!(chosen.unwrap_or_default().join(" "), expected, "{files}");
        }
    }
}
