//! Bit-exact software implementation of the x86-64-v3 instructions, for hosts that lack them.
//!
//! Most AVX instructions apply an SSE instruction to each 128-bit lane (`lanes`). The rest are
//! computed in integer arithmetic, following Intel SDM vol. 2.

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

/// Computes the destination operand of an instruction.
type SoftFn = fn(&mut SoftOperands<'_>) -> Vector;

/// The software implementation of an instruction.
#[derive(Debug, Clone, Copy)]
pub(super) enum SoftImpl {
    /// An SSE instruction applied to each 128-bit lane.
    PerLane(PerLaneSse),
    /// A dedicated function.
    Function(SoftFn),
}

/// The operands of the instruction being executed.
pub(super) struct SoftOperands<'a> {
    ins: &'a Instruction,
    /// The operand values by position, zero-extended.
    of: [Vector; 4],
    /// The position of the last operand that is not an immediate.
    last: usize,
    /// The size of the widest operand in bytes.
    bytes: usize,
    frame: &'a mut NativeFrame,
}

impl SoftOperands<'_> {
    fn immediate(&self) -> usize {
        self.ins.immediate8().into()
    }

    /// Builds a vector as wide as the widest operand from elements of `size` bytes.
    fn each(&self, size: usize, element: impl FnMut(usize) -> u64) -> Vector {
        vector(size, (0..self.bytes / size).map(element))
    }

    /// Element `index` of `size` bytes of the operand at a position.
    fn get(&self, position: usize, size: usize, index: usize) -> u64 {
        let bit = 8 * size * index;
        self.of[position][bit / 64] >> (bit % 64) & ones(8 * size)
    }
}

/// Builds a vector from elements of `size` bytes; the remainder is zero.
fn vector(size: usize, elements: impl Iterator<Item = u64>) -> Vector {
    let mut vector = [0; 4];
    for (bit, element) in (0..).step_by(8 * size).zip(elements) {
        vector[bit / 64] |= (element & ones(8 * size)) << (bit % 64);
    }
    vector
}

/// A mask of the low `bits` bits; all ones if `bits` is 64 or more.
fn ones(bits: usize) -> u64 {
    !u64::MAX.unbounded_shl(bits as u32)
}

impl SoftImpl {
    /// Returns the implementation of `ins`, or `None` if there is none.
    pub(super) fn of(ins: &Instruction) -> Option<Self> {
        let kinds = [general::of, cipher::of, sha::of, elements::of, float::of];
        let own = kinds.into_iter().find_map(|of| of(ins));
        own.map(Self::Function)
            .or_else(|| PerLaneSse::of(ins).map(Self::PerLane))
    }

    /// Executes the instruction and updates `frame` as a native stub would.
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

/// The size of an operand in bytes.
fn size_of_operand(ins: &Instruction, position: usize) -> usize {
    match ins.op_kind(position as u32) {
        OpKind::Memory => ins.memory_size().size(),
        _ => ins.op_register(position as u32).size(),
    }
}

/// Zeroes all but the low `bytes` bytes of a vector.
fn lowest(bytes: usize, vector: Vector) -> Vector {
    std::array::from_fn(|quad| vector[quad] & ones(8 * bytes.saturating_sub(8 * quad)))
}
