//! Native execution of x86-64-v3 instructions on the host CPU: AVX, AVX2, FMA, F16C, BMI1, BMI2,
//! MOVBE, AES, PCLMULQDQ and SHA.
//!
//! The architecture defines these instructions bit for bit, so running the host's own instruction
//! is deterministic and is the simplest correct implementation. A [`NativeInsn`] describes the
//! operands of one instruction. A *stub* is generated code that loads copies of the operands from a
//! [`NativeFrame`] into fixed registers, executes the instruction and stores the results back. On
//! hosts that lack an instruction, `soft` computes the same results in software.

mod soft;
mod stubs;

use std::sync::LazyLock;

use iced_x86::{
    CpuidFeature, EncodingKind, Instruction, InstructionInfoFactory, Mnemonic, OpAccess,
    OpCodeTableKind, OpKind, Register, RflagsBits,
};

pub(crate) use soft::sha;

/// A vector register of 256 bits, the lowest quadword first.
pub(crate) type Vector = [u64; 4];

/// The operands of an instruction on input, and its results on output. Stubs depend on this layout.
#[repr(C, align(64))]
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct NativeFrame {
    /// The memory operand.
    pub memory: [u8; 32],
    /// The vector operands, by their position.
    pub vectors: [Vector; 4],
    /// The general registers among the operands, by their position.
    pub general: [u64; 4],
    /// RDX, which MULX reads.
    pub rdx: u64,
    /// Out: RFLAGS.
    pub flags: u64,
    /// In: MXCSR, with all exceptions masked. Out: MXCSR.
    pub mxcsr: u32,
    /// The host's MXCSR, saved while the stub runs.
    host_mxcsr: u32,
}

impl NativeFrame {
    /// Creates a frame with RDX and MXCSR set and all operands zero.
    pub(crate) fn new(rdx: u64, mxcsr: u32) -> Self {
        Self {
            rdx,
            mxcsr,
            ..Self::default()
        }
    }
}

/// The location of an operand.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NativeOperand {
    /// No operand, or an immediate.
    None,
    /// The vector register with this number.
    Vector(u8),
    /// The general register with this number.
    General(u8),
    /// Memory.
    Memory,
}

/// The CPU state that must be enabled for an instruction to execute.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequiredFeature {
    /// AVX, enabled in XCR0.
    Avx,
    /// SSE, enabled in CR4.
    Sse,
    /// Only the x86-64-v3 model.
    Nothing,
}

/// An x86-64-v3 instruction, prepared for execution.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NativeInsn {
    implementation: NativeImpl,
    /// The instruction's requirements and operands.
    pub effects: InsnEffects,
}

/// The implementation of an instruction: a native stub or software.
#[derive(Debug, Clone, Copy)]
enum NativeImpl {
    Stub(stubs::Stub),
    Soft(soft::SoftImpl),
}

/// Whether `CHAOSRUN_HOST_CPU` is set to `level`. `v2` hides the host's x86-64-v3 features and `v3`
/// hides only SHA. This affects speed, not results.
fn is_masked_to(level: &str) -> bool {
    std::env::var_os("CHAOSRUN_HOST_CPU").is_some_and(|asked| asked == level)
}

/// Whether x86-64-v3 instructions other than SHA run natively.
pub(crate) fn host_has_v3() -> bool {
    static HAS: LazyLock<bool> =
        LazyLock::new(|| !is_masked_to("v2") && crate::CpuModel::v3().missing().is_empty());
    *HAS
}

/// Whether ADCX and ADOX can run natively.
pub(crate) fn host_has_adx() -> bool {
    host_has_v3() && is_x86_feature_detected!("adx")
}

/// Whether `ins` runs natively. Many hosts have everything except SHA.
pub(crate) fn host_has(ins: &Instruction) -> bool {
    static SHA: LazyLock<bool> =
        LazyLock::new(|| !is_masked_to("v3") && is_x86_feature_detected!("sha"));
    host_has_v3() && (*SHA || !ins.cpuid_features().contains(&CpuidFeature::SHA))
}

