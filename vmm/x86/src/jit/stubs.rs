//! What compiled blocks share: what is rare, and what is too long to be in every block.
//!
//! Stubs are no functions in the sense of any calling convention: each says what it takes and what it
//! leaves in which register. RDI is the CPU (see [`field::BIAS`]) everywhere. One that may fail comes back
//! with ZF set if it does, having changed nothing of the guest's.

use std::mem::offset_of;
use std::sync::OnceLock;

use dynasmrt::{DynasmApi, DynasmLabelApi, dynasm};

use super::access::{self, MemAccess};
use super::emit::Asm;
use super::memory::{self, CodeChunk};
use super::pinned::{self, STACK};
use super::state::JitFeature;
use super::vectors::{self, VectorStubs};
use super::{JumpCache, JumpTarget, PatchSite, branch, eflags, field, helper, link, mxcsr, trace};
use crate::memory::PAGE_SIZE;
use crate::tlb::FastTlb;

/// The addresses of the stubs.
pub(super) struct SharedStubs {
    /// By [`MemAccess`], behind a lookup that has missed, with ECX the size; RAX host address. Changes RCX. May
    /// fail.
    pub tlb_miss: [usize; 2],
    /// RCX an address in the page that is executed next. Changes RAX. Fails unless it makes a shortcut.
    pub code_miss: usize,
    /// Call the [`helper::HELPERS`] with ECX. They change all that has no home, and may fail.
    pub helpers: [usize; helper::HELPERS.len()],
    /// Gives the host the guest's MXCSR; it has the vector registers already. Changes RDX. Fails if SSE is
    /// off, or an exception is not masked.
    pub floats: usize,
    /// Make [`JitFeature::Xmm`] and [`JitFeature::Ymm`] usable. May fail.
    pub vectors: [usize; 2],
    /// Is jumped to: pops where code goes on, and goes on there; or at R11 if that is up to the handler.
    pub ret: usize,
    /// R11 a site of a jump within the page. Goes on where that leads.
    pub near: usize,
    /// R11 a site of a jump that leads to RAX. Goes on there.
    pub far: usize,
    /// Goes on at RAX.
    pub search: usize,
    /// R11 and RDX the arguments of [`link::hand_over`].
    pub fallback: usize,
    /// R11 and RDX the arguments of [`link::out_of_budget`].
    pub out_of_budget: usize,
    /// The same for [`trace::hot`].
    pub hot: usize,
    /// R11 the argument of [`trace::bail`].
    pub bail: usize,
    /// A function: enters the second argument, a block's entry, with the first, the CPU.
    pub start: usize,
    /// The beginning of a function with the arguments of handlers: goes on at RAX. By which of `vectors` it
    /// calls before, a bit for each.
    pub enter: [usize; 4],
    _chunk: CodeChunk,
}

/// The stubs, unless compiled code can't be executed on this host.
pub(super) fn stubs() -> Option<&'static SharedStubs> {
    static STUBS: OnceLock<Option<SharedStubs>> = OnceLock::new();
    STUBS.get_or_init(build).as_ref()
}

const IN_PAGE: i32 = PAGE_SIZE as i32 - 1;
const TARGET: usize = size_of::<JumpTarget>();
const ENTRY: i32 = offset_of!(JumpTarget, entry) as i32;
const _: () = assert!(TARGET.is_power_of_two() && offset_of!(JumpTarget, store_addr) == 0);

fn build() -> Option<SharedStubs> {
    let chunk = CodeChunk::take().filter(|_| eflags::host_clears_af())?;
    let base = chunk.start() as usize;
    let mut asm = Asm::new(base);
    let mut stub = |emit: &dyn Fn(&mut Asm)| {
        asm.align(32, 0xcc);
        let start = base + asm.offset().0;
        emit(&mut asm);
        start
    };
    let vectors = VectorStubs {
        spill: stub(&vectors::spill),
        reload: stub(&vectors::reload),
    };
    let tlb_miss = [MemAccess::Read, MemAccess::Write]
        .map(|how| stub(&|asm| access::emit_tlb_miss_stub(asm, how, vectors)));
    let code_miss = stub(&|asm| access::emit_code_miss_stub(asm, vectors));
    let search = stub(&|asm| search(asm, code_miss, vectors));
    let takes = [
        (JitFeature::Xmm, JitFeature::Sse),
        (JitFeature::Ymm, JitFeature::Avx),
    ];
    let takes = takes.map(|(part, needs)| stub(&|asm| vectors.enable(asm, part, needs)));
    let enter = |asm: &mut Asm, wanted: usize| {
        pinned::enter(asm);
        for bit in (0..2).filter(|bit| wanted >> bit & 1 != 0) {
            dynasm!(asm ; .arch x64 ; call extern takes[bit]);
        }
        dynasm!(asm ; .arch x64 ; jmp rax);
    };
    let stubs = SharedStubs {
        tlb_miss,
        code_miss,
        helpers: helper::HELPERS.map(|function| stub(&|asm| helper::stub(asm, function, vectors))),
        floats: stub(&mxcsr::load_guest),
        vectors: takes,
        ret: stub(&|asm| ret(asm, tlb_miss[MemAccess::Read as usize], search)),
        near: stub(&|asm| exit_to(asm, link::near as *const (), vectors)),
        far: stub(&|asm| far(asm, code_miss, vectors)),
        search,
        fallback: stub(&|asm| exit_to(asm, link::run_fallback as *const (), vectors)),
        out_of_budget: stub(&|asm| exit_to(asm, link::out_of_budget as *const (), vectors)),
        hot: stub(&|asm| exit_to(asm, trace::hot as *const (), vectors)),
        bail: stub(&|asm| exit_to(asm, trace::bail_out as *const (), vectors)),
        start: stub(&|asm| {
            dynasm!(asm ; .arch x64 ; mov rax, rsi);
            enter(asm, 0);
        }),
        enter: [0, 1, 2, 3].map(|wanted| stub(&|asm| enter(asm, wanted))),
        _chunk: chunk,
    };
    let code = asm.finalize().ok()?;
    // SAFETY: the piece is larger than the stubs and nobody executes it yet.
    unsafe { memory::write(stubs._chunk.start(), &code) };
    Some(stubs)
}

