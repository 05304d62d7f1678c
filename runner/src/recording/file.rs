//! The recording file format (`.crr`), and the encoding that it shares with snapshot files.
//!
//! A file starts with the common header (magic number, version, checksum). Then come a
//! little-endian `u64` length, that many bytes of Zstandard-compressed JSON, and the bundle's
//! payload if it is embedded.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use chaosrun_vmm::envelope::{EnvelopeError, EnvelopeFormat};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{BundleError, Recording, objects};
pub(crate) use chaosrun_simulator::atomic_file::write_atomically;

/// Raise the version whenever the fields of [`Recording`] change.
const FORMAT: EnvelopeFormat = EnvelopeFormat {
    magic: *b"CRREC\r\n\0",
    version: 5,
};
/// The oldest readable version. Files of this version have no bundle.
const OLDEST_VERSION: u32 = 3;
const MAX_FILE_BYTES: u64 = 5 << 30;
/// The limit on the decompressed JSON.
const MAX_JSON_BYTES: u64 = 4 << 30;
const ZSTD_LEVEL: i32 = 9;

/// An error while reading or writing a recording or snapshot file.
#[derive(Debug, thiserror::Error)]
pub enum RecordingFileError {
    /// An I/O error.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The header has the wrong magic number, an unsupported version or a bad checksum.
    #[error(transparent)]
    Seal(#[from] EnvelopeError),
    /// The file exceeds the size limit of its format.
    #[error("the file is larger than the limit of {most} bytes")]
    TooLarge {
        /// The limit, in bytes.
        most: u64,
    },
    /// The checksum matches, but the JSON does not have the expected structure.
    #[error("cannot parse the file's metadata: {0}")]
    Text(#[from] serde_json::Error),
}

impl From<BundleError> for RecordingFileError {
    fn from(error: BundleError) -> Self {
        match error {
            BundleError::TooLarge => Self::TooLarge {
                most: super::payload::MAX_BLOB_BYTES,
            },
            other => Self::Io(io::Error::other(other)),
        }
    }
}

/// Writes a recording to `path` atomically.
///
/// # Errors
/// Fails if the file cannot be written.
pub fn write(path: &Path, recording: &Recording) -> Result<(), RecordingFileError> {
    write_atomically(
        path,
        &encode(FORMAT, recording, ZSTD_LEVEL, &recording.payload)?,
    )?;
    Ok(())
}

/// Encodes a file: the common header, `head` as length-prefixed compressed JSON, and `rest`
/// unchanged.
pub(super) fn encode(
    kind: EnvelopeFormat,
    head: &impl Serialize,
    level: i32,
    rest: &[u8],
) -> Result<Vec<u8>, RecordingFileError> {
    let text = zstd::encode_all(&serde_json::to_vec(head)?[..], level)?;
    let length = (text.len() as u64).to_le_bytes();
    Ok(kind.encode(&[&length, &text[..], rest].concat()))
}

/// Decodes the output of [`encode`] into its two parts. Accepts every version from `oldest` to the
/// current one.
pub(super) fn decode<T: DeserializeOwned>(
    kind: EnvelopeFormat,
    oldest: u32,
    file: &[u8],
) -> Result<(T, &[u8]), RecordingFileError> {
    let truncated = || RecordingFileError::Seal(EnvelopeError::Damaged);
    let content = match kind.decode(file) {
        Err(EnvelopeError::Version { found, known }) if (oldest..known).contains(&found) => {
            let version = found;
            EnvelopeFormat { version, ..kind }.decode(file)?
        }
        opened => opened?,
    };
    let (length, content) = content.split_first_chunk().ok_or_else(truncated)?;
    let length = usize::try_from(u64::from_le_bytes(*length)).map_err(|_| truncated())?;
    let (packed, rest) = content.split_at_checked(length).ok_or_else(truncated)?;
    let mut text = Vec::new();
    let packed = zstd::Decoder::new(packed)?;
    packed.take(MAX_JSON_BYTES).read_to_end(&mut text)?;
    Ok((serde_json::from_slice(&text)?, rest))
}

/// Reads a recording.
///
/// # Errors
/// Fails if the file cannot be read or is not a valid recording.
pub fn read(path: &Path) -> Result<Recording, RecordingFileError> {
    let file = read_bounded(path, MAX_FILE_BYTES)?;
    let (mut recording, payload): (Recording, _) = decode(FORMAT, OLDEST_VERSION, &file)?;
    let shared = recording.bundle.as_ref().filter(|_| payload.is_empty());
    recording.payload = match shared.and_then(|manifest| objects::find(path, manifest)) {
        Some(shared) => shared.into(),
        None => payload.into(),
    };
    recording.plan.validate()?;
    recording.resolve_file_paths();
    Ok(recording)
}

/// The name of a recording's payload in the object store, if it has a bundle.
pub(super) fn payload_name(path: &Path) -> Result<Option<String>, RecordingFileError> {
    let (recording, _): (Recording, _) =
        decode(FORMAT, OLDEST_VERSION, &read_bounded(path, MAX_FILE_BYTES)?)?;
    Ok(recording.bundle.map(|manifest| manifest.payload))
}

/// Whether a file starts with the magic number of a format.
pub(super) fn has_magic(kind: EnvelopeFormat, path: &Path) -> io::Result<bool> {
    let mut magic = Vec::new();
    let mut header = File::open(path)?.take(kind.magic.len() as u64);
    header.read_to_end(&mut magic)?;
    Ok(magic == kind.magic)
}

/// Reads a file, and fails if it is larger than the given number of bytes.
pub(crate) fn read_bounded(path: &Path, max: u64) -> Result<Vec<u8>, RecordingFileError> {
    let file = File::open(path)?;
    if file.metadata()?.len() > max {
        return Err(RecordingFileError::TooLarge { most: max });
    }
    // Pipes and devices report no size, so bound the read as well.
    let mut bytes = Vec::new();
    file.take(max + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > max {
        return Err(RecordingFileError::TooLarge { most: max });
    }
    Ok(bytes)
}
