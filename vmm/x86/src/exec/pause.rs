//! Preemption points before atomic instructions and futex calls in user code.
//!
//! The outcome of concurrent code, with or without locks, depends on the order of its atomic
//! instructions, so these are the most useful places for the vCPU scheduler to switch. When
//! preemption points are enabled, the block builder inserts a pause op before each such
//! instruction.

use iced_x86::{Instruction, Mnemonic, OpKind};

use crate::cpu::{Cpu, gpr};
use crate::mode::CpuMode;
use crate::op::{BlockFlow, Op, OpPtr, next, plain};

/// The numbers of Linux's system calls `futex`, `futex_waitv`, `futex_wake`, `futex_wait` and
/// `futex_requeue`.
const FUTEX: [u32; 5] = [202, 449, 454, 455, 456];

/// Returns the pause op to insert before `ins`, if preemption points are enabled and `ins` is
/// atomic or a SYSCALL.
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

/// Exits the block before the next instruction if a pause was requested and the CPU is in user
/// mode.
extern "sysv64-unwind" fn pause(cpu: &mut Cpu, at: OpPtr) -> BlockFlow {
    if !cpu.pause_on_atomics || cpu.cpl != 3 {
        return next(cpu, at);
    }
    cpu.exit_block = false;
    cpu.rip = cpu.rip_at(at);
    cpu.budget += i64::from(at.rest);
    BlockFlow::Pause
}
