//! The per-machine code cache, which combines decoded blocks with their JIT code.

use std::sync::atomic::{AtomicU64, Ordering};

use super::JumpTarget;
use super::bind::{JitBindings, PageBinding};
use super::edges::EdgeWatch;
use super::stats::JitStats;
use super::store::CodeStore;
use crate::block::BasicBlock;
use crate::code::{BlockCache, DecodedBlock};
use crate::memory::{CpuMemory, PAGE_SIZE, PageBytes};

/// The maximum JIT threshold for kernel code after boot. Other nodes and later boots will execute
/// the same code, and need not even decode it once it is in the shared store.
const KERNEL_THRESHOLD: u8 = 1;

/// A machine's cache of decoded and JIT-compiled guest code, shared by its vCPUs.
///
/// The cache is not machine state: discarding it affects only speed. It is tied to one
/// [`CpuMemory`] at a time, which reports overwritten code. The cache is flushed when it is used
/// with another memory, or after [`CpuMemory::forget_code`].
pub struct CodeCache {
    pub(crate) blocks: BlockCache,
    pub(crate) jit: JitBindings,
    pub(crate) edges: EdgeWatch,
    /// The ID by which the memory identifies this cache.
    id: u64,
    /// Whether user code has executed, which means that the kernel has booted.
    has_booted: bool,
}

// SAFETY: its pointers refer to data that it owns, and only the CPU that borrows it dereferences
// them.
unsafe impl Send for CodeCache {}

impl std::fmt::Debug for CodeCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CodeCache").finish_non_exhaustive()
    }
}

impl Default for CodeCache {
    fn default() -> Self {
        Self::new()
    }
}

impl CodeCache {
    /// The default JIT threshold: the number of executions after which a block is compiled. It is
    /// high enough that compiling usually pays off. See [`Self::compile_after`].
    pub const COMPILE_AFTER: u8 = 24;

    /// Creates an empty cache with its own [`CodeStore`].
    pub fn new() -> Self {
        Self {
            blocks: BlockCache::new(),
            jit: JitBindings::new(),
            edges: EdgeWatch::default(),
            id: next_cache_id(),
            has_booted: false,
        }
    }

    /// Sets the JIT threshold for code decoded from now on; 0 disables the JIT. This affects only
    /// speed.
    pub fn compile_after(&mut self, executions: u8) {
        self.jit.set_threshold(executions);
    }

    /// Keeps JIT code in `store`, which other machines may share. This affects only speed.
    pub fn share(&mut self, store: &CodeStore) {
        let has_other_pages = self.jit.store().coverage().pages != store.coverage().pages;
        self.jit.set_store(store);
        if self.jit.is_outdated() || has_other_pages && !self.edges.page_numbers.is_empty() {
            self.start_over();
        }
    }

    /// Drops everything between two runs.
    pub(super) fn start_over(&mut self) {
        self.clear_blocks();
        self.jit.clear();
        // The memory's record of decoded code refers to the blocks that were just dropped.
        self.id = next_cache_id();
    }

    fn clear_blocks(&mut self) {
        self.blocks.clear();
        self.edges.page_numbers.clear();
    }

    /// Whether the cache's JIT code is in `store`, so that [`Self::share`] would drop nothing.
    pub fn is_backed_by(&self, store: &CodeStore) -> bool {
        self.jit.generation() == store.generation()
    }

    /// Notes that memory was restored from a snapshot. A restore overwrites code, but must not
    /// count as self-modification, which would give the pages private store pages.
    pub fn note_restore(&mut self) {
        self.jit.reset_unbind_counts();
    }

    /// The current JIT threshold; see [`Self::compile_after`].
    pub fn compiles_after(&self) -> u8 {
        self.jit.threshold()
    }

    /// JIT statistics since the cache was created.
    pub fn counts(&self) -> JitStats {
        self.jit.counts
    }

    /// Synchronizes with `memory`: invalidates the code overwritten since the last call, or
    /// everything if the cache was built from another memory.
    pub(crate) fn sync(&mut self, memory: &mut CpuMemory) {
        if memory.cache_id() == self.id {
            self.drop_overwritten(memory);
        } else {
            self.clear_blocks();
            self.jit.resize(memory.pages());
            memory.set_cache_id(self.id);
        }
        debug_assert!(
            memory.cache_id() == self.id && !memory.has_overwritten(),
            "the code cache is out of sync with memory"
        );
    }

