//! Snapshots: runs that were kept at a moment, as files.
//!
//! A file is sealed. It has what was run and what came of it so far, in JSON, then the payload of its
//! bundle, and then the state. Only the build that wrote the state can load it; others replay the run up to
//! the same point.

use std::path::Path;

use chaosrun_vmm::sealed::{Kind, SealError};
use serde::{Deserialize, Serialize};

use super::file::{FileError, has_magic, load, open, replace, seal};
use super::{Origin, Recording};
use crate::plan::Origins;
use crate::run::{Kept, Outcome};

/// The version changes with what a [`Snapshot`] has.
const KIND: Kind = Kind {
    magic: *b"CRSNAP\r\n",
    version: 4,
};
/// The oldest version that is read. It has no bundle.
const OLDEST: u32 = 3;
/// The largest file, in bytes.
const FILE_MAX: u64 = 64 << 30;
const LEVEL: i32 = 3;

/// A run up to a moment.
#[derive(Serialize, Deserialize)]
pub struct Snapshot {
    /// The build of chaosrun that took it.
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

    /// The snapshot of a run that has not started. It has no state.
    pub(crate) fn at_power_on(origin: Origin<'_>, scenario_hash: &str) -> Self {
        Self {
            build: crate::run::build(),
            recording: Recording::at_power_on(origin),
            origins: origin.origins.clone(),
            scenario_hash: scenario_hash.to_owned(),
            kept: Vec::new(),
        }
    }

    /// Whether a file starts like a snapshot.
    pub(crate) fn is_one(path: &Path) -> bool {
        has_magic(KIND, path).unwrap_or(false)
    }

    /// Whether this build of chaosrun took it, and so can load its state.
    #[must_use]
    pub fn is_of_this_build(&self) -> bool {
        self.build == crate::run::build()
    }

    /// Writes it to a file, which is there as a whole or not at all.
    ///
    /// # Errors
    /// It can't be written.
    pub fn write(&self, path: &Path) -> Result<(), FileError> {
        let rest = [&self.recording.payload[..], &self.kept].concat();
        replace(path, &seal(KIND, self, LEVEL, &rest)?)?;
        Ok(())
    }

    /// Reads one.
    ///
    /// # Errors
    /// It can't be read, or is not one.
    pub fn read(path: &Path) -> Result<Self, FileError> {
        let file = load(path, FILE_MAX)?;
        let (mut snapshot, rest): (Self, _) = open(KIND, OLDEST, &file)?;
        let recording = &mut snapshot.recording;
        let length = recording.bundle.as_ref().map_or(0, |it| it.payload_bytes);
        let parts = usize::try_from(length)
            .ok()
            .and_then(|at| rest.split_at_checked(at));
        let (payload, kept) = parts.ok_or(SealError::Damaged)?;
        recording.payload = payload.into();
        recording.check_names()?;
        recording.find_files();
        snapshot.origins.files.clone_from(&recording.files);
        snapshot.kept = kept.to_vec();
        Ok(snapshot)
    }
}
