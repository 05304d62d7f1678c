//! Observation of RAM for a debugger: writes to chosen bytes, and the user code that executes.
//!
//! Neither is machine state, and the guest cannot notice them.

use std::ops::Range;

use super::{CpuMemory, PAGE_SIZE};

/// Consecutive instructions that a CPU has executed in user mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct ExecutedBlock {
    /// The RAM offset of the first instruction. All of them start in its page.
    pub offset: u64,
    /// The number of instructions, including one that faulted.
    pub instructions: u8,
}

#[derive(Default)]
pub(crate) struct MemoryObservation {
    /// Ranges of RAM offsets.
    watched: Vec<Range<u64>>,
    /// The index of a watched range that was written.
    written: Option<usize>,
    pub executed: Option<Vec<ExecutedBlock>>,
}

impl MemoryObservation {
    #[inline]
    fn overlapping(&self, offset: u64, len: u64) -> Option<usize> {
        self.watched
            .iter()
            .position(|range| range.start < offset + len && offset < range.end)
    }

    /// Whether every store to the page at `offset` must take the slow path.
    #[inline]
    pub fn watches_page(&self, offset: u64) -> bool {
        self.overlapping(offset & !(PAGE_SIZE - 1), PAGE_SIZE)
            .is_some()
    }

    #[inline]
    pub fn note_write(&mut self, offset: u64, len: u64) {
        if let Some(index) = self.overlapping(offset, len) {
            self.written = Some(index);
        }
    }
}

impl CpuMemory {
    /// Watches exactly these guest-physical ranges for writes by any CPU or device. Ranges that are empty or
    /// outside RAM are never written.
    pub fn watch_writes(&mut self, ranges: &[Range<u64>]) {
        let offsets = |range: &Range<u64>| {
            let start = self.offset(range.start).filter(|_| !range.is_empty());
            start.map_or(0..0, |start| start..start + (range.end - range.start))
        };
        let watched: Vec<_> = ranges.iter().map(offsets).collect();
        if watched != self.observation.watched {
            (self.observation.watched, self.observation.written) = (watched, None);
            self.protect_everything();
        }
    }

    /// The index of the watched range that was written last, if any was since the previous call.
    pub fn take_watched_write(&mut self) -> Option<usize> {
        self.observation.written.take()
    }

    /// Starts or stops logging the user code that executes, and returns the log so far. The log is complete
    /// only if the bus stops the CPU at each [return to user mode](crate::Bus::user_return).
    pub fn log_user_blocks(&mut self, enabled: bool) -> Vec<ExecutedBlock> {
        std::mem::replace(&mut self.observation.executed, enabled.then(Vec::new))
            .unwrap_or_default()
    }
}
