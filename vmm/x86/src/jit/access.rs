//! Inline address translation in JIT code: guest linear addresses to host addresses, through the
//! [fast TLB](crate::tlb::FastTlb) that R10 points to.

use std::mem::offset_of;

use dynasmrt::{DynasmApi, DynasmLabelApi, dynasm};

use super::emit::{AT_RAX, Asm, BlockExit, ColdPath, Emitter, JA, JNE, RAX, SlowPath, asm};
use super::encode::HostOperand;
use super::field;
use super::pinned::{self, CachedPointers, STACK};
use super::trace::SharedLookup;
use super::vectors::VectorStubs;
use crate::cpu::{Cpu, gpr};
use crate::memory::PAGE_SIZE;
use crate::op::{Op, plain};
use crate::tlb::{AccessKind, ENTRIES, FastTlbEntry};

/// The direction of a memory access.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum MemAccess {
    Read,
    Write,
}

impl MemAccess {
    /// The offset of a field of this access's entry within a read/write pair of fast TLB entries.
    fn field(self, offset: usize) -> i8 {
        (self as usize * size_of::<FastTlbEntry>() + offset) as i8
    }
}

/// A guest memory operand.
#[derive(Clone, Copy)]
pub(super) struct MemOperand {
    /// An op that holds the address fields.
    pub at: Op,
    pub access: MemAccess,
    /// The size in bytes.
    pub size: u16,
    /// Whether the address must be a multiple of the size.
    pub is_aligned: bool,
}

impl MemOperand {
    pub(super) fn new(at: Op, access: MemAccess, size: u64) -> Self {
        Self {
            at,
            access,
            size: size as u16,
            is_aligned: false,
        }
    }

