//! Discovery of scenario files: expands the paths that a user gives into a list of files, searching
//! directories recursively.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use chaosrun_artifact::is_generated_dir;
use chaosrun_language::scenario::source::{ScenarioSyntax, read};
use miette::Diagnostic;
use thiserror::Error;

use super::error::{CampaignError, Classify, ErrorClass};

/// The maximum depth of the directory search.
const MAX_DEPTH: usize = 16;

/// A file that may be a scenario.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ScenarioFile {
    /// The path, as given or as found.
    pub path: PathBuf,
    /// Whether the file was found by searching a directory. Such a file may be a fragment that
    /// other files include.
    pub in_directory: bool,
}

#[derive(Debug, Error, Diagnostic)]
enum ScenarioFilesError {
    #[error("cannot read `{}`", path.display())]
    #[diagnostic(
        code(chaosrun::files::unreadable),
        help("give a scenario file, or a directory that contains some")
    )]
    Unreadable {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error("no scenario found in {dirs}")]
    #[diagnostic(
        code(chaosrun::files::none),
        help("scenario files end in `.kdl` or `.toml`; subdirectories are searched too")
    )]
    None { dirs: String },
}

/// Whether `path` is a directory or a symbolic link to one.
pub(crate) fn is_directory(path: &Path) -> bool {
    std::fs::metadata(path).is_ok_and(|found| found.is_dir())
}

/// Lists the files among `paths` in order, replacing each directory with the scenario files below
/// it, sorted by path. Duplicates are dropped.
///
/// # Errors
/// Fails if a directory cannot be read or if the list would be empty.
pub(crate) fn find(paths: &[PathBuf], no_build: bool) -> Result<Vec<ScenarioFile>, CampaignError> {
    let mut all = Vec::new();
    let mut seen = BTreeSet::new();
    for path in paths {
        let in_directory = is_directory(path);
        let found = match in_directory {
            true => walk(path, no_build).classify(ErrorClass::Usage)?,
            // The loader reports a missing file.
            false => BTreeSet::from([path.clone()]),
        };
        for path in found {
            let identity = path.canonicalize().unwrap_or_else(|_| path.clone());
            if seen.insert(identity) {
                all.push(ScenarioFile { path, in_directory });
            }
        }
    }
    if all.is_empty() {
        let dirs: Vec<String> = paths.iter().map(|p| format!("`{}`", p.display())).collect();
        let dirs = dirs.join(", ");
        return Err(ScenarioFilesError::None { dirs }).classify(ErrorClass::NothingSelected);
    }
    Ok(all)
}

/// Checks that every path exists.
///
/// # Errors
/// Names the first path that does not.
pub(crate) fn check_exist(paths: &[PathBuf]) -> Result<(), CampaignError> {
    for path in paths {
        std::fs::metadata(path)
            .map_err(|source| ScenarioFilesError::Unreadable {
                path: path.clone(),
                source,
            })
            .classify(ErrorClass::Usage)?;
    }
    Ok(())
}

/// Whether the search skips a subdirectory: hidden directories, dependencies, and the output of
/// build tools or chaosrun.
fn is_skipped(dir: &Path) -> bool {
    let name = dir.file_name().unwrap_or_default().to_string_lossy();
    let known = ["target", "node_modules"].contains(&&*name);
    known || name.starts_with('.') || is_generated_dir(dir)
}

/// Whether a file is a scenario, valid or not. Many tools use TOML, so a well-formed TOML file
/// counts only if it has a top-level scenario key.
pub(crate) fn is_scenario(path: &Path, no_build: bool) -> bool {
    const SCENARIO_KEYS: [&str; 5] = ["compose", "schema", "node", "run", "include"];
    match ScenarioSyntax::of_path(path) {
        Some(ScenarioSyntax::Kdl) => true,
        // The link may point to a file that must not be read. The loader checks that.
        Some(ScenarioSyntax::Toml) if no_build && path.is_symlink() => true,
        Some(ScenarioSyntax::Toml) => {
            let source = read(path, "", None).ok();
            let table = source.and_then(|source| source.text.parse::<toml::Table>().ok());
            table.is_none_or(|table| SCENARIO_KEYS.iter().any(|key| table.contains_key(*key)))
        }
        None => false,
    }
}

