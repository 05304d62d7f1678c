//! Lowering of moves, extensions, stack instructions, SETcc and CMOVcc to specialized handlers.

use iced_x86::{Code, Instruction, Mnemonic, OpKind};

use super::arith::op;
use super::select::{by_kind, by_width, by_width_and_kind};
use super::{AddressKind, MemoryFields, OperandForm, OperandWidth, form, plain, width};
use crate::exec::addr::{AnyAddress, BaseDisp, BaseIndexDisp};
use crate::exec::data::*;
use crate::exec::operand::{condition, offset, operand_size};
use crate::mode::CpuMode;
use crate::op::{FastAccess, Op, OpFn};

/// Lowers an instruction of this family, if it has a specialized handler.
pub(super) fn lower(ins: &Instruction, mem: &MemoryFields, mode: CpuMode) -> Option<Op> {
    match ins.mnemonic() {
        Mnemonic::Mov => mov(ins, mem),
        Mnemonic::Movzx => extend(ins, mem, false),
        Mnemonic::Movsx | Mnemonic::Movsxd => extend(ins, mem, true),
        Mnemonic::Lea => load_address(ins, mem),
        Mnemonic::Xchg => exchange(ins, mem),
        Mnemonic::Push if mode.bits == 64 => push(ins, mem),
        Mnemonic::Pop if ins.code() == Code::Pop_r64 => Some(Op {
            dst: offset(ins.op0_register()),
            ..plain(pop_r::<FastAccess>)
        }),
        Mnemonic::Leave if ins.code() == Code::Leaveq => Some(plain(leave::<FastAccess>)),
        Mnemonic::Nop | Mnemonic::Pause | Mnemonic::Endbr64 | Mnemonic::Endbr32 => Some(plain(nop)),
        Mnemonic::Lfence | Mnemonic::Mfence | Mnemonic::Sfence => Some(plain(nop)),
        Mnemonic::Prefetch
        | Mnemonic::Prefetchw
        | Mnemonic::Prefetchnta
        | Mnemonic::Prefetcht0
        | Mnemonic::Prefetcht1
        | Mnemonic::Prefetcht2 => Some(plain(nop)),
        Mnemonic::Cwde => Some(plain(extend_a::<u32, u16>)),
        Mnemonic::Cdqe => Some(plain(extend_a::<u64, u32>)),
        Mnemonic::Cbw => Some(plain(extend_a::<u16, u8>)),
        Mnemonic::Cwd => Some(plain(extend_d::<u16>)),
        Mnemonic::Cdq => Some(plain(extend_d::<u32>)),
        Mnemonic::Cqo => Some(plain(extend_d::<u64>)),
        _ => conditional(ins, mem),
    }
}

fn mov(ins: &Instruction, mem: &MemoryFields) -> Option<Op> {
    let w = width(operand_size(ins, 0))?;
    let func: OpFn = match form(ins) {
        OperandForm::RR => by_width!(w, mov_rr),
        OperandForm::RI => by_width!(w, mov_ri),
        OperandForm::RM => by_width_and_kind!(w, mem.kind, mov_rm),
        OperandForm::MR => by_width_and_kind!(w, mem.kind, mov_mr),
        OperandForm::MI => by_width_and_kind!(w, mem.kind, mov_mi),
        _ => return None,
    };
    let imm = if matches!(form(ins), OperandForm::RI | OperandForm::MI) {
        ins.immediate(1)
    } else {
        0
    };
    Some(Op {
        imm,
        ..op(func, ins, mem)
    })
}

