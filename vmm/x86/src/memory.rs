//! Guest RAM as the CPU uses it: a host mapping, dirty page tracking, and a bitmap of decoded code
//! that detects self-modifying stores.
//!
//! The memory records only where decoded instructions are. The decoded blocks live in a separate
//! code cache, which asks for the overwritten pages before it executes anything. Memory can
//! therefore be copied and restored without its code. A caller that replaces the contents directly
//! must call [`CpuMemory::forget_code`].

mod observation;

pub use observation::ExecutedBlock;
use observation::MemoryObservation;

/// The size of a page in bytes.
pub const PAGE_SIZE: u64 = 4096;

/// The contents of one page.
pub type PageBytes = [u8; PAGE_SIZE as usize];

/// The contents of one 64-byte line. A page has 64 lines.
pub type LineBytes = [u8; 64];

/// The contents of a page, as a base page with some lines replaced. The default is all zeros.
#[derive(Debug, Clone, Copy, Default)]
pub struct PageContent<'a> {
    /// The base page; `None` means zeros.
    pub base: Option<&'a PageBytes>,
    /// One bit per replaced line; bit 0 is the first line.
    pub patched: u64,
    /// The replacement lines in ascending order, one per set bit of `patched`.
    pub lines: &'a [LineBytes],
}

impl PageContent<'_> {
    /// Assembles the whole page.
    pub fn bytes(&self) -> PageBytes {
        let mut bytes = *self.base.unwrap_or(&ZEROS);
        self.write_to(&mut bytes);
        bytes
    }

    /// Returns one bit per line in which `page` differs from this content, or `None` if more than
    /// `limit` lines differ.
    pub fn differences(&self, page: &PageBytes, limit: u32) -> Option<u64> {
        let mut all = 0;
        let mut count = 0;
        let lines = page.as_chunks().0.iter().zip(self.wanted());
        for (index, (line, wanted)) in lines.enumerate() {
            if differ(line, wanted) {
                all |= 1 << index;
                count += 1;
                if count > limit {
                    return None;
                }
            }
        }
        Some(all)
    }

    /// Whether `page` seems to differ from this content throughout, judged by a few sampled lines.
    pub fn looks_unrelated_to(&self, page: &PageBytes) -> bool {
        let base = self.base.unwrap_or(&ZEROS).as_chunks().0;
        let differs = |line: &usize| differ(&page.as_chunks().0[*line], &base[*line]);
        self.patched == 0 && SAMPLES.iter().all(differs)
    }

    /// Prefetches the sampled lines of this content and of `page`, ahead of a comparison.
    pub fn prefetch_with(&self, page: &PageBytes) {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        for bytes in self.base.into_iter().chain([page]) {
            for line in SAMPLES {
                // SAFETY: a prefetch is only a hint, and all hosts have SSE.
                unsafe { _mm_prefetch::<_MM_HINT_T0>(bytes[line * 64..].as_ptr().cast()) };
            }
        }
    }

    /// Writes this content to `page`. Returns whether the page changed.
    fn write_to(&self, page: &mut PageBytes) -> bool {
        if self.patched == 0 {
            // Comparing and copying the whole page is much faster if many lines have changed.
            let wanted = self.base.unwrap_or(&ZEROS);
            let changed = page != wanted;
            if changed {
                *page = *wanted;
            }
            return changed;
        }
        let mut changed = false;
        for (line, wanted) in page.as_chunks_mut().0.iter_mut().zip(self.wanted()) {
            if differ(line, wanted) {
                *line = *wanted;
                changed = true;
            }
        }
        changed
    }

    /// Iterates over all lines of the page.
    fn wanted(&self) -> impl Iterator<Item = &LineBytes> {
        let base = self.base.unwrap_or(&ZEROS).as_chunks().0;
        let mut lines = self.lines.iter();
        base.iter().enumerate().map(move |(index, below)| {
            let own = self.patched >> index & 1 != 0;
            if own {
                lines.next().unwrap_or(below)
            } else {
                below
            }
        })
    }
}

/// The lines to sample. The irregular spacing avoids hitting the same field of an array of structs.
const SAMPLES: [usize; 5] = [0, 1, 18, 39, 60];

/// Compares two lines inline; `!=` would call `memcmp` for each.
#[inline(always)]
fn differ(a: &LineBytes, b: &LineBytes) -> bool {
    let both = a.as_chunks().0.iter().zip(b.as_chunks().0);
    both.fold(0, |all, (a, b)| {
        all | u64::from_ne_bytes(*a) ^ u64::from_ne_bytes(*b)
    }) != 0
}

static ZEROS: PageBytes = [0; PAGE_SIZE as usize];

/// The start of the region above the 32-bit device hole.
const HIGH_START: u64 = 1 << 32;

