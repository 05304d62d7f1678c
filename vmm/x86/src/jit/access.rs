//! From the guest's addresses to the host's, by the [shortcuts](crate::tlb::Shortcuts) at R10.

use std::mem::offset_of;

use dynasmrt::{DynasmApi, DynasmLabelApi, dynasm};

use super::emit::{AT_RAX, Asm, Emitter, JA, JNE, Out, RAX, Slowly, Tail, asm};
use super::encode::Operand;
use super::field;
use super::homes::{self, Pointers, STACK};
use super::trace::Share;
use super::vectors::Vectors;
use crate::cpu::{Cpu, gpr};
use crate::memory::PAGE_SIZE;
use crate::op::{Op, plain};
use crate::tlb::{ENTRIES, Kind, Shortcut};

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

/// An operand in memory.
#[derive(Clone, Copy)]
pub(super) struct Touch {
    /// It has the fields of the address.
    pub at: Op,
    pub access: Access,
    /// In bytes.
    pub size: u16,
    /// Whether its address has to be a multiple of its size.
    pub is_aligned: bool,
}

impl Touch {
    pub(super) fn new(at: Op, access: Access, size: u64) -> Self {
        Self {
            at,
            access,
            size: size as u16,
            is_aligned: false,
        }
    }

    /// So many values that are about to be pushed or popped by `op` and those behind it.
    pub(super) fn stack(op: &Op, access: Access, values: usize) -> Self {
        let size = 8 * values as i32;
        let disp = if access == Access::Write { -size } else { 0 };
        Self::new(
            Op {
                base: gpr::RSP as u8 * 8,
                disp,
                ..plain(op.func)
            },
            access,
            size as u64,
        )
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

/// RCX, RDX, RSI, RDI and R8 to R11.
const SAVED: [u8; 8] = [1, 2, 6, 7, 8, 9, 10, 11];

/// A stub that calls a function with the CPU and the other `arguments`, and fails if that returns zero. Only
/// RAX changes. Compiled code has the stack as it is at the start of a function, so that it is aligned here.
fn calling(asm: &mut Asm, vectors: Vectors, function: *const (), arguments: impl FnOnce(&mut Asm)) {
    vectors.before_call(asm);
    for host in SAVED {
        dynasm!(asm ; .arch x64 ; push Rq(host));
    }
    arguments(asm);
    dynasm!(asm ; .arch x64 ; add rdi, DWORD -field::BIAS ; call extern function as usize);
    for host in SAVED.into_iter().rev() {
        dynasm!(asm ; .arch x64 ; pop Rq(host));
    }
    vectors.behind_call(asm);
    dynasm!(asm ; .arch x64 ; test rax, rax ; ret);
}

/// See [`Stubs::missed`](super::stubs::Stubs::missed).
pub(super) fn missed(asm: &mut Asm, access: Access, vectors: Vectors) {
    calling(asm, vectors, reach as *const (), |asm| {
        dynasm!(asm
            ; .arch x64
            ; add rax, QWORD [BYTE r10 + rdx + access.field(offset_of!(Shortcut, linear))]
            ; mov rsi, rax
            ; mov edx, ecx
            ; mov ecx, i32::from(access == Access::Write)
            ; lea r8, [rsp + 8 * (SAVED.len() as i32 + 1)]
        );
    });
}

/// See [`Stubs::missed_code`](super::stubs::Stubs::missed_code).
pub(super) fn missed_code(asm: &mut Asm, vectors: Vectors) {
    calling(
        asm,
        vectors,
        reach_code as *const (),
        |asm| dynasm!(asm ; .arch x64 ; mov rsi, rcx),
    );
}

/// 1 if there is a new shortcut to the page of `linear`, which is executed next. After each switch between
/// processes there is none.
extern "sysv64" fn reach_code(cpu: &mut Cpu, linear: u64) -> u64 {
    let (user, linear) = (cpu.cpl == 3, linear & !(PAGE_SIZE - 1));
    // A jump within the page does not ask the TLB, and compiled code counts on the pages that it has seen.
    if linear == cpu.running.page_end & !(PAGE_SIZE - 1)
        || !cpu.tlb.is_vacant(Kind::Execute, user, linear)
    {
        return 0;
    }
    let Some(offset) = cpu.translate_gently(linear, Kind::Execute) else {
        return 0;
    };
    let page = cpu.code().jit.bound(offset / PAGE_SIZE);
    if page != 0 {
        cpu.tlb
            .shortcuts(user, page, (linear, offset.wrapping_sub(linear)));
    }
    (page != 0).into()
}

/// The host address of an access that has no shortcut, or null if it is left to the handler.
extern "sysv64" fn reach(
    cpu: &mut Cpu,
    linear: u64,
    size: u64,
    write: bool,
    kept: &Pointers,
) -> *mut u8 {
    // A pointer is good as long as the TLB has its page, so that it must not be displaced behind its back.
    let kind = if write { Kind::Write } else { Kind::Read };
    if let Some(offset) = cpu.tlb.displaced_by(kind, cpu.cpl == 3, linear) {
        let page = cpu.ram.addr() + offset as usize;
        if kept
            .iter()
            .any(|pointer| pointer.wrapping_sub(page) < PAGE_SIZE as usize)
        {
            return std::ptr::null_mut();
        }
    }
    cpu.reach(linear, size, write).unwrap_or_default()
}

impl Emitter<'_> {
    /// RAX, a linear address, becomes the host's; if there is more to it, the handler of operation `index`
    /// takes over. Changes RCX and RDX.
    pub(super) fn translate(&mut self, index: usize, access: Access, size: u64) {
        look_up(&mut self.asm, access, size);
        self.follow_unless(JA, index, access, Slowly::Reach(access, size as u16));
    }

    fn follow_unless(&mut self, missed: &[u8], index: usize, access: Access, how: Slowly) {
        let behind = self.jump_somewhere(missed);
        follow(&mut self.asm, access);
        let back = self.here();
        self.jumps.push((behind, Tail::Slowly { how, index, back }));
        self.in_rax = None;
    }

    /// Where the host has the memory of operation `index`: near RAX. Changes RCX and RDX.
    pub(super) fn operand(&mut self, index: usize, touch: Touch) -> Operand {
        if let Some(&Some(share)) = self.shares.get(index) {
            return self.shared(index, touch, share);
        }
        let Touch { access, size, .. } = touch;
        self.address(&touch.at, true);
        if touch.is_aligned {
            measure(&mut self.asm, access);
            // One test tells that it is in the page, and that it is aligned.
            asm!(self, test rax, !(PAGE_SIZE - u64::from(size)) as i32);
            self.follow_unless(JNE, index, access, Slowly::ReachAligned(access, size));
        } else {
            self.translate(index, access, size.into());
        }
        AT_RAX
    }

    /// The same if one lookup is for several operations.
    fn shared(&mut self, index: usize, touch: Touch, share: Share) -> Operand {
        assert!(
            (touch.access, touch.size) == (share.access, share.size),
            "an operation accesses what was looked up for it"
        );
        if share.is_first {
            let disp = touch.at.disp - i32::from(share.distance);
            self.address(&Op { disp, ..touch.at }, true);
            if touch.is_aligned {
                asm!(self, test al, touch.size as i8 - 1);
                self.jump(JNE, Tail::Out(Out::Handler(index)));
            }
            look_up(&mut self.asm, touch.access, share.span.into());
            self.follow_unless(
                JA,
                index,
                touch.access,
                Slowly::ReachAll(touch.access, share.span),
            );
            self.save(RAX, 8, homes::pointer(share.pointer));
        } else if self.in_rax != Some(share.pointer) {
            self.load(RAX, 8, homes::pointer(share.pointer));
        }
        self.in_rax = Some(share.pointer);
        Operand::At(RAX, share.distance.into())
    }

    /// The same for the operand that the operation has the fields of.
    pub(super) fn own_operand(&mut self, index: usize, access: Access, size: u64) -> Operand {
        self.operand(index, Touch::new(self.ops[index], access, size))
    }

    /// RAX becomes the host address of an operand.
    pub(super) fn point_at(&mut self, index: usize, touch: Touch) {
        let place = self.operand(index, touch);
        if place != AT_RAX {
            self.instruction(8, &[0x8d], RAX, place);
            self.in_rax = None;
        }
    }

    /// The same for the operand that the operation has the fields of.
    pub(super) fn locate(&mut self, index: usize, access: Access, size: u64) {
        self.point_at(index, Touch::new(self.ops[index], access, size));
    }

    /// Where the host has the lowest of so many values to push, which RSP leads to then.
    pub(super) fn push_room(&mut self, index: usize, values: usize) -> Operand {
        let room = self.operand(index, Touch::stack(&self.ops[index], Access::Write, values));
        asm!(self, sub Rq(STACK), BYTE 8 * values as i8);
        room
    }

    /// Where the host has so many values to pop, which RSP leads behind then.
    pub(super) fn pop_room(&mut self, index: usize, values: usize) -> Operand {
        let room = self.operand(index, Touch::stack(&self.ops[index], Access::Read, values));
        asm!(self, add Rq(STACK), BYTE 8 * values as i8);
        room
    }
}
