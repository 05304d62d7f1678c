//! Recognizes asynchronous I/O that may concern a file. Not all does: libuv batches `epoll_ctl` in io_uring.

use std::collections::BTreeMap;

use chaosrun_vmm::machine::ProbedThread;
use syscalls::Sysno;

use super::{RAX, arguments};

/// The offset at which a ring's submission entries are mapped. Each starts with its opcode.
const IORING_OFF_SQES: u64 = 0x1000_0000;
const ENTRY_BYTES: usize = 64;
/// The kernel allows 32,768 entries of twice that size.
const MAX_QUEUE_BYTES: u64 = 4 << 20;

/// Whether an `IORING_OP_` only waits, cancels, closes, or works on sockets, epoll or buffers.
const fn is_without_files(opcode: u8) -> bool {
    matches!(
        opcode,
        0 | 6 | 7 | 9..=16 | 19 | 26 | 27 | 29 | 31 | 32 | 34 | 45 | 47 | 48
    )
}

/// The submission queues of a node's rings.
#[derive(Clone, Default)]
pub(super) struct RingQueues {
    /// The descriptor and length of the queue that a thread is mapping.
    mapping: BTreeMap<u64, (u32, u64)>,
    /// The address and length of each queue, by process and descriptor.
    queues: BTreeMap<u64, BTreeMap<u32, (u64, u64)>>,
}

impl RingQueues {
    pub fn on_return(&mut self, thread: &ProbedThread<'_>) {
        if let Some((ring, length)) = self.mapping.remove(&thread.identity.thread) {
            let queues = self.queues.entry(thread.identity.process).or_default();
            queues.insert(ring, (thread.regs[RAX], length));
        }
    }

    /// Returns the name of the interface if the thread may be using it for a file.
    pub fn on_call(&mut self, thread: &ProbedThread<'_>, number: Sysno) -> Option<&'static str> {
        let (identity, [first, length, _, _, ring, offset]) = (&thread.identity, arguments(thread));
        let uses_files = |&(address, length): &(u64, u64)| {
            let entries = thread.read(address, length as usize)?;
            Some(
                !entries
                    .into_iter()
                    .step_by(ENTRY_BYTES)
                    .all(is_without_files),
            )
        };
        let queues = self.queues.get_mut(&identity.process);
        let may_use_files = match number {
            Sysno::io_submit => return Some("Linux AIO"),
            Sysno::mmap if offset == IORING_OFF_SQES && length <= MAX_QUEUE_BYTES => {
                self.mapping.insert(identity.thread, (ring as u32, length));
                false
            }
            Sysno::io_uring_enter => queues
                .and_then(|it| uses_files(it.get(&(first as u32))?))
                .unwrap_or(true),
            // With `IORING_SETUP_SQPOLL`, a request needs no call, so look before a promise and at the end.
            Sysno::write | Sysno::writev => queues?.values().filter_map(uses_files).any(|it| it),
            Sysno::munmap => uses_files(&queues?.extract_if(.., |_, it| it.0 == first).next()?.1)?,
            Sysno::execve | Sysno::execveat | Sysno::exit_group => {
                let queues = self.queues.remove(&identity.process)?;
                queues.values().filter_map(uses_files).any(|it| it)
            }
            _ => false,
        };
        may_use_files.then_some("io_uring")
    }
}
