//! The instruction forms of the CPU model that user mode can execute.

use iced_x86::{Code, CpuidFeature as F, EncodingKind, Mnemonic as M};

/// The extensions of the CPU model: x86-64-v2 with XSAVE (Intel SDM vol. 1, chapter 5).
const FEATURES: &[F] = &[
    F::INTEL8086,
    F::INTEL186,
    F::INTEL286,
    F::INTEL386,
    F::INTEL486,
    F::X64,
    F::CMOV,
    F::CX8,
    F::CMPXCHG16B,
    F::FPU,
    F::FPU287,
    F::FPU387,
    F::FXSR,
    F::MMX,
    F::SSE,
    F::SSE2,
    F::SSE3,
    F::SSSE3,
    F::SSE4_1,
    F::SSE4_2,
    F::POPCNT,
    F::MULTIBYTENOP,
    F::PAUSE,
    F::CLFSH,
    F::XSAVE,
    F::XSAVEOPT,
    F::XSAVEC,
    F::SEP,
    F::SYSCALL,
    F::MSR,
    F::TSC,
    F::RDTSCP,
    F::RDRAND,
    F::RDSEED,
    F::RDPMC,
    F::CPUID,
    F::MONITOR,
];

/// Extensions whose encodings an older CPU executes as NOPs or as the unprefixed instruction.
const HINTS: &[F] = &[
    F::CET_IBT,
    F::CET_SS,
    F::CLDEMOTE,
    F::PREFETCHW,
    F::PREFETCHWT1,
    F::PREFETCHITI,
    F::WBNOINVD,
    F::LZCNT,
    F::BMI1,
];

/// Every form that the CPU model should have and that can be encoded in 64-bit or compatibility
/// mode.
pub fn expected() -> Vec<Code> {
    Code::values().filter(|code| is_expected(*code)).collect()
}

fn is_expected(code: Code) -> bool {
    let op = code.op_code();
    op.is_instruction()
        && op.encoding() == EncodingKind::Legacy
        && (op.mode64() && op.intel_decoder64() || op.mode32() && op.intel_decoder32())
        && !op.fwait()
        && has_features(code, FEATURES)
}

/// The additional extensions of x86-64-v3. LZCNT and TZCNT are omitted, because their encodings are
/// valid in both models.
const V3_FEATURES: &[F] = &[
    F::AVX,
    F::AVX2,
    F::FMA,
    F::F16C,
    F::BMI1,
    F::BMI2,
    F::MOVBE,
    F::AES,
    F::PCLMULQDQ,
    F::SHA,
    F::ADX,
];

/// Whether x86-64-v3 has the form and x86-64-v2 does not.
pub fn is_v3(code: Code) -> bool {
    let op = code.op_code();
    op.is_instruction()
        && op.mode64()
        && code.mnemonic() != M::Tzcnt
        && has_features(code, V3_FEATURES)
}

/// All forms that only x86-64-v3 has.
pub fn v3_forms() -> Vec<Code> {
    Code::values().filter(|code| is_v3(*code)).collect()
}

/// Whether the CPU model implements the form, rather than raising #UD.
pub fn is_modelled(code: Code) -> bool {
    let hint = code.op_code().encoding() == EncodingKind::Legacy && has_features(code, HINTS);
    has_features(code, FEATURES)
        || hint
            && !matches!(
                code.mnemonic(),
                M::Setssbsy
                    | M::Rstorssp
                    | M::Saveprevssp
                    | M::Clrssbsy
                    | M::Incsspd
                    | M::Incsspq
                    | M::Wrssd
                    | M::Wrssq
                    | M::Wrussd
                    | M::Wrussq
            )
}

fn has_features(code: Code, features: &[F]) -> bool {
    let of_form = code.cpuid_features();
    !of_form.is_empty() && of_form.iter().all(|feature| features.contains(feature))
}

/// Whether the form belongs to an extension that this host lacks, although it is x86-64-v3.
pub fn host_lacks(code: Code) -> bool {
    code.cpuid_features().iter().any(|feature| match feature {
        F::SHA => !is_x86_feature_detected!("sha"),
        F::ADX => !is_x86_feature_detected!("adx"),
        _ => false,
    })
}