/// The RAM of one machine, shared by its virtual CPUs, which run one at a time.
///
/// RAM occupies guest-physical `0..low` and, if there is more than fits below the device hole,
/// `4 GiB..4 GiB + high`. In the host it is one contiguous mapping; an *offset* is a position in it.
pub struct CpuMemory {
    base: *mut u8,
    low: u64,
    high: u64,
    /// One bit per page: whether it is in `written`.
    dirty: Vec<u64>,
    /// The indices of the pages written since the last [`Self::take_written`].
    written: Vec<u32>,
    /// For every page, which of its 64 lines of 64 bytes hold decoded instructions.
    code: Vec<u64>,
    /// RAM offsets of the pages whose decoded instructions were overwritten since the code cache
    /// last asked. Such a page has no code bits until it is decoded again, and the cache asks
    /// before it decodes, so no page appears twice.
    overwritten: Vec<u64>,
    /// The ID of the code cache that `code` and `overwritten` refer to; 0 for none.
    cache_id: u64,
    /// A log of the pages to write-protect, that is, whose stores every CPU must send through the
    /// slow path. Each CPU has a cursor into the log.
    protections: Vec<u64>,
    /// The number of times that the log was cleared and all pages were write-protected instead.
    epoch: u64,
    pub(crate) observation: MemoryObservation,
}

/// A CPU's position in the memory's log of write protections.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ProtectionCursor {
    epoch: u64,
    position: usize,
}

/// The maximum length of the protection log. Beyond it, all pages are write-protected.
const PROTECTIONS: usize = 4096;

// SAFETY: the creator of the `CpuMemory` owns the mapping, which outlives it by the contract of
// `new`. The mapping is modified only through `&mut self` or by the CPU that borrows the
// `CpuMemory` mutably.
unsafe impl Send for CpuMemory {}

impl std::fmt::Debug for CpuMemory {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Memory")
            .field("low", &self.low)
            .field("high", &self.high)
            .finish_non_exhaustive()
    }
}

impl CpuMemory {
    /// Wraps a host mapping of `low + high` bytes. Both sizes are multiples of [`PAGE_SIZE`].
    ///
    /// # Safety
    /// `base` must point to a readable and writable mapping of `low + high` bytes that stays valid
    /// as long as the `CpuMemory` lives. Nothing else may write to it while a CPU runs.
    ///
    /// # Panics
    /// If `base` or a size is not a multiple of the page size, or `low` exceeds 4 GiB.
    pub unsafe fn new(base: *mut u8, low: u64, high: u64) -> Self {
        assert!(
            (base as u64).is_multiple_of(PAGE_SIZE),
            "the host mapping of guest RAM must be page-aligned"
        );
        assert!(
            low.is_multiple_of(PAGE_SIZE) && high.is_multiple_of(PAGE_SIZE) && low <= HIGH_START
        );
        let pages = ((low + high) / PAGE_SIZE) as usize;
        Self {
            base,
            low,
            high,
            dirty: vec![0; pages.div_ceil(64)],
            written: Vec::new(),
            code: vec![0; pages],
            overwritten: Vec::new(),
            cache_id: 0,
            protections: Vec::new(),
            epoch: 0,
            observation: MemoryObservation::default(),
        }
    }

    /// The host address of offset 0.
    pub(crate) fn base(&self) -> *mut u8 {
        self.base
    }

    /// The RAM regions as (guest-physical address, host address, size in bytes), for an engine such
    /// as KVM that runs the guest natively. That engine must report its writes with
    /// [`Self::mark_written`].
    pub fn host_ranges(&self) -> impl Iterator<Item = (u64, *mut u8, u64)> {
        // SAFETY: `low` is at most the size of the mapping.
        let high = unsafe { self.base.add(self.low as usize) };
        [(0, self.base, self.low), (HIGH_START, high, self.high)]
            .into_iter()
            .filter(|(_, _, size)| *size > 0)
    }

    /// Records an external write of `len` bytes at guest-physical address `gpa`: marks the pages
    /// dirty and invalidates their decoded code. Returns `false` and does nothing if part of the
    /// range is not RAM.
    pub fn mark_written(&mut self, gpa: u64, len: u64) -> bool {
        let Some(offset) = usize::try_from(len)
            .ok()
            .and_then(|len| self.range(gpa, len))
        else {
            return false;
        };
        self.note_write(offset as u64, len);
        true
    }

    /// The size of the RAM in bytes.
    pub fn size(&self) -> u64 {
        self.low + self.high
    }

    /// The offset in the host mapping of guest-physical address `gpa`, if it is RAM.
    #[inline]
    pub fn offset(&self, gpa: u64) -> Option<u64> {
        if gpa < self.low {
            Some(gpa)
        } else if gpa >= HIGH_START && gpa - HIGH_START < self.high {
            Some(gpa - HIGH_START + self.low)
        } else {
            None
        }
    }

