//! JIT instruction selection: maps each op to a [`JitOp`].
//!
//! Frequent instructions are compiled; for the rest, JIT code jumps to the interpreter handler.
//! Selection decodes the instruction again, and takes the operands from the op. Classifying once at
//! decode time instead made booting 6% slower and used a quarter more memory.

use iced_x86::{Code, Instruction, Mnemonic, OpKind};

use super::arith::{BitOp, ShiftKind};
use super::binary::BinaryKind;
use super::decoded::{self, RegOrMem};
use super::helper::HelperCall;
use super::native::NativeOp;
use super::sse::SseOp;
use super::trace::TraceGuard;
use crate::exec::operand::{condition, operand_size};
use crate::lower::{self, OperandForm};
use crate::op::{DECODED, Op};

/// The JIT's intermediate representation of an op. An unnamed `u64` field is the operand size in
/// bytes.
#[derive(Clone, Copy)]
pub(super) enum JitOp {
    Nop,
    Move(OperandForm, u64),
    Extend {
        signed: bool,
        memory: bool,
        to: u64,
        from: u64,
    },
    Lea(u64),
    Binary(BinaryKind, OperandForm, u64),
    Zero,
    IncDec {
        up: bool,
        memory: bool,
        size: u64,
    },
    Negate(u64),
    Not(u64),
    Shift(ShiftKind, u64),
    ShiftMemory(ShiftKind, u64),
    /// CRC32.
    Crc32 {
        dst: u8,
        from: RegOrMem,
        size: u64,
    },
    Multiply(OperandForm, u64),
    MultiplyBy {
        memory: bool,
        size: u64,
    },
    BitTest(u64),
    /// BT, BTS, BTR or BTC of memory.
    BitMemory {
        change: BitOp,
        by_register: bool,
        size: u64,
    },
    /// BTS, BTR or BTC of a register.
    BitRegister(BitOp, u64),
    /// SHLD or SHRD of registers by a constant, or else by CL.
    ShiftDouble {
        left: bool,
        dst: u8,
        src: u8,
        count: Option<u8>,
        size: u64,
    },
    /// SETcc of memory.
    SetMemory,
    ShiftByCl(ShiftKind, u64),
    Rotate {
        left: bool,
        size: u64,
    },
    /// ADC or SBB.
    WithCarry {
        add: bool,
        form: OperandForm,
        size: u64,
    },
    /// ADOX, or ADCX.
    AddByFlag {
        overflow: bool,
        dst: u8,
        from: RegOrMem,
        size: u64,
    },
    /// MUL or IMUL with one operand.
    MultiplyPair {
        signed: bool,
        by: RegOrMem,
        size: u64,
    },
    /// DIV or IDIV.
    Divide {
        signed: bool,
        by: RegOrMem,
        size: u64,
    },
    /// BSF or BSR.
    Scan {
        forward: bool,
        /// Whether the instruction is LZCNT or TZCNT on the x86-64-v3 model.
        may_count: bool,
        dst: u8,
        from: RegOrMem,
        size: u64,
    },
    /// POPCNT.
    CountOnes {
        dst: u8,
        from: RegOrMem,
        size: u64,
    },
    CompareExchange(u64),
    /// CMPXCHG16B, with an op that holds the memory operand.
    CompareExchangePair(Op),
    ExchangeAdd(u64),
    ExchangeMemory(u64),
    Swap(u64),
    ClearInterrupts,
    SetInterrupts,
    ClearDirection,
    SwapGs,
    Helper(HelperCall),
    /// MOV from a segment register to a general one.
    ReadSegment {
        dst: u8,
        segment: usize,
        size: u64,
    },
    PushFlags,
    PushMemory,
    Sse(SseOp),
    /// An x86-64-v3 instruction that runs natively.
    Native(NativeOp),
    /// VZEROUPPER.
    ZeroUpper,
    PushRegister,
    PushConstant,
    Pop,
    Leave,
    Set,
    Cmov {
        memory: bool,
        size: u64,
    },
    WidenA {
        to: u64,
    },
    WidenD(u64),
    Exchange(u64),
    /// The transition between two blocks of a trace.
    Guard(TraceGuard),
    /// Ends a block by falling through to the next one.
    End,
    Branch {
        code: u8,
    },
    CompareBranch {
        op: BinaryKind,
        form: OperandForm,
        size: u64,
        code: u8,
    },
    Jump,
    Call,
    Return,
    JumpTo {
        memory: bool,
    },
    CallTo {
        memory: bool,
    },
}

