//! The switch to a root file system on a disk. The disk is read-only and shared between nodes. An
//! overlay adds the node's files from the initrd, and a writable layer that is either in memory and
//! lost at a restart, or on one of the node's own disks.

use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use chaosrun_protocol::node::{ADDED, Mount};
use chaosrun_protocol::setup::{ContainerSetup, SIDECAR_FILES, UPGRADES};

use crate::{disks, mounts, report, sidecars, sys};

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

/// The parts of a node's root file system.
pub struct RootLayers<'a> {
    /// The read-only disk.
    pub disk: Option<&'a str>,
    /// The guest whose files replace those of the original one.
    pub upgrade: Option<&'a str>,
    /// The disk for writes, if they survive a restart.
    pub persistent: Option<&'a Mount>,
    /// The disk for writes otherwise. Without either, they go to memory.
    pub scratch: Option<&'a Mount>,
    /// The further containers, each with the disk of its image.
    pub sidecars: &'a [(String, ContainerSetup)],
}

impl RootLayers<'_> {
    /// Switches to the root file system, unless that is the initrd, and moves the virtual file systems
    /// into it.
    pub fn enter(&self) -> io::Result<()> {
        if self.disk.is_none() && self.upgrade.is_none() {
            return Ok(());
        }
        let added = self
            .upgrade
            .map_or(ADDED.to_owned(), |name| format!("{UPGRADES}/{name}"));
        for path in [&added, DISK, WRITTEN, NEW_ROOT] {
            fs::create_dir_all(path)?;
        }
        match self.disk {
            Some(disk) => {
                self.mount_written()?;
                self.mount_overlay((disk, DISK), &added, WRITTEN, NEW_ROOT)?;
            }
            None => rustix::mount::mount_bind(&*added, NEW_ROOT)?,
        }
        for (disk, sidecar) in self.sidecars {
            let (name, root) = (
                &sidecar.process,
                sidecar.root.as_deref().unwrap_or_default(),
            );
            let (files, written) = (
                format!("{added}{SIDECAR_FILES}/{name}"),
                format!("{WRITTEN}/sidecars/{name}"),
            );
            self.mount_overlay(
                (disk, &format!("{DISK}-{name}")),
                &files,
                &written,
                &format!("{NEW_ROOT}{root}"),
            )?;
        }
        let run = format!("{NEW_ROOT}{}", mounts::RUN);
        if fs::symlink_metadata(&run).is_ok_and(|run| run.is_dir()) {
            let copied = mounts::copy_directory(Path::new(&run), Path::new(mounts::RUN));
            report::attempt("copy the guest's files in /run", copied);
        }
        let tmp_is_on_root = self.persistent.or(self.scratch).is_some()
            || mounts::has_entries(format!("{NEW_ROOT}{}", mounts::TMP))
            || mounts::has_entries(mounts::TMP);
        let moved = mounts::outermost().filter(|path| !(tmp_is_on_root && *path == mounts::TMP));
        for path in moved.chain(self.persistent.map(|_| WRITTEN)) {
            let target = format!("{NEW_ROOT}{path}");
            if !Path::new(&target).is_dir() {
                fs::create_dir_all(&target)?;
            }
            sys::move_mount(path, &target)?;
        }
        sys::change_root(NEW_ROOT)?;
        report::attempt("make /tmp writable", mounts::share_tmp());
        let mut roots = self
            .sidecars
            .iter()
            .filter_map(|(_, sidecar)| sidecar.root.as_deref());
        roots.try_for_each(sidecars::mount_system)
    }

    fn mount_written(&self) -> io::Result<()> {
        match self.persistent.or(self.scratch) {
            Some(mount) => disks::mount(
                &Mount {
                    path: WRITTEN.to_owned(),
                    ..mount.clone()
                },
                None,
                "",
            ),
            None => sys::mount("tmpfs", WRITTEN, "mode=755"),
        }
    }

    /// Mounts `disk` at `lower`, and at `root` an overlay of it with the `added` files and a layer in
    /// `written`.
    fn mount_overlay(
        &self,
        (disk, lower): (&str, &str),
        added: &str,
        written: &str,
        root: &str,
    ) -> io::Result<()> {
        let device = disks::device(disk).ok_or(io::ErrorKind::InvalidInput)?;
        let mut magic = [0; 4];
        fs::File::open(&device)?.read_exact(&mut magic)?;
        let kind = if magic == *b"hsqs" {
            "squashfs"
        } else {
            "erofs"
        };
        [lower, root].into_iter().try_for_each(fs::create_dir_all)?;
        sys::mount_disk(&device, lower, kind, true, "")?;
        let (upper, work) = (format!("{written}/upper"), format!("{written}/work"));
        for path in [&upper, &work] {
            if self.persistent.is_none() && Path::new(path).exists() {
                fs::remove_dir_all(path)?;
            }
            fs::create_dir_all(path)?;
            fs::set_permissions(path, fs::Permissions::from_mode(0o755))?;
        }
        let layers = format!("lowerdir={added}:{lower},upperdir={upper},workdir={work}");
        sys::mount("overlay", root, &layers)
    }
}

/// Whether the kernel has unpacked the whole initrd. It boots on if the root tmpfs fills up.
pub fn is_initrd_complete() -> bool {
    let space = rustix::fs::statvfs("/");
    // A ramfs has no limit, and reports no blocks.
    !space.is_ok_and(|space| space.f_blocks > 0 && space.f_bfree == 0)
}
