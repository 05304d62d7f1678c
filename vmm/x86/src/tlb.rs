//! The software TLB.
//!
//! Its entries are plain data without host pointers, so that they can be saved, compared and hashed: what it
//! holds decides when page tables are read again, which the guest can observe through accessed and
//! dirty bits.

mod fast;
mod index_set;
mod snapshot;

use crate::memory::PAGE_SIZE;
pub(crate) use fast::{BlockCounters, CODE_PAGES, FastTlb, FastTlbEntry};
use index_set::IndexSet;
pub(crate) use snapshot::TlbSnapshot;

/// Entries per kind of access and privilege. Linux uses hundreds of pages all the time, which would keep
/// displacing each other in fewer.
pub(crate) const ENTRIES: usize = 4096;
/// One for each kind of access and privilege.
const TABLES: usize = 6;
const ALL: usize = TABLES * ENTRIES;
/// With more entries of the supervisor, most are of what it did long ago. They would be in each checkpoint.
const CROWDED: usize = 2048;

/// The tag of an empty entry; bit 0 keeps every fast comparison from matching.
const EMPTY: u64 = u64::MAX;

/// Set in a write entry's tag while stores have to take the slow path, because the page is clean or
/// holds decoded instructions. It is not architectural.
const SLOW: u64 = 1;

/// One translation: `linear + add` is the offset of the byte in the host mapping.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(C)]
pub(crate) struct TlbEntry {
    pub tag: u64,
    pub add: u64,
}

const NONE: TlbEntry = TlbEntry { tag: EMPTY, add: 0 };

/// Set in a page's size if its translation is the same in all address spaces, so that loading CR3 need
/// not forget it (Intel SDM vol. 3, 4.10.2.4).
pub(crate) const GLOBAL: u8 = 0x80;

/// What an access wants to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AccessKind {
    Read = 0,
    Write = 1,
    Execute = 2,
}

impl AccessKind {
    /// That of the entry at a position among all.
    fn at(position: usize) -> Self {
        [Self::Read, Self::Write, Self::Execute][position / ENTRIES / 2]
    }
}

/// The translations of one CPU.
pub(crate) struct Tlb {
    /// By [`position`].
    entries: Box<[TlbEntry; ALL]>,
    /// The binary logarithm of the size of the page that an entry is a part of: INVLPG forgets all
    /// of a large page. [`GLOBAL`] may be set beside it.
    spans: [u8; ALL],
    /// The entries in use. Like all below it only saves a search, and is kept up by [`Self::set`].
    used: IndexSet,
    /// Those that are not global.
    local: IndexSet,
    /// Those for stores that are not [`SLOW`].
    fast_stores: IndexSet,
    /// How many are in use, by privilege.
    counts: [usize; 2],
    /// The sum of their hashes.
    digest: u64,
    /// A bit for each [`region`] in which there may be large pages.
    large: u64,
    /// By privilege, once compiled code has run with it.
    fast_tlb: [Option<Box<FastTlb>>; 2],
}

impl Tlb {
    pub(crate) fn new() -> Box<Self> {
        Box::new(Self {
            entries: vec![NONE; ALL].try_into().expect("they are so many"),
            spans: [0; ALL],
            used: IndexSet::NONE,
            local: IndexSet::NONE,
            fast_stores: IndexSet::NONE,
            counts: [0; 2],
            digest: 0,
            large: 0,
            fast_tlb: [None, None],
        })
    }

