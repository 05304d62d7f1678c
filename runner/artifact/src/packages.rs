//! Root file systems made of Debian packages, unpacked without root and without dpkg.
//!
//! A tree has the named packages and their dependencies, except for installation tools,
//! documentation and translations. No maintainer script runs; `postinst`, `alternatives` and
//! `python` emulate their most common effects. busybox provides a shell and the basic commands.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::archive::{PackageCatalog, Stanza, closure, deb, locked, relations};
use crate::cache::ProducedArtifact;
use crate::error::ArtifactError;
use crate::process;
use crate::source::BuildContext;
use crate::store::ArtifactStore;
use crate::tree::{TreeHashDetail, hash_tree};
use chaosrun_language::plan::lock::LockedPackages;
use chaosrun_language::plan::model::Artifact;
use postinst::emulate_postinst;

pub(crate) mod alternatives;
pub(crate) mod library_links;
mod lookup;
mod postinst;
mod python;

pub(crate) use lookup::{TreeRequest, is_intact, listed_packages, with_hash};

/// Packages that only install others or start their services. They are included only if they are
/// named.
const INSTALLERS: &[&str] = &[
    "adduser",
    "apt",
    "cdebconf",
    "debconf",
    "debianutils",
    "dpkg",
    "init-system-helpers",
    "lsb-base",
    "passwd",
    "systemd",
    "systemd-sysv",
    "sysvinit-utils",
    "ucf",
];

/// The package that has a shell and the usual commands in one small program.
const BUSYBOX: &str = "busybox";

/// The package with the locale `C.UTF-8`, `getent` and `ldconfig`. It is essential in Debian, so
/// other packages do not declare a dependency on it.
const LIBC_BIN: &str = "libc-bin";

/// A directory that is excluded unless the package after it is named.
const SYSTEMD_ONLY: (&str, &str) = ("usr/lib/systemd", "systemd");

/// Paths that programs under test do not need, and that every node would otherwise unpack.
const EXCLUDED_PATHS: &[&str] = &[
    "etc/init.d",
    SYSTEMD_ONLY.0,
    "usr/lib/x86_64-linux-gnu/audit",
    "usr/lib/x86_64-linux-gnu/gconv",
    "usr/share/bash-completion",
    "usr/share/bug",
    "usr/share/doc",
    "usr/share/doc-base",
    "usr/share/i18n",
    "usr/share/info",
    "usr/share/lintian",
    "usr/share/locale",
    "usr/share/man",
    "usr/share/menu",
    "usr/share/zsh",
];

/// The directories that are links into `usr` in a merged-`/usr` system, as in Debian 12 and later.
pub(super) const MERGED: &[&str] = &["bin", "lib", "lib64", "sbin"];

/// The prefix of a list entry that excludes a package, even if others depend on it, or a path.
const EXCLUDE_MARK: char = '-';

/// The prefix of the list entry that names the suite.
const SUITE_MARK: char = '@';

/// A cached root file system of unpacked packages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PackageRoot {
    /// The tree's directory in the cache.
    pub path: PathBuf,
    /// The hexadecimal BLAKE3 tree hash, as used in plans.
    pub hash: String,
    /// The total size of the files.
    pub bytes: u64,
    /// The packages in the tree, as sorted `name version` strings.
    pub versions: Vec<String>,
}

/// The hash of a package tree's build inputs. The order of `names` does not matter.
#[must_use]
pub fn recipe(names: &[String]) -> String {
    let mut hasher = blake3::Hasher::new();
    let names = sorted(names);
    let mut parts = vec!["debian packages 8"];
    parts.extend(excluded_paths(&names));
    parts.extend(names.iter().map(String::as_str));
    for part in parts {
        hasher.update(&(part.len() as u64).to_le_bytes());
        hasher.update(part.as_bytes());
    }
    hasher.finalize().to_hex().to_string()
}

