//! What instructions do.
//!
//! The files with generic handlers (`alu`, `data`, `control`, `shift`, `bits`) hold what is
//! executed all the time: every operand form has a function of its own. The others hold what is
//! executed from the decoded form of the instruction, which they look at each time.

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

/// How an instruction ends that is executed from its decoded form.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum InsnOutcome {
    /// Go on with the next instruction.
    Next,
    /// Go on with the next instruction, but not within this block: the mode, the privileges, the
    /// flags that the run loop watches or the time left may have changed.
    Sync,
    /// Go on at this instruction pointer.
    Jump(u64),
    /// Not finished: the same instruction goes on later. It has not retired.
    Restart,
    /// Not finished, but what was done counts as an instruction: the same instruction goes on.
    Repeat,
    /// HLT.
    Halt,
}

/// What executes an instruction from its decoded form.
pub(crate) type DecodedFn = fn(&mut Cpu, &DecodedInsn) -> ExecResult<InsnOutcome>;

/// Executes an instruction from its decoded form.
pub(crate) extern "sysv64-unwind" fn execute_decoded(cpu: &mut Cpu, at: OpPtr) -> BlockFlow {
    cpu.rest = at.rest;
    cpu.next_is_specialized = at.next_is_specialized();
    // SAFETY: lowering puts the address of a `DecodedInsn` of the same block here, which lives as long.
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
    /// A repeated instruction has done some of its iterations: whatever comes before the next one finds RF
    /// set (Intel SDM vol. 3, 18.3.1.1).
    fn interrupt_repetition(&mut self) {
        self.rflags |= crate::flags::RF;
        self.update_needs_checks();
    }
}

/// Ends a block that has no branch: the next one starts behind it.
pub(crate) extern "sysv64-unwind" fn end(cpu: &mut Cpu, at: OpPtr) -> BlockFlow {
    control::follow(cpu, at, 0)
}

/// Ends a block that was cut short to a given number of instructions; `rest` says how many of its
/// instructions were not executed.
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
