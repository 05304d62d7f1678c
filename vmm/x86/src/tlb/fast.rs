//! Entries of the TLB once more, as compiled code can use them in the fewest instructions.
//!
//! They have addresses of the host and are no state: a shortcut is made when compiled code has missed it, and
//! goes whenever its entry of the TLB changes. So whatever is found here would be found there.

use std::mem::offset_of;

use super::{AccessKind, ENTRIES, index};
use crate::memory::PAGE_SIZE;

/// How many pages the store of compiled code has at most; there is no page 0.
pub(crate) const CODE_PAGES: usize = 1 << 15;

/// The way to a page of data. An access is in the page if its distance from `linear` leaves room for it.
#[derive(Clone, Copy)]
#[repr(C)]
pub(crate) struct FastTlbEntry {
    /// Where the guest has the page.
    pub linear: u64,
    /// Where the host has it.
    pub host: usize,
}

impl FastTlbEntry {
    /// What leads nowhere at an index: it is for a page that has another one.
    fn none(index: usize) -> Self {
        Self {
            linear: (index as u64 ^ 1) * PAGE_SIZE,
            host: 0,
        }
    }
}

/// What a compiled block counts. It only decides what is compiled again, so that it may be wrong.
#[derive(Clone, Copy, Default)]
#[repr(C)]
pub(crate) struct BlockCounters {
    /// Its executions; when they overflow, it is hot.
    pub entered: u8,
    /// Those in which its branch went the way that its code has last.
    pub last_edge: u16,
}

/// How many blocks count apart.
const COUNTER_SLOTS: usize = 1 << 17;

/// The shortcuts of one privilege.
#[repr(C)]
pub(crate) struct FastTlb {
    /// For reading and for writing, which mostly go to the same pages, by the index in the TLB.
    data: [[FastTlbEntry; 2]; ENTRIES],
    /// For each page of the store, the linear address of the last byte of the page at which it may be
    /// executed, or 0. A jump knows the page of the store that it leads to, so that it need not search.
    code: [u64; CODE_PAGES],
    /// For each entry for instructions, the page of the store that has a shortcut by it, or 0.
    store_pages: [u32; ENTRIES],
    /// By the numbers of blocks. They are here since compiled code has this at hand.
    counters: [BlockCounters; COUNTER_SLOTS],
}

const _: () = assert!(offset_of!(FastTlb, data) == 0);

impl FastTlb {
    /// Where those to code are, in bytes.
    pub(crate) const CODE: i32 = offset_of!(Self, code) as i32;

    /// Where the heat of the block with a number is, in bytes.
    pub(crate) fn counters_offset(number: u32) -> i32 {
        (offset_of!(Self, counters) + number as usize % COUNTER_SLOTS * size_of::<BlockCounters>())
            as i32
    }

    pub(super) fn block_counters(&mut self, number: u32) -> &mut BlockCounters {
        &mut self.counters[number as usize % COUNTER_SLOTS]
    }

    /// None.
    pub(super) fn new() -> Box<Self> {
        // SAFETY: it is made of integers. It is too large to be made on the stack.
        let mut new = unsafe { Box::<Self>::new_zeroed().assume_init() };
        // Zeros are for page 0, and so lead nowhere at all other indices.
        new.data[0] = [FastTlbEntry::none(0); 2];
        new
    }

    /// Forgets the one of an entry.
    pub(super) fn clear(&mut self, kind: AccessKind, index: usize) {
        match kind {
            AccessKind::Execute => {
                self.code[std::mem::take(&mut self.store_pages[index]) as usize] = 0
            }
            _ => self.data[index][kind as usize] = FastTlbEntry::none(index),
        }
    }

    /// The page of the store that has a shortcut by an entry for instructions, or 0.
    pub(super) fn store_page(&self, index: usize) -> u32 {
        self.store_pages[index]
    }

    /// The one that may lead to data.
    pub(super) fn data(&self, kind: AccessKind, linear: u64) -> FastTlbEntry {
        self.data[index(linear)][kind as usize]
    }

    pub(super) fn add_data(&mut self, kind: AccessKind, entry: FastTlbEntry) {
        self.data[index(entry.linear)][kind as usize] = entry;
    }

    /// Whether a page of the store is known to be at the page that `linear` is in.
    pub(super) fn has_code(&self, page: u32, linear: u64) -> bool {
        self.code[page as usize] == linear | (PAGE_SIZE - 1)
    }

    pub(super) fn add_code(&mut self, page: u32, linear: u64) {
        self.clear(AccessKind::Execute, index(linear));
        self.code[page as usize] = linear | (PAGE_SIZE - 1);
        self.store_pages[index(linear)] = page;
    }
}
