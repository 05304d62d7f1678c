//! The block cache: a machine's decoded basic blocks, indexed by RAM offset and CPU mode.

use std::cell::Cell;
use std::collections::BTreeMap;

use super::arena::BlockArena;
use super::decoded::DecodedBlock;
use crate::block::BasicBlock;
use crate::exec::DecodedInsn;
use crate::memory::PAGE_SIZE;

/// Slots of the direct-mapped first level.
const SLOTS: usize = 1 << 14;

/// Slots for blocks that span two pages.
const SPANNING: usize = 256;

/// The size in bytes above which the whole cache is flushed.
const CAPACITY_BYTES: usize = 24 << 20;

/// A block that has bytes in a given page, with its key.
#[derive(Clone, Copy)]
struct PageBlock {
    key: u64,
    block: *const BasicBlock,
}

impl PageBlock {
    /// Inserts the entry into a list that is sorted by key.
    fn insert_sorted(self, others: &mut Vec<Self>) {
        others.insert(others.partition_point(|other| other.key < self.key), self);
    }
}

/// A block whose only instruction ends in the page at offset `second`.
#[derive(Clone, Copy)]
struct CrossPageBlock {
    block: *const BasicBlock,
    second: u64,
}

/// All decoded blocks of a machine.
///
/// A block's key is the RAM offset of its first byte, shifted left by four, with the CPU mode in
/// the low four bits. Only [`Self::clear`] frees blocks, so a pointer to an invalidated block stays
/// safe to dereference until then.
pub(crate) struct BlockCache {
    /// The direct-mapped first level. Keys are read from the blocks, which are needed next anyway;
    /// this keeps the table small.
    slots: Box<[*const BasicBlock; SLOTS]>,
    /// The first level for blocks that span two pages. A loop across a page boundary needs one in
    /// every iteration.
    spanning: [CrossPageBlock; SPANNING],
    /// The block that empty slots point to. Its key matches no lookup.
    sentinel: Box<BasicBlock>,
    arena: BlockArena,
    #[expect(
        clippy::vec_box,
        reason = "ops point to the elements, so they must not move"
    )]
    instructions: Vec<Box<DecodedInsn>>,
    /// For each page, the blocks that have bytes in it, sorted by key. Keys are stored inline so
    /// that a search does not touch other blocks.
    pages: BTreeMap<u64, Vec<PageBlock>>,
    /// The RAM offset of the second page of each block that spans two pages.
    second_pages: BTreeMap<*const BasicBlock, u64>,
}

impl BlockCache {
    /// Creates an empty cache.
    pub(crate) fn new() -> Self {
        let sentinel = Box::new(BasicBlock {
            key: u64::MAX,
            links: [Cell::new(std::ptr::null()), Cell::new(std::ptr::null())],
            bytes: 0,
            len: 0,
            count: 0,
            spans: false,
            valid: Cell::new(false),
            jit_countdown: Cell::new(0),
        });
        let empty: *const BasicBlock = &raw const *sentinel;
        let slots = vec![empty; SLOTS].into_boxed_slice();
        let slots = slots
            .try_into()
            .unwrap_or_else(|_| unreachable!("the length is SLOTS"));
        Self {
            slots,
            spanning: [CrossPageBlock {
                block: empty,
                second: 0,
            }; SPANNING],
            sentinel,
            arena: BlockArena::new(),
            instructions: Vec::new(),
            pages: BTreeMap::new(),
            second_pages: BTreeMap::new(),
        }
    }

    /// Looks `key` up in the first level only. Never returns a block that spans two pages.
    #[inline(always)]
    pub(crate) fn find_fast(&self, key: u64) -> Option<*const BasicBlock> {
        let block = self.slots[slot(key)];
        // SAFETY: slots point to blocks in the arena or to `sentinel`.
        (unsafe { (*block).key } == key).then_some(block)
    }

