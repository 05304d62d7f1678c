//! Lowering of arithmetic, logic, shift and bit instructions to specialized handlers.

use iced_x86::{Code, Instruction, Mnemonic, Register};

use super::select::{by_kind, by_width, by_width_and_kind};
use super::{AddressKind, MemoryFields, OperandForm, OperandWidth, form, plain, width};
use crate::exec::addr::{AnyAddress, BaseDisp, BaseIndexDisp};
use crate::exec::alu::{
    self, Adc, Add, And, BinaryAlu, Cmp, Dec, Inc, Neg, Not, Or, Sbb, Sub, Test, UnaryAlu, Xor,
};
use crate::exec::bits::{
    bswap, bt_r, btx_mi, btx_mr, btx_r, cmpxchg_mr, imul_rm, imul_rmi, imul_rr, imul_rri, xadd_mr,
};
use crate::exec::operand::{offset, operand_size};
use crate::exec::shift::{self, Rcl, Rcr, Rol, Ror, Sar, ShiftAlu, Shl, Shr};
use crate::mode::CpuMode;
use crate::op::{FastAccess, Op, OpFn};

/// Lowers an instruction of this family, if it has a specialized handler.
pub(super) fn lower(ins: &Instruction, mem: &MemoryFields, mode: CpuMode) -> Option<Op> {
    match ins.mnemonic() {
        Mnemonic::Add => binary::<Add>(ins, mem),
        Mnemonic::Or => binary::<Or>(ins, mem),
        Mnemonic::Adc => binary::<Adc>(ins, mem),
        Mnemonic::Sbb => binary::<Sbb>(ins, mem),
        Mnemonic::And => binary::<And>(ins, mem),
        Mnemonic::Sub => binary::<Sub>(ins, mem),
        Mnemonic::Xor if zeroes(ins) => Some(op(alu::zero, ins, mem)),
        Mnemonic::Xor => binary::<Xor>(ins, mem),
        Mnemonic::Cmp => binary::<Cmp>(ins, mem),
        Mnemonic::Test => binary::<Test>(ins, mem),
        Mnemonic::Inc => unary::<Inc>(ins, mem),
        Mnemonic::Dec => unary::<Dec>(ins, mem),
        Mnemonic::Neg => unary::<Neg>(ins, mem),
        Mnemonic::Not => unary::<Not>(ins, mem),
        Mnemonic::Shl | Mnemonic::Sal => shift_op::<Shl>(ins, mem),
        Mnemonic::Shr => shift_op::<Shr>(ins, mem),
        Mnemonic::Sar => shift_op::<Sar>(ins, mem),
        Mnemonic::Rol => shift_op::<Rol>(ins, mem),
        Mnemonic::Ror => shift_op::<Ror>(ins, mem),
        Mnemonic::Rcl => shift_op::<Rcl>(ins, mem),
        Mnemonic::Rcr => shift_op::<Rcr>(ins, mem),
        Mnemonic::Imul => imul(ins, mem),
        Mnemonic::Bt => bit_test::<0>(ins, mem, mode),
        Mnemonic::Bts => bit_test::<1>(ins, mem, mode),
        Mnemonic::Btr => bit_test::<2>(ins, mem, mode),
        Mnemonic::Btc => bit_test::<3>(ins, mem, mode),
        Mnemonic::Bswap => swap(ins),
        Mnemonic::Cmpxchg => exchange(ins, mem),
        Mnemonic::Xadd => add_exchange(ins, mem),
        _ => None,
    }
}

fn registers(op: Op, ins: &Instruction) -> Op {
    let register = |n: u32| {
        if ins.op_count() > n && ins.op_register(n) != Register::None {
            offset(ins.op_register(n))
        } else {
            0
        }
    };
    let memory_first = matches!(
        form(ins),
        OperandForm::MR | OperandForm::MI | OperandForm::M
    );
    Op {
        dst: if memory_first { 0 } else { register(0) },
        src: register(1),
        ..op
    }
}

pub(super) fn op(func: OpFn, ins: &Instruction, mem: &MemoryFields) -> Op {
    registers(mem.put(plain(func)), ins)
}

