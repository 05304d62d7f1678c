//! A probe of how a file system responds to allocations, for testing disk-full faults.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::Path;

use chaosrun_sdk::lifecycle::{send_event, setup_complete};
use serde_json::{Value, json};

use crate::clock::GuestClock;

const BLOCK: usize = 4096;
/// The interval between attempts, in microseconds.
const INTERVAL_US: u64 = 20_000;

/// Repeatedly allocates space in the directory `path` (write, fallocate, creat, mkdir) and reports
/// each errno. The first attempt precedes readiness, so it shows the state at boot.
pub fn exercise(path: &str) -> io::Result<()> {
    let directory = Path::new(path);
    let open = |name: &str| {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false);
        options.open(directory.join(name))
    };
    let (old, log, space) = (open("old")?, open("log")?, open("space")?);
    if old.metadata()?.len() == 0 {
        old.write_all_at(&[1; BLOCK], 0)?;
        // SAFETY: sync takes no arguments.
        unsafe { libc::sync() };
    }
    let boot_id = fs::read_to_string("/proc/sys/kernel/random/boot_id")?;
    let boot_id = boot_id.trim();
    let clock = GuestClock::new();
    for number in 1u64.. {
        let end = log.metadata()?.len();
        let written = log.write_all_at(&[number as u8; BLOCK], end);
        let flushed = log.sync_data();
        let allocated = allocate(&space, space.metadata()?.len());
        let name = directory.join(format!("{boot_id}-{number}"));
        let created = OpenOptions::new().write(true).create_new(true).open(&name);
        let made = fs::create_dir(directory.join(format!("d-{boot_id}-{number}")));
        let rewritten = old.write_all_at(&[number as u8; BLOCK], 0);
        let rewritten = rewritten.and_then(|()| old.sync_data());
        let (available, inodes) = free_space(path)?;
        send_event(
            "space",
            &json!({
                "number": number, "write": errno(&written), "flush": errno(&flushed),
                "fallocate": errno(&allocated), "creat": errno(&created), "mkdir": errno(&made),
                "rewrite": errno(&rewritten), "available": available, "inodes": inodes,
                "entries": fs::read_dir(path)?.count(),
            }),
        );
        if number == 1 {
            setup_complete(&json!(null));
        }
        clock.sleep_to_multiple(INTERVAL_US);
    }
    Ok(())
}

/// Returns the errno of a result, or zero on success.
fn errno<T>(result: &io::Result<T>) -> Value {
    let error = result.as_ref().err();
    error.map_or(json!(0), |error| json!(error.raw_os_error()))
}

/// Allocates one more block at the end of a file.
fn allocate(file: &File, end: u64) -> io::Result<()> {
    // SAFETY: fallocate takes no pointers.
    let result = unsafe {
        libc::fallocate(
            file.as_raw_fd(),
            0,
            end as libc::off_t,
            BLOCK as libc::off_t,
        )
    };
    match result {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Returns the numbers of blocks and inodes that are available to unprivileged programs.
fn free_space(path: &str) -> io::Result<(u64, u64)> {
    let path = std::ffi::CString::new(path)?;
    // SAFETY: an all-zero `statvfs` is valid, and both pointers outlive the call.
    unsafe {
        let mut space: libc::statvfs = std::mem::zeroed();
        match libc::statvfs(path.as_ptr(), &raw mut space) {
            0 => Ok((space.f_bavail, space.f_favail)),
            _ => Err(io::Error::last_os_error()),
        }
    }
}
