//! From the guest's addresses to the host's, by the [shortcuts](crate::tlb::Shortcuts) at R10.

use std::mem::offset_of;

use dynasmrt::{DynasmApi, DynasmLabelApi, dynasm};

use super::emit::{Asm, Emitter, JA, JNE, RAX, Slowly, Tail, asm};
use super::encode::Operand;
use super::field;
use super::homes::STACK;
use crate::cpu::Cpu;
use crate::memory::PAGE_SIZE;
use crate::tlb::{ENTRIES, Shortcut};

/// What is done to memory.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Access {
    Read,
    Write,
}

impl Access {
    /// Where a field of its shortcut is from where both are.
    fn field(self, offset: usize) -> i8 {
        (self as usize * size_of::<Shortcut>() + offset) as i8
    }
}

/// The bytes of both shortcuts with one index.
const BOTH: usize = 2 * size_of::<Shortcut>();

/// RAX, a linear address, becomes its distance from the page of the shortcut at RDX. The host's flags say
/// "above" unless `size` bytes are in that page.
pub(super) fn look_up(asm: &mut Asm, access: Access, size: u64) {
    measure(asm, access);
    dynasm!(asm ; .arch x64 ; cmp rax, DWORD (PAGE_SIZE - size) as i32);
}

/// The same without the flags.
fn measure(asm: &mut Asm, access: Access) {
    dynasm!(asm
        ; .arch x64
        ; mov edx, eax
        ; shr edx, (PAGE_SIZE as usize / BOTH).trailing_zeros() as i8
        ; and edx, ((ENTRIES - 1) * BOTH) as i32
        ; sub rax, QWORD [BYTE r10 + rdx + access.field(offset_of!(Shortcut, linear))]
    );
}

/// RAX becomes the host address, behind a lookup that has not missed.
pub(super) fn follow(asm: &mut Asm, access: Access) {
    dynasm!(asm ; .arch x64 ; add rax, QWORD [BYTE r10 + rdx + access.field(offset_of!(Shortcut, host))]);
}

/// See [`Stubs::missed`](super::stubs::Stubs::missed). Compiled code has the stack as it is at the start of a
/// function, so that it is aligned here.
pub(super) fn missed(asm: &mut Asm, access: Access) {
    // RDX, RSI, RDI and R8 to R11, and RCX for the alignment.
    const SAVED: [u8; 8] = [1, 2, 6, 7, 8, 9, 10, 11];
    for host in SAVED {
        dynasm!(asm ; .arch x64 ; push Rq(host));
    }
    dynasm!(asm
        ; .arch x64
        ; add rax, QWORD [BYTE r10 + rdx + access.field(offset_of!(Shortcut, linear))]
        ; add rdi, DWORD -field::BIAS
        ; mov rsi, rax
        ; movzx edx, cl
        ; mov ecx, i32::from(access == Access::Write)
        ; call extern reach as *const () as usize
    );
    for host in SAVED.into_iter().rev() {
        dynasm!(asm ; .arch x64 ; pop Rq(host));
    }
    dynasm!(asm ; .arch x64 ; test rax, rax ; ret);
}

/// The host address of an access that has no shortcut, or null if it is left to the handler.
extern "sysv64" fn reach(cpu: &mut Cpu, linear: u64, size: u64, write: bool) -> *mut u8 {
    cpu.reach(linear, size, write).unwrap_or_default()
}

impl Emitter<'_> {
    /// RAX, a linear address, becomes the host's; if there is more to it, the handler of operation `index`
    /// takes over. Changes RCX and RDX.
    pub(super) fn translate(&mut self, index: usize, access: Access, size: u64) {
        look_up(&mut self.asm, access, size);
        self.follow_unless(JA, index, access, Slowly::Reach(access, size as u8));
    }

    fn follow_unless(&mut self, missed: &[u8], index: usize, access: Access, how: Slowly) {
        let behind = self.jump_somewhere(missed);
        follow(&mut self.asm, access);
        let back = self.here();
        self.jumps.push((behind, Tail::Slowly { how, index, back }));
    }

    /// The same for an operand that may have to be aligned.
    pub(super) fn translate_vector(
        &mut self,
        index: usize,
        access: Access,
        size: u64,
        aligned: bool,
    ) {
        if !aligned || size < 16 {
            return self.translate(index, access, size);
        }
        measure(&mut self.asm, access);
        // One test tells that it is in the page, and that it is aligned.
        asm!(self, test rax, !(PAGE_SIZE - size) as i32);
        self.follow_unless(JNE, index, access, Slowly::ReachAligned(access, size as u8));
    }

    /// RAX becomes the host address of the operation's memory operand.
    pub(super) fn locate(&mut self, index: usize, access: Access, size: u64) {
        let op = self.ops[index];
        self.address(&op, true);
        self.translate(index, access, size);
    }

    /// RAX becomes the host address of the lowest of so many values to push, which RSP leads to then.
    pub(super) fn push_room(&mut self, index: usize, values: usize) {
        let size = 8 * values as i8;
        self.instruction(8, &[0x8d], RAX, Operand::At(STACK, (-size).into()));
        self.translate(index, Access::Write, size as u64);
        asm!(self, sub Rq(STACK), BYTE size);
    }

    /// RAX becomes the host address of so many values to pop, which RSP leads behind then.
    pub(super) fn pop_room(&mut self, index: usize, values: usize) {
        let size = 8 * values as i8;
        asm!(self, mov rax, Rq(STACK));
        self.translate(index, Access::Read, size as u64);
        asm!(self, add Rq(STACK), BYTE size);
    }
}
