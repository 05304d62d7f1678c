//! The guest's vector registers, which are the host's of the same numbers while compiled code runs.
//!
//! Kernels seldom use them, so that they are fetched when an operation first asks for them, and their upper
//! halves when one of AVX does. Compiled code has no vector register for itself.

use dynasmrt::{DynasmApi, DynasmLabelApi, dynasm};

use super::emit::Asm;
use super::running::Part;
use super::{field, mxcsr};

/// The parts with either of which the host has the lower halves.
const HELD: i8 = Part::Xmm as i8 | Part::Ymm as i8;

/// The addresses of the stubs [`stow`] and [`fetch`], which change nothing else but flags.
#[derive(Clone, Copy)]
pub(super) struct Vectors {
    pub stow: usize,
    pub fetch: usize,
}

impl Vectors {
    /// In front of a call of a function: the CPU gets those that the host has.
    pub(super) fn before_call(self, asm: &mut Asm) {
        if_held(asm, self.stow);
    }

    /// Behind it: the host has them again.
    pub(super) fn behind_call(self, asm: &mut Asm) {
        if_held(asm, self.fetch);
    }

    /// A stub that makes a `part` usable, and fails unless the one that it `needs` is.
    pub(super) fn take(self, asm: &mut Asm, part: Part, needs: Part) {
        dynasm!(asm ; .arch x64 ; test BYTE [BYTE rdi + field::USABLE], needs as i8 ; jz >fail);
        self.before_call(asm);
        dynasm!(asm
            ; .arch x64
            ; or BYTE [BYTE rdi + field::USABLE], part as i8
            ; call extern self.fetch
            ; test rdi, rdi
            ; fail:
            ; ret
        );
    }
}

fn if_held(asm: &mut Asm, stub: usize) {
    dynasm!(asm
        ; .arch x64
        ; test BYTE [BYTE rdi + field::USABLE], HELD
        ; jz >not_held
        ; call extern stub
        ; not_held:
    );
}

/// From the host to the CPU.
pub(super) fn stow(asm: &mut Asm) {
    mxcsr::before_call(asm);
    dynasm!(asm ; .arch x64 ; test BYTE [BYTE rdi + field::USABLE], Part::Ymm as i8 ; jz >low);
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
pub(super) fn fetch(asm: &mut Asm) {
    mxcsr::behind_call(asm);
    dynasm!(asm ; .arch x64 ; test BYTE [BYTE rdi + field::USABLE], Part::Ymm as i8 ; jz >low);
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
