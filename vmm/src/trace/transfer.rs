//! The range of a file that a read or write covers, and the calls that transfer only its start.
//!
//! Linux copies page by page, so a transfer that an error or a kill ends early stops at a page boundary.

use serde::{Deserialize, Serialize};
use syscalls::x86_64::Sysno;

use super::ThreadView;
use super::kernel::{KernelFile, KernelView};

const PAGE: u64 = 4096;
const O_APPEND: u64 = 0x400;
const RWF_APPEND: u64 = 0x10;
const IOV_MAX: u64 = 1024;

/// The number and the arguments of a system call.
pub(super) type RawCall = (u64, [u64; 6]);

/// Calls that replace a read or write, and end at an offset of its file.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct CutTransfer {
    pub calls: Vec<RawCall>,
    pub end: u64,
}

pub(super) struct FileTransfer {
    number: Sysno,
    arguments: [u64; 6],
    /// The index of the argument that has the length, unless the call has `buffers`.
    length_index: usize,
    /// The address and length of each.
    buffers: Vec<(u64, u64)>,
    /// Whether the call has an offset in its fourth argument.
    is_positioned: bool,
    is_read: bool,
    pub start: u64,
    end: u64,
    /// The offset from which a write needs free space.
    allocated: u64,
}

/// The length of a copy from the file in argument `source`, whose offset is behind argument `offset`.
fn copied_length(kernel: KernelView<'_>, source: usize, offset: usize) -> Option<u64> {
    let thread = kernel.thread;
    let (_, file) = kernel.open_file(kernel.descriptor(thread.argument(source))?)?;
    let start = thread
        .word(thread.argument(offset))
        .unwrap_or(file.position);
    Some(file.size.saturating_sub(start))
}

impl FileTransfer {
    /// Without the `kernel`, a file counts as endless for reads, and as empty for writes.
    pub fn of(
        number: Sysno,
        thread: ThreadView<'_>,
        kernel: Option<KernelView<'_>>,
        file: KernelFile,
    ) -> Option<Self> {
        use Sysno::*;
        let arguments = std::array::from_fn(|index| thread.argument(index));
        let mut buffers = Vec::new();
        let mut start = file.position;
        let (length_index, length) = match number {
            read | write | pread64 | pwrite64 => (2, arguments[2]),
            readv | writev | preadv | pwritev | preadv2 | pwritev2 => {
                for index in 0..arguments[2].min(IOV_MAX) {
                    let entry = arguments[1].wrapping_add(16 * index);
                    buffers.push((thread.word(entry)?, thread.word(entry.wrapping_add(8))?));
                }
                (
                    2,
                    buffers.iter().fold(0, |sum, it| it.1.saturating_add(sum)),
                )
            }
            sendfile => (3, arguments[3].min(copied_length(kernel?, 1, 2)?)),
            copy_file_range | splice => {
                start = thread.word(arguments[3]).unwrap_or(start);
                let available = copied_length(kernel?, 0, 1).unwrap_or(u64::MAX);
                (4, arguments[4].min(available))
            }
            _ => return None,
        };
        let is_read = matches!(number, read | pread64 | readv | preadv | preadv2);
        let is_positioned = matches!(
            number,
            pread64 | pwrite64 | preadv | pwritev | preadv2 | pwritev2
        ) && arguments[3] != u64::MAX;
        let appends =
            file.flags & O_APPEND != 0 || number == pwritev2 && arguments[5] & RWF_APPEND != 0;
        if appends && !is_read {
            start = file.size;
        } else if is_positioned {
            start = arguments[3];
        }
        let limit = if is_read && kernel.is_some() {
            file.size.max(start)
        } else {
            u64::MAX
        };
        Some(Self {
            number,
            arguments,
            length_index,
            buffers,
            is_positioned,
            is_read,
            start,
            end: start.saturating_add(length).min(limit),
            allocated: if file.copies_on_write {
                0
            } else {
                file.allocated
            },
        })
    }

