//! A child process whose pipes one thread serves, so that neither side ever waits for the other.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use super::StoreProblem;

use crate::sys::{now, time_of};

/// So many bytes from the start of a log, and from its end, go into a report.
const LOG_BYTES: usize = 1_500;
const OMISSION: &str = "\n[…]\n";
/// The limit on a reply. All values together have less than half of it.
const MAX_LINE: usize = 128 << 20;
/// The CPU time for one line is limited to this part of the timeout. Waiting costs the host nothing, but an
/// endless loop costs it several seconds for each virtual one.
const BUSY_SHARE: u32 = 5;
const BUSY_CHECK_INTERVAL: Duration = Duration::from_millis(250);

pub struct ChildProgram {
    child: Child,
    /// Becomes readable when the child exits. Old kernels have none.
    exit: Option<File>,
    input: Option<File>,
    /// Standard output and standard error, until they end.
    outputs: [Option<File>; 2],
    unsent: Vec<u8>,
    sent: usize,
    /// Standard output, unless that goes to the log. The first `scanned` bytes have no newline.
    lines: Option<Vec<u8>>,
    scanned: usize,
    log: Vec<u8>,
    buffer: Vec<u8>,
}

fn nonblocking(pipe: Option<impl Into<OwnedFd>>) -> Option<File> {
    let file = File::from(pipe?.into());
    // SAFETY: this request takes only integers.
    unsafe { libc::fcntl(file.as_raw_fd(), libc::F_SETFL, libc::O_NONBLOCK) };
    Some(file)
}

/// Appends `bytes`, and replaces the middle of a long log with a line that says so.
fn append_to_log(log: &mut Vec<u8>, bytes: &[u8]) {
    log.extend_from_slice(bytes);
    if log.len() > 2 * LOG_BYTES + OMISSION.len() {
        log.splice(LOG_BYTES..log.len() - LOG_BYTES, OMISSION.bytes());
    }
}

pub fn describe_exit(status: ExitStatus) -> String {
    match status.signal() {
        Some(signal) => format!("was killed by signal {signal}"),
        None => format!("exited with code {}", status.code().unwrap_or_default()),
    }
}

impl ChildProgram {
    /// Starts `command`, whose standard input and output are already set. That output is logged, unless it
    /// `replies`.
    pub fn spawn(command: &mut Command, replies: bool) -> io::Result<Self> {
        let mut child = command.stderr(Stdio::piped()).process_group(0).spawn()?;
        // SAFETY: pidfd_open takes only integers.
        let exit = unsafe { libc::syscall(libc::SYS_pidfd_open, child.id(), 0) };
        Ok(Self {
            // SAFETY: the descriptor is new, so nothing else owns it.
            exit: (exit >= 0).then(|| unsafe { File::from_raw_fd(exit as i32) }),
            input: nonblocking(child.stdin.take()),
            outputs: [
                nonblocking(child.stdout.take()),
                nonblocking(child.stderr.take()),
            ],
            child,
            unsent: Vec::new(),
            sent: 0,
            lines: replies.then(Vec::new),
            scanned: 0,
            log: Vec::new(),
            buffer: vec![0; 64 << 10],
        })
    }

    /// The bytes that wait to be sent.
    pub fn input(&mut self) -> &mut Vec<u8> {
        &mut self.unsent
    }

    pub fn problem(&self, error: String) -> StoreProblem {
        StoreProblem {
            error,
            output: String::from_utf8_lossy(&self.log).into_owned(),
        }
    }

    /// Moves what can be moved without blocking. Returns whether anything was received.
    fn transfer(&mut self) -> bool {
        if let Some(input) = self
            .input
            .as_mut()
            .filter(|_| self.sent < self.unsent.len())
        {
            match input.write(&self.unsent[self.sent..]) {
                Ok(count) => self.sent += count,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(_) => self.input = None,
            }
            if self.sent == self.unsent.len() {
                self.sent = 0;
                self.unsent.clear();
            }
        }
        let mut has_received = false;
        for (index, output) in self.outputs.iter_mut().enumerate() {
            match output.as_mut().map(|pipe| pipe.read(&mut self.buffer)) {
                Some(Ok(0)) => *output = None,
                Some(Ok(count)) => {
                    has_received = true;
                    let bytes = &self.buffer[..count];
                    if let Some(lines) = self.lines.as_mut().filter(|_| index == 0) {
                        lines.extend_from_slice(&bytes[..count.min(MAX_LINE - lines.len())]);
                        continue;
                    }
                    _ = io::stderr().write_all(bytes);
                    append_to_log(&mut self.log, bytes);
                }
                _ => {}
            }
        }
        has_received
    }

