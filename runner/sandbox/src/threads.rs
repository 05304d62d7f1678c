//! Enforces a Landlock ruleset on every thread.
//!
//! Before Linux 7.0, a thread can only restrict itself. Threads share their memory, so one that was left
//! out would be a way around the rules. Each therefore gets a signal, whose handler restricts it.

use std::collections::BTreeSet;
use std::os::fd::{IntoRawFd, OwnedFd};
use std::sync::atomic::AtomicI32;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;
use std::{fs, io, thread};

use libc::{c_int, pid_t};

const POLL_INTERVAL: Duration = Duration::from_micros(100);
/// About ten seconds, after which the thread must have blocked the signal.
const MAX_POLLS: u32 = 65_000;

static RULESET: AtomicI32 = AtomicI32::new(-1);
/// The thread that has handled the signal last.
static ANSWERED: AtomicI32 = AtomicI32::new(0);
/// The error number of a thread that could not restrict itself, or 0.
static FAILURE: AtomicI32 = AtomicI32::new(0);

pub fn restrict_all(ruleset: OwnedFd) -> Result<(), String> {
    // The descriptor stays open, because a thread may handle its signal after the timeout.
    RULESET.store(ruleset.into_raw_fd(), SeqCst);
    let others = restrict_others();
    restrict_this_thread(0);
    match FAILURE.load(SeqCst) {
        0 => others
            .map_err(|error| format!("cannot reach all threads through /proc/self/task: {error}")),
        errno => Err(format!(
            "Landlock failed: {}",
            io::Error::from_raw_os_error(errno)
        )),
    }
}

extern "C" fn restrict_this_thread(_signal: c_int) {
    // SAFETY: these calls take no pointers and are async-signal-safe. `errno` belongs to this thread.
    unsafe {
        let errno = libc::__errno_location();
        let saved = *errno;
        if libc::prctl(
            libc::PR_SET_NO_NEW_PRIVS,
            1_usize,
            0_usize,
            0_usize,
            0_usize,
        ) != 0
            || libc::syscall(libc::SYS_landlock_restrict_self, RULESET.load(SeqCst), 0) != 0
        {
            FAILURE.store(*errno, SeqCst);
        }
        *errno = saved;
    }
    ANSWERED.store(thread_id(), SeqCst);
}

fn thread_id() -> pid_t {
    // SAFETY: the call has no arguments.
    unsafe { libc::syscall(libc::SYS_gettid) as pid_t }
}

fn restrict_others() -> io::Result<()> {
    let signal = libc::SIGRTMIN() + 6;
    let handler: extern "C" fn(c_int) = restrict_this_thread;
    // SAFETY: the handler is async-signal-safe. Interrupted system calls restart.
    if unsafe { libc::signal(signal, handler as libc::sighandler_t) } == libc::SIG_ERR {
        return Err(io::Error::last_os_error());
    }
    let mut done = BTreeSet::from([thread_id()]);
    // List again each time: a thread may have started another before it got the signal.
    while let Some(next) = list_threads()?.into_iter().find(|id| !done.contains(id)) {
        match signal_and_wait(next, signal) {
            Err(error) if error.raw_os_error() != Some(libc::ESRCH) => return Err(error),
            _ => done.insert(next),
        };
    }
    Ok(())
}

fn list_threads() -> io::Result<Vec<pid_t>> {
    let mut ids = Vec::new();
    for entry in fs::read_dir("/proc/self/task")? {
        ids.extend(entry?.file_name().to_string_lossy().parse::<pid_t>());
    }
    match ids.contains(&thread_id()) {
        true => Ok(ids),
        false => Err(io::Error::other("it belongs to another PID namespace")),
    }
}

/// Fails with `ESRCH` if the thread exits first.
fn signal_and_wait(id: pid_t, signal: c_int) -> io::Result<()> {
    // SAFETY: the call takes no pointers.
    let send = |signal: c_int| match unsafe {
        libc::syscall(libc::SYS_tgkill, libc::getpid(), id, signal)
    } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    };
    send(signal)?;
    for _ in 0..MAX_POLLS {
        if ANSWERED.load(SeqCst) == id {
            return Ok(());
        }
        send(0)?;
        thread::sleep(POLL_INTERVAL);
    }
    Err(io::ErrorKind::TimedOut.into())
}
