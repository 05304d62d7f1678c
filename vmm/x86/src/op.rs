//! Ops, the interpreter's unit of execution: a handler function together with its pre-decoded
//! operands.

use crate::cpu::{Cpu, slot};
pub(crate) use crate::mmu::{AccessPath, FastAccess, SlowAccess};

/// The reason why a chain of handlers returns to the run loop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum BlockFlow {
    /// `rip` and the budget are exact; find the next block.
    Block,
    /// An exception, or something unimplemented, is described in `Cpu::fault`; `rip` is the
    /// faulting instruction's.
    Fault,
    /// HLT retired.
    Halt,
    /// The CPU paused at a preemption point. `rip` and the budget are those before the atomic
    /// instruction.
    Pause,
}

/// A handler. It executes one op and tail-calls the next op's handler. Optimized builds turn that
/// call into a jump, but correctness does not depend on it: a chain is never longer than one chunk
/// of the budget, which bounds the stack depth.
pub(crate) type OpFn = extern "sysv64-unwind" fn(&mut Cpu, OpPtr) -> BlockFlow;

/// The value of `Op::aux` that marks an op that executes a `DecodedInsn`.
pub(crate) const DECODED: u8 = 0xfe;

/// One decoded instruction, or a fused pair.
///
/// Registers are byte offsets into `Cpu::regs`, so that AH is as easy to reach as RAX.
#[derive(Clone, Copy)]
#[repr(C)]
pub(crate) struct Op {
    /// The handler.
    pub func: OpFn,
    /// Immediate operand, relative branch target, or the address of a `DecodedInsn`.
    pub imm: u64,
    /// Displacement of the memory operand.
    pub disp: i32,
    /// First register operand.
    pub dst: u8,
    /// Second register operand.
    pub src: u8,
    /// Base register of the memory operand, or the slot that always holds zero.
    pub base: u8,
    /// Index register, or the slot that always holds zero.
    pub index: u8,
    /// Shift of the index, 0 to 3.
    pub scale: u8,
    /// The slot of the segment base that applies.
    pub seg: u8,
    /// Address size: 0, 1, 2 for 16, 32 and 64 bits; bit 7 is set if the default or overridden
    /// segment is SS, which decides between #SS and #GP.
    pub asize: u8,
    /// Instructions of the block that are not retired when this one starts.
    pub rest: u8,
    /// Offset of this instruction from the start of the block, in bytes.
    pub at: u16,
    /// Length of this instruction in bytes; of both, in a fused pair.
    pub len: u8,
    /// Handler-specific data, such as a condition code or a shift count.
    pub aux: u8,
}

impl Op {
    /// Whether the op is an instruction with a specialized handler, rather than a `DecodedInsn` or
    /// a synthetic op such as the end of a block.
    pub(crate) fn is_specialized(&self) -> bool {
        self.len != 0 && self.aux != DECODED
    }

    /// The offset of the end of the instruction from the start of the block, in bytes.
    pub(crate) fn end_offset(&self) -> i64 {
        i64::from(self.at) + i64::from(self.len)
    }

    /// The immediate of a fused compare-and-branch, which is stored in the unused `base`, `index`,
    /// `scale` and `seg` fields.
    #[inline(always)]
    pub(crate) fn fused_imm(&self) -> i32 {
        i32::from_le_bytes([self.base, self.index, self.scale, self.seg])
    }

    /// Sets the value that [`Self::fused_imm`] returns.
    pub(crate) fn set_fused_imm(&mut self, value: i32) {
        [self.base, self.index, self.scale, self.seg] = value.to_le_bytes();
    }
}

/// Creates an op without operands.
pub(crate) fn plain(func: OpFn) -> Op {
    Op {
        func,
        imm: 0,
        disp: 0,
        dst: 0,
        src: 0,
        base: slot::ZERO as u8 * 8,
        index: slot::ZERO as u8 * 8,
        scale: 0,
        seg: slot::ZERO as u8 * 8,
        asize: 2,
        rest: 0,
        at: 0,
        len: 0,
        aux: 0,
    }
}