    /// Waits until a pipe is ready or the child has exited. Returns `false` at the deadline.
    fn wait(&self, deadline: Duration) -> bool {
        let entry = |file: &File, events| libc::pollfd {
            fd: file.as_raw_fd(),
            events,
            revents: 0,
        };
        let readable = self
            .outputs
            .iter()
            .chain([&self.exit])
            .flatten()
            .map(|file| entry(file, libc::POLLIN));
        let writable = self
            .input
            .iter()
            .filter(|_| !self.unsent.is_empty())
            .map(|file| entry(file, libc::POLLOUT));
        let (mut entries, left) = (
            Vec::from_iter(readable.chain(writable)),
            deadline.saturating_sub(now()),
        );
        let milliseconds = left
            .as_millis()
            .min(if self.exit.is_some() { 60_000 } else { 10 })
            + 1;
        // SAFETY: the pointer and the length describe the vector, which outlives the call.
        unsafe {
            libc::poll(
                entries.as_mut_ptr(),
                entries.len() as libc::nfds_t,
                milliseconds as i32,
            )
        };
        !left.is_zero()
    }

    fn take_line(&mut self) -> Option<Vec<u8>> {
        let lines = self.lines.as_mut()?;
        let new = io::BufRead::skip_until(&mut &lines[self.scanned..], b'\n').unwrap_or(0);
        self.scanned += new;
        if new == 0 || lines[self.scanned - 1] != b'\n' {
            return None;
        }
        let rest = lines.split_off(std::mem::take(&mut self.scanned));
        Some(std::mem::replace(lines, rest))
    }

    /// The CPU time that the threads of the child have used.
    fn cpu_time(&self) -> Duration {
        let mut clock = 0;
        // SAFETY: the result outlives the call.
        match unsafe { libc::clock_getcpuclockid(self.child.id().cast_signed(), &raw mut clock) } {
            0 => time_of(clock),
            _ => Duration::ZERO,
        }
    }

    /// The next line of standard output. An error says what the program did instead.
    pub fn read_line(&mut self, timeout: Duration) -> Result<Vec<u8>, String> {
        let (started, busy_limit) = (now(), timeout / BUSY_SHARE);
        let (deadline, mut first_cpu_time) = (started + timeout, None);
        let mut next_check = deadline.min(started + BUSY_CHECK_INTERVAL);
        loop {
            if let Some(line) = self.take_line() {
                return Ok(line);
            }
            let status = self.child.try_wait().ok().flatten();
            match status {
                _ if self.transfer() && now() < status.map_or(next_check, |_| deadline) => {}
                Some(status) => return Err(describe_exit(status)),
                None if self.wait(next_check) => {}
                None if next_check == deadline => {
                    return Err(format!("printed no line within {timeout:?}"));
                }
                None => {
                    let used = self.cpu_time();
                    if used.saturating_sub(*first_cpu_time.get_or_insert(used)) > busy_limit {
                        return Err(format!(
                            "printed no line within {busy_limit:?} of CPU time, which is a fifth of its \
                             timeout"
                        ));
                    }
                    next_check = deadline.min(now() + BUSY_CHECK_INTERVAL);
                }
            }
        }
    }

    /// Closes the program's input, and waits until it has exited with code 0.
    pub fn finish(&mut self, timeout: Duration) -> Result<(), String> {
        let deadline = now() + timeout;
        self.input = None;
        loop {
            let status = self.child.try_wait().ok().flatten();
            match status {
                _ if self.transfer() && now() < deadline => {}
                Some(status) => {
                    return status
                        .success()
                        .then_some(())
                        .ok_or_else(|| describe_exit(status));
                }
                None if self.wait(deadline) => {}
                None => return Err(format!("did not exit within {timeout:?}")),
            }
        }
    }
}

impl Drop for ChildProgram {
    /// Ends what it has started too, as a crash would.
    fn drop(&mut self) {
        // SAFETY: kill takes only integers.
        unsafe { libc::kill(-self.child.id().cast_signed(), libc::SIGKILL) };
        _ = self.child.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_log_keeps_both_ends_and_marks_the_cut_once() {
        let mut log = Vec::new();
        for letter in *b"abcd" {
            append_to_log(&mut log, &[letter; LOG_BYTES]);
        }
        let expected = ["a".repeat(LOG_BYTES), "d".repeat(LOG_BYTES)].join(OMISSION);
        assert_eq!(log, expected.as_bytes());
    }
}