    /// Replaces an entry.
    #[inline]
    fn set(&mut self, position: usize, entry: TlbEntry, span: u8) {
        if let Some(old) = self.entry_snapshot(position) {
            self.digest = self.digest.wrapping_sub(old.digest());
            self.counts[privilege(position)] -= 1;
            self.clear_fast_entry(position);
        }
        (self.entries[position], self.spans[position]) = (entry, span);
        if let Some(new) = self.entry_snapshot(position) {
            self.digest = self.digest.wrapping_add(new.digest());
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

    /// Does something with the position of each of some entries, which may be to change it.
    fn each(&mut self, of: impl Fn(&Self) -> &IndexSet, mut work: impl FnMut(&mut Self, usize)) {
        let mut next = 0;
        while let Some(position) = of(self).first_from(next) {
            work(self, position);
            next = position + 1;
        }
    }

    /// Forgets every translation.
    pub(crate) fn flush(&mut self) {
        self.each(|tlb| &tlb.used, |tlb, position| tlb.set(position, NONE, 0));
        self.large = 0;
    }

    /// Forgets the translations that are not global.
    pub(crate) fn flush_address_space(&mut self) {
        self.each(|tlb| &tlb.local, |tlb, position| tlb.set(position, NONE, 0));
    }

    /// Whether it had better forget everything, which a processor may do at any time (Intel SDM vol. 3,
    /// 4.10.2.2).
    pub(crate) fn is_crowded(&self) -> bool {
        self.counts[0] > CROWDED
    }

    /// Forgets the translation of the page that `linear` is in, all of it if it is a large one
    /// (Intel SDM vol. 3, 4.10.4.1).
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

    /// What to add to `linear` to get its offset in the host mapping, if that is known.
    #[inline]
    pub(crate) fn find(&self, kind: AccessKind, user: bool, linear: u64) -> Option<u64> {
        let entry = &self.entries[position(kind, user, linear)];
        (entry.tag & !SLOW == linear & !(PAGE_SIZE - 1)).then_some(entry.add)
    }

    /// Whether nothing is where the translation of `linear` would be.
    pub(crate) fn is_vacant(&self, kind: AccessKind, user: bool, linear: u64) -> bool {
        self.entries[position(kind, user, linear)].tag == EMPTY
    }

    /// The offset of the page whose translation would have to go for that of `linear`.
    #[inline]
    pub(crate) fn displaced_by(&self, kind: AccessKind, user: bool, linear: u64) -> Option<u64> {
        let TlbEntry { tag, add } = self.entries[position(kind, user, linear)];
        (tag != EMPTY && tag & !SLOW != linear & !(PAGE_SIZE - 1))
            .then(|| (tag & !SLOW).wrapping_add(add))
    }

    /// What the block with a number has counted at a privilege.
    pub(crate) fn block_counters(&mut self, user: bool, number: u32) -> &mut BlockCounters {
        self.fast_tlb[usize::from(user)]
            .get_or_insert_with(FastTlb::new)
            .block_counters(number)
    }

    /// Remembers a translation in a page of `1 << span` bytes, or a global one with [`GLOBAL`]. `fast` is
    /// whether stores may use it without further ado.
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
            "a translation keeps the position in the page"
        );
        debug_assert!(
            fast || kind == AccessKind::Write,
            "only stores have to be looked at"
        );
        debug_assert!(
            (12..=30).contains(&(span & !GLOBAL)),
            "pages have 4 KiB to 1 GiB"
        );
        let page = linear & !(PAGE_SIZE - 1);
        let add = (offset & !(PAGE_SIZE - 1)).wrapping_sub(page);
        let tag = if fast { page } else { page | SLOW };
        self.set(position(kind, user, linear), TlbEntry { tag, add }, span);
    }

    /// Lets stores use the translation of the page at `linear` without further ado, if there is
    /// one.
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
            "{offset:#x} is not a page's"
        );
        self.protect_where(|entry| entry.tag.wrapping_add(entry.add) == offset);
    }

    /// The same for several, whose offsets ascend.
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

    /// The offsets of the pages that it has for reads and writes at privilege level 3.
    pub(crate) fn user_data_pages(&self) -> impl Iterator<Item = u64> {
        let table = |kind| {
            let first = position(kind, true, 0);
            self.used
                .all_from(first)
                .take_while(move |position| *position < first + ENTRIES)
        };
        let entries = table(AccessKind::Read)
            .chain(table(AccessKind::Write))
            .map(|position| self.entries[position]);
        entries.map(|TlbEntry { tag, add }| (tag & !SLOW).wrapping_add(add))
    }

    /// Makes stores to the page at a linear address take the slow path.
    pub(crate) fn protect_page(&mut self, page: u64) {
        self.protect_where(|entry| entry.tag == page);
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

    /// The shortcuts of a privilege, for code that is executed at `linear`, in a page of the store, and was
    /// translated by `add`.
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

    /// Makes a shortcut to the data at `linear` if its entry can be used without further ado. `ram` is where
    /// the host has offset 0.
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

    /// The host address of `size` bytes of data, at most a page, if a shortcut leads to all of them.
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

    /// Forgets all shortcuts to data.
    pub(crate) fn clear_fast_data(&mut self) {
        let forget = |tlb: &mut Self, position| {
            if AccessKind::at(position) != AccessKind::Execute {
                tlb.clear_fast_entry(position);
            }
        };
        self.each(|tlb| &tlb.used, forget);
    }

    /// Forgets the shortcuts to pages of the store that are not what the page of RAM with an index is `bound`
    /// to any more, and tells how many.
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

    /// Whether what it holds may be used as it is: all translations lead to pages that `is_ram`, and stores
    /// that are not looked at to pages that are `free` for that. It takes a while, and is there for
    /// assertions.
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

/// The bit of the part of all addresses that one is in; no page is in two.
fn region(linear: u64) -> u64 {
    1 << (linear >> 42 & 63)
}

/// The [`region`] of a page if it is a large one.
fn large(linear: u64, span: u8) -> u64 {
    region(linear) * u64::from(u32::from(span & !GLOBAL) > PAGE_SIZE.trailing_zeros())
}

/// Where among all entries the one for an access is.
#[inline]
fn position(kind: AccessKind, user: bool, linear: u64) -> usize {
    (kind as usize * 2 + usize::from(user)) * ENTRIES + index(linear)
}

/// 0 for an entry of the supervisor, and 1 for one of programs.
fn privilege(position: usize) -> usize {
    position / ENTRIES % 2
}

#[inline(always)]
pub(crate) fn index(linear: u64) -> usize {
    (linear / PAGE_SIZE) as usize % ENTRIES
}

/// A table in which nothing is ever found, for when every access has to be looked at.
pub(crate) static ALWAYS_MISS: [TlbEntry; ENTRIES] = [NONE; ENTRIES];
