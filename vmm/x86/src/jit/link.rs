//! Rust entry points for exits from JIT code: falling back to the interpreter, running out of
//! budget, and finding and chaining the next block.

use super::patch::{PatchSite, StaticTarget};
use super::{JumpTarget, bind};
use crate::block::BasicBlock;
use crate::cpu::{Cpu, slot};
use crate::exec::control;
use crate::memory::PAGE_SIZE;
use crate::op::{BlockFlow, OpFn, OpPtr};

/// The maximum instruction length in bytes (Intel SDM vol. 2, 2.3.11).
const LONGEST_INSTRUCTION: u64 = 15;

/// Identifies an op that falls back to its interpreter handler.
#[derive(Clone, Copy)]
#[repr(C)]
pub(super) struct Fallback {
    /// The number of the op's block in the store.
    pub number: u32,
    /// The block's offset in its page.
    pub position: u16,
    /// The op's index in the block.
    pub index: u8,
    /// Whether deferred flags must be computed first.
    pub has_deferred_flags: bool,
}

impl Fallback {
    /// Packs the value for passing in a register.
    pub(super) fn bits(self) -> i64 {
        // SAFETY: the struct has eight bytes and no padding.
        unsafe { std::mem::transmute::<Self, i64>(self) }
    }
}

/// Continues in the interpreter at the given op.
pub(super) extern "sysv64-unwind" fn run_fallback(
    cpu: &mut Cpu,
    fallback: Fallback,
    handler: OpFn,
) -> BlockFlow {
    let (number, index) = (fallback.number, usize::from(fallback.index));
    if fallback.has_deferred_flags {
        materialize_flags(cpu, number, index);
    }
    let rip = cpu.code_page | u64::from(fallback.position);
    cpu.regs[slot::RIP] = rip;
    // Terminator handlers read `cpu.block`.
    cpu.block = match cpu.code().jit.block(number) {
        Some(block) => block,
        None => decode(cpu, number, rip),
    };
    // SAFETY: the block has as many ops as the one that was compiled, and stays allocated while it
    // executes.
    let at = unsafe { OpPtr::new(bind::operation(cpu.block, index)) };
    handler(cpu, at)
}

/// Computes the deferred flags that are pending before op `index`.
#[cold]
#[inline(never)]
fn materialize_flags(cpu: &mut Cpu, number: u32, index: usize) {
    let store = cpu.code().jit.store().clone();
    let inner = store.inner();
    let deferred = inner.block(number).deferred_flags.iter();
    deferred
        .filter(|(at, _)| *at == index)
        .for_each(|(_, deferred)| deferred.materialize(cpu));
}

/// Decodes the block for a store block number. Chained JIT code can reach blocks that this machine
/// has never decoded.
#[cold]
#[inline(never)]
fn decode(cpu: &mut Cpu, number: u32, rip: u64) -> *const BasicBlock {
    let block = cpu.block_in_page(rip.wrapping_add(cpu.code_add) << 4 | cpu.mode_key);
    cpu.code().jit.attach(block, number);
    block
}

/// Exits to the run loop because the budget does not cover `block`, and refunds the block's charge.
/// A target with a null entry must be interpreted, so it is not cached.
pub(super) extern "sysv64-unwind" fn out_of_budget(cpu: &mut Cpu, block: JumpTarget) -> BlockFlow {
    cpu.budget += i64::from(block.len);
    cpu.rip = rip_of(cpu, block.store_addr);
    if !block.entry.is_null() {
        cpu.jump_cache.last = block;
    }
    BlockFlow::Block
}

/// Converts a store address in the current code page to an instruction pointer.
fn rip_of(cpu: &Cpu, store_addr: u32) -> u64 {
    let rip = u64::from(store_addr).wrapping_sub(cpu.store_delta);
    assert!(
        rip & !(PAGE_SIZE - 1) == cpu.code_page,
        "JIT code is executing outside the current code page"
    );
    rip
}

/// Continues at `rip` after a return or indirect jump that missed the caches.
pub(super) extern "sysv64-unwind" fn search(cpu: &mut Cpu, rip: u64) -> BlockFlow {
    continue_at(cpu, None, rip)
}

/// Continues after a jump within the page that is not chained yet.
pub(super) extern "sysv64-unwind" fn near(cpu: &mut Cpu, site: &PatchSite) -> BlockFlow {
    let StaticTarget::Near(store_addr) = site.target else {
        unreachable!("a jump within the page has a static target");
    };
    continue_at(cpu, Some(site), rip_of(cpu, store_addr))
}

/// Continues after a jump to another page that is not chained to `rip`, or whose page has no fast
/// TLB entry.
pub(super) extern "sysv64-unwind" fn far(cpu: &mut Cpu, site: &PatchSite, rip: u64) -> BlockFlow {
    // A return can reach another call's landing pad if its own call was interpreted, or if two
    // stacks collide in the return cache.
    let foreign =
        matches!(site.target, StaticTarget::Position(at) if u64::from(at) != rip % PAGE_SIZE);
    cpu.code().jit.counts.foreign_returns += u64::from(foreign);
    continue_at(cpu, (!foreign).then_some(site), rip)
}

/// Continues at `rip`, and requests that `site` be chained to the target.
#[inline(always)]
pub(super) fn continue_at(cpu: &mut Cpu, site: Option<&PatchSite>, rip: u64) -> BlockFlow {
    let Some(key) = cpu.block_key_at(rip) else {
        return control::enter_or_exit(cpu, None, rip);
    };
    if let Some(target) = cpu.compiled_at(rip, key) {
        if let Some(site) = site {
            cpu.code().jit.store().chain(site, target);
        }
        // The block checks the budget itself.
        return super::start(cpu, target);
    }
    let block = cpu.code().blocks.find_fast(key);
    if let (None, Some(site)) = (block, site)
        && rip % PAGE_SIZE > PAGE_SIZE - LONGEST_INSTRUCTION
    {
        chain_cross_page(cpu, site, key);
    }
    control::enter_or_exit(cpu, block, rip)
}

/// Chains `site` to the instruction with `key`, if that spans two pages and can be compiled.
#[inline(never)]
fn chain_cross_page(cpu: &mut Cpu, site: &PatchSite, key: u64) {
    let is_user = cpu.cpl == 3;
    let (code, memory) = cpu.code_and_memory();
    if let Some(target) = code.compile_cross_page(key, memory, is_user) {
        code.jit.store().chain(site, target);
    }
}
