//! The code of what x86-64-v3 has beyond x86-64-v2: the host's own instructions, on registers of its own.
//!
//! Vector registers are loaded and stored for each instruction, as the guest's are in the CPU. Their upper
//! halves lie apart from the lower ones there.

use dynasmrt::DynasmApi;
use iced_x86::{Encoder, Instruction, Mnemonic, Register};

use super::access::Access;
use super::emit::{Emitter, R11, RAX, RCX, RDX, asm};
use super::field;
use super::running::Part;
use crate::cpu::gpr;
use crate::flags::{self, CF, SF, ZF};
use crate::hosted::{Effects, Needs, Operand, host_has_them, put_memory_at};
use crate::lower::{self, is_hosted};
use crate::op::Op;

/// An instruction of the host, and what it does.
#[derive(Clone, Copy)]
pub(super) struct HostedOp {
    effects: Effects,
    /// The instruction on registers of the host, with its memory operand at RAX.
    instruction: Instruction,
    /// What an operation has of the memory operand.
    memory: Option<Op>,
}

/// Whether there are only two kinds of flags: those that stay and those that are replaced as a whole.
const ALL_OR_NONE: [u64; 2] = [0, flags::ARITHMETIC];

impl HostedOp {
    /// The code of an instruction; `None` if its handler does it.
    pub(super) fn of(ins: &Instruction) -> Option<Self> {
        if !is_hosted(ins) || !host_has_them() {
            return None;
        }
        let (effects, mut instruction) = Effects::of(ins)?;
        let in_memory = effects.operands.contains(&Operand::Memory);
        let can_be = !in_memory || effects.bytes.is_power_of_two() && effects.bytes <= 32;
        if !can_be || !ALL_OR_NONE.contains(&effects.flags.0) {
            return None;
        }
        let memory = match in_memory {
            true => Some(lower::memory_operand(ins)?),
            false => None,
        };
        for (position, operand) in (0..).zip(effects.operands) {
            if let Operand::General(_) = operand {
                let register = instruction.op_register(position.into());
                let first = register - register.number() as u32;
                instruction.set_op_register(
                    position.into(),
                    first + u32::from(general(&effects, position)),
                );
            }
        }
        put_memory_at(&mut instruction, Register::RAX);
        Some(Self {
            effects,
            instruction,
            memory,
        })
    }

    /// Whether it replaces all arithmetic flags.
    pub(super) fn sets_flags(&self) -> bool {
        self.effects.flags.0 != 0
    }

    /// The general registers that it may change, a bit for each.
    pub(super) fn changed_registers(&self) -> u16 {
        let operands = (0..).zip(self.effects.operands);
        operands.fold(0, |changed, (position, operand)| match operand {
            Operand::General(number) if self.effects.written >> position & 1 != 0 => {
                changed | 1 << number
            }
            _ => changed,
        })
    }

    /// The instruction's bytes.
    fn code(&self) -> Vec<u8> {
        let mut encoder = Encoder::new(64);
        let encoded = encoder.encode(&self.instruction, 0);
        encoded.expect("an instruction that was decoded can be encoded with other registers");
        encoder.take_buffer()
    }

    /// Whether operand `position` is a whole YMM register.
    fn is_wide(&self, position: u8) -> bool {
        self.instruction.op_register(position.into()).is_ymm()
    }
}

impl Emitter<'_> {
    pub(super) fn hosted(&mut self, index: usize, op: &HostedOp, flags: bool) {
        let effects = &op.effects;
        match effects.needs {
            Needs::Avx => self.need(index, Part::Avx),
            Needs::Sse => {
                self.need(index, Part::V3);
                self.need(index, Part::Sse);
            }
            Needs::Nothing => self.need(index, Part::V3),
        }
        if effects.floats {
            self.prefer(index, Part::Floats);
        }
        if let Some(memory) = &op.memory {
            self.address(memory, true);
            let access = if effects.reads_memory {
                Access::Read
            } else {
                Access::Write
            };
            self.translate_vector(index, access, effects.bytes.into(), effects.aligned);
        }
        self.load_operands(op);
        self.asm.extend(&op.code());
        self.store_operands(op);
        if flags && op.sets_flags() {
            self.hosted_flags(op);
        }
        if (0..4).any(|position| op.is_wide(position)) {
            // Or the SSE instructions that follow would be slow.
            asm!(self, vzeroupper);
        }
    }

    fn load_operands(&mut self, op: &HostedOp) {
        for (position, operand) in (0..).zip(op.effects.operands) {
            if op.effects.read >> position & 1 == 0 {
                continue;
            }
            match operand {
                Operand::Vector(number) => {
                    let (low, high) = (field::xmm(number), field::ymm_high(number));
                    asm!(self, vmovdqu Rx(position), [rdi + low]);
                    if op.is_wide(position) {
                        asm!(self, vinsertf128 Ry(position), Ry(position), [rdi + high], 1);
                    }
                }
                Operand::General(number) => self.get(general(&op.effects, position), number * 8, 8),
                Operand::Memory | Operand::None => {}
            }
        }
        if op.instruction.mnemonic() == Mnemonic::Mulx {
            self.get(RDX, gpr::RDX as u8 * 8, 8);
        }
    }

    /// The first operand of MULX wins if both results go to the same register. Flags stay as they are.
    fn store_operands(&mut self, op: &HostedOp) {
        for (position, operand) in (0..4).zip(op.effects.operands).rev() {
            if op.effects.written >> position & 1 == 0 {
                continue;
            }
            match operand {
                Operand::Vector(number) => {
                    let (low, high) = (field::xmm(number), field::ymm_high(number));
                    asm!(self, vmovdqu[rdi + low], Rx(position));
                    // What has no VEX prefix leaves the upper half alone, and all others clear or set it.
                    if op.effects.needs == Needs::Avx {
                        asm!(self, vextractf128[rdi + high], Ry(position), 1);
                    }
                }
                Operand::General(number) => self.put(number * 8, general(&op.effects, position), 8),
                Operand::Memory | Operand::None => {}
            }
        }
    }

    /// Stores the flags that the host's are.
    fn hosted_flags(&mut self, op: &HostedOp) {
        match op.effects.needs {
            // What instructions of BMI leave undefined is clear.
            Needs::Nothing => self.take_only(CF | ZF | op.effects.flags.1 & SF),
            _ => self.take_flags(),
        }
    }
}

/// The host's register for general operand `position`. An instruction that has three has none in memory at
/// RAX.
fn general(effects: &Effects, position: u8) -> u8 {
    let before = effects.operands[..position.into()].iter();
    [RCX, R11, RAX][before
        .filter(|operand| matches!(operand, Operand::General(_)))
        .count()]
}
