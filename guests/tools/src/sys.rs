//! Safe wrappers for the system calls that the standard library lacks.

use std::io;
use std::time::Duration;

use rustix::io::retry_on_intr;
use rustix::mount::{self, MountFlags, MountPropagationFlags, UnmountFlags};
use rustix::process::{Pid, WaitOptions, waitpid};
use rustix::thread::{self, CpuSet, UnshareFlags};

pub fn check(result: libc::c_int) -> io::Result<libc::c_int> {
    match result {
        0.. => Ok(result),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Mounts a file system that has no device.
pub fn mount(kind: &str, at: &str) -> io::Result<()> {
    Ok(mount::mount(kind, at, kind, MountFlags::empty(), None)?)
}

/// Makes a directory and the mounts below it appear at another path too.
pub fn bind(from: &str, to: &str) -> io::Result<()> {
    Ok(mount::mount_bind_recursive(from, to)?)
}

/// Like [`bind`], without the mounts below `from`.
pub fn bind_one(from: &str, to: &str) -> io::Result<()> {
    Ok(mount::mount_bind(from, to)?)
}

pub fn unmount(path: &str) -> io::Result<()> {
    Ok(mount::unmount(path, UnmountFlags::empty())?)
}

/// Unshares the PID, mount and cgroup namespaces. The next child becomes PID 1 of the new
/// namespace, with private mounts and this process's cgroup as its root.
pub fn unshare_namespaces() -> io::Result<()> {
    // SAFETY: the descriptors stay shared.
    unsafe {
        thread::unshare_unsafe(UnshareFlags::NEWPID | UnshareFlags::NEWNS | UnshareFlags::NEWCGROUP)
    }?;
    let flags = MountPropagationFlags::REC | MountPropagationFlags::PRIVATE;
    Ok(mount::mount_change("/", flags)?)
}

/// The CPUs on which this thread may run.
pub fn allowed_cpus() -> io::Result<Vec<usize>> {
    let set = thread::sched_getaffinity(None)?;
    Ok((0..CpuSet::MAX_CPU)
        .filter(|cpu| set.is_set(*cpu))
        .collect())
}

/// Restricts this thread to one of its [`allowed_cpus`].
pub fn pin_to_cpu(cpu: usize) -> io::Result<()> {
    let mut set = CpuSet::new();
    set.set(cpu);
    Ok(thread::sched_setaffinity(None, &set)?)
}

/// Makes this thread run before all ordinary threads, and before real-time threads of a lower priority.
pub fn set_real_time(sched_priority: i32) -> io::Result<()> {
    let parameters = libc::sched_param { sched_priority };
    // SAFETY: the parameters outlive the call.
    check(unsafe { libc::sched_setscheduler(0, libc::SCHED_FIFO, &raw const parameters) }).map(drop)
}

/// Forks a process that runs `child` and exits with its result. The caller must be single-threaded.
pub fn fork(child: impl FnOnce() -> i32) -> io::Result<libc::pid_t> {
    // SAFETY: the process is single-threaded, so no other thread can hold a lock.
    match check(unsafe { libc::fork() })? {
        // SAFETY: _exit takes an integer and does not return.
        0 => unsafe { libc::_exit(child()) },
        pid => Ok(pid),
    }
}

/// Waits for a child, and returns its exit code, or 128 plus the signal that killed it.
pub fn wait_for(child: libc::pid_t) -> i32 {
    let Ok(Some((_, status))) =
        retry_on_intr(|| waitpid(Pid::from_raw(child), WaitOptions::empty()))
    else {
        return 1;
    };
    let killed = status.terminating_signal().map(|signal| 128 + signal);
    status.exit_status().or(killed).unwrap_or(1)
}

pub fn now() -> Duration {
    time_of(libc::CLOCK_MONOTONIC)
}

/// The time of a clock, or zero if it does not exist.
pub fn time_of(clock: libc::clockid_t) -> Duration {
    let mut time = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: the result outlives the call.
    unsafe { libc::clock_gettime(clock, &raw mut time) };
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}
