//! Copies the modules that Node.js scripts import, as Node.js would resolve them.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use regex::Regex;
use serde_json::Value;

use super::CrashTestError;
use super::root::StagedRoot;

pub(super) const EXTENSIONS: [&str; 4] = ["js", "mjs", "cjs", "ts"];
const MANIFEST: &str = "package.json";

static IMPORT: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#"\b(?:require\s*\(|import\s*\(?|from)\s*["'`]([^"'`\s]+)["'`]"#)
        .expect("the pattern is valid")
});

fn manifest_of(package: &Path) -> Value {
    let bytes = fs::read(package.join(MANIFEST)).unwrap_or_default();
    serde_json::from_str(&chaosrun_files::decode(&bytes).unwrap_or_default()).unwrap_or_default()
}

/// The installed package that `name` means in `directory`.
fn package_in(directory: &Path, name: &str) -> Option<PathBuf> {
    let mut places = directory
        .ancestors()
        .map(|it| it.join("node_modules").join(name));
    places.find(|place| place.is_dir())
}

fn file_of(path: &Path) -> Option<PathBuf> {
    let endings = ["", ".js", ".json", ".node", "/index.js"].into_iter();
    let mut files = endings.map(|ending| PathBuf::from(format!("{}{ending}", path.display())));
    files.find(|file| file.is_file())
}

/// Adds what `scripts` import. Returns the names and versions of the packages that they name themselves.
pub(super) fn add(
    root: &mut StagedRoot,
    mut scripts: Vec<PathBuf>,
) -> Result<BTreeSet<String>, CrashTestError> {
    let (mut seen, mut packages, mut versions) = (BTreeSet::new(), Vec::new(), BTreeSet::new());
    while let Some(script) = scripts.pop() {
        root.add(&script, &|_| false)?;
        let Some(script) = script
            .canonicalize()
            .ok()
            .filter(|it| seen.insert(it.clone()))
        else {
            continue;
        };
        let directory = script.parent().unwrap_or(&script);
        // The nearest manifest says whether scripts are ES modules.
        if let Some(own) = directory.ancestors().find(|it| it.join(MANIFEST).is_file()) {
            root.add(&own.join(MANIFEST), &|_| false)?;
            if own.iter().any(|part| part == "node_modules") {
                versions.extend(version_of(own));
                packages.push(own.to_owned());
                continue;
            }
        }
        let text = fs::read_to_string(&script).unwrap_or_default();
        for (_, [name]) in IMPORT.captures_iter(&text).map(|it| it.extract()) {
            if name.starts_with(['.', '/']) {
                scripts.extend(file_of(&directory.join(name)));
                continue;
            }
            let parts = name.split('/').take(1 + usize::from(name.starts_with('@')));
            let package = package_in(directory, &Vec::from_iter(parts).join("/"));
            versions.extend(package.as_deref().and_then(version_of));
            packages.extend(package);
        }
    }
    while let Some(package) = packages.pop() {
        root.add(&package, &|_| false)?;
        // pnpm keeps a package's dependencies beside the target of its link.
        let Some(package) = package
            .canonicalize()
            .ok()
            .filter(|it| seen.insert(it.clone()))
        else {
            continue;
        };
        let manifest = manifest_of(&package);
        let lists = ["dependencies", "optionalDependencies", "peerDependencies"].into_iter();
        let names = lists
            .filter_map(|key| manifest[key].as_object())
            .flat_map(|list| list.keys());
        packages.extend(names.filter_map(|name| package_in(&package, name)));
    }
    Ok(versions)
}

fn version_of(package: &Path) -> Option<String> {
    let manifest = manifest_of(package);
    Some(format!(
        "{} {}",
        manifest["name"].as_str()?,
        manifest["version"].as_str()?
    ))
}