    /// Copies guest-physical bytes into `into`. Returns `false`, leaving `into` unspecified, if
    /// part of the range is not RAM.
    #[inline]
    pub fn read(&self, gpa: u64, into: &mut [u8]) -> bool {
        let Some(offset) = self.range(gpa, into.len()) else {
            return false;
        };
        // SAFETY: `range` checked that the bytes lie in the mapping.
        unsafe {
            std::ptr::copy_nonoverlapping(self.base.add(offset), into.as_mut_ptr(), into.len())
        };
        true
    }

    /// Copies `bytes` to guest-physical memory, marks the pages dirty, and invalidates their
    /// decoded code before the next instruction. Returns `false` and writes nothing if part of the
    /// range is not RAM.
    #[inline]
    pub fn write(&mut self, gpa: u64, bytes: &[u8]) -> bool {
        let Some(offset) = self.range(gpa, bytes.len()) else {
            return false;
        };
        // SAFETY: `range` checked that the bytes lie in the mapping.
        unsafe {
            std::ptr::copy_nonoverlapping(bytes.as_ptr(), self.base.add(offset), bytes.len())
        };
        self.note_write(offset as u64, bytes.len() as u64);
        true
    }

    /// Returns the indices of the pages written since the last call, each once and in no particular
    /// order. The cost is proportional to their number, not to the RAM size. A page's index is its
    /// offset in the host mapping divided by [`PAGE_SIZE`].
    pub fn take_written(&mut self) -> Vec<u32> {
        let written = std::mem::take(&mut self.written);
        for index in &written {
            self.dirty[(index / 64) as usize] &= !(1 << (index % 64));
        }
        self.protect_everything();
        written
    }

    /// The pages that [`Self::take_written`] would return.
    pub fn written(&self) -> &[u32] {
        &self.written
    }

    /// Restores the page at `offset` to `content`, and returns whether it changed. Unlike a store,
    /// this does not mark the page dirty, and invalidates its decoded code only if it changed.
    ///
    /// # Panics
    /// If there is no such page, or it has been written since the last [`Self::take_written`].
    pub fn restore_page(&mut self, offset: u64, content: PageContent<'_>) -> bool {
        let page = offset / PAGE_SIZE;
        assert!(
            offset.is_multiple_of(PAGE_SIZE) && offset < self.size(),
            "there is no page at offset {offset:#x}"
        );
        assert!(
            self.dirty[(page / 64) as usize] >> (page % 64) & 1 == 0,
            "`take_written` must be called before restoring a dirty page"
        );
        // SAFETY: the page lies in the mapping, which `&mut self` borrows exclusively.
        let bytes = unsafe { &mut *self.base.add(offset as usize).cast::<PageBytes>() };
        let changed = content.write_to(bytes);
        if changed {
            self.drop_code(page, u64::MAX);
        }
        changed
    }

    /// Queues the page for invalidation if any of `lines` holds decoded code, and returns whether
    /// one does.
    fn drop_code(&mut self, page: u64, lines: u64) -> bool {
        let hit = self.code[page as usize] & lines != 0;
        if hit {
            let start = page * PAGE_SIZE;
            debug_assert!(
                !self.overwritten.contains(&start),
                "a page was decoded again before its overwritten code was invalidated"
            );
            self.code[page as usize] = 0;
            self.overwritten.push(start);
        }
        hit
    }

    /// Records a write of `len` bytes at `offset`, before or after it happens: marks the pages
    /// dirty and queues overwritten code for invalidation. Returns whether any code was hit.
    pub(crate) fn note_write(&mut self, offset: u64, len: u64) -> bool {
        let mut hit = false;
        if len == 0 {
            return false;
        }
        let last = offset + len - 1;
        // A write beyond RAM would corrupt host memory, so check this in release builds too.
        assert!(last < self.size(), "write beyond the end of guest RAM");
        self.observation.note_write(offset, len);
        for page in offset / PAGE_SIZE..=last / PAGE_SIZE {
            let (word, bit) = ((page / 64) as usize, 1 << (page % 64));
            if self.dirty[word] & bit == 0 {
                self.dirty[word] |= bit;
                self.written.push(page as u32);
            }
            let start = page * PAGE_SIZE;
            let from = offset.max(start) - start;
            let to = last.min(start + PAGE_SIZE - 1) - start;
            hit |= self.drop_code(page, line_mask(from, to));
        }
        hit
    }

    /// Whether any of `len` bytes at `offset`, within one page, were decoded.
    pub(crate) fn holds_code(&self, offset: u64, len: u64) -> bool {
        let from = offset % PAGE_SIZE;
        self.code[(offset / PAGE_SIZE) as usize] & line_mask(from, from + len - 1) != 0
    }

