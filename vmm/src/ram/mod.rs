//! Guest RAM: its mapping, dirty tracking, digest and copy-on-write snapshots.
//!
//! [`GuestRam`] is one lazily populated host mapping, which loaders, devices and CPUs access as
//! [`chaosrun_x86::CpuMemory`]. The state hash and snapshots each need the pages written since their
//! own last use, so each has a dirty set, fed from the one in `Memory`.

mod hashes;
mod image;
pub mod map;
mod page;
mod pages;

use std::ops::{Deref, DerefMut};

use chaosrun_x86::{CodeStore, CpuMemory, PAGE_SIZE};
use hashes::PageHashes;
use image::PooledMapping;
pub use image::{RamImageBuilder, WarmCaches, ignore_sigxfsz};
pub use pages::RamSnapshot;
use vm_memory::MmapRegion;

/// The minimum RAM size in bytes: the boot structures in the first MiB, plus a program.
pub const RAM_MIN: u64 = 2 << 20;
/// The maximum RAM size in bytes.
pub const RAM_MAX: u64 = 1 << 40;

/// A failure to allocate guest RAM.
#[derive(Debug, thiserror::Error)]
pub enum GuestRamError {
    /// The size is not a multiple of 4 KiB or is out of range.
    #[error(
        "invalid RAM size of {size} bytes; use a multiple of 4 KiB from {RAM_MIN} to {RAM_MAX}"
    )]
    Size {
        /// The requested size in bytes.
        size: u64,
    },
    /// The host could not map the memory.
    #[error("the host can't map {size} bytes of guest RAM: {source}")]
    Map {
        /// The requested size in bytes.
        size: u64,
        /// The error from `mmap`.
        source: vm_memory::mmap::MmapRegionError,
    },
}

/// A set of page indices, as a bitmap plus a list.
#[derive(Default)]
struct PageSet {
    /// One bit per page.
    members: Vec<u64>,
    list: Vec<u32>,
}

impl PageSet {
    fn new(pages: usize) -> Self {
        Self {
            members: vec![0; pages.div_ceil(64)],
            list: Vec::new(),
        }
    }

    /// Adds an index and returns whether it was absent.
    fn insert(&mut self, index: u32) -> bool {
        let (word, bit) = ((index / 64) as usize, 1 << (index % 64));
        let is_new = self.members[word] & bit == 0;
        if is_new {
            self.members[word] |= bit;
            self.list.push(index);
        }
        is_new
    }

    /// Empties the set and returns its indices in ascending order.
    fn take(&mut self) -> Vec<u32> {
        let mut list = std::mem::take(&mut self.list);
        for index in &list {
            self.members[(index / 64) as usize] = 0;
        }
        list.sort_unstable();
        list
    }
}

/// The dirty sets, last snapshot and page hashes of a mapping.
#[derive(Default)]
struct PageTracker {
    /// Pages that may have changed since the last digest.
    unhashed: PageSet,
    /// Pages that may differ from `saved`.
    unsaved: PageSet,
    /// Pages that were ever written, and so occupy private host memory.
    touched: PageSet,
    /// The last snapshot that was saved or restored.
    saved: RamSnapshot,
    hashes: PageHashes,
}

impl PageTracker {
    /// The tracker of an unwritten mapping that holds `saved`, with its page hashes.
    fn new(saved: RamSnapshot, hashes: PageHashes) -> Self {
        let pages = saved.count();
        Self {
            unhashed: PageSet::new(pages),
            unsaved: PageSet::new(pages),
            touched: PageSet::new(pages),
            saved,
            hashes,
        }
    }
}

/// The RAM of one machine.
pub struct GuestRam {
    memory: CpuMemory,
    low: u64,
    tracker: PageTracker,
    /// Whether to return the mapping to its image's pool on drop.
    recycle: bool,
    /// The engine's caches, in transit from one machine to the next.
    caches: Option<WarmCaches>,
    // `memory` points into this mapping. It is `None` only during drop.
    mapping: Option<MmapRegion<()>>,
}

