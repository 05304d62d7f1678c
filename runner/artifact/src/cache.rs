//! The content-addressed artifact cache on disk.
//!
//! ```text
//! <cache>/objects/<blake3>       read-only files, named by content hash
//! <cache>/trees/<blake3>/        an object's directory tree, such as a kernel's modules
//! <cache>/trees/<blake3>.blake3  the hash of that tree, see `trees`
//! <cache>/index/<name>.json      maps a name to an object, its version and its recipe
//! <cache>/known/                 cached hashes of large files, by path
//! <cache>/boots/                 boot snapshots, see `boot_cache`
//! <cache>/ready/                 snapshots of ready clusters, see `disk_cache`
//! <cache>/machines/              machine snapshots of `chaosrun boot`
//! <cache>/logs/<name>.log        the output of the last build
//! <cache>/apt/                   package lists
//! <cache>/build/                 cargo's target directories
//! <cache>/locks/, <cache>/tmp/
//! ```
//! Files are inserted by rename, so readers never see a partial file, and under a lock, so
//! concurrent chaosrun processes build each artifact once.

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::SystemTime;

use chaosrun_files::FileAccess;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use crate::disk_image::{HashMethod, hash_cached, remember_object};
use crate::error::ArtifactError;
use crate::progress::ArtifactProgress;
use trees::VerifiedTrees;

mod trees;

/// The size limit of a cached file, in bytes.
pub(super) const SIZE_LIMIT: u64 = 16 << 30;

/// The version of the index's format; entries of other versions count as absent.
const INDEX_FORMAT: u32 = 1;

/// An index entry, which maps an artifact's name to an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct CacheEntry {
    format: u32,
    pub name: String,
    /// The upstream version, for display.
    pub version: String,
    /// The hash of the build inputs. An entry with another recipe is stale.
    pub recipe: String,
    /// The hexadecimal BLAKE3 hash of the object.
    pub hash: String,
    /// The object's size.
    pub bytes: u64,
    /// Whether the object has an associated directory tree.
    pub tree: bool,
}

/// The output of a build, inside the build's scratch directory.
#[derive(Debug)]
pub(crate) struct ProducedArtifact {
    /// The file that becomes the cache object.
    pub file: PathBuf,
    /// The upstream version, for display.
    pub version: String,
    /// An associated directory tree, such as a kernel's modules.
    pub tree: Option<PathBuf>,
}

/// A cache directory.
#[derive(Debug, Clone)]
pub(super) struct ArtifactCache {
    root: PathBuf,
    verified: VerifiedTrees,
}

/// An exclusive lock on an artifact's name, released on drop.
#[derive(Debug)]
pub(super) struct ArtifactLock {
    _file: File,
}

impl ArtifactCache {
    /// The user's cache: `$XDG_CACHE_HOME/chaosrun`, or `~/.cache/chaosrun`. As the XDG base
    /// directory specification says, a path that is not absolute counts as unset.
    pub(super) fn for_user() -> Result<Self, ArtifactError> {
        // Shared, because one subcommand opens the user's cache several times.
        static VERIFIED: LazyLock<VerifiedTrees> = LazyLock::new(VerifiedTrees::default);
        let absolute = |name: &str| {
            std::env::var_os(name)
                .map(PathBuf::from)
                .filter(|path| path.is_absolute())
        };
        absolute("XDG_CACHE_HOME")
            .or_else(|| absolute("HOME").map(|home| home.join(".cache")))
            .map(|base| Self {
                verified: VERIFIED.clone(),
                ..Self::at(&base.join("chaosrun"))
            })
            .ok_or(ArtifactError::NoCacheHome)
    }

    /// A cache at `root`, which need not exist yet.
    pub(super) fn at(root: &Path) -> Self {
        Self {
            root: root.to_owned(),
            verified: VerifiedTrees::default(),
        }
    }

    /// The root directory.
    pub(super) fn root(&self) -> &Path {
        &self.root
    }

    /// One of the cache's directories, created if it does not exist.
    pub(super) fn directory(&self, name: &str) -> Result<PathBuf, ArtifactError> {
        let path = self.root.join(name);
        fs::create_dir_all(&path).map_err(ArtifactError::io("create", &path))?;
        Ok(path)
    }

    /// The path of the object with this hash, whether or not it exists.
    pub(super) fn object(&self, hash: &str) -> PathBuf {
        self.root.join("objects").join(hash)
    }

