//! Listing and copying a node's files: through its kernel if it is up, and from its ext4 disks otherwise.

use std::error::Error;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use chaosrun_language::plan::model::{DiskSpec, Filesystem};
use chaosrun_outcome::outcome::event::{NodeLifecycle, RunEventKind};
use chaosrun_outcome::outcome::init_event::InitEvent;
use chaosrun_outcome::outcome::text;
use chaosrun_vmm::disk::VirtualDisk;
use chaosrun_vmm::world::PowerState;
use ext4_view::{Ext4, Ext4Read};
use serde_json::json;
use syscalls::Sysno;

use super::guest_calls::GuestCaller;
use super::threads::QUERY_TIMEOUT_NS;
use super::{DebugError, DebugOutput, DebugSession};

/// The limit on one copy, which is built in memory.
const MAX_BYTES: u64 = 2 << 30;

/// The `st_mode` and size of a file.
type FileStatus = (u32, u64);

pub(super) trait NodeFileSystem {
    fn status(&mut self, path: &Path, follow: bool) -> io::Result<FileStatus>;
    fn read(&mut self, path: &Path) -> io::Result<Vec<u8>>;
    fn read_link(&mut self, path: &Path) -> io::Result<Vec<u8>>;
    fn names(&mut self, path: &Path) -> io::Result<Vec<Vec<u8>>>;

    fn children(&mut self, path: &Path) -> io::Result<Vec<PathBuf>> {
        let mut names = self.names(path)?;
        names.retain(|name| !matches!(&name[..], b"" | b"." | b"..") && !name.contains(&b'/'));
        names.sort();
        Ok(names
            .iter()
            .map(|name| path.join(OsStr::from_bytes(name)))
            .collect())
    }
}

fn bytes_of(path: &Path) -> &[u8] {
    path.as_os_str().as_bytes()
}

fn check_size(bytes: u64) -> io::Result<()> {
    match bytes <= MAX_BYTES {
        true => Ok(()),
        false => Err(io::Error::other("a copy is limited to 2 GiB")),
    }
}

impl GuestCaller<'_> {
    /// Opens a path, and repeats `read` or `getdents64` until the end.
    fn read_all(&mut self, path: &Path, number: Sysno) -> io::Result<Vec<u8>> {
        let path = self.put_path(bytes_of(path))?;
        let file = self.call(Sysno::open, &[path, libc::O_NONBLOCK as u64])?;
        let mut all = Vec::new();
        loop {
            let part = self.fill(number, file)?;
            if part.is_empty() {
                return self.call(Sysno::close, &[file]).map(|_| all);
            }
            all.extend(part);
            check_size(all.len() as u64)?;
        }
    }
}

impl NodeFileSystem for GuestCaller<'_> {
    fn status(&mut self, path: &Path, follow: bool) -> io::Result<FileStatus> {
        self.stamp_at(path, follow).map(|it| (it.mode, it.size))
    }

    fn read(&mut self, path: &Path) -> io::Result<Vec<u8>> {
        self.read_all(path, Sysno::read)
    }

    fn read_link(&mut self, path: &Path) -> io::Result<Vec<u8>> {
        let path = self.put_path(bytes_of(path))?;
        self.fill(Sysno::readlink, path)
    }

    fn names(&mut self, path: &Path) -> io::Result<Vec<Vec<u8>>> {
        let entries = self.read_all(path, Sysno::getdents64)?;
        let mut names = Vec::new();
        let mut rest = &entries[..];
        // A `linux_dirent64` has its length at offset 16 and its name at 19.
        while let Some(&[low, high]) = rest.get(16..18)
            && let Some(name) = rest.get(19..usize::from(u16::from_le_bytes([low, high])))
        {
            names.extend(name.split(|byte| *byte == 0).next().map(<[u8]>::to_vec));
            rest = &rest[19 + name.len()..];
        }
        Ok(names)
    }
}

/// Lets the ext4 reader read a copy of a disk.
struct DiskReader(VirtualDisk);

impl Ext4Read for DiskReader {
    fn read(&mut self, from: u64, into: &mut [u8]) -> Result<(), Box<dyn Error + Send + Sync>> {
        match from.checked_add(into.len() as u64) {
            Some(end) if end <= self.0.size() => {
                self.0.peek(from, into);
                Ok(())
            }
            _ => Err("read beyond the end of the disk".into()),
        }
    }
}

/// An ext4 disk, as it would be after mounting it.
pub(super) struct OfflineDisk {
    system: Ext4,
    mount: PathBuf,
    /// The directory on the disk that appears at the mount point.
    top: &'static Path,
}

impl OfflineDisk {
    /// Opens a disk as if it were mounted at `/`.
    pub fn open(disk: VirtualDisk) -> io::Result<Self> {
        Ok(Self {
            system: Ext4::load(Box::new(DiskReader(disk))).map_err(io::Error::other)?,
            mount: "/".into(),
            top: Path::new("/"),
        })
    }

