//! Writes a report to files, atomically and in several formats.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use chaosrun_files::FileAccess;
use thiserror::Error;

use super::{ctrf, github, html, json, junit, plain};
use crate::outcome::model::ReportDocument;

/// A report file could not be written.
#[derive(Debug, Error)]
#[error("cannot write `{}`", path.display())]
pub struct ReportWriteError {
    /// The file's path.
    pub path: PathBuf,
    /// The underlying I/O error.
    #[source]
    pub source: io::Error,
}

/// The output path of each report format. Formats without a path are not written.
#[derive(Debug, Clone, Default)]
pub struct ReportTargets {
    /// `report.json`.
    pub json: Option<PathBuf>,
    /// `junit.xml`.
    pub junit: Option<PathBuf>,
    /// Options for `junit.xml`.
    pub junit_options: junit::JunitOptions,
    /// `ctrf.json`.
    pub ctrf: Option<PathBuf>,
    /// `report.html`. Attachments are resolved relative to its directory.
    pub html: Option<PathBuf>,
    /// `report.txt`.
    pub text: Option<PathBuf>,
    /// The file named by `GITHUB_STEP_SUMMARY`, which is appended to.
    pub github_summary: Option<PathBuf>,
}

impl ReportTargets {
    /// The files that every run writes into its output directory.
    pub fn in_directory(directory: &Path) -> Self {
        Self {
            json: Some(directory.join("report.json")),
            junit: Some(directory.join("junit.xml")),
            html: Some(directory.join("report.html")),
            text: Some(directory.join("report.txt")),
            ..Self::default()
        }
    }
}

/// Writes a document in each format that has a target. Files are replaced atomically, so that a
/// killed CI job cannot leave a partial report that looks valid.
///
/// # Errors
/// Stops at the first file that cannot be written.
pub fn write_all(
    document: &ReportDocument,
    targets: &ReportTargets,
) -> Result<(), ReportWriteError> {
    if let Some(path) = &targets.json {
        write_atomically(path, |out| json::write(document, out))?;
    }
    if let Some(path) = &targets.junit {
        write_atomically(path, |out| {
            let xml =
                junit::to_string(document, targets.junit_options).map_err(io::Error::other)?;
            out.write_all(xml.as_bytes())
        })?;
    }
    if let Some(path) = &targets.ctrf {
        write_atomically(path, |out| ctrf::write(document, out))?;
    }
    if let Some(path) = &targets.text {
        write_atomically(path, |out| {
            out.write_all(plain::render(document).as_bytes())
        })?;
    }
    if let Some(path) = &targets.github_summary {
        append_to_file(path, github::summary(document).as_bytes()).map_err(|source| {
            ReportWriteError {
                path: path.clone(),
                source,
            }
        })?;
    }
    // Write the HTML page last, so that its failure cannot cost the machine-readable reports.
    if let Some(path) = &targets.html {
        let dir = path.parent().unwrap_or(Path::new(""));
        write_atomically(path, |out| html::write(document, dir, &|_| None, out))?;
    }
    Ok(())
}

fn write_atomically(
    path: &Path,
    write: impl FnOnce(&mut BufWriter<File>) -> io::Result<()>,
) -> Result<(), ReportWriteError> {
    replace_file(path, write).map_err(|source| ReportWriteError {
        path: path.to_owned(),
        source,
    })
}

/// Appends to a file, which is created if necessary.
///
/// # Errors
/// The file cannot be written.
pub fn append_to_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    File::options()
        .append(true)
        .create(true)
        .open(path)?
        .write_all(bytes)
}

/// Writes to a temporary file in the same directory, then renames it to `path`.
///
/// # Errors
/// The file cannot be written.
pub fn replace_file(
    path: &Path,
    write: impl FnOnce(&mut BufWriter<File>) -> io::Result<()>,
) -> io::Result<()> {
    // Write directly to a pipe or device, as in `--json-report /dev/stdout`, instead of replacing it.
    // A redirected descriptor is a link to a regular file.
    let is_descriptor =
        path.is_symlink() && (path.starts_with("/dev") || path.starts_with("/proc"));
    if is_descriptor || fs::metadata(path).is_ok_and(|known| !known.is_file()) {
        let mut out = BufWriter::new(File::options().append(true).open(path)?);
        return write(&mut out).and_then(|()| out.flush());
    }
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent)?;
    }
    chaosrun_files::replace(path, FileAccess::Shared, write)
}
