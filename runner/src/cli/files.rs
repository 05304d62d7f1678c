//! The files that a command line names: scenarios, and folders of them.

mod trust;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use miette::Diagnostic;
use thiserror::Error;

use super::{Exit, Failure, OrExit};
use crate::artifact::is_written_by_tools;
use crate::scenario::source::{Language, read};

pub(super) use trust::{Trust, host_access_list, load, no_build};

/// The deepest folder that is searched.
const MAX_DEPTH: usize = 16;

/// A file that may be a scenario.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Found {
    /// Its path, as it was given or found.
    pub path: PathBuf,
    /// Whether it was found in a folder, and may be a fragment that others include.
    pub in_folder: bool,
}

#[derive(Debug, Error, Diagnostic)]
enum FilesError {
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
pub(super) fn is_folder(path: &Path) -> bool {
    std::fs::metadata(path).is_ok_and(|found| found.is_dir())
}

/// The files among `paths` in their order, and in place of each folder the scenario files in it and below,
/// sorted by path; each file once.
///
/// # Errors
/// A folder can't be read, or nothing is found.
pub(super) fn find(paths: &[PathBuf]) -> Result<Vec<Found>, Failure> {
    let mut all = Vec::new();
    let mut seen = BTreeSet::new();
    for path in paths {
        let in_folder = is_folder(path);
        let found = match in_folder {
            true => search(path).or_exit(Exit::Usage)?,
            // Whether it is there, its reader says.
            false => BTreeSet::from([path.clone()]),
        };
        for path in found {
            let identity = path.canonicalize().unwrap_or_else(|_| path.clone());
            if seen.insert(identity) {
                all.push(Found { path, in_folder });
            }
        }
    }
    if all.is_empty() {
        let folders: Vec<String> = paths.iter().map(|p| format!("`{}`", p.display())).collect();
        let folders = folders.join(", ");
        return Err(FilesError::None { folders }).or_exit(Exit::NothingSelected);
    }
    Ok(all)
}

/// Makes sure that each path leads to something.
///
/// # Errors
/// One does not.
pub(super) fn exist(paths: &[PathBuf]) -> Result<(), Failure> {
    for path in paths {
        std::fs::metadata(path)
            .map_err(|source| FilesError::Unreadable {
                path: path.clone(),
                source,
            })
            .or_exit(Exit::Usage)?;
    }
    Ok(())
}

/// Whether a folder in a folder has what tools write, or keep for themselves: no scenarios that are meant.
fn is_left_out(folder: &Path) -> bool {
    let name = folder.file_name().unwrap_or_default().to_string_lossy();
    let known = ["target", "node_modules"].contains(&&*name);
    known || name.starts_with('.') || is_written_by_tools(folder)
}

/// Whether a file is a scenario, or one with mistakes, of which its reader tells. Many programs have files in
/// TOML, which say nothing that each scenario says.
pub(super) fn is_scenario(path: &Path) -> bool {
    const SAID: [&str; 4] = ["schema", "node", "run", "include"];
    match Language::of_path(path) {
        Some(Language::Kdl) => true,
        // The link may lead to a file that must not be read, which loading it finds out.
        Some(Language::Toml) if no_build() && path.is_symlink() => true,
        Some(Language::Toml) => {
            let source = read(path, "", None).ok();
            let table = source.and_then(|source| source.text.parse::<toml::Table>().ok());
            table.is_none_or(|table| SAID.iter().any(|key| table.contains_key(*key)))
        }
        None => false,
    }
}

/// The scenario files in a folder. A link to a folder is not followed, so that no search can go round in
/// circles.
fn search(folder: &Path) -> Result<BTreeSet<PathBuf>, FilesError> {
    let mut found = BTreeSet::new();
    let mut open = vec![(folder.to_owned(), 0)];
    while let Some((folder, depth)) = open.pop() {
        let unreadable = |source| FilesError::Unreadable {
            path: folder.clone(),
            source,
        };
        for entry in std::fs::read_dir(&folder).map_err(unreadable)? {
            let entry = entry.map_err(unreadable)?;
            let (path, kind) = (entry.path(), entry.file_type().map_err(unreadable)?);
            if !kind.is_dir() && is_scenario(&path) {
                found.insert(path);
            } else if kind.is_dir() && depth < MAX_DEPTH && !is_left_out(&path) {
                open.push((path, depth + 1));
            }
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folders_are_searched_in_order_and_each_file_is_taken_once() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        std::fs::create_dir_all(at("b/deep")).unwrap();
        for name in ["z.kdl", "a.toml", "b/deep/c.KDL", "b/x.txt", "b/a.Toml"] {
            std::fs::write(at(name), "schema = 1").unwrap();
        }
        let found = find(&[at("z.kdl"), folder.path().to_owned()]).unwrap();
        let found: Vec<(PathBuf, bool)> =
            found.into_iter().map(|f| (f.path, f.in_folder)).collect();
        let wanted = [
            (at("z.kdl"), false),
            (at("a.toml"), true),
            (at("b/a.Toml"), true),
            (at("b/deep/c.KDL"), true),
        ];
        assert_eq!(found, wanted);
    }

    #[test]
    fn what_tools_have_beside_scenarios_is_left_out() {
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| {
            let path = folder.path().join(name);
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
        std::fs::write(folder.path().join("latin.toml"), b"name = '\xe4'").unwrap();
        let pipe = folder.path().join("pipe.toml");
        let made = std::process::Command::new("mkfifo").arg(pipe).status();
        assert!(made.is_ok_and(|made| made.success()));
        for place in ["chaosrun-out/a", "target", ".git"] {
            write(&format!("{place}/x.kdl"), "");
        }
        let names = |folder: PathBuf| -> Vec<String> {
            let found = find(&[folder]).unwrap().into_iter();
            let name = |found: Found| {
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
        assert_eq!(names(folder.path().to_owned()), scenarios);
        assert_eq!(names(folder.path().join("chaosrun-out")), ["x.kdl"]);
    }

    #[test]
    fn nothing_in_a_folder_is_told() {
        let folder = tempfile::tempdir().unwrap();
        let failure = find(&[folder.path().to_owned()]).unwrap_err();
        assert_eq!(failure.exit, Exit::NothingSelected);
        assert!(
            failure
                .report
                .to_string()
                .contains("there is no scenario in")
        );
    }
}
