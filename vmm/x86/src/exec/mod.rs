//! The interpreter's instruction handlers.
//!
//! Frequent instructions have *specialized* handlers: one monomorphized function per operand form
//! and width, with the operands stored in the op (`alu`, `data`, `control`, `shift`, `bits`). The
//! other modules handle rare instructions, which keep their [`DecodedInsn`] and inspect it on every
//! execution.

pub(crate) mod addr;
pub(crate) mod alu;
mod area;
pub(crate) mod bits;
pub(crate) mod branch;
pub(crate) mod control;
pub(crate) mod data;
mod decoded;
pub(crate) mod far;
pub(crate) mod fpu;
pub(crate) mod integer;
pub(crate) mod muldiv;
pub(crate) mod operand;
pub(crate) mod segment_check;
pub(crate) mod v3;

pub(crate) mod pause;
pub(crate) mod shift;
pub(crate) mod simd;
pub(crate) mod stack;
pub(crate) mod string;
pub(crate) mod syscall;
pub(crate) mod system;

use crate::cpu::Cpu;
use crate::mmu::ExecResult;
use crate::op::{BlockFlow, OpPtr, fault, leave_after, next};
pub(crate) use decoded::{DecodedInsn, InsnData};

/// The outcome of executing a [`DecodedInsn`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum InsnOutcome {
    /// Continue with the next instruction.
    Next,
    /// Continue with the next instruction, but through the run loop: the mode, the privilege level,
    /// the flags that the run loop checks or the remaining budget may have changed.
    Sync,
    /// Continue at this instruction pointer.
    Jump(u64),
    /// The instruction is incomplete and has not retired; it is restarted later.
    Restart,
    /// The instruction is incomplete and is restarted, but this step counts as one retired
    /// instruction.
    Repeat,
    /// HLT.
    Halt,
}

/// The handler of a [`DecodedInsn`].
pub(crate) type DecodedFn = fn(&mut Cpu, &DecodedInsn) -> ExecResult<InsnOutcome>;

/// The op handler that executes a [`DecodedInsn`].
pub(crate) extern "sysv64-unwind" fn execute_decoded(cpu: &mut Cpu, at: OpPtr) -> BlockFlow {
    cpu.rest = at.rest;
    cpu.next_is_specialized = at.next_is_specialized();
    // SAFETY: the block builder stores the address of a `DecodedInsn` here, which lives as long as
    // the block.
    let decoded = unsafe { &*(at.imm as *const DecodedInsn) };
    match (decoded.func)(cpu, decoded) {
        Ok(InsnOutcome::Next) if !cpu.exit_block => next(cpu, at),
        Ok(InsnOutcome::Next | InsnOutcome::Sync) => leave_after(cpu, at),
        Ok(InsnOutcome::Jump(rip)) => {
            leave_after(cpu, at);
            cpu.rip = rip;
            BlockFlow::Block
        }
        Ok(InsnOutcome::Restart) => {
            cpu.exit_block = false;
            cpu.interrupt_repetition();
            cpu.rip = cpu.rip_at(at);
            cpu.budget += i64::from(at.rest);
            BlockFlow::Block
        }
        Ok(InsnOutcome::Repeat) => {
            cpu.exit_block = false;
            cpu.interrupt_repetition();
            cpu.rip = cpu.rip_at(at);
            cpu.budget += i64::from(at.rest) - 1;
            BlockFlow::Block
        }
        Ok(InsnOutcome::Halt) => {
            leave_after(cpu, at);
            BlockFlow::Halt
        }
        Err(crate::mmu::FaultRaised) => fault(cpu, at),
    }
}

impl Cpu {
    /// Sets RF because a repeated instruction is interrupted between iterations (Intel SDM vol. 3,
    /// 18.3.1.1).
    fn interrupt_repetition(&mut self) {
        self.rflags |= crate::flags::RF;
        self.update_needs_checks();
    }
}

/// Terminates a block that does not end with a branch, and falls through to the next block.
pub(crate) extern "sysv64-unwind" fn end(cpu: &mut Cpu, at: OpPtr) -> BlockFlow {
    control::follow(cpu, at, 0)
}

/// Terminates a truncated block. `rest` is the number of its instructions that were not executed.
pub(crate) extern "sysv64-unwind" fn end_truncated(cpu: &mut Cpu, at: OpPtr) -> BlockFlow {
    cpu.rip = cpu.rip_at(at);
    cpu.budget += i64::from(at.rest);
    BlockFlow::Block
}

/// An instruction that the CPU does not implement.
pub(crate) extern "sysv64-unwind" fn unimplemented(cpu: &mut Cpu, at: OpPtr) -> BlockFlow {
    cpu.fault = crate::cpu::PendingFault::Unimplemented(String::new());
    fault(cpu, at)
}
