//! The memory pressure fault: a child process that locks memory and is exempt from the OOM killer.

use std::io::{self, Read};
use std::os::fd::{AsRawFd, RawFd};

use chaosrun_protocol::InitReport;

use crate::{report, sys};

/// What the kernel needs to go on, and init to restart a service.
const RESERVE_BYTES: u64 = 4 << 20;

/// The memory that the kernel can provide if it kills every program. Files in RAM stay.
fn obtainable_bytes(meminfo: &str) -> u64 {
    let kibibytes = meminfo.lines().filter_map(|line| {
        let (name, value) = line.split_once(':')?;
        let number = value.split_whitespace().next()?.parse::<u64>().ok();
        number.filter(|_| ["MemAvailable", "AnonPages"].contains(&name))
    });
    (kibibytes.sum::<u64>() << 10).saturating_sub(RESERVE_BYTES)
}

/// A child process that holds memory.
#[derive(Debug)]
pub struct MemoryHolder {
    pid: libc::pid_t,
    bytes: u64,
    /// The ID of the command that took the memory.
    pub command_id: u64,
    /// Yields one byte once all the memory is locked, or EOF if the process exits.
    answers: io::PipeReader,
    /// The ID of the command, until its result has been reported.
    unanswered: Option<u64>,
}

impl MemoryHolder {
    /// Forks a process that takes `bytes` of memory for the command with this ID.
    ///
    /// # Errors
    /// The node cannot provide that much beside the `others`, or the fork fails.
    pub fn start(bytes: u64, command: u64, others: &[Self]) -> io::Result<Self> {
        let held = others.iter().map(|holder| holder.bytes).sum();
        let limit =
            obtainable_bytes(&std::fs::read_to_string("/proc/meminfo")?).saturating_sub(held);
        // The OOM killer would kill every other process in vain, and the kernel would then panic.
        if bytes > limit {
            let text =
                format!("cannot take {bytes} bytes of memory: the node can free only {limit}");
            return Err(io::Error::other(text));
        }
        let length = usize::try_from(bytes).map_err(|_| io::ErrorKind::InvalidInput)?;
        let (answers, mut answer) = io::pipe()?;
        let pid = sys::fork(|| {
            // The OOM killer must choose other processes.
            let _ = sys::disable_oom_kill();
            if let Err(error) = sys::hold_memory(length) {
                return error.raw_os_error().unwrap_or(1);
            }
            let _ = io::Write::write_all(&mut answer, b"!");
            loop {
                rustix::event::pause();
            }
        })?;
        Ok(Self {
            pid,
            bytes,
            command_id: command,
            answers,
            unanswered: Some(command),
        })
    }

    /// The descriptor to poll for the result, until that has been reported.
    pub fn pending_fd(&self) -> Option<RawFd> {
        self.unanswered.map(|_| self.answers.as_raw_fd())
    }

    /// Reports the command's result to the host. Call it when [`Self::pending_fd`] is readable.
    pub fn report_result(&mut self) {
        let mut byte = [0];
        let holds = matches!(self.answers.read(&mut byte), Ok(1));
        if let Some(id) = self.unanswered.take() {
            report::send(if holds {
                InitReport::CommandDone { id }
            } else {
                let reason = "the kernel could not provide that much memory".into();
                InitReport::CommandFailed { id, reason }
            });
        }
    }

    /// Frees the memory by killing the process.
    pub fn release(self) {
        // The process may already have exited.
        let _ = sys::signal(self.pid, libc::SIGKILL);
    }
}
