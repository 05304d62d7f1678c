//! The guest's vector registers in JIT code, which live in the host registers of the same numbers.
//!
//! Kernels seldom use them, so they are loaded lazily: the XMM registers at the first SSE op, and
//! the upper halves at the first AVX op. JIT code has no scratch vector register.

use dynasmrt::{DynasmApi, DynasmLabelApi, dynasm};

use super::emit::Asm;
use super::state::JitFeature;
use super::{field, mxcsr};

/// The features of which either implies that the XMM registers are loaded.
const LOADED: i8 = JitFeature::Xmm as i8 | JitFeature::Ymm as i8;

/// The addresses of the stubs [`spill`] and [`reload`], which clobber only the host flags.
#[derive(Clone, Copy)]
pub(super) struct VectorStubs {
    pub spill: usize,
    pub reload: usize,
}

impl VectorStubs {
    /// Before a call into Rust: spills the vector registers if they are loaded.
    pub(super) fn before_call(self, asm: &mut Asm) {
        if_loaded(asm, self.spill);
    }

    /// After a call into Rust: reloads the vector registers if they were loaded.
    pub(super) fn after_call(self, asm: &mut Asm) {
        if_loaded(asm, self.reload);
    }

    /// Emits a stub that enables `feature` and loads the registers. It fails if the feature `needs`
    /// is unavailable.
    pub(super) fn enable(self, asm: &mut Asm, feature: JitFeature, needs: JitFeature) {
        dynasm!(asm ; .arch x64 ; test BYTE [BYTE rdi + field::USABLE], needs as i8 ; jz >fail);
        self.before_call(asm);
        dynasm!(asm
            ; .arch x64
            ; or BYTE [BYTE rdi + field::USABLE], feature as i8
            ; call extern self.reload
            ; test rdi, rdi
            ; fail:
            ; ret
        );
    }
}

fn if_loaded(asm: &mut Asm, stub: usize) {
    dynasm!(asm
        ; .arch x64
        ; test BYTE [BYTE rdi + field::USABLE], LOADED
        ; jz >not_held
        ; call extern stub
        ; not_held:
    );
}

/// Emits the stub that stores the vector registers to the `Cpu` struct.
pub(super) fn spill(asm: &mut Asm) {
    mxcsr::before_call(asm);
    dynasm!(asm ; .arch x64 ; test BYTE [BYTE rdi + field::USABLE], JitFeature::Ymm as i8 ; jz >low);
    for number in 0..16 {
        dynasm!(asm ; .arch x64 ; vextractf128 [rdi + field::ymm_high(number)], Ry(number), 1);
    }
    dynasm!(asm ; .arch x64 ; vzeroupper ; low:);
    for number in 0..16 {
        dynasm!(asm ; .arch x64 ; movups [rdi + field::xmm(number)], Rx(number));
    }
    dynasm!(asm ; .arch x64 ; ret);
}

/// Emits the stub that loads the vector registers from the `Cpu` struct. All-zero upper halves are
/// cleared instead of loaded, because SSE is slow on some hosts while they are dirty (Intel
/// optimization manual, 15.3).
pub(super) fn reload(asm: &mut Asm) {
    mxcsr::after_call(asm);
    dynasm!(asm ; .arch x64 ; test BYTE [BYTE rdi + field::USABLE], JitFeature::Ymm as i8 ; jz >low);
    dynasm!(asm ; .arch x64 ; vmovups ymm0, [rdi + field::ymm_high(0)]);
    for pair in 1..8 {
        dynasm!(asm ; .arch x64 ; vorps ymm0, ymm0, [rdi + field::ymm_high(2 * pair)]);
    }
    dynasm!(asm ; .arch x64 ; vptest ymm0, ymm0 ; vzeroupper ; jnz >whole ; low:);
    for number in 0..16 {
        dynasm!(asm ; .arch x64 ; movups Rx(number), [rdi + field::xmm(number)]);
    }
    dynasm!(asm ; .arch x64 ; ret ; whole:);
    for number in 0..16 {
        dynasm!(asm
            ; .arch x64
            ; vmovups Rx(number), [rdi + field::xmm(number)]
            ; vinsertf128 Ry(number), Ry(number), [rdi + field::ymm_high(number)], 1
        );
    }
    dynasm!(asm ; .arch x64 ; ret);
}
