//! The results of single jobs on disk: the islands' states between epochs, and what a shard hands to `merge`.

use std::io;
use std::path::Path;

use chaosrun_vmm::envelope::EnvelopeFormat;

use super::{OutputDir, OutputError};
use crate::recording::{read_bounded, write_atomically};

/// The subdirectory of a search with the results of the latest epochs.
pub const ISLANDS_DIR: &str = "islands";
/// Raise the version when an island's state, an epoch's report or a run's outcome changes incompatibly.
const FORMAT: EnvelopeFormat = EnvelopeFormat {
    magic: *b"CRJOB\r\n\0",
    version: 1,
};
const MAX_BYTES: u64 = 4 << 30;

impl OutputDir {
    /// Writes a file atomically, with a checksum.
    pub fn write_job_file(&self, name: &str, bytes: &[u8]) -> Result<(), OutputError> {
        self.write(name, |path| write_atomically(path, &FORMAT.encode(bytes)))
            .map(drop)
    }
}

/// The saved result of a job is missing or damaged.
#[derive(Debug, thiserror::Error, miette::Diagnostic)]
#[error("cannot read `{path}`: {why}")]
#[diagnostic(
    code(chaosrun::resume::job_file),
    help(
        "a search with islands needs its whole output directory; a merged one is resumed shard by shard"
    )
)]
pub struct JobFileError {
    path: String,
    why: String,
}

/// Reads a file, verifies its checksum and decodes it.
pub fn read_job_file<T>(
    path: &Path,
    decode: impl FnOnce(&[u8]) -> io::Result<T>,
) -> Result<T, JobFileError> {
    let read = read_bounded(path, MAX_BYTES).and_then(|file| Ok(decode(FORMAT.decode(&file)?)?));
    read.map_err(|error| JobFileError {
        path: path.display().to_string(),
        why: error.to_string(),
    })
}

/// The names of the files in `dir`.
pub fn file_names(dir: &Path) -> impl Iterator<Item = String> + use<> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().into_string().ok())
}
