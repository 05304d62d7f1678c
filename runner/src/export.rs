//! Files outside the output directory that the user has named, and the main function of the
//! [`exporter`] process that writes them for a sandboxed chaosrun.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

use chaosrun_judge::report::write::{append_to_file, replace_file};
use chaosrun_sandbox::exporter;
use chaosrun_simulator::crash_report::REPORT_PREFIX;

use crate::recording::write_atomically;

/// The first argument of an exporter process. The scratch directory and pairs of kind and path follow.
pub const EXPORTER_ARGUMENT: &str = "--sandbox-exporter";
const SCRATCH_PREFIX: &str = "chaosrun-scratch-";

/// How a named file is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExportKind {
    /// Replaces a file, or goes into a pipe.
    Report,
    /// Is appended.
    Summary,
    /// A recording or snapshot, which replaces a file durably.
    Recording,
    /// Never replaces a file.
    Scenario,
}

pub type ExportedFiles = Vec<(ExportKind, PathBuf)>;

impl ExportKind {
    const ALL: [Self; 4] = [Self::Report, Self::Summary, Self::Recording, Self::Scenario];

    /// The list with `path`, if there is one.
    pub fn file(self, path: Option<&PathBuf>) -> ExportedFiles {
        Vec::from_iter(path.map(|path| (self, path.clone())))
    }

    /// Writes a file, through the exporter if there is one for it.
    pub fn write(self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        exporter::write(path, bytes).unwrap_or_else(|| match self {
            Self::Report => replace_file(&link_target(path), |out| out.write_all(bytes)),
            Self::Summary => append_to_file(path, bytes),
            Self::Recording => write_atomically(&link_target(path), bytes),
            Self::Scenario => File::create_new(path)?.write_all(bytes),
        })
    }
}

/// The file that `path` leads to, which need not exist. Replacing a link would leave that file outdated.
fn link_target(path: &Path) -> PathBuf {
    /// The limit of Linux, which also ends a loop.
    const MAX_LINKS: usize = 40;
    let mut path = path.to_owned();
    for _ in 0..MAX_LINKS {
        // The links of descriptors lead to open files, not to paths.
        let is_descriptor = path.starts_with("/dev/fd") || path.starts_with("/proc");
        match fs::read_link(&path) {
            Ok(target) if !is_descriptor => path = path.with_file_name("").join(target),
            _ => break,
        }
    }
    path
}

/// Whether `path` is the file or pipe of this process's standard output.
pub fn is_stdout(path: &Path) -> bool {
    use std::os::fd::AsFd;
    use std::os::unix::fs::{FileTypeExt, MetadataExt};
    let own = io::stdout()
        .as_fd()
        .try_clone_to_owned()
        .and_then(|fd| File::from(fd).metadata());
    // A terminal or `/dev/null` can take any number of writers.
    own.ok()
        .zip(fs::metadata(path).ok())
        .is_some_and(|(own, other)| {
            (own.dev(), own.ino()) == (other.dev(), other.ino())
                && !own.file_type().is_char_device()
        })
}

/// Starts the exporter, and moves this process's temporary files to a new directory, which the exporter
/// removes at the end. Returns that directory, unless it cannot be created; most commands do not need it.
pub fn start(files: &ExportedFiles) -> io::Result<Option<PathBuf>> {
    use std::os::unix::fs::PermissionsExt;
    let private = fs::Permissions::from_mode(0o700);
    let scratch = tempfile::Builder::new()
        .prefix(SCRATCH_PREFIX)
        .permissions(private)
        .tempdir()
        .ok();
    // The executable may have been replaced during a long build.
    let program = std::env::current_exe().ok().filter(|path| path.exists());
    let mut command = Command::new(program.unwrap_or_else(|| "/proc/self/exe".into()));
    command
        .arg(EXPORTER_ARGUMENT)
        .arg(scratch.as_ref().map_or(Path::new(""), |dir| dir.path()));
    for (kind, path) in files {
        command.arg(format!("{kind:?}")).arg(path);
    }
    exporter::start(
        command,
        files.iter().map(|(_, path)| path.clone()).collect(),
    )?;
    Ok(scratch
        .map(tempfile::TempDir::keep)
        .filter(|dir| tempfile::env::override_temp_dir(dir).is_ok()))
}

/// Runs the exporter with the arguments after [`EXPORTER_ARGUMENT`].
pub fn serve(scratch: &Path, files: &[OsString]) {
    // systemd-tmpfiles skips a locked directory, however long a worker has been idle.
    let _lock = File::open(scratch).inspect(|dir| drop(dir.try_lock_shared()));
    exporter::serve(|number, bytes| {
        let [kind, path] = files
            .as_chunks()
            .0
            .get(number)
            .ok_or(io::ErrorKind::PermissionDenied)?;
        let kind = ExportKind::ALL
            .into_iter()
            .find(|known| *kind == *format!("{known:?}"));
        kind.ok_or(io::ErrorKind::InvalidInput)?
            .write(Path::new(path), bytes)
    });
    remove_scratch(scratch);
}

/// Removes everything but crash reports. Nobody is left to hear of a failure.
fn remove_scratch(dir: &Path) {
    let has_prefix = |path: &Path, prefix| {
        path.file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .starts_with(prefix)
    };
    if !has_prefix(dir, SCRATCH_PREFIX) {
        return;
    }
    let paths = fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    for path in paths.filter(|path| !has_prefix(path, REPORT_PREFIX)) {
        let _ = fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path));
    }
    let _ = fs::remove_dir(dir);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cleaning_up_spares_crash_reports_and_other_directories() {
        for (prefix, left) in [(SCRATCH_PREFIX, 1), ("project", 2)] {
            let dir = tempfile::TempDir::with_prefix(prefix).unwrap();
            let report = dir.path().join(format!("{REPORT_PREFIX}1-1.txt"));
            fs::write(&report, "").unwrap();
            fs::create_dir_all(dir.path().join("captures/lan")).unwrap();
            remove_scratch(dir.path());
            assert!(report.exists());
            assert_eq!(fs::read_dir(dir.path()).unwrap().count(), left);
        }
    }
}
