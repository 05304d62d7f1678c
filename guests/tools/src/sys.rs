//! Safe wrappers for the system calls that the standard library lacks.

use std::ffi::{CStr, CString};
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::ptr::null;
use std::time::Duration;

pub fn check(result: libc::c_int) -> io::Result<libc::c_int> {
    match result {
        0.. => Ok(result),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Mounts a file system that has no device.
pub fn mount(kind: &CStr, at: &str) -> io::Result<()> {
    let at = CString::new(at)?;
    // SAFETY: the strings are NUL-terminated and outlive the call, and the data may be null.
    check(unsafe { libc::mount(kind.as_ptr(), at.as_ptr(), kind.as_ptr(), 0, null()) }).map(drop)
}

/// Makes a directory and the mounts below it appear at another path too.
pub fn bind(from: &str, to: &str) -> io::Result<()> {
    bind_with(from, to, libc::MS_REC)
}

/// Like [`bind`], without the mounts below `from`.
pub fn bind_one(from: &str, to: &str) -> io::Result<()> {
    bind_with(from, to, 0)
}

pub fn unmount(path: &str) -> io::Result<()> {
    let path = CString::new(path)?;
    // SAFETY: the path is NUL-terminated and outlives the call.
    check(unsafe { libc::umount(path.as_ptr()) }).map(drop)
}

fn bind_with(from: &str, to: &str, flags: libc::c_ulong) -> io::Result<()> {
    let (from, to) = (CString::new(from)?, CString::new(to)?);
    // SAFETY: the paths are NUL-terminated and outlive the call, and a bind mount ignores the null pointers.
    check(unsafe {
        libc::mount(
            from.as_ptr(),
            to.as_ptr(),
            null(),
            libc::MS_BIND | flags,
            null(),
        )
    })
    .map(drop)
}

/// Unshares the PID, mount and cgroup namespaces. The next child becomes PID 1 of the new
/// namespace, with private mounts and this process's cgroup as its root.
pub fn unshare_namespaces() -> io::Result<()> {
    let namespaces = libc::CLONE_NEWPID | libc::CLONE_NEWNS | libc::CLONE_NEWCGROUP;
    // SAFETY: unshare takes only an integer.
    check(unsafe { libc::unshare(namespaces) })?;
    let flags = libc::MS_REC | libc::MS_PRIVATE;
    // SAFETY: the path is NUL-terminated, and a propagation change ignores the null pointers.
    check(unsafe { libc::mount(null(), c"/".as_ptr(), null(), flags, null()) }).map(drop)
}

/// The CPUs on which this thread may run.
pub fn allowed_cpus() -> io::Result<Vec<usize>> {
    // SAFETY: all zeros is an empty set, which outlives the calls, and every index is inside it.
    unsafe {
        let mut set: libc::cpu_set_t = std::mem::zeroed();
        check(libc::sched_getaffinity(0, size_of_val(&set), &raw mut set))?;
        let all = 0..libc::CPU_SETSIZE as usize;
        Ok(all.filter(|cpu| libc::CPU_ISSET(*cpu, &set)).collect())
    }
}

/// Restricts this thread to one of its [`allowed_cpus`].
pub fn pin_to_cpu(cpu: usize) -> io::Result<()> {
    // SAFETY: all zeros is an empty set, which outlives the calls. `CPU_SET` checks the index.
    unsafe {
        let mut set: libc::cpu_set_t = std::mem::zeroed();
        libc::CPU_SET(cpu, &mut set);
        check(libc::sched_setaffinity(
            0,
            size_of_val(&set),
            &raw const set,
        ))
        .map(drop)
    }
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
    let mut status = 0;
    // SAFETY: the status outlives the call.
    while let Err(error) = check(unsafe { libc::waitpid(child, &raw mut status, 0) }) {
        if error.kind() != io::ErrorKind::Interrupted {
            return 1;
        }
    }
    let status = ExitStatus::from_raw(status);
    let killed = status.signal().map(|signal| 128 + signal);
    status.code().or(killed).unwrap_or(1)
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
