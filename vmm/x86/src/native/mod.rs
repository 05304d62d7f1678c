//! Instructions that the host executes itself, on copies of their operands: AVX and AVX2, FMA, F16C, BMI1 and
//! BMI2, MOVBE, AES, PCLMULQDQ and SHA.
//!
//! All of them are defined to the last bit by the architecture, so that the host's own instruction is the
//! shortest right implementation. A [`NativeInsn`] says where the operands of one instruction come from and go;
//! a *stub* is a piece of code that loads them from a [`NativeFrame`] into registers of its own choice, executes
//! the instruction there, and puts the results back. Hosts without them compute the same in `soft`.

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

/// The operands of an instruction, then its results. Stubs know the layout.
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
    /// The host's own.
    host_mxcsr: u32,
}

impl NativeFrame {
    /// Without operands but for these.
    pub(crate) fn new(rdx: u64, mxcsr: u32) -> Self {
        Self {
            rdx,
            mxcsr,
            ..Self::default()
        }
    }
}

/// Where an operand is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NativeOperand {
    /// There is none, or it is an immediate.
    None,
    /// The vector register with this number.
    Vector(u8),
    /// The general register with this number.
    General(u8),
    /// Memory.
    Memory,
}

/// What has to be enabled for an instruction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequiredFeature {
    /// AVX, by XCR0.
    Avx,
    /// SSE, by CR4.
    Sse,
    /// Nothing but a processor that has it.
    Nothing,
}

/// One instruction with its operands.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NativeInsn {
    implementation: NativeImpl,
    /// What it needs and does.
    pub effects: InsnEffects,
}

/// What executes an instruction.
#[derive(Debug, Clone, Copy)]
enum NativeImpl {
    Stub(stubs::Stub),
    Soft(soft::SoftImpl),
}

/// Whether the environment has the host taken for one of a level: `CHAOSRUN_HOST_CPU=v2` or `v3`. That
/// changes nothing but the time that things take.
fn is_masked_to(level: &str) -> bool {
    std::env::var_os("CHAOSRUN_HOST_CPU").is_some_and(|asked| asked == level)
}

/// Whether the host's own instructions are used, but for those of SHA.
pub(crate) fn host_has_v3() -> bool {
    static HAS: LazyLock<bool> =
        LazyLock::new(|| !is_masked_to("v2") && crate::CpuModel::v3().missing().is_empty());
    *HAS
}

/// Whether the host's own is used for an instruction. Many hosts have all but SHA.
pub(crate) fn host_has(ins: &Instruction) -> bool {
    static SHA: LazyLock<bool> =
        LazyLock::new(|| !is_masked_to("v3") && is_x86_feature_detected!("sha"));
    host_has_v3() && (*SHA || !ins.cpuid_features().contains(&CpuidFeature::SHA))
}

/// What an instruction needs, reads and writes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct InsnEffects {
    /// What has to be enabled.
    pub needs: RequiredFeature,
    /// The operands by their position.
    pub operands: [NativeOperand; 4],
    /// Which of them are read, or written in parts only: a bit for each position.
    pub read: u8,
    /// Which of them are written: a bit for each position.
    pub written: u8,
    /// Whether the memory operand is read.
    pub reads_memory: bool,
    /// The length of the memory operand in bytes.
    pub bytes: u8,
    /// Whether a misaligned memory operand is a #GP(0).
    pub aligned: bool,
    /// The arithmetic flags that change, and those among them that are defined.
    pub flags: (u64, u64),
    /// Whether MXCSR matters to it, or may change.
    pub floats: bool,
}

/// The extensions whose instructions are executed like this.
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

/// Whether an instruction belongs to what x86-64-v3 has beyond x86-64-v2.
pub(crate) fn is_v3(ins: &Instruction) -> bool {
    let features = ins.cpuid_features();
    !features.is_empty() && features.iter().all(|feature| EXTENSIONS.contains(feature))
}

impl InsnEffects {
    /// What is known of an instruction, and the same instruction on registers of the host: those that
    /// `stubs::register` has for its operands. None if it is not one that the host executes.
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
        // Of one register twice, some read nothing.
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

/// Lets the memory operand of an instruction, if it has one, be where a register of the host points.
pub(crate) fn set_memory_base(ins: &mut Instruction, base: Register) {
    if (0..ins.op_count()).any(|n| ins.op_kind(n) == OpKind::Memory) {
        ins.set_memory_base(base);
        ins.set_memory_index(Register::None);
        ins.set_memory_index_scale(1);
        ins.set_memory_displ_size(0);
        ins.set_memory_displacement64(0);
    }
}

/// A bit for each position.
fn bits(positions: impl Iterator<Item = usize>) -> u8 {
    positions.fold(0, |bits, position| bits | 1 << position)
}

impl NativeInsn {
    /// How an instruction is executed by the host; none if it is not one of those.
    pub(crate) fn of(ins: &Instruction) -> Option<Self> {
        let (effects, plain) = InsnEffects::of(ins)?;
        let is_vector = effects.needs != RequiredFeature::Nothing;
        let stub = host_has(ins).then(|| stubs::stub(plain, &effects.operands, is_vector));
        // A host may give no memory for code, which must make no difference to guests.
        let by = match stub.flatten() {
            Some(stub) => NativeImpl::Stub(stub),
            None => NativeImpl::Soft(soft::SoftImpl::of(ins)?),
        };
        Some(Self {
            implementation: by,
            effects,
        })
    }

    /// Executes the instruction that it was made of.
    pub(crate) fn run(&self, ins: &Instruction, frame: &mut NativeFrame) {
        match self.implementation {
            // SAFETY: the host has the instruction. The stub reads and writes nothing but the frame, and
            // leaves what a function has to leave as it was.
            NativeImpl::Stub(stub) => unsafe { stub(frame) },
            NativeImpl::Soft(soft) => soft.run(ins, &self.effects, frame),
        }
    }
}

/// Of the VEX encodings only the moves that say so want their operand aligned (Intel SDM vol. 1, 14.9).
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

/// Whether a vector instruction rounds, or raises exceptions of floating point: by its place in the opcode
/// maps (Intel SDM vol. 2, appendix A).
fn uses_mxcsr(ins: &Instruction) -> bool {
    let code = ins.code().op_code();
    let opcode = code.op_code();
    match code.table() {
        OpCodeTableKind::T0F => matches!(
            opcode,
            0x2a | 0x2c..=0x2f | 0x51 | 0x58..=0x5f | 0x7c | 0x7d | 0xc2 | 0xd0 | 0xe6
        ),
        // Half precision, and all that multiplies and adds.
        OpCodeTableKind::T0F38 => matches!(opcode, 0x13 | 0x96..=0x9f | 0xa6..=0xaf | 0xb6..=0xbf),
        // Roundings, and half precision again.
        _ => matches!(opcode, 0x08..=0x0b | 0x1d),
    }
}

/// The flags that an instruction changes, and those that it defines.
fn flags(ins: &Instruction) -> (u64, u64) {
    let bits = |flags: u32| {
        let places = [
            (RflagsBits::CF, 0),
            (RflagsBits::PF, 2),
            (RflagsBits::AF, 4),
            (RflagsBits::ZF, 6),
            (RflagsBits::SF, 7),
            (RflagsBits::OF, 11),
        ];
        let set = places.into_iter().filter(|(flag, _)| flags & flag != 0);
        set.fold(0, |all, (_, place)| all | 1 << place)
    };
    let changed = bits(ins.rflags_modified());
    (changed, changed & !bits(ins.rflags_undefined()))
}
