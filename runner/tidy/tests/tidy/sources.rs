//! The repository's files, with tokens for the Rust files.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::tokens::{self, Tree};

/// All files, sorted by path.
pub struct Sources {
    files: Vec<File>,
}

/// A file of the repository.
pub struct File {
    /// Relative to the repository root, with `/` separators.
    pub path: String,
    /// Empty if the file is not UTF-8.
    pub text: String,
    /// Empty if the file is not Rust.
    pub code: Vec<Tree>,
    /// Whether it is a symbolic link, which has no text.
    pub is_link: bool,
}

impl Sources {
    /// Reads all tracked and unignored files. Without git, reads everything except build and run
    /// outputs.
    pub fn of_repository() -> Self {
        let root = Path::new(env!("CARGO_MANIFEST_DIR"))
            .ancestors()
            .find(|dir| dir.join("CONTRIBUTING.md").is_file())
            .expect("the package is inside the repository");
        Self::of_directory(root)
    }

    /// Like [`Self::of_repository`], for another root.
    pub fn of_directory(root: &Path) -> Self {
        let mut paths = by_git(root).unwrap_or_else(|| by_walking(root));
        paths.sort();
        let files = paths.into_iter().filter_map(|path| {
            if root.join(&path).is_symlink() {
                let empty = File::new(path, String::new());
                return Some(File {
                    is_link: true,
                    ..empty
                });
            }
            // git still lists files whose deletion is not staged.
            let bytes = std::fs::read(root.join(&path)).ok()?;
            Some(File::new(
                path,
                String::from_utf8(bytes).unwrap_or_default(),
            ))
        });
        Self {
            files: files.collect(),
        }
    }

    /// Builds sources from paths and texts, for the tests of a rule.
    pub fn sample(files: &[(&str, &str)]) -> Self {
        let files = files
            .iter()
            .map(|(path, text)| File::new(path.to_string(), text.to_string()));
        Self {
            files: files.collect(),
        }
    }

    /// All files in the order of their paths.
    pub fn all(&self) -> impl Iterator<Item = &File> {
        self.files.iter()
    }

    /// The Rust files.
    pub fn rust(&self) -> impl Iterator<Item = &File> {
        self.files.iter().filter(|file| file.is_rust())
    }

    /// The Rust files under `dir`, recursively.
    pub fn rust_in<'a>(&'a self, dir: &'a str) -> impl Iterator<Item = &'a File> {
        self.rust()
            .filter(move |file| Path::new(&file.path).starts_with(dir))
    }

    /// Looks up a file by path.
    pub fn get(&self, path: &str) -> Option<&File> {
        self.files.iter().find(|file| file.path == path)
    }
}

impl File {
    fn new(path: String, text: String) -> Self {
        let code = if path.ends_with(".rs") {
            tokens::read(&text).unwrap_or_else(|problem| panic!("{path}: {problem}"))
        } else {
            Vec::new()
        };
        Self {
            path,
            text,
            code,
            is_link: false,
        }
    }

    /// Whether this is a Rust file.
    pub fn is_rust(&self) -> bool {
        self.path.ends_with(".rs")
    }

    /// Whether the path marks the file as a test or benchmark.
    pub fn is_test(&self) -> bool {
        self.path.ends_with("/tests.rs")
            || self
                .path
                .split('/')
                .any(|part| ["tests", "benches"].contains(&part))
    }
}

fn by_git(root: &Path) -> Option<Vec<String>> {
    let output = Command::new("git")
        .arg("-C")
        .arg(root)
        .args([
            "ls-files",
            "-z",
            "--cached",
            "--others",
            "--exclude-standard",
        ])
        .output()
        .ok()
        .filter(|output| output.status.success())?;
    let text = String::from_utf8(output.stdout).ok()?;
    Some(text.split_terminator('\0').map(str::to_owned).collect())
}

fn by_walking(root: &Path) -> Vec<String> {
    const OUTPUT_DIRS: [&str; 4] = [".git", "target", "chaosrun-out", "fuzz/corpus"];
    let mut found = Vec::new();
    let mut dirs = vec![PathBuf::new()];
    while let Some(dir) = dirs.pop() {
        let entries = std::fs::read_dir(root.join(&dir)).expect("list the sources");
        for entry in entries {
            let entry = entry.expect("list the sources");
            let path = dir.join(entry.file_name());
            let kind = entry.file_type().expect("list the sources");
            if OUTPUT_DIRS.iter().any(|name| path.ends_with(name)) {
                continue;
            }
            match kind.is_dir() {
                true => dirs.push(path),
                false => found.extend(path.to_str().map(str::to_owned)),
            }
        }
    }
    found
}

#[test]
fn without_git_the_same_rust_is_found() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../src");
    let mut found = by_walking(&root);
    assert!(found.contains(&"lib.rs".to_owned()), "{found:?}");
    let Some(mut known) = by_git(&root) else {
        return;
    };
    known.retain(|path| root.join(path).exists());
    found.sort();
    known.sort();
    assert_eq!(found, known);
}
