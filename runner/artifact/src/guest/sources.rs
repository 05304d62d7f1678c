//! The source hash of a guest crate. It covers the crate, its path dependencies, the shared tables
//! of the workspace manifest, and the registry dependencies in `Cargo.lock`.
//!
//! It does not cover files outside the package directories (`include!("../../x")`), environment
//! variables, or other inputs of build scripts.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use toml::{Table, Value};

use chaosrun_language::plan::artifacts::ArtifactLookupError;

use super::recipe::{GUEST_PROFILE, clean_environment};
use crate::generated::is_generated_dir;
use crate::process;
use crate::tree::{TreeHashDetail, hash_tree, reason};

/// The most path dependencies that a crate may have, transitively.
const MAX_PACKAGES: usize = 1000;

/// The top-level tables of a workspace manifest that affect how its members compile.
const SHARED_TABLES: &[&str] = &["profile", "patch", "replace"];

/// The keys in `[workspace]` that affect how its members compile.
const WORKSPACE_TABLES: &[&str] = &["package", "dependencies", "resolver", "lints"];

/// The sources of a crate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CrateSources {
    /// The package's name.
    pub name: String,
    /// The default binary target.
    pub bin: String,
    /// The directory with the `Cargo.lock`: the workspace's, or the package's own.
    pub root: PathBuf,
    /// The hexadecimal BLAKE3 hash of all known build inputs.
    pub blake3: String,
}

/// Finds and hashes the sources of the crate in `dir`. Without `hashed`, the hash is empty.
/// Hashing first has cargo generate a missing `Cargo.lock`.
///
/// # Errors
/// The directory has no package manifest, or a source file or dependency cannot be read.
pub fn sources(dir: &Path, hashed: bool) -> Result<CrateSources, ArtifactLookupError> {
    let manifest = manifest(dir)?;
    let package = table(&manifest, "package");
    let name = package
        .and_then(|p| p.get("name")?.as_str())
        .ok_or_else(|| ArtifactLookupError::Wrong("its Cargo.toml has no package name".into()))?
        .to_owned();
    let dir = std::fs::canonicalize(dir).map_err(|e| ArtifactLookupError::Missing(reason(&e)))?;
    let root = workspace_root(&dir, &manifest);
    let bin = default_bin(&manifest, &name);
    let blake3 = if hashed {
        hash(&dir, &root, &name)?
    } else {
        String::new()
    };
    Ok(CrateSources {
        name,
        bin,
        root,
        blake3,
    })
}

/// The cargo profile that builds the guests of the workspace at `root`.
pub(super) fn profile(root: &Path) -> &'static str {
    let manifest = manifest(root).unwrap_or_default();
    match table(&manifest, "profile").is_some_and(|all| all.contains_key(GUEST_PROFILE)) {
        true => GUEST_PROFILE,
        false => "release",
    }
}

fn hash(dir: &Path, root: &Path, name: &str) -> Result<String, ArtifactLookupError> {
    let workspace = if root.join("Cargo.toml").is_file() {
        self::manifest(root)?
    } else {
        Table::new()
    };
    if !root.join("Cargo.lock").exists() {
        lock(root);
    }
    let mut hasher = blake3::Hasher::new();
    let mut add = |part: &[u8]| {
        hasher.update(&(part.len() as u64).to_le_bytes());
        hasher.update(part);
    };
    add(b"chaosrun crate 1");
    for (place, hash) in local_packages(dir, root, &workspace)? {
        add(place.as_bytes());
        add(hash.as_bytes());
    }
    for key in SHARED_TABLES {
        add(canonical(workspace.get(*key)).as_bytes());
    }
    for key in WORKSPACE_TABLES {
        let value = table(&workspace, "workspace").and_then(|w| w.get(*key));
        add(canonical(value).as_bytes());
    }
    for locked in locked(root, name)? {
        add(locked.as_bytes());
    }
    Ok(hasher.finalize().to_hex().to_string())
}

