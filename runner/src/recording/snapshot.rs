//! Snapshots: runs that were kept at a moment, as files.
//!
//! A file is sealed. It has what was run and what came of it so far, in JSON, and then the run itself.

use std::path::Path;

use chaosrun_vmm::sealed::Kind;
use serde::{Deserialize, Serialize};

use super::file::{FileError, load, open, replace, seal};
use super::{Origin, Recording};
use crate::plan::Origins;
use crate::run::{Kept, Outcome};

/// The version changes with what a [`Snapshot`] has.
const KIND: Kind = Kind {
    magic: *b"CRSNAP\r\n",
    version: 3,
};
/// The largest file, in bytes.
const FILE_MAX: u64 = 64 << 30;
const LEVEL: i32 = 3;

/// A run up to a moment.
#[derive(Serialize, Deserialize)]
pub struct Snapshot {
    /// Which build of chaosrun kept it, and can go on.
    build: String,
    /// What was run, and what came of it so far. Nothing is judged yet.
    pub recording: Recording,
    /// Where the parts of its plan come from.
    pub origins: Origins,
    /// BLAKE3 of the scenario's text.
    pub scenario_hash: String,
    /// The run.
    #[serde(skip)]
    pub kept: Vec<u8>,
}

impl Snapshot {
    /// The snapshot of a run that ended where it was kept.
    ///
    /// # Errors
    /// There is no room for it.
    pub fn new(
        origin: Origin<'_>,
        scenario_hash: &str,
        outcome: &Outcome,
        kept: &Kept,
    ) -> Result<Self, FileError> {
        let mut recording = Recording::new(origin, outcome);
        recording.verdicts.clear();
        Ok(Self {
            build: crate::run::build(),
            recording,
            origins: origin.origins.clone(),
            scenario_hash: scenario_hash.to_owned(),
            kept: kept.to_bytes()?,
        })
    }

    /// Whether this build of chaosrun kept it. Another one's machines may do something else.
    #[must_use]
    pub fn is_of_this_build(&self) -> bool {
        self.build == crate::run::build()
    }

    /// Writes it to a file, which is there as a whole or not at all.
    ///
    /// # Errors
    /// It can't be written.
    pub fn write(&self, path: &Path) -> Result<(), FileError> {
        replace(path, &seal(KIND, self, LEVEL, &self.kept)?)?;
        Ok(())
    }

    /// Reads one.
    ///
    /// # Errors
    /// It can't be read, or is not one.
    pub fn read(path: &Path) -> Result<Self, FileError> {
        let (snapshot, kept) = open(KIND, &load(path, FILE_MAX)?)?;
        Ok(Self { kept, ..snapshot })
    }
}