impl JitOp {
    /// Whether the op overwrites all arithmetic flags. ADCX and ADOX count, because they
    /// [read](Self::reads_flags) the flags that they keep.
    pub(super) fn sets_flags(self) -> bool {
        matches!(
            self,
            Self::Binary(..)
                | Self::Zero
                | Self::Negate(_)
                | Self::WithCarry { .. }
                | Self::AddByFlag { .. }
                | Self::Shift(..)
                | Self::ShiftMemory(..)
                | Self::Multiply(..)
                | Self::MultiplyBy { .. }
                | Self::MultiplyPair { .. }
                | Self::CountOnes { .. }
                | Self::CompareBranch { .. }
                | Self::Sse(SseOp {
                    sets_flags: true,
                    ..
                })
        ) || matches!(self, Self::Native(op) if op.sets_flags())
    }

    /// Whether the op can read the guest flags directly from the host flags.
    pub(super) fn uses_host_flags(self) -> bool {
        matches!(
            self,
            Self::Branch { .. }
                | Self::Guard(TraceGuard::Branch { .. })
                | Self::Set
                | Self::Cmov { memory: false, .. }
                | Self::IncDec { memory: false, .. }
                | Self::WithCarry {
                    form: OperandForm::RR | OperandForm::RI,
                    ..
                }
        )
    }

    /// Whether the host flags still hold the guest flags when the op's code needs them or ends.
    pub(super) fn preserves_host_flags(self) -> bool {
        self.uses_host_flags()
            || matches!(
                self,
                Self::Nop
                    | Self::Move(OperandForm::RR | OperandForm::RI, _)
                    | Self::Extend { memory: false, .. }
            )
    }

    /// Whether the op reads the flags.
    pub(super) fn reads_flags(self) -> bool {
        matches!(
            self,
            Self::WithCarry { .. }
                | Self::AddByFlag { .. }
                | Self::Set
                | Self::SetMemory
                | Self::Cmov { .. }
                | Self::PushFlags
                | Self::Branch { .. }
                | Self::Guard(TraceGuard::Charge(_) | TraceGuard::Branch { .. })
        )
    }

    /// Whether the op may change some flags and preserve others.
    pub(super) fn changes_flags(self) -> bool {
        matches!(
            self,
            Self::ShiftByCl(..)
                | Self::ShiftDouble { .. }
                | Self::Rotate { .. }
                | Self::Scan { .. }
                | Self::CompareExchange(_)
                | Self::CompareExchangePair(_)
                | Self::ExchangeAdd(_)
                | Self::BitRegister(..)
                | Self::BitMemory { .. }
                | Self::BitTest(_)
                | Self::IncDec { .. }
        )
    }

    /// Whether the op may fall back to its interpreter handler.
    pub(super) fn may_fall_back(self) -> bool {
        match self {
            Self::Move(form, _)
            | Self::Binary(_, form, _)
            | Self::Multiply(form, _)
            | Self::WithCarry { form, .. } => !matches!(form, OperandForm::RR | OperandForm::RI),
            Self::Extend { memory, .. }
            | Self::IncDec { memory, .. }
            | Self::MultiplyBy { memory, .. }
            | Self::Cmov { memory, .. } => memory,
            Self::MultiplyPair { by: operand, .. } => operand.in_memory(),
            Self::Crc32 { from, .. } | Self::Scan { from, .. } | Self::CountOnes { from, .. } => {
                from.in_memory()
            }
            Self::Nop
            | Self::Guard(TraceGuard::Charge(_) | TraceGuard::Branch { .. })
            | Self::CompareBranch { .. }
            | Self::Lea(_)
            | Self::Zero
            | Self::Negate(_)
            | Self::Not(_)
            | Self::Shift(..)
            | Self::BitTest(_)
            | Self::Set
            | Self::WidenA { .. }
            | Self::WidenD(_)
            | Self::ShiftByCl(..)
            | Self::Rotate { .. }
            | Self::BitRegister(..)
            | Self::ShiftDouble { .. }
            | Self::ClearDirection
            | Self::ReadSegment { .. }
            | Self::Swap(_)
            | Self::Exchange(_) => false,
            _ => true,
        }
    }
}

/// Selects the [`JitOp`] for an op made of the instruction `first` and, for a fused pair, `second`.
/// Returns `None` if the op stays with the interpreter.
pub(super) fn select(first: &Instruction, second: Option<&Instruction>, op: &Op) -> Option<JitOp> {
    if op.aux == DECODED {
        return decoded::select(first);
    }
    if let Some(branch) = second {
        return Some(JitOp::CompareBranch {
            op: binary(first)?,
            form: lower::form(first),
            size: operand_size(first, 0),
            code: condition(branch.condition_code()),
        });
    }
    branch(first)
        .or_else(|| plain(first, op))
        .or_else(|| SseOp::of(first).map(JitOp::Sse))
}

