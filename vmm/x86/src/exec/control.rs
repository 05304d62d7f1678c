//! Interpreter handlers for branches, calls and returns in 64-bit mode, and transitions between
//! blocks.

use std::sync::atomic::Ordering;

use super::addr::{AddressMode, AnyAddress};
use crate::block::BasicBlock;
use crate::cpu::{Cpu, gpr, seg, slot};
use crate::flags::LazyFlags;
use crate::memory::PAGE_SIZE;
use crate::op::{AccessPath, BlockFlow, OpPtr, SlowAccess, access, dispatch};
use crate::word::OperandInt;

const RSP: u8 = gpr::RSP as u8 * 8;

/// Enters `block` at `rip` if the chunk's budget covers it.
#[inline(always)]
pub(crate) fn enter(cpu: &mut Cpu, block: *const BasicBlock, rip: u64) -> BlockFlow {
    // SAFETY: callers pass a block of the cache, which is not cleared while a chain runs.
    let next = unsafe { &*block };
    debug_assert!(next.valid.get(), "entered an invalidated block");
    debug_assert_eq!(
        next.key,
        cpu.code_linear(cpu.mode.wrap(rip))
            .wrapping_add(cpu.code_add)
            << 4
            | cpu.mode_key,
        "the block's key does not match the current address and mode"
    );
    if cpu.budget < i64::from(next.len) {
        cpu.rip = rip;
        return BlockFlow::Block;
    }
    count_execution(cpu, block);
    cpu.budget -= i64::from(next.len);
    cpu.regs[slot::RIP] = rip;
    cpu.block = block;
    next.prefetch();
    // SAFETY: as above.
    dispatch(cpu, unsafe { BasicBlock::start(block) })
}

/// Counts an execution of `block`, and compiles the block when it reaches the JIT threshold.
#[inline(always)]
pub(crate) fn count_execution(cpu: &mut Cpu, block: *const BasicBlock) {
    // SAFETY: callers pass a block of the cache.
    let countdown = unsafe { &(*block).jit_countdown };
    if countdown.get() != 0 {
        countdown.set(countdown.get() - 1);
        if countdown.get() == 0 {
            cpu.compile(block);
        }
    }
}

/// Continues in the same page, `at.imm` bytes from the start of the block.
#[inline(always)]
pub(crate) fn follow(cpu: &mut Cpu, at: OpPtr, link: usize) -> BlockFlow {
    let rip = cpu.regs[slot::RIP].wrapping_add(at.imm);
    // SAFETY: `block` is the block being executed.
    let next = unsafe { (*cpu.block).links[link].get() };
    // SAFETY: links lead to blocks of the cache, which is not cleared while a chain runs.
    if !next.is_null() && unsafe { (*next).valid.get() } {
        return enter(cpu, next, rip);
    }
    cpu.rip = cpu.mode.wrap(rip);
    cpu.link = Some(link);
    BlockFlow::Block
}

/// Continues at any `rip` in 64-bit mode. `links[link]` of the block `from` caches the previous
/// target.
#[inline(always)]
fn transfer(cpu: &mut Cpu, rip: u64, from: *const BasicBlock, link: usize) -> BlockFlow {
    match destination(cpu, rip, from, link) {
        Some(block) => enter(cpu, block, rip),
        None => {
            cpu.rip = rip;
            BlockFlow::Block
        }
    }
}

/// Returns the block at `rip` if it can be found without a page walk or decoding.
///
/// Most branches always reach the same block, so the link avoids a cache lookup. Comparing the key
/// detects that the page has been remapped.
#[inline(always)]
pub(crate) fn destination(
    cpu: &mut Cpu,
    rip: u64,
    from: *const BasicBlock,
    link: usize,
) -> Option<*const BasicBlock> {
    let key = cpu.block_key_at(rip)?;
    // SAFETY: callers pass a block of the cache, which is not cleared while a chain runs.
    let last = unsafe { &(&(*from).links)[link] };
    let guess = last.get();
    // SAFETY: as in `follow`.
    if !guess.is_null() && unsafe { (*guess).key == key && (*guess).valid.get() } {
        return Some(guess);
    }
    let block = cpu.code().blocks.find_fast(key)?;
    last.set(block);
    Some(block)
}

/// Enters `block` if it is known; otherwise returns to the run loop at `rip`.
pub(crate) fn enter_or_exit(
    cpu: &mut Cpu,
    block: Option<*const BasicBlock>,
    rip: u64,
) -> BlockFlow {
    match block {
        Some(block) => enter(cpu, block, rip),
        None => {
            cpu.rip = rip;
            BlockFlow::Block
        }
    }
}

