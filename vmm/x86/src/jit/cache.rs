//! The code of a machine: what was decoded of its memory, and what of that is compiled.

use std::sync::atomic::{AtomicU64, Ordering};

use super::JumpTarget;
use super::bind::{JitBindings, PageBinding};
use super::stats::JitStats;
use super::store::CodeStore;
use crate::block::BasicBlock;
use crate::code::{BlockCache, DecodedBlock};
use crate::memory::{CpuMemory, PAGE_SIZE, PageBytes};

/// After how many executions at the latest a kernel's block is compiled once it has booted: what it executes
/// then, other nodes and later lives will execute, too, and need not even decode.
const KERNEL_THRESHOLD: u8 = 1;

/// What the CPUs of a machine have made of the code in its memory. They share it.
///
/// It is no state of the machine: without it everything is decoded and compiled anew, and nothing changes but
/// the time that things take. It belongs to one [`CpuMemory`] at a time, which tells it what was overwritten. A
/// CPU that is lent another one, or one whose code was forgotten, drops all that there is.
pub struct CodeCache {
    pub(crate) blocks: BlockCache,
    pub(crate) jit: JitBindings,
    /// What memory knows it by.
    id: u64,
    /// Whether a program was executed, so that the kernel has booted.
    has_booted: bool,
}

// SAFETY: its pointers lead to what it owns, and only the CPU that borrows it follows them.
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
    /// After how many executions a block is compiled unless [`Self::compile_after`] says otherwise: often
    /// enough that it pays for code that goes on being executed.
    pub const COMPILE_AFTER: u8 = 24;

    /// One that has no code yet.
    pub fn new() -> Self {
        Self {
            blocks: BlockCache::new(),
            jit: JitBindings::new(),
            id: next_cache_id(),
            has_booted: false,
        }
    }

    /// Sets after how many executions a block of the guest's code is compiled to the host's; 0 for never.
    /// It holds for code that is decoded from now on. It changes nothing but the time that things take.
    pub fn compile_after(&mut self, executions: u8) {
        self.jit.set_threshold(executions);
    }

    /// Keeps the compiled code in `store`, which other machines may use, too. It changes nothing but the time
    /// that things take.
    pub fn share(&mut self, store: &CodeStore) {
        self.jit.set_store(store);
        if self.jit.is_outdated() {
            self.blocks.clear();
            self.jit.clear();
            // What memory has noted is about what was just dropped.
            self.id = next_cache_id();
        }
    }

    /// Whether its compiled code is what `store` has, so that nothing is dropped if it shares that.
    pub fn is_backed_by(&self, store: &CodeStore) -> bool {
        self.jit.generation() == store.generation()
    }

    /// Tells that memory was put back to another moment. That changes code, but does not mean that the
    /// guest keeps doing so, for which pages would be compiled apart.
    pub fn note_restore(&mut self) {
        self.jit.reset_unbind_counts();
    }

    /// What [`Self::compile_after`] has set.
    pub fn compiles_after(&self) -> u8 {
        self.jit.threshold()
    }

    /// What was done with compiled code so far.
    pub fn counts(&self) -> JitStats {
        self.jit.counts
    }

    /// Catches up with `memory`: drops what was overwritten since the last time, and everything if it was
    /// decoded of another memory.
    pub(crate) fn sync(&mut self, memory: &mut CpuMemory) {
        if memory.cache_id() == self.id {
            self.drop_overwritten(memory);
        } else {
            self.blocks.clear();
            self.jit.resize(memory.pages());
            memory.set_cache_id(self.id);
        }
        debug_assert!(
            memory.cache_id() == self.id && !memory.has_overwritten(),
            "what is executed is what memory has"
        );
    }

    /// Drops what was decoded of pages that were overwritten. The blocks stay where they are, for one of them
    /// may be in the middle of being executed.
    pub(crate) fn drop_overwritten(&mut self, memory: &mut CpuMemory) {
        if memory.has_overwritten() {
            for page in memory.take_overwritten() {
                self.invalidate_page(page);
            }
        }
    }

    /// Drops what was decoded of the page at `page` (an offset).
    pub(crate) fn invalidate_page(&mut self, page: u64) {
        self.jit.unbind(page / PAGE_SIZE);
        let jit = &mut self.jit;
        self.blocks
            .invalidate_page(page, |block| jit.invalidate(block));
    }

    /// Drops everything. No pointer to a block may be used afterwards.
    pub(crate) fn clear(&mut self, memory: &mut CpuMemory) {
        self.blocks.clear();
        self.jit.clear();
        memory.set_cache_id(self.id);
    }

    /// Adds a block, and gives it the code that there is for it.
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
        let jit_countdown = match self.has_booted && !is_user {
            true => self.jit.threshold().min(KERNEL_THRESHOLD),
            false => self.jit.threshold(),
        };
        let block = self.blocks.insert(block, jit_countdown);
        self.with_content(block, memory, JitBindings::attach_existing);
        block
    }

    /// Compiles a block of the cache, which is a program's or the kernel's.
    pub(crate) fn compile(
        &mut self,
        block: *const BasicBlock,
        memory: &mut CpuMemory,
        is_user: bool,
    ) {
        // Compiled code is shared by the content of its page, so that a stale block would spoil others' as
        // well. SAFETY: callers pass a block of the cache.
        let valid = unsafe { (*block).valid.get() };
        assert!(valid, "what is compiled is what memory has");
        self.with_content(block, memory, |jit, block, content| {
            jit.compile(block, content, is_user)
        });
    }

    /// The code for the block with `key`, if that spans two pages and was executed often enough.
    pub(super) fn compile_cross_page(
        &mut self,
        key: u64,
        memory: &CpuMemory,
        is_user: bool,
    ) -> Option<JumpTarget> {
        let block = self.blocks.find(key)?;
        // SAFETY: it is a block of the cache.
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

/// A number that no other code cache of this process has; it is never 0.
fn next_cache_id() -> u64 {
    static LAST: AtomicU64 = AtomicU64::new(0);
    LAST.fetch_add(1, Ordering::Relaxed) + 1
}
