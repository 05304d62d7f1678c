//! Volumes that nodes share. One node stores them, and its kernel serves them over NFSv4.

use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::time::Duration;

use chaosrun_protocol::setup::{VOLUME_SERVER, VOLUMES};
use rustix::mount::MountFlags;

use crate::{mounts, sys};

const PORT: u16 = 2049;
/// `insecure`, `async`, `no_subtree_check` and `fsid`, from `linux/nfsd/export.h`.
const EXPORT_FLAGS: u32 = 0x2 | 0x10 | 0x400 | 0x2000;
const SERVER_TIMEOUT_MS: u64 = 20_000;

/// Exports the volumes to `clients`. This fills the kernel's caches as `rpc.mountd` would; see nfsd(7).
pub fn serve(clients: &[Ipv4Addr]) -> io::Result<()> {
    sys::mount("nfsd", "/proc/fs/nfsd", "")?;
    // A paused client could not return a delegation, and would block the others.
    fs::write("/proc/sys/fs/leases-enable", "0")?;
    // The grace period can end early only if the server has a place to record its clients.
    fs::create_dir_all("/var/lib/nfs/v4recovery")?;
    let expiry = sys::date_ns() / 1_000_000_000 + 100_000_000;
    let cache =
        |name: &str, line: String| fs::write(format!("/proc/net/rpc/{name}/channel"), line + "\n");
    for client in clients {
        cache("auth.unix.ip", format!("nfsd {client} {expiry} nodes"))?;
    }
    cache(
        "nfsd.export",
        format!("nodes {VOLUMES} {expiry} {EXPORT_FLAGS} 65534 65534 0"),
    )?;
    cache("nfsd.fh", format!("nodes 1 \\x00000000 {expiry} {VOLUMES}"))?;
    for (name, value) in [
        ("versions", "-3 +4"),
        // A paused client must keep its locks. A rebooted one releases them when it reconnects.
        ("nfsv4leasetime", "3600"),
        ("nfsv4gracetime", "10"),
        ("portlist", &format!("tcp {PORT}")),
        ("threads", "4"),
    ] {
        fs::write(format!("/proc/fs/nfsd/{name}"), format!("{value}\n"))?;
    }
    // If this fails, clients wait for the end of the grace period.
    let _ = fs::write("/proc/fs/nfsd/v4_end_grace", "Y\n");
    Ok(())
}

/// Mounts the directory of all volumes, with caching off so that nodes see each other's changes at once.
pub fn connect(own_address: Ipv4Addr) -> io::Result<()> {
    fs::create_dir_all(VOLUMES)?;
    let server = (VOLUME_SERVER, PORT).into();
    let connect = || TcpStream::connect_timeout(&server, Duration::from_millis(10)).ok();
    sys::wait_for(SERVER_TIMEOUT_MS, connect).ok_or(io::ErrorKind::TimedOut)?;
    let options = format!(
        "vers=4.2,addr={VOLUME_SERVER},clientaddr={own_address},noac,lookupcache=none,noresvport"
    );
    sys::mount_with(
        &format!("{VOLUME_SERVER}:/"),
        VOLUMES,
        "nfs4",
        MountFlags::empty(),
        &options,
    )
}

/// Mounts `source`, a volume or a path in one. At the first boot of `node`, an empty volume gets the
/// files that it hides.
pub fn mount(source: &str, at: &str, read_only: bool, node: &str) -> io::Result<()> {
    let path = format!("{VOLUMES}/{source}");
    let marker = format!("{VOLUMES}/.mounted/{node}/{source}/.done");
    if !Path::new(&marker).exists() {
        let lock = File::create(format!("{VOLUMES}/.lock"))?;
        sys::wait_for(u64::MAX, || lock.try_lock().ok());
        // Another node may have mounted a path inside the volume, so a new one need not be empty.
        let seeded = format!("{VOLUMES}/.seeded/{source}/.done");
        fs::create_dir_all(&path)?;
        if Path::new(at).is_dir() && !Path::new(&seeded).exists() {
            mounts::copy_directory(Path::new(at), Path::new(&path))?;
            if mounts::has_entries(at) {
                fs::create_dir_all(seeded)?;
            }
        }
        fs::create_dir_all(marker)?;
    }
    mounts::bind(&path, at)?;
    if read_only {
        mounts::protect(at)
    } else {
        Ok(())
    }
}
