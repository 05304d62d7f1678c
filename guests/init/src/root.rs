//! The switch to a root file system on a disk. The disk is read-only and shared between nodes. An
//! overlay adds the node's files from the initrd, and a writable layer that is either in memory and
//! lost at a restart, or on one of the node's own disks.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use chaosrun_protocol::node::{ADDED, Mount};

use crate::{disks, mounts, report, sys};

const DISK: &str = "/.chaosrun/disk";
/// The mount point of the overlay's writable layer. It stays visible in the new root only if it is
/// a disk.
pub const WRITTEN: &str = "/.chaosrun/written";
const NEW_ROOT: &str = "/.chaosrun/root";

/// Removes the disk that is mounted at `/` from `mounts`, and returns it as the overlay's writable
/// layer.
pub fn take_overlay_disk(mounts: &mut Vec<Mount>) -> Option<Mount> {
    let index = mounts.iter().position(|mount| mount.path == "/")?;
    let path = WRITTEN.to_owned();
    Some(Mount {
        path,
        ..mounts.remove(index)
    })
}

/// Switches to the root file system on `disk`, and moves the virtual file systems into it. Writes
/// go to the disk `overlay`, or else to memory.
pub fn enter(disk: &str, overlay: Option<&Mount>) -> io::Result<()> {
    let device = disks::device(disk).ok_or(io::ErrorKind::InvalidInput)?;
    for path in [ADDED, DISK, WRITTEN, NEW_ROOT] {
        fs::create_dir_all(path)?;
    }
    sys::mount_disk(&device, DISK, "squashfs", true)?;
    match overlay {
        Some(mount) => disks::mount(mount, None)?,
        None => sys::mount("tmpfs", WRITTEN, "mode=755")?,
    }
    let (upper, work) = (format!("{WRITTEN}/upper"), format!("{WRITTEN}/work"));
    for path in [&upper, &work] {
        fs::create_dir_all(path)?;
        fs::set_permissions(path, fs::Permissions::from_mode(0o755))?;
    }
    let layers = format!("lowerdir={ADDED}:{DISK},upperdir={upper},workdir={work}");
    sys::mount("overlay", NEW_ROOT, &layers)?;
    let run = format!("{NEW_ROOT}{}", mounts::RUN);
    if mounts::has_entries(&run) {
        let copied = mounts::copy_missing(Path::new(&run), Path::new(mounts::RUN));
        report::attempt("copy the guest's files in /run", copied);
    }
    let tmp_is_on_root =
        overlay.is_some() || mounts::has_entries(format!("{NEW_ROOT}{}", mounts::TMP));
    let moved = mounts::outermost().filter(|path| !(tmp_is_on_root && *path == mounts::TMP));
    for path in moved.chain(overlay.map(|_| WRITTEN)) {
        let target = format!("{NEW_ROOT}{path}");
        if !Path::new(&target).is_dir() {
            fs::create_dir_all(&target)?;
        }
        sys::move_mount(path, &target)?;
    }
    sys::change_root(NEW_ROOT)?;
    report::attempt("make /tmp writable", mounts::share_tmp());
    Ok(())
}
