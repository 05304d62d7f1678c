//! Size-bounded cache directories with least-recently-used eviction, for files that can be
//! recomputed.
//!
//! Files are inserted by rename, so concurrent processes never read a partial file.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use chaosrun_files::{FileAccess, PARTIAL_PREFIX};

use crate::cache::now;
use crate::error::ArtifactError;
use crate::store::ArtifactStore;

/// The age at which a partial file, left by a killed writer, is removed.
const STALE_PART_AGE: Duration = Duration::from_secs(3600);

/// A directory of files by name, with a total size limit and least-recently-used eviction.
#[derive(Debug)]
pub struct DiskCache {
    dir: PathBuf,
    /// The extension of the cached files.
    suffix: &'static str,
    /// The total size limit.
    max_bytes: u64,
}

/// The number and total size of the files in a [`DiskCache`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CacheUsage {
    /// The number of files.
    pub count: usize,
    /// Their total size.
    pub bytes: u64,
}

impl DiskCache {
    /// Opens the subdirectory `dir` of a store, for files with the extension `suffix` that total at
    /// most `max_bytes`.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub(super) fn open(
        store: &ArtifactStore,
        dir: &str,
        suffix: &'static str,
        max_bytes: u64,
    ) -> Result<Self, ArtifactError> {
        Ok(Self {
            dir: store.directory(dir)?,
            suffix,
            max_bytes,
        })
    }

    /// Opens the cache of snapshots taken when all nodes of a cluster became ready.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub fn for_ready_snapshots(store: &ArtifactStore) -> Result<Self, ArtifactError> {
        Self::open(store, "ready", "run", 4 << 30)
    }

    /// Opens the cache of machine snapshots that `chaosrun boot` takes at the end of a run.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub fn for_machine_snapshots(store: &ArtifactStore) -> Result<Self, ArtifactError> {
        Self::open(store, "machines", "machine", 2 << 30)
    }

    /// The number and total size of the cached files.
    #[must_use]
    pub fn usage(&self) -> CacheUsage {
        let files = self.files();
        CacheUsage {
            count: files.len(),
            bytes: files.iter().map(|file| file.bytes).sum(),
        }
    }

    /// The path of the file for `name`, whether or not it exists.
    #[must_use]
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name).with_extension(self.suffix)
    }

    /// Reads the file for `name`, or returns `None` on a miss.
    #[must_use]
    pub fn load(&self, name: &str) -> Option<Vec<u8>> {
        let path = self.path(name);
        let bytes = fs::read(&path).ok()?;
        // Mark the file as recently used. A failure only affects the eviction order.
        let _ = File::options()
            .append(true)
            .open(&path)
            .and_then(|file| file.set_modified(now()));
        Some(bytes)
    }

    /// Writes a file, then evicts the least recently used files that exceed the size limit.
    ///
    /// # Errors
    /// The file cannot be written, or is larger than the limit.
    pub fn store(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        if bytes.len() as u64 > self.max_bytes {
            return Err(io::Error::from(io::ErrorKind::FileTooLarge));
        }
        chaosrun_files::replace(&self.path(name), FileAccess::Private, |out| {
            out.write_all(bytes)
        })?;
        let mut files = self.files();
        files.sort_by_key(|file| std::cmp::Reverse(file.used));
        let mut sum = 0;
        for file in files {
            sum += file.bytes;
            // Another process may have removed it.
            if sum > self.max_bytes {
                let _ = fs::remove_file(file.path);
            }
        }
        for file in files_in(&self.dir, |name| name.starts_with(PARTIAL_PREFIX)) {
            if now()
                .duration_since(file.used)
                .is_ok_and(|age| age > STALE_PART_AGE)
            {
                let _ = fs::remove_file(file.path);
            }
        }
        Ok(())
    }

    /// Removes the file for `name`, ignoring errors.
    pub fn remove(&self, name: &str) {
        let _ = fs::remove_file(self.path(name));
    }

    fn files(&self) -> Vec<CachedFile> {
        let suffix = format!(".{}", self.suffix);
        files_in(&self.dir, |name| name.ends_with(&suffix))
    }
}

/// A cached file with its size and time of last use.
struct CachedFile {
    path: PathBuf,
    bytes: u64,
    used: SystemTime,
}

fn files_in(dir: &Path, has_name: impl Fn(&str) -> bool) -> Vec<CachedFile> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let file = |entry: fs::DirEntry| {
        let path = entry.path();
        let metadata = entry.metadata().ok()?;
        let is_one = metadata.is_file() && has_name(entry.file_name().to_str()?);
        is_one.then(|| CachedFile {
            path,
            bytes: metadata.len(),
            used: metadata.modified().unwrap_or(SystemTime::UNIX_EPOCH),
        })
    };
    entries.filter_map(file).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn test_cache() -> (tempfile::TempDir, DiskCache) {
        let dir = tempfile::tempdir().expect("a temporary directory can be created");
        let cache = DiskCache {
            dir: dir.path().to_owned(),
            suffix: "saved",
            max_bytes: 25,
        };
        (dir, cache)
    }

    fn used_at(path: &Path, seconds: u64) {
        let file = File::options().append(true).open(path).unwrap();
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        file.set_modified(time).unwrap();
    }

    #[test]
    fn least_recently_used_files_are_evicted() {
        let (_folder, cache) = test_cache();
        for (name, age) in [("a", 1), ("b", 2)] {
            cache.store(name, &[0; 10]).unwrap();
            used_at(&cache.path(name), age);
        }
        assert_eq!(cache.load("a"), Some(vec![0; 10]));
        cache.store("c", &[1; 10]).unwrap();
        assert_eq!(cache.load("b"), None);
        assert_eq!(cache.load("a"), Some(vec![0; 10]));
        assert_eq!(cache.load("c"), Some(vec![1; 10]));
        let listed = CacheUsage {
            count: 2,
            bytes: 20,
        };
        assert_eq!(cache.usage(), listed);
    }

    #[test]
    fn oversized_and_stale_partial_files_are_dropped() {
        let (dir, cache) = test_cache();
        assert!(cache.store("large", &[0; 26]).is_err());
        assert_eq!(cache.load("large"), None);
        let left = [
            (".chaosrun-partial-old", 1),
            (".chaosrun-partial-new", u64::from(u32::MAX)),
        ];
        for (name, age) in left {
            fs::write(dir.path().join(name), [0; 30]).unwrap();
            used_at(&dir.path().join(name), age);
        }
        cache.store("a", &[0; 5]).unwrap();
        cache.remove("a");
        let left = fs::read_dir(dir.path()).unwrap();
        let left: Vec<_> = left.map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(left, [".chaosrun-partial-new"]);
    }

    #[test]
    fn several_writers_of_one_name_leave_one_whole_file() {
        let (_folder, cache) = test_cache();
        std::thread::scope(|scope| {
            for writer in 0..4 {
                let cache = &cache;
                scope.spawn(move || {
                    for _ in 0..50 {
                        cache.store("a", &[writer; 20]).unwrap();
                        let bytes = cache.load("a").expect("one writer's file exists");
                        assert!(bytes.len() == 20 && bytes.iter().all(|byte| *byte == bytes[0]));
                    }
                });
            }
        });
    }
}
