//! What a machine has of the code in the store.
//!
//! A page of the machine's memory is *bound* to a page of the store while their contents are equal. Whoever
//! writes to it unbinds it, and has the CPU leave the code of the page before the next block. A page that is
//! written again and again, or whose content is elsewhere in the machine, too, gets a page of the store for
//! itself, of which only what was decoded has to stay as it is.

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

/// How often a page is bound to a page that others may have, too.
const MAX_SHARED_BINDINGS: u8 = 4;

/// After how many executions a block is compiled that was before.
const RECOMPILE_AFTER: u8 = 4;

/// The compiled code of a machine.
pub(crate) struct JitBindings {
    store: CodeStore,
    /// The store's generation that all this is about. It is compared whenever the CPU gets the right to
    /// execute code, and does not change as long as it has that.
    generation: u64,
    /// Changes whenever a page is unbound, and is no other machine's.
    binding_epoch: u64,
    /// The store's page that a page of the machine's memory is bound to; 0 for none.
    bound: Vec<u32>,
    /// The other way round: the pages of the machine's memory. The two are changed together, by
    /// [`Self::bind`] and [`Self::unbind`].
    guest_pages: BTreeMap<u32, u64>,
    /// How often pages were unbound. It says what is worth while and nothing else.
    unbind_counts: BTreeMap<u64, u8>,
    /// The machine's blocks by the store's numbers; null for those that nobody asked for yet. Those
    /// whose page was unbound stay until the next page is bound, for the block that did it to come to
    /// its end; only code of a page that is bound asks for its block, and a page is bound by
    /// [`Self::bind`].
    blocks: Vec<*const BasicBlock>,
    /// The other way round, as long as the blocks are valid. They live longer than that.
    attached: BTreeMap<*const BasicBlock, AttachedCode>,
    /// Numbers whose blocks are not valid any more.
    stale: Vec<u32>,
    /// How traces have fared lately.
    pub(super) bailouts: BailoutCounts,
    /// What was done.
    pub(crate) counts: JitStats,
    /// After how many executions a block is compiled.
    threshold: u8,
}

/// What a block of the machine has from the store.
struct AttachedCode {
    /// Its number there.
    number: u32,
    /// They have the handlers of its operations from before.
    ops: Arc<[CompiledOp]>,
}

/// What a page of the machine's memory has become.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum PageBinding {
    /// Nothing may be written to it.
    Whole,
    /// Nothing may be written to what was decoded.
    Decoded,
}

impl JitBindings {
    /// For a memory without pages: see [`Self::resize`].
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

    /// After how many executions a block is compiled.
    pub(crate) fn threshold(&self) -> u8 {
        self.threshold
    }

    /// Sets after how many executions blocks that are decoded from now on are compiled; 0 for never.
    pub(crate) fn set_threshold(&mut self, threshold: u8) {
        self.threshold = threshold;
    }

    /// Where the code is.
    pub(crate) fn store(&self) -> &CodeStore {
        &self.store
    }

    /// Forgets everything, for a memory of so many pages.
    pub(crate) fn resize(&mut self, pages: usize) {
        self.clear();
        if self.bound.len() != pages {
            self.bound = vec![0; pages];
        }
    }

    /// Uses another store. What it has of other code is outdated then.
    pub(crate) fn set_store(&mut self, store: &CodeStore) {
        self.store = store.clone();
    }

    /// The store's generation that this is about.
    pub(crate) fn generation(&self) -> u64 {
        self.generation
    }

    /// What says that no page was unbound meanwhile as long as it is the same.
    #[inline]
    pub(crate) fn binding_epoch(&self) -> u64 {
        self.binding_epoch
    }

    /// Whether the store has forgotten what this is about.
    pub(crate) fn is_outdated(&self) -> bool {
        self.generation != self.store.generation()
    }

