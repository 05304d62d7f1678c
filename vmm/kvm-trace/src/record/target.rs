//! The traced process: its identity, and how it ends.

use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{major, minor};
use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

use crate::{KvmTraceEnd, KvmTraceError};

/// The time between SIGTERM and SIGKILL for a command that outlasts its recording.
const GRACE_PERIOD: Duration = Duration::from_secs(5);

/// A process's innermost PID namespace, and its id there.
pub(super) struct NamespacedPid {
    pub namespace_device: u64,
    pub namespace_inode: u64,
    pub pid: i32,
}

/// A process that can be waited for. If it was started here, dropping it terminates it.
pub(super) struct TargetProcess {
    pidfd: OwnedFd,
    child: Option<Child>,
}

impl TargetProcess {
    pub fn open(pid: u32) -> Result<Self, KvmTraceError> {
        let valid = i32::try_from(pid)
            .ok()
            .and_then(Pid::from_raw)
            .ok_or(Errno::SRCH);
        let why = match valid.and_then(|pid| pidfd_open(pid, PidfdFlags::empty())) {
            Ok(pidfd) => return Ok(Self { pidfd, child: None }),
            Err(Errno::SRCH) => "there is no such process",
            Err(Errno::INVAL | Errno::NOENT) => "it is a thread; give the id of its process",
            Err(error) => return Err(KvmTraceError::host("open the process", error)),
        };
        Err(KvmTraceError::Target(format!("PID {pid}: {why}")))
    }

    pub fn spawn(words: &[OsString]) -> Result<Self, KvmTraceError> {
        let Some((program, args)) = words.split_first() else {
            return Err(KvmTraceError::Target("an empty command".to_owned()));
        };
        let spawned = Command::new(program).args(args).spawn();
        let mut child = spawned
            .map_err(|error| KvmTraceError::Target(format!("`{}`: {error}", program.display())))?;
        let mut process = Self::open(child.id()).inspect_err(|_| {
            let _ = child.kill();
            let _ = child.wait();
        })?;
        process.child = Some(child);
        Ok(process)
    }

    pub fn identity(&self) -> io::Result<NamespacedPid> {
        // /proc can belong to an outer namespace. `NSpid` lists the ids from that one to the innermost.
        let info = fs::read_to_string(format!("/proc/self/fdinfo/{}", self.pidfd.as_raw_fd()))?;
        let line = |key| info.lines().find_map(|line| line.strip_prefix(key));
        let ids = line("NSpid:").or_else(|| line("Pid:")).unwrap_or_default();
        let ids: Vec<i32> = ids.split_whitespace().flat_map(str::parse).collect();
        let (Some(outer), Some(&pid @ 1..)) = (ids.first(), ids.last()) else {
            return Err(Errno::SRCH.into());
        };
        let namespace = fs::metadata(format!("/proc/{outer}/ns/pid"))?;
        Ok(NamespacedPid {
            // The kernel's internal encoding differs from that of `stat`.
            namespace_device: u64::from(major(namespace.dev())) << 20
                | u64::from(minor(namespace.dev())),
            namespace_inode: namespace.ino(),
            pid,
        })
    }

    /// Waits at most `timeout` for the process to end.
    pub fn wait(&mut self, timeout: Duration) -> Option<KvmTraceEnd> {
        let timeout = Timespec::try_from(timeout).unwrap_or_default();
        if poll(
            &mut [PollFd::new(&self.pidfd, PollFlags::IN)],
            Some(&timeout),
        ) != Ok(1)
        {
            return None;
        }
        let status = self
            .child
            .take()
            .and_then(|mut child| child.wait().ok())
            .unwrap_or_default();
        Some(match (status.code(), status.signal()) {
            (Some(code @ 1..), _) => KvmTraceEnd::Failed(code),
            (_, Some(signal)) => KvmTraceEnd::Killed(signal),
            _ => KvmTraceEnd::Exited,
        })
    }
}

impl Drop for TargetProcess {
    fn drop(&mut self) {
        for signal in [Signal::TERM, Signal::KILL] {
            if self.child.is_some() {
                let _ = pidfd_send_signal(&self.pidfd, signal);
                self.wait(GRACE_PERIOD);
            }
        }
    }
}
