//! JIT code generation for block terminators: jumps, conditional branches, calls and returns.

use std::mem::offset_of;

use dynasmrt::{DynasmApi, DynasmLabelApi, dynasm};

use super::access::MemAccess;
use super::binary::SecondOperand;
use super::emit::{
    Asm, BlockExit, BlockOrigin, CALL, ColdPath, Emitter, JA, JE, JMP, JNE, R10, RAX, RCX, asm,
};
use super::encode::HostOperand;
use super::patch::{PageCheck, PatchSite, StaticTarget, to_page_end};
use super::pinned::STACK;
use super::select::JitOp;
use super::stubs::probe_first_slot;
use super::{JumpCache, field};
use crate::cpu::slot;
use crate::lower::OperandForm;
use crate::memory::PAGE_SIZE;
use crate::op::Op;
use crate::tlb::{BlockCounters, FastTlb};

/// RIP-relative LEA into RCX and R11. Their 32-bit operands are patched like those of jumps.
const LEA_RCX: &[u8] = &[0x48, 0x8d, 0x0d];
const LEA_R11: &[u8] = &[0x4c, 0x8d, 0x1d];

impl Emitter<'_> {
    /// Emits the block's last op.
    pub(super) fn terminator(&mut self, index: usize, jit_op: JitOp) {
        let op = self.ops[index];
        match jit_op {
            JitOp::End | JitOp::Jump => self.chain(JMP, op.imm as i64),
            JitOp::Branch { code } => {
                let code = self.condition(code);
                self.conditional_branch(index, code);
            }
            JitOp::CompareBranch {
                op: kind,
                form,
                size,
                code,
            } => {
                let second = match form {
                    OperandForm::RR => SecondOperand::Register(op.src),
                    _ => SecondOperand::Constant(op.fused_imm()),
                };
                self.with_register(kind, op.dst, second, size, true);
                self.conditional_branch(index, code);
            }
            JitOp::Call => {
                self.push_return(index);
                landing_slot(&mut self.asm);
                let landing = self.jump_unresolved(LEA_RCX);
                asm!(self, mov QWORD [rdi + rdx + field::RETURN_CACHE], rcx);
                self.chain(CALL, op.imm as i64);
                self.patches.push((landing, self.here()));
                self.return_landing(index);
            }
            JitOp::Return if op.imm == 0 => {
                self.jump(LEA_R11, ColdPath::Exit(BlockExit::Handler(index)));
                let ret = self.stubs.ret;
                asm!(self, jmp extern ret);
            }
            JitOp::JumpTo { memory } => {
                self.target(index, memory);
                if memory && usize::from(op.base / 8) == slot::RIP {
                    // A PLT entry has a single target.
                    self.jump_indirect();
                } else {
                    // A switch or an interpreter has many, so it looks them up without chaining.
                    probe_first_slot(&mut self.asm);
                    asm!(self, jmp extern self.stubs.search);
                }
            }
            JitOp::CallTo { memory } => {
                self.target(index, memory);
                asm!(self, mov r11, rax);
                self.push_return(index);
                landing_slot(&mut self.asm);
                // Execute a host CALL even if the target must be looked up, to keep the host's
                // return predictor in sync.
                let call = self.jump_unresolved(CALL);
                self.return_landing(index);
                self.patches.push((call, self.here()));
                asm!(self, pop QWORD [rdi + rdx + field::RETURN_CACHE]; mov rax, r11);
                self.jump_indirect();
            }
            _ => self.fall_back(index),
        }
    }

    /// Loads the target of an indirect branch into RAX. A non-canonical target falls back to the
    /// interpreter. Clobbers RCX.
    fn target(&mut self, index: usize, memory: bool) {
        if memory {
            self.load_own_host_address(index, MemAccess::Read, 8);
            self.read(RAX, 8);
        } else {
            self.get(RAX, self.ops[index].src, 8);
        }
        compare_canonical(&mut self.asm);
        self.jump(JA, ColdPath::Exit(BlockExit::Handler(index)));
    }

    /// Pushes the address of the next instruction onto the guest stack.
    pub(super) fn push_return(&mut self, index: usize) {
        let slot = self.reserve_push_slots(index, 1);
        self.rip(RCX, self.ops[index].end_offset());
        self.save(RCX, 8, slot);
    }

    /// Emits the landing pad for the return from a call, which expects the guest's return address
    /// in RAX. The pad directly follows a host CALL, so the host predicts the return. Nothing
    /// remains on the host stack.
    fn return_landing(&mut self, index: usize) {
        let position = self.origin.position(self.ops[index].end_offset());
        let start = self.here();
        asm!(self, lea rcx, [DWORD rax + to_page_end(position)]);
        self.jump_cross_page(
            JMP,
            StaticTarget::Position(position),
            (start, None),
            ColdPath::Link(self.exits.len()),
        );
    }

    /// Emits an indirect jump to RAX, which goes directly to the chained block if the target
    /// matches it.
    fn jump_indirect(&mut self) {
        let link = ColdPath::Link(self.exits.len());
        let start = self.here();
        asm!(self, mov ecx, DWORD 0);
        let distance = self.here();
        // Zero would match an empty fast TLB code entry.
        asm!(self, add rcx, rax);
        self.jump(JE, link);
        self.jump_cross_page(JMP, StaticTarget::Anywhere, (start, Some(distance)), link);
    }

    /// Emits a chained jump to the guest page whose last byte is at RCX. If the fast TLB does not
    /// map the expected store page there, the code goes to `link` instead. An unchained jump checks
    /// store page 0, which is never mapped.
    fn jump_cross_page(
        &mut self,
        jump: &[u8],
        target: StaticTarget,
        (start, distance): (usize, Option<usize>),
        link: ColdPath,
    ) {
        asm!(self, cmp rcx, QWORD [DWORD r10 + FastTlb::CODE]);
        let tlb_operand = self.here();
        self.jump(JNE, link);
        asm!(self, mov QWORD [BYTE rdi + field::PAGE_END], rcx);
        let after = self.jump_unresolved(jump);
        self.exits.push(Box::new(PatchSite::new(
            target,
            after,
            jump[0],
            Some(PageCheck {
                start: self.base + start,
                distance,
                tlb_operand,
            }),
        )));
    }

    /// Emits a jump to the op's target if host condition `code` holds, and to the next instruction
    /// otherwise.
    fn conditional_branch(&mut self, index: usize, code: u8) {
        let op = self.ops[index];
        let (taken, after) = (op.imm as i64, i64::from(op.disp));
        self.count_edge(index, code);
        let (code, first, last) = match self.origin.has_taken_last(&op) {
            true => (code ^ 1, after, taken),
            false => (code, taken, after),
        };
        self.chain_if(code, first);
        if let Some((counter, step)) = self.counter {
            // ADD to the edge counter, in its short encoding.
            let last_edge =
                HostOperand::At(R10, counter + offset_of!(BlockCounters, last_edge) as i32);
            self.with_constant((0x80, 0), 2, last_edge, step.into());
        }
        self.chain(JMP, last);
    }

    /// Emits a chainable jump, taken if host condition `code` holds, to `distance` bytes from the
    /// block's start.
    pub(super) fn chain_if(&mut self, code: u8, distance: i64) {
        if self.origin.in_page(distance) {
            self.chain(&jump_if(code), distance);
        } else {
            let over = self.jump_unresolved(&jump_if(code ^ 1));
            self.chain(JMP, distance);
            self.patches.push((over, self.here()));
        }
    }

    /// Emits the coverage counter update for a branch on host condition `code`, if coverage is on.
    /// Preserves the flags.
    pub(super) fn count_edge(&mut self, index: usize, code: u8) {
        let op = self.ops[index];
        let after = u64::from(self.origin.store_addr).wrapping_add(op.disp as u64);
        if let Some(not_taken) = self
            .origin
            .edge_counters
            .index(after, op.imm.wrapping_sub(op.disp as u64))
        {
            self.in_rax = None;
            self.set(code);
            asm!(self, movzx eax, al; mov rcx, QWORD [rdi + field::COVERED]);
            let first = not_taken as i32 * 4;
            asm!(self, lea rcx, [rcx + rax * 4 + first]; mov eax, DWORD [rcx]);
            asm!(self, lea eax, [rax + 1]; mov DWORD [rcx], eax);
        }
    }

    /// Emits a chainable jump with opcode `jump` to `distance` bytes from the block's start. The
    /// jump may be conditional only if the target is in the same page.
    pub(super) fn chain(&mut self, jump: &[u8], distance: i64) {
        assert_eq!(
            self.origin.page, 0,
            "chained jumps must start in the current code page"
        );
        let exit = self.exits.len();
        if self.origin.in_page(distance) {
            let target = StaticTarget::Near(self.origin.store_addr.wrapping_add(distance as u32));
            self.jump(jump, ColdPath::Link(exit));
            self.exits
                .push(Box::new(PatchSite::new(target, self.here(), jump[0], None)));
        } else {
            let position = self.origin.position(distance);
            let start = self.here();
            self.rip(RCX, distance + i64::from(to_page_end(position)));
            self.jump_cross_page(
                jump,
                StaticTarget::Position(position),
                (start, None),
                ColdPath::LinkPage(exit),
            );
        }
    }

    /// Emits an unconditional fallback to the interpreter for op `index`.
    pub(super) fn fall_back(&mut self, index: usize) {
        self.jump(JMP, ColdPath::Exit(BlockExit::Handler(index)));
    }
}

