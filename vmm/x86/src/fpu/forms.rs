//! Classification of x87 instruction forms into the operations that they perform.

use super::arith::FpuArith;
use iced_x86::Code;

/// The format of a memory operand.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MemFormat {
    Single,
    Double,
    Extended,
    Int16,
    Int32,
    Int64,
    Bcd,
}

impl MemFormat {
    pub(super) fn size(self) -> u8 {
        match self {
            Self::Int16 => 2,
            Self::Single | Self::Int32 => 4,
            Self::Double | Self::Int64 => 8,
            Self::Extended | Self::Bcd => 10,
        }
    }
}

/// The operands of an arithmetic instruction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ArithOperands {
    /// `ST(0) = ST(0) op ST(i)`.
    ToTop,
    /// `ST(i) = ST(i) op ST(0)`, and a pop if true.
    FromTop(bool),
    /// `ST(0) = ST(0) op memory`.
    Memory(MemFormat),
}

/// The operand that a comparison compares ST(0) with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CompareWith {
    Sti,
    Zero,
    Memory(MemFormat),
}

/// The conditions of FCMOVcc.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FcmovCondition {
    Below,
    Equal,
    BelowOrEqual,
    Unordered,
}

/// The functions of ST(0) alone that replace it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Unary {
    SquareRoot,
    RoundInteger,
    Exp2Minus1,
    Sine,
    Cosine,
}

/// The functions of ST(0) that replace it and push a second result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pair {
    Tangent,
    SineCosine,
    Extract,
}

/// The functions of ST(1) and ST(0) that replace ST(1) and pop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Popping {
    Angle,
    YLog2X,
    YLog2XPlus1,
}

/// The constants that can be pushed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Constant {
    One,
    Log2Of10,
    Log2OfE,
    Pi,
    Log10Of2,
    LnOf2,
    Zero,
}

/// The operation of an x87 instruction, fully resolved except for the register number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FpuOperation {
    Arith(FpuArith, ArithOperands),
    /// `quiet` for the FUCOM family; `flags` if the result goes to RFLAGS.
    Compare {
        against: CompareWith,
        pops: u8,
        quiet: bool,
        flags: bool,
    },
    LoadMemory(MemFormat),
    /// `truncate` for FISTTP.
    StoreMemory {
        mem: MemFormat,
        pop: bool,
        truncate: bool,
    },
    LoadRegister,
    /// `unchecked` for FSTPNCE, which does not signal an empty ST(0).
    StoreRegister {
        pop: bool,
        unchecked: bool,
    },
    LoadConstant(Constant),
    Exchange,
    /// FFREE, and FFREEP if true.
    Free(bool),
    /// Moves if the condition has this value.
    Move(FcmovCondition, bool),
    Unary(Unary),
    Pair(Pair),
    Popping(Popping),
    /// FPREM1 if true.
    Remainder(bool),
    Scale,
    ChangeSign,
    Absolute,
    Examine,
    Rotate(i8),
    Nop,
    Initialize,
    ClearExceptions,
    LoadControl,
    StoreControl,
    StoreStatus,
    StoreStatusAx,
    /// FNENI, FNDISI and FNSETPM, which do nothing since the 387.
    Obsolete,
}

impl FpuOperation {
    /// The memory operand's size in bytes and whether it is written, or `None` if there is no
    /// memory operand.
    pub(super) fn memory(self) -> Option<(u8, bool)> {
        match self {
            Self::Arith(_, ArithOperands::Memory(mem)) | Self::LoadMemory(mem) => {
                Some((mem.size(), false))
            }
            Self::Compare {
                against: CompareWith::Memory(mem),
                ..
            } => Some((mem.size(), false)),
            Self::StoreMemory { mem, .. } => Some((mem.size(), true)),
            Self::LoadControl => Some((2, false)),
            Self::StoreControl | Self::StoreStatus => Some((2, true)),
            _ => None,
        }
    }

    /// Control instructions leave the last-instruction pointers alone (Intel SDM vol. 1, 8.1.8).
    pub(super) fn is_control(self) -> bool {
        matches!(
            self,
            Self::Initialize
                | Self::ClearExceptions
                | Self::LoadControl
                | Self::StoreControl
                | Self::StoreStatus
                | Self::StoreStatusAx
                | Self::Obsolete
        )
    }

    /// Whether the instruction first reports a pending exception. The FN forms do not.
    pub(super) fn is_waiting(self) -> bool {
        !self.is_control() || self == Self::LoadControl
    }
}