/// The tree hashes of the crate and its transitive path dependencies, by path relative to the
/// workspace.
fn local_packages(
    dir: &Path,
    root: &Path,
    workspace: &Table,
) -> Result<BTreeMap<String, String>, ArtifactLookupError> {
    let mut found = BTreeMap::new();
    let mut pending = vec![dir.to_owned()];
    let mut seen = BTreeSet::new();
    while let Some(dir) = pending.pop() {
        let dir = std::fs::canonicalize(&dir).map_err(|e| {
            ArtifactLookupError::Missing(format!(
                "cannot find its dependency `{}`: {}",
                dir.display(),
                reason(&e)
            ))
        })?;
        if !seen.insert(dir.clone()) {
            continue;
        }
        if seen.len() > MAX_PACKAGES {
            return Err(ArtifactLookupError::Wrong(format!(
                "it depends on more than {MAX_PACKAGES} crates by path"
            )));
        }
        let manifest = manifest(&dir)?;
        pending.extend(path_dependencies(&manifest, &dir, root, workspace));
        // Skip hidden files, the output of cargo and chaosrun, and nested packages.
        let wanted = |path: &Path| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let written = name.starts_with('.') || name == "target";
            !written && !path.join("Cargo.toml").is_file() && !is_generated_dir(path)
        };
        let (hash, _) = hash_tree(&dir, TreeHashDetail::Sources, &wanted)?;
        // The checkout's location must not affect the hash, so a crate outside it is keyed by name.
        let place = match dir.strip_prefix(root) {
            Ok(inside) => inside.display().to_string(),
            Err(_) => table(&manifest, "package")
                .and_then(|p| p.get("name")?.as_str())
                .unwrap_or_default()
                .to_owned(),
        };
        found.insert(place, hash);
    }
    Ok(found)
}

/// The directories of a manifest's path dependencies, including those inherited from the workspace.
/// Dev-dependencies are skipped.
fn path_dependencies(manifest: &Table, dir: &Path, root: &Path, workspace: &Table) -> Vec<PathBuf> {
    let shared = table(workspace, "workspace").and_then(|w| table(w, "dependencies"));
    let targets = table(manifest, "target");
    let places = std::iter::once(manifest).chain(
        targets
            .into_iter()
            .flat_map(|t| t.values().filter_map(Value::as_table)),
    );
    let path = |value: &Value| Some(value.as_table()?.get("path")?.as_str()?.to_owned());
    let mut found = Vec::new();
    for place in places {
        for kind in ["dependencies", "build-dependencies"] {
            for (key, value) in table(place, kind).into_iter().flatten() {
                if let Some(path) = path(value) {
                    found.push(dir.join(path));
                } else if value.get("workspace").and_then(Value::as_bool) == Some(true)
                    && let Some(path) = shared.and_then(|s| path(s.get(key)?))
                {
                    found.push(root.join(path));
                }
            }
        }
    }
    found
}

/// Has cargo generate a missing `Cargo.lock`. Otherwise the first build would, and the sources
/// would no longer match the plan's hash.
fn lock(root: &Path) {
    let mut command = process::command("cargo");
    clean_environment(&mut command);
    command
        .current_dir(root)
        .args(["generate-lockfile", "--quiet"]);
    // On failure, the build either reports the cause or does not write the file either.
    let _ = process::output(&mut command);
}

/// The name, version, source and checksum of every package in `Cargo.lock` that `name` depends on,
/// sorted. Empty without a lock file.
fn locked(root: &Path, name: &str) -> Result<BTreeSet<String>, ArtifactLookupError> {
    let text = match std::fs::read_to_string(root.join("Cargo.lock")) {
        Ok(text) => text,
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(BTreeSet::new()),
        Err(e) => {
            return Err(ArtifactLookupError::Missing(format!(
                "cannot read its Cargo.lock: {}",
                reason(&e)
            )));
        }
    };
    let lock: Table = toml::from_str(&text).map_err(|_| {
        ArtifactLookupError::Wrong("its Cargo.lock is damaged; `cargo update -w` repairs it".into())
    })?;
    let packages: Vec<&Table> = lock
        .get("package")
        .and_then(Value::as_array)
        .into_iter()
        .flatten()
        .filter_map(Value::as_table)
        .collect();
    let mut by_name: BTreeMap<&str, Vec<&Table>> = BTreeMap::new();
    for package in packages {
        by_name
            .entry(field(package, "name"))
            .or_default()
            .push(package);
    }
    let mut found = BTreeSet::new();
    let mut pending = vec![name.to_owned()];
    while let Some(wanted) = pending.pop() {
        // cargo writes the shortest unambiguous form of `name`, `name version` and
        // `name version (source)`.
        let mut words = wanted.split(' ');
        let (name, version) = (words.next().unwrap_or_default(), words.next());
        for package in by_name.get(name).into_iter().flatten() {
            if version.is_some_and(|v| v != field(package, "version")) {
                continue;
            }
            let line = ["name", "version", "source", "checksum"]
                .map(|key| field(package, key))
                .join(" ");
            if found.insert(line) {
                let dependencies = package.get("dependencies").and_then(Value::as_array);
                let names = dependencies.into_iter().flatten().filter_map(Value::as_str);
                pending.extend(names.map(ToOwned::to_owned));
            }
        }
    }
    Ok(found)
}

