//! The same instructions for hosts that have only x86-64-v2, with the same results to the last bit.
//!
//! Most of AVX is an instruction of SSE on each half (`halves`). The rest is computed in integers, as Intel
//! SDM vol. 2 describes each instruction.

mod cipher;
mod elements;
mod float;
mod general;
mod lanes;
mod number;
pub(crate) mod sha;
#[cfg(test)]
mod tests;

use iced_x86::{Instruction, OpKind};

use super::{InsnEffects, NativeFrame, NativeOperand, RequiredFeature, Vector};
use lanes::PerLaneSse;

/// What computes the first operand of an instruction.
type SoftFn = fn(&mut SoftOperands<'_>) -> Vector;

/// How an instruction is executed without the host's own.
#[derive(Debug, Clone, Copy)]
pub(super) enum SoftImpl {
    /// By instructions of SSE.
    PerLane(PerLaneSse),
    /// By a function.
    Function(SoftFn),
}

/// An instruction that is being executed.
pub(super) struct SoftOperands<'a> {
    ins: &'a Instruction,
    /// The operands by their position, wherever they come from, extended by zeros.
    of: [Vector; 4],
    /// The position of the last one that is no immediate.
    last: usize,
    /// The bytes of the longest one.
    bytes: usize,
    frame: &'a mut NativeFrame,
}

impl SoftOperands<'_> {
    fn immediate(&self) -> usize {
        self.ins.immediate8().into()
    }

    /// A vector as long as the longest operand, of elements of `size` bytes.
    fn each(&self, size: usize, element: impl FnMut(usize) -> u64) -> Vector {
        vector(size, (0..self.bytes / size).map(element))
    }

    /// Element `index` of `size` bytes of the operand at a position.
    fn get(&self, position: usize, size: usize, index: usize) -> u64 {
        let bit = 8 * size * index;
        self.of[position][bit / 64] >> (bit % 64) & ones(8 * size)
    }
}

/// A vector that begins with these elements of `size` bytes.
fn vector(size: usize, elements: impl Iterator<Item = u64>) -> Vector {
    let mut vector = [0; 4];
    for (bit, element) in (0..).step_by(8 * size).zip(elements) {
        vector[bit / 64] |= (element & ones(8 * size)) << (bit % 64);
    }
    vector
}

/// The lowest so many bits, or all.
fn ones(bits: usize) -> u64 {
    !u64::MAX.unbounded_shl(bits as u32)
}

impl SoftImpl {
    /// None if it is not one that hosts execute.
    pub(super) fn of(ins: &Instruction) -> Option<Self> {
        let kinds = [general::of, cipher::of, sha::of, elements::of, float::of];
        let own = kinds.into_iter().find_map(|of| of(ins));
        own.map(Self::Function)
            .or_else(|| PerLaneSse::of(ins).map(Self::PerLane))
    }

    /// Leaves in a frame what a stub would.
    pub(super) fn run(&self, ins: &Instruction, effects: &InsnEffects, frame: &mut NativeFrame) {
        let (mut of, mut last, mut bytes) = ([[0; 4]; 4], 0, 0);
        for (position, operand) in effects.operands.iter().enumerate() {
            let size = size_of_operand(ins, position);
            let whole = match operand {
                NativeOperand::None => continue,
                NativeOperand::Vector(_) => frame.vectors[position],
                NativeOperand::General(_) => [frame.general[position], 0, 0, 0],
                NativeOperand::Memory => vector(1, frame.memory.into_iter().map(u64::from)),
            };
            (of[position], last, bytes) = (lowest(size, whole), position, bytes.max(size));
        }
        let mut values = SoftOperands {
            ins,
            of,
            last,
            bytes,
            frame,
        };
        let result = match self {
            Self::PerLane(halves) => halves.run(&mut values),
            Self::Function(compute) => compute(&mut values),
        };
        let size = size_of_operand(ins, 0);
        let result = lowest(size, result);
        match effects.operands[0] {
            NativeOperand::Vector(_) if effects.needs == RequiredFeature::Sse => {
                frame.vectors[0][..2].copy_from_slice(&result[..2])
            }
            NativeOperand::Vector(_) => frame.vectors[0] = result,
            NativeOperand::General(_) if size == 2 => {
                frame.general[0] = frame.general[0] & !0xffff | result[0]
            }
            NativeOperand::General(_) => frame.general[0] = result[0],
            NativeOperand::Memory | NativeOperand::None => frame
                .memory
                .copy_from_slice(result.map(u64::to_le_bytes).as_flattened()),
        }
    }
}

/// In bytes.
fn size_of_operand(ins: &Instruction, position: usize) -> usize {
    match ins.op_kind(position as u32) {
        OpKind::Memory => ins.memory_size().size(),
        _ => ins.op_register(position as u32).size(),
    }
}

/// The lowest so many bytes of a vector.
fn lowest(bytes: usize, vector: Vector) -> Vector {
    std::array::from_fn(|quad| vector[quad] & ones(8 * bytes.saturating_sub(8 * quad)))
}