    pub fn needs_space(&self) -> bool {
        !self.is_read && self.end > self.start.max(self.allocated)
    }

    /// The space that a write takes from its disk.
    pub fn needed_bytes(&self) -> u64 {
        let start = self.allocated.max(self.start / PAGE * PAGE);
        self.end
            .saturating_sub(start)
            .div_ceil(PAGE)
            .saturating_mul(PAGE)
    }

    /// The page boundary in the middle of those that the transfer crosses.
    pub fn middle(&self) -> Option<u64> {
        self.middle_from(self.start.checked_add(1)?)
    }

    fn middle_from(&self, offset: u64) -> Option<u64> {
        let (first, last) = (offset.div_ceil(PAGE), self.end.checked_sub(1)? / PAGE);
        (first <= last).then(|| first.midpoint(last) * PAGE)
    }

    /// Where an error ends the transfer. The pages of a write that have space already cannot run out of it.
    pub fn short_end(&self) -> Option<u64> {
        match self.needs_space() {
            true => self.middle_from(self.allocated.max(self.start + 1)),
            false => self.middle(),
        }
    }

    /// Where a write that needs space ends on a full disk, unless it stores nothing.
    pub fn fitting_end(&self) -> Option<u64> {
        (self.allocated > self.start).then_some(self.allocated)
    }

    /// `end` must be inside the transfer.
    pub fn cut(&self, end: u64) -> CutTransfer {
        let mut arguments = self.arguments;
        let mut left = end - self.start;
        if self.buffers.is_empty() {
            arguments[self.length_index] = left;
            return CutTransfer {
                calls: vec![(self.number as u64, arguments)],
                end,
            };
        }
        // The list of buffers is in the guest's memory, which stays as it is. So the part of the last buffer
        // takes a call of its own.
        let mut whole = 0;
        while self.buffers[whole].1 < left {
            left -= self.buffers[whole].1;
            whole += 1;
        }
        arguments[2] = whole as u64;
        let number = match (self.is_read, self.is_positioned) {
            (true, true) => Sysno::pread64,
            (true, false) => Sysno::read,
            (false, true) => Sysno::pwrite64,
            (false, false) => Sysno::write,
        };
        let last = [arguments[0], self.buffers[whole].0, left, end - left, 0, 0];
        CutTransfer {
            calls: vec![(self.number as u64, arguments), (number as u64, last)],
            end,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(start: u64, lengths: &[u64], allocated: u64) -> FileTransfer {
        FileTransfer {
            number: Sysno::pwritev,
            arguments: [3, 0, lengths.len() as u64, start, 0, 0],
            length_index: 2,
            buffers: (1..).zip(lengths.iter().copied()).collect(),
            is_positioned: true,
            is_read: false,
            start,
            end: start + lengths.iter().sum::<u64>(),
            allocated,
        }
    }

    #[test]
    fn a_write_ends_early_only_at_a_page_boundary_beyond_its_space() {
        for (start, length, allocated, short, fitting) in [
            (0, 8, 0, None, None),
            (0, 4096, 0, None, None),
            (3000, 3000, 4096, Some(4096), Some(4096)),
            (0, 16384, 0, Some(8192), None),
            (0, 16384, 12288, Some(12288), Some(12288)),
        ] {
            let write = write(start, &[length], allocated);
            assert!(write.needs_space());
            assert_eq!((write.short_end(), write.fitting_end()), (short, fitting));
        }
        assert!(!write(10, &[4086], 4096).needs_space());
    }

    #[test]
    fn a_vector_is_cut_inside_a_buffer() {
        let expected = [
            (Sysno::pwritev as u64, [3, 0, 2, 4000, 0, 0]),
            (Sysno::pwrite64 as u64, [3, 3, 66, 4030, 0, 0]),
        ];
        assert_eq!(write(4000, &[30, 0, 100, 5], 0).cut(4096).calls, expected);
    }
}