fn branch(ins: &Instruction) -> Option<JitOp> {
    if ins.is_jcc_short_or_near() && ins.op0_kind() == OpKind::NearBranch64 {
        let code = condition(ins.condition_code());
        return Some(JitOp::Branch { code });
    }
    let memory = || ins.op0_kind() == OpKind::Memory;
    match ins.code() {
        Code::Jmp_rel8_64 | Code::Jmp_rel32_64 => Some(JitOp::Jump),
        Code::Call_rel32_64 => Some(JitOp::Call),
        Code::Retnq | Code::Retnq_imm16 => Some(JitOp::Return),
        Code::Jmp_rm64 => Some(JitOp::JumpTo { memory: memory() }),
        Code::Call_rm64 => Some(JitOp::CallTo { memory: memory() }),
        _ => None,
    }
}

fn binary(ins: &Instruction) -> Option<BinaryKind> {
    Some(match ins.mnemonic() {
        Mnemonic::Add => BinaryKind::Add,
        Mnemonic::Sub => BinaryKind::Sub,
        Mnemonic::Cmp => BinaryKind::Cmp,
        Mnemonic::And => BinaryKind::And,
        Mnemonic::Test => BinaryKind::Test,
        Mnemonic::Or => BinaryKind::Or,
        Mnemonic::Xor => BinaryKind::Xor,
        _ => return None,
    })
}

fn plain(ins: &Instruction, op: &Op) -> Option<JitOp> {
    use OperandForm::{M, MI, MR, R, RI, RM, RR};
    let form = lower::form(ins);
    let two = matches!(form, RR | RI | RM | MR | MI);
    if lower::zeroes(ins) {
        return Some(JitOp::Zero);
    }
    if let Some(kind) = binary(ins) {
        return two.then(|| JitOp::Binary(kind, form, operand_size(ins, 0)));
    }
    match ins.mnemonic() {
        Mnemonic::Mov => two.then(|| JitOp::Move(form, operand_size(ins, 0))),
        Mnemonic::Movzx => extend(ins, form, false),
        Mnemonic::Movsx | Mnemonic::Movsxd => extend(ins, form, true),
        Mnemonic::Lea => Some(JitOp::Lea(operand_size(ins, 0))),
        Mnemonic::Inc => step(ins, form, true),
        Mnemonic::Dec => step(ins, form, false),
        Mnemonic::Neg if form == R => Some(JitOp::Negate(operand_size(ins, 0))),
        Mnemonic::Not if form == R => Some(JitOp::Not(operand_size(ins, 0))),
        Mnemonic::Shl | Mnemonic::Sal => shift(ins, op, form, ShiftKind::Left),
        Mnemonic::Shr => shift(ins, op, form, ShiftKind::Right),
        Mnemonic::Sar => shift(ins, op, form, ShiftKind::Arithmetic),
        Mnemonic::Rol | Mnemonic::Ror if form == RI && operand_size(ins, 0) > 1 => {
            Some(JitOp::Rotate {
                left: ins.mnemonic() == Mnemonic::Rol,
                size: operand_size(ins, 0),
            })
        }
        Mnemonic::Adc | Mnemonic::Sbb if matches!(form, RR | RI | RM) => Some(JitOp::WithCarry {
            add: ins.mnemonic() == Mnemonic::Adc,
            form,
            size: operand_size(ins, 0),
        }),
        Mnemonic::Cmpxchg if form == MR => Some(JitOp::CompareExchange(operand_size(ins, 0))),
        Mnemonic::Xadd if form == MR => Some(JitOp::ExchangeAdd(operand_size(ins, 0))),
        Mnemonic::Xchg if form == MR => Some(JitOp::ExchangeMemory(operand_size(ins, 0))),
        Mnemonic::Bswap if operand_size(ins, 0) >= 4 => Some(JitOp::Swap(operand_size(ins, 0))),
        Mnemonic::Bt if matches!(form, MI | MR) => bit(ins, op, form, BitOp::Test),
        Mnemonic::Bts => bit(ins, op, form, BitOp::Set),
        Mnemonic::Btr => bit(ins, op, form, BitOp::Reset),
        Mnemonic::Btc => bit(ins, op, form, BitOp::Complement),
        Mnemonic::Imul => multiply(ins, form),
        Mnemonic::Bt if matches!(form, RR | RI) => Some(JitOp::BitTest(operand_size(ins, 0))),
        Mnemonic::Push => match ins.code() {
            Code::Push_r64 => Some(JitOp::PushRegister),
            Code::Pushq_imm8 | Code::Pushq_imm32 => Some(JitOp::PushConstant),
            Code::Push_rm64 if form == M => Some(JitOp::PushMemory),
            _ => None,
        },
        Mnemonic::Pop if ins.code() == Code::Pop_r64 => Some(JitOp::Pop),
        Mnemonic::Leave if ins.code() == Code::Leaveq => Some(JitOp::Leave),
        Mnemonic::Nop
        | Mnemonic::Pause
        | Mnemonic::Endbr64
        | Mnemonic::Lfence
        | Mnemonic::Mfence
        | Mnemonic::Sfence
        | Mnemonic::Prefetchw
        | Mnemonic::Prefetchnta
        | Mnemonic::Prefetcht0 => Some(JitOp::Nop),
        Mnemonic::Cbw => Some(JitOp::WidenA { to: 2 }),
        Mnemonic::Cwde => Some(JitOp::WidenA { to: 4 }),
        Mnemonic::Cdqe => Some(JitOp::WidenA { to: 8 }),
        Mnemonic::Cwd => Some(JitOp::WidenD(2)),
        Mnemonic::Cdq => Some(JitOp::WidenD(4)),
        Mnemonic::Cqo => Some(JitOp::WidenD(8)),
        Mnemonic::Xchg if form == RR => Some(JitOp::Exchange(operand_size(ins, 0))),
        _ => conditional(ins, form),
    }
}

