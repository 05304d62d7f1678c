//! Emission of the cold (rarely executed, out-of-line) code of a block or trace, and final assembly
//! of its hot and cold code.

use dynasmrt::{DynasmApi, DynasmLabelApi};

use super::JumpTarget;
use super::emit::{BlockExit, ColdPath, Emitter, SlowPath, aside};
use super::patch::{PatchSite, StaticTarget, to_page_end};
use super::region::MAX_CODE_SIZE;
use crate::memory::PAGE_SIZE;

/// The assembled code of a block or trace, ready to be installed.
pub(super) struct AssembledCode {
    /// The code of the common path.
    pub hot: Vec<u8>,
    /// The code of slow paths and exits.
    pub cold: Vec<u8>,
    /// Jumps from hot to cold code, as (end of the jump, position in the cold code).
    pub jumps: Vec<(usize, usize)>,
    /// Jumps to other blocks.
    #[expect(
        clippy::vec_box,
        reason = "JIT code points to the elements, so they must not move"
    )]
    pub exits: Vec<Box<PatchSite>>,
}

/// A callback that emits the cold code for an exit.
type ExitEmitter<'a> = &'a mut dyn FnMut(&mut Emitter<'_>, BlockExit);

impl Emitter<'_> {
    /// The entry point for chained jumps, after the [call prologue](super::patch::CALL_PROLOGUE).
    pub(super) fn entry(&self) -> *const u8 {
        (self.base + 1) as *const u8
    }

    /// Emits the cold code and finalizes both buffers. Returns `None` if the code is too long.
    pub(super) fn assemble(mut self, leave: ExitEmitter<'_>) -> Option<AssembledCode> {
        let mut last = None;
        let jumps = std::mem::take(&mut self.jumps);
        let tail = |(jump_end, tail)| match last {
            Some((same, start)) if same == tail => (jump_end, start),
            _ => {
                let start = self.cold.offset().0;
                self.cold_path(tail, leave);
                last = Some((tail, start));
                (jump_end, start)
            }
        };
        let jumps = jumps.into_iter().map(tail).collect();
        let (mut hot, cold) = (self.asm.finalize().ok()?, self.cold.finalize().ok()?);
        for (jump_end, target) in self.patches {
            let distance = (target - jump_end) as i32;
            hot[jump_end - 4..jump_end].copy_from_slice(&distance.to_le_bytes());
        }
        let exits = self.exits;
        (hot.len().max(cold.len()) <= MAX_CODE_SIZE).then_some(AssembledCode {
            hot,
            cold,
            jumps,
            exits,
        })
    }

    fn cold_path(&mut self, tail: ColdPath, leave: ExitEmitter<'_>) {
        match tail {
            ColdPath::Exit(out) => leave(self, out),
            ColdPath::Slow {
                slow_path,
                index,
                back,
            } => self.slow_path(slow_path, index, back, leave),
            ColdPath::PageGuardMiss { index, back } => {
                aside!(self, mov rdx, rax; call extern self.stubs.code_miss; mov rax, rdx);
                aside!(self, jnz extern self.base + back);
                leave(self, BlockExit::GuardFailed(index));
            }
            ColdPath::LinkPage(exit) => {
                aside!(self, lea rax, [rcx - to_page_end(self.exits[exit].position)]);
                self.cold_path(ColdPath::Link(exit), leave);
            }
            ColdPath::Link(exit) => {
                let site: &PatchSite = &self.exits[exit];
                let is_near = matches!(site.target, StaticTarget::Near(_));
                if is_near && site.calls() {
                    aside!(self, pop rcx);
                }
                let link = match site.target {
                    StaticTarget::Near(_) => self.stubs.near,
                    StaticTarget::Position(_) => {
                        aside!(self, mov rdx, QWORD site.retry as i64);
                        self.stubs.far_at_position
                    }
                    StaticTarget::Anywhere => self.stubs.far,
                };
                aside!(self, mov r11, QWORD std::ptr::from_ref(site) as i64; jmp extern link);
            }
        }
    }

    /// Emits a slow path. After a missed lookup, the low bits of RAX still hold the page offset.
    fn slow_path(
        &mut self,
        slow_path: SlowPath,
        index: usize,
        back: usize,
        leave: ExitEmitter<'_>,
    ) {
        match slow_path {
            SlowPath::AlignedTlbMiss(_, size) => {
                aside!(self, test al, size as i8 - 1; jnz >handler)
            }
            SlowPath::SharedTlbMiss(_, size) => {
                let page = PAGE_SIZE as i32;
                aside!(self, mov ecx, eax; and ecx, page - 1; cmp ecx, page - i32::from(size); ja >two);
            }
            _ => {}
        }
        let stub = match slow_path {
            SlowPath::TlbMiss(access, size)
            | SlowPath::AlignedTlbMiss(access, size)
            | SlowPath::SharedTlbMiss(access, size) => {
                aside!(self, mov ecx, size.into());
                self.stubs.tlb_miss[access as usize]
            }
            SlowPath::Enable(stub) => stub,
        };
        aside!(self, call extern stub; jnz extern self.base + back);
        if let SlowPath::AlignedTlbMiss(..) = slow_path {
            aside!(self, handler:);
        }
        leave(self, BlockExit::Handler(index));
        if let SlowPath::SharedTlbMiss(..) = slow_path {
            aside!(self, two:);
            leave(self, BlockExit::CrossesPage(index));
        }
    }

    /// Emits an exit through `stub`, whose function takes a [`JumpTarget`].
    pub(super) fn exit_with(&mut self, stub: usize, target: JumpTarget) {
        let first = i64::from(target.len) << 32 | i64::from(target.store_addr);
        aside!(self, mov r11, QWORD first; mov rdx, QWORD target.entry as i64; jmp extern stub);
    }
}
