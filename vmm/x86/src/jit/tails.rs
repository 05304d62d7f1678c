//! The cold code of a block or a trace, and how both kinds of its code are put together.

use dynasmrt::{DynasmApi, DynasmLabelApi};

use super::Target;
use super::emit::{Emitter, Out, Slowly, Tail, aside};
use super::region::LONGEST;
use super::site::{Lead, Site, to_page_end};
use crate::memory::PAGE_SIZE;

/// Code that is ready for its place.
pub(super) struct Made {
    /// What is usually executed.
    pub hot: Vec<u8>,
    /// What is not.
    pub cold: Vec<u8>,
    /// Positions behind jumps in the hot code, and where they lead in the cold code.
    pub jumps: Vec<(usize, usize)>,
    /// Jumps to other blocks.
    #[expect(
        clippy::vec_box,
        reason = "code points to the elements, so they must not move"
    )]
    pub exits: Vec<Box<Site>>,
}

/// Emits the cold code by which compiled code is left.
type Leave<'a> = &'a mut dyn FnMut(&mut Emitter<'_>, Out);

impl Emitter<'_> {
    /// Where jumps from other blocks lead: behind the [doorstep](super::site::DOORSTEP).
    pub(super) fn entry(&self) -> *const u8 {
        (self.base + 1) as *const u8
    }

    /// Emits where jumps to cold code lead. `None` if the code is too long.
    pub(super) fn made(mut self, leave: Leave<'_>) -> Option<Made> {
        let mut last = None;
        let jumps = std::mem::take(&mut self.jumps);
        let tail = |(behind, tail)| match last {
            Some((same, start)) if same == tail => (behind, start),
            _ => {
                let start = self.cold.offset().0;
                self.tail(tail, leave);
                last = Some((tail, start));
                (behind, start)
            }
        };
        let jumps = jumps.into_iter().map(tail).collect();
        let (mut hot, cold) = (self.asm.finalize().ok()?, self.cold.finalize().ok()?);
        for (behind, target) in self.patches {
            let distance = (target - behind) as i32;
            hot[behind - 4..behind].copy_from_slice(&distance.to_le_bytes());
        }
        let exits = self.exits;
        (hot.len().max(cold.len()) <= LONGEST).then_some(Made {
            hot,
            cold,
            jumps,
            exits,
        })
    }

    fn tail(&mut self, tail: Tail, leave: Leave<'_>) {
        match tail {
            Tail::Out(out) => leave(self, out),
            Tail::Slowly { how, index, back } => self.slowly(how, index, back, leave),
            Tail::Unguarded { index, back } => {
                aside!(self, mov rdx, rax; call extern self.stubs.missed_code; mov rax, rdx);
                aside!(self, jnz extern self.base + back);
                leave(self, Out::Astray(index));
            }
            Tail::LinkPage(exit) => {
                aside!(self, lea rax, [rcx - to_page_end(self.exits[exit].position)]);
                self.tail(Tail::Link(exit), leave);
            }
            Tail::Link(exit) => {
                let site: &Site = &self.exits[exit];
                let is_near = matches!(site.lead, Lead::Near(_));
                if is_near && site.calls() {
                    aside!(self, pop rcx);
                }
                let link = if is_near {
                    self.stubs.near
                } else {
                    self.stubs.far
                };
                aside!(self, mov r11, QWORD std::ptr::from_ref(site) as i64; jmp extern link);
            }
        }
    }

    /// Behind a lookup that has missed, RAX has the position in the page in its lowest bits.
    fn slowly(&mut self, how: Slowly, index: usize, back: usize, leave: Leave<'_>) {
        match how {
            Slowly::ReachAligned(_, size) => aside!(self, test al, size as i8 - 1; jnz >handler),
            Slowly::ReachAll(_, size) => {
                let page = PAGE_SIZE as i32;
                aside!(self, mov ecx, eax; and ecx, page - 1; cmp ecx, page - i32::from(size); ja >two);
            }
            _ => {}
        }
        let stub = match how {
            Slowly::Reach(access, size)
            | Slowly::ReachAligned(access, size)
            | Slowly::ReachAll(access, size) => {
                aside!(self, mov ecx, size.into());
                self.stubs.missed[access as usize]
            }
            Slowly::Prepare(stub) => stub,
        };
        aside!(self, call extern stub; jnz extern self.base + back);
        if let Slowly::ReachAligned(..) = how {
            aside!(self, handler:);
        }
        leave(self, Out::Handler(index));
        if let Slowly::ReachAll(..) = how {
            aside!(self, two:);
            leave(self, Out::Straddles(index));
        }
    }

    /// Leaves for a stub whose function takes a [`Target`].
    pub(super) fn leave_with(&mut self, stub: usize, target: Target) {
        let first = i64::from(target.len) << 32 | i64::from(target.place);
        aside!(self, mov r11, QWORD first; mov rdx, QWORD target.entry as i64; jmp extern stub);
    }
}
