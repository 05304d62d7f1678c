//! The code pages of the programs under test, which give their edges exact IDs.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, UnwindSafe};
use std::sync::LazyLock;

use super::EDGES;
use crate::memory::{PAGE_SIZE, PageBytes};

/// An ID has the number of its page above these bits, which hold the offset and the outcome.
const PAGE_SHIFT: u32 = PAGE_SIZE.trailing_zeros() + 1;
/// Lower IDs belong to hashed edges and to those that guests report.
const FIRST_NUMBER: u32 = (2 * EDGES as u32) >> PAGE_SHIFT;
const NUMBERS: u32 = (1 << (u32::BITS - PAGE_SHIFT)) - FIRST_NUMBER;
/// One GiB of code. Further pages are not counted.
const MAX_PAGES: usize = 1 << 18;

type PageNumbers = BTreeMap<u64, u32>;

/// A set of code pages, which are recognized by their content wherever they are loaded.
pub struct ProgramPages {
    key: String,
    numbers: LazyLock<PageNumbers, Box<dyn FnOnce() -> PageNumbers + Send + UnwindSafe>>,
}

impl PartialEq for ProgramPages {
    fn eq(&self, other: &Self) -> bool {
        self.key == other.key
    }
}

impl ProgramPages {
    /// Sets with the same `key` must be equal. `load` returns the [hashes](Self::hash) when they are first
    /// needed, which most runs never do.
    pub fn new(key: String, load: impl FnOnce() -> BTreeSet<u64> + Send + 'static) -> Self {
        Self {
            key,
            numbers: LazyLock::new(Box::new(AssertUnwindSafe(|| number_pages(load())))),
        }
    }

    /// Hashes a page. A shorter one is padded with zeros, as at the end of a file.
    pub fn hash(content: &[u8]) -> u64 {
        let mut page = [0; PAGE_SIZE as usize];
        page[..content.len()].copy_from_slice(content);
        page.as_chunks().0.iter().fold(0, |hash, word| {
            let product = u128::from(hash ^ u64::from_le_bytes(*word)) * 0x9e37_79b9_7f4a_7c15 + 1;
            product as u64 ^ (product >> 64) as u64
        })
    }

    pub(crate) fn number(&self, content: &PageBytes) -> Option<u32> {
        self.numbers.get(&Self::hash(content)).copied()
    }
}

/// Derives numbers from hashes, so that an ID rarely changes when another program is added.
fn number_pages(hashes: BTreeSet<u64>) -> PageNumbers {
    let mut used = BTreeSet::new();
    let numbered = hashes.into_iter().take(MAX_PAGES).map(|hash| {
        let mut number = (hash % u64::from(NUMBERS)) as u32;
        while !used.insert(number) {
            number = (number + 1) % NUMBERS;
        }
        (hash, FIRST_NUMBER + number)
    });
    numbered.collect()
}

/// The ID of the fall-through edge of a branch that ends at `end`. The taken edge has the next one.
pub(crate) const fn exact_edge(page_number: u32, end: u64) -> u32 {
    page_number << PAGE_SHIFT | ((end % PAGE_SIZE) as u32) << 1
}

pub(crate) const fn page_of_edge(edge: u32) -> u32 {
    edge >> PAGE_SHIFT
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colliding_pages_get_different_numbers() {
        let hashes = (0..100).map(|round| round * u64::from(NUMBERS) + u64::from(NUMBERS) - 1);
        let numbers = BTreeSet::from_iter(number_pages(hashes.collect()).into_values());
        assert_eq!(numbers.len(), 100);
        for number in numbers {
            let edge = exact_edge(number, PAGE_SIZE - 1);
            assert!(edge >= 2 * EDGES as u32 && page_of_edge(edge + 1) == number);
        }
    }
}