fn extend(ins: &Instruction, form: OperandForm, signed: bool) -> Option<JitOp> {
    matches!(form, OperandForm::RR | OperandForm::RM).then(|| JitOp::Extend {
        signed,
        memory: form == OperandForm::RM,
        to: operand_size(ins, 0),
        from: operand_size(ins, 1),
    })
}

fn step(ins: &Instruction, form: OperandForm, up: bool) -> Option<JitOp> {
    matches!(form, OperandForm::R | OperandForm::M).then(|| JitOp::IncDec {
        up,
        memory: form == OperandForm::M,
        size: operand_size(ins, 0),
    })
}

fn shift(ins: &Instruction, op: &Op, form: OperandForm, shift: ShiftKind) -> Option<JitOp> {
    let size = operand_size(ins, 0);
    match form {
        // For 8- and 16-bit operands the count can exceed the width. That case is not worth
        // compiling.
        OperandForm::RI if u64::from(op.aux) < 8 * size => Some(JitOp::Shift(shift, size)),
        OperandForm::MI if (1..8 * size).contains(&op.aux.into()) => {
            Some(JitOp::ShiftMemory(shift, size))
        }
        OperandForm::RR if size >= 4 => Some(JitOp::ShiftByCl(shift, size)),
        _ => None,
    }
}

fn bit(ins: &Instruction, op: &Op, form: OperandForm, change: BitOp) -> Option<JitOp> {
    let size = operand_size(ins, 0);
    match form {
        OperandForm::RR | OperandForm::RI => Some(JitOp::BitRegister(change, size)),
        // A register index can address memory outside the operand, which is compiled only for
        // 64-bit addressing.
        OperandForm::MI | OperandForm::MR if op.asize & 3 == 2 => Some(JitOp::BitMemory {
            change,
            by_register: form == OperandForm::MR,
            size,
        }),
        _ => None,
    }
}

fn multiply(ins: &Instruction, form: OperandForm) -> Option<JitOp> {
    let size = operand_size(ins, 0);
    match (ins.op_count(), form) {
        _ if size < 4 => None,
        (2, OperandForm::RR | OperandForm::RM) => Some(JitOp::Multiply(form, size)),
        (3, OperandForm::RR | OperandForm::RM) => Some(JitOp::MultiplyBy {
            memory: form == OperandForm::RM,
            size,
        }),
        _ => None,
    }
}

fn conditional(ins: &Instruction, form: OperandForm) -> Option<JitOp> {
    let code = ins.condition_code();
    if code == iced_x86::ConditionCode::None {
        return None;
    }
    match (ins.op_count(), form) {
        (1, OperandForm::R) => Some(JitOp::Set),
        (1, OperandForm::M) => Some(JitOp::SetMemory),
        (2, OperandForm::RR | OperandForm::RM) => Some(JitOp::Cmov {
            memory: form == OperandForm::RM,
            size: operand_size(ins, 0),
        }),
        _ => None,
    }
}
