//! The software TLB.
//!
//! The TLB is part of the CPU state: its contents determine when page tables are read again, which
//! the guest can observe through accessed and dirty bits. Its entries are therefore plain data
//! without host pointers, which can be saved, compared and hashed.

mod fast;
mod index_set;
mod snapshot;

use crate::memory::PAGE_SIZE;
pub(crate) use fast::{BlockCounters, CODE_PAGES, FastTlb, FastTlbEntry};
use index_set::IndexSet;
pub(crate) use snapshot::TlbSnapshot;

/// Entries per table. Linux keeps hundreds of pages in constant use, and a smaller direct-mapped
/// table would thrash.
pub(crate) const ENTRIES: usize = 4096;
/// The number of tables: one per access kind and privilege.
const TABLES: usize = 6;
const ALL: usize = TABLES * ENTRIES;
/// The number of supervisor entries above which the TLB is flushed at the next opportunity. Most of
/// them are then long unused, and would only enlarge every snapshot.
const CROWDED: usize = 2048;

/// The tag of an empty entry; bit 0 keeps every fast comparison from matching.
const EMPTY: u64 = u64::MAX;

/// Set in a write entry's tag while stores have to take the slow path, because the page is clean or
/// holds decoded instructions, and in a read entry's while loads are preemption points. It is not
/// architectural.
const SLOW: u64 = 1;

/// One translation: `linear + add` is the offset of the byte in the host mapping.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(C)]
pub(crate) struct TlbEntry {
    pub tag: u64,
    pub add: u64,
}

const NONE: TlbEntry = TlbEntry { tag: EMPTY, add: 0 };

/// Set in an entry's span if the page is global, so that loading CR3 does not flush it (Intel SDM
/// vol. 3, 4.10.2.4).
pub(crate) const GLOBAL: u8 = 0x80;

/// The kind of a memory access.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AccessKind {
    Read = 0,
    Write = 1,
    Execute = 2,
}

impl AccessKind {
    /// The access kind of the entry at `position`.
    fn at(position: usize) -> Self {
        [Self::Read, Self::Write, Self::Execute][position / ENTRIES / 2]
    }
}

/// The TLB of one CPU.
pub(crate) struct Tlb {
    /// All tables, indexed by [`position`].
    entries: Box<[TlbEntry; ALL]>,
    /// Log2 of the page size of each entry, optionally with [`GLOBAL`]. INVLPG needs it to flush
    /// all entries of a large page.
    spans: [u8; ALL],
    /// The entries in use. This and the following fields are derived data that avoid scans;
    /// [`Self::set`] maintains them.
    used: IndexSet,
    /// The non-global entries.
    local: IndexSet,
    /// The write entries that are not marked [`SLOW`].
    fast_stores: IndexSet,
    /// The number of entries in use, per privilege.
    counts: [usize; 2],
    /// The sums of the hashes of the non-global and of the global entries.
    digests: [u64; 2],
    /// One bit per [`region`] that may contain large pages.
    large: u64,
    /// The fast TLB for each privilege, allocated when JIT code first runs at that privilege.
    fast_tlb: [Option<Box<FastTlb>>; 2],
}

impl Tlb {
    pub(crate) fn new() -> Box<Self> {
        Box::new(Self {
            entries: vec![NONE; ALL]
                .try_into()
                .expect("the vector has `ALL` elements"),
            spans: [0; ALL],
            used: IndexSet::NONE,
            local: IndexSet::NONE,
            fast_stores: IndexSet::NONE,
            counts: [0; 2],
            digests: [0; 2],
            large: 0,
            fast_tlb: [None, None],
        })
    }

    /// Replaces an entry.
    #[inline]
    fn set(&mut self, position: usize, entry: TlbEntry, span: u8) {
        if let Some(old) = self.entry_snapshot(position) {
            let digest = &mut self.digests[usize::from(self.spans[position] & GLOBAL != 0)];
            *digest = digest.wrapping_sub(old.digest());
            self.counts[privilege(position)] -= 1;
            self.clear_fast_entry(position);
        }
        self.entries[position] = entry;
        self.spans[position] = span;
        if let Some(new) = self.entry_snapshot(position) {
            let digest = &mut self.digests[usize::from(span & GLOBAL != 0)];
            *digest = digest.wrapping_add(new.digest());
            self.counts[privilege(position)] += 1;
            self.large |= large(entry.tag, span);
        }
        self.used.set(position, entry.tag != EMPTY);
        self.local
            .set(position, entry.tag != EMPTY && span & GLOBAL == 0);
        if AccessKind::at(position) == AccessKind::Write {
            self.fast_stores.set(position, entry.tag & SLOW == 0);
        }
    }

