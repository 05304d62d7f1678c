//! A disk's overlay: a copy-on-write page map with an incremental digest.

use std::collections::BTreeSet;
use std::sync::Arc;

use twox_hash::XxHash3_128;

use super::{PAGE, SECTORS_PER_PAGE};
use crate::page_store::{PageList, PageStore, PageStoreWriter, SnapshotReadError};
use crate::radix_tree::RadixTree;

/// The bytes of a page.
pub(super) type DiskPageBytes = [u8; PAGE as usize];

/// All sectors of a page.
pub(super) const ALL_SECTORS: u8 = u8::MAX;
const _: () = assert!(SECTORS_PER_PAGE == u8::BITS as u64);

/// An overlay page and the bitmask of its written sectors.
#[derive(Debug, Clone)]
struct DiskPage {
    bytes: Arc<DiskPageBytes>,
    sectors: u8,
    /// This page's term of the digest. Out of date while the page is in `stale`.
    hash: u128,
}

/// Overlay pages by index. Cloning is cheap, and clones share unchanged pages.
#[derive(Debug, Clone, Default)]
pub(super) struct DiskPages {
    slots: RadixTree<DiskPage>,
    len: usize,
    stale: BTreeSet<u64>,
    sum: u128,
}

impl DiskPages {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn contains(&self, index: u64) -> bool {
        self.slots.get(index).is_some()
    }

    pub fn get(&self, index: u64) -> Option<&DiskPageBytes> {
        self.slots.get(index).map(|slot| &*slot.bytes)
    }

    /// Returns page `index` for writing and marks `sectors` as written. `fill` provides the
    /// contents of a new page.
    pub fn write(
        &mut self,
        index: u64,
        sectors: u8,
        fill: impl FnOnce() -> DiskPageBytes,
    ) -> &mut DiskPageBytes {
        let slot = self.slot(index, || Arc::new(fill()));
        slot.sectors |= sectors;
        Arc::make_mut(&mut slot.bytes)
    }

    /// Replaces page `index` with a shared page and marks all its sectors as written.
    pub fn put(&mut self, index: u64, bytes: Arc<DiskPageBytes>) {
        let slot = self.slot(index, || Arc::clone(&bytes));
        (slot.bytes, slot.sectors) = (bytes, ALL_SECTORS);
    }

    /// Returns the entry of a page that is about to change, and marks its hash as stale.
    fn slot(&mut self, index: u64, fill: impl FnOnce() -> Arc<DiskPageBytes>) -> &mut DiskPage {
        self.stale.insert(index);
        let entry = self.slots.entry(index);
        self.len += usize::from(entry.is_none());
        entry.get_or_insert_with(|| DiskPage {
            bytes: fill(),
            sectors: 0,
            hash: 0,
        })
    }

    /// Calls `page` with the index, written sectors and bytes of each page, in ascending order.
    pub fn for_each<'a>(&'a self, page: &mut impl FnMut(u64, u8, &'a Arc<DiskPageBytes>)) {
        self.slots
            .for_each(&mut |index, slot| page(index, slot.sectors, &slot.bytes));
    }

    /// Adds the pages to a page store. Returns their references and their sector masks.
    pub fn pack(&self, writer: &mut PageStoreWriter) -> (PageList, Vec<u8>) {
        let mut list = Vec::new();
        let mut masks = Vec::new();
        // Hashes are recomputed after loading.
        self.for_each(&mut |index, sectors, bytes| {
            list.push((index, writer.add(Arc::clone(bytes))));
            masks.push(sectors);
        });
        (PageList(list), masks)
    }

    /// Deserializes the overlay of a disk with `count` pages.
    pub fn unpack(
        count: u64,
        (list, sectors): &(PageList, Vec<u8>),
        store: &PageStore,
    ) -> Result<Self, SnapshotReadError> {
        let mut pages = Self::default();
        let mut sectors = sectors.iter();
        list.for_each(count, store, |index, bytes| {
            let slot = pages.slot(index, || bytes);
            slot.sectors = sectors.next().copied().unwrap_or(ALL_SECTORS);
        })?;
        Ok(pages)
    }

    pub fn take(&mut self) -> Self {
        std::mem::take(self)
    }

    /// The digest of all pages. Rehashes only those written since the last call.
    pub fn digest(&mut self) -> u128 {
        for index in std::mem::take(&mut self.stale) {
            let Some(slot) = self.slots.entry(index) else {
                continue;
            };
            let seed = index << u8::BITS | u64::from(slot.sectors);
            let hash = XxHash3_128::oneshot_with_seed(seed, &slot.bytes[..]);
            self.sum = self.sum.wrapping_sub(slot.hash).wrapping_add(hash);
            slot.hash = hash;
        }
        self.sum
    }
}
