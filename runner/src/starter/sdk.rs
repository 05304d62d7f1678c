//! The copy of the SDK in a starter project. Its manifests inherit from chaosrun's workspace, so
//! they are rewritten to stand alone.

use std::path::{Path, PathBuf};

use chaosrun_artifact::guest::SDK_SOURCES;
use toml::{Table, Value};

/// The `expect` message for parsing our own manifests, which a test exercises.
const VALID_MANIFEST: &str = "chaosrun's own manifests are valid";

/// The SDK's files: paths relative to the project, and contents.
pub(super) fn files() -> impl Iterator<Item = (PathBuf, String)> {
    let workspace = SDK_SOURCES.iter().find(|(path, _)| *path == "Cargo.toml");
    let workspace: Table =
        toml::from_str(workspace.expect(VALID_MANIFEST).1).expect(VALID_MANIFEST);
    let shared = workspace["workspace"]
        .as_table()
        .expect(VALID_MANIFEST)
        .clone();
    let files = SDK_SOURCES.iter().filter(|(path, _)| *path != "Cargo.toml");
    files.map(move |(path, text)| {
        let path = Path::new(path);
        if !path.starts_with("sdk") {
            return (Path::new("sdk").join(path), (*text).to_owned());
        }
        let text = match path.ends_with("Cargo.toml") {
            true => standalone_manifest(text, path.parent().expect(VALID_MANIFEST), &shared),
            false => (*text).to_owned(),
        };
        (path.to_owned(), text)
    })
}

/// Rewrites the manifest of the package in `dir`: inlines what it inherits from the workspace, and
/// drops dev-dependencies and lints.
fn standalone_manifest(manifest: &str, dir: &Path, shared: &Table) -> String {
    let mut manifest: Table = toml::from_str(manifest).expect(VALID_MANIFEST);
    manifest.remove("dev-dependencies");
    manifest.remove("lints");
    for key in ["package", "dependencies"] {
        let entries = manifest[key].as_table_mut().expect(VALID_MANIFEST);
        for (name, value) in entries.iter_mut() {
            if let Some(entry) = value.as_table()
                && entry.contains_key("workspace")
            {
                *value = merge_inherited(&shared[key][name], entry, dir);
            }
        }
    }
    toml::to_string(&manifest).expect(VALID_MANIFEST)
}

/// Merges a workspace entry with the keys that the package adds to it.
fn merge_inherited(shared: &Value, entry: &Table, dir: &Path) -> Value {
    let added = entry.iter().filter(|(key, _)| *key != "workspace");
    let mut joined = match shared {
        Value::Table(table) => table.clone(),
        // A plain string is a version or a `package` value. Without added keys it is used as is.
        text if entry.len() == 1 => return text.clone(),
        version => Table::from_iter([("version".to_owned(), version.clone())]),
    };
    if let Some(Value::String(path)) = joined.get_mut("path") {
        let inside = Path::new(path).strip_prefix(dir).expect(VALID_MANIFEST);
        *path = inside.display().to_string();
    }
    joined.extend(added.map(|(key, value)| (key.clone(), value.clone())));
    Value::Table(joined)
}