    fn clear_fast_entry(&mut self, position: usize) {
        if let Some(fast_tlb) = &mut self.fast_tlb[privilege(position)] {
            fast_tlb.clear(AccessKind::at(position), position % ENTRIES);
        }
    }

    /// Calls `work`, which may change the entry, for each position in the set that `of` selects.
    fn each(&mut self, of: impl Fn(&Self) -> &IndexSet, mut work: impl FnMut(&mut Self, usize)) {
        let mut next = 0;
        while let Some(position) = of(self).first_from(next) {
            work(self, position);
            next = position + 1;
        }
    }

    /// Flushes all entries.
    pub(crate) fn flush(&mut self) {
        self.each(|tlb| &tlb.used, |tlb, position| tlb.set(position, NONE, 0));
        self.large = 0;
    }

    /// Flushes the non-global entries.
    pub(crate) fn flush_address_space(&mut self) {
        // Every process switch removes hundreds, so this avoids `set`, which reads and hashes each.
        self.digests[0] = 0;
        while let Some((word, mut members)) = self.local.pop_word() {
            self.used.remove_from_word(word, members);
            self.fast_stores.remove_from_word(word, members);
            while members != 0 {
                let position = word * 64 + members.trailing_zeros() as usize;
                members &= members - 1;
                self.counts[privilege(position)] -= 1;
                self.entries[position] = NONE;
                self.clear_fast_entry(position);
            }
        }
    }

    /// Whether the TLB is large enough to be worth flushing, which a CPU may do at any time (Intel
    /// SDM vol. 3, 4.10.2.2).
    pub(crate) fn is_crowded(&self) -> bool {
        self.counts[0] > CROWDED
    }

    /// Flushes the page that contains `linear`, including all entries of a large page (Intel SDM
    /// vol. 3, 4.10.4.1).
    pub(crate) fn flush_page(&mut self, linear: u64) {
        let forget = |tlb: &mut Self, position: usize| {
            let tag = tlb.entries[position].tag;
            if tag != EMPTY && (tag ^ linear) >> (tlb.spans[position] & !GLOBAL) == 0 {
                tlb.set(position, NONE, 0);
            }
        };
        if self.large & region(linear) != 0 {
            self.each(|tlb| &tlb.used, forget);
        } else {
            (0..TABLES).for_each(|table| forget(self, table * ENTRIES + index(linear)));
        }
    }

    pub(crate) fn table(&self, kind: AccessKind, user: bool) -> *const TlbEntry {
        self.entries[position(kind, user, 0)..].as_ptr()
    }

    /// Looks up `linear`, and returns the value to add to it to get its RAM offset.
    #[inline]
    pub(crate) fn find(&self, kind: AccessKind, user: bool, linear: u64) -> Option<u64> {
        let entry = &self.entries[position(kind, user, linear)];
        (entry.tag & !SLOW == linear & !(PAGE_SIZE - 1)).then_some(entry.add)
    }

    /// Whether the slot for `linear` is empty.
    pub(crate) fn is_vacant(&self, kind: AccessKind, user: bool, linear: u64) -> bool {
        self.entries[position(kind, user, linear)].tag == EMPTY
    }

    /// The RAM offset of the page that inserting `linear` would evict, if any.
    #[inline]
    pub(crate) fn displaced_by(&self, kind: AccessKind, user: bool, linear: u64) -> Option<u64> {
        let TlbEntry { tag, add } = self.entries[position(kind, user, linear)];
        (tag != EMPTY && tag & !SLOW != linear & !(PAGE_SIZE - 1))
            .then(|| (tag & !SLOW).wrapping_add(add))
    }

    /// The execution counters of JIT block `number` at the given privilege.
    pub(crate) fn block_counters(&mut self, user: bool, number: u32) -> &mut BlockCounters {
        self.fast_tlb[usize::from(user)]
            .get_or_insert_with(FastTlb::new)
            .block_counters(number)
    }