    /// The path of the tree associated with the object with this hash.
    pub(super) fn tree(&self, hash: &str) -> PathBuf {
        self.root.join("trees").join(hash)
    }

    /// A scratch directory in the same file system, removed when dropped.
    pub(super) fn scratch(&self, name: &str) -> Result<TempDir, ArtifactError> {
        let parent = self.directory("tmp")?;
        tempfile::Builder::new()
            .prefix(&format!("{name}-"))
            .tempdir_in(&parent)
            .map_err(ArtifactError::io("create a directory in", &parent))
    }

    /// Blocks until it holds the exclusive lock for building the artifact `name`.
    pub(super) fn lock(
        &self,
        name: &str,
        progress: ArtifactProgress,
    ) -> Result<ArtifactLock, ArtifactError> {
        let path = self.directory("locks")?.join(name);
        let failed = |action| ArtifactError::io(action, &path);
        let file = File::create(&path).map_err(failed("create"))?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                let _waiting =
                    progress.spinner(&format!("waiting for another chaosrun process ({name})"));
                file.lock().map_err(failed("lock"))?;
            }
            Err(TryLockError::Error(error)) => return Err(failed("lock")(error)),
        }
        Ok(ArtifactLock { _file: file })
    }

    /// Reads the index entry of a name. Returns `None`, so that the artifact is rebuilt, if the
    /// entry is damaged or has another format, or if its object is missing or modified.
    pub(super) fn entry(&self, name: &str) -> Result<Option<CacheEntry>, ArtifactError> {
        let path = self.root.join("index").join(format!("{name}.json"));
        let text = match fs::read(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(ArtifactError::io("read", &path)(error)),
        };
        let Ok(entry) = serde_json::from_slice::<CacheEntry>(&text) else {
            return Ok(None);
        };
        let plausible = entry.format == INDEX_FORMAT
            && entry.name == name
            && blake3::Hash::from_hex(&entry.hash).is_ok();
        let object = self.object(&entry.hash);
        if !plausible || !object.is_file() || (entry.tree && !self.tree(&entry.hash).is_dir()) {
            return Ok(None);
        }
        // Use the hash cache: hashing a 4 GB root file system takes longer than booting from it.
        let (hash, bytes) = hash_cached(&object, Some(&self.root.join("known")), HashMethod::Bytes)
            .map_err(ArtifactError::io("read", &object))?;
        let intact = (&hash, bytes) == (&entry.hash, entry.bytes);
        Ok(intact.then_some(entry))
    }

    /// The names of all index entries, sorted.
    pub(super) fn names(&self) -> Vec<String> {
        let Ok(files) = fs::read_dir(self.root.join("index")) else {
            return Vec::new();
        };
        let name = |file: fs::DirEntry| {
            let file = file.file_name().into_string().ok()?;
            Some(file.strip_suffix(".json")?.to_owned())
        };
        let mut names: Vec<String> = files.flatten().filter_map(name).collect();
        names.sort();
        names
    }

    /// Moves a file and its optional tree into the cache under `name`. Both must be in a [scratch
    /// directory](Self::scratch) of this cache.
    pub(super) fn insert(
        &self,
        name: &str,
        recipe: &str,
        product: &ProducedArtifact,
    ) -> Result<CacheEntry, ArtifactError> {
        let (hash, bytes) = hash_file(&product.file)?;
        self.directory("objects")?;
        if let Some(tree) = &product.tree {
            self.insert_tree(tree, &self.tree(&hash))?;
        }
        let object = self.object(&hash);
        fs::set_permissions(&product.file, Permissions::from_mode(0o444))
            .map_err(ArtifactError::io("change", &product.file))?;
        fs::rename(&product.file, &object).map_err(ArtifactError::io("create", &object))?;
        remember_object(&object, &self.root.join("known"), &hash);
        let entry = CacheEntry {
            format: INDEX_FORMAT,
            name: name.to_owned(),
            version: product.version.clone(),
            recipe: recipe.to_owned(),
            hash,
            bytes,
            tree: product.tree.is_some(),
        };
        self.write_entry(&entry)?;
        Ok(entry)
    }

    /// Marks the artifact `used` as recently used. Then evicts the least recently used entries
    /// whose names begin with `start`, until they total at most `max_bytes`. Never evicts `used`,
    /// and ignores errors.
    pub(super) fn evict(&self, start: &str, used: &str, max_bytes: u64) {
        let place = |name: &str| self.root.join("index").join(format!("{name}.json"));
        let touch = |file: File| file.set_modified(now());
        let _ = File::options()
            .append(true)
            .open(place(used))
            .and_then(touch);
        let read =
            |name: &String| serde_json::from_slice::<CacheEntry>(&fs::read(place(name)).ok()?).ok();
        let (mut own, others): (Vec<CacheEntry>, Vec<CacheEntry>) = (self.names().iter())
            .filter_map(read)
            .partition(|entry| entry.name.starts_with(start));
        let when =
            |entry: &CacheEntry| fs::metadata(place(&entry.name)).and_then(|data| data.modified());
        own.sort_by_key(|entry| std::cmp::Reverse(when(entry).ok()));
        let mut sum = 0;
        let stays = |entry: &CacheEntry| {
            sum += entry.bytes;
            if entry.tree {
                sum += size_of(&self.tree(&entry.hash), &mut BTreeSet::new());
            }
            sum <= max_bytes || entry.name == used
        };
        let (stay, go): (Vec<CacheEntry>, Vec<CacheEntry>) = own.into_iter().partition(stays);
        for entry in go {
            tracing::debug!(name = %entry.name, "evicting artifact");
            let _ = fs::remove_file(place(&entry.name));
            let mut left = others.iter().chain(&stay);
            if left.all(|other| other.hash != entry.hash) {
                let _ = fs::remove_file(self.object(&entry.hash));
                trees::remove(&self.tree(&entry.hash));
            }
        }
    }

    fn write_entry(&self, entry: &CacheEntry) -> Result<(), ArtifactError> {
        let index = self.directory("index")?;
        let path = index.join(format!("{}.json", entry.name));
        chaosrun_files::replace(&path, FileAccess::Private, |out| {
            serde_json::to_writer_pretty(&mut *out, entry)?;
            out.write_all(b"\n")
        })
        .map_err(ArtifactError::io("write", &path))
    }

    /// Removes everything and returns the number of bytes freed. Lock files stay, because another
    /// process may be waiting on one. The caller holds the locks of the known kernels.
    pub(super) fn clean(&self) -> Result<u64, ArtifactError> {
        let (mut freed, mut seen) = (0, BTreeSet::new());
        // Remove the index first, so that an interrupted clean leaves only unreferenced files.
        for part in [
            "index", "known", "objects", "trees", "boots", "ready", "machines", "tmp", "apt",
            "build", "logs", "images",
        ] {
            let path = self.root.join(part);
            freed += size_of(&path, &mut seen);
            match fs::remove_dir_all(&path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(ArtifactError::io("remove", &path)(error));
                }
                _ => {}
            }
        }
        Ok(freed)
    }
}

