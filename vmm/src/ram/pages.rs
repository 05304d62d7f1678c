//! What RAM held at a moment, which shares with other moments what is the same in both.

use std::io;
use std::sync::Arc;

use chaosrun_x86::{Memory, PageBytes, PageContent};

use super::image::{Draft, RamImage};
use super::offset;
use super::page::{Page, Whole};
use crate::shelf::{Packing, Places, Shelf, UnpackError};
use crate::tree::{Tree, same};

/// The pages of a RAM, of which those of zeros are not there.
#[derive(Debug, Clone, Default)]
pub struct Pages {
    held: Tree<Page>,
    count: usize,
    /// What new RAMs are mapped over, which held something similar.
    image: Option<Arc<RamImage>>,
}

impl Pages {
    /// `count` pages of zeros.
    pub fn zeros(count: usize) -> Self {
        Self {
            held: Tree::default(),
            count,
            image: None,
        }
    }

    /// Has RAMs that begin with this content share it until they write, which costs once what it holds.
    /// Without room for that, they copy it as before.
    pub fn settle(&mut self) {
        let (mut settling, mut added) = (Settling::new(self.count), Ok(()));
        self.each(&mut |index, bytes| {
            if added.is_ok() {
                added = settling.add(index, bytes);
            }
        });
        if let Ok(settled) = added.and_then(|()| settling.finish()) {
            *self = settled;
        }
    }

    /// The same, without what new RAMs are mapped over.
    pub(super) fn alone(&self) -> Self {
        Self {
            held: self.held.clone(),
            count: self.count,
            image: None,
        }
    }

    /// What new RAMs are mapped over.
    pub(super) fn image(&self) -> Option<&Arc<RamImage>> {
        self.image.as_ref()
    }

    /// How many pages there are, with those of zeros.
    pub fn count(&self) -> usize {
        self.count
    }

    /// Calls `page` with the index and the bytes of each page that is not one of zeros, in ascending order.
    pub fn each(&self, page: &mut impl FnMut(u32, &PageBytes)) {
        self.held
            .each(&mut |index, held| page(index as u32, &held.bytes()));
    }

    /// What a page holds.
    pub(super) fn get(&self, index: u32) -> PageContent<'_> {
        let held = self.held.get(index.into());
        held.map_or_else(PageContent::default, Page::content)
    }

    /// How many pages are not of zeros.
    pub fn held(&self) -> usize {
        let mut held = 0;
        self.held.each(&mut |_, _| held += 1);
        held
    }

    /// Sets a page.
    pub(super) fn set(&mut self, index: u32, bytes: Whole) {
        *self.held.place(index.into()) = Some(Page::Whole(bytes));
    }

    /// Notes what pages of memory hold now, whose indices ascend. What did not change is shared with what it
    /// was.
    pub(super) fn update(&mut self, indices: &[u32], memory: &Memory) {
        let all: Vec<_> = indices
            .iter()
            .map(|index| (*index, self.held.get((*index).into())))
            .collect();
        let mut changes = Vec::with_capacity(all.len());
        for (number, &(index, before)) in all.iter().enumerate() {
            if let Some((next, page)) = all.get(number + 1) {
                page.map(Page::content)
                    .unwrap_or_default()
                    .fetch_beside(memory.page(offset(*next)));
            }
            let after = Page::after(before, memory.page(offset(index)));
            if !same(before, after.as_ref()) {
                changes.push((index.into(), after));
            }
        }
        self.held.set_all(changes);
    }

    /// What it holds, for a file.
    pub fn pack(&self, packing: &mut Packing) -> Places {
        let mut places = Vec::new();
        self.held
            .each(&mut |index, page| places.push((index, packing.add(page.bytes()))));
        Places(places)
    }

    /// What it holds where that is not what it was [settled](Self::settle) with, for a file. None if it was
    /// not settled.
    pub fn pack_changes(&self, packing: &mut Packing) -> Option<Places> {
        let (before, mut places) = (&self.image()?.pages, Vec::new());
        self.differences(before, &mut |index| {
            let bytes = self.get(index).bytes();
            if before.get(index).differences(&bytes, 0).is_none() {
                places.push((index.into(), packing.add(Arc::new(bytes))));
            }
        });
        Some(Places(places))
    }

    /// The same, with the pages that were packed in their places.
    ///
    /// # Errors
    /// A page has no place, or is not there.
    pub fn unpack(mut self, places: &Places, shelf: &Shelf) -> Result<Self, UnpackError> {
        let mut changes = Vec::new();
        places.each(self.count as u64, shelf, |index, page| {
            let is_zero = PageContent::default().differences(&page, 0).is_some();
            changes.push((index, (!is_zero).then_some(Page::Whole(Whole::Own(page)))));
        })?;
        self.held.set_all(changes);
        Ok(self)
    }

    /// Calls `differs` with the indices of all pages that the two do not share, in ascending order. Those
    /// may still be equal.
    ///
    /// # Panics
    /// If the two are of RAMs of different sizes.
    pub fn differences(&self, other: &Self, differs: &mut impl FnMut(u32)) {
        assert_eq!(self.count, other.count, "both are of one machine");
        self.held
            .differences(&other.held, &mut |index| differs(index as u32));
    }
}

/// Makes pages that are [settled](Pages::settle) from the beginning, and so are never in memory twice.
pub struct Settling {
    /// Where they go; none if the host has no room for a file of memory.
    draft: Option<Draft>,
    /// Where they go then.
    loose: Pages,
}

impl Settling {
    /// For a RAM of `count` pages.
    pub fn new(count: usize) -> Self {
        Self {
            draft: Draft::new(count).ok(),
            loose: Pages::zeros(count),
        }
    }

    /// Adds a page of the RAM that is not one of zeros, behind those that were added so far.
    ///
    /// # Errors
    /// If the host has no room for it.
    pub fn add(&mut self, index: u32, bytes: &PageBytes) -> io::Result<()> {
        match &mut self.draft {
            Some(draft) => draft.add(index, bytes)?,
            None => self.loose.set(index, Whole::Own(Arc::new(*bytes))),
        }
        Ok(())
    }

    /// All that were added, and zeros.
    ///
    /// # Errors
    /// If the host has no room for them.
    pub fn finish(self) -> io::Result<Pages> {
        let Some(draft) = self.draft else {
            return Ok(self.loose);
        };
        let image = draft.finish()?;
        let pages = image.pages.clone();
        let image = Some(Arc::new(image));
        Ok(Pages { image, ..pages })
    }
}