impl GuestRam {
    /// Maps `size` bytes of zeroed RAM. Pages become resident only when touched.
    ///
    /// # Errors
    /// If the size is invalid or `mmap` fails.
    pub fn new(size: u64) -> Result<Self, GuestRamError> {
        if !size.is_multiple_of(PAGE_SIZE) || !(RAM_MIN..=RAM_MAX).contains(&size) {
            return Err(GuestRamError::Size { size });
        }
        let failed = |source| GuestRamError::Map { size, source };
        let mapping = MmapRegion::<()>::new(size as usize).map_err(failed)?;
        let pages = (size / PAGE_SIZE) as usize;
        let tracker = PageTracker::new(RamSnapshot::zeros(pages), PageHashes::new(pages as u64));
        Ok(Self::from_mapping(mapping, tracker))
    }

    /// Creates RAM from a snapshot. If the snapshot has a shared image, only the pages that differ
    /// from it are copied. A pooled mapping is reused if there is one, preferably with code
    /// compiled into `store`.
    ///
    /// # Errors
    /// If `mmap` fails.
    pub fn from_pages(pages: &RamSnapshot, store: &CodeStore) -> Result<Self, GuestRamError> {
        let size = pages.count() as u64 * PAGE_SIZE;
        let mut ram = match pages.image() {
            Some(image) => match image.take_from_pool(store) {
                Some(PooledMapping {
                    mapping,
                    tracker,
                    memory,
                    caches,
                }) => Self {
                    memory,
                    low: size.min(map::LOW_RAM_MAX),
                    tracker,
                    recycle: false,
                    caches,
                    mapping: Some(mapping),
                },
                None => {
                    let failed = |source| GuestRamError::Map { size, source };
                    let tracker = PageTracker::new(image.pages.clone(), image.hashes.clone());
                    Self::from_mapping(image.map().map_err(failed)?, tracker)
                }
            },
            None => Self::new(size)?,
        };
        ram.restore(pages);
        Ok(ram)
    }

    /// Wraps a mapping whose contents `tracker` describes.
    fn from_mapping(mapping: MmapRegion<()>, tracker: PageTracker) -> Self {
        let size = mapping.size() as u64;
        let low = size.min(map::LOW_RAM_MAX);
        let high = size - low;
        // SAFETY: the mapping has `low + high` readable and writable bytes, lives as long as the
        // result, and is written only through it.
        let memory = unsafe { CpuMemory::new(mapping.as_ptr(), low, high) };
        Self {
            memory,
            low,
            tracker,
            recycle: false,
            caches: None,
            mapping: Some(mapping),
        }
    }

    /// Makes drop return the mapping and `caches` to the image's pool, because restoring thousands
    /// of pages is faster than faulting them in again. The caller must have marked all written
    /// pages and must not write afterwards.
    pub fn recycle_on_drop(&mut self, caches: Option<WarmCaches>) {
        self.recycle = true;
        self.caches = caches;
    }

    /// Takes the engine caches that came with a pooled mapping.
    pub fn take_warm_caches(&mut self) -> Option<WarmCaches> {
        self.caches.take()
    }

    /// Moves the dirty pages of `memory` into the tracker. An engine with its own dirty log must
    /// have merged that first.
    fn collect_dirty(&mut self) {
        for index in self.memory.take_written() {
            self.tracker.unhashed.insert(index);
            self.tracker.unsaved.insert(index);
            self.tracker.touched.insert(index);
        }
    }

    /// The addresses of the pages that may differ from zero, in ascending order. Reading any other page would
    /// make the host allocate it.
    pub(crate) fn used_pages(&self) -> Vec<u64> {
        let mut indices = [&self.tracker.touched.list, self.memory.written()].concat();
        self.tracker
            .saved
            .for_each(&mut |index, _| indices.push(index));
        indices.sort_unstable();
        indices.dedup();
        let address = |offset: u64| match offset.checked_sub(self.low) {
            Some(beyond) => map::HIGH_RAM_START + beyond,
            None => offset,
        };
        indices.into_iter().map(offset).map(address).collect()
    }