    /// The stack slots of `values` consecutive pushes or pops, starting with `op`.
    pub(super) fn stack(op: &Op, access: MemAccess, values: usize) -> Self {
        let size = 8 * values as i32;
        let disp = if access == MemAccess::Write { -size } else { 0 };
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

/// The size of a read/write pair of fast TLB entries in bytes.
const ENTRY_PAIR_SIZE: usize = 2 * size_of::<FastTlbEntry>();

/// Emits a fast TLB lookup of the linear address in RAX. Afterwards RDX is the entry's offset in
/// the table and RAX the distance from the entry's page. The host flags say "above" on a miss, that
/// is, unless all `size` bytes are in that page.
pub(super) fn emit_tlb_lookup(asm: &mut Asm, access: MemAccess, size: u64) {
    emit_page_offset(asm, access);
    dynasm!(asm ; .arch x64 ; cmp rax, DWORD (PAGE_SIZE - size) as i32);
}

/// Like [`emit_tlb_lookup`], without the final comparison.
fn emit_page_offset(asm: &mut Asm, access: MemAccess) {
    dynasm!(asm
        ; .arch x64
        ; mov edx, eax
        ; shr edx, (PAGE_SIZE as usize / ENTRY_PAIR_SIZE).trailing_zeros() as i8
        ; and edx, ((ENTRIES - 1) * ENTRY_PAIR_SIZE) as i32
        ; sub rax, QWORD [BYTE r10 + rdx + access.field(offset_of!(FastTlbEntry, linear))]
    );
}

/// Emits the step after a successful lookup, which turns RAX into the host address.
pub(super) fn emit_host_address(asm: &mut Asm, access: MemAccess) {
    dynasm!(asm ; .arch x64 ; add rax, QWORD [BYTE r10 + rdx + access.field(offset_of!(FastTlbEntry, host))]);
}

/// The caller-saved registers except RAX: RCX, RDX, RSI, RDI and R8 to R11.
const SAVED: [u8; 8] = [1, 2, 6, 7, 8, 9, 10, 11];

/// Emits a stub that calls `function` with the CPU and the other `arguments`, and fails (sets ZF)
/// if that returns zero. Clobbers only RAX. JIT code keeps the stack aligned as at function entry,
/// so it is correctly aligned for this call.
fn emit_helper_stub(
    asm: &mut Asm,
    vectors: VectorStubs,
    function: *const (),
    arguments: impl FnOnce(&mut Asm),
) {
    vectors.before_call(asm);
    for host in SAVED {
        dynasm!(asm ; .arch x64 ; push Rq(host));
    }
    arguments(asm);
    dynasm!(asm ; .arch x64 ; add rdi, DWORD -field::BIAS ; call extern function as usize);
    for host in SAVED.into_iter().rev() {
        dynasm!(asm ; .arch x64 ; pop Rq(host));
    }
    vectors.after_call(asm);
    dynasm!(asm ; .arch x64 ; test rax, rax ; ret);
}

/// Emits the stub [`SharedStubs::tlb_miss`](super::stubs::SharedStubs::tlb_miss).
pub(super) fn emit_tlb_miss_stub(asm: &mut Asm, access: MemAccess, vectors: VectorStubs) {
    emit_helper_stub(asm, vectors, fill_data_entry as *const (), |asm| {
        dynasm!(asm
            ; .arch x64
            ; add rax, QWORD [BYTE r10 + rdx + access.field(offset_of!(FastTlbEntry, linear))]
            ; mov rsi, rax
            ; mov edx, ecx
            ; mov ecx, i32::from(access == MemAccess::Write)
            ; lea r8, [rsp + 8 * (SAVED.len() as i32 + 1)]
        );
    });
}

/// Emits the stub [`SharedStubs::code_miss`](super::stubs::SharedStubs::code_miss).
pub(super) fn emit_code_miss_stub(asm: &mut Asm, vectors: VectorStubs) {
    emit_helper_stub(
        asm,
        vectors,
        fill_code_entry as *const (),
        |asm| dynasm!(asm ; .arch x64 ; mov rsi, rcx),
    );
}

/// Tries to add a fast TLB code entry for the page of `linear`, which executes next. Returns 1 on
/// success. These entries are missing after every process switch.
extern "sysv64" fn fill_code_entry(cpu: &mut Cpu, linear: u64) -> u64 {
    let (user, linear) = (cpu.cpl == 3, linear & !(PAGE_SIZE - 1));
    // A jump within the page must not consult the TLB, and no entry may be evicted, because JIT
    // code relies on pages that it has already checked.
    if linear == cpu.jit_state.page_end & !(PAGE_SIZE - 1)
        || !cpu.tlb.is_vacant(AccessKind::Execute, user, linear)
    {
        return 0;
    }
    let Some(offset) = cpu.translate_for_jit(linear, AccessKind::Execute) else {
        return 0;
    };
    let page = cpu.code().jit.bound(offset / PAGE_SIZE);
    if page != 0 {
        cpu.tlb
            .fast_tlb(user, page, (linear, offset.wrapping_sub(linear)));
    }
    (page != 0).into()
}

/// Handles a fast TLB miss. Returns the host address, or null if the interpreter must perform the
/// access.
extern "sysv64" fn fill_data_entry(
    cpu: &mut Cpu,
    linear: u64,
    size: u64,
    write: bool,
    cached: &CachedPointers,
) -> *mut u8 {
    // A trace's cached host pointers are valid only while their pages are in the TLB, so never
    // evict such a page here.
    let kind = if write {
        AccessKind::Write
    } else {
        AccessKind::Read
    };
    if let Some(offset) = cpu.tlb.displaced_by(kind, cpu.cpl == 3, linear) {
        let page = cpu.ram.addr() + offset as usize;
        if cached
            .iter()
            .any(|pointer| pointer.wrapping_sub(page) < PAGE_SIZE as usize)
        {
            return std::ptr::null_mut();
        }
    }
    cpu.host_address(linear, size, write).unwrap_or_default()
}

impl Emitter<'_> {
    /// Translates the linear address in RAX to a host address, or falls back to the interpreter for
    /// op `index` if the access is not a simple one. Clobbers RCX and RDX.
    pub(super) fn translate(&mut self, index: usize, access: MemAccess, size: u64) {
        emit_tlb_lookup(&mut self.asm, access, size);
        self.finish_lookup(JA, index, access, SlowPath::TlbMiss(access, size as u16));
    }

    fn finish_lookup(
        &mut self,
        miss_jump: &[u8],
        index: usize,
        access: MemAccess,
        slow_path: SlowPath,
    ) {
        let jump_end = self.jump_unresolved(miss_jump);
        emit_host_address(&mut self.asm, access);
        let back = self.here();
        self.jumps.push((
            jump_end,
            ColdPath::Slow {
                slow_path,
                index,
                back,
            },
        ));
        self.in_rax = None;
    }

    /// Translates the memory operand of op `index` and returns it as a host operand relative to
    /// RAX. Clobbers RCX and RDX.
    pub(super) fn operand(&mut self, index: usize, mem: MemOperand) -> HostOperand {
        if let Some(&Some(lookup)) = self.lookups.get(index) {
            return self.shared_operand(index, mem, lookup);
        }
        let MemOperand { access, size, .. } = mem;
        self.address(&mem.at, true);
        if mem.is_aligned {
            emit_page_offset(&mut self.asm, access);
            // One test checks both that the access is in the page and that it is aligned.
            asm!(self, test rax, !(PAGE_SIZE - u64::from(size)) as i32);
            self.finish_lookup(JNE, index, access, SlowPath::AlignedTlbMiss(access, size));
        } else {
            self.translate(index, access, size.into());
        }
        AT_RAX
    }

    /// Like [`Self::operand`], for an access that shares its TLB lookup with other ops of a trace.
    fn shared_operand(
        &mut self,
        index: usize,
        mem: MemOperand,
        lookup: SharedLookup,
    ) -> HostOperand {
        assert!(
            (mem.access, mem.size) == (lookup.access, lookup.size),
            "the access differs from the planned lookup"
        );
        if lookup.is_first {
            let disp = mem.at.disp - i32::from(lookup.distance);
            self.address(&Op { disp, ..mem.at }, true);
            if mem.is_aligned {
                asm!(self, test al, mem.size as i8 - 1);
                self.jump(JNE, ColdPath::Exit(BlockExit::Handler(index)));
            }
            emit_tlb_lookup(&mut self.asm, mem.access, lookup.span.into());
            self.finish_lookup(
                JA,
                index,
                mem.access,
                SlowPath::SharedTlbMiss(mem.access, lookup.span),
            );
            self.save(RAX, 8, pinned::pointer(lookup.pointer));
        } else if self.in_rax != Some(lookup.pointer) {
            self.load(RAX, 8, pinned::pointer(lookup.pointer));
        }
        self.in_rax = Some(lookup.pointer);
        HostOperand::At(RAX, lookup.distance.into())
    }

    /// Like [`Self::operand`], for the memory operand stored in the op itself.
    pub(super) fn own_operand(
        &mut self,
        index: usize,
        access: MemAccess,
        size: u64,
    ) -> HostOperand {
        self.operand(index, MemOperand::new(self.ops[index], access, size))
    }

    /// Loads the host address of a memory operand into RAX.
    pub(super) fn load_host_address(&mut self, index: usize, mem: MemOperand) {
        let operand = self.operand(index, mem);
        if operand != AT_RAX {
            self.instruction(8, &[0x8d], RAX, operand);
            self.in_rax = None;
        }
    }

    /// Loads the host address of the op's own memory operand into RAX.
    pub(super) fn load_own_host_address(&mut self, index: usize, access: MemAccess, size: u64) {
        self.load_host_address(index, MemOperand::new(self.ops[index], access, size));
    }

    /// Translates the stack slots for `values` pushes and decrements RSP. Returns the lowest slot.
    pub(super) fn reserve_push_slots(&mut self, index: usize, values: usize) -> HostOperand {
        let slots = self.operand(
            index,
            MemOperand::stack(&self.ops[index], MemAccess::Write, values),
        );
        asm!(self, sub Rq(STACK), BYTE 8 * values as i8);
        slots
    }

    /// Translates the stack slots for `values` pops and increments RSP. Returns the lowest slot.
    pub(super) fn release_pop_slots(&mut self, index: usize, values: usize) -> HostOperand {
        let slots = self.operand(
            index,
            MemOperand::stack(&self.ops[index], MemAccess::Read, values),
        );
        asm!(self, add Rq(STACK), BYTE 8 * values as i8);
        slots
    }
}