/// A pointer to an op.
///
/// It always points into the ops of a live block or truncated block, at or before the terminator.
#[derive(Clone, Copy)]
#[repr(transparent)]
pub(crate) struct OpPtr(*const Op);

impl OpPtr {
    /// # Safety
    /// `first` must point to ops that end with a terminator and stay allocated while they execute.
    #[inline(always)]
    pub(crate) unsafe fn new(first: *const Op) -> Self {
        Self(first)
    }

    /// The next op. Must not be called on a terminator.
    #[inline(always)]
    fn following(self) -> Self {
        // SAFETY: an op that is not a terminator has a successor in the same allocation.
        Self(unsafe { self.0.add(1) })
    }
}

impl OpPtr {
    /// Whether the next op is an instruction with a specialized handler.
    pub(crate) fn next_is_specialized(self) -> bool {
        self.following().is_specialized()
    }
}

impl std::ops::Deref for OpPtr {
    type Target = Op;

    #[inline(always)]
    fn deref(&self) -> &Op {
        // SAFETY: the invariant of the type.
        unsafe { &*self.0 }
    }
}

/// Runs the op at `at`.
#[inline(always)]
pub(crate) fn dispatch(cpu: &mut Cpu, at: OpPtr) -> BlockFlow {
    (at.func)(cpu, at)
}

/// Continues with the op after `at`.
#[inline(always)]
pub(crate) fn next(cpu: &mut Cpu, at: OpPtr) -> BlockFlow {
    dispatch(cpu, at.following())
}

/// Continues with the next op, unless the slow path asked to end the block.
#[inline(always)]
pub(crate) fn next_after<P: AccessPath>(cpu: &mut Cpu, at: OpPtr) -> BlockFlow {
    if P::SLOW && cpu.exit_block {
        return leave_after(cpu, at);
    }
    next(cpu, at)
}

/// Retires the op at `at` and exits the block.
#[cold]
pub(crate) fn leave_after(cpu: &mut Cpu, at: OpPtr) -> BlockFlow {
    cpu.exit_block = false;
    cpu.rip = cpu.rip_after(at);
    cpu.budget += i64::from(at.rest) - 1;
    if at.rest == 1 && cpu.mode.bits == 64 {
        // Update the current code page as the block's terminator would, because whether the block
        // exits early can depend on what is compiled.
        cpu.block_key_at(cpu.rip);
    }
    BlockFlow::Block
}

/// Restarts the op in its slow handler. Out of line, to keep the fast handler small.
#[cold]
#[inline(never)]
pub(crate) fn slow(cpu: &mut Cpu, at: OpPtr, body: OpFn) -> BlockFlow {
    cpu.rest = at.rest;
    body(cpu, at)
}

/// Ends the block at `at` because of `Cpu::fault`. The op is not retired.
#[cold]
#[inline(never)]
pub(crate) fn fault(cpu: &mut Cpu, at: OpPtr) -> BlockFlow {
    cpu.exit_block = false;
    cpu.fault_is_stack = at.asize & 0x80 != 0;
    cpu.rip = cpu.rip_at(at);
    cpu.budget += i64::from(at.rest);
    BlockFlow::Fault
}

/// Unwraps the result of a memory access. On failure, a fast handler restarts in `$slow` and a slow
/// handler faults.
macro_rules! access {
    ($cpu:ident, $at:ident, $path:ident, $slow:expr, $access:expr) => {
        match $access {
            Ok(value) => value,
            Err(crate::mmu::FaultRaised) => {
                return if $path::SLOW {
                    crate::op::fault($cpu, $at)
                } else {
                    crate::op::slow($cpu, $at, $slow)
                };
            }
        }
    };
}
pub(crate) use access;