impl BlockOrigin {
    /// Whether a distance from the block's start is in the block's page.
    pub(super) fn in_page(&self, distance: i64) -> bool {
        u64::from(self.position(0)).wrapping_add_signed(distance) < PAGE_SIZE
    }

    /// The page offset of the address `distance` bytes from the block's start.
    pub(super) fn position(&self, distance: i64) -> u32 {
        self.store_addr.wrapping_add(distance as u32) % PAGE_SIZE as u32
    }

    /// Whether the taken edge of `branch` is emitted last. Only the last edge can leave the page
    /// without an extra jump, and it needs no jump at all if its target block is emitted next.
    pub(super) fn has_taken_last(&self, branch: &Op) -> bool {
        !self.in_page(branch.imm as i64) || self.taken_follows && self.in_page(branch.disp.into())
    }
}

/// The opcode of `Jcc rel32`.
pub(super) fn jump_if(code: u8) -> [u8; 2] {
    [0x0f, 0x80 | code]
}

/// Loads RDX with the byte offset of the return cache slot for the guest's RSP. The hash keeps the
/// slots of one stack together and starts different stacks at different slots.
pub(super) fn landing_slot(asm: &mut Asm) {
    dynasm!(asm
        ; .arch x64
        ; mov edx, Rd(STACK)
        ; shr edx, 4
        ; add edx, Rd(STACK)
        ; and edx, (JumpCache::RETURNS as i32 - 1) * 8
    );
}

/// Sets the host flags to "above" if RAX is not canonical. Clobbers RCX.
pub(super) fn compare_canonical(asm: &mut Asm) {
    dynasm!(asm ; .arch x64 ; mov rcx, rax ; sar rcx, BYTE 47 ; inc ecx ; cmp ecx, BYTE 1);
}
