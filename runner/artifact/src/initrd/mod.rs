//! A builder for initial RAM disks (initrds): the cpio archive that Linux unpacks as its first root
//! file system.
//!
//! The output is reproducible: all files have the same mtime, the owner defaults to root, inode
//! numbers are sequential, and entries are sorted by path. Hard links are preserved, so their
//! content is stored once in the archive and in the guest's memory.

use std::collections::BTreeMap;

mod cpio;
mod error;
mod layers;
mod path;
mod scripts;
mod tree;

#[cfg(test)]
mod tests;

pub use error::InitrdError;

use path::CleanPath;
pub(crate) use scripts::normalize_script;
pub(crate) use tree::is_linked;

/// The mtime of all files: 2023-01-01T00:00:00Z, in Unix seconds. Nodes boot a year later. It is
/// not 0, because ZIP cannot store dates before 1980.
pub(crate) const MTIME: u32 = 1_672_531_200;

/// The size limit of an initrd, in bytes before compression.
pub(crate) const SIZE_LIMIT: u64 = 2 << 30;

/// The size limit of a root disk's tree, in bytes. The host holds the whole tree in memory while it
/// builds the disk.
pub(crate) const DISK_LIMIT: u64 = 8 << 30;

/// The type and content of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FsNode {
    /// A directory.
    Directory,
    /// A regular file with its content.
    File(Vec<u8>),
    /// A symbolic link with its target, which need not exist.
    Symlink(Vec<u8>),
    /// A character device.
    CharDevice {
        /// The major number.
        major: u32,
        /// The minor number.
        minor: u32,
    },
    /// A block device.
    BlockDevice {
        /// The major number.
        major: u32,
        /// The minor number.
        minor: u32,
    },
    /// A named pipe.
    Fifo,
}

/// A file with its permission bits (the low 12 bits of a mode) and its link count, `names`.
#[derive(Debug, Clone)]
pub(crate) struct Inode {
    pub(crate) mode: u32,
    /// The user and group IDs.
    pub(crate) owner: (u32, u32),
    pub(crate) node: FsNode,
    pub(crate) names: u32,
    /// The modification time in Unix seconds. Only EROFS stores it and the extended attributes.
    pub(crate) mtime: u64,
    pub(crate) xattrs: BTreeMap<Vec<u8>, Vec<u8>>,
}

/// An inode number within an [`Initrd`].
type Number = u32;

/// An in-memory file system tree that can be written as an initrd.
#[derive(Debug, Clone)]
pub struct Initrd {
    /// Keyed by path without a leading slash. Bytewise order puts a directory before its entries.
    entries: BTreeMap<CleanPath, Number>,
    inodes: BTreeMap<Number, Inode>,
    /// The next inode number. The cpio writer renumbers inodes.
    next: Number,
    /// An upper bound of the archive's size: contents, paths and record overhead.
    size: u64,
    /// Inodes with a lower number belong to the lower layer; see [`Initrd::start_overlay`].
    lower_layer_end: Number,
    /// The limit of `size`.
    limit: u64,
}

impl Default for Initrd {
    fn default() -> Self {
        Self {
            entries: BTreeMap::new(),
            inodes: BTreeMap::new(),
            next: 0,
            size: 0,
            lower_layer_end: 0,
            limit: SIZE_LIMIT,
        }
    }
}

impl Initrd {
    /// An empty file system.
    pub fn new() -> Self {
        Self::default()
    }

    /// An empty file system with the larger size limit of a root disk.
    pub(crate) fn for_disk() -> Self {
        Self::with_limit(DISK_LIMIT)
    }

    /// An empty tree that holds at most `limit` bytes.
    pub(crate) fn with_limit(limit: u64) -> Self {
        Self {
            limit,
            ..Self::default()
        }
    }

    /// Refuses a file that exceeds the limit by itself, before its content is read.
    pub(crate) fn check_file_size(&self, path: &[u8], bytes: u64) -> Result<(), InitrdError> {
        match bytes <= self.limit {
            true => Ok(()),
            false => Err(InitrdError::TooLarge {
                path: CleanPath::new(path)?.to_string(),
                limit: self.limit,
            }),
        }
    }