    /// Inserts a translation for a page of `1 << span` bytes; `span` may include [`GLOBAL`]. `fast`
    /// says whether stores may use the fast path.
    pub(crate) fn insert(
        &mut self,
        kind: AccessKind,
        user: bool,
        linear: u64,
        offset: u64,
        span: u8,
        fast: bool,
    ) {
        debug_assert_eq!(
            linear % PAGE_SIZE,
            offset % PAGE_SIZE,
            "translation must preserve the page offset"
        );
        debug_assert!(
            fast || kind == AccessKind::Write,
            "only write entries can be marked slow"
        );
        debug_assert!(
            (12..=30).contains(&(span & !GLOBAL)),
            "the page size must be between 4 KiB and 1 GiB"
        );
        let page = linear & !(PAGE_SIZE - 1);
        let add = (offset & !(PAGE_SIZE - 1)).wrapping_sub(page);
        let tag = if fast { page } else { page | SLOW };
        self.set(position(kind, user, linear), TlbEntry { tag, add }, span);
    }

    /// Lets stores to the page at `linear` use the fast path, if it has a write entry.
    pub(crate) fn unprotect(&mut self, user: bool, linear: u64) {
        let page = linear & !(PAGE_SIZE - 1);
        let position = position(AccessKind::Write, user, linear);
        if self.entries[position].tag == page | SLOW {
            self.entries[position].tag = page;
            self.fast_stores.set(position, true);
        }
    }

    /// Makes stores to the page at `offset` take the slow path.
    pub(crate) fn protect(&mut self, offset: u64) {
        debug_assert!(
            offset.is_multiple_of(PAGE_SIZE),
            "offset {offset:#x} is not page-aligned"
        );
        self.protect_where(|entry| entry.tag.wrapping_add(entry.add) == offset);
    }

    /// Like [`Self::protect`], for a sorted list of offsets.
    pub(crate) fn protect_among(&mut self, offsets: &[u64]) {
        if offsets.is_empty() {
            return;
        }
        self.protect_where(|entry| {
            offsets
                .binary_search(&entry.tag.wrapping_add(entry.add))
                .is_ok()
        });
    }

    /// The RAM offsets of the pages that have user-mode entries of a kind.
    pub(crate) fn user_pages(&self, kind: AccessKind) -> impl Iterator<Item = u64> {
        let first = position(kind, true, 0);
        let used = self
            .used
            .all_from(first)
            .take_while(move |position| *position < first + ENTRIES);
        used.map(|position| self.entries[position])
            .map(|TlbEntry { tag, add }| (tag & !SLOW).wrapping_add(add))
    }

    /// Makes user-mode loads take the slow path for exactly the pages at these sorted offsets.
    pub(crate) fn set_slow_loads(&mut self, offsets: &[u64]) {
        let mut next = position(AccessKind::Read, true, 0);
        let end = next + ENTRIES;
        while let Some(position) = self
            .used
            .first_from(next)
            .filter(|position| *position < end)
        {
            let entry = &mut self.entries[position];
            entry.tag &= !SLOW;
            if offsets
                .binary_search(&entry.tag.wrapping_add(entry.add))
                .is_ok()
            {
                entry.tag |= SLOW;
                self.clear_fast_entry(position);
            }
            next = position + 1;
        }
    }

    /// Makes stores to the page at a linear address take the slow path.
    pub(crate) fn protect_page(&mut self, page: u64) {
        self.protect_where(|entry| entry.tag == page);
    }

    /// Makes stores to these ranges of linear addresses take the slow path.
    pub(crate) fn protect_ranges(&mut self, ranges: &[std::ops::Range<u64>]) {
        self.protect_where(|entry| ranges.iter().any(|range| range.contains(&entry.tag)));
    }

    /// Makes all stores take the slow path once.
    pub(crate) fn protect_all(&mut self) {
        self.protect_where(|_| true);
    }

    fn protect_where(&mut self, chosen: impl Fn(TlbEntry) -> bool) {
        let protect = |tlb: &mut Self, position: usize| {
            if chosen(tlb.entries[position]) {
                tlb.entries[position].tag |= SLOW;
                tlb.fast_stores.set(position, false);
                tlb.clear_fast_entry(position);
            }
        };
        self.each(|tlb| &tlb.fast_stores, protect);
    }

    /// Returns the fast TLB for a privilege. If the TLB translates the code page at `linear` by
    /// `add`, first adds its code entry for store page `page`.
    #[inline]
    pub(crate) fn fast_tlb(
        &mut self,
        user: bool,
        page: u32,
        (linear, add): (u64, u64),
    ) -> &FastTlb {
        let fast_tlb = self.fast_tlb[usize::from(user)].get_or_insert_with(FastTlb::new);
        if !fast_tlb.has_code(page, linear)
            && self.entries[position(AccessKind::Execute, user, linear)]
                == (TlbEntry { tag: linear, add })
        {
            fast_tlb.add_code(page, linear);
        }
        fast_tlb
    }