    /// Invalidates the blocks of overwritten pages. They stay allocated, because one of them may be
    /// executing.
    pub(crate) fn drop_overwritten(&mut self, memory: &mut CpuMemory) {
        if memory.has_overwritten() {
            for page in memory.take_overwritten() {
                self.invalidate_page(page);
            }
        }
    }

    /// Invalidates the blocks of the page at RAM offset `page`.
    pub(crate) fn invalidate_page(&mut self, page: u64) {
        self.jit.unbind(page / PAGE_SIZE);
        self.edges.page_numbers.remove(&page);
        let jit = &mut self.jit;
        self.blocks
            .invalidate_page(page, |block| jit.invalidate(block));
    }

    /// Drops everything. No pointer to a block may be used afterwards.
    pub(crate) fn clear(&mut self, memory: &mut CpuMemory) {
        self.clear_blocks();
        self.jit.clear();
        memory.set_cache_id(self.id);
    }

    /// Adds a block, and attaches existing JIT code to it if there is any.
    pub(crate) fn insert(
        &mut self,
        block: DecodedBlock,
        memory: &mut CpuMemory,
        is_user: bool,
    ) -> *const BasicBlock {
        let offset = block.key >> 4;
        let in_page = PAGE_SIZE - offset % PAGE_SIZE;
        let length = u64::from(block.examined);
        memory.mark_code(offset, length.min(in_page));
        if let Some(second) = block.second_page {
            memory.mark_code(second, length.saturating_sub(in_page).max(1));
        }
        self.has_booted |= is_user;
        if is_user {
            self.number_page(offset, memory);
        }
        if self.edges.is_interpreted(offset) {
            return self.blocks.insert(block, 0);
        }
        let jit_countdown = match self.has_booted && !is_user {
            true => self.jit.threshold().min(KERNEL_THRESHOLD),
            false => self.jit.threshold(),
        };
        let block = self.blocks.insert(block, jit_countdown);
        self.with_content(block, memory, JitBindings::attach_existing);
        block
    }

    /// Compiles a cached block of user or kernel code.
    pub(crate) fn compile(
        &mut self,
        block: *const BasicBlock,
        memory: &mut CpuMemory,
        is_user: bool,
    ) {
        // JIT code is shared by page content, so compiling a stale block would corrupt other
        // machines too.
        //
        // SAFETY: callers pass a block in the cache.
        let block_ref = unsafe { &*block };
        assert!(block_ref.valid.get(), "compiling an invalidated block");
        if self.edges.is_interpreted(block_ref.key >> 4) {
            return;
        }
        let edge = self.edges.edge_of(block_ref);
        self.with_content(block, memory, |jit, block, content| {
            jit.compile(block, content, (is_user, edge))
        });
    }

    /// Returns JIT code for the block with `key` if it spans two pages and has reached the JIT
    /// threshold.
    pub(super) fn compile_cross_page(
        &mut self,
        key: u64,
        memory: &CpuMemory,
        is_user: bool,
    ) -> Option<JumpTarget> {
        let block = self.blocks.find(key)?;
        // SAFETY: the block is in the cache.
        let (jit_countdown, bytes) = unsafe { (&(*block).jit_countdown, (*block).bytes) };
        let second = self
            .blocks
            .second_page(block)
            .filter(|_| jit_countdown.get() == 0)?;
        let offset = key >> 4;
        let first = &memory.page(offset & !(PAGE_SIZE - 1))[(offset % PAGE_SIZE) as usize..];
        let code: Vec<u8> = first
            .iter()
            .chain(memory.page(second))
            .take(bytes.into())
            .copied()
            .collect();
        let target = self
            .jit
            .compile_cross_page(block, &code, second / PAGE_SIZE, is_user);
        if target.is_none() {
            jit_countdown.set(self.jit.threshold());
        }
        target
    }

    fn with_content(
        &mut self,
        block: *const BasicBlock,
        memory: &mut CpuMemory,
        work: impl FnOnce(&mut JitBindings, *const BasicBlock, &PageBytes) -> Option<PageBinding>,
    ) {
        // SAFETY: callers pass a block of the cache.
        let page = unsafe { (*block).key } >> 4 & !(PAGE_SIZE - 1);
        if work(&mut self.jit, block, memory.page(page)) == Some(PageBinding::Whole) {
            memory.mark_code(page, PAGE_SIZE);
        }
    }
}

/// Returns a nonzero cache ID that is unique within the process.
fn next_cache_id() -> u64 {
    static LAST: AtomicU64 = AtomicU64::new(0);
    LAST.fetch_add(1, Ordering::Relaxed) + 1
}