/// The paths that are removed from a tree of these packages.
fn excluded_paths(names: &[String]) -> Vec<&'static str> {
    let (dir, package) = SYSTEMD_ONLY;
    let mut named = names.iter().filter_map(|name| name.split('=').next());
    let wanted = named.any(|name| name == package);
    let parts = EXCLUDED_PATHS.iter().copied();
    parts.filter(|part| !(wanted && *part == dir)).collect()
}

/// The tree of these packages and their dependencies, fetched on a cache miss.
///
/// # Errors
/// A name is malformed, or the packages cannot be fetched.
pub fn tree(store: &ArtifactStore, names: &[String]) -> Result<PackageRoot, ArtifactError> {
    TreeRequest::unlocked(names).tree(store)
}

/// The tree of these packages, if the cache has it.
///
/// # Errors
/// The cache cannot be read.
pub fn cached(
    store: &ArtifactStore,
    names: &[String],
) -> Result<Option<PackageRoot>, ArtifactError> {
    TreeRequest::unlocked(names).cached(store)
}

/// How a plan identifies a tree that the cache does not have.
pub(crate) fn unfetched(names: &[String]) -> Artifact {
    Artifact::Recipe {
        name: names.join(" "),
        blake3: recipe(names),
    }
}

/// The suite that a list of packages names, if it names one.
fn suite(names: &[String]) -> Option<&str> {
    names.iter().find_map(|name| name.strip_prefix(SUITE_MARK))
}

fn sorted(names: &[String]) -> Vec<String> {
    let set: BTreeSet<&String> = names.iter().collect();
    set.into_iter().cloned().collect()
}

/// The packages that a list now stands for, with the catalog to download them from.
pub(crate) fn resolve(
    store: &ArtifactStore,
    names: &[String],
) -> Result<(Vec<Stanza>, Arc<PackageCatalog>), ArtifactError> {
    let names = &sorted(names);
    let mut wanted: Vec<String> = names
        .iter()
        .filter(|name| !name.starts_with([EXCLUDE_MARK, SUITE_MARK]))
        .cloned()
        .collect();
    // busybox-static is a separate package that conflicts with busybox.
    if !wanted.iter().any(|name| name.starts_with("busybox-static")) {
        wanted.push(BUSYBOX.to_owned());
    }
    if !wanted.iter().any(|name| name.starts_with(LIBC_BIN)) {
        wanted.push(LIBC_BIN.to_owned());
    }
    let (all, catalog) = store
        .archives
        .find(suite(names), |catalog| closure(catalog, &wanted))?;
    Ok((runtime_closure(&wanted, names, all), catalog))
}

/// Downloads the packages of a list. Returns the files, their versions, and whether they are Debian's.
fn download(
    names: &[String],
    lock: Option<&LockedPackages>,
    context: &BuildContext<'_>,
) -> Result<(Vec<PathBuf>, LockedPackages, bool), ArtifactError> {
    if let Some(lock) = lock {
        return Ok((
            locked::download(lock, suite(names), context)?,
            lock.clone(),
            true,
        ));
    }
    let (stanzas, catalog) = resolve(context.store, names)?;
    let files = catalog.download(
        &stanzas,
        &context.scratch.join("packages"),
        context.progress,
    )?;
    let packages = locked::of_stanzas(&stanzas);
    if catalog.is_debian {
        locked::remember(context.store, &packages)?;
    }
    Ok((files, packages, catalog.is_debian))
}