    /// Copies the entry for `linear` into the fast TLB, unless it is missing or marked slow. `ram`
    /// is the host address of RAM offset 0.
    pub(crate) fn fill_fast_entry(
        &mut self,
        kind: AccessKind,
        user: bool,
        linear: u64,
        ram: *mut u8,
    ) {
        let linear = linear & !(PAGE_SIZE - 1);
        let entry = self.entries[position(kind, user, linear)];
        if let Some(fast_tlb) = &mut self.fast_tlb[usize::from(user)]
            && entry.tag == linear
        {
            let host = ram as usize + linear.wrapping_add(entry.add) as usize;
            fast_tlb.add_data(kind, FastTlbEntry { linear, host });
        }
    }

    /// Looks up `size` bytes (at most a page) in the fast TLB, and returns their host address.
    #[inline]
    pub(crate) fn lookup_fast(
        &self,
        kind: AccessKind,
        user: bool,
        linear: u64,
        size: u64,
    ) -> Option<*mut u8> {
        let fast_entry = self.fast_tlb[usize::from(user)]
            .as_ref()?
            .data(kind, linear);
        let distance = linear.wrapping_sub(fast_entry.linear);
        (distance <= PAGE_SIZE - size).then(|| (fast_entry.host + distance as usize) as *mut u8)
    }

    /// Clears all data entries of the fast TLB.
    pub(crate) fn clear_fast_data(&mut self) {
        let forget = |tlb: &mut Self, position| {
            if AccessKind::at(position) != AccessKind::Execute {
                tlb.clear_fast_entry(position);
            }
        };
        self.each(|tlb| &tlb.used, forget);
    }

    /// Clears the fast TLB code entries whose guest page is no longer bound to their store page,
    /// and returns how many. `bound` maps a guest page index to its store page.
    pub(crate) fn clear_unbound_code(&mut self, bound: impl Fn(u64) -> u32) -> u64 {
        let mut cleared = 0;
        for position in self.used.all_from(position(AccessKind::Execute, false, 0)) {
            let TlbEntry { tag, add } = self.entries[position];
            if let Some(fast_tlb) = &mut self.fast_tlb[privilege(position)]
                && let page @ 1.. = fast_tlb.store_page(position % ENTRIES)
                && page != bound(tag.wrapping_add(add) / PAGE_SIZE)
            {
                fast_tlb.clear(AccessKind::Execute, position % ENTRIES);
                cleared += 1;
            }
        }
        cleared
    }

    /// Checks that all entries point to pages that satisfy `is_ram`, and all fast write entries to
    /// pages that satisfy `free`. Slow; intended for assertions.
    pub(crate) fn is_consistent(
        &self,
        is_ram: impl Fn(u64) -> bool,
        free: impl Fn(u64) -> bool,
    ) -> bool {
        self.used.all_from(0).all(|position| {
            let TlbEntry { tag, add } = self.entries[position];
            let offset = (tag & !SLOW).wrapping_add(add);
            let unwatched = AccessKind::at(position) == AccessKind::Write && tag & SLOW == 0;
            is_ram(offset) && (!unwatched || free(offset))
        })
    }
}

/// The bit for the address region that contains `linear`. No page spans two regions.
fn region(linear: u64) -> u64 {
    1 << (linear >> 42 & 63)
}

/// The [`region`] bit of a large page, or 0 for a 4 KiB page.
fn large(linear: u64, span: u8) -> u64 {
    region(linear) * u64::from(u32::from(span & !GLOBAL) > PAGE_SIZE.trailing_zeros())
}

/// The index into `Tlb::entries` for an access.
#[inline]
fn position(kind: AccessKind, user: bool, linear: u64) -> usize {
    (kind as usize * 2 + usize::from(user)) * ENTRIES + index(linear)
}

/// 0 for a supervisor entry and 1 for a user entry.
fn privilege(position: usize) -> usize {
    position / ENTRIES % 2
}

#[inline(always)]
pub(crate) fn index(linear: u64) -> usize {
    (linear / PAGE_SIZE) as usize % ENTRIES
}

/// A table that always misses, used while every access must be checked.
pub(crate) static ALWAYS_MISS: [TlbEntry; ENTRIES] = [NONE; ENTRIES];
