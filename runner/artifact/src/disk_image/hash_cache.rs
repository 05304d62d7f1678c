//! A cache of the hashes of large files, keyed by path and validated by file metadata.
//!
//! For each path, an entry in the cache's directory `known` stores the hash and a [`FileStamp`]:
//! device, inode, size and timestamps. An unchanged stamp implies unchanged content, except in the
//! case that git calls racy: two writes within one tick of the file system's clock leave the same
//! stamp. So a hash is cached only if the file was a few seconds old when hashing began, or is a
//! read-only object of the artifact cache. Writes through `mmap`, as by a virtual machine that
//! still uses the image, may not update the timestamps until writeback. Such a writer must have
//! exited.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use chaosrun_files::FileAccess;
use serde::{Deserialize, Serialize};

use super::hash::hash_content;
use super::stamp::FileStamp;

/// The minimum age of a file whose hash is cached, in seconds. The coarsest timestamps, FAT's, have
/// a resolution of 2 s.
const RACY_SECONDS: i64 = 3;

/// Smaller files are cheap enough to hash every time.
const CACHED_BYTES_MIN: u64 = 8 << 20;

/// The cache is cleared when it has more entries than this.
const ENTRIES_MAX: usize = 4096;

/// The version of the entry format. Entries of other versions count as misses.
const FORMAT: u32 = 2;

/// The cached hash of one file.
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

/// The algorithm that hashes a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HashMethod {
    /// The disk image hash, which skips holes.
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

/// The hexadecimal hash of a file, and its size in bytes. Uses the hash cache in `cache_dir`, if
/// given.
///
/// # Errors
/// The file cannot be read or is not a regular file.
pub(crate) fn hash_cached(
    path: &Path,
    cache_dir: Option<&Path>,
    method: HashMethod,
) -> io::Result<(String, u64)> {
    let (_, stamp, hash) = open(path, cache_dir, method)?;
    Ok((hash, stamp.size))
}

/// Opens a file and returns it with its stamp and hash. Uses the hash cache in `cache_dir`, if
/// given.
///
/// # Errors
/// The file cannot be read, is not a regular file, or changes while it is hashed.
pub(super) fn open(
    path: &Path,
    cache_dir: Option<&Path>,
    method: HashMethod,
) -> io::Result<(File, FileStamp, String)> {
    let file = File::open(path)?;
    let meta = file.metadata()?;
    if !meta.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    let stamp = FileStamp::of(&meta);
    let place = cache_dir
        .filter(|_| stamp.size >= CACHED_BYTES_MIN)
        .and_then(|cache_dir| Some((cache_dir, entry_path(cache_dir, path, method)?)));
    if let Some(hash) = place.as_ref().and_then(|(_, entry)| lookup(entry, &stamp)) {
        return Ok((file, stamp, hash));
    }
    // Errors of the cache are ignored: a missing entry only costs time.
    let settled = place.as_ref().and_then(|(cache_dir, _)| {
        Some(is_object(path, cache_dir) || is_old_enough(&stamp, cache_dir).ok()?)
    });
    let hash = method.hash(&file, stamp.size)?.to_hex().to_string();
    if FileStamp::of(&file.metadata()?) != stamp {
        return Err(io::Error::other("the file changed while it was being read"));
    }
    if let (Some(true), Some((cache_dir, entry))) = (settled, &place) {
        let _ = remember(cache_dir, entry, stamp, &hash);
    }
    Ok((file, stamp, hash))
}

/// Caches the hash of an object that was just inserted into the artifact cache.
pub(crate) fn remember_object(path: &Path, cache_dir: &Path, hash: &str) {
    let meta = fs::metadata(path)
        .ok()
        .filter(|m| m.len() >= CACHED_BYTES_MIN);
    if let (Some(meta), Some(entry)) = (meta, entry_path(cache_dir, path, HashMethod::Bytes)) {
        // A missing entry only costs time.
        let _ = remember(cache_dir, &entry, FileStamp::of(&meta), hash);
    }
}

/// The location of the cache entry for `path` and `method`.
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

/// Whether `path` is an object of the artifact cache that contains `cache_dir`.
fn is_object(path: &Path, cache_dir: &Path) -> bool {
    let cache = cache_dir.parent();
    cache.is_some_and(|cache| path.starts_with(cache.join("objects")))
}

/// Whether a file is older than [`RACY_SECONDS`]. The current time is taken from a new file in the
/// cache.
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
    chaosrun_files::replace(path, FileAccess::Private, |out| {
        serde_json::to_writer(&mut *out, &entry)?;
        out.write_all(b"\n")
    })
}
