//! JIT code generation for x86-64-v3 instructions. Each becomes the same host instruction, on [the
//! same vector registers](super::vectors).

use iced_x86::{Encoder, Instruction, Mnemonic, Register};

use super::access::{MemAccess, MemOperand};
use super::emit::{Emitter, R11, RAX, RCX, RDX};
use super::state::JitFeature;
use crate::cpu::gpr;
use crate::flags::{self, CF, SF, ZF};
use crate::lower::{self, is_native};
use crate::native::{InsnEffects, NativeOperand, RequiredFeature, host_has, set_memory_base};

/// An x86-64-v3 instruction that JIT code executes natively.
#[derive(Clone, Copy)]
pub(super) struct NativeOp {
    effects: InsnEffects,
    /// The instruction rewritten to host registers, with its memory operand at RAX.
    instruction: Instruction,
    /// The memory operand, if any.
    pub mem: Option<MemOperand>,
}

/// The supported sets of changed flags: none, or all arithmetic flags.
const ALL_OR_NONE: [u64; 2] = [0, flags::ARITHMETIC];

impl NativeOp {
    /// Prepares an instruction, or returns `None` if it stays with the interpreter.
    pub(super) fn of(ins: &Instruction) -> Option<Self> {
        if !is_native(ins) || !host_has(ins) {
            return None;
        }
        let (effects, mut instruction) = InsnEffects::of(ins)?;
        let in_memory = effects.operands.contains(&NativeOperand::Memory);
        let can_be = !in_memory || effects.bytes.is_power_of_two() && effects.bytes <= 32;
        if !can_be || !ALL_OR_NONE.contains(&effects.flags.0) {
            return None;
        }
        let access = if effects.reads_memory {
            MemAccess::Read
        } else {
            MemAccess::Write
        };
        let mem = match in_memory {
            true => Some(MemOperand {
                is_aligned: effects.aligned && effects.bytes >= 16,
                ..MemOperand::new(lower::memory_operand(ins)?, access, effects.bytes.into())
            }),
            false => None,
        };
        for (position, operand) in (0..).zip(effects.operands) {
            if let NativeOperand::Vector(_) = operand {
                instruction.set_op_register(position.into(), ins.op_register(position.into()));
            } else if let NativeOperand::General(_) = operand {
                let register = instruction.op_register(position.into());
                let first = register - register.number() as u32;
                instruction.set_op_register(
                    position.into(),
                    first + u32::from(general(&effects, position)),
                );
            }
        }
        set_memory_base(&mut instruction, Register::RAX);
        Some(Self {
            effects,
            instruction,
            mem,
        })
    }

    /// Whether the instruction overwrites all arithmetic flags.
    pub(super) fn sets_flags(&self) -> bool {
        self.effects.flags.0 != 0
    }

    /// Whether the instruction uses no vector state, so that it needs only [`JitFeature::V3`].
    pub(super) fn is_general(&self) -> bool {
        matches!(self.effects.needs, RequiredFeature::Nothing) && !self.effects.floats
    }

    /// One bit per general register that the instruction may change.
    pub(super) fn changed_registers(&self) -> u16 {
        let operands = (0..).zip(self.effects.operands);
        operands.fold(0, |changed, (position, operand)| match operand {
            NativeOperand::General(number) if self.effects.written >> position & 1 != 0 => {
                changed | 1 << number
            }
            _ => changed,
        })
    }

    /// The instruction's bytes.
    fn code(&self) -> Vec<u8> {
        let mut encoder = Encoder::new(64);
        let encoded = encoder.encode(&self.instruction, 0);
        encoded.expect("a decoded instruction can be re-encoded with other registers");
        encoder.take_buffer()
    }
}

impl Emitter<'_> {
    pub(super) fn native(&mut self, index: usize, op: &NativeOp, flags: bool) {
        let effects = &op.effects;
        match effects.needs {
            RequiredFeature::Avx => self.require(index, JitFeature::Ymm),
            RequiredFeature::Sse => {
                self.require(index, JitFeature::V3);
                self.require(index, JitFeature::Xmm);
            }
            RequiredFeature::Nothing => self.require(index, JitFeature::V3),
        }
        if effects.floats {
            self.require_or_retry(index, JitFeature::Floats);
        }
        if let Some(mem) = op.mem {
            self.load_host_address(index, mem);
        }
        self.load_operands(op);
        self.asm.extend(&op.code());
        self.store_operands(op);
        if flags && op.sets_flags() {
            self.native_flags(op);
        }
    }

    fn load_operands(&mut self, op: &NativeOp) {
        for (position, operand) in (0..).zip(op.effects.operands) {
            if let NativeOperand::General(number) = operand
                && op.effects.read >> position & 1 != 0
            {
                self.get(general(&op.effects, position), number * 8, 8);
            }
        }
        if op.instruction.mnemonic() == Mnemonic::Mulx {
            self.get(RDX, gpr::RDX as u8 * 8, 8);
        }
    }

    /// Stores the results to general registers, preserving the flags. The first operand of MULX
    /// wins if both results go to the same register.
    fn store_operands(&mut self, op: &NativeOp) {
        for (position, operand) in (0..4).zip(op.effects.operands).rev() {
            if let NativeOperand::General(number) = operand
                && op.effects.written >> position & 1 != 0
            {
                self.put(number * 8, general(&op.effects, position), 8);
            }
        }
    }

    /// Captures the flags after a native instruction.
    fn native_flags(&mut self, op: &NativeOp) {
        match op.effects.needs {
            // Clear the flags that BMI instructions leave undefined.
            RequiredFeature::Nothing => self.capture_only(CF | ZF | op.effects.flags.1 & SF),
            _ => self.capture_flags(),
        }
    }
}

/// The host register for general operand `position`. The third one is RAX, which is free because an
/// instruction with three register operands has no memory operand.
fn general(effects: &InsnEffects, position: u8) -> u8 {
    let before = effects.operands[..position.into()].iter();
    [RCX, R11, RAX][before
        .filter(|operand| matches!(operand, NativeOperand::General(_)))
        .count()]
}