/// Lists the scenario files below `dir`. Symbolic links to directories are not followed, which
/// rules out cycles.
fn walk(dir: &Path, no_build: bool) -> Result<BTreeSet<PathBuf>, ScenarioFilesError> {
    let mut found = BTreeSet::new();
    let mut pending = vec![(dir.to_owned(), 0)];
    while let Some((dir, depth)) = pending.pop() {
        let unreadable = |source| ScenarioFilesError::Unreadable {
            path: dir.clone(),
            source,
        };
        for entry in std::fs::read_dir(&dir).map_err(unreadable)? {
            let entry = entry.map_err(unreadable)?;
            let (path, kind) = (entry.path(), entry.file_type().map_err(unreadable)?);
            if !kind.is_dir() && is_scenario(&path, no_build) {
                found.insert(path);
            } else if kind.is_dir() && depth < MAX_DEPTH && !is_skipped(&path) {
                pending.push((path, depth + 1));
            }
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use chaosrun_test_support::write_file;

    use super::*;

    #[test]
    fn directories_are_searched_in_order_without_duplicates() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        std::fs::create_dir_all(at("b/deep")).unwrap();
        for name in ["z.kdl", "a.toml", "b/deep/c.KDL", "b/x.txt", "b/a.Toml"] {
            std::fs::write(at(name), "schema = 1").unwrap();
        }
        let found = find(&[at("z.kdl"), dir.path().to_owned()], false).unwrap();
        let found: Vec<(PathBuf, bool)> = found
            .into_iter()
            .map(|f| (f.path, f.in_directory))
            .collect();
        let wanted = [
            (at("z.kdl"), false),
            (at("a.toml"), true),
            (at("b/a.Toml"), true),
            (at("b/deep/c.KDL"), true),
        ];
        assert_eq!(found, wanted);
    }

    #[test]
    fn files_of_other_tools_are_skipped() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| write_file(dir.path().join(name), text);
        write("Cargo.toml", "[package]\nname = 'a'");
        write("a.toml", "schema = 1");
        write("search/.gitignore", "# made by a tool\n*\n");
        write("search/findings/001/scenario.kdl", "scenario");
        write("kept/.gitignore", "*\n!*.kdl\n");
        write("kept/b.kdl", "scenario");
        write("damaged.toml", "schema = ");
        std::fs::write(dir.path().join("latin.toml"), b"name = '\xe4'").unwrap();
        let pipe = dir.path().join("pipe.toml");
        let status = std::process::Command::new("mkfifo").arg(pipe).status();
        assert!(status.is_ok_and(|status| status.success()));
        for place in ["chaosrun-out/a", "target", ".git"] {
            write(&format!("{place}/x.kdl"), "");
        }
        let names = |dir: PathBuf| -> Vec<String> {
            let found = find(&[dir], false).unwrap().into_iter();
            let name = |found: ScenarioFile| {
                found
                    .path
                    .file_name()
                    .unwrap()
                    .to_string_lossy()
                    .into_owned()
            };
            found.map(name).collect()
        };
        // Unreadable and malformed files are listed, so that the loader reports them.
        let scenarios = ["a.toml", "damaged.toml", "b.kdl", "latin.toml", "pipe.toml"];
        assert_eq!(names(dir.path().to_owned()), scenarios);
        assert_eq!(names(dir.path().join("chaosrun-out")), ["x.kdl"]);
    }

    #[test]
    fn an_empty_directory_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let error = find(&[dir.path().to_owned()], false).unwrap_err();
        assert_eq!(error.class(), ErrorClass::NothingSelected);
        assert!(error.to_string().contains("no scenario found in"));
    }
}
