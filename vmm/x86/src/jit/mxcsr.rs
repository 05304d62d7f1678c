//! Switching MXCSR in JIT code. The guest's MXCSR is loaded into the host at the first
//! floating-point instruction, and stays until JIT code exits (Intel SDM vol. 1, 10.2.3).
//!
//! The guest may use any rounding mode and flush denormals, as programs linked with `-ffast-math`
//! do. If it unmasks an exception, its floating-point instructions fall back to the interpreter.
//! Rust code always runs with the default modes.

use dynasmrt::{DynasmApi, DynasmLabelApi, dynasm};

use super::emit::Asm;
use super::field;
use super::state::JitFeature;

/// All exception masks. On its own, this is the default MXCSR, which Rust code requires.
const MASKS: i32 = 0x1f80;
/// Flush to zero, rounding control, and denormals are zeros.
const MODES: i32 = 0xe040;

/// Emits the stub [`SharedStubs::floats`](super::stubs::SharedStubs::floats).
pub(super) fn load_guest(asm: &mut Asm) {
    dynasm!(asm
        ; .arch x64
        ; test BYTE [BYTE rdi + field::USABLE], JitFeature::Sse as i8
        ; jz >fail
        ; mov edx, DWORD [rdi + field::MXCSR]
        ; not edx
        ; test edx, MASKS
        ; jnz >fail
        // Load the guest's exception flags too, because hosts are slow to raise a flag that is
        // clear.
        ; ldmxcsr DWORD [rdi + field::MXCSR]
        ; or BYTE [BYTE rdi + field::USABLE], JitFeature::Floats as i8
        ; ret
        ; fail:
        ; xor edx, edx
        ; ret
    );
}

/// Before a call into Rust: if the guest uses non-default modes, saves its MXCSR and loads the
/// default.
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

/// After a call into Rust: reloads the guest's non-default MXCSR.
pub(super) fn after_call(asm: &mut Asm) {
    if_non_default(
        asm,
        |asm| dynasm!(asm ; .arch x64 ; ldmxcsr DWORD [rdi + field::MXCSR]),
    );
}

/// On exit from JIT code, after [`before_call`]: merges the exception flags that the host raised
/// into the guest's MXCSR. Clobbers RAX.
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
