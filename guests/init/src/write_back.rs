//! The `write-back` of a power loss. Linux may write any dirty page, and commit a journal, at any time.

use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::sys;

const PAGE: i64 = 4096;
/// The limit on the files and directories that are visited on one disk.
const MAX_ENTRIES: usize = 20_000;
/// BTRFS_IOC_START_SYNC and BTRFS_IOC_WAIT_SYNC.
const BTRFS_COMMIT: [u32; 2] = [0x8008_9418, 0x4008_9416];

/// Whether `selection` includes the page with this number, counted from zero.
fn is_selected(selection: &[&str], page: u64) -> bool {
    match selection {
        ["all"] => true,
        ["first", count] => count.parse().is_ok_and(|count: u64| page < count),
        ["all", "but", number] => number.parse() != Ok(page + 1),
        ["pattern", digits] => digits.as_bytes()[page as usize % digits.len()] == b'1',
        _ => false,
    }
}

/// Writes the selected pages of the files under `mounts`, which are numbered by path and offset.
pub fn apply(mounts: &[String], selection: &str) -> Result<(), String> {
    let (selection, mut numbers) = (Vec::from_iter(selection.split_whitespace()), 0..);
    for mount in mounts {
        let files = if selection == ["none"] {
            Vec::new()
        } else {
            files(Path::new(mount))
        };
        for file in files.iter().flat_map(File::open) {
            let mut runs: Vec<Range<i64>> = Vec::new();
            for (page, number) in data_pages(&file).zip(&mut numbers) {
                match runs.last_mut() {
                    _ if !is_selected(&selection, number) => {}
                    Some(run) if run.end == page => run.end += 1,
                    _ => runs.push(page..page + 1),
                }
            }
            for run in runs {
                write_range(
                    &file,
                    run.start * PAGE,
                    (run.end - run.start) * PAGE,
                    libc::SYNC_FILE_RANGE_WRITE,
                );
            }
            // This descriptor takes no error away from those of the programs.
            write_range(&file, 0, 0, libc::SYNC_FILE_RANGE_WAIT_AFTER);
        }
        commit(mount).map_err(|error| format!("cannot commit the journal of {mount}: {error}"))?;
    }
    Ok(())
}

/// The regular files of the file system at `root`, in order.
fn files(root: &Path) -> Vec<PathBuf> {
    let device = root.metadata().map(|root| root.dev()).ok();
    let (mut files, mut directories, mut visited) = (Vec::new(), vec![root.to_owned()], 0);
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory)
            .into_iter()
            .flatten()
            .flatten()
            .take(MAX_ENTRIES - visited)
        {
            visited += 1;
            match entry.metadata() {
                Ok(it) if it.is_dir() && Some(it.dev()) == device => directories.push(entry.path()),
                Ok(it) if it.is_file() => files.push(entry.path()),
                _ => {}
            }
        }
    }
    files.sort();
    files
}

/// The indices of the pages that are neither holes nor merely preallocated.
fn data_pages(file: &File) -> impl Iterator<Item = i64> {
    let seek = |offset, whence| {
        // SAFETY: lseek takes only integers.
        Some(unsafe { libc::lseek(file.as_raw_fd(), offset, whence) }).filter(|at| *at >= 0)
    };
    let mut position = 0;
    let extents = std::iter::from_fn(move || {
        let start = seek(position, libc::SEEK_DATA)?;
        position = seek(start, libc::SEEK_HOLE).filter(|end| *end > start)?;
        Some(start / PAGE..(position + PAGE - 1) / PAGE)
    });
    extents.flatten()
}

fn write_range(file: &File, offset: i64, length: i64, flags: libc::c_uint) {
    // SAFETY: sync_file_range takes only integers.
    unsafe {
        libc::syscall(
            libc::SYS_sync_file_range,
            file.as_raw_fd(),
            offset,
            length,
            flags,
        )
    };
}

/// Commits the running transaction as its timer would, and flushes the disk.
fn commit(mount: &str) -> io::Result<()> {
    let root = File::open(mount)?;
    // SAFETY: both requests accept a null argument, which stands for the current transaction.
    let request =
        |number: u32| unsafe { libc::syscall(libc::SYS_ioctl, root.as_raw_fd(), number, 0_usize) };
    // On Btrfs, `fsync` logs only its own file.
    match BTRFS_COMMIT.into_iter().all(|number| request(number) == 0) {
        true => Ok(()),
        false => sys::unnamed_file(mount)?.sync_all(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selections_mean_the_same_as_for_keep() {
        for (selection, expected) in [
            ("none", "00000"),
            ("all", "11111"),
            ("first 2", "11000"),
            ("all but 2", "10111"),
            ("pattern 011", "01101"),
        ] {
            let words = Vec::from_iter(selection.split_whitespace());
            let digits = (0..5).map(|page| if is_selected(&words, page) { '1' } else { '0' });
            assert_eq!(String::from_iter(digits), expected, "{selection}");
        }
    }
}
