//! Where compiled code goes on when it is left: at a handler, or at a block that has to be looked for.

use super::site::{Lead, Site};
use super::{Target, bind};
use crate::block::Block;
use crate::cpu::{Cpu, slot};
use crate::exec::control;
use crate::memory::PAGE_SIZE;
use crate::op::{At, Flow, OpFn};

/// In bytes (Intel SDM vol. 2, 2.3.11).
const LONGEST_INSTRUCTION: u64 = 15;

/// An operation that is left to its handler.
#[derive(Clone, Copy)]
#[repr(C)]
pub(super) struct Handed {
    /// The number of its block in the store.
    pub number: u32,
    /// The position of that in its page.
    pub position: u16,
    /// Its index in the block.
    pub index: u8,
    /// Whether flags have to be computed first.
    pub owes: bool,
}

impl Handed {
    /// As it is passed to a function.
    pub(super) fn bits(self) -> i64 {
        // SAFETY: it has eight bytes, none of which is padding.
        unsafe { std::mem::transmute::<Self, i64>(self) }
    }
}

/// The handler of an operation takes over.
pub(super) extern "sysv64-unwind" fn hand_over(
    cpu: &mut Cpu,
    handed: Handed,
    handler: OpFn,
) -> Flow {
    let (number, index) = (handed.number, usize::from(handed.index));
    if handed.owes {
        pay(cpu, number, index);
    }
    let rip = cpu.code_page | u64::from(handed.position);
    cpu.regs[slot::RIP] = rip;
    // What ends a block looks at it.
    cpu.block = match cpu.code().jit.block(number) {
        Some(block) => block,
        None => decode(cpu, number, rip),
    };
    // SAFETY: the block has as many operations as the one that was compiled, and lives as long as it is
    // executed.
    let at = unsafe { At::new(bind::operation(cpu.block, index)) };
    handler(cpu, at)
}

/// Computes the flags that are owed in front of an operation.
#[cold]
#[inline(never)]
fn pay(cpu: &mut Cpu, number: u32, index: usize) {
    let store = cpu.code().jit.store().clone();
    let inner = store.inner();
    let owed = inner.block(number).owed.iter();
    owed.filter(|(at, _)| *at == index)
        .for_each(|(_, owed)| owed.pay(cpu));
}

/// The machine's block with a number: compiled code may get to blocks that the machine has not decoded.
#[cold]
#[inline(never)]
fn decode(cpu: &mut Cpu, number: u32, rip: u64) -> *const Block {
    let block = cpu.block_in_page(rip.wrapping_add(cpu.code_add) << 4 | cpu.mode_key);
    cpu.code().jit.attach(block, number);
    block
}

/// The budget does not cover a block, which has taken its instructions from it. One without an entry
/// is to be interpreted in any case.
pub(super) extern "sysv64-unwind" fn over(cpu: &mut Cpu, block: Target) -> Flow {
    cpu.budget += i64::from(block.len);
    cpu.rip = rip_of(cpu, block.place);
    if !block.entry.is_null() {
        cpu.landings.last = block;
    }
    Flow::Block
}

/// Where a place in the page that is executed is.
fn rip_of(cpu: &Cpu, place: u32) -> u64 {
    let rip = u64::from(place).wrapping_sub(cpu.code_place);
    assert!(
        rip & !(PAGE_SIZE - 1) == cpu.code_page,
        "compiled code is executed where its page is"
    );
    rip
}

/// Goes on at `rip`, where compiled code returns to a place that was not noted at any call.
pub(super) extern "sysv64-unwind" fn search(cpu: &mut Cpu, rip: u64) -> Flow {
    go_on(cpu, None, rip)
}

/// Goes on behind a jump within the page that leads to no compiled block yet.
pub(super) extern "sysv64-unwind" fn near(cpu: &mut Cpu, site: &Site) -> Flow {
    let Lead::Near(place) = site.lead else {
        unreachable!("a jump within the page has a place");
    };
    go_on(cpu, Some(site), rip_of(cpu, place))
}

/// Goes on behind a jump to another page that is not aimed at `rip`, or has no shortcut there.
pub(super) extern "sysv64-unwind" fn far(cpu: &mut Cpu, site: &Site, rip: u64) -> Flow {
    // A return may belong to another call: its own was interpreted, or two stacks have the same hash.
    let foreign = matches!(site.lead, Lead::Position(at) if u64::from(at) != rip % PAGE_SIZE);
    cpu.code().jit.counts.foreign_returns += u64::from(foreign);
    go_on(cpu, (!foreign).then_some(site), rip)
}

/// Goes on at `rip`, and sees to it that the jump gets there sooner the next time.
#[inline(always)]
pub(super) fn go_on(cpu: &mut Cpu, site: Option<&Site>, rip: u64) -> Flow {
    let Some(key) = cpu.locate(rip) else {
        return control::arrive(cpu, None, rip);
    };
    if let Some(target) = cpu.compiled_at(rip, key) {
        if let Some(site) = site {
            cpu.code().jit.store().aim(site, target);
        }
        // The block looks by itself whether the budget covers it.
        return super::start(cpu, target);
    }
    let block = cpu.code().blocks.fast(key);
    if let (None, Some(site)) = (block, site)
        && rip % PAGE_SIZE > PAGE_SIZE - LONGEST_INSTRUCTION
    {
        bridge(cpu, site, key);
    }
    control::arrive(cpu, block, rip)
}

/// Aims a jump at the instruction with `key`, if that spans two pages and can be compiled.
#[inline(never)]
fn bridge(cpu: &mut Cpu, site: &Site, key: u64) {
    let is_program = cpu.cpl == 3;
    let (code, memory) = cpu.code_and_memory();
    if let Some(target) = code.bridge(key, memory, is_program) {
        code.jit.store().aim(site, target);
    }
}
