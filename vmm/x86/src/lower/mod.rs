//! Lowering: turns a decoded instruction into an op by selecting its handler and extracting its
//! operands.

mod arith;
mod branch;
mod decoded;
mod fpu;
mod moves;
mod select;
mod simd;
mod v3;

use iced_x86::{Code, Instruction, InstructionInfoFactory, Mnemonic, OpAccess, OpKind, Register};

use crate::cpu::{seg, slot};
use crate::exec::operand::{address_size, in_stack_segment, offset};
use crate::exec::{DecodedFn, InsnData};
use crate::mode::CpuMode;
use crate::op::{Op, OpFn, plain};

/// The maximum instruction length in bytes. A longer instruction raises #GP(0), not #UD.
const MAX_INSTRUCTION: usize = 15;

/// How an instruction ends a block, if it does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BlockEnd {
    /// The block continues.
    No,
    /// The instruction is the block's terminator.
    Branch,
    /// The block ends after the instruction.
    Block,
    /// The instruction needs a block of its own.
    Alone,
}

/// A lowered instruction.
#[derive(Clone, Copy)]
pub(crate) struct LoweredInsn {
    /// The op, without its position in the block.
    pub op: Op,
    /// The handler and data of the `DecodedInsn` that the op's immediate must point to; `None` for
    /// a specialized handler.
    pub decoded: Option<(DecodedFn, InsnData)>,
    /// How the instruction ends the block.
    pub end: BlockEnd,
    /// For a direct branch, the handlers for a target in the same page and in another page.
    pub near: Option<(OpFn, OpFn)>,
}

/// A comparison and a conditional branch fused into one op.
pub(crate) struct FusedBranch {
    /// The handlers for a target in the same page and in another page.
    pub near: (OpFn, OpFn),
    /// The comparison's immediate.
    pub imm: Option<i32>,
}

impl LoweredInsn {
    fn op(op: Op) -> Self {
        Self {
            op,
            decoded: None,
            end: BlockEnd::No,
            near: None,
        }
    }

    fn decoded(func: DecodedFn, end: BlockEnd) -> Self {
        Self::decoded_with(func, InsnData::None, end)
    }

    fn decoded_with(func: DecodedFn, extra: InsnData, end: BlockEnd) -> Self {
        Self {
            op: plain(crate::exec::execute_decoded),
            decoded: Some((func, extra)),
            end,
            near: None,
        }
    }
}

/// Lowers one instruction, whose encoding is `bytes`.
pub(crate) fn lower(ins: &Instruction, bytes: &[u8], mode: CpuMode) -> LoweredInsn {
    if ins.code() == Code::INVALID {
        let too_long = bytes.len() >= MAX_INSTRUCTION;
        let func = if too_long {
            crate::exec::integer::too_long
        } else {
            crate::exec::integer::undefined
        };
        return LoweredInsn::decoded(func, BlockEnd::Block);
    }
    if mode.bits == 64
        && let Some(lowered) = branch::lower(ins)
    {
        return lowered;
    }
    if stores_through_code(ins, mode) {
        return LoweredInsn::decoded(crate::exec::integer::store_to_code, BlockEnd::Block);
    }
    let operand = MemoryFields::of(ins, mode);
    if let Some(operand) = &operand
        && let Some(op) =
            arith::lower(ins, operand, mode).or_else(|| moves::lower(ins, operand, mode))
    {
        return LoweredInsn::op(op);
    }
    let mut lowered = decoded::lower(ins, bytes, operand.as_ref());
    if in_stack_segment(ins, mode.bits) {
        lowered.op.asize |= 0x80;
    }
    lowered
}

pub(crate) use arith::zeroes;
pub(crate) use branch::fused;
pub(crate) use v3::is_native;

/// Whether an instruction writes memory through CS outside of 64-bit mode.
fn stores_through_code(ins: &Instruction, mode: CpuMode) -> bool {
    if mode.bits == 64 || !mode.protected || ins.memory_segment() != Register::CS {
        return false;
    }
    // ARPL writes only if it changes something, and checks that itself.
    if ins.mnemonic() == Mnemonic::Arpl {
        return false;
    }
    let mut factory = InstructionInfoFactory::new();
    let mut accesses = factory.info(ins).used_memory().iter();
    accesses.any(|memory| {
        memory.segment() == Register::CS
            && matches!(
                memory.access(),
                OpAccess::Write
                    | OpAccess::CondWrite
                    | OpAccess::ReadWrite
                    | OpAccess::ReadCondWrite
            )
    })
}

/// The addressing mode of a memory operand; see `exec::addr`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AddressKind {
    Based,
    Indexed,
    General,
}

/// A memory operand in the form of an op's fields.
#[derive(Clone, Copy)]
pub(crate) struct MemoryFields {
    kind: AddressKind,
    base: u8,
    index: u8,
    scale: u8,
    seg: u8,
    asize: u8,
    disp: i32,
}

