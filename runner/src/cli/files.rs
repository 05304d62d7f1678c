//! The files that a command line names: scenarios, and folders of them.

mod trust;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use miette::Diagnostic;
use thiserror::Error;

use super::{Exit, Failure, OrExit};
use crate::artifact::is_generated_dir;
use crate::scenario::source::{ScenarioSyntax, read};

pub(super) use trust::{TrustArgs, host_access_list, load, no_build};

/// The deepest folder that is searched.
const MAX_DEPTH: usize = 16;

/// A file that may be a scenario.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ScenarioFile {
    /// Its path, as it was given or found.
    pub path: PathBuf,
    /// Whether it was found in a folder, and may be a fragment that others include.
    pub in_directory: bool,
}

#[derive(Debug, Error, Diagnostic)]
enum ScenarioFilesError {
    #[error("can't read `{}`", path.display())]
    #[diagnostic(
        code(chaosrun::files::unreadable),
        help("give a scenario file or a folder of them")
    )]
    Unreadable {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error("there is no scenario in {folders}")]
    #[diagnostic(
        code(chaosrun::files::none),
        help(
            "scenarios are files whose names end in `.kdl` or `.toml`, there or in folders below"
        )
    )]
    None { folders: String },
}

/// Whether a path is that of a folder.
pub(super) fn is_directory(path: &Path) -> bool {
    std::fs::metadata(path).is_ok_and(|found| found.is_dir())
}

/// The files among `paths` in their order, and in place of each folder the scenario files in it and below,
/// sorted by path; each file once.
///
/// # Errors
/// A folder can't be read, or nothing is found.
pub(super) fn find(paths: &[PathBuf]) -> Result<Vec<ScenarioFile>, Failure> {
    let mut all = Vec::new();
    let mut seen = BTreeSet::new();
    for path in paths {
        let in_directory = is_directory(path);
        let found = match in_directory {
            true => walk(path).or_exit(Exit::Usage)?,
            // Whether it is there, its reader says.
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
        return Err(ScenarioFilesError::None { folders: dirs }).or_exit(Exit::NothingSelected);
    }
    Ok(all)
}

/// Makes sure that each path leads to something.
///
/// # Errors
/// One does not.
pub(super) fn check_exist(paths: &[PathBuf]) -> Result<(), Failure> {
    for path in paths {
        std::fs::metadata(path)
            .map_err(|source| ScenarioFilesError::Unreadable {
                path: path.clone(),
                source,
            })
            .or_exit(Exit::Usage)?;
    }
    Ok(())
}

/// Whether a folder in a folder has what tools write, or keep for themselves: no scenarios that are meant.
fn is_skipped(dir: &Path) -> bool {
    let name = dir.file_name().unwrap_or_default().to_string_lossy();
    let known = ["target", "node_modules"].contains(&&*name);
    known || name.starts_with('.') || is_generated_dir(dir)
}

/// Whether a file is a scenario, or one with mistakes, of which its reader tells. Many programs have files in
/// TOML, which say nothing that each scenario says.
pub(super) fn is_scenario(path: &Path) -> bool {
    const SCENARIO_KEYS: [&str; 4] = ["schema", "node", "run", "include"];
    match ScenarioSyntax::of_path(path) {
        Some(ScenarioSyntax::Kdl) => true,
        // The link may lead to a file that must not be read, which loading it finds out.
        Some(ScenarioSyntax::Toml) if no_build() && path.is_symlink() => true,
        Some(ScenarioSyntax::Toml) => {
            let source = read(path, "", None).ok();
            let table = source.and_then(|source| source.text.parse::<toml::Table>().ok());
            table.is_none_or(|table| SCENARIO_KEYS.iter().any(|key| table.contains_key(*key)))
        }
        None => false,
    }
}

/// The scenario files in a folder. A link to a folder is not followed, so that no search can go round in
/// circles.
fn walk(dir: &Path) -> Result<BTreeSet<PathBuf>, ScenarioFilesError> {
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
            if !kind.is_dir() && is_scenario(&path) {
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
    use super::*;

    #[test]
    fn directories_are_searched_in_order_without_duplicates() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        std::fs::create_dir_all(at("b/deep")).unwrap();
        for name in ["z.kdl", "a.toml", "b/deep/c.KDL", "b/x.txt", "b/a.Toml"] {
            std::fs::write(at(name), "schema = 1").unwrap();
        }
        let found = find(&[at("z.kdl"), dir.path().to_owned()]).unwrap();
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
        let write = |name: &str, text: &str| {
            let path = dir.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        };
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
            let found = find(&[dir]).unwrap().into_iter();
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
        // Whoever reads those with other names than a letter tells what is wrong with them.
        let scenarios = ["a.toml", "damaged.toml", "b.kdl", "latin.toml", "pipe.toml"];
        assert_eq!(names(dir.path().to_owned()), scenarios);
        assert_eq!(names(dir.path().join("chaosrun-out")), ["x.kdl"]);
    }

    #[test]
    fn an_empty_directory_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let failure = find(&[dir.path().to_owned()]).unwrap_err();
        assert_eq!(failure.exit, Exit::NothingSelected);
        assert!(
            failure
                .report
                .to_string()
                .contains("there is no scenario in")
        );
    }
}
