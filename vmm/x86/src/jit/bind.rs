//! Per-machine JIT state: the bindings between guest pages and the pages of the code store, which
//! holds the JIT code that machines share.
//!
//! A guest page is *bound* to a store page while their contents are equal, and may then execute
//! that page's code. A write unbinds it and makes the CPU leave its code before the next block. A
//! guest page that is rewritten often, or whose content also occurs elsewhere in the same machine,
//! gets a private store page instead, which only writes to decoded bytes unbind.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::emit::BlockOrigin;
use super::stats::JitStats;
use super::store::{CodeStore, CompiledOp, StoreInner, new_generation};
use super::trace::{self, BailoutCounts};
use super::{CodeCache, JumpTarget, MODE, compile};
use crate::block::BasicBlock;
use crate::memory::{PAGE_SIZE, PageBytes};
use crate::op::Op;

/// The number of times a guest page may be unbound before it only gets private store pages.
const MAX_SHARED_BINDINGS: u8 = 4;

/// The JIT threshold for a block that was compiled before the store was flushed.
const RECOMPILE_AFTER: u8 = 4;

/// One machine's view of the code store.
pub(crate) struct JitBindings {
    store: CodeStore,
    /// The store generation that this state refers to. The CPU compares it whenever it acquires the
    /// store's execution lock, and it cannot change while the lock is held.
    generation: u64,
    /// Changes whenever a page is unbound. Values are unique across machines.
    binding_epoch: u64,
    /// For each guest page, the store page that it is bound to, or 0.
    bound: Vec<u32>,
    /// The inverse of `bound`. [`Self::bind`] and [`Self::unbind`] update both together.
    guest_pages: BTreeMap<u32, u64>,
    /// How often each guest page was unbound. Used only as a heuristic.
    unbind_counts: BTreeMap<u64, u8>,
    /// The machine's decoded blocks by store block number; null for blocks not needed yet. Entries
    /// of an unbound page stay until the next [`Self::bind`], so that the block that overwrote the
    /// page can finish. This is safe because only code of a bound page looks up its block.
    blocks: Vec<*const BasicBlock>,
    /// The inverse of `blocks`, for valid blocks only. Invalid blocks stay allocated but are
    /// removed here.
    attached: BTreeMap<*const BasicBlock, AttachedCode>,
    /// Store block numbers whose entries in `blocks` are invalid.
    stale: Vec<u32>,
    /// Recent bailouts from traces.
    pub(super) bailouts: BailoutCounts,
    /// Statistics.
    pub(crate) counts: JitStats,
    /// The number of executions after which a block is compiled; 0 disables the JIT.
    threshold: u8,
}

/// The JIT code that is attached to a decoded block.
struct AttachedCode {
    /// The block's number in the store.
    number: u32,
    /// The compiled ops, which also record the original interpreter handlers.
    ops: Arc<[CompiledOp]>,
}

/// How a guest page was bound, which determines the writes that unbind it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum PageBinding {
    /// Bound to a shared store page: any write unbinds it.
    Whole,
    /// Bound to a private store page: only writes to decoded bytes unbind it.
    Decoded,
}

impl JitBindings {
    /// Creates the state for a memory of zero pages; see [`Self::resize`].
    pub(crate) fn new() -> Self {
        let store = CodeStore::default();
        Self {
            generation: store.generation(),
            binding_epoch: new_generation(),
            store,
            bound: Vec::new(),
            guest_pages: BTreeMap::new(),
            unbind_counts: BTreeMap::new(),
            blocks: Vec::new(),
            attached: BTreeMap::new(),
            stale: Vec::new(),
            bailouts: BailoutCounts::default(),
            counts: JitStats::default(),
            threshold: CodeCache::COMPILE_AFTER,
        }
    }

    /// The number of executions after which a block is compiled.
    pub(crate) fn threshold(&self) -> u8 {
        self.threshold
    }

    /// Sets the JIT threshold for blocks decoded from now on; 0 disables the JIT.
    pub(crate) fn set_threshold(&mut self, threshold: u8) {
        self.threshold = threshold;
    }

    pub(crate) fn store(&self) -> &CodeStore {
        &self.store
    }

