//! Lock files, which fix the Debian kernels and packages of a scenario by version and hash.
//!
//! A lock is not part of a plan, which identifies the same things by their content. It only says where that
//! content comes from.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use super::kernel::{DebianKernel, KernelName};
use super::model::{Artifact, GuestSource};
use super::{Plan, name_problem};
use crate::scenario::codes;
use crate::scenario::diag::Diag;
use crate::scenario::source::{SourceMap, read_text};

const VERSION: i64 = 1;
const HEADER: &str =
    "# Written by chaosrun. Commit this file. `chaosrun lock --update` takes newer versions.";
const LINE_WIDTH: usize = 110;

/// The exact packages of one kernel or package tree.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "StoredEntry")]
pub struct LockedPackages {
    /// The version of each package, by name.
    pub versions: BTreeMap<String, String>,
    /// The SHA-256 of one line `NAME=VERSION SHA256` for each package's file, in the order of the names.
    /// One hash for all files keeps a lock small.
    pub sha256: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredEntry {
    sha256: String,
    versions: String,
}

impl TryFrom<StoredEntry> for LockedPackages {
    type Error = String;

    fn try_from(entry: StoredEntry) -> Result<Self, String> {
        let sha256 = entry.sha256.to_ascii_lowercase();
        if sha256.len() != 64 || !sha256.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err("`sha256` must have 64 hexadecimal digits".to_owned());
        }
        let mut versions = BTreeMap::new();
        for word in entry.versions.split_whitespace() {
            // The names end up in URLs and file names.
            let (Some((name, version)), None) = (word.split_once('='), name_problem(word)) else {
                return Err(format!("expected `NAME=VERSION`, found {word:?}"));
            };
            if versions
                .insert(name.to_owned(), version.to_owned())
                .is_some()
            {
                return Err(format!("`{name}` is listed twice"));
            }
        }
        match versions.is_empty() {
            true => Err("`versions` lists no package".to_owned()),
            false => Ok(Self { versions, sha256 }),
        }
    }
}

/// Something that a plan takes from Debian's archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockSubject<'a> {
    /// A kernel.
    Kernel(&'a DebianKernel),
    /// A guest's package tree, by its package list.
    Tree(&'a [String]),
}

impl<'a> LockSubject<'a> {
    /// The subjects of a plan, each with the artifact that the plan has for it. They can repeat.
    pub fn all_of(plan: &'a Plan) -> impl Iterator<Item = (Self, &'a Artifact)> {
        let kernels = plan
            .nodes
            .iter()
            .map(|node| &node.kernel)
            .filter(|kernel| kernel.name == KernelName::Debian)
            .map(|kernel| (Self::Kernel(&kernel.choice), &kernel.image));
        let trees = plan
            .guests
            .values()
            .filter_map(|guest| match &guest.program {
                GuestSource::Packages { packages, tree } => Some((Self::Tree(packages), tree)),
                _ => None,
            });
        kernels.chain(trees)
    }

    fn key(self) -> String {
        match self {
            Self::Kernel(choice) => choice.name(),
            Self::Tree(names) => names.join(" "),
        }
    }
}

impl fmt::Display for LockSubject<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kernel(_) => write!(f, "the kernel `{}`", self.key()),
            Self::Tree(_) => write!(f, "the packages `{}`", self.key().escape_debug()),
        }
    }
}

/// The contents of a lock file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ScenarioLock {
    kernels: BTreeMap<String, LockedPackages>,
    trees: BTreeMap<String, LockedPackages>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredLock {
    #[serde(rename = "version")]
    _version: i64,
    #[serde(default)]
    kernel: BTreeMap<String, LockedPackages>,
    #[serde(default)]
    packages: BTreeMap<String, LockedPackages>,
}

impl ScenarioLock {
    /// The path of a scenario file's lock: the file's own name followed by `.lock`.
    #[must_use]
    pub fn path_for(scenario: &Path) -> PathBuf {
        scenario.with_added_extension("lock")
    }

    /// The lock of the scenario that was loaded from `sources`, with its path. A file without a lock has
    /// the entries of the files that it includes, and the path is then that of the first such lock.
    ///
    /// # Errors
    /// A lock exists, and cannot be read.
    pub fn find(sources: &SourceMap) -> Result<Option<(PathBuf, Self)>, Box<Diag>> {
        let mut found: Option<(PathBuf, Self)> = None;
        for (index, source) in sources.all().iter().enumerate() {
            let path = Self::path_for(&source.path);
            if path.symlink_metadata().is_err() {
                continue;
            }
            let mut lock = Self::read(&path)?;
            if index == 0 {
                return Ok(Some((path, lock)));
            }
            found = Some(match found {
                None => (path, lock),
                Some((first_path, earlier)) => {
                    lock.kernels.extend(earlier.kernels);
                    lock.trees.extend(earlier.trees);
                    (first_path, lock)
                }
            });
        }
        Ok(found)
    }

    fn read(path: &Path) -> Result<Self, Box<Diag>> {
        let name = path.display().to_string();
        Self::parse(&read_text(path, &name, None)?.text).map_err(|why| {
            let diag = Diag::error(
                codes::BAD_LOCK,
                format!("the lock `{name}` is invalid: {why}"),
            );
            diag.help("restore the file, or write a new one with `chaosrun lock --update`")
                .into()
        })
    }