    fn containing(path: &Path, specs: &[DiskSpec], disks: Vec<VirtualDisk>) -> io::Result<Self> {
        let mounts = specs
            .iter()
            .filter_map(|spec| Some((spec.mount.as_deref()?, spec)));
        let found = mounts.clone().filter(|(mount, _)| path.starts_with(mount));
        let found = found
            .max_by_key(|(mount, _)| mount.len())
            .and_then(|(mount, spec)| {
                Some((
                    mount,
                    spec,
                    disks.into_iter().find(|disk| disk.serial() == spec.name)?,
                ))
            });
        let Some((mount, spec, disk)) = found else {
            return Err(io::Error::other(
                match Vec::from_iter(mounts.map(|(mount, _)| mount)).join(", ") {
                    none if none.is_empty() => "the node is down and mounts no disk".to_owned(),
                    all => format!("the node is down, so only its disks can be read: {all}"),
                },
            ));
        };
        let filesystem = spec.filesystem().name();
        if spec.filesystem() != Filesystem::Ext4 {
            return Err(io::Error::other(format!(
                "the node is down, so only ext4 can be read, and `{}` has {filesystem}",
                spec.name
            )));
        }
        let Self { system, .. } = Self::open(disk).map_err(|error| {
            io::Error::other(format!(
                "the node is down, and `{}` is not readable as ext4: {error}",
                spec.name
            ))
        })?;
        let top = Path::new(if spec.is_root_overlay() {
            "/upper"
        } else {
            "/"
        });
        Ok(Self {
            system,
            mount: mount.into(),
            top,
        })
    }

    fn inner(&self, path: &Path) -> Vec<u8> {
        bytes_of(
            &self
                .top
                .join(path.strip_prefix(&self.mount).unwrap_or(path)),
        )
        .to_vec()
    }
}

impl NodeFileSystem for OfflineDisk {
    fn status(&mut self, path: &Path, follow: bool) -> io::Result<FileStatus> {
        let path = &self.inner(path)[..];
        let found = if follow {
            self.system.metadata(path)
        } else {
            self.system.symlink_metadata(path)
        };
        let found = found.map_err(io::Error::other)?;
        let kind = match found.file_type() {
            kind if kind.is_dir() => libc::S_IFDIR,
            kind if kind.is_symlink() => libc::S_IFLNK,
            kind if kind.is_regular_file() => libc::S_IFREG,
            _ => 0,
        };
        Ok((kind | u32::from(found.mode()), found.len()))
    }

    fn read(&mut self, path: &Path) -> io::Result<Vec<u8>> {
        self.system
            .read(&self.inner(path)[..])
            .map_err(io::Error::other)
    }

    fn read_link(&mut self, path: &Path) -> io::Result<Vec<u8>> {
        let target = self
            .system
            .read_link(&self.inner(path)[..])
            .map_err(io::Error::other)?;
        Ok(<_ as AsRef<[u8]>>::as_ref(&target).to_vec())
    }

    fn names(&mut self, path: &Path) -> io::Result<Vec<Vec<u8>>> {
        let entries = self
            .system
            .read_dir(&self.inner(path)[..])
            .map_err(io::Error::other)?;
        entries
            .map(|entry| {
                Ok(entry
                    .map_err(io::Error::other)?
                    .file_name()
                    .as_ref()
                    .to_vec())
            })
            .collect()
    }
}

fn list(files: &mut dyn NodeFileSystem, path: &Path) -> io::Result<DebugOutput> {
    let is_directory = files.status(path, true)?.0 & libc::S_IFMT == libc::S_IFDIR;
    let paths = if is_directory {
        files.children(path)?
    } else {
        vec![path.to_owned()]
    };
    let mut out = String::new();
    let mut data = Vec::new();
    for path in paths {
        let (mode, bytes) = files.status(&path, false)?;
        let kind = match mode & libc::S_IFMT {
            libc::S_IFREG => "file",
            libc::S_IFDIR => "directory",
            libc::S_IFLNK => "symlink",
            _ => "special",
        };
        let path = path.to_string_lossy();
        let mode = format!("{:04o}", mode & 0o7777);
        out += &format!(
            "{kind:<9} {mode} {bytes:>12}  {}\n",
            text::line(&path, usize::MAX)
        );
        data.push(json!({ "path": path, "kind": kind, "mode": mode, "bytes": bytes }));
    }
    Ok(DebugOutput::new(out, data))
}