    /// Clears all state and resizes it for a memory of `pages` pages.
    pub(crate) fn resize(&mut self, pages: usize) {
        self.clear();
        if self.bound.len() != pages {
            self.bound = vec![0; pages];
        }
    }

    /// Switches to another store. Existing bindings become outdated unless the two stores share
    /// their code.
    pub(crate) fn set_store(&mut self, store: &CodeStore) {
        self.store = store.clone();
    }

    /// The store generation that this state refers to.
    pub(crate) fn generation(&self) -> u64 {
        self.generation
    }

    /// A value that stays the same as long as no page is unbound.
    #[inline]
    pub(crate) fn binding_epoch(&self) -> u64 {
        self.binding_epoch
    }

    /// Whether the store has been flushed or replaced since this state was built.
    pub(crate) fn is_outdated(&self) -> bool {
        self.generation != self.store.generation()
    }

    /// Restores the interpreter handlers of all blocks after the store was flushed. Blocks that had
    /// been compiled get a low threshold, so they are soon recompiled if they still execute.
    pub(crate) fn detach_all(&mut self) {
        self.counts.store_flushes += 1;
        for (block, adopted) in std::mem::take(&mut self.attached) {
            for (index, compiled_op) in adopted.ops.iter().enumerate() {
                // SAFETY: the block is valid and therefore in the cache, and it has one op per
                // compiled op.
                unsafe { (*operation(block, index)).func = compiled_op.handler };
            }
            // SAFETY: as above.
            unsafe {
                (*block)
                    .jit_countdown
                    .set(self.threshold.min(RECOMPILE_AFTER))
            };
        }
        self.clear();
    }

    /// Clears all state. Called when the block cache is cleared.
    pub(crate) fn clear(&mut self) {
        self.generation = self.store.generation();
        self.binding_epoch = new_generation();
        self.bound.fill(0);
        self.guest_pages.clear();
        self.unbind_counts.clear();
        self.blocks.clear();
        self.attached.clear();
        self.stale.clear();
    }

    /// The store page that guest page `index` is bound to, or 0.
    pub(crate) fn bound(&self, index: u64) -> u32 {
        self.bound.get(index as usize).copied().unwrap_or(0)
    }

    /// Returns a block's ops with their original interpreter handlers.
    pub(crate) fn original_ops(&self, block: *const BasicBlock, ops: &[Op]) -> Vec<Op> {
        let mut ops = ops.to_vec();
        if let Some(adopted) = self.attached.get(&block) {
            for (op, compiled_op) in ops.iter_mut().zip(adopted.ops.iter()) {
                op.func = compiled_op.handler;
            }
        }
        ops
    }

    /// Unbinds guest page `index` because its content changed. The caller then calls
    /// [`Self::invalidate`] for each of its blocks.
    pub(crate) fn unbind(&mut self, index: u64) {
        let page = std::mem::take(&mut self.bound[index as usize]);
        if page != 0 {
            let holder = self.guest_pages.remove(&page);
            assert_eq!(holder, Some(index), "`bound` and `guest_pages` disagree");
            self.binding_epoch = new_generation();
            self.counts.unbound += 1;
            let lost = self.unbind_counts.entry(index).or_default();
            *lost = lost.saturating_add(1);
        }
    }

    /// Detaches a block that has been invalidated.
    pub(crate) fn invalidate(&mut self, block: *const BasicBlock) {
        // The CPU may still be executing the block, so its entry in `blocks` is cleared later.
        let adopted = self.attached.remove(&block);
        self.stale.extend(adopted.map(|adopted| adopted.number));
    }

    /// Attaches existing JIT code, if any, to a newly decoded block. Returns the binding if this
    /// bound the block's page.
    pub(crate) fn attach_existing(
        &mut self,
        block: *const BasicBlock,
        content: &PageBytes,
    ) -> Option<PageBinding> {
        // SAFETY: callers pass a block of the cache.
        let block_ref = unsafe { &*block };
        let index = compilable_page(block_ref)?;
        if self.threshold == 0 {
            return None;
        }
        let store = self.store.clone();
        let inner = store.inner();
        let mut binding = None;
        if self.bound(index) == 0 {
            let page = inner.find_page(content)?;
            if !self.may_share(index, page) {
                return None;
            }
            self.bind(index, page);
            binding = Some(PageBinding::Whole);
        }
        if let Some(number) = inner.number(self.store_addr(block_ref)) {
            self.attach_locked(block, number, &inner);
        }
        binding
    }

