//! The JIT: compiles frequently executed basic blocks to host x86-64 code.
//!
//! The code of each op either has exactly the effect of its interpreter handler, or jumps to that
//! handler. Rare cases and faults always go to the interpreter. Compiling a block replaces its ops'
//! handler pointers with entry points into the code, so dispatch is the same for both. A block is
//! charged to the instruction budget on entry, as in the interpreter. The time at which a block is
//! compiled therefore affects only speed.
//!
//! - Some guest registers are [`pinned`] to host registers, and dead flags are not stored
//!   ([`liveness`]).
//! - The common path takes few jumps, because the host predicts them poorly in a working set the
//!   size of a kernel. Memory accesses are translated inline ([`access`]), and rare cases are in
//!   cold code.
//! - Hot blocks are recompiled together with their usual successors as a [`trace`].
//! - JIT code is independent of any machine. Machines share it through the [`store`], and each has
//!   its own page bindings ([`bind`]). Code finds per-machine data through tables in the `Cpu`.
//! - Blocks are chained. A jump within a page needs no check, because a page's code is valid or
//!   invalid as a whole. A jump to another page checks in the [`FastTlb`](crate::tlb::FastTlb) that
//!   the expected store page is mapped at the target.
//!
//! `docs/design/jit.md` has an overview.
//!
//! # Invalidation
//!
//! A guest page is unbound when its decoded bytes are written. References to its code are not
//! searched for and removed. Instead, each kind of reference is safe for its own reason. A new
//! table that outlives a page must be added to this list.
//!
//! - **Code** stays in place until the whole store is flushed, which happens only while no thread
//!   executes any. A thread that executes code holds the store's execution lock and has compared
//!   the generation ([`store`]). A store address (page number and offset) is never reused within a
//!   generation, and its content is immutable: identical bytes for all who share the page, or the
//!   bytes that one machine decoded. So a store address has at most one block, which is correct for
//!   every guest page bound to it.
//! - **`bound` and `guest_pages`** are inverses and are updated together ([`bind::JitBindings::unbind`]).
//!   An unbound page maps to store page 0, which is empty.
//! - **Chained jumps** ([`PatchSite`]) within a page execute only in that page, which is then
//!   bound. All others need a fast TLB code entry.
//! - **Fast TLB code entries** are cleared with their TLB entries, and before the next block after
//!   their page is unbound (`Cpu::sync_bindings`).
//! - **An instruction that spans two pages** has its store address in the first page, and needs a
//!   code entry for the second ([`bind::JitBindings::compile_cross_page`]).
//! - **A trace** has the store address of its first block. It enters another page, and returns from
//!   it, only after checking that page's code entry since the trace was entered. The interpreter
//!   never enters a trace in the middle.
//! - **Patch sites** live as long as their code. So do **pending patches**, which are dropped with
//!   the store.
//! - **Return cache and jump cache entries** ([`JumpCache`]) may refer to any page, bound or not. A
//!   landing pad is just a jump that needs a code entry, and a jump cache entry carries its store
//!   address for verification.
//! - **`blocks`** maps store block numbers to the machine's decoded blocks. Entries of an unbound
//!   page are removed before any page is bound, and JIT code looks up only blocks of its own page,
//!   which is bound. A missing block is decoded on demand.
//! - **`attached`** holds only valid blocks ([`bind::JitBindings::invalidate`]). A block gets only code
//!   compiled from a block with the same [shape](crate::block::BlockShape) and store address, and
//!   all bytes that a block depends on are marked as decoded.
//! - **Handler pointers** in an invalid block may refer to freed code. Such a block is never
//!   entered: links and the block cache check validity, and an instruction that overwrites code
//!   ends its block immediately.
//! - **Block links** are checked when they are followed: the target must be valid and, if it is in
//!   another page, have the expected key.
//! - **`Cpu::exit_block`** is cleared before each block lookup, because a write to code between
//!   blocks (by a page walk or an interrupt delivery) has no block to end. If the lookup itself
//!   overwrites code, it is repeated.
//! - **`Cpu::store_delta`** is recomputed on entering a page, after binding a page, and before each
//!   chain of blocks. Overwriting code ends the chain.
//! - **Overwritten pages** ([`CpuMemory::take_overwritten`](crate::CpuMemory)) are invalidated
//!   as part of the write if a CPU wrote them. After a write by a device or an interrupt injection,
//!   the next CPU to run invalidates them first. Nothing else can write while a CPU runs, because
//!   the CPU borrows the memory. A different memory, or one after
//!   [`forget_code`](crate::CpuMemory::forget_code), has a cache ID that does not match, so the
//!   cache is flushed ([`CodeCache::sync`]).
//! - **`unbind_counts`** and the execution counters are only heuristics.
//! - The vCPUs of a machine run one at a time, and each compares the binding epoch and the
//!   generation when it starts. Machines share only the store, whose metadata is guarded by its
//!   mutex and whose code by its execution lock.
//!
//! [`bind::JitBindings::unbind`]: bind::JitBindings::unbind
//! [`bind::JitBindings::compile_cross_page`]: bind::JitBindings::compile_cross_page
//! [`bind::JitBindings::invalidate`]: bind::JitBindings::invalidate

