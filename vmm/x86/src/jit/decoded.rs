//! JIT instruction selection for instructions without a specialized interpreter handler. Their ops
//! hold no operands, so these come from the decoded instruction.

use iced_x86::{Instruction, Mnemonic, OpKind};

use super::helper::HelperCall;
use super::native::NativeOp;
use super::select::JitOp;
use super::sse::SseOp;
use crate::exec::operand::{offset, operand_size};
use crate::lower;
use crate::op::Op;

/// The location of an operand of up to 8 bytes.
#[derive(Clone, Copy)]
pub(super) enum RegOrMem {
    /// The general register at this offset.
    Register(u8),
    /// Memory, addressed by the fields of this op.
    Memory(Op),
}

impl RegOrMem {
    pub(super) fn of(ins: &Instruction, n: u32) -> Option<Self> {
        match ins.op_kind(n) {
            OpKind::Register if ins.op_register(n).is_gpr() => {
                Some(Self::Register(offset(ins.op_register(n))))
            }
            OpKind::Memory => Some(Self::Memory(lower::memory_operand(ins)?)),
            _ => None,
        }
    }

    /// Whether the operand is in memory, so that accessing it may fall back to the interpreter.
    pub(super) fn in_memory(self) -> bool {
        matches!(self, Self::Memory(_))
    }
}

/// Selects the [`JitOp`] for a decoded instruction, or `None` if it stays with the interpreter.
pub(super) fn select(ins: &Instruction) -> Option<JitOp> {
    if let Some(native) = NativeOp::of(ins) {
        return Some(JitOp::Native(native));
    }
    general(ins)
        .or_else(|| system(ins))
        .or_else(|| SseOp::of(ins).map(JitOp::Sse))
}

fn general(ins: &Instruction) -> Option<JitOp> {
    let size = operand_size(ins, 0);
    let large = size >= 4;
    match ins.mnemonic() {
        Mnemonic::Mul | Mnemonic::Imul if large && ins.op_count() == 1 => {
            Some(JitOp::MultiplyPair {
                signed: ins.mnemonic() == Mnemonic::Imul,
                by: RegOrMem::of(ins, 0)?,
                size,
            })
        }
        Mnemonic::Div | Mnemonic::Idiv if large => Some(JitOp::Divide {
            signed: ins.mnemonic() == Mnemonic::Idiv,
            by: RegOrMem::of(ins, 0)?,
            size,
        }),
        Mnemonic::Shld | Mnemonic::Shrd if large => shift_double(ins),
        Mnemonic::Tzcnt | Mnemonic::Lzcnt if !crate::native::host_has_v3() => None,
        // The x86-64-v2 model ignores the prefix of LZCNT and TZCNT.
        Mnemonic::Bsf | Mnemonic::Tzcnt | Mnemonic::Bsr | Mnemonic::Lzcnt if large => {
            Some(JitOp::Scan {
                forward: matches!(ins.mnemonic(), Mnemonic::Bsf | Mnemonic::Tzcnt),
                may_count: matches!(ins.mnemonic(), Mnemonic::Lzcnt | Mnemonic::Tzcnt),
                dst: offset(ins.op0_register()),
                from: RegOrMem::of(ins, 1)?,
                size,
            })
        }
        Mnemonic::Popcnt if large => Some(JitOp::CountOnes {
            dst: offset(ins.op0_register()),
            from: RegOrMem::of(ins, 1)?,
            size,
        }),
        Mnemonic::Crc32 if is_x86_feature_detected!("sse4.2") => Some(JitOp::Crc32 {
            dst: offset(ins.op0_register()),
            from: RegOrMem::of(ins, 1)?,
            size: operand_size(ins, 1),
        }),
        Mnemonic::Adcx | Mnemonic::Adox => Some(JitOp::AddByFlag {
            overflow: ins.mnemonic() == Mnemonic::Adox,
            dst: offset(ins.op0_register()),
            from: RegOrMem::of(ins, 1)?,
            size,
        }),
        Mnemonic::Cmpxchg16b => Some(JitOp::CompareExchangePair(lower::memory_operand(ins)?)),
        _ => None,
    }
}

fn shift_double(ins: &Instruction) -> Option<JitOp> {
    let size = operand_size(ins, 0);
    if ins.op0_kind() != OpKind::Register {
        return None;
    }
    let count = match ins.op2_kind() {
        OpKind::Immediate8 => Some(ins.immediate8() & (8 * size - 1) as u8),
        _ => None,
    };
    (count != Some(0)).then(|| JitOp::ShiftDouble {
        left: ins.mnemonic() == Mnemonic::Shld,
        dst: offset(ins.op0_register()),
        src: offset(ins.op1_register()),
        count,
        size,
    })
}

fn system(ins: &Instruction) -> Option<JitOp> {
    match ins.mnemonic() {
        Mnemonic::Cli => Some(JitOp::ClearInterrupts),
        Mnemonic::Sti => Some(JitOp::SetInterrupts),
        Mnemonic::Cld => Some(JitOp::ClearDirection),
        Mnemonic::Swapgs => Some(JitOp::SwapGs),
        Mnemonic::Vzeroupper if crate::native::host_has_v3() => Some(JitOp::ZeroUpper),
        Mnemonic::Pushfq => Some(JitOp::PushFlags),
        Mnemonic::Mov
            if ins.op0_register().is_gpr() && ins.op1_register().is_segment_register() =>
        {
            Some(JitOp::ReadSegment {
                dst: offset(ins.op0_register()),
                segment: ins.op1_register().number(),
                size: operand_size(ins, 0),
            })
        }
        _ => HelperCall::of(ins).map(JitOp::Helper),
    }
}
