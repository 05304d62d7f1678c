//! Lowering of x86-64-v3 instructions.

use iced_x86::{Code, Instruction, Mnemonic};

use super::{BlockEnd, LoweredInsn};
use crate::exec::{DecodedFn, InsnData, v3};
use crate::native::{NativeInsn, is_v3};

/// Lowers an x86-64-v3 instruction. The CPU model is checked at execution time, because v2 and v3
/// machines share code.
pub(super) fn lower(ins: &Instruction) -> Option<LoweredInsn> {
    if !is_v3(ins) {
        return None;
    }
    if let Some(own) = special_handler(ins.mnemonic()) {
        return Some(LoweredInsn::decoded(own, BlockEnd::No));
    }
    if let Some((func, code)) = as_sse(ins.code()) {
        let mut same = *ins;
        same.set_code(code);
        let extra = InsnData::Simd(crate::simd::prim(&same)?, crate::simd::shape(&same)?);
        return Some(LoweredInsn::decoded_with(func, extra, BlockEnd::No));
    }
    let extra = InsnData::Native(NativeInsn::of(ins)?);
    Some(LoweredInsn::decoded_with(v3::execute, extra, BlockEnd::No))
}

/// Whether an instruction runs natively on the host. TZCNT does not, because the x86-64-v2 model
/// executes it as BSF.
pub(crate) fn is_native(ins: &Instruction) -> bool {
    is_v3(ins)
        && ins.mnemonic() != Mnemonic::Tzcnt
        && special_handler(ins.mnemonic()).is_none()
        && as_sse(ins.code()).is_none()
}

/// The handler for an instruction that cannot run on copies of its operands.
fn special_handler(mnemonic: Mnemonic) -> Option<DecodedFn> {
    use Mnemonic::*;
    Some(match mnemonic {
        Vzeroupper | Vzeroall => v3::zero,
        Vmaskmovps | Vmaskmovpd | Vpmaskmovd | Vpmaskmovq => v3::masked_move,
        Vpgatherdd | Vpgatherdq | Vpgatherqd | Vpgatherqq | Vgatherdps | Vgatherdpd
        | Vgatherqps | Vgatherqpd => v3::gather,
        _ => return None,
    })
}

/// For instructions with implicit operands or vendor-specific results: the handler, and the SSE
/// form that provides the arithmetic.
fn as_sse(code: Code) -> Option<(DecodedFn, Code)> {
    use Code::*;
    let same = |code| Some((v3::as_sse as DecodedFn, code));
    let halves = |code| Some((v3::by_halves as DecodedFn, code));
    match code {
        VEX_Vldmxcsr_m32 => same(Ldmxcsr_m32),
        VEX_Vstmxcsr_m32 => same(Stmxcsr_m32),
        VEX_Vmaskmovdqu_rDI_xmm_xmm => same(Maskmovdqu_rDI_xmm_xmm),
        VEX_Vpcmpestri_xmm_xmmm128_imm8 => same(Pcmpestri_xmm_xmmm128_imm8),
        VEX_Vpcmpestri64_xmm_xmmm128_imm8 => same(Pcmpestri64_xmm_xmmm128_imm8),
        VEX_Vpcmpestrm_xmm_xmmm128_imm8 => same(Pcmpestrm_xmm_xmmm128_imm8),
        VEX_Vpcmpestrm64_xmm_xmmm128_imm8 => same(Pcmpestrm64_xmm_xmmm128_imm8),
        VEX_Vpcmpistri_xmm_xmmm128_imm8 => same(Pcmpistri_xmm_xmmm128_imm8),
        VEX_Vpcmpistrm_xmm_xmmm128_imm8 => same(Pcmpistrm_xmm_xmmm128_imm8),
        VEX_Vrcpps_xmm_xmmm128 | VEX_Vrcpps_ymm_ymmm256 => halves(Rcpps_xmm_xmmm128),
        VEX_Vrsqrtps_xmm_xmmm128 | VEX_Vrsqrtps_ymm_ymmm256 => halves(Rsqrtps_xmm_xmmm128),
        VEX_Vrcpss_xmm_xmm_xmmm32 => halves(Rcpss_xmm_xmmm32),
        VEX_Vrsqrtss_xmm_xmm_xmmm32 => halves(Rsqrtss_xmm_xmmm32),
        VEX_Vdpps_xmm_xmm_xmmm128_imm8 | VEX_Vdpps_ymm_ymm_ymmm256_imm8 => {
            halves(Dpps_xmm_xmmm128_imm8)
        }
        VEX_Vdppd_xmm_xmm_xmmm128_imm8 => halves(Dppd_xmm_xmmm128_imm8),
        _ => None,
    }
}
