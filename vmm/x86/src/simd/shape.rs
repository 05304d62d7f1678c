//! Operand descriptions of MMX and SSE instructions: the locations of sources and results, and the
//! checks that apply.

use iced_x86::{Code, Instruction, Mnemonic, OpKind, Register};

/// The location of an operand.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SimdLocation {
    /// There is no such operand, or it is an immediate.
    None,
    /// An XMM register, by number.
    Xmm(u8),
    /// An MM register, by number.
    Mm(u8),
    /// A general register of 32 bits, by the number of the encoding.
    Gpr32(u8),
    /// A general register of 64 bits, by the number of the encoding.
    Gpr64(u8),
    /// The memory operand, [`SimdShape::memory`].
    Memory,
}

/// The memory operand of an instruction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SimdMemory {
    /// How many bytes are read or written.
    pub bytes: u8,
    /// A misaligned address is a #GP(0). Only 16-byte operands demand alignment.
    pub aligned: bool,
}

/// An implicit source operand.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ImplicitSource {
    /// No implicit operand.
    None,
    /// XMM0, into `SimdFrame::xmm0`.
    Xmm0,
    /// RAX and RDX, into `SimdFrame::gpr`; forms that use EAX and EDX ignore their high halves.
    Lengths,
}

/// The destination of the result, apart from flags (`SimdFrame::flags`) and MXCSR.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SimdOutput {
    /// `SimdFrame::dst` goes to [`SimdShape::dst`].
    Dst,
    /// `SimdFrame::xmm0` goes to XMM0.
    Xmm0,
    /// `SimdFrame::rcx` goes to RCX.
    Rcx,
    /// MASKMOVQ and MASKMOVDQU: byte `i` of `SimdFrame::dst` goes to memory at DS:rDI + `i` if bit `i` of
    /// `SimdFrame::rcx` is set. [`SimdShape::memory`] has the number of bytes.
    Masked,
    /// Only flags or MXCSR are written.
    Nothing,
}

/// The operands and results of an instruction, and the CPU state that it depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SimdShape {
    /// The destination. An XMM or MM destination is always loaded into `SimdFrame::dst`, and a
    /// register is written back in full. A memory destination is not read, and receives the low
    /// bytes.
    pub dst: SimdLocation,
    /// The source, which is zero-extended into `SimdFrame::src`.
    pub src: SimdLocation,
    /// The memory operand, if there is one.
    pub memory: Option<SimdMemory>,
    /// The implicit source operand.
    pub extra: ImplicitSource,
    /// The destination of the result.
    pub output: SimdOutput,
    /// Whether the SSE checks apply: #UD if CR0.EM is set or CR4.OSFXSR is clear, and #NM if CR0.TS
    /// is set. MOVNTI is the only instruction with neither this nor `mmx` set.
    pub sse: bool,
    /// The instruction uses MM registers: #UD if CR0.EM, #NM if CR0.TS, #MF if an x87 exception is
    /// pending. It marks all x87 registers as valid and makes TOP zero; writing an MM register sets
    /// the register's sign and exponent bits (Intel SDM vol. 1, 9.6.2).
    pub mmx: bool,
    /// The instruction uses MXCSR: it can raise #XM, and `SimdFrame::mxcsr` is loaded and written back.
    pub mxcsr: bool,
}

/// The shape of `instr`, or `None` if [`super::prim`] has no primitive for it.
pub(crate) fn shape(instr: &Instruction) -> Option<SimdShape> {
    super::prim(instr)?;
    let masked = matches!(
        instr.code(),
        Code::Maskmovq_rDI_mm_mm | Code::Maskmovdqu_rDI_xmm_xmm
    );
    let (dst, src) = match instr.code() {
        Code::Ldmxcsr_m32 => (SimdLocation::None, SimdLocation::Memory),
        _ if masked => (location(instr, 1), location(instr, 2)),
        _ => (location(instr, 0), location(instr, 1)),
    };
    let in_memory = dst == SimdLocation::Memory || src == SimdLocation::Memory || masked;
    let memory = in_memory.then(|| SimdMemory {
        bytes: instr.code().op_code().memory_size().size() as u8,
        aligned: !masked && needs_alignment(instr),
    });
    Some(SimdShape {
        dst,
        src,
        memory,
        extra: extra(instr),
        output: output(instr),
        sse: sse(instr),
        mmx: mmx(instr),
        mxcsr: mxcsr(instr),
    })
}

