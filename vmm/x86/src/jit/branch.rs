//! The code of what ends a block.

use std::mem::offset_of;

use dynasmrt::{DynasmApi, DynasmLabelApi, dynasm};

use super::access::Access;
use super::binary::Second;
use super::emit::{Asm, CALL, Emitter, JA, JE, JMP, JNE, Origin, Out, R10, RAX, RCX, Tail, asm};
use super::encode::Operand;
use super::homes::STACK;
use super::select::Act;
use super::site::{Check, Lead, Site, to_page_end};
use super::{Landings, field};
use crate::coverage::way;
use crate::lower::Form;
use crate::memory::PAGE_SIZE;
use crate::op::Op;
use crate::tlb::{Heat, Shortcuts};

/// LEA to RCX and to R11 relative to RIP, whose operands are those of jumps.
const LEA_RCX: &[u8] = &[0x48, 0x8d, 0x0d];
const LEA_R11: &[u8] = &[0x4c, 0x8d, 0x1d];

impl Emitter<'_> {
    /// Emits the code of the block's last operation.
    pub(super) fn terminator(&mut self, index: usize, act: Act) {
        let op = self.ops[index];
        match act {
            Act::End | Act::Jump => self.go(JMP, op.imm as i64),
            Act::Branch { code } => {
                let code = self.condition(code);
                self.decide(index, code);
            }
            Act::CompareBranch {
                op: kind,
                form,
                size,
                code,
            } => {
                let second = match form {
                    Form::RR => Second::Register(op.src),
                    _ => Second::Constant(op.fused_imm()),
                };
                self.with_register(kind, op.dst, second, size, true);
                self.decide(index, code);
            }
            Act::Call => {
                self.push_return(index);
                landing_slot(&mut self.asm);
                let landing = self.jump_somewhere(LEA_RCX);
                asm!(self, mov QWORD [rdi + rdx + field::LANDINGS], rcx);
                self.go(CALL, op.imm as i64);
                self.patches.push((landing, self.here()));
                self.land(index);
            }
            Act::Return if op.imm == 0 => {
                self.jump(LEA_R11, Tail::Out(Out::Handler(index)));
                let ret = self.stubs.ret;
                asm!(self, jmp extern ret);
            }
            Act::JumpTo { memory } => {
                self.target(index, memory);
                self.go_anywhere();
            }
            Act::CallTo { memory } => {
                self.target(index, memory);
                asm!(self, mov r11, rax);
                self.push_return(index);
                landing_slot(&mut self.asm);
                // The host hears of the call also if its target has to be looked for.
                let call = self.jump_somewhere(CALL);
                self.land(index);
                self.patches.push((call, self.here()));
                asm!(self, pop QWORD [rdi + rdx + field::LANDINGS]; mov rax, r11);
                self.go_anywhere();
            }
            _ => self.leave_to_handler(index),
        }
    }

    /// RAX becomes the target of an indirect branch; one that is not canonical is left to the handler.
    /// Changes RCX.
    fn target(&mut self, index: usize, memory: bool) {
        if memory {
            self.locate(index, Access::Read, 8);
            self.read(RAX, 8);
        } else {
            self.get(RAX, self.ops[index].src, 8);
        }
        compare_canonical(&mut self.asm);
        self.jump(JA, Tail::Out(Out::Handler(index)));
    }

    /// Pushes the address behind the operation.
    pub(super) fn push_return(&mut self, index: usize) {
        let room = self.push_room(index, 1);
        self.rip(RCX, self.ops[index].behind());
        self.save(RCX, 8, room);
    }

    /// The landing to which the return from a call is to go, with RAX its target. It is behind a call of the
    /// host, so that the host foresees the return; nothing stays on its stack.
    fn land(&mut self, index: usize) {
        let position = self.origin.position(self.ops[index].behind());
        let start = self.here();
        asm!(self, lea rcx, [DWORD rax + to_page_end(position)]);
        self.arrive(
            JMP,
            Lead::Position(position),
            (start, None),
            Tail::Link(self.exits.len()),
        );
    }

    /// Goes on at RAX: straight, if the block that the jump is aimed at is there.
    fn go_anywhere(&mut self) {
        let link = Tail::Link(self.exits.len());
        let start = self.here();
        asm!(self, mov ecx, DWORD 0);
        let distance = self.here();
        // Zero stands for a page that has no shortcut.
        asm!(self, add rcx, rax);
        self.jump(JE, link);
        self.arrive(JMP, Lead::Anywhere, (start, Some(distance)), link);
    }

    /// Goes on in the page whose last byte is at RCX, if that is the one that the jump is aimed at, and else
    /// at `link`. Until it is aimed, it looks at page 0 of the store, which is nowhere.
    fn arrive(
        &mut self,
        jump: &[u8],
        lead: Lead,
        (start, distance): (usize, Option<usize>),
        link: Tail,
    ) {
        asm!(self, cmp rcx, QWORD [DWORD r10 + Shortcuts::CODE]);
        let shortcut = self.here();
        self.jump(JNE, link);
        asm!(self, mov QWORD [BYTE rdi + field::PAGE_END], rcx);
        let behind = self.jump_somewhere(jump);
        self.exits.push(Box::new(Site::new(
            lead,
            behind,
            jump[0],
            Some(Check {
                start: self.base + start,
                distance,
                shortcut,
            }),
        )));
    }

    /// Goes on at the operation's target if the host's condition `code` holds, else behind it.
    fn decide(&mut self, index: usize, code: u8) {
        let op = self.ops[index];
        let (taken, behind) = (op.imm as i64, i64::from(op.disp));
        self.cover(index, code);
        let (code, first, last) = match self.origin.has_taken_last(&op) {
            true => (code ^ 1, behind, taken),
            false => (code, taken, behind),
        };
        self.go_if(code, first);
        if let Some((counter, step)) = self.counter {
            // ADD, in its short form.
            let last_way = Operand::At(R10, counter + offset_of!(Heat, last_way) as i32);
            self.with_constant((0x80, 0), 2, last_way, step.into());
        }
        self.go(JMP, last);
    }

    /// Goes on at a distance from the block's start if the host's condition `code` holds.
    pub(super) fn go_if(&mut self, code: u8, distance: i64) {
        if self.origin.in_page(distance) {
            self.go(&jump_if(code), distance);
        } else {
            let over = self.jump_somewhere(&jump_if(code ^ 1));
            self.go(JMP, distance);
            self.patches.push((over, self.here()));
        }
    }

    /// Notes which way the block's branch goes by the host's condition `code`, if that is noted. Flags stay.
    pub(super) fn cover(&mut self, index: usize, code: u8) {
        if self.origin.covers {
            let op = self.ops[index];
            let behind = u64::from(self.origin.place).wrapping_add(op.disp as u64);
            let not_taken = way(behind, op.imm.wrapping_sub(op.disp as u64), false) as i32;
            self.in_rax = None;
            self.set(code);
            asm!(self, movzx eax, al; mov rcx, QWORD [rdi + field::COVERED]);
            let first = not_taken * 4;
            asm!(self, lea rcx, [rcx + rax * 4 + first]; mov eax, DWORD [rcx]);
            asm!(self, lea eax, [rax + 1]; mov DWORD [rcx], eax);
        }
    }

    /// Goes on at a distance from the block's start, by the instruction with the operation code `jump`, which
    /// may have a condition within the page only.
    pub(super) fn go(&mut self, jump: &[u8], distance: i64) {
        assert_eq!(
            self.origin.page, 0,
            "jumps are from the page that the CPU knows"
        );
        let exit = self.exits.len();
        if self.origin.in_page(distance) {
            let lead = Lead::Near(self.origin.place.wrapping_add(distance as u32));
            self.jump(jump, Tail::Link(exit));
            self.exits
                .push(Box::new(Site::new(lead, self.here(), jump[0], None)));
        } else {
            let position = self.origin.position(distance);
            let start = self.here();
            self.rip(RCX, distance + i64::from(to_page_end(position)));
            self.arrive(
                jump,
                Lead::Position(position),
                (start, None),
                Tail::LinkPage(exit),
            );
        }
    }

    /// Leaves it to the handler.
    pub(super) fn leave_to_handler(&mut self, index: usize) {
        self.jump(JMP, Tail::Out(Out::Handler(index)));
    }
}

