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
use super::homes::{self, MXCSR_FLAGS, STACK};
use super::memory::{self, Piece};
use super::running::Part;
use super::{Landings, Site, Target, branch, errand, field, flagging, link};
use crate::memory::PAGE_SIZE;
use crate::tlb::Shortcuts;

/// The addresses of the stubs.
pub(super) struct Stubs {
    /// By [`Access`], behind a lookup that has missed, with CL the size; RAX host address. Changes RCX. May
    /// fail.
    pub missed: [usize; 2],
    /// Call the [`errand::FUNCTIONS`] with CL. They change all that has no home, and may fail.
    pub errands: [usize; 4],
    /// Has the host raise floating-point flags for the guest. Changes RDX. Fails if SSE is off, or MXCSR has
    /// other masks or another rounding than usual.
    pub floats: usize,
    /// Clears the upper halves of all YMM registers.
    pub zero_upper: usize,
    /// Is jumped to: pops where code goes on, and goes on there; or at R11 if that is up to the handler.
    pub ret: usize,
    /// R11 a site of a jump within the page. Goes on where that leads.
    pub near: usize,
    /// R11 a site of a jump that leads to RAX. Goes on there.
    pub far: usize,
    /// R11 and RDX the arguments of [`link::hand_over`].
    pub hand_over: usize,
    /// R11 and RDX the arguments of [`link::over`].
    pub over: usize,
    /// A function: enters the second argument, a block's entry, with the first, the CPU.
    pub start: usize,
    /// The beginning of a function with the arguments of handlers: goes on at RAX.
    pub enter: usize,
    _piece: Piece,
}

/// The stubs, unless compiled code can't be executed on this host.
pub(super) fn stubs() -> Option<&'static Stubs> {
    static STUBS: OnceLock<Option<Stubs>> = OnceLock::new();
    STUBS.get_or_init(build).as_ref()
}

/// MXCSR without flags as it is after power-on, and while Rust runs: all exceptions are masked, and results
/// are rounded to the nearest (Intel SDM vol. 1, 10.2.3).
const MXCSR_USUAL: i32 = 0x1f80;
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
    let missed = [Access::Read, Access::Write].map(|how| stub(&|asm| access::missed(asm, how)));
    let stubs = Stubs {
        missed,
        errands: errand::FUNCTIONS.map(|function| stub(&|asm| errand::stub(asm, function))),
        floats: stub(&floats),
        zero_upper: stub(&zero_upper),
        ret: stub(&|asm| ret(asm, missed[Access::Read as usize])),
        near: stub(&|asm| leave_for(asm, link::near as *const ())),
        far: stub(&far),
        hand_over: stub(&|asm| leave_for(asm, link::hand_over as *const ())),
        over: stub(&|asm| leave_for(asm, link::over as *const ())),
        start: stub(&|asm| {
            dynasm!(asm ; .arch x64 ; mov rax, rsi);
            homes::enter(asm);
        }),
        enter: stub(&homes::enter),
        _piece: piece,
    };
    let code = asm.finalize().ok()?;
    // SAFETY: the piece is larger than the stubs and nobody executes it yet.
    unsafe { memory::write(stubs._piece.start(), &code) };
    Some(stubs)
}

/// Leaves compiled code for a function whose arguments are the CPU, R11 and RDX.
fn leave_for(asm: &mut Asm, function: *const ()) {
    homes::leave(asm);
    dynasm!(asm ; .arch x64 ; jmp extern function as usize);
}

fn floats(asm: &mut Asm) {
    dynasm!(asm
        ; .arch x64
        ; test BYTE [BYTE rdi + field::USABLE], Part::Sse as i8
        ; jz >fail
        ; mov edx, DWORD [rdi + field::MXCSR]
        ; and edx, !MXCSR_FLAGS
        ; cmp edx, MXCSR_USUAL
        ; jne >fail
        ; push rdx
        ; ldmxcsr DWORD [rsp]
        ; pop rdx
        ; or BYTE [BYTE rdi + field::USABLE], Part::Floats as i8
        ; ret
        ; fail:
        ; xor edx, edx
        ; ret
    );
}

fn zero_upper(asm: &mut Asm) {
    dynasm!(asm ; .arch x64 ; xorps xmm0, xmm0);
    for number in 0..16 {
        dynasm!(asm ; .arch x64 ; movups [rdi + field::ymm_high(number)], xmm0);
    }
    dynasm!(asm ; .arch x64 ; ret);
}

/// It ends with a return of the host, as calls have made one of the host, so that the host foresees where to.
fn ret(asm: &mut Asm, missed: usize) {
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
        ; add Rq(STACK), BYTE 8
        ; mov rdx, QWORD [rdi + rdx + field::LANDINGS]
        ; test rdx, rdx
        ; jz >search
        ; push rdx
        ; ret
        ; miss:
        ; mov cl, 8
        ; call extern missed
        ; jnz <hit
        ; fail:
        ; jmp r11
        ; search:
    );
    seek(asm);
    dynasm!(asm ; .arch x64 ; mov r11, rax);
    leave_for(asm, link::search as *const ());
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

fn far(asm: &mut Asm) {
    // A jump that may be aimed is better off with that.
    dynasm!(asm ; .arch x64 ; cmp BYTE [r11 + offset_of!(Site, aims) as i32], 0 ; jne >link);
    seek(asm);
    dynasm!(asm ; .arch x64 ; link: ; mov rdx, rax);
    leave_for(asm, link::far as *const ());
}
