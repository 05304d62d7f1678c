//! Analysis of a scenario's access to the host: the code that it runs there, and the files that it
//! reads from outside its directory.
//!
//! Paths are recognized by their [`ValueType`], so a new key that names a host file is covered
//! without a change here.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Component, Path, PathBuf};

use super::block::{BlockField, FieldValue, ScenarioBlock};
use super::diag::Diag;
use super::source::{SourceMap, Span, Spanned};
use super::vocab::ValueType;
use super::{LoadedFile, codes};

/// The maximum number of symbolic links that Linux follows in one path.
const MAX_LINKS: usize = 40;

/// One access to the host that a scenario requires.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum HostAccess {
    /// A `build` command runs in the shell.
    Command(String),
    /// Cargo builds the crate in this directory, which runs its build scripts and macros.
    Crate(PathBuf),
    /// A file or directory outside the scenario's directory is read. Symbolic links in the path are
    /// resolved.
    Read(PathBuf),
    /// A container image is taken from a registry, with the user's credentials, or from a local engine.
    Pull(String),
    /// A container engine builds an image from this directory.
    BuildImage(PathBuf),
}

impl fmt::Display for HostAccess {
    /// Writes one line, never truncated. Escaping prevents control characters from hiding part of a
    /// command.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Command(command) => write!(f, "runs the command {command:?}"),
            Self::Crate(path) => write!(f, "builds the crate {path:?} with cargo"),
            Self::Pull(image) => write!(f, "pulls the image {image:?}"),
            Self::BuildImage(path) => write!(f, "builds an image from {path:?}"),
            Self::Read(path) => write!(f, "reads {path:?} from outside its directory"),
        }
    }
}

impl HostAccess {
    /// The error to report when `--no-build` forbids this access.
    pub(super) fn to_error(&self, span: Option<Span>) -> Diag {
        Diag::error(codes::HOST_ACCESS, format!("the scenario {self}"))
            .label_opt(span, "forbidden by `--no-build`")
            .help("omit `--no-build` if you trust the scenario")
    }
}

/// Lists the host accesses of all variants of a loaded scenario, in source order. Runs nothing and
/// opens no file.
#[must_use]
pub fn host_access(loaded: &LoadedFile) -> Vec<Spanned<HostAccess>> {
    let (Some(main), Some(root)) = (loaded.sources.get(0), &loaded.root) else {
        return Vec::new();
    };
    let mut finder = AccessFinder {
        sources: &loaded.sources,
        dir: ScenarioDir::of(&main.path),
        visited: BTreeSet::new(),
        found: BTreeMap::new(),
    };
    if let Some(target) = finder.dir.resolve_if_outside(&main.path) {
        finder.add(HostAccess::Read(target), Span::default());
    }
    // A fragment has no variants, but its includes are still read.
    for include in root.blocks("include") {
        finder.block(include);
    }
    for scenario in &loaded.scenarios {
        finder.block(&scenario.body);
    }
    // Compose files read further files, such as their `env_file`.
    let outside = loaded
        .included()
        .filter_map(|path| finder.dir.resolve_if_outside(path));
    for target in outside.collect::<Vec<_>>() {
        finder.add(HostAccess::Read(target), Span::default());
    }
    let found = finder.found.into_iter();
    let mut found: Vec<_> = found.map(|(what, span)| Spanned::new(what, span)).collect();
    found.sort_by_key(|access| access.span);
    found
}

struct AccessFinder<'a> {
    sources: &'a SourceMap,
    dir: ScenarioDir,
    /// The paths resolved so far. Variants share most of their values, so each is resolved only
    /// once.
    visited: BTreeSet<(Span, &'static str)>,
    /// Each access, with the first span that requires it.
    found: BTreeMap<HostAccess, Span>,
}

