//! The virtual file systems that programs expect: `/dev`, `/proc`, `/sys`, `/run` and `/tmp`.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown, symlink};
use std::path::Path;

use rustix::mount::MountFlags;

use crate::sys;

/// A tmpfs, unless that would hide the guest's files or bypass a disk at `/`.
pub const TMP: &str = "/tmp";
/// Always a tmpfs, initialized with a copy of the guest's files.
pub const RUN: &str = "/run";
/// Where the initrd's `/run` is moved before a tmpfs is mounted in its place.
const ORIGINAL_RUN: &str = "/.chaosrun/run";

struct VirtualMount {
    kind: &'static str,
    at: &'static str,
    data: &'static str,
    /// Whether a failure to mount it is reported.
    needed: bool,
}

const MOUNTS: [VirtualMount; 7] = [
    mount("devtmpfs", "/dev", "mode=755", true),
    mount("proc", "/proc", "", true),
    mount("sysfs", "/sys", "", true),
    mount("tmpfs", RUN, "mode=755", true),
    mount("tmpfs", TMP, "mode=1777", true),
    mount("devpts", "/dev/pts", "mode=620,ptmxmode=666", false),
    mount("tmpfs", "/dev/shm", "mode=1777", false),
];

/// The standard links that devtmpfs does not create, as pairs of target and link.
const LINKS: [(&str, &str); 5] = [
    ("/proc/self/fd", "/dev/fd"),
    ("/proc/self/fd/0", "/dev/stdin"),
    ("/proc/self/fd/1", "/dev/stdout"),
    ("/proc/self/fd/2", "/dev/stderr"),
    ("/proc/mounts", "/etc/mtab"),
];

const fn mount(
    kind: &'static str,
    at: &'static str,
    data: &'static str,
    needed: bool,
) -> VirtualMount {
    VirtualMount {
        kind,
        at,
        data,
        needed,
    }
}

/// The mount points that are not nested in another one.
pub fn outermost() -> impl Iterator<Item = &'static str> {
    let inside = |path: &str| {
        MOUNTS
            .iter()
            .any(|mount| path.starts_with(&format!("{}/", mount.at)))
    };
    let mount_points = MOUNTS.iter().map(|mount| mount.at);
    mount_points.filter(move |path| !inside(path))
}

/// Mounts the file systems, connects the standard streams to the console, and raises the limit of
/// open files.
pub fn mount_all() {
    let set_aside =
        || fs::create_dir_all(ORIGINAL_RUN).and_then(|()| fs::rename(RUN, ORIGINAL_RUN));
    let has_run = has_entries(RUN) && set_aside().is_ok();
    let has_tmp = has_entries(TMP);
    for mount in MOUNTS.iter().filter(|mount| !(has_tmp && mount.at == TMP)) {
        let _ = fs::create_dir_all(mount.at);
        // A kernel may have mounted it already.
        let result = sys::mount(mount.kind, mount.at, mount.data);
        if let Err(error) = result
            && error.raw_os_error() != Some(libc::EBUSY)
            && mount.needed
        {
            eprintln!("init: can't mount {} at {}: {error}", mount.kind, mount.at);
        }
    }
    for (target, link) in LINKS {
        if !Path::new(link).exists() {
            let _ = symlink(target, link);
        }
    }
    if let Err(error) = sys::take_console() {
        eprintln!("init: can't open the console: {error}");
    }
    if has_run && let Err(error) = copy_missing(Path::new(ORIGINAL_RUN), Path::new(RUN)) {
        eprintln!("init: can't copy the guest's files in {RUN}: {error}");
    }
    if has_tmp && let Err(error) = share_tmp() {
        eprintln!("init: can't make {TMP} writable: {error}");
    }
    let _ = sys::set_limit(libc::RLIMIT_NOFILE as _, 65_536, 524_288);
}

/// Whether a path is a directory that is not empty, and not a symbolic link to one.
pub fn has_entries(path: impl AsRef<Path>) -> bool {
    let path = path.as_ref();
    !path.is_symlink() && fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_some())
}

/// Lets every user write to a `/tmp` that is part of the root file system.
pub fn share_tmp() -> io::Result<()> {
    share_directory(Path::new(TMP))
}

/// Creates a directory in which every user may have files.
pub fn share_directory(path: &Path) -> io::Result<()> {
    const MODE: u32 = 0o1777;
    fs::create_dir_all(path)?;
    if fs::metadata(path)?.mode() & 0o7777 == MODE {
        return Ok(());
    }
    fs::set_permissions(path, fs::Permissions::from_mode(MODE))
}

/// Mounts a tmpfs with Docker's options, which mix mount flags with those of the file system.
pub fn mount_tmpfs(at: &str, options: &str) -> io::Result<()> {
    let (mut flags, mut data) = (MountFlags::empty(), Vec::new());
    for option in options.split(',') {
        match option {
            "ro" => flags |= MountFlags::RDONLY,
            "noexec" => flags |= MountFlags::NOEXEC,
            "nosuid" => flags |= MountFlags::NOSUID,
            "nodev" => flags |= MountFlags::NODEV,
            "noatime" => flags |= MountFlags::NOATIME,
            "" | "rw" | "exec" | "suid" | "dev" | "relatime" | "defaults" => {}
            _ => data.push(option),
        }
    }
    fs::create_dir_all(at)?;
    // A second tmpfs would hide the SDK's files.
    if fs::canonicalize(at)? == Path::new(RUN) {
        return fs::set_permissions(RUN, fs::Permissions::from_mode(0o1777));
    }
    sys::mount_with("tmpfs", at, "tmpfs", flags, &data.join(","))
}

/// Makes the file or directory `from` appear at `at`.
pub fn bind(from: &str, at: &str) -> io::Result<()> {
    let path = Path::new(at);
    if Path::new(from).is_dir() {
        fs::create_dir_all(path)?;
    } else if !path.exists() {
        fs::create_dir_all(path.parent().unwrap_or(path))?;
        fs::write(path, "")?;
    }
    Ok(rustix::mount::mount_bind(from, at)?)
}

/// Makes a bind mount read-only.
pub fn protect(at: &str) -> io::Result<()> {
    Ok(rustix::mount::mount_remount(
        at,
        MountFlags::BIND | MountFlags::RDONLY,
        "",
    )?)
}

/// Gives `to` the content and mode of the directory `from`, and its owner unless that is root.
pub fn copy_directory(from: &Path, to: &Path) -> io::Result<()> {
    let metadata = fs::metadata(from)?;
    let unless_root = |id| Some(id).filter(|id| *id != 0);
    std::os::unix::fs::chown(to, unless_root(metadata.uid()), unless_root(metadata.gid()))?;
    fs::set_permissions(to, metadata.permissions())?;
    copy_missing(from, to)
}

/// Copies the files, directories and links that `to` lacks, with their owners, modes and times.
fn copy_missing(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (source, target, metadata) =
            (entry.path(), to.join(entry.file_name()), entry.metadata()?);
        if target.symlink_metadata().is_ok() {
            continue;
        } else if metadata.is_dir() {
            fs::create_dir(&target)?;
            copy_missing(&source, &target)?;
        } else if metadata.is_symlink() {
            symlink(fs::read_link(&source)?, &target)?;
        } else if metadata.is_file() {
            fs::copy(&source, &target)?;
        } else {
            continue;
        }
        lchown(&target, Some(metadata.uid()), Some(metadata.gid()))?;
        if !metadata.is_symlink() {
            fs::set_permissions(&target, metadata.permissions())?;
            fs::File::open(&target)?.set_modified(metadata.modified()?)?;
        }
    }
    Ok(())
}