/// Leaves compiled code for a function whose arguments are the CPU, R11 and RDX.
fn exit_to(asm: &mut Asm, function: *const (), vectors: VectorStubs) {
    pinned::leave(asm, vectors);
    dynasm!(asm ; .arch x64 ; jmp extern function as usize);
}

/// It ends with a return of the host, as calls have made one of the host, so that the host foresees where to.
fn ret(asm: &mut Asm, tlb_miss: usize, search: usize) {
    dynasm!(asm ; .arch x64 ; mov rax, Rq(STACK));
    access::emit_tlb_lookup(asm, MemAccess::Read, 8);
    dynasm!(asm ; .arch x64 ; ja >miss);
    access::emit_host_address(asm, MemAccess::Read);
    dynasm!(asm ; .arch x64 ; hit:);
    branch::landing_slot(asm);
    dynasm!(asm ; .arch x64 ; mov rax, QWORD [rax]);
    branch::compare_canonical(asm);
    dynasm!(asm
        ; .arch x64
        ; ja >fail
        // From the last page a landing could get to zero, which stands for no shortcut.
        ; cmp rax, DWORD !IN_PAGE
        ; jae >fail
        ; add Rq(STACK), BYTE 8
        ; mov rdx, QWORD [rdi + rdx + field::RETURN_CACHE]
        ; test rdx, rdx
        ; jz extern search
        ; push rdx
        ; ret
        ; miss:
        ; mov ecx, 8
        ; call extern tlb_miss
        ; jnz <hit
        ; fail:
        ; jmp r11
    );
}

/// ZF is clear if the page of RAX has got a shortcut. Without budget nothing is fetched from there yet.
/// Changes RCX.
fn try_page(asm: &mut Asm, code_miss: usize) {
    dynasm!(asm
        ; .arch x64
        ; test r9, r9
        ; jz >tried
        ; mov rcx, rax
        ; call extern code_miss
        ; mov rax, rcx
        ; tried:
    );
}

fn search(asm: &mut Asm, code_miss: usize, vectors: VectorStubs) {
    dynasm!(asm ; .arch x64 ; retry:);
    probe_jump_cache(asm);
    try_page(asm, code_miss);
    dynasm!(asm ; .arch x64 ; jnz <retry);
    dynasm!(asm ; .arch x64 ; mov r11, rax);
    exit_to(asm, link::search as *const (), vectors);
}

/// RAX where code goes on: does so if the CPU remembers the block, see `JumpCache::slot`, and has a shortcut
/// to its page. Changes RCX and RDX.
fn probe_jump_cache(asm: &mut Asm) {
    dynasm!(asm
        ; .arch x64
        ; mov edx, eax
        ; shr edx, JumpCache::FOLD
        ; xor edx, eax
        ; and edx, JumpCache::COUNT as i32 - 1
        ; shl edx, TARGET.trailing_zeros() as i8
        ; mov ecx, eax
        ; and ecx, IN_PAGE
        ; xor ecx, DWORD [rdi + rdx + field::JUMP_TARGETS]
        ; test ecx, IN_PAGE
        ; jnz >unknown
        ; shr ecx, PAGE_SIZE.trailing_zeros() as i8
        ; mov rcx, QWORD [r10 + rcx * 8 + FastTlb::CODE]
        ; test rcx, rcx
        ; jz >unknown
        ; sub rcx, rax
        ; cmp rcx, IN_PAGE
        ; ja >unknown
        ; add rcx, rax
        ; mov QWORD [BYTE rdi + field::PAGE_END], rcx
        ; jmp QWORD [rdi + rdx + field::JUMP_TARGETS + ENTRY]
        ; unknown:
    );
}

fn far(asm: &mut Asm, code_miss: usize, vectors: VectorStubs) {
    // A jump that may be aimed is better off with that, unless it is the landing of another call.
    dynasm!(asm
        ; .arch x64
        ; mov ecx, eax
        ; and ecx, DWORD [r11 + offset_of!(PatchSite, position_mask) as i32]
        ; cmp ecx, DWORD [r11 + offset_of!(PatchSite, position) as i32]
        ; jne >foreign
        ; cmp BYTE [r11 + offset_of!(PatchSite, patches_left) as i32], 0
        ; jne >link
        ; foreign:
    );
    probe_jump_cache(asm);
    dynasm!(asm ; .arch x64 ; link:);
    try_page(asm, code_miss);
    dynasm!(asm ; .arch x64 ; jz >out ; jmp QWORD [r11 + offset_of!(PatchSite, retry) as i32]);
    dynasm!(asm ; .arch x64 ; out: ; mov rdx, rax);
    exit_to(asm, link::far as *const (), vectors);
}
