//! The decoded blocks of a machine.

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

/// What the blocks may occupy before all are dropped and decoding starts afresh.
const CAPACITY_BYTES: usize = 24 << 20;

/// A block that a page has bytes of, and its key.
#[derive(Clone, Copy)]
struct PageBlock {
    key: u64,
    block: *const BasicBlock,
}

impl PageBlock {
    /// Takes its place among others, which are in the order of their keys.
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
/// A block's key is the offset of its first byte in the host mapping, shifted left by four, and the
/// mode that it was decoded for in the low four bits. Blocks are dropped only by [`Self::clear`],
/// so that a pointer to an invalidated block stays good until then.
pub(crate) struct BlockCache {
    /// The key is in the block, which is needed next anyway, so that the table stays small.
    slots: Box<[*const BasicBlock; SLOTS]>,
    /// The same for blocks that span two pages, which whoever executes a loop across their end needs each
    /// time.
    spanning: [CrossPageBlock; SPANNING],
    /// What an empty slot points to: it has no block's key.
    sentinel: Box<BasicBlock>,
    arena: BlockArena,
    #[expect(
        clippy::vec_box,
        reason = "operations point to the elements, so they must not move"
    )]
    instructions: Vec<Box<DecodedInsn>>,
    /// The blocks by the pages that they have bytes in, each with its key beside it, so that looking
    /// for one touches none of the others.
    pages: BTreeMap<u64, Vec<PageBlock>>,
    /// The second pages of the blocks that have one, by their first bytes' addresses.
    second_pages: BTreeMap<*const BasicBlock, u64>,
}

impl BlockCache {
    /// None.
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

    /// The block with `key`, if the first level has it. Never a block that spans two pages.
    #[inline(always)]
    pub(crate) fn find_fast(&self, key: u64) -> Option<*const BasicBlock> {
        let block = self.slots[slot(key)];
        // SAFETY: slots point to blocks of the arena or to `nothing`.
        (unsafe { (*block).key } == key).then_some(block)
    }

    /// The block with `key`, if there is one.
    pub(crate) fn find(&mut self, key: u64) -> Option<*const BasicBlock> {
        let cached = self.spanning[slot(key) % SPANNING].block;
        // SAFETY: as in `fast`.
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

    /// Adds a block that is to be executed `heat` times until it is compiled.
    pub(crate) fn insert(&mut self, decoded: DecodedBlock, jit_countdown: u8) -> *const BasicBlock {
        let first = decoded.key >> 4 & !(PAGE_SIZE - 1);
        let block = self.arena.add(&decoded, jit_countdown);
        let key = decoded.key;
        let entry = PageBlock { key, block };
        let blocks = self.pages.entry(first).or_default();
        // Links might lead to one and the cache to the other, and the store of compiled code has one for a
        // place.
        debug_assert!(
            blocks.iter().all(|other| other.key != key),
            "a place has one block for each mode"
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

    /// The offset of the page that the rest of a block's only instruction is in.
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

    /// Invalidates all blocks that have bytes in the page at `page` (an offset), and calls `gone` with each.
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

    /// Drops everything. No pointer to a block may be used afterwards.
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