fn field<'a>(package: &'a Table, key: &str) -> &'a str {
    package.get(key).and_then(Value::as_str).unwrap_or_default()
}

/// The root of the package's workspace, or its own directory if it has none.
fn workspace_root(dir: &Path, manifest: &Table) -> PathBuf {
    if manifest.contains_key("workspace") {
        return dir.to_owned();
    }
    let named = table(manifest, "package").and_then(|p| p.get("workspace")?.as_str());
    if let Some(root) = named.and_then(|path| std::fs::canonicalize(dir.join(path)).ok()) {
        return root;
    }
    for ancestor in dir.ancestors().skip(1) {
        let Ok(manifest) = self::manifest(ancestor) else {
            continue;
        };
        let Some(workspace) = table(&manifest, "workspace") else {
            continue;
        };
        let excluded = workspace.get("exclude").and_then(Value::as_array);
        let excluded = excluded.into_iter().flatten().filter_map(Value::as_str);
        if excluded
            .into_iter()
            .any(|e| dir.starts_with(ancestor.join(e)))
        {
            continue;
        }
        return ancestor.to_owned();
    }
    dir.to_owned()
}

/// `default-run`, or the only `[[bin]]`, or the binary named after the package.
fn default_bin(manifest: &Table, name: &str) -> String {
    let run = table(manifest, "package").and_then(|p| p.get("default-run")?.as_str());
    let bins: Vec<&str> = manifest
        .get("bin")
        .and_then(Value::as_array)
        .into_iter()
        .flatten()
        .filter_map(|bin| bin.get("name")?.as_str())
        .collect();
    match (run, bins.as_slice()) {
        (Some(run), _) => run.to_owned(),
        (None, [one]) => (*one).to_owned(),
        _ => name.to_owned(),
    }
}

fn manifest(dir: &Path) -> Result<Table, ArtifactLookupError> {
    let text = match std::fs::read_to_string(dir.join("Cargo.toml")) {
        Ok(text) => text,
        Err(e) if dir.is_dir() => {
            return Err(ArtifactLookupError::Wrong(format!(
                "cannot read its Cargo.toml: {}",
                reason(&e)
            )));
        }
        Err(_) => {
            return Err(ArtifactLookupError::Missing(
                std::fs::metadata(dir)
                    .err()
                    .map_or_else(|| "it is not a directory".into(), |e| reason(&e)),
            ));
        }
    };
    toml::from_str(&text).map_err(|e| {
        ArtifactLookupError::Wrong(format!("its Cargo.toml is invalid: {}", e.message()))
    })
}

fn table<'a>(table: &'a Table, key: &str) -> Option<&'a Table> {
    table.get(key).and_then(Value::as_table)
}

