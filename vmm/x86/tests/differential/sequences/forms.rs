//! The instruction forms from which random programs are generated.

use iced_x86::{
    Code, CpuidFeature as F, EncodingKind, FlowControl, Mnemonic as M, OpCodeOperandKind as Kind,
};

/// Instruction forms grouped by role. Each inner list holds the forms of one mnemonic, so that
/// mnemonics with many forms are not chosen more often.
pub struct FormCatalog {
    /// Classes of general instructions.
    pub general: Vec<Vec<Vec<Code>>>,
    /// Vector instructions.
    pub vector: Vec<Code>,
    /// CMP and TEST.
    pub compare: Vec<Vec<Code>>,
    /// Instructions that define every arithmetic flag.
    pub define: Vec<Vec<Code>>,
    /// Conditional branches, short and near.
    pub conditional: Vec<Code>,
    /// Pushes and pops of anything but the flags.
    pub stack: Vec<Vec<Code>>,
}

const CLASSES: &[&[M]] = &[
    &[M::Add, M::Sub, M::Adc, M::Sbb, M::Cmp],
    &[M::And, M::Or, M::Xor, M::Test, M::Not],
    &[M::Inc, M::Dec, M::Neg],
    &[
        M::Shl,
        M::Sal,
        M::Shr,
        M::Sar,
        M::Rol,
        M::Ror,
        M::Rcl,
        M::Rcr,
        M::Shld,
        M::Shrd,
    ],
    &[M::Mul, M::Imul, M::Imul, M::Mul, M::Div, M::Idiv],
    &[
        M::Bt,
        M::Bts,
        M::Btr,
        M::Btc,
        M::Bsf,
        M::Bsr,
        M::Popcnt,
        M::Bswap,
        M::Crc32,
    ],
    &[
        M::Seto,
        M::Setno,
        M::Setb,
        M::Setae,
        M::Sete,
        M::Setne,
        M::Setbe,
        M::Seta,
        M::Sets,
        M::Setns,
        M::Setp,
        M::Setnp,
        M::Setl,
        M::Setge,
        M::Setle,
        M::Setg,
    ],
    &[
        M::Cmovo,
        M::Cmovno,
        M::Cmovb,
        M::Cmovae,
        M::Cmove,
        M::Cmovne,
        M::Cmovbe,
        M::Cmova,
        M::Cmovs,
        M::Cmovns,
        M::Cmovp,
        M::Cmovnp,
        M::Cmovl,
        M::Cmovge,
        M::Cmovle,
        M::Cmovg,
    ],
    &[
        M::Lahf,
        M::Sahf,
        M::Clc,
        M::Stc,
        M::Cmc,
        M::Cld,
        M::Std,
        M::Salc,
        M::Aaa,
        M::Aas,
        M::Daa,
        M::Das,
        M::Aam,
        M::Aad,
    ],
    &[M::Mov, M::Movzx, M::Movsx, M::Movsxd, M::Lea, M::Nop],
    &[M::Cbw, M::Cwde, M::Cdqe, M::Cwd, M::Cdq, M::Cqo],
    &[M::Xchg, M::Cmpxchg, M::Xadd, M::Cmpxchg8b, M::Cmpxchg16b],
];

/// General instructions of x86-64-v3.
const V3_GENERAL: &[M] = &[
    M::Adcx,
    M::Adox,
    M::Andn,
    M::Bextr,
    M::Blsi,
    M::Blsmsk,
    M::Blsr,
    M::Bzhi,
    M::Lzcnt,
    M::Movbe,
    M::Mulx,
    M::Pdep,
    M::Pext,
    M::Rorx,
    M::Sarx,
    M::Shlx,
    M::Shrx,
    M::Tzcnt,
];

impl FormCatalog {
    /// The forms that a mode has, with or without those of x86-64-v3.
    pub fn new(bits: u32, v3: bool) -> Self {
        let of = |mnemonics: &[M]| -> Vec<Vec<Code>> {
            mnemonics
                .iter()
                .map(|mnemonic| {
                    Code::values()
                        .filter(|code| code.mnemonic() == *mnemonic && is_usable(*code, bits))
                        .collect::<Vec<_>>()
                })
                .filter(|codes| !codes.is_empty())
                .collect()
        };
        let mut general: Vec<_> = CLASSES.iter().map(|class| of(class)).collect();
        if v3 {
            general.extend([of(V3_GENERAL), of(V3_GENERAL)]);
        }
        let fits = |code: &Code| is_vector(*code, v3) && is_usable(*code, bits);
        Self {
            general,
            vector: Code::values().filter(fits).collect(),
            compare: of(&[M::Cmp, M::Test]),
            define: of(&[M::Cmp, M::Add, M::Sub, M::Neg]),
            conditional: Code::values()
                .filter(|code| is_conditional(*code, bits))
                .collect(),
            stack: of(&[M::Push, M::Pop]),
        }
    }
}

