//! Stops in front of atomic instructions of programs, and of their calls of futex.
//!
//! Threads that share memory without locks, and those that take them, differ in what they do by the order of
//! their atomic instructions. So that is where another order is worth trying. Where it is wanted, an
//! operation of its own stands in front of each of them.

use iced_x86::{Instruction, Mnemonic, OpKind};

use crate::cpu::{Cpu, gpr};
use crate::mode::CpuMode;
use crate::op::{BlockFlow, Op, OpPtr, next, plain};

/// The numbers of Linux's system calls `futex`, `futex_waitv`, `futex_wake`, `futex_wait` and
/// `futex_requeue`.
const FUTEX: [u32; 5] = [202, 449, 454, 455, 456];

/// What stands in front of an instruction, if it may be such a one and pauses are wanted.
pub(crate) fn pause_op(ins: &Instruction, mode: CpuMode) -> Option<Op> {
    // XCHG with memory is locked without the prefix (Intel SDM vol. 3, 9.1.2.1).
    let exchanges = ins.mnemonic() == Mnemonic::Xchg
        && (0..2).any(|operand| ins.op_kind(operand) == OpKind::Memory);
    let handler = match ins.mnemonic() {
        Mnemonic::Syscall => pause_if_futex,
        _ if ins.has_lock_prefix() || exchanges => pause,
        _ => return None,
    };
    (mode.pauses && mode.bits == 64).then(|| Op {
        at: ins.ip() as u16,
        ..plain(handler)
    })
}

extern "sysv64-unwind" fn pause_if_futex(cpu: &mut Cpu, at: OpPtr) -> BlockFlow {
    match FUTEX.contains(&(cpu.regs[gpr::RAX] as u32)) {
        true => pause(cpu, at),
        false => next(cpu, at),
    }
}

/// Leaves the block in front of the instruction, if the processor is to pause there.
extern "sysv64-unwind" fn pause(cpu: &mut Cpu, at: OpPtr) -> BlockFlow {
    if !cpu.pause_on_atomics || cpu.cpl != 3 {
        return next(cpu, at);
    }
    cpu.exit_block = false;
    cpu.rip = cpu.rip_at(at);
    cpu.budget += i64::from(at.rest);
    BlockFlow::Pause
}