impl AccessFinder<'_> {
    fn block(&mut self, block: &ScenarioBlock) {
        for field in &block.fields {
            match &field.value.value {
                // Matrix settings are visited in the variants that use them.
                FieldValue::Block(_) if field.key.name == "matrix" => {}
                FieldValue::Block(inner) => self.block(inner),
                FieldValue::Text(text) => self.value(block.section.name, field, text),
                _ => {}
            }
        }
    }

    fn value(&mut self, section: &str, field: &BlockField, text: &str) {
        let (key, span) = (field.key, field.value.span);
        if key.name == "build" {
            self.add(HostAccess::Command(text.to_owned()), span);
        }
        // A workload's `client` is a host file only if it is a relative path.
        let is_adapter = key.name == "client" && text.contains('/') && !text.starts_with('/');
        let is_path = is_adapter || matches!(key.kind, ValueType::Path);
        if is_path && self.visited.insert((span, key.name)) {
            let path = self.sources.resolve(text, span);
            match (section, key.name, registry_reference(text, &path)) {
                (_, "crate", _) => self.add(HostAccess::Crate(real_path(&path)), span),
                (_, "context", _) => self.add(HostAccess::BuildImage(real_path(&path)), span),
                ("guest", "image", Some(image)) => {
                    self.add(HostAccess::Pull(image.to_owned()), span)
                }
                _ => {}
            }
            if let Some(target) = self.dir.resolve_if_outside(&path) {
                self.add(HostAccess::Read(target), span);
            }
        }
    }

    fn add(&mut self, access: HostAccess, span: Span) {
        self.found.entry(access).or_insert(span);
    }
}

/// The reference that an `image` key holds, such as `postgres:16`, unless it names the file at `path`.
pub(crate) fn registry_reference<'a>(text: &'a str, path: &Path) -> Option<&'a str> {
    let archives = [".tar", ".tgz", ".gz", ".zst", ".xz", ".bz2"];
    let is_reference = text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "._-/:@".contains(c))
        && !archives.iter().any(|end| text.ends_with(end));
    text.strip_prefix("docker://")
        .or_else(|| (is_reference && !path.exists()).then_some(text))
}

/// The resolved directory of a scenario's main file.
pub(super) struct ScenarioDir(PathBuf);

impl ScenarioDir {
    pub(super) fn of(file: &Path) -> Self {
        Self(real_path(file.parent().unwrap_or(Path::new(""))))
    }

    /// Returns the resolved `path` if it is outside the directory.
    pub(super) fn resolve_if_outside(&self, path: &Path) -> Option<PathBuf> {
        let real = real_path(path);
        (!real.is_absolute() || !real.starts_with(&self.0)).then_some(real)
    }
}

/// Resolves `path` to an absolute path. Unlike [`Path::canonicalize`], this works for files that do
/// not exist yet. If resolution fails, the result is relative, which callers treat as outside every
/// directory.
pub(super) fn real_path(path: &Path) -> PathBuf {
    let mut links = MAX_LINKS;
    let absolute = std::path::absolute(Path::new(".").join(path)).ok();
    let real = absolute.and_then(|absolute| follow(PathBuf::new(), &absolute, &mut links));
    real.unwrap_or_else(|| path.strip_prefix("/").unwrap_or(path).to_owned())
}

/// Appends `path` to `real`, resolving `..` and at most `links` symbolic links.
fn follow(mut real: PathBuf, path: &Path, links: &mut usize) -> Option<PathBuf> {
    for component in path.components() {
        match component {
            Component::CurDir => {}
            Component::ParentDir => drop(real.pop()),
            Component::Prefix(_) | Component::RootDir => real.push(component),
            Component::Normal(name) => match std::fs::read_link(real.join(name)) {
                Ok(target) => {
                    *links = links.checked_sub(1)?;
                    real = follow(real, &target, links)?;
                }
                // The kernel can follow links to a target whose own path is too long to inspect.
                Err(e) if e.kind() == std::io::ErrorKind::InvalidFilename => return None,
                Err(_) => real.push(name),
            },
        }
    }
    Some(real)
}