    /// Adds `node` at `path`, replacing any existing entry, and creates missing parent directories
    /// with mode 0755. A leading slash is ignored. Only the low 12 bits of `mode` are used.
    ///
    /// # Errors
    /// The path is malformed, has a parent that is not a directory, or would replace a directory
    /// with a file or the reverse; or the archive exceeds its size limit.
    pub fn add(
        &mut self,
        path: impl AsRef<[u8]>,
        mode: u32,
        node: FsNode,
    ) -> Result<(), InitrdError> {
        let path = CleanPath::new(path.as_ref())?;
        if let FsNode::Symlink(target) = &node {
            path::check_target(&path, target)?;
        }
        for parent in path.parents() {
            self.require_directory(parent)?;
        }
        self.put_new(path, mode & 0o7777, node)
    }

    /// Adds `path` as a hard link to `target`. Replacing one of the names later does not affect the
    /// others.
    ///
    /// # Errors
    /// See [`add`](Self::add). Also fails if `target` is missing, a directory or a symbolic link,
    /// which the format cannot link.
    pub fn link(
        &mut self,
        path: impl AsRef<[u8]>,
        target: impl AsRef<[u8]>,
    ) -> Result<(), InitrdError> {
        let path = CleanPath::new(path.as_ref())?;
        let target = CleanPath::new(target.as_ref())?;
        let number = self.entries.get(&target).copied();
        let linkable =
            |inode: &Inode| !matches!(inode.node, FsNode::Directory | FsNode::Symlink(_));
        let Some(number) = number.filter(|number| self.inodes.get(number).is_some_and(linkable))
        else {
            return Err(InitrdError::BadLink {
                path: path.to_string(),
                target: target.to_string(),
            });
        };
        for parent in path.parents() {
            self.require_directory(parent)?;
        }
        if self.entries.get(&path) == Some(&number) {
            return Ok(());
        }
        self.put(path, number, 0)
    }

    /// Whether `path` exists. Symbolic links are not followed.
    pub fn contains(&self, path: impl AsRef<[u8]>) -> bool {
        CleanPath::new(path.as_ref()).is_ok_and(|path| self.entries.contains_key(&path))
    }

    /// Resolves symbolic links in the parent components of a path, so `/bin/sh` becomes
    /// `usr/bin/sh` if `/bin` links to `usr/bin`. The last component is not followed.
    pub(crate) fn resolve(&self, path: &str) -> String {
        let mut place = path.trim_matches('/').to_owned();
        // As many links as Linux follows.
        for _ in 0..40 {
            let mut ends = place.match_indices('/').map(|(end, _)| end);
            let link = ends.find_map(|end| {
                let inode = self.at(&CleanPath::new(&place.as_bytes()[..end]).ok()?)?;
                match &inode.node {
                    FsNode::Symlink(target) => Some((end, String::from_utf8(target.clone()).ok()?)),
                    _ => None,
                }
            });
            let Some((end, target)) = link else {
                break;
            };
            let mut parts: Vec<&str> = match target.starts_with('/') {
                true => Vec::new(),
                false => place[..end].split('/').rev().skip(1).collect(),
            };
            parts.reverse();
            for part in target.split('/').chain(place[end..].split('/')) {
                match part {
                    "" | "." => {}
                    ".." => drop(parts.pop()),
                    part => parts.push(part),
                }
            }
            place = parts.join("/");
        }
        place
    }

    /// The content of the regular file at `path`, if there is one. Symbolic links are not followed.
    pub fn content(&self, path: impl AsRef<[u8]>) -> Option<&[u8]> {
        let inode = self.at(&CleanPath::new(path.as_ref()).ok()?)?;
        match &inode.node {
            FsNode::File(content) => Some(content),
            _ => None,
        }
    }

    /// Adds a regular file.
    ///
    /// # Errors
    /// See [`add`](Self::add).
    pub fn file(
        &mut self,
        path: impl AsRef<[u8]>,
        mode: u32,
        content: impl Into<Vec<u8>>,
    ) -> Result<(), InitrdError> {
        self.add(path, mode, FsNode::File(content.into()))
    }

    /// Adds a symbolic link.
    ///
    /// # Errors
    /// See [`add`](Self::add).
    pub fn symlink(
        &mut self,
        path: impl AsRef<[u8]>,
        target: impl Into<Vec<u8>>,
    ) -> Result<(), InitrdError> {
        self.add(path, 0o777, FsNode::Symlink(target.into()))
    }

