//! The guest's MXCSR, which is the host's from the first instruction of floating point on until compiled code
//! is left (Intel SDM vol. 1, 10.2.3).
//!
//! It may round in any way and flush denormals, as programs that were linked with `-ffast-math` have it.
//! Whoever unmasks an exception is left to the interpreter. Functions never see any but the usual modes.

use dynasmrt::{DynasmApi, DynasmLabelApi, dynasm};

use super::emit::Asm;
use super::field;
use super::state::JitFeature;

/// The masks of all exceptions. With nothing else it is MXCSR as it is after power-on, and while Rust runs.
const MASKS: i32 = 0x1f80;
/// Flush to zero, rounding control, and denormals are zeros.
const MODES: i32 = 0xe040;

/// See [`SharedStubs::floats`](super::stubs::Stubs::floats).
pub(super) fn load_guest(asm: &mut Asm) {
    dynasm!(asm
        ; .arch x64
        ; test BYTE [BYTE rdi + field::USABLE], JitFeature::Sse as i8
        ; jz >fail
        ; mov edx, DWORD [rdi + field::MXCSR]
        ; not edx
        ; test edx, MASKS
        ; jnz >fail
        // With the guest's flags, since to raise one that is clear takes a host long.
        ; ldmxcsr DWORD [rdi + field::MXCSR]
        ; or BYTE [BYTE rdi + field::USABLE], JitFeature::Floats as i8
        ; ret
        ; fail:
        ; xor edx, edx
        ; ret
    );
}

/// In front of a call of a function: modes that are not the usual ones go back to the CPU.
pub(super) fn before_call(asm: &mut Asm) {
    if_non_default(asm, |asm| {
        dynasm!(asm
            ; .arch x64
            ; stmxcsr DWORD [rdi + field::MXCSR]
            ; push DWORD MASKS
            ; ldmxcsr DWORD [rsp]
            ; add rsp, BYTE 8
        );
    });
}

/// Behind it: the host has them again.
pub(super) fn after_call(asm: &mut Asm) {
    if_non_default(
        asm,
        |asm| dynasm!(asm ; .arch x64 ; ldmxcsr DWORD [rdi + field::MXCSR]),
    );
}

/// Compiled code is left, behind [`before_call`]: the CPU gets the flags that the host has raised.
/// Changes RAX.
pub(super) fn leave(asm: &mut Asm) {
    dynasm!(asm
        ; .arch x64
        ; test BYTE [BYTE rdi + field::USABLE], JitFeature::Floats as i8
        ; jz >none
        ; push rax
        ; stmxcsr DWORD [rsp]
        ; pop rax
        ; or DWORD [rdi + field::MXCSR], eax
        ; none:
    );
}

fn if_non_default(asm: &mut Asm, then: impl FnOnce(&mut Asm)) {
    dynasm!(asm
        ; .arch x64
        ; test BYTE [BYTE rdi + field::USABLE], JitFeature::Floats as i8
        ; jz >usual
        ; test DWORD [rdi + field::MXCSR], MODES
        ; jz >usual
    );
    then(asm);
    dynasm!(asm ; .arch x64 ; usual:);
}