impl MemoryFields {
    /// Extracts the memory operand. Returns `None` if it does not fit into an op, in which case the
    /// instruction is executed as a `DecodedInsn`.
    fn of(ins: &Instruction, mode: CpuMode) -> Option<Self> {
        let none = slot::ZERO as u8 * 8;
        let has_memory = (0..ins.op_count()).any(|n| ins.op_kind(n) == OpKind::Memory);
        if !has_memory {
            return Some(Self {
                kind: AddressKind::Based,
                base: none,
                index: none,
                scale: 0,
                seg: none,
                asize: 2,
                disp: 0,
            });
        }
        let register = |register: Register| match register {
            Register::None => none,
            Register::RIP | Register::EIP => slot::RIP as u8 * 8,
            other => offset(other),
        };
        let bytes = address_size(ins, mode.bits);
        let segment = ins.memory_segment().number();
        let flat = mode.bits == 64 && segment < seg::FS;
        let base = register(ins.memory_base());
        let index = register(ins.memory_index());
        let displacement = ins.memory_displacement64();
        // Displacements of 32-bit addressing are zero-extended here, but only 32 bits count.
        let disp = match bytes {
            8 => i32::try_from(displacement as i64).ok()?,
            _ => displacement as u32 as i32,
        };
        let kind = match (flat && bytes == 8, index == none) {
            (true, true) => AddressKind::Based,
            (true, false) => AddressKind::Indexed,
            _ => AddressKind::General,
        };
        let mut asize = match bytes {
            2 => 0,
            4 => 1,
            _ => 2,
        };
        if in_stack_segment(ins, mode.bits) {
            asize |= 0x80;
        }
        let scale = ins.memory_index_scale().trailing_zeros() as u8;
        Some(Self {
            kind,
            base,
            index,
            scale,
            seg: (slot::SEGMENTS + segment) as u8 * 8,
            asize,
            disp,
        })
    }

    /// How the operand is addressed.
    pub(crate) fn kind(&self) -> AddressKind {
        self.kind
    }

    /// Copies the operand into an op.
    pub(crate) fn put(&self, op: Op) -> Op {
        Op {
            base: self.base,
            index: self.index,
            scale: self.scale,
            seg: self.seg,
            asize: self.asize,
            disp: self.disp,
            ..op
        }
    }
}

/// Returns an op that holds only the memory operand of a 64-bit instruction.
pub(crate) fn memory_operand(ins: &Instruction) -> Option<Op> {
    Some(MemoryFields::of(ins, CpuMode::LONG)?.put(plain(crate::exec::unimplemented)))
}

/// The operand width of a register or memory operand.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OperandWidth {
    Byte,
    Word,
    Dword,
    Qword,
}

fn width(bytes: u64) -> Option<OperandWidth> {
    match bytes {
        1 => Some(OperandWidth::Byte),
        2 => Some(OperandWidth::Word),
        4 => Some(OperandWidth::Dword),
        8 => Some(OperandWidth::Qword),
        _ => None,
    }
}

/// The kinds of the first two operands: register (R), memory (M) or immediate (I).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OperandForm {
    R,
    M,
    RR,
    RM,
    MR,
    RI,
    MI,
    Other,
}

fn is_gpr(register: Register) -> bool {
    register.is_gpr()
}

pub(crate) fn form(ins: &Instruction) -> OperandForm {
    let kind = |n: u32| match ins.op_kind(n) {
        OpKind::Register if is_gpr(ins.op_register(n)) => 'r',
        OpKind::Memory => 'm',
        OpKind::Immediate8
        | OpKind::Immediate16
        | OpKind::Immediate32
        | OpKind::Immediate64
        | OpKind::Immediate8to16
        | OpKind::Immediate8to32
        | OpKind::Immediate8to64
        | OpKind::Immediate32to64 => 'i',
        _ => '?',
    };
    match (ins.op_count(), kind(0), kind(1)) {
        (1, 'r', _) => OperandForm::R,
        (1, 'm', _) => OperandForm::M,
        (_, 'r', 'r') => OperandForm::RR,
        (_, 'r', 'm') => OperandForm::RM,
        (_, 'm', 'r') => OperandForm::MR,
        (_, 'r', 'i') => OperandForm::RI,
        (_, 'm', 'i') => OperandForm::MI,
        _ => OperandForm::Other,
    }
}

/// Whether the CPU implements an instruction that was decoded for `bits`-bit mode (16, 32 or 64).
/// Invalid encodings, and extensions that the CPU model lacks, count as implemented because they
/// correctly raise #UD.
pub fn is_implemented(ins: &Instruction, bytes: &[u8], bits: u8) -> bool {
    let mode = CpuMode {
        bits,
        stack_bits: bits,
        protected: true,
        ..CpuMode::default()
    };
    let lowered = lower(ins, bytes, mode);
    !std::ptr::fn_addr_eq(lowered.op.func, crate::exec::unimplemented as OpFn)
}
