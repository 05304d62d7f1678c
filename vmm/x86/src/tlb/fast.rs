//! The fast TLB: a copy of TLB entries in the layout that JIT code can look up in the fewest
//! instructions (like QEMU's softmmu TLB).
//!
//! It holds host addresses and is not CPU state. An entry is filled when JIT code misses, and
//! cleared whenever the corresponding TLB entry changes. A hit here therefore implies a hit in the
//! TLB.

use std::mem::offset_of;

use super::{AccessKind, ENTRIES, index};
use crate::memory::PAGE_SIZE;

/// The maximum number of pages in the code store. Page 0 is unused.
pub(crate) const CODE_PAGES: usize = 1 << 15;

/// The translation of one data page. An access hits if its distance from `linear` plus its size
/// fits into a page.
#[derive(Clone, Copy)]
#[repr(C)]
pub(crate) struct FastTlbEntry {
    /// The guest's linear address of the page.
    pub linear: u64,
    /// The host address of the page.
    pub host: usize,
}

impl FastTlbEntry {
    /// The empty entry for slot `index`. Its tag is a page that maps to a different slot, so it
    /// never hits.
    fn none(index: usize) -> Self {
        Self {
            linear: (index as u64 ^ 1) * PAGE_SIZE,
            host: 0,
        }
    }
}

/// The profile counters of a compiled block. They only guide trace selection, so they may be
/// inexact.
#[derive(Clone, Copy, Default)]
#[repr(C)]
pub(crate) struct BlockCounters {
    /// The execution count. The block becomes hot when it overflows.
    pub entered: u8,
    /// The count of executions that took the edge emitted last.
    pub last_edge: u16,
}

/// The number of counter slots. Block numbers share slots modulo this.
const COUNTER_SLOTS: usize = 1 << 17;

/// The fast TLB for one privilege level.
#[repr(C)]
pub(crate) struct FastTlb {
    /// The read and write entries, by TLB index. They are adjacent because they usually refer to
    /// the same page.
    data: [[FastTlbEntry; 2]; ENTRIES],
    /// The code entries: for each store page, the linear address of the last byte of the guest page
    /// at which it may execute, or 0. A chained jump knows its target's store page, so it needs no
    /// hash lookup.
    code: [u64; CODE_PAGES],
    /// For each execute entry of the TLB, the store page whose code entry was derived from it, or
    /// 0.
    store_pages: [u32; ENTRIES],
    /// The profile counters, by block number. They are here because JIT code has a register that
    /// points to this struct.
    counters: [BlockCounters; COUNTER_SLOTS],
}

const _: () = assert!(offset_of!(FastTlb, data) == 0);

impl FastTlb {
    /// The byte offset of the code entries.
    pub(crate) const CODE: i32 = offset_of!(Self, code) as i32;

    /// The byte offset of the counters of block `number`.
    pub(crate) fn counters_offset(number: u32) -> i32 {
        (offset_of!(Self, counters) + number as usize % COUNTER_SLOTS * size_of::<BlockCounters>())
            as i32
    }

    pub(super) fn block_counters(&mut self, number: u32) -> &mut BlockCounters {
        &mut self.counters[number as usize % COUNTER_SLOTS]
    }

    /// Creates an empty fast TLB.
    pub(super) fn new() -> Box<Self> {
        // SAFETY: the struct consists of integers, so zero is valid. It is too large to construct
        // on the stack.
        let mut new = unsafe { Box::<Self>::new_zeroed().assume_init() };
        // A zeroed entry is tagged with page 0, so it is empty in every slot except slot 0.
        new.data[0] = [FastTlbEntry::none(0); 2];
        new
    }

    /// Clears the entry derived from TLB entry `index`.
    pub(super) fn clear(&mut self, kind: AccessKind, index: usize) {
        match kind {
            AccessKind::Execute => {
                self.code[std::mem::take(&mut self.store_pages[index]) as usize] = 0
            }
            _ => self.data[index][kind as usize] = FastTlbEntry::none(index),
        }
    }

    /// The store page whose code entry was derived from execute entry `index`, or 0.
    pub(super) fn store_page(&self, index: usize) -> u32 {
        self.store_pages[index]
    }

    /// The data entry in the slot for `linear`. The caller must check its tag.
    pub(super) fn data(&self, kind: AccessKind, linear: u64) -> FastTlbEntry {
        self.data[index(linear)][kind as usize]
    }

    pub(super) fn add_data(&mut self, kind: AccessKind, entry: FastTlbEntry) {
        self.data[index(entry.linear)][kind as usize] = entry;
    }

    /// Whether store page `page` has a code entry for the guest page that contains `linear`.
    pub(super) fn has_code(&self, page: u32, linear: u64) -> bool {
        self.code[page as usize] == linear | (PAGE_SIZE - 1)
    }

    pub(super) fn add_code(&mut self, page: u32, linear: u64) {
        self.clear(AccessKind::Execute, index(linear));
        self.code[page as usize] = linear | (PAGE_SIZE - 1);
        self.store_pages[index(linear)] = page;
    }
}