    /// The digest of all RAM. Calls `changed` with the index and hash of each page whose hash
    /// changed since the last call, in ascending order. The cost is proportional to the pages
    /// written or restored since then.
    pub fn digest(&mut self, mut changed: impl FnMut(u64, u128)) -> u128 {
        self.collect_dirty();
        let all = self.tracker.unhashed.take();
        for (number, &index) in all.iter().enumerate() {
            if let Some(next) = all.get(number + 1) {
                hashes::prefetch(self.memory.page(offset(*next)));
            }
            let bytes = self.memory.page(offset(index));
            if let Some(hash) = self.tracker.hashes.update(index.into(), bytes) {
                changed(index.into(), hash);
            }
        }
        self.tracker.hashes.digest()
    }

    /// The number of pages written since the last save or restore.
    pub fn dirty_pages(&mut self) -> usize {
        self.collect_dirty();
        self.tracker.unsaved.list.len()
    }

    /// Takes a snapshot, sharing unchanged data with the previous one. The cost is proportional to
    /// the pages written since then.
    pub fn save(&mut self) -> RamSnapshot {
        self.collect_dirty();
        self.tracker
            .saved
            .update(&self.tracker.unsaved.take(), &self.memory);
        self.tracker.saved.clone()
    }

    /// Moves the current contents into a shared image, which RAM created from later snapshots maps
    /// copy-on-write.
    pub fn share(&mut self) {
        self.save();
        self.tracker.saved.share();
    }

    /// Restores a snapshot of any RAM of the same size. Only pages that were written since the last
    /// save or restore, or that differ between the two snapshots, are visited.
    ///
    /// # Panics
    /// If the snapshot has a different size.
    pub fn restore(&mut self, pages: &RamSnapshot) {
        self.collect_dirty();
        let tracker = &mut self.tracker;
        let unsaved = &mut tracker.unsaved;
        (tracker.saved).differences(pages, &mut |index| {
            unsaved.insert(index);
        });
        let indices = unsaved.take();
        if let Some(mapping) = &self.mapping {
            let new = indices
                .iter()
                .copied()
                .filter(|index| tracker.touched.insert(*index));
            populate(mapping, &new.collect::<Vec<_>>());
        }
        let all: Vec<_> = indices
            .into_iter()
            .map(|index| (index, pages.get(index)))
            .collect();
        for (number, &(index, content)) in all.iter().enumerate() {
            if let Some((next, content)) = all.get(number + 1) {
                content.prefetch_with(self.memory.page(offset(*next)));
            }
            if self.memory.restore_page(offset(index), content) {
                tracker.unhashed.insert(index);
            }
        }
        tracker.saved.clone_from(pages);
    }

    /// Bytes of RAM below the device hole.
    pub fn low(&self) -> u64 {
        self.low
    }

    /// Bytes of RAM from 4 GiB on.
    pub fn high(&self) -> u64 {
        self.memory.size() - self.low
    }
}

impl Drop for GuestRam {
    fn drop(&mut self) {
        let mapping = self.mapping.take();
        let image = self.tracker.saved.image().cloned();
        if self.recycle
            && let (Some(mapping), Some(image)) = (mapping, image)
        {
            self.collect_dirty();
            let mut tracker = std::mem::take(&mut self.tracker);
            // Break the reference cycle: the image will own this tracker.
            tracker.saved = tracker.saved.without_image();
            // SAFETY: a zero-sized `Memory` needs no mapping.
            let none = unsafe { CpuMemory::new(std::ptr::null_mut(), 0, 0) };
            let memory = std::mem::replace(&mut self.memory, none);
            let caches = self.caches.take();
            image.return_to_pool(PooledMapping {
                mapping,
                tracker,
                memory,
                caches,
            });
        }
    }
}

/// Prefaults pages, given in ascending order, that are about to be compared and written. Otherwise
/// each would fault twice, and the second fault's TLB shootdown would interrupt all other threads.
/// Needs Linux 5.14; errors are ignored.
fn populate(mapping: &MmapRegion<()>, indices: &[u32]) {
    for row in indices.chunk_by(|one, next| one + 1 == *next) {
        let start = mapping.as_ptr().wrapping_add(offset(row[0]) as usize);
        // SAFETY: the pages are inside the mapping, and the call does not change their contents.
        unsafe {
            libc::madvise(
                start.cast(),
                row.len() * PAGE_SIZE as usize,
                libc::MADV_POPULATE_WRITE,
            )
        };
    }
}

