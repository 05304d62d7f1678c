//! Snapshots: runs that were kept at a moment, as files.
//!
//! A file is sealed. It has what was run and what came of it so far, in JSON, then the payload of its
//! bundle, and then the state. Only the build that wrote the state can load it; others replay the run up to
//! the same point.

use std::path::Path;

use chaosrun_vmm::envelope::{EnvelopeError, EnvelopeFormat};
use serde::{Deserialize, Serialize};

use super::file::{RecordingFileError, decode, encode, has_magic, read_bounded, write_atomically};
use super::{Recording, RunInputs};
use crate::plan::PlanOrigins;
use crate::run::{RunOutcome, StoredRun};

/// The version changes with what a [`SnapshotFile`] has.
const FORMAT: EnvelopeFormat = EnvelopeFormat {
    magic: *b"CRSNAP\r\n",
    version: 4,
};
/// The oldest version that is read. It has no bundle.
const OLDEST_VERSION: u32 = 3;
/// The largest file, in bytes.
const MAX_FILE_BYTES: u64 = 64 << 30;
const ZSTD_LEVEL: i32 = 3;

/// A run up to a moment.
#[derive(Serialize, Deserialize)]
pub struct SnapshotFile {
    /// The build of chaosrun that took it.
    build: String,
    /// What was run, and what came of it so far. Nothing is judged yet.
    pub recording: Recording,
    /// Where the parts of its plan come from.
    pub origins: PlanOrigins,
    /// BLAKE3 of the scenario's text.
    pub scenario_hash: String,
    /// The run.
    #[serde(skip)]
    pub kept: Vec<u8>,
}

impl SnapshotFile {
    /// The snapshot of a run that ended where it was kept.
    ///
    /// # Errors
    /// There is no room for it.
    pub fn new(
        inputs: RunInputs<'_>,
        scenario_hash: &str,
        outcome: &RunOutcome,
        kept: &StoredRun,
    ) -> Result<Self, RecordingFileError> {
        let mut recording = Recording::new(inputs, outcome);
        recording.verdicts.clear();
        Ok(Self {
            build: crate::run::build_id(),
            recording,
            origins: inputs.origins.clone(),
            scenario_hash: scenario_hash.to_owned(),
            kept: kept.to_bytes()?,
        })
    }

    /// The snapshot of a run that has not started. It has no state.
    pub(crate) fn at_power_on(inputs: RunInputs<'_>, scenario_hash: &str) -> Self {
        Self {
            build: crate::run::build_id(),
            recording: Recording::at_power_on(inputs),
            origins: inputs.origins.clone(),
            scenario_hash: scenario_hash.to_owned(),
            kept: Vec::new(),
        }
    }

    /// Whether a file starts like a snapshot.
    pub(crate) fn has_magic(path: &Path) -> bool {
        has_magic(FORMAT, path).unwrap_or(false)
    }

    /// Whether this build of chaosrun took it, and so can load its state.
    #[must_use]
    pub fn is_of_this_build(&self) -> bool {
        self.build == crate::run::build_id()
    }

    /// Writes it to a file, which is there as a whole or not at all.
    ///
    /// # Errors
    /// It can't be written.
    pub fn write(&self, path: &Path) -> Result<(), RecordingFileError> {
        let rest = [&self.recording.payload[..], &self.kept].concat();
        write_atomically(path, &encode(FORMAT, self, ZSTD_LEVEL, &rest)?)?;
        Ok(())
    }

    /// Reads one.
    ///
    /// # Errors
    /// It can't be read, or is not one.
    pub fn read(path: &Path) -> Result<Self, RecordingFileError> {
        let file = read_bounded(path, MAX_FILE_BYTES)?;
        let (mut snapshot, rest): (Self, _) = decode(FORMAT, OLDEST_VERSION, &file)?;
        let recording = &mut snapshot.recording;
        let length = recording.bundle.as_ref().map_or(0, |it| it.payload_bytes);
        let parts = usize::try_from(length)
            .ok()
            .and_then(|at| rest.split_at_checked(at));
        let (payload, kept) = parts.ok_or(EnvelopeError::Damaged)?;
        recording.payload = payload.into();
        recording.check_names()?;
        recording.resolve_file_paths();
        snapshot.origins.files.clone_from(&recording.files);
        snapshot.kept = kept.to_vec();
        Ok(snapshot)
    }
}
