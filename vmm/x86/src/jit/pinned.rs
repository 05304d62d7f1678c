//! Guest registers that are pinned to host registers while JIT code runs.
//!
//! The entry and exit stubs load and store them, so Rust code always finds all registers in the
//! `Cpu` struct. In addition, R9 holds the instruction budget and R10 points to the
//! [fast TLB](crate::tlb::FastTlb).

use dynasmrt::{DynasmApi, DynasmLabelApi, dynasm};

use super::emit::Asm;
use super::encode::{HostOperand, instruction};
use super::vectors::VectorStubs;
use super::{field, mxcsr, state};
use crate::cpu::gpr;

/// Encodings of the host registers used for pinning. All except RSI and R8 are callee-saved.
const RBX: u8 = 3;
const RBP: u8 = 5;
const RSI: u8 = 6;
const R8: u8 = 8;
const R12: u8 = 12;
const R13: u8 = 13;
const R14: u8 = 14;
/// The host register that holds the guest's RSP.
pub(super) const STACK: u8 = 15;

/// Pairs of guest and host register. The guest registers most used at 32 bits get host registers
/// that need no REX prefix.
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

/// The host register of each guest register that is not in memory. Only a loop's
/// [trace](super::trace) departs from the default.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct RegisterMap([Option<u8>; 16]);

impl RegisterMap {
    pub(super) const DEFAULT: Self = {
        let (mut hosts, mut index) = ([None; 16], 0);
        while index < PINNED.len() {
            hosts[PINNED[index].0] = Some(PINNED[index].1);
            index += 1;
        }
        Self(hosts)
    };

    pub(super) fn host(&self, register: usize) -> Option<u8> {
        self.0.get(register).copied().flatten()
    }

    /// Exchanges the places of a pinned register and one in memory.
    pub(super) fn exchange(&mut self, one: usize, other: usize) {
        self.0.swap(one, other);
    }

    /// Emits the moves from this map to `next`. They preserve the host flags.
    pub(super) fn switch_to(self, next: Self, asm: &mut Asm) {
        for (map, opcode) in [(self, 0x89), (next, 0x8b)] {
            for register in (0..16).filter(|register| self.0[*register] != next.0[*register]) {
                if let Some(host) = map.0[register] {
                    instruction(asm, 8, &[opcode], host, slot(register));
                }
            }
        }
    }
}

/// The number of host pointers that a [trace](super::trace) can cache. It is even, to keep the
/// stack aligned.
pub(super) const POINTERS: usize = 8;
/// The cached host pointers, which live on top of the host stack.
pub(super) type CachedPointers = [usize; POINTERS];

/// The stack slot of cached pointer `number`.
pub(super) fn pointer(number: u8) -> HostOperand {
    const RSP: u8 = 4;
    HostOperand::At(RSP, 8 * i32::from(number))
}

/// Emits the prologue of JIT code, which is called as a function with the CPU in RDI. Preserves
/// RAX.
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

/// Emits the epilogue: undoes [`enter`], merges the host's floating-point exception flags into the
/// guest's MXCSR, and sets up the CPU, R11 and RDX as the arguments of a tail call.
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

/// Loads the pinned registers and the budget from the `Cpu` struct.
pub(super) fn load(asm: &mut Asm) {
    dynasm!(asm ; .arch x64 ; mov r9, QWORD [BYTE rdi + field::BUDGET]);
    for (register, host) in PINNED {
        instruction(asm, 8, &[0x8b], host, slot(register));
    }
}

/// Stores the pinned registers and the budget to the `Cpu` struct.
pub(super) fn store(asm: &mut Asm) {
    dynasm!(asm ; .arch x64 ; mov QWORD [BYTE rdi + field::BUDGET], r9);
    for (register, host) in PINNED {
        instruction(asm, 8, &[0x89], host, slot(register));
    }
}

fn slot(register: usize) -> HostOperand {
    HostOperand::At(field::CPU, field::register(register as u8 * 8).into())
}
