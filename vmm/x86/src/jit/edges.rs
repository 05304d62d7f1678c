//! A machine's view of exact edge IDs: which of its pages hold programs under test, and which edges it
//! reports to the bus.
//!
//! Pages with a watched edge are only interpreted, so JIT code needs no checks.

use std::collections::BTreeMap;

use super::{CodeCache, MODE};
use crate::block::BasicBlock;
use crate::coverage::{exact_edge, page_of_edge};
use crate::memory::{CpuMemory, PAGE_SIZE};

#[derive(Default)]
pub(crate) struct EdgeWatch {
    /// For each page with decoded user code, by its RAM offset, the number of its content if that is known.
    pub(super) page_numbers: BTreeMap<u64, Option<u32>>,
    /// The watched edges, in ascending order.
    watched: Vec<u32>,
    /// Whether any edge was ever watched. Pages are then numbered even without coverage.
    has_watched: bool,
    /// The watched edge that has just been taken.
    pub hit: Option<u32>,
}

impl EdgeWatch {
    /// The exact ID of the fall-through edge of the branch that ends `block`.
    pub(crate) fn edge_of(&self, block: &BasicBlock) -> Option<u32> {
        let offset = block.key >> 4;
        let number = (*self.page_numbers.get(&(offset & !(PAGE_SIZE - 1)))?)?;
        (!block.spans && block.key & 15 == MODE)
            .then(|| exact_edge(number, offset + u64::from(block.bytes)))
    }

    pub(crate) fn is_active(&self) -> bool {
        !self.watched.is_empty()
    }

    pub(crate) fn is_watched(&self, edge: u32) -> bool {
        self.watched.binary_search(&edge).is_ok()
    }

    /// Whether the page with this RAM offset in it must not be compiled.
    pub(super) fn is_interpreted(&self, offset: u64) -> bool {
        self.is_active()
            && matches!(
                self.page_numbers.get(&(offset & !(PAGE_SIZE - 1))),
                Some(Some(number)) if has_page(&self.watched, *number)
            )
    }
}

fn has_page(edges: &[u32], number: u32) -> bool {
    edges
        .binary_search_by_key(&number, |edge| page_of_edge(*edge))
        .is_ok()
}

impl CodeCache {
    /// Makes CPUs stop and call [`Bus::watched_edge`](crate::Bus::watched_edge) after they take one of these
    /// edges, which must be in ascending order.
    pub fn watch_edges(&mut self, edges: &[u32]) {
        if self.edges.watched == edges {
            return;
        }
        let before = std::mem::replace(&mut self.edges.watched, edges.to_vec());
        if !std::mem::replace(&mut self.edges.has_watched, true)
            && !self.jit.store().covered().counts(true)
        {
            return self.start_over();
        }
        let has_changed = |number| has_page(&before, number) != has_page(edges, number);
        let changed = self
            .edges
            .page_numbers
            .iter()
            .filter(|(_, number)| number.is_some_and(has_changed));
        for page in Vec::from_iter(changed.map(|(page, _)| *page)) {
            self.invalidate_page(page);
        }
    }

    /// Looks up the page of user code at a RAM offset, unless that has been done.
    pub(super) fn number_page(&mut self, offset: u64, memory: &mut CpuMemory) {
        let (page, coverage) = (offset & !(PAGE_SIZE - 1), self.jit.store().coverage());
        if let Some(pages) = &coverage.pages
            && (self.edges.has_watched || coverage.scope.counts(true))
        {
            self.edges.page_numbers.entry(page).or_insert_with(|| {
                // Any write to a known page changes its identity.
                pages
                    .number(memory.page(page))
                    .inspect(|_| memory.mark_code(page, PAGE_SIZE))
            });
        }
    }
}