/// The operation of an instruction form, if [`super::execute`] handles it.
pub(super) fn operation(code: Code) -> Option<FpuOperation> {
    arithmetic(code)
        .or_else(|| comparison(code))
        .or_else(|| transfer(code))
        .or_else(|| function(code))
        .or_else(|| control(code))
}

fn arithmetic(code: Code) -> Option<FpuOperation> {
    use ArithOperands::{FromTop, Memory, ToTop};
    use FpuArith::{Add, Div, DivReversed, Mul, Sub, SubReversed};
    let (arith, operands) = match code {
        Code::Fadd_m32fp => (Add, Memory(MemFormat::Single)),
        Code::Fmul_m32fp => (Mul, Memory(MemFormat::Single)),
        Code::Fsub_m32fp => (Sub, Memory(MemFormat::Single)),
        Code::Fsubr_m32fp => (SubReversed, Memory(MemFormat::Single)),
        Code::Fdiv_m32fp => (Div, Memory(MemFormat::Single)),
        Code::Fdivr_m32fp => (DivReversed, Memory(MemFormat::Single)),
        Code::Fadd_m64fp => (Add, Memory(MemFormat::Double)),
        Code::Fmul_m64fp => (Mul, Memory(MemFormat::Double)),
        Code::Fsub_m64fp => (Sub, Memory(MemFormat::Double)),
        Code::Fsubr_m64fp => (SubReversed, Memory(MemFormat::Double)),
        Code::Fdiv_m64fp => (Div, Memory(MemFormat::Double)),
        Code::Fdivr_m64fp => (DivReversed, Memory(MemFormat::Double)),
        Code::Fiadd_m32int => (Add, Memory(MemFormat::Int32)),
        Code::Fimul_m32int => (Mul, Memory(MemFormat::Int32)),
        Code::Fisub_m32int => (Sub, Memory(MemFormat::Int32)),
        Code::Fisubr_m32int => (SubReversed, Memory(MemFormat::Int32)),
        Code::Fidiv_m32int => (Div, Memory(MemFormat::Int32)),
        Code::Fidivr_m32int => (DivReversed, Memory(MemFormat::Int32)),
        Code::Fiadd_m16int => (Add, Memory(MemFormat::Int16)),
        Code::Fimul_m16int => (Mul, Memory(MemFormat::Int16)),
        Code::Fisub_m16int => (Sub, Memory(MemFormat::Int16)),
        Code::Fisubr_m16int => (SubReversed, Memory(MemFormat::Int16)),
        Code::Fidiv_m16int => (Div, Memory(MemFormat::Int16)),
        Code::Fidivr_m16int => (DivReversed, Memory(MemFormat::Int16)),
        Code::Fadd_st0_sti => (Add, ToTop),
        Code::Fmul_st0_sti => (Mul, ToTop),
        Code::Fsub_st0_sti => (Sub, ToTop),
        Code::Fsubr_st0_sti => (SubReversed, ToTop),
        Code::Fdiv_st0_sti => (Div, ToTop),
        Code::Fdivr_st0_sti => (DivReversed, ToTop),
        Code::Fadd_sti_st0 => (Add, FromTop(false)),
        Code::Fmul_sti_st0 => (Mul, FromTop(false)),
        Code::Fsub_sti_st0 => (Sub, FromTop(false)),
        Code::Fsubr_sti_st0 => (SubReversed, FromTop(false)),
        Code::Fdiv_sti_st0 => (Div, FromTop(false)),
        Code::Fdivr_sti_st0 => (DivReversed, FromTop(false)),
        Code::Faddp_sti_st0 => (Add, FromTop(true)),
        Code::Fmulp_sti_st0 => (Mul, FromTop(true)),
        Code::Fsubp_sti_st0 => (Sub, FromTop(true)),
        Code::Fsubrp_sti_st0 => (SubReversed, FromTop(true)),
        Code::Fdivp_sti_st0 => (Div, FromTop(true)),
        Code::Fdivrp_sti_st0 => (DivReversed, FromTop(true)),
        _ => return None,
    };
    Some(FpuOperation::Arith(arith, operands))
}

