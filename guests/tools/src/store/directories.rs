//! The directories of a store: its own, and the mount points of the node's other disks.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use super::{canary, node};
use crate::sys;

/// Where the node's root is visible without the disks that hide parts of it.
const UNDERNEATH: &str = "/tmp/chaosrun-underneath";
/// The times of files advance with the kernel's tick.
const TICK: Duration = Duration::from_millis(10);

pub struct StoreDirectories<'a> {
    pub own: &'a Path,
    others: Vec<&'a Path>,
    /// When the others had the files of the programs, and no more.
    filled: SystemTime,
}

impl<'a> StoreDirectories<'a> {
    pub const fn new(own: &'a Path, others: Vec<&'a Path>) -> Self {
        Self {
            own,
            others,
            filled: SystemTime::UNIX_EPOCH,
        }
    }

    pub fn all(&self) -> impl Iterator<Item = &'a Path> {
        [self.own].into_iter().chain(self.others.iter().copied())
    }

    /// Gives each of the other disks the files that it hides from programs with this `root`.
    pub fn fill(&mut self, root: Option<&str>) -> io::Result<()> {
        for directory in self.all() {
            _ = fs::remove_dir(directory.join("lost+found"));
        }
        if self.others.is_empty() {
            return Ok(());
        }
        if root.is_none() {
            fs::create_dir_all(UNDERNEATH)?;
            sys::bind_one("/", UNDERNEATH)?;
        }
        for directory in &self.others {
            let hidden = format!("{}{}", root.unwrap_or(UNDERNEATH), directory.display());
            for entry in fs::read_dir(hidden).into_iter().flatten() {
                let (source, target) =
                    entry.map(|it| (it.path(), directory.join(it.file_name())))?;
                if fs::symlink_metadata(&target).is_err() {
                    canary::mirror_entry(&source, &target)?;
                }
            }
        }
        if root.is_none() {
            sys::unmount(UNDERNEATH)?;
        }
        self.filled = SystemTime::UNIX_EPOCH + sys::time_of(libc::CLOCK_REALTIME);
        std::thread::sleep(TICK);
        Ok(())
    }

    /// The regular files on the other disks that the commands have written.
    pub fn other_data(&self) -> Vec<PathBuf> {
        let is_data = |file: &PathBuf| {
            file.metadata()
                .and_then(|it| it.modified())
                .is_ok_and(|time| time > self.filled)
        };
        self.others
            .iter()
            .flat_map(|it| node::files(it))
            .filter(is_data)
            .collect()
    }
}
