//! RAM snapshots: persistent page trees that share unchanged pages with each other.

use std::sync::Arc;

use chaosrun_x86::{CpuMemory, PageBytes, PageContent};

use super::image::{RamImage, RamImageBuilder};
use super::offset;
use super::page::{PageSnapshot, WholePage};
use crate::page_store::{PageList, PageStore, PageStoreWriter, SnapshotReadError};
use crate::radix_tree::{RadixTree, same};

/// The contents of guest RAM at one time. Zero pages are not stored.
#[derive(Debug, Clone, Default)]
pub struct RamSnapshot {
    held: RadixTree<PageSnapshot>,
    count: usize,
    /// The shared image that this snapshot descends from, which new RAM maps copy-on-write.
    image: Option<Arc<RamImage>>,
}

impl RamSnapshot {
    /// `count` pages of zeros.
    pub fn zeros(count: usize) -> Self {
        Self {
            held: RadixTree::default(),
            count,
            image: None,
        }
    }

    /// Moves the contents into a shared image, so that RAM created from this snapshot maps it
    /// instead of copying it. Costs one copy. Does nothing if the host has no room.
    pub fn share(&mut self) {
        let Ok(mut builder) = RamImageBuilder::new(self.count) else {
            return;
        };
        let mut added = Ok(());
        self.for_each(&mut |index, bytes| {
            if added.is_ok() {
                added = builder.add(index, bytes);
            }
        });
        if let Ok(shared) = added.and_then(|()| builder.finish()) {
            *self = shared;
        }
    }

    /// The snapshot of an image's contents.
    pub(super) fn from_image(image: RamImage) -> Self {
        let pages = image.pages.clone();
        let image = Some(Arc::new(image));
        Self { image, ..pages }
    }

    /// A copy without the reference to the image.
    pub(super) fn without_image(&self) -> Self {
        Self {
            held: self.held.clone(),
            count: self.count,
            image: None,
        }
    }

    /// The shared image, if there is one.
    pub(super) fn image(&self) -> Option<&Arc<RamImage>> {
        self.image.as_ref()
    }

    /// The total number of pages, including zero pages.
    pub fn count(&self) -> usize {
        self.count
    }

    /// Calls `page` with the index and bytes of each non-zero page, in ascending order.
    pub fn for_each(&self, page: &mut impl FnMut(u32, &PageBytes)) {
        self.held
            .for_each(&mut |index, held| page(index as u32, &held.bytes()));
    }

    /// The contents of a page.
    pub(super) fn get(&self, index: u32) -> PageContent<'_> {
        let held = self.held.get(index.into());
        held.map_or_else(PageContent::default, PageSnapshot::content)
    }

    /// The number of non-zero pages.
    pub fn held(&self) -> usize {
        let mut held = 0;
        self.held.for_each(&mut |_, _| held += 1);
        held
    }

    /// Sets a page to a copy of some bytes.
    pub fn copy_in(&mut self, index: u32, bytes: &PageBytes) {
        self.set(index, WholePage::Own(Arc::new(*bytes)));
    }

    /// Sets a page.
    pub(super) fn set(&mut self, index: u32, bytes: WholePage) {
        *self.held.entry(index.into()) = Some(PageSnapshot::Whole(bytes));
    }

    /// Updates the pages at the ascending `indices` from `memory`. Unchanged data stays shared.
    pub(super) fn update(&mut self, indices: &[u32], memory: &CpuMemory) {
        let all: Vec<_> = indices
            .iter()
            .map(|index| (*index, self.held.get((*index).into())))
            .collect();
        let mut changes = Vec::with_capacity(all.len());
        for (number, &(index, before)) in all.iter().enumerate() {
            if let Some((next, page)) = all.get(number + 1) {
                page.map(PageSnapshot::content)
                    .unwrap_or_default()
                    .prefetch_with(memory.page(offset(*next)));
            }
            let after = PageSnapshot::updated(before, memory.page(offset(index)));
            if !same(before, after.as_ref()) {
                changes.push((index.into(), after));
            }
        }
        self.held.set_all(changes);
    }

    /// Adds all non-zero pages to a page store and returns their references.
    pub fn pack(&self, writer: &mut PageStoreWriter) -> PageList {
        let mut list = Vec::new();
        self.held
            .for_each(&mut |index, page| list.push((index, writer.add(page.bytes()))));
        PageList(list)
    }

    /// Like [`Self::pack`], but only the pages that differ from the [shared](Self::share) image. `None`
    /// if there is no image.
    pub fn pack_changes(&self, writer: &mut PageStoreWriter) -> Option<PageList> {
        let (before, mut list) = (&self.image()?.pages, Vec::new());
        self.differences(before, &mut |index| {
            let bytes = self.get(index).bytes();
            if before.get(index).differences(&bytes, 0).is_none() {
                list.push((index.into(), writer.add(Arc::new(bytes))));
            }
        });
        Some(PageList(list))
    }

    /// Overwrites pages with the listed ones from a page store.
    ///
    /// # Errors
    /// If an index or a page reference is invalid.
    pub fn unpack(mut self, list: &PageList, store: &PageStore) -> Result<Self, SnapshotReadError> {
        let mut changes = Vec::new();
        list.for_each(self.count as u64, store, |index, page| {
            let is_zero = PageContent::default().differences(&page, 0).is_some();
            changes.push((
                index,
                (!is_zero).then_some(PageSnapshot::Whole(WholePage::Own(page))),
            ));
        })?;
        self.held.set_all(changes);
        Ok(self)
    }

    /// Calls `differs` with the index of each page that the two snapshots do not share, in
    /// ascending order. Such pages may still have equal contents.
    ///
    /// # Panics
    /// If the snapshots have different sizes.
    pub fn differences(&self, other: &Self, differs: &mut impl FnMut(u32)) {
        assert_eq!(
            self.count, other.count,
            "the RAM snapshots have different sizes"
        );
        self.held
            .differences(&other.held, &mut |index| differs(index as u32));
    }
}
