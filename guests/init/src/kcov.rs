//! What the kernel executes for a program, where it has KCOV (Documentation/dev-tools/kcov.rst of Linux).
//!
//! The kernel notes that for one thread, also behind an exec, and not in interrupts. The program's keeper
//! reads it and tells the machine.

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
/// The words of a trace: how many places follow, and their addresses.
const WORDS: usize = 1 << 17;
/// How often it is read, in microseconds. What has no room meanwhile is lost.
const EVERY_US: u64 = 5_000;
/// Counts go up to this.
const MOST: u8 = 128;

/// Whether the kernel's release says that it has KCOV, as that of `tiny-kcov` does.
pub fn is_offered() -> bool {
    fs::read_to_string("/proc/sys/kernel/osrelease").is_ok_and(|release| release.contains("kcov"))
}

/// Has the program of a command traced, as long as this process lives.
///
/// # Errors
/// If the kernel refuses.
pub fn trace(command: &mut Command) -> io::Result<()> {
    // It is there already for all but the first program.
    let _ = sys::mount("debugfs", "/sys/kernel/debug", "");
    let file = File::options()
        .read(true)
        .write(true)
        .open("/sys/kernel/debug/kcov")?;
    control(&file, INIT_TRACE, WORDS)?;
    let trace = map(&file)?;
    // The host knows by this that there will be more.
    tell(0, 1);
    std::thread::Builder::new().spawn(|| follow(trace))?;
    // SAFETY: the function makes a system call only, which is allowed between fork and exec.
    unsafe { command.pre_exec(move || control(&file, ENABLE, 0)) };
    Ok(())
}

fn control(file: &File, request: libc::Ioctl, number: usize) -> io::Result<()> {
    // SAFETY: KCOV's requests take a number, and no address.
    match unsafe { libc::ioctl(file.as_raw_fd(), request, number) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

fn map(file: &File) -> io::Result<&'static [AtomicU64; WORDS]> {
    let (anywhere, both) = (std::ptr::null_mut(), libc::PROT_READ | libc::PROT_WRITE);
    // SAFETY: a new mapping disturbs nothing.
    match unsafe {
        libc::mmap(
            anywhere,
            8 * WORDS,
            both,
            libc::MAP_SHARED,
            file.as_raw_fd(),
            0,
        )
    } {
        libc::MAP_FAILED => Err(io::Error::last_os_error()),
        // SAFETY: it has that size and is never unmapped.
        words => Ok(unsafe { &*words.cast() }),
    }
}

/// Tells of each place whenever its count comes to a power of two.
fn follow([length, addresses @ ..]: &[AtomicU64; WORDS]) {
    let mut counts = vec![0u8; 1 << u16::BITS];
    loop {
        sys::sleep_us(EVERY_US);
        for address in addresses.iter().take(length.load(Relaxed) as usize) {
            let place = (address.load(Relaxed).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 48) as u16;
            let count = &mut counts[usize::from(place)];
            if *count < MOST {
                *count += 1;
                if count.is_power_of_two() {
                    tell(place, *count);
                }
            }
        }
        length.store(0, Relaxed);
    }
}

fn tell(place: u16, count: u8) {
    let told = u32::from(count) << 24 | COVERAGE_KERNEL | u32::from(place);
    // SAFETY: init has opened the port, and a write to it changes nothing in the machine.
    unsafe { std::arch::asm!("out dx, eax", in("dx") COVERAGE_PORT, in("eax") told) };
}
