//! The subreaper: a process between init and each program that adopts the program's orphans.
//!
//! Without it, orphans would become init's children, and init could not attribute them to a
//! program. Sessions and process groups do not help, because daemons leave both. The subreaper
//! exits after its last descendant.

use std::io::{self, PipeReader, Read, Write};
use std::os::fd::{AsRawFd, OwnedFd, RawFd};

use crate::sys::{self, ExitReason};

/// The tags of the subreaper's reports to init. A report is a tag and a little-endian `i32`.
const STARTED: u8 = b's';
const NOT_STARTED: u8 = b'n';
const CODE: u8 = b'c';
const SIGNAL: u8 = b'k';
const REPORT_BYTES: usize = 5;

/// Init's handle to a program's subreaper.
#[derive(Debug)]
pub struct Subreaper {
    /// The subreaper's PID.
    pub pid: libc::pid_t,
    reports: PipeReader,
}

/// What polling a subreaper found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubreaperEvent {
    /// Nothing has happened.
    None,
    /// The program has exited. Its descendants may still be running.
    ProgramExited(ExitReason),
    /// The subreaper has exited, which it does after its last descendant.
    TreeExited,
}

impl Subreaper {
    /// Forks a subreaper, which calls `spawn`. Also returns the program's PID.
    ///
    /// # Errors
    /// The program cannot be started.
    pub fn start(
        spawn: impl FnOnce() -> io::Result<libc::pid_t>,
    ) -> io::Result<(Self, libc::pid_t)> {
        let (mut reports, pipe) = io::pipe()?;
        let pid = sys::fork(|| subreaper_main(pipe, spawn))?;
        let (tag, number) = read(&mut reports)?.ok_or(io::ErrorKind::UnexpectedEof)?;
        if tag != STARTED {
            return Err(io::Error::from_raw_os_error(number));
        }
        let file = std::fs::File::from(OwnedFd::from(reports.try_clone()?));
        sys::make_nonblocking(&file)?;
        Ok((Self { pid, reports }, number))
    }

    /// The descriptor to poll for events.
    pub fn fd(&self) -> RawFd {
        self.reports.as_raw_fd()
    }

    /// Reads the next event without blocking.
    pub fn poll(&mut self) -> SubreaperEvent {
        match read(&mut self.reports) {
            Ok(Some((CODE, number))) => SubreaperEvent::ProgramExited(ExitReason::Code(number)),
            Ok(Some((SIGNAL, number))) => SubreaperEvent::ProgramExited(ExitReason::Signal(number)),
            Ok(None) => SubreaperEvent::TreeExited,
            Ok(Some(_)) | Err(_) => SubreaperEvent::None,
        }
    }
}

/// Reads a report, or `None` if the subreaper has exited.
fn read(reports: &mut PipeReader) -> io::Result<Option<(u8, i32)>> {
    let mut report = [0; REPORT_BYTES];
    // Pipe writes of this size are atomic, so a report is never read in parts.
    let length = reports.read(&mut report)?;
    let [tag, number @ ..] = report;
    Ok((length == REPORT_BYTES).then_some((tag, i32::from_le_bytes(number))))
}

/// The body of the subreaper process. Returns its exit code.
fn subreaper_main(
    mut pipe: io::PipeWriter,
    spawn: impl FnOnce() -> io::Result<libc::pid_t>,
) -> i32 {
    let started = sys::become_subreaper().and_then(|()| spawn());
    let mut send = |tag: u8, number: i32| {
        let [a, b, c, d] = number.to_le_bytes();
        pipe.write_all(&[tag, a, b, c, d]).is_ok()
    };
    let program = match started {
        Ok(pid) => pid,
        Err(error) => {
            send(NOT_STARTED, error.raw_os_error().unwrap_or(libc::EINVAL));
            return 1;
        }
    };
    // If this fails, the OOM killer may kill the subreaper first, and init then reports the program
    // as killed.
    let _ = sys::disable_oom_kill();
    send(STARTED, program);
    while let Some((pid, end)) = sys::wait_for_child() {
        if pid == program {
            match end {
                ExitReason::Code(code) => send(CODE, code),
                ExitReason::Signal(signal) => send(SIGNAL, signal),
            };
        }
    }
    0
}