/// A tar archive of the files, directories and symbolic links below `root`.
fn archive(files: &mut dyn NodeFileSystem, root: &Path) -> io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(Vec::new());
    let mut pending = std::collections::VecDeque::from(files.children(root)?);
    while let Some(path) = pending.pop_front() {
        let (mode, bytes) = files.status(&path, false)?;
        let mut header = tar::Header::new_gnu();
        // Each pending path takes a block. Counting them bounds a damaged directory that contains itself.
        check_size(bytes.saturating_add((archive.get_ref().len() + 512 * pending.len()) as u64))?;
        let name = path.strip_prefix(root).unwrap_or(&path);
        header.set_mode(mode & 0o777);
        header.set_size(0);
        match mode & libc::S_IFMT {
            libc::S_IFDIR => {
                pending.extend(files.children(&path)?);
                header.set_entry_type(tar::EntryType::Directory);
                archive.append_data(&mut header, name, io::empty())?;
            }
            libc::S_IFLNK => {
                header.set_entry_type(tar::EntryType::Symlink);
                archive.append_link(
                    &mut header,
                    name,
                    OsStr::from_bytes(&files.read_link(&path)?),
                )?;
            }
            libc::S_IFREG => {
                let content = files.read(&path)?;
                header.set_size(content.len() as u64);
                archive.append_data(&mut header, name, &content[..])?;
            }
            _ => {}
        }
    }
    archive.into_inner()
}

fn copy(files: &mut dyn NodeFileSystem, path: &Path) -> io::Result<(Vec<u8>, bool)> {
    let (mode, bytes) = files.status(path, true)?;
    check_size(bytes)?;
    match mode & libc::S_IFMT {
        libc::S_IFDIR => Ok((archive(files, path)?, true)),
        libc::S_IFREG => Ok((files.read(path)?, false)),
        _ => Err(io::Error::other(
            "it is neither a regular file nor a directory",
        )),
    }
}

impl DebugSession<'_> {
    fn with_files<T>(
        &mut self,
        node: &str,
        path: &Path,
        work: impl Fn(&mut dyn NodeFileSystem, &Path) -> io::Result<T>,
    ) -> Result<T, DebugError> {
        let index = self.node(node)?;
        let path = &Path::new("/").join(path);
        let specs = &self.plan.nodes[index].disks;
        let now_ns = self.timeline.now_ns();
        let restart_ns = self.next_change(
            index,
            now_ns.saturating_sub(QUERY_TIMEOUT_NS),
            NodeLifecycle::Restarted,
        );
        let started = InitEvent::ProcessStarted.name();
        let has_started = |restart_ns: u64| {
            self.outcome.events.iter().any(|event| {
                (restart_ns..=now_ns).contains(&event.vtime_ns)
                    && event.node.as_deref() == Some(node)
                    && matches!(&event.kind, RunEventKind::Guest { name, .. } if name == started)
            })
        };
        let may_be_booting =
            restart_ns.is_some_and(|restart_ns| restart_ns <= now_ns && !has_started(restart_ns));
        let result = self.timeline.with_scratch_world(|world| {
            let disks = world.copy_disks(index);
            if world.status(index) != Some(PowerState::Down) {
                match GuestCaller::spawn(world, index) {
                    Ok(mut caller) => {
                        // Stop all programs, so that the files belong together. There may be none.
                        let _ = caller.call(Sysno::kill, &[u64::MAX, libc::SIGSTOP as u64]);
                        return Ok(work(&mut caller, path));
                    }
                    // A request gets lost until init listens, and no program has changed a file by then.
                    Err(_) if may_be_booting => {}
                    Err(error) => return Ok(Err(error)),
                }
            }
            Ok(OfflineDisk::containing(path, specs, disks)
                .and_then(|mut disk| work(&mut disk, path)))
        })?;
        result.map_err(|why| {
            DebugError::unavailable(format!("cannot read {} on {node}: {why}", path.display()))
        })
    }

    /// The `ls` command.
    pub(crate) fn list_files(
        &mut self,
        node: &str,
        path: &Path,
    ) -> Result<DebugOutput, DebugError> {
        self.with_files(node, path, list)
    }

    /// The paths in a directory, or none if it cannot be read.
    pub(crate) fn children(&mut self, node: &str, directory: &Path) -> Vec<PathBuf> {
        self.with_files(node, directory, |files, path| files.children(path))
            .unwrap_or_default()
    }

    /// The content of a text file of at most `max_bytes`.
    pub(crate) fn read_text(&mut self, node: &str, path: &Path, max_bytes: u64) -> Option<String> {
        let read = |files: &mut dyn NodeFileSystem, path: &Path| match files.status(path, true)? {
            (mode, bytes) if mode & libc::S_IFMT == libc::S_IFREG && bytes <= max_bytes => {
                files.read(path).map(Some)
            }
            _ => Ok(None),
        };
        String::from_utf8(self.with_files(node, path, read).ok()??).ok()
    }

    /// The type and permissions of a file, if it exists.
    pub(super) fn file_mode(&mut self, node: &str, path: &Path) -> Result<Option<u32>, DebugError> {
        use io::ErrorKind::{NotADirectory, NotFound};
        self.with_files(node, path, |files, path| match files.status(path, true) {
            Err(error) if matches!(error.kind(), NotFound | NotADirectory) => Ok(None),
            status => status.map(|(mode, _)| Some(mode)),
        })
    }

    /// A file's content or a directory's tar archive, and whether it is the latter.
    pub(crate) fn copy_out(
        &mut self,
        node: &str,
        path: &Path,
    ) -> Result<(Vec<u8>, bool), DebugError> {
        self.with_files(node, path, copy)
    }
}
