//! A process tree whose members have left the session, process group and parent that they started
//! with.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

use crate::watch::watch;

/// Runs `watch` in three processes: as `NAME` in this one, as `NAME child` in a child with its own
/// session, and as `NAME daemon` in an orphaned daemon.
pub fn family(name: &str) -> io::Result<()> {
    let program = std::env::current_exe()?;
    let mut child = Command::new(&program);
    child.args(["watch", &format!("{name} child")]);
    // SAFETY: the function only makes system calls, which is allowed between fork and exec.
    unsafe { child.pre_exec(leave_session) };
    child.spawn()?;
    let mut daemon = Command::new(&program);
    daemon.args(["watch", &format!("{name} daemon")]);
    // SAFETY: as above.
    unsafe { daemon.pre_exec(become_orphan) };
    daemon.spawn()?.wait()?;
    watch(name)
}

fn leave_session() -> io::Result<()> {
    // SAFETY: setsid takes no arguments.
    if unsafe { libc::setsid() } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

fn become_orphan() -> io::Result<()> {
    leave_session()?;
    // SAFETY: this process has one thread, and both parent and child only exit or exec.
    match unsafe { libc::fork() } {
        -1 => Err(io::Error::last_os_error()),
        0 => Ok(()),
        // SAFETY: _exit takes a number and does not return.
        _ => unsafe { libc::_exit(0) },
    }
}