fn comparison(code: Code) -> Option<FpuOperation> {
    use CompareWith::{Memory, Sti, Zero};
    let (against, pops, quiet, flags) = match code {
        Code::Fcom_m32fp => (Memory(MemFormat::Single), 0, false, false),
        Code::Fcomp_m32fp => (Memory(MemFormat::Single), 1, false, false),
        Code::Fcom_m64fp => (Memory(MemFormat::Double), 0, false, false),
        Code::Fcomp_m64fp => (Memory(MemFormat::Double), 1, false, false),
        Code::Ficom_m16int => (Memory(MemFormat::Int16), 0, false, false),
        Code::Ficomp_m16int => (Memory(MemFormat::Int16), 1, false, false),
        Code::Ficom_m32int => (Memory(MemFormat::Int32), 0, false, false),
        Code::Ficomp_m32int => (Memory(MemFormat::Int32), 1, false, false),
        Code::Fcom_st0_sti | Code::Fcom_st0_sti_DCD0 => (Sti, 0, false, false),
        Code::Fcomp_st0_sti | Code::Fcomp_st0_sti_DCD8 | Code::Fcomp_st0_sti_DED0 => {
            (Sti, 1, false, false)
        }
        Code::Fcompp => (Sti, 2, false, false),
        Code::Fucom_st0_sti => (Sti, 0, true, false),
        Code::Fucomp_st0_sti => (Sti, 1, true, false),
        Code::Fucompp => (Sti, 2, true, false),
        Code::Fcomi_st0_sti => (Sti, 0, false, true),
        Code::Fcomip_st0_sti => (Sti, 1, false, true),
        Code::Fucomi_st0_sti => (Sti, 0, true, true),
        Code::Fucomip_st0_sti => (Sti, 1, true, true),
        Code::Ftst => (Zero, 0, false, false),
        _ => return None,
    };
    Some(FpuOperation::Compare {
        against,
        pops,
        quiet,
        flags,
    })
}

fn transfer(code: Code) -> Option<FpuOperation> {
    let store = |mem, pop, truncate| FpuOperation::StoreMemory { mem, pop, truncate };
    Some(match code {
        Code::Fld_m32fp => FpuOperation::LoadMemory(MemFormat::Single),
        Code::Fld_m64fp => FpuOperation::LoadMemory(MemFormat::Double),
        Code::Fld_m80fp => FpuOperation::LoadMemory(MemFormat::Extended),
        Code::Fild_m16int => FpuOperation::LoadMemory(MemFormat::Int16),
        Code::Fild_m32int => FpuOperation::LoadMemory(MemFormat::Int32),
        Code::Fild_m64int => FpuOperation::LoadMemory(MemFormat::Int64),
        Code::Fbld_m80bcd => FpuOperation::LoadMemory(MemFormat::Bcd),
        Code::Fst_m32fp => store(MemFormat::Single, false, false),
        Code::Fstp_m32fp => store(MemFormat::Single, true, false),
        Code::Fst_m64fp => store(MemFormat::Double, false, false),
        Code::Fstp_m64fp => store(MemFormat::Double, true, false),
        Code::Fstp_m80fp => store(MemFormat::Extended, true, false),
        Code::Fist_m16int => store(MemFormat::Int16, false, false),
        Code::Fistp_m16int => store(MemFormat::Int16, true, false),
        Code::Fisttp_m16int => store(MemFormat::Int16, true, true),
        Code::Fist_m32int => store(MemFormat::Int32, false, false),
        Code::Fistp_m32int => store(MemFormat::Int32, true, false),
        Code::Fisttp_m32int => store(MemFormat::Int32, true, true),
        Code::Fistp_m64int => store(MemFormat::Int64, true, false),
        Code::Fisttp_m64int => store(MemFormat::Int64, true, true),
        Code::Fbstp_m80bcd => store(MemFormat::Bcd, true, false),
        Code::Fld_sti => FpuOperation::LoadRegister,
        Code::Fst_sti => FpuOperation::StoreRegister {
            pop: false,
            unchecked: false,
        },
        Code::Fstp_sti | Code::Fstp_sti_DFD0 | Code::Fstp_sti_DFD8 => FpuOperation::StoreRegister {
            pop: true,
            unchecked: false,
        },
        Code::Fstpnce_sti => FpuOperation::StoreRegister {
            pop: true,
            unchecked: true,
        },
        Code::Fxch_st0_sti | Code::Fxch_st0_sti_DDC8 | Code::Fxch_st0_sti_DFC8 => {
            FpuOperation::Exchange
        }
        Code::Ffree_sti => FpuOperation::Free(false),
        Code::Ffreep_sti => FpuOperation::Free(true),
        Code::Fcmovb_st0_sti => FpuOperation::Move(FcmovCondition::Below, true),
        Code::Fcmovnb_st0_sti => FpuOperation::Move(FcmovCondition::Below, false),
        Code::Fcmove_st0_sti => FpuOperation::Move(FcmovCondition::Equal, true),
        Code::Fcmovne_st0_sti => FpuOperation::Move(FcmovCondition::Equal, false),
        Code::Fcmovbe_st0_sti => FpuOperation::Move(FcmovCondition::BelowOrEqual, true),
        Code::Fcmovnbe_st0_sti => FpuOperation::Move(FcmovCondition::BelowOrEqual, false),
        Code::Fcmovu_st0_sti => FpuOperation::Move(FcmovCondition::Unordered, true),
        Code::Fcmovnu_st0_sti => FpuOperation::Move(FcmovCondition::Unordered, false),
        _ => return None,
    })
}