/// The hexadecimal BLAKE3 hash of a file, and its size in bytes.
///
/// # Errors
/// The file cannot be read or has more than [`SIZE_LIMIT`] bytes.
pub(super) fn hash_file(path: &Path) -> Result<(String, u64), ArtifactError> {
    let file = File::open(path).map_err(ArtifactError::io("read", path))?;
    let size = file
        .metadata()
        .map_err(ArtifactError::io("read", path))?
        .len();
    if size > SIZE_LIMIT {
        return Err(ArtifactError::TooLarge {
            path: path.to_owned(),
            size,
            limit: SIZE_LIMIT,
        });
    }
    let mut hasher = blake3::Hasher::new();
    hasher
        .update_reader(file.take(SIZE_LIMIT))
        .map_err(ArtifactError::io("read", path))?;
    Ok((hasher.finalize().to_hex().to_string(), hasher.count()))
}

#[allow(
    clippy::disallowed_methods,
    reason = "the host's time only decides eviction order and whether a Release file has expired"
)]
pub(super) fn now() -> SystemTime {
    SystemTime::now()
}

/// The total size of the files below `path`. Hard links count once, symbolic links are not
/// followed, and unreadable entries count as 0.
fn size_of(path: &Path, seen: &mut BTreeSet<(u64, u64)>) -> u64 {
    let Ok(metadata) = fs::symlink_metadata(path) else {
        return 0;
    };
    if !metadata.is_dir() {
        let counts = metadata.nlink() == 1 || seen.insert((metadata.dev(), metadata.ino()));
        return if counts { metadata.len() } else { 0 };
    }
    let Ok(children) = fs::read_dir(path) else {
        return 0;
    };
    children
        .flatten()
        .map(|child| size_of(&child.path(), seen))
        .sum()
}