fn fetch(
    names: &[String],
    lock: Option<&LockedPackages>,
    context: &BuildContext<'_>,
) -> Result<ProducedArtifact, ArtifactError> {
    let (downloaded, packages, is_debian) = download(names, lock, context)?;
    let root = context.scratch.join("root");
    let step = context.progress.spinner("unpacking");
    let mut offers = Vec::new();
    for package in &downloaded {
        deb::unpack(package, &root)?;
        offers.extend(alternatives::parse_alternatives(&deb::postinst(package)?));
    }
    drop(step);
    merge_usr(&root).map_err(ArtifactError::io("arrange", &root))?;
    let paths = names.iter().filter_map(|name| name.strip_prefix("-/"));
    for part in excluded_paths(names).into_iter().chain(paths) {
        remove(&root.join(part))?;
    }
    alternatives::link_best(&root, &offers)
        .and_then(|()| emulate_postinst(&root))
        .map_err(ArtifactError::io("arrange", &root))?;
    run_ldconfig(&root, context)?;
    python::compile_all(&root, context)?;
    let (hash, bytes) =
        hash_tree(&root, TreeHashDetail::FileSystem, &|_| true).map_err(|problem| {
            ArtifactError::io("read", &root)(io::Error::other(problem.to_string()))
        })?;
    let origin = if is_debian { lookup::DEBIAN_MARKER } else { "" };
    let mut listing = format!("{hash} {bytes}{origin}\n");
    for (name, version) in &packages.versions {
        listing += &format!("{name} {version}\n");
    }
    let file = context.scratch.join("listing");
    fs::write(&file, listing).map_err(ArtifactError::io("write", &file))?;
    Ok(ProducedArtifact {
        file,
        version: names.join(" "),
        tree: Some(root),
    })
}

/// Generates `ld.so.cache`, as Debian does when it installs a package. Uses the tree's own static
/// `ldconfig`, because the host's may write another format version.
fn run_ldconfig(root: &Path, context: &BuildContext<'_>) -> Result<(), ArtifactError> {
    let program = root.join("usr/sbin/ldconfig");
    if !program.is_file() {
        return Ok(());
    }
    let mut command = process::command(&program);
    command.args(["-i", "-X", "-r"]).arg(root);
    process::run_logged("running ldconfig", &mut command, context.log)?;
    // ldconfig's auxiliary cache contains timestamps, which would make the tree irreproducible.
    remove(&root.join("var/cache/ldconfig"))
}

/// Filters `all` to the packages that `wanted` needs at run time. `names` also has the `-NAME`
/// exclusions.
fn runtime_closure(wanted: &[String], names: &[String], all: Vec<Stanza>) -> Vec<Stanza> {
    let named: BTreeSet<&str> = wanted.iter().filter_map(|n| n.split('=').next()).collect();
    let without = names.iter().filter_map(|n| n.strip_prefix(EXCLUDE_MARK));
    let without: BTreeSet<&str> = without.collect();
    let mut by_name: BTreeMap<&str, &Stanza> = BTreeMap::new();
    for stanza in &all {
        for provided in relations(&stanza.provides).into_iter().flatten() {
            by_name.entry(provided.name).or_insert(stanza);
        }
    }
    by_name.extend(all.iter().map(|stanza| (stanza.package.as_str(), stanza)));
    let mut found = BTreeSet::new();
    let mut pending: Vec<&str> = named.iter().copied().collect();
    while let Some(name) = pending.pop() {
        let Some(stanza) = by_name.get(name) else {
            continue;
        };
        let package = stanza.package.as_str();
        let installs = INSTALLERS.contains(&package) && !named.contains(package);
        if installs || without.contains(package) || !found.insert(stanza.package.clone()) {
            continue;
        }
        for alternatives in relations(&stanza.depends) {
            // The resolver has chosen one of the alternatives.
            pending.extend(
                alternatives
                    .into_iter()
                    .map(|relation| relation.name)
                    .find(|name| by_name.contains_key(name)),
            );
        }
    }
    all.into_iter()
        .filter(|stanza| found.contains(&stanza.package))
        .collect()
}

/// Moves the contents of `/bin`, `/lib` and so on into `/usr`, and replaces those directories with
/// links.
fn merge_usr(root: &Path) -> io::Result<()> {
    for name in MERGED {
        let (old, new) = (root.join(name), root.join("usr").join(name));
        if fs::symlink_metadata(&old).is_ok_and(|data| data.is_dir()) {
            move_into(&old, &new)?;
        }
        if new.is_dir() && fs::symlink_metadata(&old).is_err() {
            std::os::unix::fs::symlink(format!("usr/{name}"), &old)?;
        }
    }
    Ok(())
}

