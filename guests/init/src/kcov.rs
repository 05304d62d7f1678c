//! Kernel coverage of a program through KCOV (Linux's Documentation/dev-tools/kcov.rst).
//!
//! KCOV traces one thread, across exec, and excludes interrupts. A thread in the program's
//! subreaper reads the trace and reports it to the machine.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use chaosrun_protocol::port::{COVERAGE_KERNEL, COVERAGE_PORT};

use crate::sys;

const INIT_TRACE: libc::Ioctl = 0x8008_6301;
const ENABLE: libc::Ioctl = 0x6364;
/// The size of the trace buffer in words: a count, followed by that many addresses.
const TRACE_WORDS: usize = 1 << 17;
/// How often the buffer is drained. Addresses that overflow it in between are lost.
const POLL_INTERVAL_US: u64 = 5_000;
/// Hit counts saturate at this value.
const COUNT_MAX: u8 = 128;

/// Whether the kernel's release says that it has KCOV, as that of `tiny-kcov` does.
pub fn is_available() -> bool {
    fs::read_to_string("/proc/sys/kernel/osrelease").is_ok_and(|release| release.contains("kcov"))
}

/// Arranges for a command's program to be traced for as long as the calling process lives.
///
/// # Errors
/// KCOV cannot be opened or set up.
pub fn trace(command: &mut Command) -> io::Result<()> {
    // This fails for every program but the first, because debugfs is already mounted.
    let _ = sys::mount("debugfs", "/sys/kernel/debug", "");
    let file = File::options()
        .read(true)
        .write(true)
        .open("/sys/kernel/debug/kcov")?;
    ioctl(&file, INIT_TRACE, TRACE_WORDS)?;
    let trace = map(&file)?;
    // An initial hit shows the host that kernel coverage is active.
    report_hit(0, 1);
    std::thread::Builder::new().spawn(|| poll_trace(trace))?;
    // SAFETY: the function makes a system call only, which is allowed between fork and exec.
    unsafe { command.pre_exec(move || ioctl(&file, ENABLE, 0)) };
    Ok(())
}

fn ioctl(file: &File, request: libc::Ioctl, number: usize) -> io::Result<()> {
    // SAFETY: KCOV's requests take an integer, not a pointer.
    match unsafe { libc::ioctl(file.as_raw_fd(), request, number) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

fn map(file: &File) -> io::Result<&'static [AtomicU64; TRACE_WORDS]> {
    let (anywhere, both) = (std::ptr::null_mut(), libc::PROT_READ | libc::PROT_WRITE);
    // SAFETY: the kernel chooses the address, so no existing mapping is replaced.
    match unsafe {
        libc::mmap(
            anywhere,
            8 * TRACE_WORDS,
            both,
            libc::MAP_SHARED,
            file.as_raw_fd(),
            0,
        )
    } {
        libc::MAP_FAILED => Err(io::Error::last_os_error()),
        // SAFETY: the mapping has this size and is never unmapped.
        words => Ok(unsafe { &*words.cast() }),
    }
}

/// Hashes traced addresses into 65,536 buckets, and reports a bucket whenever its count reaches a
/// power of two.
fn poll_trace([length, addresses @ ..]: &[AtomicU64; TRACE_WORDS]) {
    let mut counts = vec![0u8; 1 << u16::BITS];
    loop {
        sys::sleep_us(POLL_INTERVAL_US);
        for address in addresses.iter().take(length.load(Relaxed) as usize) {
            let bucket = (address.load(Relaxed).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 48) as u16;
            let count = &mut counts[usize::from(bucket)];
            if *count < COUNT_MAX {
                *count += 1;
                if count.is_power_of_two() {
                    report_hit(bucket, *count);
                }
            }
        }
        length.store(0, Relaxed);
    }
}

fn report_hit(bucket: u16, count: u8) {
    let word = u32::from(count) << 24 | COVERAGE_KERNEL | u32::from(bucket);
    // SAFETY: init has opened the port, and writing to it does not affect guest memory.
    unsafe { std::arch::asm!("out dx, eax", in("dx") COVERAGE_PORT, in("eax") word) };
}
