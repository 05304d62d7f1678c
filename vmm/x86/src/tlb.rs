//! The software TLB.
//!
//! Its entries are plain data without host pointers, so that they can be saved, compared and hashed: what it
//! holds decides when page tables are read again, which the guest can observe through accessed and
//! dirty bits.

mod shortcuts;

use serde::{Deserialize, Serialize};

use crate::memory::PAGE_SIZE;
pub(crate) use shortcuts::{CODE_PAGES, Shortcut, Shortcuts};

/// Entries per kind of access and privilege: Linux spreads what it uses all the time over hundreds of
/// pages.
pub(crate) const ENTRIES: usize = 1024;

/// The tag of an empty entry; bit 0 keeps every fast comparison from matching.
const EMPTY: u64 = u64::MAX;

/// Set in a write entry's tag while stores have to take the slow path, because the page is clean or
/// holds decoded instructions. It is not architectural.
const SLOW: u64 = 1;

/// One translation: `linear + add` is the offset of the byte in the host mapping.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(C)]
pub(crate) struct Entry {
    pub tag: u64,
    pub add: u64,
}

const NONE: Entry = Entry { tag: EMPTY, add: 0 };

/// Set in a page's size if its translation is the same in all address spaces, so that loading CR3 need
/// not forget it (Intel SDM vol. 3, 4.10.2.4).
pub(crate) const GLOBAL: u8 = 0x80;

/// What an access wants to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Read = 0,
    Write = 1,
    Execute = 2,
}

/// A bit for each entry.
type Bits = [[[u64; ENTRIES / 64]; 2]; 3];

/// The translations of one CPU, by kind of access and privilege (0 supervisor, 1 user).
#[repr(C)]
pub(crate) struct Tlb {
    entries: [[[Entry; ENTRIES]; 2]; 3],
    /// The binary logarithm of the size of the page that an entry is a part of: INVLPG forgets all
    /// of a large page. [`GLOBAL`] may be set beside it.
    spans: [[[u8; ENTRIES]; 2]; 3],
    /// A bit for each entry that may be in use. It only saves a search and is no state of its own.
    used: Bits,
    /// The same for those that are not global, which are few.
    local: Bits,
    /// A bit for each [`region`] in which there may be large pages. It only saves a search, too.
    large: u64,
    /// By privilege, once compiled code has run with it.
    shortcuts: [Option<Box<Shortcuts>>; 2],
}

/// What is in a TLB: only the entries in use, which are few.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SavedTlb {
    /// The position among all entries, the size, the tag without [`SLOW`], and what to add.
    entries: Vec<(u16, u8, u64, u64)>,
}

impl SavedTlb {
    /// Whether all of it has a place, and all translations lead to pages that are `inside`.
    pub(crate) fn fits(&self, inside: impl Fn(u64) -> bool) -> bool {
        self.entries.iter().all(|&(place, span, tag, add)| {
            usize::from(place) < 3 * 2 * ENTRIES
                && index(tag) == usize::from(place) % ENTRIES
                && (12..=30).contains(&(span & !GLOBAL))
                && tag.is_multiple_of(PAGE_SIZE)
                && inside(tag.wrapping_add(add))
        })
    }
}

impl Tlb {
    pub(crate) fn new() -> Box<Self> {
        Box::new(Self {
            entries: [[[NONE; ENTRIES]; 2]; 3],
            spans: [[[0; ENTRIES]; 2]; 3],
            used: [[[0; ENTRIES / 64]; 2]; 3],
            local: [[[0; ENTRIES / 64]; 2]; 3],
            large: 0,
            shortcuts: [None, None],
        })
    }

    /// Forgets every translation.
    pub(crate) fn flush(&mut self) {
        self.forget(self.used, |_, _| true);
        self.large = 0;
    }

    /// Forgets the translations that are not global.
    pub(crate) fn flush_address_space(&mut self) {
        let local = std::mem::take(&mut self.local);
        self.forget(local, |_, span| span & GLOBAL == 0);
    }

    /// Forgets some of these entries, by their tags and the sizes of their pages.
    fn forget(&mut self, among: Bits, goes: impl Fn(u64, u8) -> bool) {
        let entries = self.entries.as_flattened_mut().as_flattened_mut();
        let spans = self.spans.as_flattened().as_flattened();
        let used = self.used.as_flattened_mut().as_flattened_mut();
        in_use(among.as_flattened().as_flattened()).for_each(|position| {
            if goes(entries[position].tag, spans[position]) {
                entries[position] = NONE;
                changed(&mut self.shortcuts, position);
                used[position / 64] &= !(1 << (position % 64));
            }
        });
    }

