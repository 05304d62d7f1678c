//! The node's disks: mounting them, and the `/dev/disk/by-id/virtio-NAME` links that udev would
//! create from their serial numbers.

use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::Path;
use std::process::Command;

use chaosrun_protocol::node::{Mount, Workload};

use crate::service::ENVIRONMENT;
use crate::{journal, mounts, report, superblock, sys};

const DIRECTORY: &str = "/dev/disk/by-id";

/// Creates a link for each disk that has a serial number, and turns off its I/O scheduler.
pub fn link_all() {
    let Ok(disks) = fs::read_dir("/sys/block") else {
        return;
    };
    for disk in disks.flatten() {
        // As with NVMe, sorting requests gains nothing. Some kernels have no schedulers anyway.
        let _ = fs::write(disk.path().join("queue/scheduler"), "none");
        let serial = fs::read_to_string(disk.path().join("serial")).unwrap_or_default();
        if let Some(name) = link_name(&serial) {
            let device = Path::new("/dev").join(disk.file_name());
            report::attempt(
                format_args!("create the link for the disk {serial:?}"),
                link(&device, &name),
            );
        }
    }
}

/// Mounts the disks and returns whether all succeeded. Empty file systems are given to `owner`, a
/// user and group ID.
pub fn mount_all(mounts: &[Mount], owner: Option<(u32, u32)>) -> bool {
    let mut good = true;
    for mount in mounts {
        if mounts::has_entries(&mount.path) {
            let Mount { disk, path, .. } = mount;
            eprintln!(
                "init: warning: the disk {disk} hides the files that the guest has in {path}"
            );
        }
        let what = format_args!("mount the disk {} at {}", mount.disk, mount.path);
        good &= report::attempt(what, self::mount(mount, owner)).is_some();
    }
    good
}

/// Mounts a disk, formatting it first if requested and blank, and repairing torn ext4 metadata.
pub fn mount(mount: &Mount, owner: Option<(u32, u32)>) -> io::Result<()> {
    let device = device(&mount.disk).ok_or(io::ErrorKind::InvalidInput)?;
    fs::create_dir_all(&mount.path)?;
    if mount.make && is_blank(&device)? {
        mkfs(&device, &mount.filesystem)?;
    }
    let attach = || sys::mount_disk(&device, &mount.path, &mount.filesystem, mount.read_only);
    let (disk, mut attached) = (&mount.disk, attach());
    if attached.is_err() && !mount.read_only && superblock::repair(&device).unwrap_or(false) {
        eprintln!("init: warning: corrected the ext4 superblock checksum of the disk {disk}");
        attached = attach();
    }
    if attached.is_err() && !mount.read_only && journal::repair(&device).unwrap_or(false) {
        eprintln!("init: warning: completed a torn ext4 journal commit on the disk {disk}");
        attached = attach();
    }
    attached?;
    match owner {
        Some((user, group)) if !mount.read_only && is_new(Path::new(&mount.path))? => {
            std::os::unix::fs::chown(&mount.path, Some(user), Some(group))
        }
        _ => Ok(()),
    }
}

/// Whether the first 128 KiB, where file systems have their superblock, are all zeros.
fn is_blank(device: &str) -> io::Result<bool> {
    let mut start = vec![0; 128 << 10];
    fs::File::open(device)?.read_exact(&mut start)?;
    Ok(start.iter().all(|byte| *byte == 0))
}

/// Formats a device with the node's `mkfs.FILESYSTEM`.
fn mkfs(device: &str, filesystem: &str) -> io::Result<()> {
    let program = format!("mkfs.{filesystem}");
    let mut command = Command::new(&program);
    command.envs(ENVIRONMENT).args(["-q", device]);
    let output = command
        .output()
        .map_err(|error| io::Error::other(format!("{program}: {error}")))?;
    match output.status.success() {
        true => Ok(()),
        false => {
            let why = String::from_utf8_lossy(&output.stderr);
            Err(io::Error::other(format!("{program}: {}", why.trim())))
        }
    }
}

/// Whether a file system's root belongs to root and contains at most `lost+found`.
fn is_new(path: &Path) -> io::Result<bool> {
    let own = |entry: io::Result<fs::DirEntry>| entry.is_ok_and(|e| e.file_name() == "lost+found");
    Ok(fs::metadata(path)?.uid() == 0 && fs::read_dir(path)?.all(own))
}

/// The owner for new file systems: the user of the node's services, if all that name one agree.
pub fn owner(workloads: &[Workload]) -> Option<(u32, u32)> {
    let mut users = workloads.iter().filter_map(|workload| workload.user);
    let first = users.next()?;
    users.all(|user| user == first).then_some(first)
}

/// The path of the link to the disk with this name.
pub fn device(disk: &str) -> Option<String> {
    link_name(disk).map(|name| format!("{DIRECTORY}/{name}"))
}

fn link(device: &Path, name: &str) -> io::Result<()> {
    fs::create_dir_all(DIRECTORY)?;
    symlink(device, Path::new(DIRECTORY).join(name))
}

/// The link's name for a serial number, with unsuitable characters replaced by `_`.
fn link_name(serial: &str) -> Option<String> {
    let serial = serial.trim_matches(|c: char| c.is_whitespace() || c == '\0');
    let clean = |c: char| {
        if c == '/' || c.is_control() || c == ' ' {
            '_'
        } else {
            c
        }
    };
    (!serial.is_empty())
        .then(|| format!("virtio-{}", serial.chars().map(clean).collect::<String>()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn serial_numbers_become_names_of_files() {
        assert_eq!(link_name("data\n").as_deref(), Some("virtio-data"));
        assert_eq!(link_name("data\0\0").as_deref(), Some("virtio-data"));
        assert_eq!(link_name("a/../b c").as_deref(), Some("virtio-a_.._b_c"));
        assert_eq!(link_name("\n"), None);
        assert_eq!(link_name(""), None);
    }
}
