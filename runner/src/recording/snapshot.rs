//! The snapshot file of a whole run, which `chaosrun snapshot take` writes.
//!
//! The file holds a recording of the run so far as JSON, then the payload of its bundle, then the
//! serialized [`StoredRun`]. Only the build that wrote the state can load it. Other builds replay
//! the recording up to the same time.

use std::path::Path;

use chaosrun_language::plan::PlanOrigins;
use chaosrun_simulator::run::{RunOutcome, StoredRun};
use chaosrun_vmm::envelope::{EnvelopeError, EnvelopeFormat};
use serde::{Deserialize, Serialize};

use super::file::{RecordingFileError, decode, encode, has_magic, read_bounded, write_atomically};
use super::{Recording, RunInputs};

/// Raise the version whenever the fields of [`SnapshotFile`] change.
const FORMAT: EnvelopeFormat = EnvelopeFormat {
    magic: *b"CRSNAP\r\n",
    version: 5,
};
/// The oldest readable version. Files of this version have no bundle.
const OLDEST_VERSION: u32 = 3;
const MAX_FILE_BYTES: u64 = 64 << 30;
const ZSTD_LEVEL: i32 = 3;

/// A snapshot of a run together with its inputs, in the form in which it is stored in a file.
#[derive(Serialize, Deserialize)]
pub struct SnapshotFile {
    /// The build of chaosrun that took it.
    build: String,
    /// The inputs and the results so far. It has no verdicts yet.
    pub recording: Recording,
    /// The source texts and files that the plan was compiled from.
    pub origins: PlanOrigins,
    /// BLAKE3 of the scenario's text.
    pub scenario_hash: String,
    /// The state of the run, from [`StoredRun::to_bytes`].
    #[serde(skip)]
    pub kept: Vec<u8>,
    /// Whether `kept` was restored from the recorded faults, which today's policies do not choose.
    #[serde(skip)]
    pub(crate) needs_recorded_faults: bool,
}

impl SnapshotFile {
    /// Combines a stored run with its inputs and with the outcome of stopping there.
    ///
    /// # Errors
    /// Fails if the state cannot be serialized.
    pub fn new(
        inputs: RunInputs<'_>,
        scenario_hash: &str,
        outcome: &RunOutcome,
        kept: &StoredRun,
    ) -> Result<Self, RecordingFileError> {
        let mut recording = Recording::new(inputs, outcome);
        recording.verdicts.clear();
        Ok(Self {
            build: chaosrun_simulator::run::build_id(),
            recording,
            origins: inputs.origins.clone(),
            scenario_hash: scenario_hash.to_owned(),
            kept: kept.to_bytes()?,
            needs_recorded_faults: false,
        })
    }

    /// A snapshot of a run that has not started. It has inputs and no state.
    pub(crate) fn at_power_on(inputs: RunInputs<'_>, scenario_hash: &str) -> Self {
        Self {
            build: chaosrun_simulator::run::build_id(),
            recording: Recording::at_power_on(inputs),
            origins: inputs.origins.clone(),
            scenario_hash: scenario_hash.to_owned(),
            kept: Vec::new(),
            needs_recorded_faults: false,
        }
    }

    /// Whether the file at `path` starts with this format's magic number.
    pub(crate) fn has_magic(path: &Path) -> bool {
        has_magic(FORMAT, path).unwrap_or(false)
    }

    /// Whether this build of chaosrun took the snapshot, and so can load its state.
    #[must_use]
    pub fn is_of_this_build(&self) -> bool {
        self.build == chaosrun_simulator::run::build_id()
    }

    /// Writes the snapshot to `path` atomically.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn write(&self, path: &Path) -> Result<(), RecordingFileError> {
        let rest = [&self.recording.payload[..], &self.kept].concat();
        write_atomically(path, &encode(FORMAT, self, ZSTD_LEVEL, &rest)?)?;
        Ok(())
    }

    /// Reads a snapshot.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is not a valid snapshot.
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
        recording.plan.validate()?;
        recording.resolve_file_paths();
        snapshot.origins.files.clone_from(&recording.files);
        snapshot.kept = kept.to_vec();
        Ok(snapshot)
    }
}
