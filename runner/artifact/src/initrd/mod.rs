//! Initial RAM disks: the archive that Linux unpacks as its first root file system.
//!
//! The same entries give the same bytes, whoever builds them and whenever: all files were changed last at one
//! time, owners are root unless somebody says otherwise, inode numbers count up, and entries are sorted by
//! path.
//! Several names of one file, which are hard links, stay that: the content is in the archive and in
//! the guest's memory once.

use std::collections::BTreeMap;

mod compress;
mod cpio;
mod error;
mod layers;
mod path;
mod scripts;
mod tree;

#[cfg(test)]
mod tests;

pub use compress::Compression;
pub use error::InitrdError;

use path::CleanPath;
pub(crate) use scripts::normalize_script;
pub(crate) use tree::is_linked;

/// When all files were changed last: 2023-01-01T00:00:00Z, in Unix seconds. Nodes begin a year later. Files
/// from before 1980 can't be put into ZIP archives.
pub(crate) const MTIME: u32 = 1_672_531_200;

/// The largest archive that is built, in bytes before compression.
pub(crate) const SIZE_LIMIT: u64 = 2 << 30;

/// The largest tree that is put on a disk, in bytes. The host has it in memory once, when that is done.
pub(crate) const DISK_LIMIT: u64 = 8 << 30;

/// What is at a path.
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

/// A node with its permission bits (the low 12 bits of a mode), and how many paths it is at.
#[derive(Debug, Clone)]
pub(crate) struct Inode {
    pub(crate) mode: u32,
    /// The numbers of the user and the group that it belongs to.
    pub(crate) owner: (u32, u32),
    pub(crate) node: FsNode,
    names: u32,
}

/// Which inode is at a path.
type Number = u32;

/// An initial RAM disk under construction.
#[derive(Debug, Clone)]
pub struct Initrd {
    /// By path without a leading slash, as bytes; so a directory comes before what is in it.
    entries: BTreeMap<CleanPath, Number>,
    inodes: BTreeMap<Number, Inode>,
    /// The number of the next inode; archives have numbers of their own.
    next: Number,
    /// The sum of the lengths of all contents and paths.
    size: u64,
    /// What has a lower number is in a file system below this one, see [`Initrd::start_overlay`].
    lower_layer_end: Number,
    /// The most that `size` may be.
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

    /// An empty file system for a disk, where more has room.
    pub(crate) fn for_disk() -> Self {
        Self {
            limit: DISK_LIMIT,
            ..Self::default()
        }
    }

    /// Adds `node` at `path`, and the directories above it (with mode 0755) as far as they are
    /// missing. A leading slash makes no difference. `mode` counts as far as its low 12 bits. What
    /// was at the path before is replaced.
    ///
    /// # Errors
    /// The path is malformed, leads through something that is not a directory, or would replace
    /// a directory by something else or the reverse; or the archive gets too large.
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

    /// Adds another name, `path`, for what is at `target`: a hard link. Replacing what is at one of
    /// the names later does not change what is at the others.
    ///
    /// # Errors
    /// Those of [`add`](Self::add); nothing is at `target`, or a directory or a symbolic link is, of
    /// which the format knows no second name.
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

    /// Whether something is at this very path; links are not followed.
    pub fn contains(&self, path: impl AsRef<[u8]>) -> bool {
        CleanPath::new(path.as_ref()).is_ok_and(|path| self.entries.contains_key(&path))
    }

    /// Where a path leads if the links of directories on the way are followed, as in `/bin/sh` where `/bin`
    /// is a link to `usr/bin`. What is at its end is not followed.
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

    /// What is in the regular file at this very path; none if there is something else or nothing.
    pub fn content(&self, path: impl AsRef<[u8]>) -> Option<&[u8]> {
        let inode = self.at(&CleanPath::new(path.as_ref()).ok()?)?;
        match &inode.node {
            FsNode::File(content) => Some(content),
            _ => None,
        }
    }

    /// Adds a regular file. See [`add`](Self::add).
    ///
    /// # Errors
    /// Those of [`add`](Self::add).
    pub fn file(
        &mut self,
        path: impl AsRef<[u8]>,
        mode: u32,
        content: impl Into<Vec<u8>>,
    ) -> Result<(), InitrdError> {
        self.add(path, mode, FsNode::File(content.into()))
    }

    /// Adds a symbolic link. See [`add`](Self::add).
    ///
    /// # Errors
    /// Those of [`add`](Self::add).
    pub fn symlink(
        &mut self,
        path: impl AsRef<[u8]>,
        target: impl Into<Vec<u8>>,
    ) -> Result<(), InitrdError> {
        self.add(path, 0o777, FsNode::Symlink(target.into()))
    }

    /// Adds `/dev/console`, which Linux opens for the first process; without it the process has no
    /// standard output until it mounts devtmpfs.
    ///
    /// # Errors
    /// Those of [`add`](Self::add).
    pub fn console(&mut self) -> Result<(), InitrdError> {
        self.add(
            "dev/console",
            0o600,
            FsNode::CharDevice { major: 5, minor: 1 },
        )
    }

    /// How many bytes of memory the file system takes once it is unpacked: whole pages for each content, and
    /// what the kernel remembers of each file.
    pub fn unpacked_size(&self) -> u64 {
        const PAGE: u64 = 4096;
        const INODE: u64 = 1024;
        let lengths = self.inodes.values().map(Inode::length);
        lengths
            .map(|length| length.next_multiple_of(PAGE) + INODE)
            .sum()
    }

    /// The archive, compressed.
    ///
    /// # Errors
    /// A compressor fails.
    pub fn build(&self, compression: Compression) -> Result<Vec<u8>, InitrdError> {
        let entries = self
            .entries
            .iter()
            .filter_map(|(path, number)| Some((path.as_ref(), *number, self.inodes.get(number)?)));
        compression.apply(cpio::write(entries))
    }

    /// What is at a path.
    fn at(&self, path: &CleanPath) -> Option<&Inode> {
        self.inodes.get(self.entries.get(path)?)
    }

    /// Makes sure that there is a directory at `path`.
    fn require_directory(&mut self, path: CleanPath) -> Result<(), InitrdError> {
        match self.at(&path) {
            None => self.put_new(path, 0o755, FsNode::Directory),
            Some(inode) if inode.node == FsNode::Directory => Ok(()),
            Some(_) => Err(InitrdError::Conflict {
                path: path.to_string(),
            }),
        }
    }

    /// Puts an inode that nothing else has at `path`.
    fn put_new(&mut self, path: CleanPath, mode: u32, node: FsNode) -> Result<(), InitrdError> {
        let number = self.next;
        self.next += 1;
        let inode = Inode {
            mode,
            owner: (0, 0),
            node,
            names: 0,
        };
        let length = inode.length();
        self.inodes.insert(number, inode);
        self.put(path, number, length)
            .inspect_err(|_| drop(self.inodes.remove(&number)))
    }

    /// Gives an inode the name `path`, in place of what is there; `length` is that of content which
    /// the archive does not have yet.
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
            // The content stays as long as it has another name.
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

    /// Takes one of its names from an inode, and drops it if that was the last.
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
    /// The bytes of the content in the archive.
    fn length(&self) -> u64 {
        match &self.node {
            FsNode::File(content) | FsNode::Symlink(content) => content.len() as u64,
            _ => 0,
        }
    }
}