fn is_vector(code: Code, v3: bool) -> bool {
    let features = code.cpuid_features();
    // Approximations differ between CPU models, MASKMOVDQU stores to an implicit address, and
    // LDMXCSR rejects most random values.
    !matches!(
        code.mnemonic(),
        M::Rcpps | M::Rcpss | M::Rsqrtps | M::Rsqrtss | M::Maskmovdqu | M::Ldmxcsr
    ) && !matches!(
        code.mnemonic(),
        M::Vrcpps
            | M::Vrcpss
            | M::Vrsqrtps
            | M::Vrsqrtss
            | M::Vmaskmovdqu
            | M::Vldmxcsr
            // Vendors add the terms of dot products in different orders.
            | M::Vdpps
            | M::Vdppd
    ) && features.iter().all(|feature| match feature {
        F::SSE | F::SSE2 | F::SSE3 | F::SSSE3 | F::SSE4_1 | F::SSE4_2 => true,
        F::AVX | F::AVX2 | F::FMA | F::F16C | F::AES | F::PCLMULQDQ | F::SHA => v3,
        _ => false,
    })
}

fn is_conditional(code: Code, bits: u32) -> bool {
    let kind = code.op_code().op_kinds().first();
    let fits = match bits {
        64 => matches!(kind, Some(Kind::br64_1 | Kind::br64_4)),
        _ => matches!(kind, Some(Kind::br32_1 | Kind::br32_4)),
    };
    fits && exists(code, bits) && code.flow_control() == FlowControl::ConditionalBranch
}

fn exists(code: Code, bits: u32) -> bool {
    let op = code.op_code();
    op.is_instruction()
        && matches!(op.encoding(), EncodingKind::Legacy | EncodingKind::VEX)
        && if bits == 64 {
            op.mode64() && op.intel_decoder64()
        } else {
            op.mode32() && op.intel_decoder32()
        }
}

/// Whether the generator supports the form's operands, and the form behaves the same on all CPUs.
fn is_usable(code: Code, bits: u32) -> bool {
    use Kind as K;
    // 16-bit double shifts by more than 16, and 16-bit BSWAP, have undefined results.
    let undefined = matches!(
        code,
        Code::Shld_rm16_r16_imm8
            | Code::Shrd_rm16_r16_imm8
            | Code::Shld_rm16_r16_CL
            | Code::Shrd_rm16_r16_CL
            | Code::Bswap_r16
    );
    exists(code, bits)
        && !undefined
        && !crate::forms::host_lacks(code)
        && code.op_code().op_kinds().iter().all(|kind| {
            matches!(
                kind,
                K::r8_or_mem
                    | K::r16_or_mem
                    | K::r32_or_mem
                    | K::r64_or_mem
                    | K::xmm_or_mem
                    | K::mem
                    | K::mem_offs
                    | K::r8_reg
                    | K::r8_opcode
                    | K::r16_reg
                    | K::r16_rm
                    | K::r16_opcode
                    | K::r32_reg
                    | K::r32_rm
                    | K::r32_opcode
                    | K::r64_reg
                    | K::r64_rm
                    | K::r64_opcode
                    | K::xmm_reg
                    | K::xmm_rm
                    | K::xmm_vvvv
                    | K::xmm_is4
                    | K::ymm_or_mem
                    | K::ymm_reg
                    | K::ymm_rm
                    | K::ymm_vvvv
                    | K::ymm_is4
                    | K::r32_vvvv
                    | K::r64_vvvv
                    | K::al
                    | K::cl
                    | K::ax
                    | K::eax
                    | K::rax
                    | K::imm8
                    | K::imm8_const_1
                    | K::imm8sex16
                    | K::imm8sex32
                    | K::imm8sex64
                    | K::imm16
                    | K::imm32
                    | K::imm32sex64
                    | K::imm64
            )
        })
}
