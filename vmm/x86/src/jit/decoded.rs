//! What becomes of instructions that the interpreter executes from their decoded form. Their operations do
//! not have the operands.

use iced_x86::{Instruction, Mnemonic, OpKind};

use super::errand::Errand;
use super::hosted::HostedOp;
use super::select::Act;
use super::sse::SseOp;
use crate::exec::operand::{offset, operand_size};
use crate::lower;
use crate::op::Op;

/// Where an operand of up to 8 bytes is.
#[derive(Clone, Copy)]
pub(super) enum Place {
    /// The general register at this offset.
    Register(u8),
    /// Memory, which the operation has the fields of.
    Memory(Op),
}

impl Place {
    pub(super) fn of(ins: &Instruction, n: u32) -> Option<Self> {
        match ins.op_kind(n) {
            OpKind::Register if ins.op_register(n).is_gpr() => {
                Some(Self::Register(offset(ins.op_register(n))))
            }
            OpKind::Memory => Some(Self::Memory(lower::memory_operand(ins)?)),
            _ => None,
        }
    }

    /// Whether it may not be at hand.
    pub(super) fn in_memory(self) -> bool {
        matches!(self, Self::Memory(_))
    }
}

/// The code of such an operation; `None` if its handler does it.
pub(super) fn select(ins: &Instruction) -> Option<Act> {
    if let Some(hosted) = HostedOp::of(ins) {
        return Some(Act::Hosted(hosted));
    }
    general(ins)
        .or_else(|| system(ins))
        .or_else(|| SseOp::of(ins).map(Act::Sse))
}

fn general(ins: &Instruction) -> Option<Act> {
    let size = operand_size(ins, 0);
    let large = size >= 4;
    match ins.mnemonic() {
        Mnemonic::Mul | Mnemonic::Imul if large && ins.op_count() == 1 => Some(Act::MultiplyPair {
            signed: ins.mnemonic() == Mnemonic::Imul,
            by: Place::of(ins, 0)?,
            size,
        }),
        Mnemonic::Div | Mnemonic::Idiv if large => Some(Act::Divide {
            signed: ins.mnemonic() == Mnemonic::Idiv,
            by: Place::of(ins, 0)?,
            size,
        }),
        Mnemonic::Shld | Mnemonic::Shrd if large => shift_double(ins),
        Mnemonic::Tzcnt | Mnemonic::Lzcnt if !crate::hosted::host_has_them() => None,
        // A processor that does not have LZCNT and TZCNT ignores their prefix.
        Mnemonic::Bsf | Mnemonic::Tzcnt | Mnemonic::Bsr | Mnemonic::Lzcnt if large => {
            Some(Act::Scan {
                forward: matches!(ins.mnemonic(), Mnemonic::Bsf | Mnemonic::Tzcnt),
                may_count: matches!(ins.mnemonic(), Mnemonic::Lzcnt | Mnemonic::Tzcnt),
                dst: offset(ins.op0_register()),
                from: Place::of(ins, 1)?,
                size,
            })
        }
        Mnemonic::Popcnt if large => Some(Act::CountOnes {
            dst: offset(ins.op0_register()),
            from: Place::of(ins, 1)?,
            size,
        }),
        Mnemonic::Crc32 if is_x86_feature_detected!("sse4.2") => Some(Act::Checksum {
            dst: offset(ins.op0_register()),
            from: Place::of(ins, 1)?,
            size: operand_size(ins, 1),
        }),
        Mnemonic::Adcx | Mnemonic::Adox => Some(Act::AddByFlag {
            overflow: ins.mnemonic() == Mnemonic::Adox,
            dst: offset(ins.op0_register()),
            from: Place::of(ins, 1)?,
            size,
        }),
        Mnemonic::Cmpxchg16b => Some(Act::CompareExchangePair(lower::memory_operand(ins)?)),
        _ => None,
    }
}

fn shift_double(ins: &Instruction) -> Option<Act> {
    let size = operand_size(ins, 0);
    if ins.op0_kind() != OpKind::Register {
        return None;
    }
    let count = match ins.op2_kind() {
        OpKind::Immediate8 => Some(ins.immediate8() & (8 * size - 1) as u8),
        _ => None,
    };
    (count != Some(0)).then(|| Act::ShiftDouble {
        left: ins.mnemonic() == Mnemonic::Shld,
        dst: offset(ins.op0_register()),
        src: offset(ins.op1_register()),
        count,
        size,
    })
}

fn system(ins: &Instruction) -> Option<Act> {
    match ins.mnemonic() {
        Mnemonic::Cli => Some(Act::ClearInterrupts),
        Mnemonic::Sti => Some(Act::SetInterrupts),
        Mnemonic::Cld => Some(Act::ClearDirection),
        Mnemonic::Swapgs => Some(Act::SwapGs),
        Mnemonic::Vzeroupper if crate::hosted::host_has_them() => Some(Act::ZeroUpper),
        Mnemonic::Pushfq => Some(Act::PushFlags),
        Mnemonic::Mov
            if ins.op0_register().is_gpr() && ins.op1_register().is_segment_register() =>
        {
            Some(Act::ReadSegment {
                dst: offset(ins.op0_register()),
                segment: ins.op1_register().number(),
                size: operand_size(ins, 0),
            })
        }
        _ => Errand::of(ins).map(Act::Errand),
    }
}