impl Origin {
    /// Whether a distance from the block's start is in the block's page.
    pub(super) fn in_page(&self, distance: i64) -> bool {
        u64::from(self.position(0)).wrapping_add_signed(distance) < PAGE_SIZE
    }

    /// The position in its page of what is at a distance from the block's start.
    pub(super) fn position(&self, distance: i64) -> u32 {
        self.place.wrapping_add(distance as u32) % PAGE_SIZE as u32
    }

    /// Whether the code of the block's `branch` has the way last on which it is taken. That one may lead to
    /// another page, and takes no jump if its block follows.
    pub(super) fn has_taken_last(&self, branch: &Op) -> bool {
        !self.in_page(branch.imm as i64) || self.taken_follows && self.in_page(branch.disp.into())
    }
}

/// The operation code of Jcc.
pub(super) fn jump_if(code: u8) -> [u8; 2] {
    [0x0f, 0x80 | code]
}

/// RDX becomes where the landing for the return address at RSP is among all, in bytes. Those of one stack lie
/// together, and different stacks begin at different places.
pub(super) fn landing_slot(asm: &mut Asm) {
    dynasm!(asm
        ; .arch x64
        ; mov edx, Rd(STACK)
        ; shr edx, 4
        ; add edx, Rd(STACK)
        ; and edx, (Landings::COUNT as i32 - 1) * 8
    );
}

/// The host's flags say "above" unless RAX is canonical. Changes RCX.
pub(super) fn compare_canonical(asm: &mut Asm) {
    dynasm!(asm ; .arch x64 ; mov rcx, rax ; sar rcx, BYTE 47 ; inc ecx ; cmp ecx, BYTE 1);
}
