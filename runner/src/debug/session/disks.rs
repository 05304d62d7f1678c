//! The debugger's `disks` command: the byte ranges and files that a power loss would cost a node
//! now.
//!
//! Most unsynced data is in the guest's page cache and has not reached the disk. So the command
//! runs `sync` in a copy of the cluster, and compares the resulting ext4 files with those that are
//! durable now.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::io;
use std::path::PathBuf;

use chaosrun_chance::Chance;
use chaosrun_outcome::outcome::text;
use chaosrun_outcome::outcome::time::counted;
use chaosrun_simulator::guest_exec::{encode_request, run};
use chaosrun_vmm::disk::VirtualDisk;
use chaosrun_vmm::tape::Tape;
use serde::Serialize;
use syscalls::Sysno;

use super::guest_calls::GuestCaller;
use super::node_files::{NodeFileSystem, OfflineDisk};
use super::threads::QUERY_TIMEOUT_NS;
use super::{DebugError, DebugOutput, DebugSession};

/// The maximum number of byte ranges listed per disk.
const RANGES_MAX: usize = 16;
/// The maximum number of files, and of directories, examined per disk.
const FILES_MAX: usize = 20_000;
/// The maximum number of file bytes compared per disk.
const BYTES_MAX: u64 = 256 << 20;

/// The data that one disk would lose.
#[derive(Debug, Serialize)]
struct DiskLoss {
    disk: String,
    bytes: u64,
    /// The unflushed ranges in the disk's write cache, as offset and length in bytes.
    places: Vec<(u64, u64)>,
    /// The files that would change, by path. `None` if they were not compared, as on a disk without
    /// ext4.
    files: Option<BTreeMap<String, FileChange>>,
    /// Whether `sync` succeeded in the guest and all files were compared, so that `files` also covers its
    /// page cache.
    memory: bool,
}

/// The effect of a power loss on a file.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum FileChange {
    /// The file disappears.
    Gone,
    /// The deleted file reappears.
    Back,
    /// The file reverts to older content: `bytes` bytes differ, and its size becomes `length`.
    Older { bytes: u64, length: u64 },
}

impl FileChange {
    fn describe(&self) -> String {
        match self {
            Self::Gone => "would be lost".to_owned(),
            Self::Back => "would reappear".to_owned(),
            Self::Older { length: 0, .. } => "would be empty".to_owned(),
            Self::Older { bytes, length } => {
                let bytes = counted(*bytes, "byte", "bytes");
                format!("would have {bytes} of older data and a size of {length}")
            }
        }
    }
}

impl DebugSession<'_> {
    /// A node's disks after `sync` in a copy of the cluster, or `None` if `sync` did not succeed.
    fn synced_disks(&mut self, node: &str) -> Result<Option<Vec<VirtualDisk>>, DebugError> {
        let index = self.node(node)?;
        let command = encode_request(&["sync".to_owned()]);
        Ok(self.timeline.with_scratch_world(|world| {
            let output = run(world, index, command, QUERY_TIMEOUT_NS, &|_| false)?;
            // The program comes first, because no call can be injected on KVM.
            let done = match output.failed_to_start() {
                true => GuestCaller::spawn(world, index)
                    .is_ok_and(|mut it| it.call(Sysno::sync, &[]).is_ok()),
                false => output.exit_code() == Some(0),
            };
            let disks = world.inspect(index, |machine| machine.disks().to_vec())?;
            Ok(disks.filter(|_| done))
        })?)
    }

    /// The `disks` command.
    pub(super) fn disks(&mut self, node: &str) -> Result<DebugOutput, DebugError> {
        let disks = self.inspect(node, |machine| machine.disks().to_vec())?;
        if disks.is_empty() {
            return Err(DebugError::unavailable(format!("{node} has no disk")));
        }
        let written = self.synced_disks(node)?;
        let written = |index: usize| written.as_ref().and_then(|disks| disks.get(index));
        let losses = disks.iter().enumerate();
        let losses: Vec<DiskLoss> = losses.map(|(n, disk)| loss(disk, written(n))).collect();
        let mut out = String::new();
        for loss in &losses {
            let _ = writeln!(out, "{}: {}", loss.disk, loss.describe());
            for (path, change) in loss.files.iter().flatten() {
                let _ = writeln!(out, "  {}  {}", text::line(path, 100), change.describe());
            }
            for (from, length) in loss.places.iter().take(RANGES_MAX) {
                let _ = writeln!(out, "  {length:>8} bytes at {from}");
            }
            if let Some(more @ 1..) = loss.places.len().checked_sub(RANGES_MAX) {
                let _ = writeln!(out, "  and {more} more ranges");
            }
        }
        Ok(DebugOutput::new(out, losses))
    }
}

