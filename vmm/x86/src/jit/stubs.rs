//! What compiled blocks share: what is rare, and what is too long to be in every block.
//!
//! Stubs are no functions in the sense of any calling convention: each says what it takes and what it
//! leaves in which register. RDI is the CPU (see [`field::BIAS`]) everywhere. One that may fail comes back
//! with ZF set if it does, having changed nothing of the guest's.

use std::mem::offset_of;
use std::sync::OnceLock;

use dynasmrt::{DynasmApi, DynasmLabelApi, dynasm};

use super::access::{self, Access};
use super::emit::Asm;
use super::homes::{self, STACK};
use super::memory::{self, Piece};
use super::running::Part;
use super::vectors::{self, Vectors};
use super::{Landings, Site, Target, branch, errand, field, flagging, link, mxcsr, trace};
use crate::memory::PAGE_SIZE;
use crate::tlb::Shortcuts;

/// The addresses of the stubs.
pub(super) struct Stubs {
    /// By [`Access`], behind a lookup that has missed, with ECX the size; RAX host address. Changes RCX. May
    /// fail.
    pub missed: [usize; 2],
    /// RCX an address in the page that is executed next. Changes RAX. Fails unless it makes a shortcut.
    pub missed_code: usize,
    /// Call the [`errand::FUNCTIONS`] with ECX. They change all that has no home, and may fail.
    pub errands: [usize; errand::FUNCTIONS.len()],
    /// Gives the host the guest's MXCSR; it has the vector registers already. Changes RDX. Fails if SSE is
    /// off, or an exception is not masked.
    pub floats: usize,
    /// Make [`Part::Xmm`] and [`Part::Ymm`] usable. May fail.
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
    pub hand_over: usize,
    /// R11 and RDX the arguments of [`link::over`].
    pub over: usize,
    /// The same for [`trace::hot`].
    pub hot: usize,
    /// R11 the argument of [`trace::bail`].
    pub bail: usize,
    /// A function: enters the second argument, a block's entry, with the first, the CPU.
    pub start: usize,
    /// The beginning of a function with the arguments of handlers: goes on at RAX. By which of `vectors` it
    /// calls before, a bit for each.
    pub enter: [usize; 4],
    _piece: Piece,
}

/// The stubs, unless compiled code can't be executed on this host.
pub(super) fn stubs() -> Option<&'static Stubs> {
    static STUBS: OnceLock<Option<Stubs>> = OnceLock::new();
    STUBS.get_or_init(build).as_ref()
}

const IN_PAGE: i32 = PAGE_SIZE as i32 - 1;
const TARGET: usize = size_of::<Target>();
const ENTRY: i32 = offset_of!(Target, entry) as i32;
const _: () = assert!(TARGET.is_power_of_two() && offset_of!(Target, place) == 0);

fn build() -> Option<Stubs> {
    let piece = Piece::take().filter(|_| flagging::host_agrees())?;
    let base = piece.start() as usize;
    let mut asm = Asm::new(base);
    let mut stub = |emit: &dyn Fn(&mut Asm)| {
        asm.align(32, 0xcc);
        let start = base + asm.offset().0;
        emit(&mut asm);
        start
    };
    let vectors = Vectors {
        stow: stub(&vectors::stow),
        fetch: stub(&vectors::fetch),
    };
    let missed =
        [Access::Read, Access::Write].map(|how| stub(&|asm| access::missed(asm, how, vectors)));
    let missed_code = stub(&|asm| access::missed_code(asm, vectors));
    let search = stub(&|asm| search(asm, missed_code, vectors));
    let takes = [(Part::Xmm, Part::Sse), (Part::Ymm, Part::Avx)];
    let takes = takes.map(|(part, needs)| stub(&|asm| vectors.take(asm, part, needs)));
    let enter = |asm: &mut Asm, wanted: usize| {
        homes::enter(asm);
        for bit in (0..2).filter(|bit| wanted >> bit & 1 != 0) {
            dynasm!(asm ; .arch x64 ; call extern takes[bit]);
        }
        dynasm!(asm ; .arch x64 ; jmp rax);
    };
    let stubs = Stubs {
        missed,
        missed_code,
        errands: errand::FUNCTIONS
            .map(|function| stub(&|asm| errand::stub(asm, function, vectors))),
        floats: stub(&mxcsr::take),
        vectors: takes,
        ret: stub(&|asm| ret(asm, missed[Access::Read as usize], search)),
        near: stub(&|asm| leave_for(asm, link::near as *const (), vectors)),
        far: stub(&|asm| far(asm, missed_code, vectors)),
        search,
        hand_over: stub(&|asm| leave_for(asm, link::hand_over as *const (), vectors)),
        over: stub(&|asm| leave_for(asm, link::over as *const (), vectors)),
        hot: stub(&|asm| leave_for(asm, trace::hot as *const (), vectors)),
        bail: stub(&|asm| leave_for(asm, trace::bail as *const (), vectors)),
        start: stub(&|asm| {
            dynasm!(asm ; .arch x64 ; mov rax, rsi);
            enter(asm, 0);
        }),
        enter: [0, 1, 2, 3].map(|wanted| stub(&|asm| enter(asm, wanted))),
        _piece: piece,
    };
    let code = asm.finalize().ok()?;
    // SAFETY: the piece is larger than the stubs and nobody executes it yet.
    unsafe { memory::write(stubs._piece.start(), &code) };
    Some(stubs)
}

