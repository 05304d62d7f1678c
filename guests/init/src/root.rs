//! A root file system on a disk. Nodes share it, and it is never written: what a node adds and what it writes
//! lie over it. The latter is in memory, and gone when the node restarts, or on a disk of the node's own.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use chaosrun_protocol::node::{ADDED, Mount};

use crate::{disks, mounts, report, sys};

const DISK: &str = "/.chaosrun/disk";
/// What a node writes is on a file system that is mounted here. Once the root file system is entered, only
/// that on a disk can be seen.
pub const WRITTEN: &str = "/.chaosrun/written";
const ALL: &str = "/.chaosrun/root";

/// Takes the disk for what is written to the root file system from those to mount, if there is one.
pub fn take_kept(mounts: &mut Vec<Mount>) -> Option<Mount> {
    let place = mounts.iter().position(|mount| mount.path == "/")?;
    let path = WRITTEN.to_owned();
    Some(Mount {
        path,
        ..mounts.remove(place)
    })
}

/// Goes to the root file system on the disk of this name, with all that is mounted here. What is written to
/// it is on the disk `kept`, or in memory.
pub fn enter(disk: &str, kept: Option<&Mount>) -> io::Result<()> {
    let device = disks::device(disk).ok_or(io::ErrorKind::InvalidInput)?;
    for path in [ADDED, DISK, WRITTEN, ALL] {
        fs::create_dir_all(path)?;
    }
    sys::mount_disk(&device, DISK, "squashfs", true)?;
    match kept {
        Some(mount) => disks::mount(mount, None)?,
        None => sys::mount("tmpfs", WRITTEN, "mode=755")?,
    }
    let (upper, work) = (format!("{WRITTEN}/upper"), format!("{WRITTEN}/work"));
    for path in [&upper, &work] {
        fs::create_dir_all(path)?;
        fs::set_permissions(path, fs::Permissions::from_mode(0o755))?;
    }
    let layers = format!("lowerdir={ADDED}:{DISK},upperdir={upper},workdir={work}");
    sys::mount("overlay", ALL, &layers)?;
    let run = format!("{ALL}{}", mounts::RUN);
    if mounts::has_entries(&run) {
        let copied = mounts::copy_missing(Path::new(&run), Path::new(mounts::RUN));
        report::attempt("copy the guest's files in /run", copied);
    }
    let tmp_is_on_root = kept.is_some() || mounts::has_entries(format!("{ALL}{}", mounts::TMP));
    let moved = mounts::outermost().filter(|path| !(tmp_is_on_root && *path == mounts::TMP));
    for path in moved.chain(kept.map(|_| WRITTEN)) {
        let target = format!("{ALL}{path}");
        if !Path::new(&target).is_dir() {
            fs::create_dir_all(&target)?;
        }
        sys::move_mount(path, &target)?;
    }
    sys::change_root(ALL)?;
    report::attempt("make /tmp writable", mounts::share_tmp());
    Ok(())
}