    /// The block with `key`, if there is one.
    pub(crate) fn find(&mut self, key: u64) -> Option<*const BasicBlock> {
        let cached = self.spanning[slot(key) % SPANNING].block;
        // SAFETY: as in `find_fast`.
        if unsafe { (*cached).key } == key {
            return Some(cached);
        }
        let blocks = self.pages.get(&(key >> 4 & !(PAGE_SIZE - 1)))?;
        let found = blocks[blocks.binary_search_by_key(&key, |entry| entry.key).ok()?].block;
        self.fill_slot(found);
        Some(found)
    }

    /// Whether so much has been decoded that the cache should be cleared.
    pub(crate) fn is_full(&self) -> bool {
        self.arena.bytes() + self.instructions.len() * size_of::<DecodedInsn>() > CAPACITY_BYTES
    }

    /// Adds a block, which the JIT compiles after `jit_countdown` executions.
    pub(crate) fn insert(&mut self, decoded: DecodedBlock, jit_countdown: u8) -> *const BasicBlock {
        let first = decoded.key >> 4 & !(PAGE_SIZE - 1);
        let block = self.arena.add(&decoded, jit_countdown);
        let key = decoded.key;
        let entry = PageBlock { key, block };
        let blocks = self.pages.entry(first).or_default();
        // With duplicates, links and lookups could find different blocks, while the code store has
        // one block per address.
        debug_assert!(
            blocks.iter().all(|other| other.key != key),
            "duplicate block for one address and mode"
        );
        entry.insert_sorted(blocks);
        if let Some(second) = decoded.second_page {
            entry.insert_sorted(self.pages.entry(second).or_default());
            self.second_pages.insert(block, second);
        }
        self.instructions.extend(decoded.instructions);
        self.fill_slot(block);
        block
    }

    /// The RAM offset of the second page, if the block's only instruction spans two pages.
    pub(crate) fn second_page(&self, block: *const BasicBlock) -> Option<u64> {
        // SAFETY: callers pass blocks of the arena.
        let (key, spans) = unsafe { ((*block).key, (*block).spans) };
        let cached = self.spanning[slot(key) % SPANNING];
        match spans {
            true if cached.block == block => Some(cached.second),
            true => Some(self.second_pages[&block]),
            false => None,
        }
    }

    fn fill_slot(&mut self, block: *const BasicBlock) {
        // SAFETY: callers pass blocks of the arena.
        let (key, spans) = unsafe { ((*block).key, (*block).spans) };
        if spans {
            let second = self.second_pages[&block];
            self.spanning[slot(key) % SPANNING] = CrossPageBlock { block, second };
        } else {
            self.slots[slot(key)] = block;
        }
    }

    /// Invalidates all blocks that have bytes in the page at RAM offset `page`, and calls
    /// `on_invalidate` for each.
    pub(crate) fn invalidate_page(
        &mut self,
        page: u64,
        mut on_invalidate: impl FnMut(*const BasicBlock),
    ) {
        for PageBlock { key, block } in self.pages.remove(&page).unwrap_or_default() {
            // SAFETY: the lists hold blocks of the arena only.
            unsafe { (*block).valid.set(false) };
            on_invalidate(block);
            let slot = &mut self.slots[slot(key)];
            if *slot == block {
                *slot = &raw const *self.sentinel;
            }
            let cached = &mut self.spanning[self::slot(key) % SPANNING];
            if cached.block == block {
                cached.block = &raw const *self.sentinel;
            }
            let first = key >> 4 & !(PAGE_SIZE - 1);
            for other in [Some(first), self.second_pages.remove(&block)]
                .into_iter()
                .flatten()
                .filter(|&other| other != page)
            {
                if let Some(list) = self.pages.get_mut(&other) {
                    list.retain(|entry| entry.block != block);
                }
            }
        }
    }

    /// Frees all blocks. No pointer to a block may be used afterwards.
    pub(crate) fn clear(&mut self) {
        self.slots.fill(&raw const *self.sentinel);
        for cached in &mut self.spanning {
            cached.block = &raw const *self.sentinel;
        }
        self.arena.clear();
        self.instructions.clear();
        self.pages.clear();
        self.second_pages.clear();
    }
}

#[inline(always)]
fn slot(key: u64) -> usize {
    // Multiplicative hashing (Fibonacci): the high bits depend on all of the key's.
    (key.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (64 - SLOTS.trailing_zeros())) as usize
}
