//! The guest's vector registers, which are the host's of the same numbers while compiled code runs.
//!
//! Kernels seldom use them, so that they are fetched when an operation first asks for them, and their upper
//! halves when one of AVX does. Compiled code has no vector register for itself.

use dynasmrt::{DynasmApi, DynasmLabelApi, dynasm};

use super::emit::Asm;
use super::state::JitFeature;
use super::{field, mxcsr};

/// The parts with either of which the host has the lower halves.
const LOADED: i8 = JitFeature::Xmm as i8 | JitFeature::Ymm as i8;

/// The addresses of the stubs [`spill`] and [`reload`], which change nothing else but flags.
#[derive(Clone, Copy)]
pub(super) struct VectorStubs {
    pub spill: usize,
    pub reload: usize,
}

impl VectorStubs {
    /// In front of a call of a function: the CPU gets those that the host has.
    pub(super) fn before_call(self, asm: &mut Asm) {
        if_loaded(asm, self.spill);
    }

    /// Behind it: the host has them again.
    pub(super) fn after_call(self, asm: &mut Asm) {
        if_loaded(asm, self.reload);
    }

    /// A stub that makes a `part` usable, and fails unless the one that it `needs` is.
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

/// From the host to the CPU.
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

/// From the CPU to the host. Upper halves that are all zero are cleared instead of loaded, since SSE is slow
/// on some hosts while they are in use (Intel optimization manual, 15.3).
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