/// Leaves compiled code for a function whose arguments are the CPU, R11 and RDX.
fn leave_for(asm: &mut Asm, function: *const (), vectors: Vectors) {
    homes::leave(asm, vectors);
    dynasm!(asm ; .arch x64 ; jmp extern function as usize);
}

/// It ends with a return of the host, as calls have made one of the host, so that the host foresees where to.
fn ret(asm: &mut Asm, missed: usize, search: usize) {
    dynasm!(asm ; .arch x64 ; mov rax, Rq(STACK));
    access::look_up(asm, Access::Read, 8);
    dynasm!(asm ; .arch x64 ; ja >miss);
    access::follow(asm, Access::Read);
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
        ; mov rdx, QWORD [rdi + rdx + field::LANDINGS]
        ; test rdx, rdx
        ; jz extern search
        ; push rdx
        ; ret
        ; miss:
        ; mov ecx, 8
        ; call extern missed
        ; jnz <hit
        ; fail:
        ; jmp r11
    );
}

/// ZF is clear if the page of RAX has got a shortcut. Without budget nothing is fetched from there yet.
/// Changes RCX.
fn try_page(asm: &mut Asm, missed_code: usize) {
    dynasm!(asm
        ; .arch x64
        ; test r9, r9
        ; jz >tried
        ; mov rcx, rax
        ; call extern missed_code
        ; mov rax, rcx
        ; tried:
    );
}

fn search(asm: &mut Asm, missed_code: usize, vectors: Vectors) {
    dynasm!(asm ; .arch x64 ; again:);
    seek(asm);
    try_page(asm, missed_code);
    dynasm!(asm ; .arch x64 ; jnz <again);
    dynasm!(asm ; .arch x64 ; mov r11, rax);
    leave_for(asm, link::search as *const (), vectors);
}

/// RAX where code goes on: does so if the CPU remembers the block, see `Landings::slot`, and has a shortcut
/// to its page. Changes RCX and RDX.
fn seek(asm: &mut Asm) {
    dynasm!(asm
        ; .arch x64
        ; mov edx, eax
        ; shr edx, Landings::FOLD
        ; xor edx, eax
        ; and edx, Landings::COUNT as i32 - 1
        ; shl edx, TARGET.trailing_zeros() as i8
        ; mov ecx, eax
        ; and ecx, IN_PAGE
        ; xor ecx, DWORD [rdi + rdx + field::TARGETS]
        ; test ecx, IN_PAGE
        ; jnz >unknown
        ; shr ecx, PAGE_SIZE.trailing_zeros() as i8
        ; mov rcx, QWORD [r10 + rcx * 8 + Shortcuts::CODE]
        ; test rcx, rcx
        ; jz >unknown
        ; sub rcx, rax
        ; cmp rcx, IN_PAGE
        ; ja >unknown
        ; add rcx, rax
        ; mov QWORD [BYTE rdi + field::PAGE_END], rcx
        ; jmp QWORD [rdi + rdx + field::TARGETS + ENTRY]
        ; unknown:
    );
}

fn far(asm: &mut Asm, missed_code: usize, vectors: Vectors) {
    // A jump that may be aimed is better off with that, unless it is the landing of another call.
    dynasm!(asm
        ; .arch x64
        ; mov ecx, eax
        ; and ecx, DWORD [r11 + offset_of!(Site, known) as i32]
        ; cmp ecx, DWORD [r11 + offset_of!(Site, position) as i32]
        ; jne >foreign
        ; cmp BYTE [r11 + offset_of!(Site, aims) as i32], 0
        ; jne >link
        ; foreign:
    );
    seek(asm);
    dynasm!(asm ; .arch x64 ; link:);
    try_page(asm, missed_code);
    dynasm!(asm ; .arch x64 ; jz >out ; jmp QWORD [r11 + offset_of!(Site, again) as i32]);
    dynasm!(asm ; .arch x64 ; out: ; mov rdx, rax);
    leave_for(asm, link::far as *const (), vectors);
}