/// The offset of a page in the host mapping.
fn offset(index: u32) -> u64 {
    u64::from(index) * PAGE_SIZE
}

impl Deref for GuestRam {
    type Target = CpuMemory;

    fn deref(&self) -> &CpuMemory {
        &self.memory
    }
}

impl DerefMut for GuestRam {
    fn deref_mut(&mut self) -> &mut CpuMemory {
        &mut self.memory
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::page_store::{PageStore, PageStoreWriter};
    use crate::tape::Tape;

    const GIB: u64 = 1 << 30;

    #[test]
    fn the_rest_of_large_ram_lies_above_the_hole() {
        let mut ram = GuestRam::new(5 * GIB).unwrap();
        assert_eq!((ram.low(), ram.high()), (3 * GIB, 2 * GIB));
        assert!(ram.write(4 * GIB + 8, b"high"));
        let mut bytes = [0; 4];
        assert!(ram.read(4 * GIB + 8, &mut bytes));
        assert_eq!(&bytes, b"high");
        assert!(!ram.read(3 * GIB, &mut bytes));
        assert!(!ram.write(3 * GIB, b"hole"));
        let mut dirty = Vec::new();
        ram.digest(|page, _| dirty.push(page));
        assert_eq!(dirty, [3 * GIB / PAGE_SIZE]);
    }

    /// All of the RAM.
    fn content(ram: &GuestRam) -> Vec<u8> {
        let mut bytes = vec![0; ram.size() as usize];
        assert!(ram.read(0, &mut bytes));
        bytes
    }

    #[test]
    fn any_snapshot_can_be_restored_at_any_time() {
        let mut stream = Tape::new(8).stream("ram");
        let mut ram = GuestRam::new(RAM_MIN).unwrap();
        let mut other = GuestRam::new(RAM_MIN).unwrap();
        let mut snapshots = vec![(ram.save(), content(&ram))];
        for _ in 0..300 {
            for _ in 0..stream.below(20) {
                let at = stream.below(RAM_MIN - 8);
                // Includes zeros and unchanged values.
                let byte = stream.below(3) as u8;
                assert!(ram.write(at, &[byte; 8]));
            }
            match stream.below(4) {
                0 => snapshots.push((ram.save(), content(&ram))),
                1 => {
                    let (pages, expected) =
                        &snapshots[stream.below(snapshots.len() as u64) as usize];
                    ram.restore(pages);
                    assert!(content(&ram) == *expected);
                    other.restore(pages);
                    assert!(content(&other) == *expected, "forks hold the same");
                }
                _ => {}
            }
        }
    }

    #[test]
    fn digest_sees_written_and_restored_pages() {
        let mut ram = GuestRam::new(RAM_MIN).unwrap();
        let changed = |ram: &mut GuestRam| {
            let mut pages = Vec::new();
            ram.digest(|index, _| pages.push(index));
            pages
        };
        ram.write(9 * PAGE_SIZE, &[1]);
        ram.write(3 * PAGE_SIZE, &[1]);
        let saved = ram.save();
        assert_eq!(changed(&mut ram), [3, 9]);
        ram.write(3 * PAGE_SIZE, &[2]);
        ram.write(4 * PAGE_SIZE, &[0]);
        assert_eq!(changed(&mut ram), [3]);
        ram.restore(&saved);
        assert_eq!(changed(&mut ram), [3]);
        ram.restore(&saved);
        assert!(changed(&mut ram).is_empty());
    }

    #[test]
    fn rams_over_one_image_share_it_until_they_write() {
        let mut stream = Tape::new(5).stream("image");
        let mut plain = GuestRam::new(RAM_MIN).unwrap();
        let write = |ram: &mut GuestRam, stream: &mut crate::tape::Stream| {
            for _ in 0..30 {
                let at = stream.below(RAM_MIN - 8);
                assert!(ram.write(at, &stream.below(3).to_le_bytes()));
            }
        };
        write(&mut plain, &mut stream);
        let mut shared = plain.save();
        shared.share();
        assert!(shared.image().is_some(), "the host supports memfds");
        let is_in_image = |index| {
            let view = shared.get(index).base.map(|bytes| bytes.as_ptr() as usize);
            view.is_none_or(|at| at.is_multiple_of(PAGE_SIZE as usize))
        };
        assert!(
            shared.held() > 10 && (0..512).all(is_in_image),
            "pages are stored only in the image"
        );
        let mut rams = vec![GuestRam::from_pages(&shared, &CodeStore::default()).unwrap()];
        for round in 0..40 {
            let from = stream.below(rams.len() as u64) as usize;
            write(&mut rams[from], &mut stream);
            let saved = rams[from].save();
            assert!(saved.image().is_some(), "a snapshot refers to its image");
            let mut other = GuestRam::from_pages(&saved, &CodeStore::default()).unwrap();
            let mut copy = GuestRam::new(RAM_MIN).unwrap();
            copy.restore(&saved);
            let digest = copy.digest(|_, _| {});
            for ram in [&mut other, &mut rams[from]] {
                assert!(content(ram) == content(&copy), "round {round}");
                assert_eq!(ram.digest(|_, _| {}), digest);
            }
            rams.push(other);
            if round % 3 == 0 {
                // The next RAM reuses this mapping.
                let mut dropped = rams.swap_remove(from);
                write(&mut dropped, &mut stream);
                dropped.recycle_on_drop(None);
                drop(dropped);
                let image = shared.image().unwrap();
                image.return_to_pool(
                    image
                        .take_from_pool(&CodeStore::default())
                        .expect("the mapping was pooled"),
                );
            }
        }
        assert!(
            content(&GuestRam::from_pages(&shared, &CodeStore::default()).unwrap())
                == content(&plain)
        );
    }

    #[test]
    fn a_diff_against_the_shared_image_round_trips() {
        let mut ram = GuestRam::new(RAM_MIN).unwrap();
        (0..5).for_each(|page| assert!(ram.write(page * PAGE_SIZE, &[1; PAGE_SIZE as usize])));
        let mut writer = PageStoreWriter::default();
        assert!(ram.save().pack_changes(&mut writer).is_none());
        ram.share();
        let shared = ram.save();
        // One page is changed and reverted, one is zeroed, one has a changed line, and one is new.
        ram.write(0, &[2; PAGE_SIZE as usize]);
        ram.save();
        ram.write(0, &[1; PAGE_SIZE as usize]);
        ram.write(PAGE_SIZE, &[0; PAGE_SIZE as usize]);
        ram.write(2 * PAGE_SIZE, &[3]);
        ram.write(9 * PAGE_SIZE, &[4]);
        let list = ram.save().pack_changes(&mut writer).unwrap();
        assert_eq!(list.0, [(1, 0), (2, 1), (9, 2)]);
        let mut bytes = Vec::new();
        writer.write(&mut bytes).unwrap();
        let store = PageStore::read(&mut &bytes[..], 3).unwrap();
        let pages = shared.unpack(&list, &store).unwrap();
        assert!(pages.image().is_some() && pages.held() == 5);
        let mut other = GuestRam::from_pages(&pages, &CodeStore::default()).unwrap();
        assert!(content(&other) == content(&ram));
        assert_eq!(other.digest(|_, _| {}), ram.digest(|_, _| {}));
    }

    #[test]
    fn what_was_written_with_the_same_bytes_is_shared() {
        let mut ram = GuestRam::new(RAM_MIN).unwrap();
        ram.write(0, &[1]);
        ram.write(PAGE_SIZE, &[1]);
        let before = ram.save();
        ram.write(0, &[1]);
        ram.write(PAGE_SIZE, &[2]);
        ram.write(2 * PAGE_SIZE, &[0]);
        let after = ram.save();
        let mut differ = Vec::new();
        before.differences(&after, &mut |index| differ.push(index));
        assert_eq!(differ, [1]);
    }

    #[test]
    fn impossible_sizes_are_refused() {
        for size in [0, 4096, RAM_MIN + 1, RAM_MAX + PAGE_SIZE, u64::MAX] {
            assert!(
                matches!(GuestRam::new(size), Err(GuestRamError::Size { .. })),
                "{size}"
            );
        }
    }
}