/// The location of one operand.
fn location(instr: &Instruction, operand: u32) -> SimdLocation {
    if operand >= instr.op_count() {
        return SimdLocation::None;
    }
    match instr.op_kind(operand) {
        OpKind::Memory => SimdLocation::Memory,
        OpKind::Register => {
            let register = instr.op_register(operand);
            let number = register.number() as u8;
            match register {
                _ if register.is_xmm() => SimdLocation::Xmm(number),
                _ if register.is_mm() => SimdLocation::Mm(number),
                _ if register.is_gpr64() => SimdLocation::Gpr64(number),
                _ if register.is_gpr32() => SimdLocation::Gpr32(number),
                _ => SimdLocation::None,
            }
        }
        _ => SimdLocation::None,
    }
}

/// Whether a memory operand must be aligned: those of 16 bytes, with exceptions (Intel SDM vol. 1,
/// 4.1.1 and vol. 2, 2.6.1).
fn needs_alignment(instr: &Instruction) -> bool {
    let unaligned = matches!(
        instr.mnemonic(),
        Mnemonic::Movups
            | Mnemonic::Movupd
            | Mnemonic::Movdqu
            | Mnemonic::Lddqu
            | Mnemonic::Pcmpestri
            | Mnemonic::Pcmpestri64
            | Mnemonic::Pcmpestrm
            | Mnemonic::Pcmpestrm64
            | Mnemonic::Pcmpistri
            | Mnemonic::Pcmpistrm
    );
    instr.code().op_code().memory_size().size() == 16 && !unaligned
}

/// The implicit source operand.
fn extra(instr: &Instruction) -> ImplicitSource {
    match instr.mnemonic() {
        Mnemonic::Pblendvb | Mnemonic::Blendvps | Mnemonic::Blendvpd => ImplicitSource::Xmm0,
        Mnemonic::Pcmpestri
        | Mnemonic::Pcmpestri64
        | Mnemonic::Pcmpestrm
        | Mnemonic::Pcmpestrm64 => ImplicitSource::Lengths,
        _ => ImplicitSource::None,
    }
}

/// The destination of the result.
fn output(instr: &Instruction) -> SimdOutput {
    match instr.mnemonic() {
        Mnemonic::Pcmpestri | Mnemonic::Pcmpestri64 | Mnemonic::Pcmpistri => SimdOutput::Rcx,
        Mnemonic::Pcmpestrm | Mnemonic::Pcmpestrm64 | Mnemonic::Pcmpistrm => SimdOutput::Xmm0,
        Mnemonic::Maskmovq | Mnemonic::Maskmovdqu => SimdOutput::Masked,
        Mnemonic::Comiss
        | Mnemonic::Comisd
        | Mnemonic::Ucomiss
        | Mnemonic::Ucomisd
        | Mnemonic::Ptest
        | Mnemonic::Ldmxcsr => SimdOutput::Nothing,
        _ => SimdOutput::Dst,
    }
}

/// Whether one of the operands is a register for which `test` holds.
fn has_register(instr: &Instruction, test: fn(Register) -> bool) -> bool {
    (0..instr.op_count())
        .any(|i| instr.op_kind(i) == OpKind::Register && test(instr.op_register(i)))
}

/// Whether CR4.OSFXSR governs the instruction.
fn sse(instr: &Instruction) -> bool {
    has_register(instr, Register::is_xmm)
        || matches!(instr.mnemonic(), Mnemonic::Ldmxcsr | Mnemonic::Stmxcsr)
}

/// Whether the instruction switches the x87 FPU to MMX mode. CVTPI2PD and CVTPI2PS with a memory
/// operand do not. The SDM says so only of CVTPI2PD, but real CPUs treat both alike.
fn mmx(instr: &Instruction) -> bool {
    has_register(instr, Register::is_mm)
}

/// Whether the instruction uses MXCSR.
fn mxcsr(instr: &Instruction) -> bool {
    match instr.mnemonic() {
        Mnemonic::Ldmxcsr | Mnemonic::Stmxcsr => true,
        Mnemonic::Cvtdq2pd | Mnemonic::Cvtpi2pd => false,
        mnemonic => {
            super::float::prim(instr.code(), 0).is_some()
                || super::convert::prim(instr.code()).is_some()
                || super::dot::prim(instr.code()).is_some()
                || (super::compare::prim(instr.code(), 0).is_some() && mnemonic != Mnemonic::Ptest)
        }
    }
}