/// The requirements of an instruction, and the operands and flags that it reads and writes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct InsnEffects {
    /// The state that must be enabled.
    pub needs: RequiredFeature,
    /// The operands by their position.
    pub operands: [NativeOperand; 4],
    /// One bit per operand that is read or only partially written.
    pub read: u8,
    /// One bit per operand that is written.
    pub written: u8,
    /// Whether the memory operand is read.
    pub reads_memory: bool,
    /// The length of the memory operand in bytes.
    pub bytes: u8,
    /// Whether a misaligned memory operand is a #GP(0).
    pub aligned: bool,
    /// The arithmetic flags that change, and those among them that are defined.
    pub flags: (u64, u64),
    /// Whether the instruction reads or changes MXCSR.
    pub floats: bool,
}

/// The instruction set extensions that run natively.
pub(crate) const EXTENSIONS: [CpuidFeature; 10] = [
    CpuidFeature::AVX,
    CpuidFeature::AVX2,
    CpuidFeature::FMA,
    CpuidFeature::F16C,
    CpuidFeature::BMI1,
    CpuidFeature::BMI2,
    CpuidFeature::MOVBE,
    CpuidFeature::AES,
    CpuidFeature::PCLMULQDQ,
    CpuidFeature::SHA,
];

/// Whether an instruction belongs to one of the [`EXTENSIONS`], none of which x86-64-v2 has.
pub(crate) fn is_v3(ins: &Instruction) -> bool {
    let features = ins.cpuid_features();
    !features.is_empty() && features.iter().all(|feature| EXTENSIONS.contains(feature))
}

impl InsnEffects {
    /// Analyzes an instruction, and also returns it rewritten to use the stub registers (see
    /// `stubs::register`). Returns `None` if it cannot run natively.
    pub(crate) fn of(ins: &Instruction) -> Option<(Self, Instruction)> {
        if !is_v3(ins) || ins.op_count() > 4 {
            return None;
        }
        let mut operands = [NativeOperand::None; 4];
        let mut plain = *ins;
        plain.set_segment_prefix(Register::None);
        for (position, operand) in operands
            .iter_mut()
            .enumerate()
            .take(ins.op_count() as usize)
        {
            let n = position as u32;
            let register = ins.op_register(n);
            *operand = match ins.op_kind(n) {
                OpKind::Register if register.is_vector_register() => {
                    NativeOperand::Vector(register.number() as u8)
                }
                OpKind::Register if register.is_gpr() => {
                    NativeOperand::General(register.number() as u8)
                }
                OpKind::Memory => NativeOperand::Memory,
                OpKind::Immediate8 => NativeOperand::None,
                _ => return None,
            };
            if ins.op_kind(n) == OpKind::Register {
                plain.set_op_register(n, stubs::register(register, n)?);
            }
        }
        if ins.mnemonic() == Mnemonic::Sha256rnds2 {
            operands[stubs::IN_XMM0] = NativeOperand::Vector(0);
        }
        let mut factory = InstructionInfoFactory::new();
        // Analyze the rewritten instruction: with the same register twice, zeroing idioms are
        // reported as reading nothing.
        let info = factory.info(&plain);
        let access = |position: usize| info.op_access(position as u32);
        let writes = |access| {
            matches!(
                access,
                OpAccess::Write
                    | OpAccess::ReadWrite
                    | OpAccess::CondWrite
                    | OpAccess::ReadCondWrite
            )
        };
        let written = (0..4).filter(|position| writes(access(*position)));
        let is_read = |position: &usize| {
            !matches!(access(*position), OpAccess::None | OpAccess::Write)
                || ins.op_register(*position as u32).is_gpr16()
        };
        let memory = operands
            .iter()
            .position(|operand| *operand == NativeOperand::Memory);
        let is_general = |feature| {
            matches!(
                feature,
                CpuidFeature::BMI1 | CpuidFeature::BMI2 | CpuidFeature::MOVBE
            )
        };
        let is_vector = !ins.cpuid_features().iter().copied().all(is_general);
        let is_vex = ins.code().op_code().encoding() == EncodingKind::VEX;
        let effects = Self {
            needs: match (is_vector, is_vex) {
                (true, true) => RequiredFeature::Avx,
                (true, false) => RequiredFeature::Sse,
                _ => RequiredFeature::Nothing,
            },
            operands,
            read: bits((0..4).filter(is_read)),
            written: bits(written),
            reads_memory: memory.is_some_and(|position| access(position) != OpAccess::Write),
            bytes: memory.map_or(0, |_| ins.memory_size().size() as u8),
            aligned: is_vector && !is_vex || requires_alignment(ins.mnemonic()),
            flags: flags(ins),
            floats: is_vector && uses_mxcsr(ins),
        };
        Some((effects, plain))
    }
}