/// A deterministic text form of a TOML value, for hashing.
fn canonical(value: Option<&Value>) -> String {
    value.map(|value| format!("{value:?}")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use chaosrun_test_support::write_file;

    use super::*;
    use std::fs;

    /// A workspace whose crate `app` depends on `lib` by path and on `dep` through the lock file.
    fn project() -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        let put = |path: &str, text: &str| write_file(root.path().join(path), text);
        put(
            "Cargo.toml",
            "[workspace]\nmembers = [\"app\", \"lib\", \"other\"]\n\
             [workspace.dependencies]\nlib = { path = \"lib\" }\n",
        );
        put(
            "Cargo.lock",
            "[[package]]\nname = \"app\"\nversion = \"1.0.0\"\ndependencies = [\"lib\"]\n\
             [[package]]\nname = \"lib\"\nversion = \"1.0.0\"\ndependencies = [\"dep 2.0.0\"]\n\
             [[package]]\nname = \"dep\"\nversion = \"2.0.0\"\nchecksum = \"aa\"\n\
             [[package]]\nname = \"dep\"\nversion = \"1.0.0\"\nchecksum = \"bb\"\n",
        );
        put(
            "app/Cargo.toml",
            "[package]\nname = \"app\"\n[target.'cfg(unix)'.dependencies]\nlib.workspace = true\n",
        );
        put("app/src/main.rs", "fn main() {}");
        put("lib/Cargo.toml", "[package]\nname = \"lib\"\n");
        put("lib/src/lib.rs", "");
        put("lib/inner/Cargo.toml", "[package]\nname = \"inner\"\n");
        put("lib/inner/src/lib.rs", "");
        put("other/Cargo.toml", "[package]\nname = \"other\"\n");
        root
    }

    fn hash_of(root: &Path) -> String {
        sources(&root.join("app"), true).unwrap().blake3
    }

    /// The hash after a text is replaced in a file.
    fn after(path: &str, from: &str, to: &str) -> String {
        let root = project();
        let path = root.path().join(path);
        let text = fs::read_to_string(&path).unwrap_or_default();
        assert!(text.contains(from), "{text}");
        fs::write(path, text.replacen(from, to, 1)).unwrap();
        hash_of(root.path())
    }

    #[test]
    fn the_hash_is_the_same_in_another_checkout() {
        assert_eq!(hash_of(project().path()), hash_of(project().path()));
    }

    #[test]
    fn every_build_input_changes_the_hash() {
        let before = hash_of(project().path());
        for (path, from, to) in [
            ("app/src/main.rs", "{}", "{ }"),
            ("lib/src/lib.rs", "", "//"),
            ("lib/Cargo.toml", "lib", "lib2"),
            ("Cargo.lock", "aa", "ab"),
            (
                "Cargo.toml",
                "[workspace]",
                "[profile.release]\nlto = true\n[workspace]",
            ),
        ] {
            assert_ne!(after(path, from, to), before, "{path}");
        }
    }

    #[test]
    fn dependencies_of_other_crates_do_not_change_the_hash() {
        let before = hash_of(project().path());
        for (path, from, to) in [
            ("other/Cargo.toml", "other", "another"),
            ("lib/inner/src/lib.rs", "", "//"),
            ("Cargo.lock", "bb", "bc"),
            ("Cargo.toml", ", \"other\"", ""),
            ("app/target/x", "", "y"),
            ("app/.git", "", "y"),
        ] {
            let root = project();
            fs::create_dir_all(root.path().join("app/target")).unwrap();
            drop(root);
            let hash = match path.starts_with("app/") {
                true => {
                    let root = project();
                    fs::create_dir_all(root.path().join("app/target")).unwrap();
                    fs::write(root.path().join(path), to).unwrap();
                    hash_of(root.path())
                }
                false => after(path, from, to),
            };
            assert_eq!(hash, before, "{path}");
        }
    }

    #[test]
    fn guests_use_their_own_profile_if_there_is_one() {
        let root = project();
        assert_eq!(profile(root.path()), "release");
        let manifest = "[workspace]\n[profile.chaosrun]\ninherits = \"release\"\n";
        fs::write(root.path().join("Cargo.toml"), manifest).unwrap();
        assert_eq!(profile(root.path()), "chaosrun");
    }

    #[test]
    fn the_binary_is_the_only_one_or_the_default() {
        let bin = |text: &str| default_bin(&toml::from_str(text).unwrap(), "app");
        assert_eq!(bin(""), "app");
        assert_eq!(bin("[[bin]]\nname = \"server\"\n"), "server");
        assert_eq!(bin("[[bin]]\nname = \"a\"\n[[bin]]\nname = \"b\"\n"), "app");
        assert_eq!(
            bin("[package]\ndefault-run = \"b\"\n[[bin]]\nname = \"a\"\n"),
            "b"
        );
    }

    #[test]
    fn crates_that_depend_on_each_other_do_not_hang() {
        let root = project();
        fs::write(
            root.path().join("lib/Cargo.toml"),
            "[package]\nname = \"lib\"\n[dependencies]\napp = { path = \"../app\" }\n",
        )
        .unwrap();
        assert_eq!(hash_of(root.path()).len(), 64);
    }

    #[test]
    fn a_missing_dependency_is_named() {
        let root = project();
        fs::remove_dir_all(root.path().join("lib")).unwrap();
        let error = sources(&root.path().join("app"), true).unwrap_err();
        assert!(error.to_string().contains("lib"), "{error}");
    }
}
