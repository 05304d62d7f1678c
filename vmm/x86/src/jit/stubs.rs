//! Assembly stubs shared by all JIT code, for paths that are rare or too long to inline.
//!
//! Stubs follow no calling convention; each documents its registers. RDI always points to the CPU
//! (see [`field::BIAS`]). A stub that can fail returns with ZF set in that case, and leaves the
//! guest state unchanged.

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
    /// Handle a fast TLB miss; indexed by [`MemAccess`]. In: RAX and RDX from the lookup, and the
    /// size in ECX. Out: the host address in RAX. Clobbers RCX. May fail.
    pub tlb_miss: [usize; 2],
    /// Adds a fast TLB code entry for the address in RCX, which executes next. Clobbers RAX. Fails
    /// if no entry was added.
    pub code_miss: usize,
    /// Call the [`helper::HELPERS`] with the argument in ECX. They clobber all unpinned registers,
    /// and may fail.
    pub helpers: [usize; helper::HELPERS.len()],
    /// Loads the guest's MXCSR into the host. The vector registers must be loaded already. Clobbers
    /// RDX. Fails if SSE is disabled or an exception is unmasked.
    pub floats: usize,
    /// Enable [`JitFeature::Xmm`] and [`JitFeature::Ymm`]. May fail.
    pub vectors: [usize; 2],
    /// Executes a guest RET; entered by a jump. Jumps to R11 to fall back to the interpreter.
    pub ret: usize,
    /// Resolves an unchained jump within the page. R11 points to its patch site.
    pub near: usize,
    /// Resolves a jump to the address in RAX in another page. R11 points to its patch site.
    pub far: usize,
    /// Like `far`, for a target at a known page offset. RCX is the value that failed the page check, and RDX
    /// the address at which to retry the check.
    pub far_at_position: usize,
    /// Continues at the guest address in RAX.
    pub search: usize,
    /// Exits to [`link::run_fallback`] with the arguments in R11 and RDX.
    pub fallback: usize,
    /// Exits to [`link::out_of_budget`] with the arguments in R11 and RDX.
    pub out_of_budget: usize,
    /// Exits to [`trace::hot`] with the arguments in R11 and RDX.
    pub hot: usize,
    /// Exits to [`trace::bail_out`] with the argument in R11.
    pub bail: usize,
    /// A function that enters JIT code. Its arguments are the CPU and a block's entry point.
    pub start: usize,
    /// Prologues for entry from the interpreter, which take a handler's arguments and continue at
    /// RAX. Bit n of the index says whether `vectors[n]` is called first.
    pub enter: [usize; 4],
    _chunk: CodeChunk,
}

/// Returns the stubs, or `None` if this host cannot run JIT code.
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
    let far = stub(&|asm| far(asm, code_miss, vectors));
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
        far,
        far_at_position: stub(&|asm| far_at_position(asm, code_miss, far)),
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
    // SAFETY: the chunk is larger than the stubs, and no thread executes it yet.
    unsafe { memory::write(stubs._chunk.start(), &code) };
    Some(stubs)
}

/// Emits an exit from JIT code that tail-calls `function` with the CPU, R11 and RDX.
fn exit_to(asm: &mut Asm, function: *const (), vectors: VectorStubs) {
    pinned::leave(asm, vectors);
    dynasm!(asm ; .arch x64 ; jmp extern function as usize);
}

/// Emits the RET stub. It ends with a host RET that matches the host CALL of the guest's call, so
/// that the host predicts the target.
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
        // For an address in the last page, a landing pad could compute zero, which matches an empty
        // code entry.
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

/// Tries to add a fast TLB code entry for the page of RAX, and clears ZF on success. Does nothing
/// if the budget is zero, since no instruction is fetched then. Clobbers RCX.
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

/// Jumps to the block at guest address RAX if the jump cache has it (see `JumpCache::slot`) and its
/// page has a code entry. Otherwise falls through. Clobbers RCX and RDX.
fn probe_jump_cache(asm: &mut Asm) {
    probe_first_slot(asm);
    dynasm!(asm ; .arch x64 ; xor edx, TARGET as i32);
    probe_slot(asm);
}

/// Like [`probe_jump_cache`], without the neighboring slot.
pub(super) fn probe_first_slot(asm: &mut Asm) {
    dynasm!(asm
        ; .arch x64
        ; imul edx, eax, JumpCache::HASH as i32
        ; shr edx, 32 - JumpCache::TARGETS.ilog2() as i8
        ; shl edx, TARGET.trailing_zeros() as i8
    );
    probe_slot(asm);
}

/// Probes the jump cache entry at byte offset RDX.
fn probe_slot(asm: &mut Asm) {
    dynasm!(asm
        ; .arch x64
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

/// After a process switch, a jump is usually chained and lacks only its page's code entry. This adds the
/// entry without reading the patch site, which is rarely in the host's caches.
fn far_at_position(asm: &mut Asm, code_miss: usize, far: usize) {
    // RCX ends a page unless a return has reached the landing pad of a different call.
    dynasm!(asm ; .arch x64 ; inc ecx ; test ecx, IN_PAGE ; jnz >foreign);
    try_page(asm, code_miss);
    dynasm!(asm ; .arch x64 ; jz extern far ; jmp rdx ; foreign:);
    probe_jump_cache(asm);
    dynasm!(asm ; .arch x64 ; jmp extern far);
}

fn far(asm: &mut Asm, code_miss: usize, vectors: VectorStubs) {
    // Skip the jump cache if the jump can still be chained, unless this is the landing pad of a
    // different call.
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
