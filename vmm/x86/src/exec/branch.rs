//! Near branches without a specialized handler: all those outside 64-bit mode, and rare ones such
//! as LOOP.

use iced_x86::{Instruction, Mnemonic, OpKind};

use super::operand::mask;
use super::stack::stack_size;
use super::{DecodedInsn, InsnOutcome};
use crate::cpu::{Cpu, gpr, slot};
use crate::mmu::ExecResult;

impl Cpu {
    /// The target of a direct near branch.
    fn branch_target(&self, ins: &Instruction) -> u64 {
        let target = self.regs[slot::RIP].wrapping_add(ins.near_branch_target());
        match ins.op0_kind() {
            OpKind::NearBranch16 => target & 0xffff,
            OpKind::NearBranch32 => target & 0xffff_ffff,
            _ => target,
        }
    }

    /// The instruction pointer after a decoded instruction.
    pub(crate) fn next_rip(&self, ins: &Instruction) -> u64 {
        self.mode
            .wrap(self.regs[slot::RIP].wrapping_add(ins.next_ip()))
    }

    /// Reads the target of an indirect near branch and checks that it is canonical.
    fn indirect_target(&mut self, ins: &Instruction) -> ExecResult<u64> {
        let target = self.read_operand(ins, 0)?;
        self.check_near(target)
    }

    fn check_near(&mut self, target: u64) -> ExecResult<u64> {
        if self.mode.bits == 64 && !crate::mmu::is_canonical(target) {
            return Err(self.raise_gp());
        }
        Ok(target)
    }
}

/// Jcc outside of 64-bit mode.
pub(crate) fn jcc(cpu: &mut Cpu, ins: &DecodedInsn) -> ExecResult<InsnOutcome> {
    if cpu
        .lazy
        .condition(super::operand::condition(ins.condition_code()))
    {
        return Ok(InsnOutcome::Jump(cpu.branch_target(ins)));
    }
    Ok(InsnOutcome::Sync)
}

/// Near JMP outside of 64-bit mode.
pub(crate) fn jmp(cpu: &mut Cpu, ins: &DecodedInsn) -> ExecResult<InsnOutcome> {
    if ins.is_jmp_short_or_near() {
        return Ok(InsnOutcome::Jump(cpu.branch_target(ins)));
    }
    Ok(InsnOutcome::Jump(cpu.indirect_target(ins)?))
}

/// Near CALL outside of 64-bit mode.
pub(crate) fn call(cpu: &mut Cpu, ins: &DecodedInsn) -> ExecResult<InsnOutcome> {
    let target = if ins.is_call_near() {
        cpu.branch_target(ins)
    } else {
        cpu.indirect_target(ins)?
    };
    let return_address = cpu.next_rip(ins);
    cpu.push(return_address, stack_size(ins))?;
    Ok(InsnOutcome::Jump(target))
}

/// Near RET outside of 64-bit mode, or with an operand size of 16 bits.
pub(crate) fn ret(cpu: &mut Cpu, ins: &DecodedInsn) -> ExecResult<InsnOutcome> {
    let size = match ins.code() {
        iced_x86::Code::Retnw | iced_x86::Code::Retnw_imm16 => 2,
        iced_x86::Code::Retnd | iced_x86::Code::Retnd_imm16 => 4,
        _ => 8,
    };
    let target = cpu.peek(0, size)?;
    let target = cpu.check_near(target)?;
    let extra = if ins.op_count() == 1 {
        u64::from(ins.immediate16())
    } else {
        0
    };
    cpu.set_stack_pointer(cpu.stack_pointer().wrapping_add(size + extra));
    Ok(InsnOutcome::Jump(target))
}

/// LOOP, LOOPE, LOOPNE, JCXZ, JECXZ and JRCXZ.
pub(crate) fn loop_(cpu: &mut Cpu, ins: &DecodedInsn) -> ExecResult<InsnOutcome> {
    use iced_x86::Code::*;
    let width = match ins.code() {
        Jcxz_rel8_16 | Jcxz_rel8_32 | Loop_rel8_16_CX | Loop_rel8_32_CX | Loope_rel8_16_CX
        | Loope_rel8_32_CX | Loopne_rel8_16_CX | Loopne_rel8_32_CX => 2,
        Jecxz_rel8_16 | Jecxz_rel8_32 | Jecxz_rel8_64 | Loop_rel8_16_ECX | Loop_rel8_32_ECX
        | Loop_rel8_64_ECX | Loope_rel8_16_ECX | Loope_rel8_32_ECX | Loope_rel8_64_ECX
        | Loopne_rel8_16_ECX | Loopne_rel8_32_ECX | Loopne_rel8_64_ECX => 4,
        _ => 8,
    };
    let offset = gpr::RCX as u8 * 8;
    let mut count = cpu.regs[gpr::RCX] & mask(width);
    let taken = match ins.mnemonic() {
        Mnemonic::Jcxz | Mnemonic::Jecxz | Mnemonic::Jrcxz => count == 0,
        mnemonic => {
            count = count.wrapping_sub(1) & mask(width);
            match width {
                2 => cpu.set_reg(offset, count as u16),
                4 => cpu.set_reg(offset, count as u32),
                _ => cpu.set_reg(offset, count),
            }
            count != 0
                && match mnemonic {
                    Mnemonic::Loope => cpu.lazy.zf(),
                    Mnemonic::Loopne => !cpu.lazy.zf(),
                    _ => true,
                }
        }
    };
    Ok(if taken {
        InsnOutcome::Jump(cpu.branch_target(ins))
    } else {
        InsnOutcome::Sync
    })
}
