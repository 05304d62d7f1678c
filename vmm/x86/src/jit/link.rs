//! Where compiled code goes on when it is left: at a handler, or at a block that has to be looked for.

use super::patch::{PatchSite, StaticTarget};
use super::{JumpTarget, bind};
use crate::block::BasicBlock;
use crate::cpu::{Cpu, slot};
use crate::exec::control;
use crate::memory::PAGE_SIZE;
use crate::op::{BlockFlow, OpFn, OpPtr};

/// In bytes (Intel SDM vol. 2, 2.3.11).
const LONGEST_INSTRUCTION: u64 = 15;

/// An operation that is left to its handler.
#[derive(Clone, Copy)]
#[repr(C)]
pub(super) struct Fallback {
    /// The number of its block in the store.
    pub number: u32,
    /// The position of that in its page.
    pub position: u16,
    /// Its index in the block.
    pub index: u8,
    /// Whether flags have to be computed first.
    pub has_deferred_flags: bool,
}

impl Fallback {
    /// As it is passed to a function.
    pub(super) fn bits(self) -> i64 {
        // SAFETY: it has eight bytes, none of which is padding.
        unsafe { std::mem::transmute::<Self, i64>(self) }
    }
}

/// The handler of an operation takes over.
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
    // What ends a block looks at it.
    cpu.block = match cpu.code().jit.block(number) {
        Some(block) => block,
        None => decode(cpu, number, rip),
    };
    // SAFETY: the block has as many operations as the one that was compiled, and lives as long as it is
    // executed.
    let at = unsafe { OpPtr::new(bind::operation(cpu.block, index)) };
    handler(cpu, at)
}

/// Computes the flags that are owed in front of an operation.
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

/// The machine's block with a number: compiled code may get to blocks that the machine has not decoded.
#[cold]
#[inline(never)]
fn decode(cpu: &mut Cpu, number: u32, rip: u64) -> *const BasicBlock {
    let block = cpu.block_in_page(rip.wrapping_add(cpu.code_add) << 4 | cpu.mode_key);
    cpu.code().jit.attach(block, number);
    block
}

/// The budget does not cover a block, which has taken its instructions from it. One without an entry
/// is to be interpreted in any case.
pub(super) extern "sysv64-unwind" fn out_of_budget(cpu: &mut Cpu, block: JumpTarget) -> BlockFlow {
    cpu.budget += i64::from(block.len);
    cpu.rip = rip_of(cpu, block.store_addr);
    if !block.entry.is_null() {
        cpu.jump_cache.last = block;
    }
    BlockFlow::Block
}

/// Where a place in the page that is executed is.
fn rip_of(cpu: &Cpu, store_addr: u32) -> u64 {
    let rip = u64::from(store_addr).wrapping_sub(cpu.store_delta);
    assert!(
        rip & !(PAGE_SIZE - 1) == cpu.code_page,
        "compiled code is executed where its page is"
    );
    rip
}

/// Goes on at `rip`, where compiled code returns to a place that was not noted at any call.
pub(super) extern "sysv64-unwind" fn search(cpu: &mut Cpu, rip: u64) -> BlockFlow {
    continue_at(cpu, None, rip)
}

/// Goes on behind a jump within the page that leads to no compiled block yet.
pub(super) extern "sysv64-unwind" fn near(cpu: &mut Cpu, site: &PatchSite) -> BlockFlow {
    let StaticTarget::Near(store_addr) = site.target else {
        unreachable!("a jump within the page has a place");
    };
    continue_at(cpu, Some(site), rip_of(cpu, store_addr))
}

/// Goes on behind a jump to another page that is not aimed at `rip`, or has no shortcut there.
pub(super) extern "sysv64-unwind" fn far(cpu: &mut Cpu, site: &PatchSite, rip: u64) -> BlockFlow {
    // A return may belong to another call: its own was interpreted, or two stacks have the same hash.
    let foreign =
        matches!(site.target, StaticTarget::Position(at) if u64::from(at) != rip % PAGE_SIZE);
    cpu.code().jit.counts.foreign_returns += u64::from(foreign);
    continue_at(cpu, (!foreign).then_some(site), rip)
}

/// Goes on at `rip`, and sees to it that the jump gets there sooner the next time.
#[inline(always)]
pub(super) fn continue_at(cpu: &mut Cpu, site: Option<&PatchSite>, rip: u64) -> BlockFlow {
    let Some(key) = cpu.block_key_at(rip) else {
        return control::enter_or_exit(cpu, None, rip);
    };
    if let Some(target) = cpu.compiled_at(rip, key) {
        if let Some(site) = site {
            cpu.code().jit.store().chain(site, target);
        }
        // The block looks by itself whether the budget covers it.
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

/// Aims a jump at the instruction with `key`, if that spans two pages and can be compiled.
#[inline(never)]
fn chain_cross_page(cpu: &mut Cpu, site: &PatchSite, key: u64) {
    let is_user = cpu.cpl == 3;
    let (code, memory) = cpu.code_and_memory();
    if let Some(target) = code.compile_cross_page(key, memory, is_user) {
        code.jit.store().chain(site, target);
    }
}