    /// Forgets the translation of the page that `linear` is in, all of it if it is a large one
    /// (Intel SDM vol. 3, 4.10.4.1).
    pub(crate) fn flush_page(&mut self, linear: u64) {
        if self.large & region(linear) != 0 {
            self.forget(self.used, |tag, span| {
                tag != EMPTY && (tag ^ linear) >> (span & !GLOBAL) == 0
            });
        }
        let page = linear & !(PAGE_SIZE - 1);
        for (number, table) in self.entries.as_flattened_mut().iter_mut().enumerate() {
            let entry = &mut table[index(linear)];
            if entry.tag & !SLOW == page {
                *entry = NONE;
                changed(&mut self.shortcuts, number * ENTRIES + index(linear));
            }
        }
    }

    pub(crate) fn table(&self, kind: Kind, user: bool) -> *const Entry {
        self.entries[kind as usize][usize::from(user)].as_ptr()
    }

    /// What to add to `linear` to get its offset in the host mapping, if that is known.
    #[inline]
    pub(crate) fn find(&self, kind: Kind, user: bool, linear: u64) -> Option<u64> {
        let entry = &self.entries[kind as usize][usize::from(user)][index(linear)];
        (entry.tag != EMPTY && entry.tag & !SLOW == linear & !(PAGE_SIZE - 1)).then_some(entry.add)
    }