fn extend(ins: &Instruction, mem: &MemoryFields, signed: bool) -> Option<Op> {
    macro_rules! pick {
        ($rr:ident, $rm:ident, $t:tt, $s:tt) => {
            match form(ins) {
                OperandForm::RR => $rr::<$t, $s>,
                OperandForm::RM => by_kind!(mem.kind, $rm, $t, $s),
                _ => return None,
            }
        };
    }
    macro_rules! sized {
        ($rr:ident, $rm:ident) => {
            match (width(operand_size(ins, 0))?, width(operand_size(ins, 1))?) {
                (OperandWidth::Word, OperandWidth::Byte) => pick!($rr, $rm, u16, u8),
                (OperandWidth::Word, OperandWidth::Word) => pick!($rr, $rm, u16, u16),
                (OperandWidth::Dword, OperandWidth::Byte) => pick!($rr, $rm, u32, u8),
                (OperandWidth::Dword, OperandWidth::Word) => pick!($rr, $rm, u32, u16),
                (OperandWidth::Dword, OperandWidth::Dword) => pick!($rr, $rm, u32, u32),
                (OperandWidth::Qword, OperandWidth::Byte) => pick!($rr, $rm, u64, u8),
                (OperandWidth::Qword, OperandWidth::Word) => pick!($rr, $rm, u64, u16),
                (OperandWidth::Qword, OperandWidth::Dword) => pick!($rr, $rm, u64, u32),
                _ => return None,
            }
        };
    }
    let func: OpFn = if signed {
        sized!(movsx_rr, movsx_rm)
    } else {
        sized!(movzx_rr, movzx_rm)
    };
    Some(op(func, ins, mem))
}

fn load_address(ins: &Instruction, mem: &MemoryFields) -> Option<Op> {
    macro_rules! pick {
        ($t:ty) => {
            match mem.kind {
                AddressKind::Based => lea::<$t, BaseDisp>,
                AddressKind::Indexed => lea::<$t, BaseIndexDisp>,
                AddressKind::General => lea::<$t, AnyAddress>,
            }
        };
    }
    let func: OpFn = match operand_size(ins, 0) {
        2 => pick!(u16),
        4 => pick!(u32),
        _ => pick!(u64),
    };
    Some(op(func, ins, mem))
}

fn exchange(ins: &Instruction, mem: &MemoryFields) -> Option<Op> {
    let w = width(operand_size(ins, 0))?;
    match form(ins) {
        OperandForm::RR => Some(op(by_width!(w, xchg_rr), ins, mem)),
        OperandForm::MR => Some(op(by_width_and_kind!(w, mem.kind, xchg_mr), ins, mem)),
        _ => None,
    }
}

fn push(ins: &Instruction, mem: &MemoryFields) -> Option<Op> {
    let plain = match ins.code() {
        Code::Push_r64 => Op {
            src: offset(ins.op0_register()),
            ..plain(push_r::<FastAccess>)
        },
        Code::Pushq_imm8 | Code::Pushq_imm32 => Op {
            imm: ins.immediate(0),
            ..plain(push_i::<FastAccess>)
        },
        Code::Push_rm64 if ins.op0_kind() == OpKind::Register => Op {
            src: offset(ins.op0_register()),
            ..plain(push_r::<FastAccess>)
        },
        Code::Push_rm64 => match mem.kind {
            AddressKind::Based => mem.put(plain(push_m::<BaseDisp, FastAccess>)),
            AddressKind::Indexed => mem.put(plain(push_m::<BaseIndexDisp, FastAccess>)),
            AddressKind::General => mem.put(plain(push_m::<AnyAddress, FastAccess>)),
        },
        _ => return None,
    };
    Some(plain)
}

/// SETcc and CMOVcc.
fn conditional(ins: &Instruction, mem: &MemoryFields) -> Option<Op> {
    let code = ins.condition_code();
    if code == iced_x86::ConditionCode::None {
        return None;
    }
    let aux = condition(code);
    let func: OpFn = match (ins.op_count(), form(ins), operand_size(ins, 0)) {
        (1, OperandForm::R, 1) => setcc_r,
        (1, OperandForm::M, 1) => by_kind!(mem.kind, setcc_m),
        (2, OperandForm::RR, size) => match width(size)? {
            OperandWidth::Word => cmov_rr::<u16>,
            OperandWidth::Dword => cmov_rr::<u32>,
            _ => cmov_rr::<u64>,
        },
        (2, OperandForm::RM, size) => match width(size)? {
            OperandWidth::Word => by_kind!(mem.kind, cmov_rm, u16),
            OperandWidth::Dword => by_kind!(mem.kind, cmov_rm, u32),
            _ => by_kind!(mem.kind, cmov_rm, u64),
        },
        _ => return None,
    };
    Some(Op {
        aux,
        ..op(func, ins, mem)
    })
}
