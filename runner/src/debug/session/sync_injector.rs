//! Adds syncs of named files to a replay, to try the advice of an explanation as it is worded.

use std::collections::BTreeSet;

use chaosrun_vmm::machine::{MachineProbe, ProbedThread};
use syscalls::Sysno;

use super::guest_calls::{ARGUMENTS, RAX, SYSCALL_BYTES, error_number};

/// The call that the thread is making for the injector.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SyncStep {
    Waiting,
    /// It gets memory for paths.
    Mapping,
    Opening,
    Syncing,
    Ended,
}

/// Makes a thread open and sync some files as it returns from one of its calls. The descriptors stay open,
/// because closing one would release the process's locks.
pub(crate) struct SyncInjector {
    at_ns: u64,
    thread: u64,
    /// The paths that are yet to be synced, from the last to the first.
    paths: Vec<String>,
    step: SyncStep,
    /// The address and registers of that return.
    interrupted: (u64, [u64; 16]),
    buffer: u64,
}

impl SyncInjector {
    pub fn new(at_ns: u64, thread: u64, paths: &BTreeSet<String>) -> Self {
        Self {
            at_ns,
            thread,
            paths: paths.iter().cloned().collect(),
            step: SyncStep::Waiting,
            interrupted: (0, [0; 16]),
            buffer: 0,
        }
    }

    pub const fn has_synced(&self) -> bool {
        self.paths.is_empty()
    }

    /// The step that follows this `result`, with its call.
    fn next(&mut self, result: u64) -> Option<(SyncStep, Sysno, [u64; 6])> {
        match (self.step, error_number(result)) {
            (SyncStep::Waiting, _) => {
                let access = (libc::PROT_READ | libc::PROT_WRITE) as u64;
                let flags = (libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_POPULATE) as u64;
                return Some((
                    SyncStep::Mapping,
                    Sysno::mmap,
                    [0, 8192, access, flags, u64::MAX, 0],
                ));
            }
            (SyncStep::Mapping, None) => self.buffer = result,
            (SyncStep::Opening, None) => {
                return Some((SyncStep::Syncing, Sysno::fsync, [result, 0, 0, 0, 0, 0]));
            }
            // After a `chroot`, the thread knows the file by the end of its path.
            (SyncStep::Opening, Some(libc::ENOENT)) => {
                let path = self.paths.last_mut()?;
                *path = format!("/{}", path.get(1..)?.split_once('/')?.1);
            }
            (SyncStep::Syncing, None) => _ = self.paths.pop(),
            _ => return None,
        }
        self.paths.last()?;
        let flags = (libc::O_RDONLY | libc::O_CLOEXEC | libc::O_NONBLOCK) as u64;
        Some((
            SyncStep::Opening,
            Sysno::open,
            [self.buffer, flags, 0, 0, 0, 0],
        ))
    }
}

impl MachineProbe for SyncInjector {
    fn on_transition(&mut self, thread: &mut ProbedThread<'_>) {
        match self.step {
            _ if thread.identity.thread != self.thread => return,
            SyncStep::Waiting if !thread.is_call && thread.at_ns == self.at_ns => {
                self.interrupted = (thread.rip, thread.regs);
            }
            SyncStep::Waiting | SyncStep::Ended => return,
            _ if thread.rip != self.interrupted.0 => return,
            _ => {}
        }
        if thread.is_call {
            let path = match self.step {
                SyncStep::Opening => self.paths.last(),
                _ => None,
            };
            thread.write = path.map(|path| (self.buffer, [path.as_bytes(), &[0]].concat()));
            return;
        }
        let Some((step, number, arguments)) = self.next(thread.regs[RAX]) else {
            self.step = SyncStep::Ended;
            thread.regs = self.interrupted.1;
            return;
        };
        for (register, value) in ARGUMENTS.into_iter().zip(arguments) {
            thread.regs[register] = value;
        }
        self.step = step;
        thread.regs[RAX] = number as u64;
        thread.rip = thread.rip.wrapping_sub(SYSCALL_BYTES);
    }
}