    /// Adds `/dev/console`, which Linux opens for PID 1. Without it, that process has no standard
    /// output until it mounts devtmpfs.
    ///
    /// # Errors
    /// See [`add`](Self::add).
    pub fn console(&mut self) -> Result<(), InitrdError> {
        self.add(
            "dev/console",
            0o600,
            FsNode::CharDevice { major: 5, minor: 1 },
        )
    }

    /// An estimate of the guest memory that the unpacked file system takes, in bytes: whole pages
    /// for each file's content, plus the kernel's per-inode overhead.
    pub fn unpacked_size(&self) -> u64 {
        const PAGE: u64 = 4096;
        const INODE: u64 = 1024;
        let lengths = self.inodes.values().map(Inode::length);
        lengths
            .map(|length| length.next_multiple_of(PAGE) + INODE)
            .sum()
    }

    /// Writes the cpio archive. It is not compressed, because decompression costs a guest about a hundred
    /// instructions per byte.
    pub fn build(&self) -> Vec<u8> {
        let entries = self
            .entries
            .iter()
            .filter_map(|(path, number)| Some((path.as_ref(), *number, self.inodes.get(number)?)));
        cpio::write(entries)
    }

    /// The inode at `path`.
    fn at(&self, path: &CleanPath) -> Option<&Inode> {
        self.inodes.get(self.entries.get(path)?)
    }

    /// Creates the directory `path` unless it exists.
    fn require_directory(&mut self, path: CleanPath) -> Result<(), InitrdError> {
        match self.at(&path) {
            None => self.put_new(path, 0o755, FsNode::Directory),
            Some(inode) if inode.node == FsNode::Directory => Ok(()),
            Some(_) => Err(InitrdError::Conflict {
                path: path.to_string(),
            }),
        }
    }

    /// Creates a new inode at `path`.
    fn put_new(&mut self, path: CleanPath, mode: u32, node: FsNode) -> Result<(), InitrdError> {
        let number = self.next;
        self.next += 1;
        let inode = Inode::new(mode, node);
        let length = inode.length();
        self.inodes.insert(number, inode);
        self.put(path, number, length)
            .inspect_err(|_| drop(self.inodes.remove(&number)))
    }

    /// Links an inode at `path`, replacing any existing entry. `length` is the size of the content
    /// that this adds to the archive.
    fn put(&mut self, path: CleanPath, number: Number, length: u64) -> Result<(), InitrdError> {
        let is_directory = |inode: &Inode| inode.node == FsNode::Directory;
        let new = self.inodes.get(&number).is_some_and(is_directory);
        let own = path.as_ref().len() as u64 + cpio::OVERHEAD;
        let before = match self.at(&path) {
            Some(old) if is_directory(old) != new => {
                return Err(InitrdError::Conflict {
                    path: path.to_string(),
                });
            }
            // The content stays while it has another link.
            Some(old) if old.names > 1 => own,
            Some(old) => own + old.length(),
            None => 0,
        };
        let size = (self.size - before).saturating_add(own + length);
        if size > self.limit {
            return Err(InitrdError::TooLarge {
                path: path.to_string(),
                limit: self.limit,
            });
        }
        self.size = size;
        if let Some(old) = self.entries.insert(path, number) {
            self.unlink(old);
        }
        if let Some(inode) = self.inodes.get_mut(&number) {
            inode.names += 1;
        }
        Ok(())
    }

    /// Decrements an inode's link count, and drops the inode at zero.
    fn unlink(&mut self, number: Number) {
        if let Some(inode) = self.inodes.get_mut(&number) {
            inode.names -= 1;
            if inode.names == 0 {
                self.inodes.remove(&number);
            }
        }
    }
}

impl Inode {
    pub(crate) fn new(mode: u32, node: FsNode) -> Self {
        Self {
            mode,
            owner: (0, 0),
            node,
            names: 0,
            mtime: MTIME.into(),
            xattrs: BTreeMap::new(),
        }
    }

    /// The size of the content in the archive, in bytes.
    fn length(&self) -> u64 {
        match &self.node {
            FsNode::File(content) | FsNode::Symlink(content) => content.len() as u64,
            _ => 0,
        }
    }
}
