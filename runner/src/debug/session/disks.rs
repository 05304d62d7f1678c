//! What a power loss would take from the disks of a node, by places and by files.
//!
//! Most of it never was on a disk: it is in the memory of the node's kernel. So the node is asked to write
//! that, which is taken back then, and the files that there are after it are compared with those that are
//! durable now.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::Write;

use chaosrun_chance::Chance;
use chaosrun_vmm::disk::VirtualDisk;
use chaosrun_vmm::tape::Tape;
use ext4_view::{Ext4, Ext4Error, Ext4Read, PathBuf};
use serde::Serialize;

use super::threads::QUERY_TIMEOUT_NS;
use super::{DebugError, DebugOutput, DebugSession};
use crate::outcome::text;
use crate::outcome::time::counted;
use crate::run::guest_exec::{encode_request, run};

/// How many places are listed of each disk.
const RANGES_MAX: usize = 16;
/// How many files and folders are looked at of each disk.
const FILES_MAX: usize = 20_000;
/// How many bytes of all files are compared.
const BYTES_MAX: u64 = 256 << 20;

/// What a disk would lose.
#[derive(Debug, Serialize)]
struct DiskLoss {
    disk: String,
    bytes: u64,
    /// Offsets and lengths in bytes, of what is in the disk's cache.
    places: Vec<(u64, u64)>,
    /// What there would be instead of each file that would change, if the disk has an ext4.
    files: Option<BTreeMap<String, FileChange>>,
    /// Whether these are all: the node could be asked to write what its kernel has in memory.
    memory: bool,
}

/// What a power loss does to a file.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum FileChange {
    /// It is not there any more.
    Gone,
    /// It is there again.
    Back,
    /// It has other bytes, this many of them, and this length.
    Older { bytes: u64, length: u64 },
}

impl FileChange {
    fn describe(&self) -> String {
        match self {
            Self::Gone => "would not be there".to_owned(),
            Self::Back => "would be there again".to_owned(),
            Self::Older { length: 0, .. } => "would be empty".to_owned(),
            Self::Older { bytes, length } => {
                let bytes = counted(*bytes, "byte", "bytes");
                format!("would have {bytes} from earlier, and a length of {length}")
            }
        }
    }
}

impl DebugSession<'_> {
    /// The disks of a node as they are when it has written everything to them, if it can be asked.
    fn synced_disks(&mut self, node: &str) -> Result<Option<Vec<VirtualDisk>>, DebugError> {
        let index = self.node(node)?;
        let command = encode_request(&["sync".to_owned()]);
        Ok(self.timeline.with_scratch_world(|world| {
            let output = run(world, index, command, QUERY_TIMEOUT_NS, &|_| false)?;
            let done = output.end.is_some_and(|end| end.ends_with("exit code 0"));
            let disks = world.inspect(index, |machine| machine.disks().to_vec())?;
            Ok(disks.filter(|_| done))
        })?)
    }

    /// What a power loss would take from the disks of a node.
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
                let _ = writeln!(out, "  and in {more} more places");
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
            (0, 0, true) => "all is durable".to_owned(),
            (0, 0, false) => "all that was written to it is durable".to_owned(),
            (0, ..) => format!("{files} would change, by what the node has not written yet"),
            (_, 0, _) => format!("{cached} in its cache would be lost"),
            _ => format!("{files} would change, and {cached} in its cache would be lost"),
        }
    }
}

/// `written` is the same disk when the node has written everything.
fn loss(disk: &VirtualDisk, written: Option<&VirtualDisk>) -> DiskLoss {
    let ranges = disk.unflushed();
    DiskLoss {
        disk: disk.serial().to_owned(),
        bytes: ranges.iter().map(|(_, length)| length).sum(),
        files: match written {
            None if ranges.is_empty() => None,
            _ => changes(disk, written.unwrap_or(disk)).ok(),
        },
        memory: written.is_some(),
        places: ranges,
    }
}

/// A copy of a disk, to be read.
struct DiskReader(VirtualDisk);

impl Ext4Read for DiskReader {
    fn read(&mut self, from: u64, into: &mut [u8]) -> Result<(), Box<dyn Error + Send + Sync>> {
        match from.checked_add(into.len() as u64) {
            Some(end) if end <= self.0.size() => {
                self.0.peek(from, into);
                Ok(())
            }
            _ => Err("it ends before".into()),
        }
    }
}

/// The files that would be other ones on `disk` after a power loss than they are on `now`. Both are read as
/// they are after a start, when the journal has been played back.
///
/// # Errors
/// The disk has no ext4, or a damaged one.
fn changes(
    disk: &VirtualDisk,
    now: &VirtualDisk,
) -> Result<BTreeMap<String, FileChange>, Ext4Error> {
    let mut durable = disk.clone();
    durable.power_loss(Chance::NEVER, &mut Tape::new(0).stream("power"));
    let now = Ext4::load(Box::new(DiskReader(now.clone())))?;
    let then = Ext4::load(Box::new(DiskReader(durable)))?;
    let (files_now, files_then) = (files(&now), files(&then));
    let (mut changes, mut budget) = (BTreeMap::new(), BYTES_MAX);
    for (path, length) in &files_now {
        let change = match files_then.get(path) {
            None => Some(FileChange::Gone),
            Some(before) if *length.max(before) > budget => None,
            Some(before) => {
                budget -= length.max(before);
                let bytes = count_differing(&now.read(path.as_str())?, &then.read(path.as_str())?);
                (bytes > 0 || length != before).then_some(FileChange::Older {
                    bytes,
                    length: *before,
                })
            }
        };
        changes.extend(change.map(|change| (path.clone(), change)));
    }
    let back = files_then
        .into_keys()
        .filter(|path| !files_now.contains_key(path));
    changes.extend(back.map(|path| (path, FileChange::Back)));
    Ok(changes)
}

/// How many bytes differ, as far as both go.
fn count_differing(a: &[u8], b: &[u8]) -> u64 {
    a.iter().zip(b).filter(|(a, b)| a != b).count() as u64
}

/// The regular files of a file system with their lengths. What is damaged is left out.
fn files(system: &Ext4) -> BTreeMap<String, u64> {
    let mut files = BTreeMap::new();
    let mut dirs = vec![PathBuf::new("/")];
    // A damaged folder may have itself in it.
    let mut left = FILES_MAX;
    while let Some(dir) = dirs.pop()
        && left > 0
    {
        left -= 1;
        let Ok(entries) = system.read_dir(&dir) else {
            continue;
        };
        for entry in entries.flatten() {
            let name = entry.file_name();
            if name == "." || name == ".." || files.len() >= FILES_MAX {
                continue;
            }
            match entry.metadata() {
                Ok(metadata) if metadata.is_dir() => dirs.push(entry.path()),
                Ok(metadata) if metadata.file_type().is_regular_file() => {
                    files.insert(entry.path().display().to_string(), metadata.len());
                }
                _ => {}
            }
        }
    }
    files
}