#![expect(
    clippy::useless_conversion,
    reason = "dynasm converts register numbers that already have the right type"
)]

mod access;
mod arith;
mod binary;
mod bind;
mod branch;
mod cache;
mod cold;
mod compile;
mod decoded;
mod edges;
mod eflags;
mod emit;
mod encode;
mod field;
mod helper;
mod integer;
mod jump_cache;
mod link;
mod liveness;
mod memory;
mod mxcsr;
mod native;
mod ops;
mod patch;
mod pinned;
mod region;
mod select;
mod sse;
mod stack_run;
mod state;
mod stats;
mod store;
mod stubs;
mod trace;
mod vectors;

use crate::block::BasicBlock;
use crate::cpu::Cpu;
use crate::memory::PAGE_SIZE;
use crate::mode::CpuMode;
use crate::op::BlockFlow;
pub use cache::CodeCache;
pub(crate) use jump_cache::{JumpCache, JumpTarget};
use patch::PatchSite;
pub(crate) use state::JitState;
pub use stats::JitStats;
pub use store::CodeStore;

/// The key of the only mode that is compiled, 64-bit mode. A store address therefore has one block.
/// JIT code never runs in another mode, because every mode change goes through the run loop.
pub(crate) const MODE: u64 = CpuMode::LONG.key();

impl Cpu {
    /// Returns the JIT code for the block with `key`, at `linear` in the current code page. The
    /// machine need not have decoded the block.
    #[inline]
    pub(crate) fn compiled_at(&mut self, linear: u64, key: u64) -> Option<JumpTarget> {
        let store_addr = linear.wrapping_add(self.store_delta);
        self.jump_cache
            .target(linear, store_addr)
            .or_else(|| self.find_in_store(store_addr, key))
    }

    #[inline(never)]
    fn find_in_store(&mut self, store_addr: u64, key: u64) -> Option<JumpTarget> {
        let code = self.code();
        // SAFETY: the block is in the cache.
        let is_cold = |block: *const BasicBlock| unsafe { (*block).jit_countdown.get() != 0 };
        if store_addr < PAGE_SIZE
            || code.jit.threshold() == 0
            || code.blocks.find_fast(key).is_some_and(is_cold)
        {
            return None;
        }
        let target = code.jit.store().inner().target(store_addr as u32)?;
        self.jump_cache.insert(self.code_page, target);
        Some(target)
    }

    /// Compiles a block that has reached the JIT threshold.
    #[cold]
    #[inline(never)]
    pub(crate) fn compile(&mut self, block: *const BasicBlock) {
        let is_user = self.cpl == 3;
        let (code, memory) = self.code_and_memory();
        code.compile(block, memory, is_user);
        self.update_store_delta();
    }
}

/// Enters JIT code at `target`.
pub(crate) fn start(cpu: &mut Cpu, target: JumpTarget) -> BlockFlow {
    type Start = extern "sysv64-unwind" fn(&mut Cpu, *const u8) -> BlockFlow;
    let stubs = stubs::stubs().expect("the stubs exist once any code is compiled");
    // SAFETY: the stub is a function of this type, and the target is an entry point in the store
    // whose execution lock the CPU holds.
    let start = unsafe { std::mem::transmute::<usize, Start>(stubs.start) };
    start(cpu, target.entry)
}
