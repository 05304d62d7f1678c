//! What the driver of a store does to its node: mounts, the page cache and reboots.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{OpenOptionsExt, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::directories::StoreDirectories;
use crate::sys;

pub const IDLE_LINK: &str = "/tmp/chaosrun-idle";

const MAX_FILES: usize = 20_000;
/// Programs expect these on any machine.
const STANDARD_DIRECTORIES: [&str; 14] = [
    "/tmp",
    "/run",
    "/run/lock",
    "/root",
    "/home",
    "/opt",
    "/srv",
    "/usr/local",
    "/usr/share",
    "/var/spool",
    "/var/lib",
    "/var/log",
    "/var/cache",
    "/var/tmp",
];

/// Creates the store's directory, and makes `root` the root of this process.
pub fn enter(root: Option<&str>, directories: &StoreDirectories<'_>) -> io::Result<()> {
    if !directories.own.is_dir() {
        fs::create_dir_all(directories.own)?;
        sync();
    }
    if let Some(root) = root {
        // The mounts outlive a kill.
        if !Path::new(&format!("{root}/proc/self")).exists() {
            let disks = directories.all().map(Path::to_string_lossy);
            for path in disks.chain(["/dev", "/sys", "/proc"].map(Into::into)) {
                fs::create_dir_all(format!("{root}{path}"))?;
                sys::bind(&path, &format!("{root}{path}"))?;
            }
        }
        std::os::unix::fs::chroot(root)?;
        std::env::set_current_dir("/")?;
    }
    let home = std::env::var("HOME").unwrap_or_default();
    for path in STANDARD_DIRECTORIES.into_iter().chain([&*home]) {
        // An image may be read-only.
        _ = fs::create_dir_all(path);
    }
    // A reboot must clear these, also if `/var` is on a disk.
    for (target, link) in [("/run", "/var/run"), ("/run/lock", "/var/lock")] {
        _ = symlink(target, link);
    }
    _ = fs::remove_file(IDLE_LINK);
    symlink("/proc/self/exe", IDLE_LINK)
}

pub fn sync() {
    // SAFETY: sync has no arguments and cannot fail.
    unsafe { libc::sync() }
}

pub fn reboot() {
    // SAFETY: reboot takes only an integer.
    unsafe { libc::reboot(libc::RB_AUTOBOOT) };
}

fn parent_of(pid: u32) -> Option<u32> {
    let status = fs::read(format!("/proc/{pid}/stat")).ok()?;
    let after_name = status.rsplit(|byte| *byte == b')').next()?;
    str::from_utf8(after_name)
        .ok()?
        .split_whitespace()
        .nth(1)?
        .parse()
        .ok()
}

/// Kills what a command has left behind, and waits until that has released its locks and ports. A daemon
/// leaves its process group, but is adopted by the driver's parent, or by PID 1 of a container.
pub fn kill_orphans(timeout: Duration) {
    let (own, adopter) = (
        std::process::id(),
        std::os::unix::process::parent_id().max(1),
    );
    let kill = |pid: &u32| {
        // SAFETY: both take integers, and the status may be null.
        unsafe {
            let is_killed = libc::kill(pid.cast_signed(), libc::SIGKILL) == 0;
            libc::waitpid(pid.cast_signed(), std::ptr::null_mut(), libc::WNOHANG);
            is_killed
        }
    };
    let deadline = sys::now() + timeout;
    while sys::now() < deadline {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        let orphans = pids.filter(|pid| *pid > own && parent_of(*pid) == Some(adopter));
        if orphans.filter(kill).count() == 0 {
            return;
        }
        std::thread::sleep(Duration::from_millis(1));
    }
}

pub fn is_unwritable(directory: &Path) -> bool {
    let created = File::options()
        .write(true)
        .custom_flags(libc::O_TMPFILE)
        .open(directory);
    created.is_err_and(|error| matches!(error.raw_os_error(), Some(libc::EROFS | libc::EIO)))
}

/// What is below a directory.
pub fn entries(directory: &Path) -> Vec<(PathBuf, fs::FileType)> {
    let (mut entries, mut directories) = (Vec::new(), vec![directory.to_owned()]);
    while let Some(directory) = directories.pop().filter(|_| entries.len() < MAX_FILES) {
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            if let Ok(kind) = entry.file_type() {
                directories.extend(kind.is_dir().then(|| entry.path()));
                entries.push((entry.path(), kind));
            }
        }
    }
    entries
}

/// The regular files below a directory, in order.
pub fn files(directory: &Path) -> Vec<PathBuf> {
    let regular = entries(directory)
        .into_iter()
        .filter(|(_, kind)| kind.is_file());
    let mut files = Vec::from_iter(regular.map(|(path, _)| path));
    files.sort();
    files
}

/// Drops the store's clean pages, as memory pressure would. After a failed sync, they hide what the disk has.
pub fn evict(directory: &Path) {
    for file in files(directory).iter().flat_map(File::open) {
        // SAFETY: posix_fadvise takes only integers.
        unsafe { libc::posix_fadvise(file.as_raw_fd(), 0, 0, libc::POSIX_FADV_DONTNEED) };
    }
}
