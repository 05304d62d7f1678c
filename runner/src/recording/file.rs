//! Recordings as files: JSON, compressed with Zstandard, with its length in front; then the bundle's
//! payload, if it is embedded. All of it is sealed.

use std::fs::{File, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use chaosrun_vmm::sealed::{Kind, SealError};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{BundleError, Recording, objects};

/// The version changes with what a [`Recording`] has.
const KIND: Kind = Kind {
    magic: *b"CRREC\r\n\0",
    version: 4,
};
/// The oldest version that is read. It has no bundle.
const OLDEST: u32 = 3;
/// The largest file, in bytes.
const FILE_MAX: u64 = 5 << 30;
/// The longest text in it, in bytes.
const TEXT_MAX: u64 = 4 << 30;
const LEVEL: i32 = 9;

/// Why a file is no recording that this chaosrun can use.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// It can't be read or written.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// It is of another kind or version, or damaged.
    #[error(transparent)]
    Seal(#[from] SealError),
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

impl From<BundleError> for FileError {
    fn from(error: BundleError) -> Self {
        match error {
            BundleError::TooLarge => Self::TooLarge {
                most: super::payload::BYTES_MAX,
            },
            other => Self::Io(io::Error::other(other)),
        }
    }
}

/// Writes a recording to a file, which is there as a whole or not at all.
///
/// # Errors
/// It can't be written.
pub fn write(path: &Path, recording: &Recording) -> Result<(), FileError> {
    replace(path, &seal(KIND, recording, LEVEL, &recording.payload)?)?;
    Ok(())
}

/// The content of a file of two parts: `head` in JSON, compressed, with its length in front; and `rest`.
pub(super) fn seal(
    kind: Kind,
    head: &impl Serialize,
    level: i32,
    rest: &[u8],
) -> Result<Vec<u8>, FileError> {
    let text = zstd::encode_all(&serde_json::to_vec(head)?[..], level)?;
    let length = (text.len() as u64).to_le_bytes();
    Ok(kind.seal(&[&length, &text[..], rest].concat()))
}

/// The two parts of what [`seal`] made, in any version from `oldest` on.
pub(super) fn open<T: DeserializeOwned>(
    kind: Kind,
    oldest: u32,
    file: &[u8],
) -> Result<(T, &[u8]), FileError> {
    let cut = || FileError::Seal(SealError::Damaged);
    let content = match kind.open(file) {
        Err(SealError::Version { found, known }) if (oldest..known).contains(&found) => {
            let version = found;
            Kind { version, ..kind }.open(file)?
        }
        opened => opened?,
    };
    let (length, content) = content.split_first_chunk().ok_or_else(cut)?;
    let length = usize::try_from(u64::from_le_bytes(*length)).map_err(|_| cut())?;
    let (packed, rest) = content.split_at_checked(length).ok_or_else(cut)?;
    let mut text = Vec::new();
    let packed = zstd::Decoder::new(packed)?;
    packed.take(TEXT_MAX).read_to_end(&mut text)?;
    Ok((serde_json::from_slice(&text)?, rest))
}

/// Writes a file, which is there as a whole or not at all. One that was there before stays until then.
pub(super) fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let folder = path
        .parent()
        .filter(|folder| !folder.as_os_str().is_empty());
    // Readable for whoever may read the other reports.
    let mut file = tempfile::Builder::new()
        .permissions(Permissions::from_mode(0o666))
        .tempfile_in(folder.unwrap_or(Path::new(".")))?;
    file.write_all(bytes)?;
    file.as_file().sync_all()?;
    file.persist(path).map_err(|error| error.error)?;
    Ok(())
}

/// Reads a recording.
///
/// # Errors
/// It can't be read, or is not one.
pub fn read(path: &Path) -> Result<Recording, FileError> {
    let file = load(path, FILE_MAX)?;
    let (mut recording, payload): (Recording, _) = open(KIND, OLDEST, &file)?;
    let shared = recording.bundle.as_ref().filter(|_| payload.is_empty());
    recording.payload = match shared.and_then(|manifest| objects::find(path, manifest)) {
        Some(shared) => shared.into(),
        None => payload.into(),
    };
    recording.check_names()?;
    recording.find_files();
    Ok(recording)
}

/// The name of a recording's payload in the object store, if it has a bundle.
pub(super) fn payload_name(path: &Path) -> Result<Option<String>, FileError> {
    let (recording, _): (Recording, _) = open(KIND, OLDEST, &load(path, FILE_MAX)?)?;
    Ok(recording.bundle.map(|manifest| manifest.payload))
}

/// Whether a file starts with the magic number of a kind.
pub(super) fn has_magic(kind: Kind, path: &Path) -> io::Result<bool> {
    let mut magic = Vec::new();
    let mut front = File::open(path)?.take(kind.magic.len() as u64);
    front.read_to_end(&mut magic)?;
    Ok(magic == kind.magic)
}

/// Reads a file that has so many bytes at most.
pub(super) fn load(path: &Path, most: u64) -> Result<Vec<u8>, FileError> {
    let file = File::open(path)?;
    if file.metadata()?.len() > most {
        return Err(FileError::TooLarge { most });
    }
    // A pipe or a device has no size.
    let mut bytes = Vec::new();
    file.take(most + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > most {
        return Err(FileError::TooLarge { most });
    }
    Ok(bytes)
}