/// A direct branch to another page in 64-bit mode.
#[inline(always)]
fn leave_page(cpu: &mut Cpu, at: OpPtr) -> BlockFlow {
    let rip = cpu.regs[slot::RIP].wrapping_add(at.imm);
    transfer(cpu, rip, cpu.block, 1)
}

/// Terminates a block at the end of its page. In 64-bit mode, continues directly in the next page
/// if possible.
pub(crate) extern "sysv64-unwind" fn end_of_page(cpu: &mut Cpu, at: OpPtr) -> BlockFlow {
    let rip = cpu.regs[slot::RIP].wrapping_add(at.imm);
    if cpu.mode.bits == 64 {
        return transfer(cpu, rip, cpu.block, 0);
    }
    cpu.rip = cpu.mode.wrap(rip);
    BlockFlow::Block
}

/// `jmp` within the page.
pub(crate) extern "sysv64-unwind" fn jmp_near(cpu: &mut Cpu, at: OpPtr) -> BlockFlow {
    follow(cpu, at, 1)
}

/// `jmp` to another page.
pub(crate) extern "sysv64-unwind" fn jmp_far(cpu: &mut Cpu, at: OpPtr) -> BlockFlow {
    leave_page(cpu, at)
}

/// Continues after a conditional branch that is not taken. `at.disp` holds that address relative to
/// the block's start.
#[inline(always)]
fn fall_through(cpu: &mut Cpu, at: OpPtr) -> BlockFlow {
    let rip = cpu.regs[slot::RIP].wrapping_add(at.disp as u64);
    if rip & !(PAGE_SIZE - 1) != cpu.code_page {
        return transfer(cpu, rip, cpu.block, 0);
    }
    // SAFETY: `block` is the block being executed.
    let next = unsafe { (*cpu.block).links[0].get() };
    // SAFETY: as in `follow`.
    if !next.is_null() && unsafe { (*next).valid.get() } {
        return enter(cpu, next, rip);
    }
    cpu.rip = rip;
    cpu.link = Some(0);
    BlockFlow::Block
}

/// Counts the edge of a conditional branch if the coverage scope includes the current code. If the edge is
/// watched, completes the branch, stops the CPU and returns true.
#[cold]
fn record_edge(cpu: &mut Cpu, at: OpPtr, taken: bool) -> bool {
    let [next_rip, target] =
        [at.disp as u64, at.imm].map(|it| cpu.regs[slot::RIP].wrapping_add(it));
    // SAFETY: `block` is the block being executed.
    let (block, is_user) = (unsafe { &*cpu.block }, cpu.cpl == 3);
    let edge = cpu.code().edges.edge_of(block).filter(|_| is_user);
    let counters = cpu.code().jit.store().coverage().locate(is_user, edge);
    if let Some(index) = counters.index(next_rip, target.wrapping_sub(next_rip)) {
        // SAFETY: the coverage map has a counter for every index, and lives as long as the code
        // being executed.
        let counter = unsafe { &*cpu.coverage_counters.add(index + usize::from(taken)) };
        counter.store(
            counter.load(Ordering::Relaxed).wrapping_add(1),
            Ordering::Relaxed,
        );
    }
    let edges = &mut cpu.code().edges;
    let Some(edge) = edge
        .map(|edge| edge + u32::from(taken))
        .filter(|edge| edges.is_watched(*edge))
    else {
        return false;
    };
    edges.hit = Some(edge);
    (cpu.rip, cpu.stop) = (if taken { target } else { next_rip }, true);
    true
}

#[inline(always)]
fn take_branch<const NEAR: bool>(cpu: &mut Cpu, at: OpPtr, taken: bool) -> BlockFlow {
    if !cpu.coverage_counters.is_null() && record_edge(cpu, at, taken) {
        return BlockFlow::Block;
    }
    if !taken {
        fall_through(cpu, at)
    } else if NEAR {
        follow(cpu, at, 1)
    } else {
        leave_page(cpu, at)
    }
}

/// `jcc` with condition `C`.
pub(crate) extern "sysv64-unwind" fn jcc<const C: u8, const NEAR: bool>(
    cpu: &mut Cpu,
    at: OpPtr,
) -> BlockFlow {
    let taken = cpu.lazy.condition(C);
    take_branch::<NEAR>(cpu, at, taken)
}