    /// Whether anything in the page at `offset` was decoded.
    pub(crate) fn has_code(&self, offset: u64) -> bool {
        self.code[(offset / PAGE_SIZE) as usize] != 0
    }

    /// Whether the page at `offset` is dirty, is not watched and has no decoded code, so that stores to
    /// it can take the fast path.
    pub(crate) fn is_dirty_data(&self, offset: u64) -> bool {
        let page = offset / PAGE_SIZE;
        self.code[page as usize] == 0
            && self.dirty[(page / 64) as usize] >> (page % 64) & 1 != 0
            && !self.observation.watches_page(offset)
    }

    /// Records that the bytes from `offset` to `offset + len - 1`, within one page, were decoded.
    pub(crate) fn mark_code(&mut self, offset: u64, len: u64) {
        let page = offset / PAGE_SIZE;
        let from = offset % PAGE_SIZE;
        // Unmarked code could be overwritten without being invalidated.
        assert!(
            self.cache_id != 0 && len > 0 && from + len <= PAGE_SIZE,
            "marking code requires a code cache and a non-empty range within one page"
        );
        let lines = &mut self.code[page as usize];
        if *lines == 0 {
            self.protections.push(page * PAGE_SIZE);
        }
        *lines |= line_mask(from, from + len - 1);
        if self.protections.len() > PROTECTIONS {
            self.protect_everything();
        }
    }

    /// The content of the page at `offset`.
    ///
    /// # Panics
    /// If there is no such page.
    pub fn page(&self, offset: u64) -> &PageBytes {
        assert!(
            offset.is_multiple_of(PAGE_SIZE) && offset < self.size(),
            "there is no page at offset {offset:#x}"
        );
        // SAFETY: the page lies in the mapping, which is not written while the memory is borrowed.
        unsafe { &*self.base.add(offset as usize).cast() }
    }

    /// The number of pages.
    pub fn pages(&self) -> usize {
        self.code.len()
    }

    /// The ID of the code cache that holds this memory's decoded code; 0 for none.
    pub(crate) fn cache_id(&self) -> u64 {
        self.cache_id
    }

    /// Associates the memory with an empty code cache.
    pub(crate) fn set_cache_id(&mut self, cache_id: u64) {
        assert_ne!(cache_id, 0, "cache ID 0 is reserved");
        self.forget_code();
        self.cache_id = cache_id;
    }

    /// Clears the record of decoded code, after the memory's contents were replaced externally. The
    /// code cache is then flushed before the next instruction.
    pub fn forget_code(&mut self) {
        if self.cache_id != 0 {
            self.code.fill(0);
            self.overwritten.clear();
            self.cache_id = 0;
        }
    }

    /// Whether any page is queued for invalidation.
    #[inline]
    pub(crate) fn has_overwritten(&self) -> bool {
        !self.overwritten.is_empty()
    }

    /// Takes the RAM offsets of the pages whose decoded code the caller must invalidate.
    pub(crate) fn take_overwritten(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.overwritten)
    }

    /// Returns the RAM offsets of the pages write-protected since `cursor`, or `None` for all
    /// pages, and advances `cursor`.
    pub(crate) fn protections_since(&self, cursor: &mut ProtectionCursor) -> Option<&[u64]> {
        debug_assert!(
            cursor.epoch <= self.epoch,
            "the protection cursor is ahead of the log"
        );
        let since = (cursor.epoch == self.epoch).then(|| &self.protections[cursor.position..]);
        *cursor = ProtectionCursor {
            epoch: self.epoch,
            position: self.protections.len(),
        };
        since
    }

    /// Whether there are protections that `cursor` has not seen.
    pub(crate) fn has_new_protections(&self, cursor: &ProtectionCursor) -> bool {
        cursor.epoch != self.epoch || cursor.position != self.protections.len()
    }

    fn protect_everything(&mut self) {
        self.protections.clear();
        self.epoch += 1;
    }

    /// Reads an aligned page-table entry; bytes that are not RAM read as ones.
    pub(crate) fn read_entry(&self, gpa: u64) -> u64 {
        let mut bytes = [0xff; 8];
        if !self.read(gpa, &mut bytes) {
            return u64::MAX;
        }
        u64::from_le_bytes(bytes)
    }

    #[inline]
    fn range(&self, gpa: u64, len: usize) -> Option<usize> {
        let offset = self.offset(gpa)?;
        let end = if gpa < self.low {
            self.low
        } else {
            self.size()
        };
        (end - offset >= len as u64).then_some(offset as usize)
    }
}

/// The lines that bytes `from..=to` of a page touch.
fn line_mask(from: u64, to: u64) -> u64 {
    debug_assert!(
        from <= to && to < PAGE_SIZE,
        "invalid byte range {from}..={to} within a page"
    );
    let (first, last) = (from / 64, to / 64);
    (u64::MAX >> (63 - (last - first))) << first
}