fn binary<O: BinaryAlu>(ins: &Instruction, mem: &MemoryFields) -> Option<Op> {
    use alu::{mi, mr, ri, rm, rr};
    let w = width(operand_size(ins, 0))?;
    let func: OpFn = match form(ins) {
        OperandForm::RR => by_width!(w, rr, O),
        OperandForm::RI => by_width!(w, ri, O),
        OperandForm::RM => by_width_and_kind!(w, mem.kind, rm, O),
        OperandForm::MR => by_width_and_kind!(w, mem.kind, mr, O),
        OperandForm::MI => by_width_and_kind!(w, mem.kind, mi, O),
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

/// Whether an instruction is the zeroing idiom `xor reg, reg` on a 32- or 64-bit register.
pub(crate) fn zeroes(ins: &Instruction) -> bool {
    ins.mnemonic() == Mnemonic::Xor
        && form(ins) == OperandForm::RR
        && ins.op0_register() == ins.op1_register()
        && operand_size(ins, 0) >= 4
}

fn unary<O: UnaryAlu>(ins: &Instruction, mem: &MemoryFields) -> Option<Op> {
    use alu::{m, r};
    let w = width(operand_size(ins, 0))?;
    let func: OpFn = match form(ins) {
        OperandForm::R => by_width!(w, r, O),
        OperandForm::M => by_width_and_kind!(w, mem.kind, m, O),
        _ => return None,
    };
    Some(op(func, ins, mem))
}

fn shift_op<O: ShiftAlu>(ins: &Instruction, mem: &MemoryFields) -> Option<Op> {
    use shift::{m, rc, ri};
    let size = operand_size(ins, 0);
    let w = width(size)?;
    let by_register = ins.op_register(1) == Register::CL;
    let count = if by_register {
        255
    } else {
        ins.immediate(1) as u8 & if size == 8 { 63 } else { 31 }
    };
    let func: OpFn = match form(ins) {
        OperandForm::RR => by_width!(w, rc, O),
        // A shift by zero still clears the upper half of a 32-bit register, so it is left to
        // `shift_by_zero`.
        OperandForm::RI if count == 0 => return None,
        OperandForm::RI => by_width!(w, ri, O),
        OperandForm::MR | OperandForm::MI => by_width_and_kind!(w, mem.kind, m, O),
        _ => return None,
    };
    Some(Op {
        aux: count,
        ..op(func, ins, mem)
    })
}

fn imul(ins: &Instruction, mem: &MemoryFields) -> Option<Op> {
    let w = width(operand_size(ins, 0))?;
    let (func, imm): (OpFn, u64) = match (ins.op_count(), form(ins)) {
        (2, OperandForm::RR) => (by_width!(w, imul_rr), 0),
        (2, OperandForm::RM) => (by_width_and_kind!(w, mem.kind, imul_rm), 0),
        (3, OperandForm::RR) => (by_width!(w, imul_rri), ins.immediate(2)),
        (3, OperandForm::RM) => (by_width_and_kind!(w, mem.kind, imul_rmi), ins.immediate(2)),
        _ => return None,
    };
    Some(Op {
        imm,
        ..op(func, ins, mem)
    })
}

fn bit_test<const K: u8>(ins: &Instruction, mem: &MemoryFields, mode: CpuMode) -> Option<Op> {
    macro_rules! wide {
        ($func:ident, $w:expr) => {
            match $w {
                OperandWidth::Word => $func::<K, u16>,
                OperandWidth::Dword => $func::<K, u32>,
                _ => $func::<K, u64>,
            }
        };
    }
    macro_rules! by_bit_kind {
        ($func:ident, $w:expr, $kind:expr) => {
            match $w {
                OperandWidth::Word => by_kind!($kind, $func, K, u16),
                OperandWidth::Dword => by_kind!($kind, $func, K, u32),
                _ => by_kind!($kind, $func, K, u64),
            }
        };
    }
    let w = width(operand_size(ins, 0))?;
    let by_register = matches!(form(ins), OperandForm::RR | OperandForm::MR);
    let bits = 8 * operand_size(ins, 0) as u8;
    let aux = if by_register {
        255
    } else {
        ins.immediate(1) as u8 & (bits - 1)
    };
    let func: OpFn = match form(ins) {
        OperandForm::RR | OperandForm::RI if K == 0 => match w {
            OperandWidth::Word => bt_r::<u16>,
            OperandWidth::Dword => bt_r::<u32>,
            _ => bt_r::<u64>,
        },
        OperandForm::RR | OperandForm::RI => wide!(btx_r, w),
        OperandForm::MI => by_bit_kind!(btx_mi, w, mem.kind),
        // The bit index is added to the linear address, which only 64-bit addressing allows.
        OperandForm::MR if mode.bits == 64 && mem.asize & 3 == 2 => {
            by_bit_kind!(btx_mr, w, mem.kind)
        }
        _ => return None,
    };
    Some(Op {
        aux,
        ..op(func, ins, mem)
    })
}

fn swap(ins: &Instruction) -> Option<Op> {
    let func: OpFn = match ins.code() {
        Code::Bswap_r32 => bswap::<u32>,
        Code::Bswap_r64 => bswap::<u64>,
        _ => return None,
    };
    Some(Op {
        dst: offset(ins.op0_register()),
        ..plain(func)
    })
}

fn exchange(ins: &Instruction, mem: &MemoryFields) -> Option<Op> {
    let w = width(operand_size(ins, 0))?;
    match form(ins) {
        OperandForm::MR => Some(op(by_width_and_kind!(w, mem.kind, cmpxchg_mr), ins, mem)),
        _ => None,
    }
}

fn add_exchange(ins: &Instruction, mem: &MemoryFields) -> Option<Op> {
    let w = width(operand_size(ins, 0))?;
    match form(ins) {
        OperandForm::MR => Some(op(by_width_and_kind!(w, mem.kind, xadd_mr), ins, mem)),
        _ => None,
    }
}
