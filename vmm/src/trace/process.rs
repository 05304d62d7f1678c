//! A traced process, with the descriptors and mappings that its system calls have created.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{ThreadView, mix};

/// The limit on descriptor numbers.
const DESCRIPTORS_MAX: u64 = 4096;
/// The limit on the shared mappings of a process. An `msync` of any other has no file.
const MAPPINGS_MAX: usize = 4096;
pub(super) const AT_FDCWD: i32 = -100;
const O_DSYNC: u64 = 0x1000;

/// A shared mapping of a file.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct FileMapping {
    pub end: u64,
    /// The address that the start of the file would have.
    pub origin: u64,
    pub file: OpenFile,
    /// The address of its `struct file`, if that is known and on a disk.
    pub kernel_file: Option<u64>,
}

/// An open file or IP socket.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum OpenFile {
    File {
        path: Arc<str>,
        template: u64,
        syncs_writes: bool,
    },
    Socket {
        port: u16,
        is_client: bool,
        /// The other end, if the program has passed or asked for its address.
        #[serde(default)]
        peer: Option<Ipv4Addr>,
    },
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct TracedProcess {
    pub program: Arc<str>,
    pub directory: Arc<str>,
    pub files: Arc<BTreeMap<u32, OpenFile>>,
    /// The shared mappings of files by their start.
    pub mappings: Arc<BTreeMap<u64, FileMapping>>,
    /// See [`KernelView::root`](super::kernel::KernelView::root).
    pub root: u64,
    /// The number of threads, including those that have not run yet.
    pub threads: u32,
    /// The program of an `execve` that has not failed so far.
    pub next_program: Option<Arc<str>>,
}

impl TracedProcess {
    pub fn get(&self, fd: u64) -> Option<&OpenFile> {
        self.files.get(&(fd as u32))
    }

    pub fn set(&mut self, fd: u64, file: Option<OpenFile>) {
        match file {
            Some(file) if fd < DESCRIPTORS_MAX => {
                _ = Arc::make_mut(&mut self.files).insert(fd as u32, file)
            }
            None if self.get(fd).is_some() => {
                _ = Arc::make_mut(&mut self.files).remove(&(fd as u32))
            }
            _ => {}
        }
    }

    pub fn mapped(&self, address: u64) -> Option<&FileMapping> {
        let (_, mapping) = self.mappings.range(..=address).next_back()?;
        (address < mapping.end).then_some(mapping)
    }

    pub fn map(&mut self, start: u64, mapping: FileMapping) {
        self.unmap(start, mapping.end.saturating_sub(start));
        if self.mappings.len() < MAPPINGS_MAX && mapping.file.path().is_some() {
            Arc::make_mut(&mut self.mappings).insert(start, mapping);
        }
    }

    /// Forgets the mappings that start in a range, apart from what extends beyond it.
    pub fn unmap(&mut self, start: u64, length: u64) {
        let until = start.saturating_add(length);
        while let Some((&first, _)) = self.mappings.range(start..until).next() {
            let mappings = Arc::make_mut(&mut self.mappings);
            let rest = mappings.remove(&first).filter(|it| it.end > until);
            mappings.extend(rest.map(|rest| (until, rest)));
        }
    }

    /// Records the port that is passed to `bind` or `connect`.
    pub fn set_port(&mut self, thread: ThreadView<'_>, is_client: bool) -> Option<()> {
        let port = u16::from_be_bytes(thread.bytes(thread.argument(1).wrapping_add(2))?);
        let fd = u64::from(thread.argument(0) as u32);
        if self.get(fd)?.path().is_some() {
            return None;
        }
        let peer = thread.socket_address().filter(|_| is_client);
        let socket = OpenFile::Socket {
            port,
            is_client,
            peer,
        };
        self.set(fd, Some(socket));
        Some(())
    }

    /// Resolves the path in argument `name` against the descriptor in argument `directory`. Symbolic links
    /// are not followed.
    pub fn path(
        &self,
        thread: ThreadView<'_>,
        directory: Option<usize>,
        name: usize,
    ) -> Option<String> {
        let name = thread.string(thread.argument(name));
        let base = match directory.map(|index| thread.argument(index)) {
            _ if name.starts_with('/') => "",
            Some(fd) if fd as i32 != AT_FDCWD => self.get(fd)?.path()?,
            _ => &self.directory,
        };
        let mut parts = Vec::new();
        for part in base.split('/').chain(name.split('/')) {
            match part {
                "" | "." => {}
                ".." => _ = parts.pop(),
                part => parts.push(part),
            }
        }
        Some(format!("/{}", parts.join("/"))).filter(|path| path.len() < super::PATH_MAX)
    }
}

impl OpenFile {
    /// Returns `None` for pseudo-files, and for the files through which programs report to chaosrun.
    pub fn new(path: Option<String>, flags: u64) -> Option<Self> {
        let path = path?;
        let is_under = |prefixes: &[&str]| prefixes.iter().any(|prefix| path.starts_with(prefix));
        if is_under(&["/proc/", "/sys/", "/dev/", "/run/chaosrun/"])
            && !is_under(&["/dev/vd", "/dev/disk/"])
        {
            return None;
        }
        // Words with digits are sequence numbers or temporary names.
        let words = path.split(|letter: char| !letter.is_alphanumeric());
        let stable = words.filter(|word| word.chars().all(char::is_alphabetic));
        Some(Self::File {
            template: stable.flat_map(str::bytes).map(u64::from).fold(0, mix),
            path: path.into(),
            syncs_writes: flags & O_DSYNC != 0,
        })
    }

    pub fn path(&self) -> Option<&Arc<str>> {
        match self {
            Self::File { path, .. } => Some(path),
            Self::Socket { .. } => None,
        }
    }
}