    /// Remembers a translation in a page of `1 << span` bytes, or a global one with [`GLOBAL`]. `fast` is
    /// whether stores may use it without further ado.
    pub(crate) fn insert(
        &mut self,
        kind: Kind,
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
            fast || kind == Kind::Write,
            "only stores have to be looked at"
        );
        debug_assert!(
            (12..=30).contains(&(span & !GLOBAL)),
            "pages have 4 KiB to 1 GiB"
        );
        let page = linear & !(PAGE_SIZE - 1);
        let add = (offset & !(PAGE_SIZE - 1)).wrapping_sub(page);
        let tag = if fast { page } else { page | SLOW };
        let (kind, user, index) = (kind as usize, usize::from(user), index(linear));
        self.entries[kind][user][index] = Entry { tag, add };
        changed(&mut self.shortcuts, (kind * 2 + user) * ENTRIES + index);
        self.spans[kind][user][index] = span;
        self.used[kind][user][index / 64] |= 1 << (index % 64);
        self.local[kind][user][index / 64] |= u64::from(span & GLOBAL == 0) << (index % 64);
        self.large |= large(linear, span);
    }

    /// Lets stores use the translation of the page at `linear` without further ado, if there is
    /// one.
    pub(crate) fn unprotect(&mut self, user: bool, linear: u64) {
        let page = linear & !(PAGE_SIZE - 1);
        let entry = &mut self.entries[Kind::Write as usize][usize::from(user)][index(linear)];
        if entry.tag == page | SLOW {
            entry.tag = page;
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

    /// Makes stores to the page at a linear address take the slow path.
    pub(crate) fn protect_page(&mut self, page: u64) {
        self.protect_where(|entry| entry.tag == page);
    }

    /// Makes all stores take the slow path once.
    pub(crate) fn protect_all(&mut self) {
        self.protect_where(|_| true);
    }

    fn protect_where(&mut self, chosen: impl Fn(Entry) -> bool) {
        let entries = self.entries[Kind::Write as usize].as_flattened_mut();
        for position in in_use(self.used[Kind::Write as usize].as_flattened()) {
            let entry = &mut entries[position];
            if chosen(*entry) && entry.tag & SLOW == 0 {
                entry.tag |= SLOW;
                changed(
                    &mut self.shortcuts,
                    Kind::Write as usize * 2 * ENTRIES + position,
                );
            }
        }
    }

    /// The shortcuts of a privilege, for code that is executed at `linear`, in a page of the store, and was
    /// translated by `add`.
    #[inline]
    pub(crate) fn shortcuts(
        &mut self,
        user: bool,
        page: u32,
        (linear, add): (u64, u64),
    ) -> &Shortcuts {
        let shortcuts = self.shortcuts[usize::from(user)].get_or_insert_with(Shortcuts::new);
        let entries = &self.entries[Kind::Execute as usize][usize::from(user)];
        if !shortcuts.has_code(page, linear)
            && entries[index(linear)] == (Entry { tag: linear, add })
        {
            shortcuts.add_code(page, linear);
        }
        shortcuts
    }

    /// Makes a shortcut to the data at `linear` if its entry can be used without further ado. `ram` is where
    /// the host has offset 0.
    pub(crate) fn shorten(&mut self, kind: Kind, user: bool, linear: u64, ram: *mut u8) {
        let linear = linear & !(PAGE_SIZE - 1);
        let entry = self.entries[kind as usize][usize::from(user)][index(linear)];
        if let Some(shortcuts) = &mut self.shortcuts[usize::from(user)]
            && entry.tag == linear
        {
            let host = ram as usize + linear.wrapping_add(entry.add) as usize;
            shortcuts.add_data(kind, Shortcut { linear, host });
        }
    }

    /// Forgets all shortcuts to data.
    pub(crate) fn forget_shortcuts(&mut self) {
        for shortcuts in self.shortcuts.iter_mut().flatten() {
            shortcuts.forget_data();
        }
    }

    /// Forgets the shortcuts to pages of the store that are not what the page of RAM with an index is `bound`
    /// to any more, and tells how many.
    pub(crate) fn forget_unbound(&mut self, bound: impl Fn(u64) -> u32) -> u64 {
        let both = self
            .shortcuts
            .iter_mut()
            .zip(&self.entries[Kind::Execute as usize]);
        let forgotten = both.filter_map(|(shortcuts, entries)| {
            let frame = |entry: Entry| entry.tag.wrapping_add(entry.add) / PAGE_SIZE;
            Some(
                shortcuts
                    .as_mut()?
                    .forget_unbound(|index| bound(frame(entries[index]))),
            )
        });
        forgotten.sum()
    }

    /// The entries that are not empty: the position among all, the size, the tag without [`SLOW`], and what
    /// to add.
    fn held(&self) -> impl Iterator<Item = (u16, u8, u64, u64)> {
        let entries = self.entries.as_flattened().as_flattened();
        let spans = self.spans.as_flattened().as_flattened();
        in_use(self.used.as_flattened().as_flattened()).filter_map(|position| {
            let Entry { tag, add } = entries[position];
            (tag != EMPTY).then_some((position as u16, spans[position], tag & !SLOW, add))
        })
    }

    /// A copy of what it holds.
    pub(crate) fn save(&self) -> SavedTlb {
        SavedTlb {
            entries: self.held().collect(),
        }
    }

    /// Puts back what was held. All stores take the slow path once.
    pub(crate) fn restore(&mut self, saved: &SavedTlb) {
        self.flush();
        let writes = Kind::Write as usize * 2 * ENTRIES..(Kind::Write as usize + 1) * 2 * ENTRIES;
        let entries = self.entries.as_flattened_mut().as_flattened_mut();
        let spans = self.spans.as_flattened_mut().as_flattened_mut();
        let used = self.used.as_flattened_mut().as_flattened_mut();
        for &(place, span, tag, add) in &saved.entries {
            let position = usize::from(place);
            let slow = if writes.contains(&position) { SLOW } else { 0 };
            entries[position] = Entry {
                tag: tag | slow,
                add,
            };
            spans[position] = span;
            self.large |= large(tag, span);
            used[position / 64] |= 1 << (position % 64);
        }
        self.local = self.used;
    }

    /// Whether what it holds may be used as it is: all translations lead to pages that `is_ram`, and stores
    /// that are not looked at to pages that are `free` for that. It takes a while, and is there for
    /// assertions.
    pub(crate) fn agrees_with(
        &self,
        is_ram: impl Fn(u64) -> bool,
        free: impl Fn(u64) -> bool,
    ) -> bool {
        let kinds = self.entries.iter().enumerate();
        kinds.into_iter().all(|(kind, entries)| {
            let held = entries.as_flattened().iter();
            held.filter(|entry| entry.tag != EMPTY).all(|entry| {
                let offset = (entry.tag & !SLOW).wrapping_add(entry.add);
                let unwatched = kind == Kind::Write as usize && entry.tag & SLOW == 0;
                is_ram(offset) && (!unwatched || free(offset))
            })
        })
    }

    /// Feeds the architecturally relevant content to `sink`.
    pub(crate) fn hash_into(&self, sink: &mut dyn FnMut(&[u8])) {
        for (position, span, tag, add) in self.held() {
            sink(&(u32::from(position) | u32::from(span) << 16).to_le_bytes());
            sink(&tag.to_le_bytes());
            sink(&add.to_le_bytes());
        }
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

/// The positions of the bits that are set.
fn in_use(words: &[u64]) -> impl Iterator<Item = usize> {
    words.iter().enumerate().flat_map(|(word, &bits)| {
        let mut left = bits;
        std::iter::from_fn(move || {
            let bit = (left != 0).then(|| left.trailing_zeros())?;
            left &= left - 1;
            Some(word * 64 + bit as usize)
        })
    })
}

/// The entry at a position among all is another one, so that its shortcut goes.
fn changed(shortcuts: &mut [Option<Box<Shortcuts>>; 2], position: usize) {
    if let Some(shortcuts) = &mut shortcuts[position / ENTRIES % 2] {
        let kind = [Kind::Read, Kind::Write, Kind::Execute][position / ENTRIES / 2];
        shortcuts.forget(kind, position % ENTRIES);
    }
}

#[inline(always)]
pub(crate) fn index(linear: u64) -> usize {
    (linear / PAGE_SIZE) as usize % ENTRIES
}

/// A table in which nothing is ever found, for when every access has to be looked at.
pub(crate) static ALWAYS_MISS: [Entry; ENTRIES] = [NONE; ENTRIES];
