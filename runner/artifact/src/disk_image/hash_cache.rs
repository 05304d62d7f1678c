//! Hashes of files that have been hashed before.
//!
//! For each path a file in the cache's directory `known` has the hash and the file's [`FileStamp`]: device,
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

use super::FileStamp;
use super::hash::hash_content;

/// How long a file must not have been touched, in seconds. The coarsest clock, FAT's, has steps of 2 s.
const RACY_SECONDS: i64 = 3;

/// Files that are smaller are hashed in no time.
const CACHED_BYTES_MIN: u64 = 8 << 20;

/// With more files than these the memory is begun anew.
const ENTRIES_MAX: usize = 4096;

/// The version of an entry's format; others count as absent.
const FORMAT: u32 = 2;

/// What is remembered of a file.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct HashCacheEntry {
    format: u32,
    stamp: FileStamp,
    blake3: String,
    /// The hash of `blake3`, in which a flipped bit would otherwise go unnoticed.
    checksum: String,
}

fn checksum(hash: &str) -> String {
    blake3::hash(hash.as_bytes()).to_hex().to_string()
}

/// How a content is hashed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HashMethod {
    /// As that of a disk, whose holes count nothing.
    Blocks,
    /// BLAKE3 of all bytes.
    Bytes,
}

impl HashMethod {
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
pub(crate) fn hash_cached(
    path: &Path,
    cache_dir: Option<&Path>,
    method: HashMethod,
) -> io::Result<(String, u64)> {
    let (_, stamp, hash) = open(path, cache_dir, method)?;
    Ok((hash, stamp.size))
}

/// Opens a file and tells its hash, which the directory `known` may have.
///
/// # Errors
/// The file can't be read, is no regular file, or is being changed.
pub(super) fn open(
    path: &Path,
    cache_dir: Option<&Path>,
    method: HashMethod,
) -> io::Result<(File, FileStamp, String)> {
    let file = File::open(path)?;
    let meta = file.metadata()?;
    if !meta.is_file() {
        return Err(io::Error::other("it is not a file"));
    }
    let stamp = FileStamp::of(&meta);
    let place = cache_dir
        .filter(|_| stamp.size >= CACHED_BYTES_MIN)
        .and_then(|cache_dir| Some((cache_dir, entry_path(cache_dir, path, method)?)));
    if let Some(hash) = place.as_ref().and_then(|(_, entry)| lookup(entry, &stamp)) {
        return Ok((file, stamp, hash));
    }
    // Not to remember costs time only, so what goes wrong with it is of no account.
    let settled = place.as_ref().and_then(|(cache_dir, _)| {
        Some(is_object(path, cache_dir) || is_old_enough(&stamp, cache_dir).ok()?)
    });
    let hash = method.hash(&file, stamp.size)?.to_hex().to_string();
    if FileStamp::of(&file.metadata()?) != stamp {
        return Err(io::Error::other("it was changed while it was being read"));
    }
    if let (Some(true), Some((cache_dir, entry))) = (settled, &place) {
        let _ = remember(cache_dir, entry, stamp, &hash);
    }
    Ok((file, stamp, hash))
}

/// Remembers the hash of an object that was just put into the cache.
pub(crate) fn remember_object(path: &Path, cache_dir: &Path, hash: &str) {
    let meta = fs::metadata(path)
        .ok()
        .filter(|m| m.len() >= CACHED_BYTES_MIN);
    if let (Some(meta), Some(entry)) = (meta, entry_path(cache_dir, path, HashMethod::Bytes)) {
        // Not to remember costs time only.
        let _ = remember(cache_dir, &entry, FileStamp::of(&meta), hash);
    }
}

/// Where a path's entry is.
fn entry_path(cache_dir: &Path, path: &Path, method: HashMethod) -> Option<PathBuf> {
    let path = fs::canonicalize(path).ok()?;
    let mut name = path.as_os_str().as_bytes().to_vec();
    if method == HashMethod::Bytes {
        name.push(0);
    }
    let name = blake3::hash(&name).to_hex();
    Some(cache_dir.join(format!("{:.32}.json", name.as_str())))
}

fn lookup(entry: &Path, stamp: &FileStamp) -> Option<String> {
    let entry: HashCacheEntry = serde_json::from_slice(&fs::read(entry).ok()?).ok()?;
    let same = entry.format == FORMAT && entry.stamp == *stamp;
    (same && entry.checksum == checksum(&entry.blake3)).then_some(entry.blake3)
}

/// Whether it is an object of the cache that the directory `known` belongs to.
fn is_object(path: &Path, cache_dir: &Path) -> bool {
    let cache = cache_dir.parent();
    cache.is_some_and(|cache| path.starts_with(cache.join("objects")))
}

/// Whether a file has not been touched for a while. What time it is now, a new file of the cache tells.
fn is_old_enough(stamp: &FileStamp, cache_dir: &Path) -> io::Result<bool> {
    fs::create_dir_all(cache_dir)?;
    let now = tempfile::tempfile_in(cache_dir)?.metadata()?.mtime();
    let touched = stamp.modified.0.max(stamp.changed.0);
    Ok(touched.saturating_add(RACY_SECONDS) <= now)
}

fn remember(cache_dir: &Path, path: &Path, stamp: FileStamp, hash: &str) -> io::Result<()> {
    fs::create_dir_all(cache_dir)?;
    if fs::read_dir(cache_dir)?.count() > ENTRIES_MAX {
        fs::remove_dir_all(cache_dir)?;
        fs::create_dir_all(cache_dir)?;
    }
    let entry = HashCacheEntry {
        format: FORMAT,
        stamp,
        blake3: hash.to_owned(),
        checksum: checksum(hash),
    };
    let mut file = tempfile::NamedTempFile::new_in(cache_dir)?;
    serde_json::to_writer(&mut file, &entry)?;
    file.write_all(b"\n")?;
    file.persist(path)?;
    Ok(())
}
