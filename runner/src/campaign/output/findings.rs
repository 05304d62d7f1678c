//! Lists the findings in an output directory, also while its search is running.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use chaosrun_outcome::outcome::finding::Finding;
use serde::Serialize;

use crate::recording::read_bounded;

/// Enough for `chaosrun-out/SCENARIO/VARIANT/findings/001`.
const MAX_DEPTH: usize = 4;
const MAX_FILE_BYTES: u64 = 64 << 20;

/// A finding, with the directory of its run.
#[derive(Serialize)]
pub(crate) struct ListedFinding {
    pub directory: String,
    #[serde(flatten)]
    pub finding: Finding,
}

/// A file or directory that cannot be read.
#[derive(Debug, thiserror::Error, miette::Diagnostic)]
#[error("cannot list the findings in `{}`", path.display())]
#[diagnostic(code(chaosrun::findings::unreadable))]
pub(crate) struct ListFindingsError {
    path: PathBuf,
    source: io::Error,
}

/// The findings of the runs in and below `dir`, in the order of their paths.
pub(crate) fn list_findings(dir: &Path) -> Result<Vec<ListedFinding>, ListFindingsError> {
    let mut findings = Vec::new();
    collect(dir, 0, &mut findings)?;
    Ok(findings)
}

fn collect(
    dir: &Path,
    depth: usize,
    findings: &mut Vec<ListedFinding>,
) -> Result<(), ListFindingsError> {
    let own = dir.join("findings");
    if own.is_dir() {
        for path in entries(&own)?.into_iter().filter(|path| is_finding(path)) {
            let bytes = read_bounded(&path, MAX_FILE_BYTES).map_err(io::Error::other);
            let finding = bytes.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
            match finding {
                Ok(finding) => findings.push(ListedFinding {
                    directory: dir.display().to_string(),
                    finding,
                }),
                // A running search deletes the findings that it has merged.
                Err(_) if !path.exists() => {}
                Err(source) => return Err(ListFindingsError { path, source }),
            }
        }
    }
    for path in entries(dir)? {
        // These hold guests' files, or further runs of the same finding.
        let is_derived = dir.join("events.jsonl").exists()
            && ["files", "current", "minimal"]
                .iter()
                .any(|name| path.ends_with(name));
        if depth < MAX_DEPTH && path.is_dir() && !path.is_symlink() && !is_derived {
            match collect(&path, depth + 1, findings) {
                Err(error) if error.source.kind() == io::ErrorKind::NotFound => {}
                result => result?,
            }
        }
    }
    Ok(())
}

fn is_finding(path: &Path) -> bool {
    let number = path
        .file_name()
        .and_then(|name| name.to_str()?.strip_suffix(".json"));
    number.is_some_and(|number| number.parse::<u32>().is_ok())
}

fn entries(dir: &Path) -> Result<Vec<PathBuf>, ListFindingsError> {
    let paths: io::Result<Vec<_>> =
        fs::read_dir(dir).and_then(|all| all.map(|entry| Ok(entry?.path())).collect());
    let mut paths = paths.map_err(|source| ListFindingsError {
        path: dir.to_owned(),
        source,
    })?;
    paths.sort();
    Ok(paths)
}