    /// Gives all blocks their handlers back, since the store has forgotten their code. Those that were
    /// compiled once will soon be again if they are executed.
    pub(crate) fn detach_all(&mut self) {
        self.counts.starts_over += 1;
        for (block, adopted) in std::mem::take(&mut self.attached) {
            for (index, compiled_op) in adopted.ops.iter().enumerate() {
                // SAFETY: the block is valid, so that it is in the cache, and it has as many operations.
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

    /// Forgets everything, as all blocks go.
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

    /// The store's page that the page with an index is bound to; 0 for none.
    pub(crate) fn bound(&self, index: u64) -> u32 {
        self.bound.get(index as usize).copied().unwrap_or(0)
    }

    /// The operations of a block with the handlers that they had when it was decoded.
    pub(crate) fn original_ops(&self, block: *const BasicBlock, ops: &[Op]) -> Vec<Op> {
        let mut ops = ops.to_vec();
        if let Some(adopted) = self.attached.get(&block) {
            for (op, compiled_op) in ops.iter_mut().zip(adopted.ops.iter()) {
                op.func = compiled_op.handler;
            }
        }
        ops
    }

    /// The content of the page with an index has changed. [`Self::invalidate`] follows for each of its
    /// blocks.
    pub(crate) fn unbind(&mut self, index: u64) {
        let page = std::mem::take(&mut self.bound[index as usize]);
        if page != 0 {
            let holder = self.guest_pages.remove(&page);
            assert_eq!(holder, Some(index), "a page is bound by its holder");
            self.binding_epoch = new_generation();
            self.counts.unbound += 1;
            let lost = self.unbind_counts.entry(index).or_default();
            *lost = lost.saturating_add(1);
        }
    }

    /// A block is not valid any more.
    pub(crate) fn invalidate(&mut self, block: *const BasicBlock) {
        // The CPU may be in the middle of it and still need it.
        let adopted = self.attached.remove(&block);
        self.stale.extend(adopted.map(|adopted| adopted.number));
    }

    /// Gives a block that was just decoded the code that there is for it, and tells if its page was bound
    /// for that.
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

    /// Compiles a block, or gives it the code that there is for it, and tells if its page was bound for
    /// that. `is_program` says whether it is a program's, and not the kernel's: no page is of both.
    pub(crate) fn compile(
        &mut self,
        block: *const BasicBlock,
        content: &PageBytes,
        is_user: bool,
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
        if let Some(number) = self.code_for(block, (code, None), is_user, &mut inner) {
            self.attach_locked(block, number, &inner);
        }
        binding
    }

    /// The code for an instruction that ends in the page with index `second`, if both pages are bound. The
    /// block does not adopt it: it is for jumps, and leaves everything to the run loop if another page is
    /// behind its own, or a handler would have to take over.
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
        let number = self.code_for(block, (code, Some(second)), is_user, &mut inner)?;
        Some(inner.block(number).target)
    }

    /// The number of the code at a block's place, which is made of these bytes if there is none yet.
    fn code_for(
        &mut self,
        block: *const BasicBlock,
        (code, second): (&[u8], Option<u32>),
        is_user: bool,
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
                counts_edges: self.store.covered().counts(is_user),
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

    /// Forgets which pages were unbound again and again.
    pub(super) fn reset_unbind_counts(&mut self) {
        self.unbind_counts.clear();
    }

    /// The machine's block with a number, if it has one yet.
    #[inline]
    pub(crate) fn block(&self, number: u32) -> Option<*const BasicBlock> {
        let block = self.blocks.get(number as usize).copied();
        block.filter(|block| !block.is_null())
    }

    /// Gives a block the code with a number.
    pub(crate) fn attach(&mut self, block: *const BasicBlock, number: u32) {
        let store = self.store.clone();
        self.attach_locked(block, number, &store.inner());
    }

    fn attach_locked(&mut self, block: *const BasicBlock, number: u32, inner: &StoreInner) {
        // SAFETY: callers pass a block of the cache.
        let block_ref = unsafe { &*block };
        block_ref.jit_countdown.set(0);
        let compiled = inner.block(number);
        // What is written to the block's operations below must be theirs, and what is executed instead of
        // them must be what they do.
        assert!(block_ref.valid.get(), "the block's code is what it was");
        assert_eq!(
            self.store_addr(block_ref),
            compiled.target.store_addr,
            "the block's place"
        );
        assert_eq!(block_ref.shape(), compiled.shape, "the block's code");
        for (index, compiled_op) in compiled.ops.iter().enumerate() {
            // SAFETY: the block has as many operations as the one that was compiled, whose bytes were the
            // same, and nobody else looks at them now.
            unsafe { (*operation(block, index)).func = compiled_op.entry };
        }
        let pieces = Arc::clone(&compiled.ops);
        if self.blocks.len() <= number as usize {
            self.blocks.resize(number as usize + 1, std::ptr::null());
        }
        self.blocks[number as usize] = block;
        self.counts.adopted += 1;
        self.attached.insert(
            block,
            AttachedCode {
                number,
                ops: pieces,
            },
        );
    }

    /// Whether the page with an index may be bound to a page that others may have, too.
    fn may_share(&self, index: u64, page: u32) -> bool {
        !self.guest_pages.contains_key(&page) && self.is_stable(index)
    }

    /// Whether the page with an index was seldom written to while it was bound.
    fn is_stable(&self, index: u64) -> bool {
        self.unbind_counts
            .get(&index)
            .is_none_or(|&lost| lost < MAX_SHARED_BINDINGS)
    }

    fn bind(&mut self, index: u64, page: u32) {
        // Nobody is in the middle of a block now.
        for number in std::mem::take(&mut self.stale) {
            self.blocks[number as usize] = std::ptr::null();
        }
        let before = std::mem::replace(&mut self.bound[index as usize], page);
        let holder = self.guest_pages.insert(page, index);
        assert!(
            before == 0 && holder.is_none(),
            "a page is bound to one page, which nobody else in the machine is bound to"
        );
        self.counts.bound += 1;
    }

    /// Where a block of a bound page is in the store.
    fn store_addr(&self, block: &BasicBlock) -> u32 {
        let offset = block.key >> 4;
        self.bound(offset / PAGE_SIZE) << PAGE_SIZE.trailing_zeros() | (offset % PAGE_SIZE) as u32
    }
}

/// Whether the block behind a branch that is taken will be compiled sooner than the other one.
fn taken_follows(block: &BasicBlock) -> bool {
    let [other, taken] = block.links.each_ref().map(|link| {
        // SAFETY: links lead to blocks of the cache, which is not cleared meanwhile.
        let heat = unsafe { link.get().as_ref() }.map(|next| next.jit_countdown.get());
        // What was never executed comes late, and what is compiled already does not come at all.
        heat.unwrap_or(u8::MAX).wrapping_sub(1)
    });
    taken < other
}

/// An operation of a block.
///
/// # Safety
/// `block` is a block of the cache with more than `index` operations.
pub(super) unsafe fn operation(block: *const BasicBlock, index: usize) -> *mut Op {
    // SAFETY: the operations follow the header.
    unsafe { block.add(1).cast::<Op>().cast_mut().add(index) }
}

/// The index of a block's page, if the block can be compiled.
fn compilable_page(block: &BasicBlock) -> Option<u64> {
    (!block.spans && block.key & 15 == MODE).then_some(block.key >> 4 >> PAGE_SIZE.trailing_zeros())
}
