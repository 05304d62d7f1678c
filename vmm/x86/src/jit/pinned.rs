//! The guest's registers that are in the host's while compiled code runs.
//!
//! Compiled code is entered and left by stubs that move them there and back, so that whoever is not compiled
//! finds all registers in the CPU. Besides them R9 has the budget, and R10 the
//! [shortcuts](crate::tlb::FastTlb).

use dynasmrt::{DynasmApi, DynasmLabelApi, dynasm};

use super::emit::Asm;
use super::encode::{HostOperand, instruction};
use super::vectors::VectorStubs;
use super::{field, mxcsr, state};
use crate::cpu::gpr;

/// The encodings of registers of the host that functions leave as they were, but for RSI and R8.
const RBX: u8 = 3;
const RBP: u8 = 5;
const RSI: u8 = 6;
const R8: u8 = 8;
const R12: u8 = 12;
const R13: u8 = 13;
const R14: u8 = 14;
/// The host's register that holds RSP.
pub(super) const STACK: u8 = 15;

/// Registers of the guest, and of the host. What is used most in 32 bits needs no prefix.
const PINNED: [(usize, u8); 8] = [
    (gpr::RAX, RBX),
    (gpr::RDX, RSI),
    (gpr::RDI, RBP),
    (gpr::RSI, R12),
    (gpr::RBP, R13),
    (gpr::RBX, R14),
    (gpr::RCX, R8),
    (gpr::RSP, STACK),
];

/// The host's register that holds the guest's one at a byte offset, or the one whose part is there.
pub(super) fn pinned_register(offset: u8) -> Option<u8> {
    let mut homes = PINNED.iter();
    let found = homes.find(|(register, _)| *register == usize::from(offset / 8));
    found.map(|(_, host)| *host)
}

/// How many host addresses a [trace](super::trace) can keep; an even number, for the stack's alignment.
pub(super) const POINTERS: usize = 8;
/// They are on top of the host's stack.
pub(super) type CachedPointers = [usize; POINTERS];

/// Where one of them is.
pub(super) fn pointer(number: u8) -> HostOperand {
    const RSP: u8 = 4;
    HostOperand::At(RSP, 8 * i32::from(number))
}

/// Begins code that is called as a function, with RDI the CPU. RAX stays.
pub(super) fn enter(asm: &mut Asm) {
    dynasm!(asm
        ; .arch x64
        ; push rbx
        ; push rbp
        ; push r12
        ; push r13
        ; push r14
        ; push r15
        ; lea rbx, [rdi + field::BIAS]
        ; push rax
        ; call extern state::begin as *const () as usize
        ; mov r10, rax
        ; pop rax
        ; mov rdi, rbx
    );
    load(asm);
    for _ in 0..POINTERS {
        dynasm!(asm ; .arch x64 ; push BYTE 0);
    }
}

/// Puts everything where it was when [`enter`] was called, adds floating-point flags that the host has raised
/// to the guest's, and makes the CPU, R11 and RDX the arguments of a function.
pub(super) fn leave(asm: &mut Asm, vectors: VectorStubs) {
    vectors.before_call(asm);
    mxcsr::leave(asm);
    dynasm!(asm ; .arch x64 ; add rsp, BYTE size_of::<CachedPointers>() as i8);
    store(asm);
    dynasm!(asm
        ; .arch x64
        ; add rdi, DWORD -field::BIAS
        ; mov rbx, rdi
        ; mov rbp, r11
        ; push rdx
        ; call extern state::end as *const () as usize
        ; pop rdx
        ; mov rdi, rbx
        ; mov rsi, rbp
        ; pop r15
        ; pop r14
        ; pop r13
        ; pop r12
        ; pop rbp
        ; pop rbx
    );
}

/// Moves the registers and the budget from the CPU to their homes.
pub(super) fn load(asm: &mut Asm) {
    dynasm!(asm ; .arch x64 ; mov r9, QWORD [BYTE rdi + field::BUDGET]);
    for (register, host) in PINNED {
        instruction(asm, 8, &[0x8b], host, slot(register));
    }
}

/// The other way round.
pub(super) fn store(asm: &mut Asm) {
    dynasm!(asm ; .arch x64 ; mov QWORD [BYTE rdi + field::BUDGET], r9);
    for (register, host) in PINNED {
        instruction(asm, 8, &[0x89], host, slot(register));
    }
}

fn slot(register: usize) -> HostOperand {
    HostOperand::At(field::CPU, field::register(register as u8 * 8).into())
}