impl DiskLoss {
    fn describe(&self) -> String {
        let cached = counted(self.bytes, "byte", "bytes");
        let count = self.files.as_ref().map_or(0, BTreeMap::len);
        let files = counted(count as u64, "file", "files");
        match (self.bytes, count, self.memory) {
            (0, 0, true) => "all data is durable".to_owned(),
            (0, 0, false) => {
                "all data written to the disk is durable (the page cache was not checked)"
                    .to_owned()
            }
            (0, ..) => format!("{files} would change because of unwritten data in the page cache"),
            (_, 0, _) => format!("{cached} in the write cache would be lost"),
            _ => format!("{files} would change, and {cached} in the write cache would be lost"),
        }
    }
}

/// Computes a disk's loss. `written` is the same disk after `sync`.
fn loss(disk: &VirtualDisk, written: Option<&VirtualDisk>) -> DiskLoss {
    let ranges = disk.unflushed();
    let compared = match written {
        None if ranges.is_empty() => None,
        _ => changes(disk, written.unwrap_or(disk)).ok(),
    };
    let (files, is_complete) = compared.unzip();
    DiskLoss {
        disk: disk.serial().to_owned(),
        bytes: ranges.iter().map(|(_, length)| length).sum(),
        files,
        memory: written.is_some() && is_complete == Some(true),
        places: ranges,
    }
}

/// The files that differ between `disk` after a power loss and `now`, and whether all were compared. Both
/// are read as after a mount, with the journal replayed.
///
/// # Errors
/// The disk has no ext4 file system, or a damaged one.
fn changes(
    disk: &VirtualDisk,
    now: &VirtualDisk,
) -> io::Result<(BTreeMap<String, FileChange>, bool)> {
    let mut durable = disk.clone();
    durable.power_loss(Chance::NEVER, &mut Tape::new(0).stream("power"));
    let (mut now, mut then) = (OfflineDisk::open(now.clone())?, OfflineDisk::open(durable)?);
    let ((files_now, is_all_now), (files_then, is_all_then)) = (files(&mut now), files(&mut then));
    let (mut changes, mut budget, mut is_complete) =
        (BTreeMap::new(), BYTES_MAX, is_all_now && is_all_then);
    for (path, length) in &files_now {
        let change = match files_then.get(path) {
            None => Some(FileChange::Gone),
            Some(before) if *length.max(before) > budget => {
                is_complete = false;
                None
            }
            Some(before) => {
                budget -= length.max(before);
                let bytes = count_differing(&now.read(path)?, &then.read(path)?);
                (bytes > 0 || length != before).then_some(FileChange::Older {
                    bytes,
                    length: *before,
                })
            }
        };
        changes.extend(change.map(|change| (path.display().to_string(), change)));
    }
    let back = files_then
        .into_keys()
        .filter(|path| !files_now.contains_key(path));
    changes.extend(back.map(|path| (path.display().to_string(), FileChange::Back)));
    Ok((changes, is_complete))
}

/// Counts the bytes that differ, up to the length of the shorter slice.
fn count_differing(a: &[u8], b: &[u8]) -> u64 {
    a.iter().zip(b).filter(|(a, b)| a != b).count() as u64
}

/// The regular files of a file system with their sizes, and whether those are all. Damaged entries are
/// skipped.
fn files(system: &mut dyn NodeFileSystem) -> (BTreeMap<PathBuf, u64>, bool) {
    let (mut files, mut pending, mut is_intact) = (BTreeMap::new(), vec![PathBuf::from("/")], true);
    // A damaged directory may contain itself.
    let mut dirs_left = FILES_MAX;
    while let Some(path) = pending.pop() {
        if dirs_left == 0 || files.len() == FILES_MAX {
            return (files, false);
        }
        let visited = system.status(&path, false).and_then(|(mode, bytes)| {
            if mode & libc::S_IFMT == libc::S_IFDIR {
                dirs_left -= 1;
                pending.extend(system.children(&path)?);
                pending.truncate(2 * FILES_MAX + 1);
            } else if mode & libc::S_IFMT == libc::S_IFREG {
                files.insert(path, bytes);
            }
            Ok(())
        });
        is_intact &= visited.is_ok() && pending.len() <= 2 * FILES_MAX;
    }
    (files, is_intact)
}