    /// Compiles a block, or attaches existing code to it. Returns the binding if this bound the
    /// block's page. `is_user` distinguishes user from kernel code; a page is assumed never to hold
    /// both. `edge` is the exact ID of the block's branch, if it has one.
    pub(crate) fn compile(
        &mut self,
        block: *const BasicBlock,
        content: &PageBytes,
        (is_user, edge): (bool, Option<u32>),
    ) -> Option<PageBinding> {
        // SAFETY: callers pass a block of the cache.
        let block_ref = unsafe { &*block };
        let index = compilable_page(block_ref)?;
        let store = self.store.clone();
        let mut inner = store.inner();
        let mut binding = None;
        if self.bound(index) == 0 {
            let shared = self.is_stable(index).then(|| inner.page(content)).flatten();
            let shared = shared.filter(|&page| self.may_share(index, page));
            binding = Some(match shared {
                Some(_) => PageBinding::Whole,
                None => PageBinding::Decoded,
            });
            let Some(page) = shared.or_else(|| inner.new_page()) else {
                store.request_flush(&mut inner);
                return None;
            };
            self.bind(index, page);
        }
        let start = (block_ref.key >> 4 & (PAGE_SIZE - 1)) as usize;
        let code = &content[start..start + usize::from(block_ref.bytes)];
        if let Some(number) = self.code_for(block, (code, None), (is_user, edge), &mut inner) {
            self.attach_locked(block, number, &inner);
        }
        binding
    }

    /// Returns code for an instruction that ends in guest page `second`, if both pages are bound.
    /// The code is not attached to the block and is reached only by chained jumps. It exits to the
    /// run loop if a different page follows the first one, or if it would need the interpreter.
    pub(super) fn compile_cross_page(
        &mut self,
        block: *const BasicBlock,
        code: &[u8],
        second: u64,
        is_user: bool,
    ) -> Option<JumpTarget> {
        // SAFETY: callers pass a block of the cache.
        let block_ref = unsafe { &*block };
        let second = self.bound(second);
        if second == 0 || self.bound((block_ref.key >> 4) / PAGE_SIZE) == 0 {
            return None;
        }
        let store = self.store.clone();
        let mut inner = store.inner();
        let number = self.code_for(block, (code, Some(second)), (is_user, None), &mut inner)?;
        Some(inner.block(number).target)
    }

    /// Returns the number of the store block at this block's address, compiling `code` if there is
    /// none yet.
    fn code_for(
        &mut self,
        block: *const BasicBlock,
        (code, second): (&[u8], Option<u32>),
        (is_user, edge): (bool, Option<u32>),
        inner: &mut StoreInner,
    ) -> Option<u32> {
        // SAFETY: callers pass a block of the cache, which is not cleared meanwhile.
        let (block, ops) = unsafe { (&*block, BasicBlock::ops(block)) };
        let store_addr = self.store_addr(block);
        if let Some(number) = inner.number(store_addr) {
            return Some(number);
        }
        let Some(buffers) = inner.reserve_block() else {
            self.store.request_flush(inner);
            return None;
        };
        let subject = compile::CompileRequest {
            number: inner.next_number(),
            origin: BlockOrigin {
                store_addr,
                page: 0,
                edge_counters: self.store.coverage().locate(is_user, edge),
                taken_follows: taken_follows(block),
            },
            block,
            ops,
            code,
            second,
            step: trace::step(self.threshold),
        };
        let (assembled, compiled) = compile::compile(&subject, buffers)?;
        inner.add(assembled, buffers, compiled);
        self.counts.compiled += 1;
        Some(subject.number)
    }

    /// Resets the counts of how often pages were unbound.
    pub(super) fn reset_unbind_counts(&mut self) {
        self.unbind_counts.clear();
    }

    /// The decoded block for a store block number, if the machine has one yet.
    #[inline]
    pub(crate) fn block(&self, number: u32) -> Option<*const BasicBlock> {
        let block = self.blocks.get(number as usize).copied();
        block.filter(|block| !block.is_null())
    }