#[inline(always)]
fn compare<const C: u8, T: OperandInt>(a: T, b: T, r: T) -> bool {
    let base = match C >> 1 {
        0 => ((a ^ b) & (a ^ r)).wide() >> T::TOP & 1 != 0,
        1 => a < b,
        2 => a == b,
        3 => a <= b,
        4 => r.sign() < 0,
        5 => (r.wide() as u8).count_ones().is_multiple_of(2),
        6 => a.sign() < b.sign(),
        _ => a.sign() <= b.sign(),
    };
    base != (C & 1 != 0)
}

#[inline(always)]
fn cmp_jcc<const C: u8, const NEAR: bool, T: OperandInt>(
    cpu: &mut Cpu,
    at: OpPtr,
    a: T,
    b: T,
) -> BlockFlow {
    let r = T::low(a.wide().wrapping_sub(b.wide()));
    cpu.lazy = LazyFlags::subtracted(r, b);
    take_branch::<NEAR>(cpu, at, compare::<C, T>(a, b, r))
}

/// `cmp reg, reg` and `jcc`.
pub(crate) extern "sysv64-unwind" fn cmp_rr_jcc<const C: u8, const NEAR: bool, T: OperandInt>(
    cpu: &mut Cpu,
    at: OpPtr,
) -> BlockFlow {
    let (a, b) = (cpu.reg::<T>(at.dst), cpu.reg::<T>(at.src));
    cmp_jcc::<C, NEAR, T>(cpu, at, a, b)
}

/// `cmp reg, imm` and `jcc`. The immediate is stored in the op's unused memory operand fields.
pub(crate) extern "sysv64-unwind" fn cmp_ri_jcc<const C: u8, const NEAR: bool, T: OperandInt>(
    cpu: &mut Cpu,
    at: OpPtr,
) -> BlockFlow {
    let a = cpu.reg::<T>(at.dst);
    let b = T::low(at.fused_imm() as u64);
    cmp_jcc::<C, NEAR, T>(cpu, at, a, b)
}

#[inline(always)]
fn test_jcc<const C: u8, const NEAR: bool, T: OperandInt>(
    cpu: &mut Cpu,
    at: OpPtr,
    r: T,
) -> BlockFlow {
    cpu.lazy = LazyFlags::logic(r);
    let base = match C >> 1 {
        0 | 1 => false,
        2 | 3 => r.wide() == 0,
        4 | 6 => r.sign() < 0,
        5 => (r.wide() as u8).count_ones().is_multiple_of(2),
        _ => r.sign() <= 0,
    };
    take_branch::<NEAR>(cpu, at, base != (C & 1 != 0))
}

/// `test reg, reg` and `jcc`.
pub(crate) extern "sysv64-unwind" fn test_rr_jcc<const C: u8, const NEAR: bool, T: OperandInt>(
    cpu: &mut Cpu,
    at: OpPtr,
) -> BlockFlow {
    let r = cpu.reg::<T>(at.dst) & cpu.reg::<T>(at.src);
    test_jcc::<C, NEAR, T>(cpu, at, r)
}

/// `test reg, imm` and `jcc`.
pub(crate) extern "sysv64-unwind" fn test_ri_jcc<const C: u8, const NEAR: bool, T: OperandInt>(
    cpu: &mut Cpu,
    at: OpPtr,
) -> BlockFlow {
    let r = cpu.reg::<T>(at.dst) & T::low(at.fused_imm() as u64);
    test_jcc::<C, NEAR, T>(cpu, at, r)
}

/// Pushes the return address in 64-bit mode.
macro_rules! push_return {
    ($cpu:ident, $at:ident, $path:ident, $slow:expr) => {{
        let back = $cpu.regs[slot::RIP].wrapping_add(u64::from($at.at) + u64::from($at.len));
        let rsp = $cpu.reg::<u64>(RSP).wrapping_sub(8);
        access!(
            $cpu,
            $at,
            $path,
            $slow,
            $cpu.store_stack::<$path>(rsp, back)
        );
        $cpu.set_reg(RSP, rsp);
    }};
}

/// Returns to the run loop at `$rip` if the branch's slow path asked to end the block.
macro_rules! stop_if_asked {
    ($cpu:ident, $path:ident, $rip:expr) => {
        if $path::SLOW && $cpu.exit_block {
            $cpu.exit_block = false;
            $cpu.rip = $rip;
            // Update the current code page as the non-stopping branch would, because whether it
            // stops can depend on what is compiled.
            $cpu.block_key_at($rip);
            return BlockFlow::Block;
        }
    };
}

