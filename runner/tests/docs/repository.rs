//! The files of the repository and its parsed Markdown pages.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use crate::docs::page::Page;

/// Directories that builds, runs and tools create.
const GENERATED: [&str; 5] = [
    ".git",
    "target",
    "chaosrun-out",
    "__pycache__",
    "node_modules",
];

/// Fragments of generated pages, which are tested where they are included.
const FRAGMENTS: &str = "runner/language/tests/reference/";
/// The Markdown files in here are the output of `chaosrun triage`.
const BUG_REPORTS: &str = "scenarios/found/";

/// A tree of files, by their paths from its root.
pub struct Repository {
    /// Files and directories.
    pub paths: BTreeSet<String>,
    pub pages: Vec<Page>,
}

/// This repository.
pub static REPOSITORY: LazyLock<Repository> = LazyLock::new(|| {
    let mut paths = BTreeSet::new();
    walk("", &mut paths);
    let pages = paths
        .iter()
        .filter(|path| path.ends_with(".md") && !path.starts_with(FRAGMENTS))
        .filter(|path| !path.starts_with(BUG_REPORTS))
        .map(|path| Page::parse(path, &fs::read_to_string(root().join(path)).expect(path)))
        .collect();
    assert!(
        paths.contains("docs/SUMMARY.md"),
        "the manual was not found"
    );
    Repository { paths, pages }
});

impl Repository {
    /// A tree of made-up files, given as paths and texts.
    pub fn sample(files: &[(&str, &str)]) -> Self {
        let paths = files
            .iter()
            .flat_map(|(path, _)| Path::new(path).ancestors());
        Self {
            paths: paths.map(|path| path.display().to_string()).collect(),
            pages: files
                .iter()
                .map(|(path, text)| Page::parse(path, text))
                .collect(),
        }
    }

    pub fn page(&self, path: &str) -> Option<&Page> {
        self.pages.iter().find(|page| page.path == path)
    }
}

/// The repository's directory. The variable is read at run time, so that a built test can check any checkout.
pub fn root() -> PathBuf {
    let package = std::env::var_os("CARGO_MANIFEST_DIR");
    let mut path = PathBuf::from(package.unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into()));
    path.pop();
    path
}

/// Adds everything below `directory`, which is empty or ends with a slash.
fn walk(directory: &str, paths: &mut BTreeSet<String>) {
    for entry in fs::read_dir(root().join(directory)).expect(directory) {
        let entry = entry.expect(directory);
        let name = entry.file_name().to_string_lossy().into_owned();
        if GENERATED.contains(&name.as_str()) {
            continue;
        }
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            walk(&format!("{directory}{name}/"), paths);
        }
        paths.insert(format!("{directory}{name}"));
    }
}