    /// Attaches store block `number` to a decoded block.
    pub(crate) fn attach(&mut self, block: *const BasicBlock, number: u32) {
        let store = self.store.clone();
        self.attach_locked(block, number, &store.inner());
    }

    fn attach_locked(&mut self, block: *const BasicBlock, number: u32, inner: &StoreInner) {
        // SAFETY: callers pass a block of the cache.
        let block_ref = unsafe { &*block };
        block_ref.jit_countdown.set(0);
        let compiled = inner.block(number);
        // The handlers patched below must belong to this block, and the JIT code must implement the
        // same instructions.
        assert!(
            block_ref.valid.get(),
            "attaching JIT code to an invalidated block"
        );
        assert_eq!(
            self.store_addr(block_ref),
            compiled.target.store_addr,
            "the JIT code is for another address"
        );
        assert_eq!(
            block_ref.shape(),
            compiled.shape,
            "the JIT code is for different instructions"
        );
        for (index, compiled_op) in compiled.ops.iter().enumerate() {
            // SAFETY: the block has the same bytes, and so the same number of ops, as the one that
            // was compiled. No other reference to its ops is live.
            unsafe { (*operation(block, index)).func = compiled_op.entry };
        }
        let ops = Arc::clone(&compiled.ops);
        if self.blocks.len() <= number as usize {
            self.blocks.resize(number as usize + 1, std::ptr::null());
        }
        self.blocks[number as usize] = block;
        self.counts.adopted += 1;
        self.attached.insert(block, AttachedCode { number, ops });
    }

    /// Whether guest page `index` may be bound to the shared store page `page`.
    fn may_share(&self, index: u64, page: u32) -> bool {
        !self.guest_pages.contains_key(&page) && self.is_stable(index)
    }

    /// Whether guest page `index` has rarely been written while bound.
    fn is_stable(&self, index: u64) -> bool {
        self.unbind_counts
            .get(&index)
            .is_none_or(|&lost| lost < MAX_SHARED_BINDINGS)
    }

    fn bind(&mut self, index: u64, page: u32) {
        // No block is executing now, so the stale entries can be cleared.
        for number in std::mem::take(&mut self.stale) {
            self.blocks[number as usize] = std::ptr::null();
        }
        let before = std::mem::replace(&mut self.bound[index as usize], page);
        let holder = self.guest_pages.insert(page, index);
        assert!(
            before == 0 && holder.is_none(),
            "bindings between guest pages and store pages must be one-to-one"
        );
        self.counts.bound += 1;
    }

    /// The store address of a block in a bound page.
    fn store_addr(&self, block: &BasicBlock) -> u32 {
        let offset = block.key >> 4;
        self.bound(offset / PAGE_SIZE) << PAGE_SIZE.trailing_zeros() | (offset % PAGE_SIZE) as u32
    }
}

/// Predicts whether the block's taken successor will be compiled before its fall-through successor.
fn taken_follows(block: &BasicBlock) -> bool {
    let [other, taken] = block.links.each_ref().map(|link| {
        // SAFETY: links lead to blocks of the cache, which is not cleared meanwhile.
        let countdown = unsafe { link.get().as_ref() }.map(|next| next.jit_countdown.get());
        // Rank last both a successor that never executed and one that is already compiled (0 wraps
        // around).
        countdown.unwrap_or(u8::MAX).wrapping_sub(1)
    });
    taken < other
}

/// Returns a pointer to op `index` of a block.
///
/// # Safety
/// `block` must point to a block in the cache with more than `index` ops.
pub(super) unsafe fn operation(block: *const BasicBlock, index: usize) -> *mut Op {
    // SAFETY: the ops follow the header.
    unsafe { block.add(1).cast::<Op>().cast_mut().add(index) }
}

/// The index of the block's guest page, or `None` if the block spans two pages or is not 64-bit
/// code.
fn compilable_page(block: &BasicBlock) -> Option<u64> {
    (!block.spans && block.key & 15 == MODE).then_some(block.key >> 4 >> PAGE_SIZE.trailing_zeros())
}
