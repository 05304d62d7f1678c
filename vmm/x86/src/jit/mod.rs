//! Compiling blocks that are executed often to the host's own instructions.
//!
//! The code of an operation does the same to the CPU's state as its handler does, or jumps
//! to the handler: everything that is rare or goes wrong is left to the interpreter. The two meet in the
//! operations: the handler of an operation that was compiled is replaced by its code, so that whoever
//! dispatches need not know. While compiled code runs, some of the guest's registers are in the host's
//! ([`pinned`]), and flags are not stored that nobody will ask for ([`liveness`]). A block pays for its
//! instructions when it starts, as it does when it is interpreted. So when a block is compiled changes
//! nothing but the time that it takes.
//!
//! What is usual takes no jump, since the host foresees few of them in as much code as a kernel is:
//! accesses to memory are translated in line ([`access`]), and what is rare lies elsewhere.
//!
//! Blocks that are executed still more often are compiled once more, together with those that usually follow
//! them: see [`trace`].
//!
//! The code belongs to no machine: see [`store`] for what machines share, and [`bind`] for what each has of
//! its own. Where code needs what is the machine's, it looks for it in tables of the CPU.
//!
//! Blocks jump to each other directly. A jump within a page is good as long as the block that it is in,
//! because the code of a page stays good or goes as a whole. A jump to another page looks whether the
//! page of the store that it is aimed at is where it goes ([`FastTlb`](crate::tlb::Shortcuts)).
//!
//! # What outlives a page, and why what is found there is right
//!
//! A page of the machine's memory is unbound when what was decoded of it is written to. What leads to its
//! code, or to what is known of it, is not looked for; each has its own reason why nobody is led astray:
//!
//! - **Code** stays where it is until the store is forgotten as a whole, which happens while nobody
//!   executes any; whoever may execute some has the store's gate and has compared the generation
//!   ([`store`]). A place in the store, a page's number there and a position, is not given out twice in a
//!   generation, and belongs to a content that does not change: equal bytes for all who share the page, or
//!   what one machine has decoded. So a place has one block at most, and that is right for whoever is bound
//!   to the page.
//! - **`bound` and `holders`** say the same in two directions and are changed together ([`JitBindings::unbind`]). A
//!   page that is not bound has place 0, where nothing is.
//! - **Aimed jumps** ([`PatchSite`]) of a page to itself are executed in that page only, which is bound then;
//!   all others need a shortcut.
//! - **Shortcuts** to code go with their entries of the TLB, and when their page is unbound, before the
//!   next block is executed (`Cpu::sync_bindings`).
//! - **An instruction that spans two pages** has its place in the first, and needs a shortcut to the second
//!   ([`JitBindings::bridge`]).
//! - **A trace** has the place of its first block. It goes on into another page, and back, only where it has
//!   seen a shortcut since it was entered, and no handler leads into it.
//! - **Sites** live as long as their code, and so do the **aims** that wait, which go with the store.
//! - **Landings** and **targets** ([`JumpCache`]) may be of any page, bound or not. A landing is nothing but
//!   a jump that needs a shortcut, and a target has its place beside its code.
//! - **`blocks`** has the machine's blocks by the numbers of code that is being executed; those of a page
//!   that was unbound are taken out before a page is bound, and compiled code asks only for blocks of its
//!   own page, which is bound; one that nobody has asked for before is decoded.
//! - **`adopted`** has valid blocks only ([`JitBindings::invalidate`]). A block gets code that was made from a
//!   block of the same [shape](crate::block::Shape) at the same place: all bytes that a block depends on
//!   are decoded ones.
//! - **Handlers** in the operations of a block that is not valid lead to code that may be gone. Such a
//!   block is not started: links and the cache of blocks look whether it is valid, and whoever overwrites
//!   code leaves the block that it is in behind the instruction that did it, before anything looks at it
//!   again.
//! - **Links** of blocks are looked at when they are followed: whether the block is valid, and out of the
//!   page, whether it has the right key.
//! - **`leave`** of the CPU, which asks for a block to be left, is cleared before a block is looked for:
//!   who wrote to code in between, as a walk of the page tables does or the delivery of an interrupt, was
//!   in none. What was found while that happened is looked for again, since it may be what was overwritten.
//! - **`code_place`** of the CPU is found anew when it enters a page, when code was bound, and before each
//!   chain of blocks, which ends when code was overwritten.
//! - **What memory has noted** as overwritten ([`CpuMemory::take_overwritten`](crate::Memory)) is dropped by
//!   the CPU that wrote it, as part of the write, and before anything is executed by the CPU that runs
//!   next, if a device wrote it or an interrupt was delivered. Nobody else writes while a CPU runs, for
//!   memory is lent to that. Memory that has forgotten what was decoded of it
//!   ([`forget_code`](crate::Memory::forget_code)), or is another one, goes by another number than the
//!   cache, which drops everything then ([`CodeCache::follow`]).
//! - **`lost`** and the counts decide what is worth while.
//! - Several CPUs of a machine run one at a time, and each compares bindings and generation when it begins.
//!   Several machines share the store alone, which is changed under its lock, and code, under its gate.

#![expect(
    clippy::useless_conversion,
    reason = "the assembler converts registers that are numbers already"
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

/// The key of the mode that code is compiled for: a place has one block, and nothing compiled is executed in
/// another mode, as every change of the mode goes by way of the run loop.
pub(crate) const MODE: u64 = CpuMode::LONG.key();

impl Cpu {
    /// The code for the block with `key`, which is at `linear` in the page that is executed. The machine
    /// need not have decoded it.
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
        // SAFETY: it is a block of the cache.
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

    /// Compiles a block that has been executed often enough.
    #[cold]
    #[inline(never)]
    pub(crate) fn compile(&mut self, block: *const BasicBlock) {
        let is_user = self.cpl == 3;
        let (code, memory) = self.code_and_memory();
        code.compile(block, memory, is_user);
        self.update_store_delta();
    }
}

/// Enters a block of the store.
pub(crate) fn start(cpu: &mut Cpu, target: JumpTarget) -> BlockFlow {
    type Start = extern "sysv64-unwind" fn(&mut Cpu, *const u8) -> BlockFlow;
    let stubs = stubs::stubs().expect("what is in the store was compiled");
    // SAFETY: the stub is a function of this type, and the target an entry of the code that the CPU has
    // entered.
    let start = unsafe { std::mem::transmute::<usize, Start>(stubs.start) };
    start(cpu, target.entry)
}