/// Merges the directory `from` into `to`, and removes it. On a conflict, the entry in `to` wins.
pub(super) fn move_into(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        let exists = fs::symlink_metadata(&target);
        if entry.file_type()?.is_dir() && exists.as_ref().is_ok_and(|data| data.is_dir()) {
            move_into(&entry.path(), &target)?;
        } else if exists.is_err() {
            fs::rename(entry.path(), &target)?;
        }
    }
    fs::remove_dir_all(from)
}

fn remove(path: &Path) -> Result<(), ArtifactError> {
    let removed = match path.is_dir() {
        true => fs::remove_dir_all(path),
        false => fs::remove_file(path),
    };
    match removed {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(ArtifactError::io("remove", path)(error))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use chaosrun_test_support::write_file;

    use super::*;

    fn stanza(package: &str, depends: &str, priority: &str) -> Stanza {
        Stanza {
            package: package.into(),
            version: "1".into(),
            depends: depends.into(),
            provides: if package == "mawk" {
                "awk".into()
            } else {
                String::new()
            },
            priority: priority.into(),
            ..Stanza::default()
        }
    }

    fn all() -> Vec<Stanza> {
        vec![
            stanza(
                "server",
                "libc6 (>= 2), adduser, other | tools:any, awk",
                "optional",
            ),
            stanza("tools", "server", "optional"),
            stanza("libc6", "libgcc (= 1)", "required"),
            stanza("libgcc", "", "optional"),
            stanza("adduser", "perl", "important"),
            stanza("perl", "", "optional"),
            stanza("mawk", "", "optional"),
        ]
    }

    fn chosen(names: &[&str]) -> Vec<String> {
        let names: Vec<String> = names.iter().map(|n| (*n).to_owned()).collect();
        let wanted = names.iter().filter(|name| !name.starts_with('-'));
        runtime_closure(&wanted.cloned().collect::<Vec<_>>(), &names, all())
            .into_iter()
            .map(|s| s.package)
            .collect()
    }

    #[test]
    fn installers_and_their_exclusive_dependencies_are_left_out() {
        assert_eq!(
            chosen(&["server"]),
            ["server", "tools", "libc6", "libgcc", "mawk"]
        );
    }

    #[test]
    fn excluded_packages_and_their_exclusive_dependencies_are_left_out() {
        assert_eq!(chosen(&["server", "-libc6"]), ["server", "tools", "mawk"]);
    }

    #[test]
    fn a_named_package_that_installs_is_taken() {
        assert_eq!(chosen(&["adduser=1"]), ["adduser", "perl"]);
    }

    #[test]
    fn the_order_of_names_does_not_matter() {
        let recipe = |names: &[&str]| {
            super::recipe(&names.iter().map(|n| (*n).to_owned()).collect::<Vec<_>>())
        };
        assert_eq!(recipe(&["ab", "cd"]), recipe(&["cd", "ab", "ab"]));
        assert_ne!(recipe(&["ab", "cd"]), recipe(&["ab"]));
    }

    #[test]
    fn both_layouts_become_the_merged_one() {
        let root = tempfile::tempdir().unwrap();
        let put = |path: &str, text: &str| write_file(root.path().join(path), text);
        put("lib/x86_64-linux-gnu/a", "old");
        put("usr/lib/x86_64-linux-gnu/b", "new");
        put("usr/bin/tool", "t");
        merge_usr(root.path()).unwrap();
        let read = |path: &str| fs::read_to_string(root.path().join(path)).unwrap();
        assert_eq!(read("usr/lib/x86_64-linux-gnu/a"), "old");
        assert_eq!(read("lib/x86_64-linux-gnu/b"), "new");
        assert_eq!(read("bin/tool"), "t");
        assert!(!root.path().join("sbin").exists());
    }
}