fn function(code: Code) -> Option<FpuOperation> {
    Some(match code {
        Code::Fld1 => FpuOperation::LoadConstant(Constant::One),
        Code::Fldl2t => FpuOperation::LoadConstant(Constant::Log2Of10),
        Code::Fldl2e => FpuOperation::LoadConstant(Constant::Log2OfE),
        Code::Fldpi => FpuOperation::LoadConstant(Constant::Pi),
        Code::Fldlg2 => FpuOperation::LoadConstant(Constant::Log10Of2),
        Code::Fldln2 => FpuOperation::LoadConstant(Constant::LnOf2),
        Code::Fldz => FpuOperation::LoadConstant(Constant::Zero),
        Code::Fchs => FpuOperation::ChangeSign,
        Code::Fabs => FpuOperation::Absolute,
        Code::Fxam => FpuOperation::Examine,
        Code::Fsqrt => FpuOperation::Unary(Unary::SquareRoot),
        Code::Frndint => FpuOperation::Unary(Unary::RoundInteger),
        Code::F2xm1 => FpuOperation::Unary(Unary::Exp2Minus1),
        Code::Fsin => FpuOperation::Unary(Unary::Sine),
        Code::Fcos => FpuOperation::Unary(Unary::Cosine),
        Code::Fptan => FpuOperation::Pair(Pair::Tangent),
        Code::Fsincos => FpuOperation::Pair(Pair::SineCosine),
        Code::Fxtract => FpuOperation::Pair(Pair::Extract),
        Code::Fpatan => FpuOperation::Popping(Popping::Angle),
        Code::Fyl2x => FpuOperation::Popping(Popping::YLog2X),
        Code::Fyl2xp1 => FpuOperation::Popping(Popping::YLog2XPlus1),
        Code::Fprem => FpuOperation::Remainder(false),
        Code::Fprem1 => FpuOperation::Remainder(true),
        Code::Fscale => FpuOperation::Scale,
        _ => return None,
    })
}

fn control(code: Code) -> Option<FpuOperation> {
    Some(match code {
        Code::Fnop => FpuOperation::Nop,
        Code::Fincstp => FpuOperation::Rotate(1),
        Code::Fdecstp => FpuOperation::Rotate(-1),
        Code::Fninit => FpuOperation::Initialize,
        Code::Fnclex => FpuOperation::ClearExceptions,
        Code::Fldcw_m2byte => FpuOperation::LoadControl,
        Code::Fnstcw_m2byte => FpuOperation::StoreControl,
        Code::Fnstsw_m2byte => FpuOperation::StoreStatus,
        Code::Fnstsw_AX => FpuOperation::StoreStatusAx,
        Code::Fneni | Code::Fndisi | Code::Fnsetpm => FpuOperation::Obsolete,
        _ => return None,
    })
}

/// The forms whose memory operand is a whole image, which [`super::env`] and [`super::image`]
/// read and write.
pub(super) const IMAGE_FORMS: [Code; 18] = [
    Code::Fldenv_m14byte,
    Code::Fldenv_m28byte,
    Code::Fnstenv_m14byte,
    Code::Fnstenv_m28byte,
    Code::Frstor_m94byte,
    Code::Frstor_m108byte,
    Code::Fnsave_m94byte,
    Code::Fnsave_m108byte,
    Code::Fxsave_m512byte,
    Code::Fxsave64_m512byte,
    Code::Fxrstor_m512byte,
    Code::Fxrstor64_m512byte,
    Code::Xsave_mem,
    Code::Xsave64_mem,
    Code::Xrstor_mem,
    Code::Xrstor64_mem,
    Code::Xsaveopt_mem,
    Code::Xsaveopt64_mem,
];

/// XSAVEC and EMMS, which this module also implements.
pub(super) const MORE_IMAGE_FORMS: [Code; 3] = [Code::Xsavec_mem, Code::Xsavec64_mem, Code::Emms];
