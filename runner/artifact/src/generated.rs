//! Recognition of generated directories, which source hashes and build steps skip.

use std::path::Path;

/// The default output directory for reports, relative to the working directory. It may therefore
/// lie inside a guest's sources.
pub const DEFAULT_OUTPUT_DIR: &str = "chaosrun-out";

/// The `.gitignore` of output directories. It excludes them from git and from source hashes,
/// whatever their name.
pub const GITIGNORE_ALL: &str = "*\n";

/// The file in which an output directory lists what chaosrun wrote.
pub const OUTPUT_MANIFEST: &str = ".chaosrun-manifest";

/// Whether chaosrun itself writes a path: a directory of reports, or the pins of images. A project's
/// directory may be copied into a guest, and must not change because it is being tested.
pub(crate) fn is_own_output(path: &Path) -> bool {
    path.ends_with(DEFAULT_OUTPUT_DIR)
        || path.ends_with("chaosrun.lock")
        || path.join(OUTPUT_MANIFEST).exists()
}

/// Whether a directory holds generated files: it is the default output directory, or its
/// `.gitignore` ignores everything, as in caches and Python virtual environments. A `.gitignore`
/// with exceptions marks a source directory.
pub fn is_generated_dir(dir: &Path) -> bool {
    if dir
        .file_name()
        .is_some_and(|name| name == DEFAULT_OUTPUT_DIR)
    {
        return true;
    }
    let text = std::fs::read_to_string(dir.join(".gitignore")).unwrap_or_default();
    let lines = text.lines().map(str::trim);
    let rules = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    rules.collect::<Vec<_>>() == [GITIGNORE_ALL.trim()]
}