/// `call` within the page, 64-bit mode.
pub(crate) extern "sysv64-unwind" fn call_near<P: AccessPath>(
    cpu: &mut Cpu,
    at: OpPtr,
) -> BlockFlow {
    push_return!(cpu, at, P, call_near::<SlowAccess>);
    stop_if_asked!(cpu, P, cpu.regs[slot::RIP].wrapping_add(at.imm));
    follow(cpu, at, 1)
}

/// `call` to another page, 64-bit mode.
pub(crate) extern "sysv64-unwind" fn call_far<P: AccessPath>(
    cpu: &mut Cpu,
    at: OpPtr,
) -> BlockFlow {
    push_return!(cpu, at, P, call_far::<SlowAccess>);
    stop_if_asked!(cpu, P, cpu.regs[slot::RIP].wrapping_add(at.imm));
    leave_page(cpu, at)
}

/// Checks the target of an indirect branch in 64-bit mode: #GP(0) on the branch itself if it is not
/// canonical.
macro_rules! check_target {
    ($cpu:ident, $at:ident, $rip:expr) => {
        if !crate::mmu::is_canonical($rip) {
            $cpu.rest = $at.rest;
            $cpu.raise_gp();
            return crate::op::fault($cpu, $at);
        }
    };
}

/// `jmp reg`, 64-bit mode.
pub(crate) extern "sysv64-unwind" fn jmp_r(cpu: &mut Cpu, at: OpPtr) -> BlockFlow {
    let rip = cpu.reg::<u64>(at.src);
    check_target!(cpu, at, rip);
    transfer(cpu, rip, cpu.block, 1)
}

/// `jmp mem`, 64-bit mode.
pub(crate) extern "sysv64-unwind" fn jmp_m<A: AddressMode, P: AccessPath>(
    cpu: &mut Cpu,
    at: OpPtr,
) -> BlockFlow {
    let linear = A::linear(cpu, at);
    let rip: u64 = access!(
        cpu,
        at,
        P,
        jmp_m::<AnyAddress, SlowAccess>,
        cpu.load::<u64, P>(linear)
    );
    check_target!(cpu, at, rip);
    stop_if_asked!(cpu, P, rip);
    transfer(cpu, rip, cpu.block, 1)
}

/// Calls `rip` in 64-bit mode. Intel CPUs write the return address before they check the target, so
/// it is in memory below the stack pointer when a non-canonical target raises #GP(0).
macro_rules! call_to {
    ($cpu:ident, $at:ident, $path:ident, $slow:expr, $rip:expr) => {
        let rsp = $cpu.reg::<u64>(RSP);
        push_return!($cpu, $at, $path, $slow);
        if !crate::mmu::is_canonical($rip) {
            $cpu.set_reg(RSP, rsp);
        }
        check_target!($cpu, $at, $rip);
        stop_if_asked!($cpu, $path, $rip);
        return transfer($cpu, $rip, $cpu.block, 1);
    };
}

/// `call reg`, 64-bit mode.
pub(crate) extern "sysv64-unwind" fn call_r<P: AccessPath>(cpu: &mut Cpu, at: OpPtr) -> BlockFlow {
    let rip = cpu.reg::<u64>(at.src);
    call_to!(cpu, at, P, call_r::<SlowAccess>, rip);
}

/// `call mem`, 64-bit mode.
pub(crate) extern "sysv64-unwind" fn call_m<A: AddressMode, P: AccessPath>(
    cpu: &mut Cpu,
    at: OpPtr,
) -> BlockFlow {
    let linear = A::linear(cpu, at);
    let rip: u64 = access!(
        cpu,
        at,
        P,
        call_m::<AnyAddress, SlowAccess>,
        cpu.load::<u64, P>(linear)
    );
    call_to!(cpu, at, P, call_m::<AnyAddress, SlowAccess>, rip);
}

/// `ret` and `ret imm16`, 64-bit mode.
pub(crate) extern "sysv64-unwind" fn ret<P: AccessPath>(cpu: &mut Cpu, at: OpPtr) -> BlockFlow {
    let rsp = cpu.reg::<u64>(RSP);
    let rip: u64 = access!(cpu, at, P, ret::<SlowAccess>, cpu.load_stack::<P>(rsp));
    check_target!(cpu, at, rip);
    cpu.set_reg(RSP, rsp.wrapping_add(8).wrapping_add(at.imm));
    stop_if_asked!(cpu, P, rip);
    transfer(cpu, rip, cpu.block, 1)
}

impl Cpu {
    /// The linear address of an instruction pointer.
    #[inline(always)]
    pub(crate) fn code_linear(&self, rip: u64) -> u64 {
        self.wrap_linear(rip.wrapping_add(self.regs[slot::SEGMENTS + seg::CS]))
    }
}
