//! Hashes of files that have been hashed before.
//!
//! For each path a file in the cache's directory `known` has the hash and the file's [`Stamp`]: device,
//! inode, size and times. While they are the same, so is the content, with one exception that git calls
//! racy: a file that is written twice within the grain of its file system's clock looks the same after
//! the second time. So a hash is remembered only if the file had not been touched for a while when
//! hashing began, or is an object of the cache, which nobody writes to. What writes through a map of the
//! file (as a virtual machine may that still uses the image) can change it without touching its times
//! until the kernel writes it out; such a writer must have ended.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::Stamp;
use super::hash::hash_content;

/// How long a file must not have been touched, in seconds. The coarsest clock, FAT's, has steps of 2 s.
const SETTLED: i64 = 3;

/// Files that are smaller are hashed in no time.
const REMEMBERED: u64 = 8 << 20;

/// With more files than these the memory is begun anew.
const MOST: usize = 4096;

/// The version of an entry's format; others count as absent.
const FORMAT: u32 = 2;

/// What is remembered of a file.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    format: u32,
    stamp: Stamp,
    blake3: String,
    /// The hash of `blake3`, in which a flipped bit would otherwise go unnoticed.
    checksum: String,
}

fn checksum(hash: &str) -> String {
    blake3::hash(hash.as_bytes()).to_hex().to_string()
}

/// How a content is hashed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum By {
    /// As that of a disk, whose holes count nothing.
    Blocks,
    /// BLAKE3 of all bytes.
    Bytes,
}

impl By {
    fn hash(self, file: &File, size: u64) -> io::Result<blake3::Hash> {
        match self {
            Self::Blocks => hash_content(file, size),
            Self::Bytes => {
                let mut hasher = blake3::Hasher::new();
                hasher.update_reader(file.take(size))?;
                Ok(hasher.finalize())
            }
        }
    }
}

/// The hash of a file's content in hexadecimal digits, with its length in bytes, which the directory `known`
/// may have.
///
/// # Errors
/// The file can't be read or is no regular file.
pub(crate) fn hash_known(path: &Path, known: Option<&Path>, by: By) -> io::Result<(String, u64)> {
    let (_, stamp, hash) = open(path, known, by)?;
    Ok((hash, stamp.size))
}

/// Opens a file and tells its hash, which the directory `known` may have.
///
/// # Errors
/// The file can't be read, is no regular file, or is being changed.
pub(super) fn open(path: &Path, known: Option<&Path>, by: By) -> io::Result<(File, Stamp, String)> {
    let file = File::open(path)?;
    let meta = file.metadata()?;
    if !meta.is_file() {
        return Err(io::Error::other("it is not a file"));
    }
    let stamp = Stamp::of(&meta);
    let place = known
        .filter(|_| stamp.size >= REMEMBERED)
        .and_then(|known| Some((known, place(known, path, by)?)));
    if let Some(hash) = place.as_ref().and_then(|(_, entry)| recall(entry, &stamp)) {
        return Ok((file, stamp, hash));
    }
    // Not to remember costs time only, so what goes wrong with it is of no account.
    let settled = place
        .as_ref()
        .and_then(|(known, _)| Some(is_object(path, known) || is_settled(&stamp, known).ok()?));
    let hash = by.hash(&file, stamp.size)?.to_hex().to_string();
    if Stamp::of(&file.metadata()?) != stamp {
        return Err(io::Error::other("it was changed while it was being read"));
    }
    if let (Some(true), Some((known, entry))) = (settled, &place) {
        let _ = remember(known, entry, stamp, &hash);
    }
    Ok((file, stamp, hash))
}

/// Remembers the hash of an object that was just put into the cache.
pub(in crate::artifact) fn know_object(path: &Path, known: &Path, hash: &str) {
    let meta = fs::metadata(path).ok().filter(|m| m.len() >= REMEMBERED);
    if let (Some(meta), Some(entry)) = (meta, place(known, path, By::Bytes)) {
        // Not to remember costs time only.
        let _ = remember(known, &entry, Stamp::of(&meta), hash);
    }
}

/// Where a path's entry is.
fn place(known: &Path, path: &Path, by: By) -> Option<PathBuf> {
    let path = fs::canonicalize(path).ok()?;
    let mut name = path.as_os_str().as_bytes().to_vec();
    if by == By::Bytes {
        name.push(0);
    }
    let name = blake3::hash(&name).to_hex();
    Some(known.join(format!("{:.32}.json", name.as_str())))
}

fn recall(entry: &Path, stamp: &Stamp) -> Option<String> {
    let entry: Entry = serde_json::from_slice(&fs::read(entry).ok()?).ok()?;
    let same = entry.format == FORMAT && entry.stamp == *stamp;
    (same && entry.checksum == checksum(&entry.blake3)).then_some(entry.blake3)
}

/// Whether it is an object of the cache that the directory `known` belongs to.
fn is_object(path: &Path, known: &Path) -> bool {
    let cache = known.parent();
    cache.is_some_and(|cache| path.starts_with(cache.join("objects")))
}

/// Whether a file has not been touched for a while. What time it is now, a new file of the cache tells.
fn is_settled(stamp: &Stamp, known: &Path) -> io::Result<bool> {
    fs::create_dir_all(known)?;
    let now = tempfile::tempfile_in(known)?.metadata()?.mtime();
    let touched = stamp.modified.0.max(stamp.changed.0);
    Ok(touched.saturating_add(SETTLED) <= now)
}

fn remember(known: &Path, path: &Path, stamp: Stamp, hash: &str) -> io::Result<()> {
    fs::create_dir_all(known)?;
    if fs::read_dir(known)?.count() > MOST {
        fs::remove_dir_all(known)?;
        fs::create_dir_all(known)?;
    }
    let entry = Entry {
        format: FORMAT,
        stamp,
        blake3: hash.to_owned(),
        checksum: checksum(hash),
    };
    let mut file = tempfile::NamedTempFile::new_in(known)?;
    serde_json::to_writer(&mut file, &entry)?;
    file.write_all(b"\n")?;
    file.persist(path)?;
    Ok(())
}
