//! Recordings as files: JSON, compressed with Zstandard, with its length in front; then the bundle's
//! payload, if it is embedded. All of it is sealed.

use std::fs::{File, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use chaosrun_vmm::envelope::{EnvelopeError, EnvelopeFormat};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{BundleError, Recording, objects};

/// The version changes with what a [`Recording`] has.
const FORMAT: EnvelopeFormat = EnvelopeFormat {
    magic: *b"CRREC\r\n\0",
    version: 4,
};
/// The oldest version that is read. It has no bundle.
const OLDEST_VERSION: u32 = 3;
/// The largest file, in bytes.
const MAX_FILE_BYTES: u64 = 5 << 30;
/// The longest text in it, in bytes.
const MAX_JSON_BYTES: u64 = 4 << 30;
const ZSTD_LEVEL: i32 = 9;

/// Why a file is no recording that this chaosrun can use.
#[derive(Debug, thiserror::Error)]
pub enum RecordingFileError {
    /// It can't be read or written.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// It is of another kind or version, or damaged.
    #[error(transparent)]
    Seal(#[from] EnvelopeError),
    /// It is larger than any recording.
    #[error("it is larger than {most} bytes")]
    TooLarge {
        /// The most that one can have.
        most: u64,
    },
    /// It is intact and says something that this chaosrun does not understand.
    #[error("it is not understood: {0}")]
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

/// Writes a recording to a file, which is there as a whole or not at all.
///
/// # Errors
/// It can't be written.
pub fn write(path: &Path, recording: &Recording) -> Result<(), RecordingFileError> {
    write_atomically(
        path,
        &encode(FORMAT, recording, ZSTD_LEVEL, &recording.payload)?,
    )?;
    Ok(())
}

/// The content of a file of two parts: `head` in JSON, compressed, with its length in front; and `rest`.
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

/// The two parts of what [`encode`] made, in any version from `oldest` on.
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

/// Writes a file, which is there as a whole or not at all. One that was there before stays until then.
pub(super) fn write_atomically(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    // Readable for whoever may read the other reports.
    let mut file = tempfile::Builder::new()
        .permissions(Permissions::from_mode(0o666))
        .tempfile_in(dir.unwrap_or(Path::new(".")))?;
    file.write_all(bytes)?;
    file.as_file().sync_all()?;
    file.persist(path).map_err(|error| error.error)?;
    Ok(())
}

/// Reads a recording.
///
/// # Errors
/// It can't be read, or is not one.
pub fn read(path: &Path) -> Result<Recording, RecordingFileError> {
    let file = read_bounded(path, MAX_FILE_BYTES)?;
    let (mut recording, payload): (Recording, _) = decode(FORMAT, OLDEST_VERSION, &file)?;
    let shared = recording.bundle.as_ref().filter(|_| payload.is_empty());
    recording.payload = match shared.and_then(|manifest| objects::find(path, manifest)) {
        Some(shared) => shared.into(),
        None => payload.into(),
    };
    recording.check_names()?;
    recording.resolve_file_paths();
    Ok(recording)
}

/// The name of a recording's payload in the object store, if it has a bundle.
pub(super) fn payload_name(path: &Path) -> Result<Option<String>, RecordingFileError> {
    let (recording, _): (Recording, _) =
        decode(FORMAT, OLDEST_VERSION, &read_bounded(path, MAX_FILE_BYTES)?)?;
    Ok(recording.bundle.map(|manifest| manifest.payload))
}

/// Whether a file starts with the magic number of a kind.
pub(super) fn has_magic(kind: EnvelopeFormat, path: &Path) -> io::Result<bool> {
    let mut magic = Vec::new();
    let mut header = File::open(path)?.take(kind.magic.len() as u64);
    header.read_to_end(&mut magic)?;
    Ok(magic == kind.magic)
}

/// Reads a file that has so many bytes at most.
pub(super) fn read_bounded(path: &Path, max: u64) -> Result<Vec<u8>, RecordingFileError> {
    let file = File::open(path)?;
    if file.metadata()?.len() > max {
        return Err(RecordingFileError::TooLarge { most: max });
    }
    // A pipe or a device has no size.
    let mut bytes = Vec::new();
    file.take(max + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > max {
        return Err(RecordingFileError::TooLarge { most: max });
    }
    Ok(bytes)
}
