//! The code of what ends a block.

use dynasmrt::{DynasmApi, DynasmLabelApi, dynasm};

use super::access::Access;
use super::binary::Second;
use super::emit::{Asm, Emitter, JA, JE, JMP, JNE, RAX, RCX, Tail, asm};
use super::select::Act;
use super::site::{Check, Lead, Site, to_page_end};
use super::{Landings, field};
use crate::coverage::way;
use crate::lower::Form;
use crate::memory::PAGE_SIZE;
use crate::tlb::Shortcuts;

/// CALL, and LEA to R11 relative to RIP, whose operands are those of jumps.
const CALL: &[u8] = &[0xe8];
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
                self.call_from(index);
                self.go(JMP, op.imm as i64);
            }
            Act::Return if op.imm == 0 => {
                self.jump(LEA_R11, Tail::Handler(index));
                let ret = self.stubs.ret;
                asm!(self, jmp extern ret);
            }
            Act::JumpTo { memory } => {
                self.target(index, memory);
                self.arrive(Lead::Anywhere, false);
            }
            Act::CallTo { memory } => {
                self.target(index, memory);
                asm!(self, mov r11, rax);
                self.call_from(index);
                asm!(self, mov rax, r11);
                self.arrive(Lead::Anywhere, false);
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
        self.jump(JA, Tail::Handler(index));
    }

    /// Pushes the address behind the operation, and notes the landing to which a return is to go. That is
    /// behind a call of the host, so that the host foresees the return; nothing stays on its stack.
    fn call_from(&mut self, index: usize) {
        let op = self.ops[index];
        let behind = i64::from(op.at) + i64::from(op.len);
        self.push_room(index, 1);
        self.rip(RCX, behind);
        self.write(RCX, 8);
        landing_slot(&mut self.asm);
        let landing = self.jump_somewhere(CALL);
        self.arrive(Lead::Position(self.position(behind)), false);
        self.patches.push((landing, self.here()));
        asm!(self, pop QWORD [rdi + rdx + field::LANDINGS]);
    }

    /// Goes on at RAX: straight, if the block that the jump is aimed at is there. `certain` says that RAX has
    /// the lead's position.
    fn arrive(&mut self, lead: Lead, certain: bool) {
        let link = Tail::Link(self.exits.len());
        let to_end = match lead {
            Lead::Position(position) => to_page_end(position),
            _ => 0,
        };
        match certain {
            true => asm!(self, lea rcx, [DWORD rax + to_end]),
            false => asm!(self, mov ecx, DWORD to_end),
        }
        let distance = self.here();
        if !certain {
            // Zero stands for a page that has no shortcut.
            asm!(self, add rcx, rax);
            self.jump(JE, link);
        }
        asm!(self, cmp rcx, QWORD [DWORD r10 + Shortcuts::CODE]);
        let shortcut = self.here();
        self.jump(JNE, link);
        asm!(self, mov QWORD [BYTE rdi + field::PAGE_END], rcx);
        self.exit(JMP, lead, Some(Check { distance, shortcut }));
    }

    /// A jump to another block.
    fn exit(&mut self, jump: &[u8], lead: Lead, check: Option<Check>) {
        self.jump(jump, Tail::Link(self.exits.len()));
        let site = Site::new(lead, self.here(), jump != JMP, check);
        self.exits.push(Box::new(site));
    }

    /// Goes on at the operation's target if the host's condition `code` holds, else behind it.
    fn decide(&mut self, index: usize, code: u8) {
        let op = self.ops[index];
        let (taken, behind) = (op.imm as i64, i64::from(op.disp));
        self.cover(index, code);
        // The way that comes last may lead to another page, and takes no jump if its block follows.
        let turned = !self.in_page(taken) || self.subject.taken_follows && self.in_page(behind);
        let (code, first, last) = match turned {
            true => (code ^ 1, behind, taken),
            false => (code, taken, behind),
        };
        if self.in_page(first) {
            self.go(&[0x0f, 0x80 | code], first);
        } else {
            let over = self.jump_somewhere(&[0x0f, 0x80 | code ^ 1]);
            self.go(JMP, first);
            self.patches.push((over, self.here()));
        }
        self.go(JMP, last);
    }

    /// Notes which way the block's branch goes by the host's condition `code`, if that is noted. Flags stay.
    fn cover(&mut self, index: usize, code: u8) {
        if self.subject.covers {
            let op = self.ops[index];
            let behind = u64::from(self.subject.place).wrapping_add(op.disp as u64);
            let not_taken = way(behind, op.imm.wrapping_sub(op.disp as u64), false) as i32;
            self.set(code);
            asm!(self, movzx eax, al; mov rcx, QWORD [rdi + field::COVERED]);
            let first = not_taken * 4;
            asm!(self, lea rcx, [rcx + rax * 4 + first]; mov eax, DWORD [rcx]);
            asm!(self, lea eax, [rax + 1]; mov DWORD [rcx], eax);
        }
    }

    /// Whether a distance from the block's start is in the block's page.
    fn in_page(&self, distance: i64) -> bool {
        u64::from(self.position(0)).wrapping_add_signed(distance) < PAGE_SIZE
    }

    /// The position in its page of what is at a distance from the block's start.
    fn position(&self, distance: i64) -> u32 {
        self.subject.place.wrapping_add(distance as u32) % PAGE_SIZE as u32
    }

    /// Goes on at a distance from the block's start, in the same page by a jump with the operation code
    /// `jump`, in another in any case.
    fn go(&mut self, jump: &[u8], distance: i64) {
        if self.in_page(distance) {
            let target = self.subject.place.wrapping_add(distance as u32);
            self.exit(jump, Lead::Near(target), None);
        } else {
            self.rip(RAX, distance);
            self.arrive(Lead::Position(self.position(distance)), true);
        }
    }

    /// Leaves it to the handler.
    pub(super) fn leave_to_handler(&mut self, index: usize) {
        self.jump(JMP, Tail::Handler(index));
    }
}

/// Behind the lookup of a return address on the stack: RDX becomes where its landing is among all, in bytes.
pub(super) fn landing_slot(asm: &mut Asm) {
    dynasm!(asm ; .arch x64 ; lea edx, [rax + rdx * 8] ; and edx, (Landings::COUNT as i32 - 1) * 8);
}

/// The host's flags say "above" unless RAX is canonical. Changes RCX.
pub(super) fn compare_canonical(asm: &mut Asm) {
    dynasm!(asm ; .arch x64 ; mov rcx, rax ; sar rcx, BYTE 47 ; inc ecx ; cmp ecx, BYTE 1);
}