/// Rewrites the memory operand of an instruction, if it has one, to `[base]`.
pub(crate) fn set_memory_base(ins: &mut Instruction, base: Register) {
    if (0..ins.op_count()).any(|n| ins.op_kind(n) == OpKind::Memory) {
        ins.set_memory_base(base);
        ins.set_memory_index(Register::None);
        ins.set_memory_index_scale(1);
        ins.set_memory_displ_size(0);
        ins.set_memory_displacement64(0);
    }
}

/// Builds a bit mask from bit positions.
fn bits(positions: impl Iterator<Item = usize>) -> u8 {
    positions.fold(0, |bits, position| bits | 1 << position)
}

impl NativeInsn {
    /// Prepares an instruction for execution, or returns `None` if it is not a natively executed
    /// one.
    pub(crate) fn of(ins: &Instruction) -> Option<Self> {
        let (effects, plain) = InsnEffects::of(ins)?;
        let is_vector = effects.needs != RequiredFeature::Nothing;
        let stub = host_has(ins).then(|| stubs::stub(plain, &effects.operands, is_vector));
        // The host may refuse executable memory. That must not affect the guest, so fall back to
        // software.
        let by = match stub.flatten() {
            Some(stub) => NativeImpl::Stub(stub),
            None => NativeImpl::Soft(soft::SoftImpl::of(ins)?),
        };
        Some(Self {
            implementation: by,
            effects,
        })
    }

    /// Executes `ins`, which must be the instruction that this value was created from.
    pub(crate) fn run(&self, ins: &Instruction, frame: &mut NativeFrame) {
        match self.implementation {
            // SAFETY: the host supports the instruction. The stub accesses only the frame and
            // follows the calling convention.
            NativeImpl::Stub(stub) => unsafe { stub(frame) },
            NativeImpl::Soft(soft) => soft.run(ins, &self.effects, frame),
        }
    }
}

/// Whether a VEX instruction requires an aligned operand. Only the explicitly aligned moves do
/// (Intel SDM vol. 1, 14.9).
fn requires_alignment(mnemonic: Mnemonic) -> bool {
    matches!(
        mnemonic,
        Mnemonic::Vmovaps
            | Mnemonic::Vmovapd
            | Mnemonic::Vmovdqa
            | Mnemonic::Vmovntps
            | Mnemonic::Vmovntpd
            | Mnemonic::Vmovntdq
            | Mnemonic::Vmovntdqa
    )
}

/// Whether a vector instruction rounds or raises floating-point exceptions, judged by its position
/// in the opcode maps (Intel SDM vol. 2, appendix A).
fn uses_mxcsr(ins: &Instruction) -> bool {
    let code = ins.code().op_code();
    let opcode = code.op_code();
    match code.table() {
        OpCodeTableKind::T0F => matches!(
            opcode,
            0x2a | 0x2c..=0x2f | 0x51 | 0x58..=0x5f | 0x7c | 0x7d | 0xc2 | 0xd0 | 0xe6
        ),
        // Half-precision conversion and FMA.
        OpCodeTableKind::T0F38 => matches!(opcode, 0x13 | 0x96..=0x9f | 0xa6..=0xaf | 0xb6..=0xbf),
        // Rounding and half-precision conversion.
        _ => matches!(opcode, 0x08..=0x0b | 0x1d),
    }
}

/// The flags that an instruction changes, and those that it defines.
fn flags(ins: &Instruction) -> (u64, u64) {
    let bits = |flags: u32| {
        let positions = [
            (RflagsBits::CF, 0),
            (RflagsBits::PF, 2),
            (RflagsBits::AF, 4),
            (RflagsBits::ZF, 6),
            (RflagsBits::SF, 7),
            (RflagsBits::OF, 11),
        ];
        let set = positions.into_iter().filter(|(flag, _)| flags & flag != 0);
        set.fold(0, |all, (_, position)| all | 1 << position)
    };
    let changed = bits(ins.rflags_modified());
    (changed, changed & !bits(ins.rflags_undefined()))
}