    /// Parses the text of a lock file.
    ///
    /// # Errors
    /// Returns the reason why the text is invalid.
    pub fn parse(text: &str) -> Result<Self, String> {
        let located = |error: toml::de::Error| {
            let before = text.bytes().take(error.span().map_or(0, |span| span.start));
            let line = before.filter(|&byte| byte == b'\n').count() + 1;
            format!("line {line}: {}", error.message())
        };
        // The version comes first, because another version may have other fields.
        let table: toml::Table = toml::from_str(text).map_err(located)?;
        let version = table.get("version").and_then(toml::Value::as_integer);
        if let Some(other) = version.filter(|&version| version != VERSION) {
            return Err(format!(
                "it has version {other}, and this chaosrun reads version {VERSION}"
            ));
        }
        let stored: StoredLock = toml::from_str(text).map_err(located)?;
        Ok(Self {
            kernels: stored.kernel,
            trees: stored.packages,
        })
    }

    /// Checks that the lock at `path` has everything that a plan needs. The plan would otherwise change with
    /// the next update, although it looks locked.
    ///
    /// # Errors
    /// An entry is missing. The diagnostic has no help.
    pub fn check_complete(&self, path: &Path, plan: &Plan) -> Result<(), Box<Diag>> {
        match LockSubject::all_of(plan).find(|(subject, _)| self.get(*subject).is_none()) {
            Some((subject, _)) => {
                let message = format!(
                    "the lock `{}` has no versions for {subject}",
                    path.display()
                );
                Err(Diag::error(codes::STALE_LOCK, message).into())
            }
            None => Ok(()),
        }
    }

    /// Whether the lock has no entry.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.kernels.is_empty() && self.trees.is_empty()
    }

    /// The entry for a subject.
    #[must_use]
    pub fn get(&self, subject: LockSubject<'_>) -> Option<&LockedPackages> {
        match subject {
            LockSubject::Kernel(_) => self.kernels.get(&subject.key()),
            LockSubject::Tree(_) => self.trees.get(&subject.key()),
        }
    }

    /// Adds or replaces the entry for a subject.
    pub fn insert(&mut self, subject: LockSubject<'_>, packages: LockedPackages) {
        match subject {
            LockSubject::Kernel(_) => self.kernels.insert(subject.key(), packages),
            LockSubject::Tree(_) => self.trees.insert(subject.key(), packages),
        };
    }
}

/// Writes the text of the lock file.
impl fmt::Display for ScenarioLock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{HEADER}\nversion = {VERSION}")?;
        for (table, entries) in [("kernel", &self.kernels), ("packages", &self.trees)] {
            for (key, entry) in entries {
                let key = toml_edit::Key::new(key);
                writeln!(f, "\n[{table}.{key}]\nsha256 = \"{}\"", entry.sha256)?;
                // Valid names and versions need no escapes.
                write!(f, "versions = \"\"\"")?;
                let mut column = LINE_WIDTH;
                for (name, version) in &entry.versions {
                    let word = format!("{name}={version}");
                    column += 1 + word.len();
                    if column > LINE_WIDTH {
                        column = word.len();
                        write!(f, "\n{word}")?;
                    } else {
                        write!(f, " {word}")?;
                    }
                }
                writeln!(f, "\n\"\"\"")?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(versions: &str) -> String {
        let sha256 = "a".repeat(64);
        format!("version = 1\n[kernel.debian]\nsha256 = \"{sha256}\"\nversions = \"{versions}\"\n")
    }

    #[test]
    fn a_written_lock_is_read_back_however_an_editor_saves_it() {
        let mut lock = ScenarioLock::parse(&text("linux-image-6=1:6.1~rc+b1")).unwrap();
        let names = ["@forky", "g++=4:1", "-/a \"b\"\n'c'"].map(str::to_owned);
        let versions = (0..40).map(|number| (format!("lib{number}"), "1.0-1".to_owned()));
        let packages = LockedPackages {
            versions: versions.collect(),
            sha256: "0".repeat(64),
        };
        lock.insert(LockSubject::Tree(&names), packages.clone());
        let written = lock.to_string();
        assert!(
            written.lines().all(|line| line.len() <= LINE_WIDTH),
            "{written}"
        );
        assert!(written.lines().count() < 20, "{written}");
        for saved in [
            written.clone(),
            written.replace('\n', "\r\n"),
            format!("\u{feff}{written}"),
        ] {
            let read = ScenarioLock::parse(&saved).unwrap();
            assert_eq!(read, lock);
            assert_eq!(read.get(LockSubject::Tree(&names)), Some(&packages));
            assert_eq!(read.get(LockSubject::Tree(&names[..1])), None);
        }
    }

    #[test]
    fn an_invalid_lock_is_refused_with_its_cause() {
        for (text, cause) in [
            (String::new(), "missing field `version`"),
            ("version = 2\nother = 1".to_owned(), "it has version 2"),
            ("version = 1\n<<<<<<< HEAD".to_owned(), "line 2"),
            (text("ab=1") + "more = 1", "unknown field `more`"),
            (text("ab=1").replace("aaa\"", "\""), "64 hexadecimal digits"),
            (text(""), "lists no package"),
            (text("ab"), "found \"ab\""),
            (text("../ab=1"), "found \"../ab=1\""),
            (text("ab=1 ab=2"), "`ab` is listed twice"),
        ] {
            let error = ScenarioLock::parse(&text).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }
}
