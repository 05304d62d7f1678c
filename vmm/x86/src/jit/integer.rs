//! JIT code generation for integer instructions without a specialized interpreter handler:
//! one-operand multiplication and division, bit scans and counts, CRC32, ADCX, ADOX, CMPXCHG16B and
//! segment register reads.

use dynasmrt::{DynasmApi, DynasmLabelApi};

use super::access::{MemAccess, MemOperand};
use super::decoded::RegOrMem;
use super::eflags::ZERO;
use super::emit::{BlockExit, ColdPath, Emitter, JAE, JBE, JNE, R11, RAX, RCX, RDX, asm};
use super::encode::HostOperand;
use super::field;
use super::state::JitFeature;
use crate::cpu::gpr;
use crate::flags::{CF, ZF};
use crate::op::Op;

/// The accumulator pair.
const LOW: u8 = gpr::RAX as u8 * 8;
const HIGH: u8 = gpr::RDX as u8 * 8;

/// The final opcode bytes of the instructions encoded as `F3 0F xx`.
pub(super) const POPCNT: u8 = 0xb8;
const TZCNT: u8 = 0xbc;
const LZCNT: u8 = 0xbd;

impl Emitter<'_> {
    /// Loads an operand into a host register, zero-extended. Clobbers RAX, RCX and RDX.
    pub(super) fn load_operand(&mut self, index: usize, host: u8, from: RegOrMem, size: u64) {
        match from {
            RegOrMem::Register(register) => self.get(host, register, size),
            RegOrMem::Memory(op) => {
                let operand = self.operand(index, MemOperand::new(op, MemAccess::Read, size));
                self.load(host, size, operand);
            }
        }
    }

    pub(super) fn product(
        &mut self,
        index: usize,
        signed: bool,
        by: RegOrMem,
        size: u64,
        flags: bool,
    ) {
        self.load_operand(index, RCX, by, size);
        self.get(RAX, LOW, size);
        self.multiply_pair(signed, size);
        self.put(LOW, RAX, size);
        self.put(HIGH, RDX, size);
        if flags {
            self.product_flags(size);
        }
    }

    /// Emits DIV or IDIV, with a fallback to the interpreter if the quotient might overflow.
    /// Preserves the guest flags.
    pub(super) fn quotient(&mut self, index: usize, signed: bool, by: RegOrMem, size: u64) {
        self.load_operand(index, RCX, by, size);
        self.get(RAX, LOW, size);
        if signed {
            self.divide_signed(index, size);
        } else {
            self.get(RDX, HIGH, size);
            match size {
                4 => asm!(self, cmp edx, ecx),
                _ => asm!(self, cmp rdx, rcx),
            }
            // This also catches division by zero.
            self.jump(JAE, ColdPath::Exit(BlockExit::Handler(index)));
            match size {
                4 => asm!(self, div ecx),
                _ => asm!(self, div rcx),
            }
        }
        self.put(LOW, RAX, size);
        self.put(HIGH, RDX, size);
    }

    /// Divides the guest's RDX and the low half in RAX by RCX, leaving the quotient in RAX and the
    /// remainder in RDX. It handles only the case that compilers generate and that cannot overflow:
    /// the high half is the sign extension of the low half, and the divisor is neither 0 nor -1.
    fn divide_signed(&mut self, index: usize, size: u64) {
        match size {
            4 => asm!(self, cdq),
            _ => asm!(self, cqo),
        }
        self.compare(RDX, HIGH, size);
        self.jump(JNE, ColdPath::Exit(BlockExit::Handler(index)));
        match size {
            4 => asm!(self, lea r11d, [rcx + 1]; cmp r11d, BYTE 1),
            _ => asm!(self, lea r11, [rcx + 1]; cmp r11, BYTE 1),
        }
        self.jump(JBE, ColdPath::Exit(BlockExit::Handler(index)));
        match size {
            4 => asm!(self, idiv ecx),
            _ => asm!(self, idiv rcx),
        }
    }

    /// Emits BSF or BSR. A zero source leaves the destination unchanged, including its upper half.
    pub(super) fn scan(
        &mut self,
        index: usize,
        forward: bool,
        (dst, from): (u8, RegOrMem),
        size: u64,
        flags: bool,
    ) {
        self.load_operand(index, RAX, from, size);
        let zero = self.asm.new_dynamic_label();
        if forward {
            asm!(self, bsf rdx, rax);
        } else {
            asm!(self, bsr rdx, rax);
        }
        asm!(self, jz =>zero);
        self.put(dst, RDX, size);
        asm!(self, =>zero);
        if flags {
            self.replace_flag(ZF, ZERO);
        }
    }

    /// Emits LZCNT or TZCNT for the x86-64-v3 model, and BSR or BSF for the v2 model, which decodes
    /// the same bytes that way. The choice is made at run time.
    pub(super) fn count_or_scan(
        &mut self,
        index: usize,
        forward: bool,
        (dst, from): (u8, RegOrMem),
        size: u64,
        flags: bool,
    ) {
        let (count, done) = (self.asm.new_dynamic_label(), self.asm.new_dynamic_label());
        asm!(self, cmp BYTE [rdi + field::V3], 0; jne =>count);
        self.scan(index, forward, (dst, from), size, flags);
        asm!(self, jmp =>done; =>count);
        let what = if forward { TZCNT } else { LZCNT };
        self.count(index, what, (dst, from), size, flags);
        asm!(self, =>done);
    }

    /// Emits POPCNT, LZCNT or TZCNT.
    pub(super) fn count(
        &mut self,
        index: usize,
        opcode: u8,
        (dst, from): (u8, RegOrMem),
        size: u64,
        flags: bool,
    ) {
        self.load_operand(index, RAX, from, size);
        self.asm.push(0xf3);
        self.instruction(size, &[0x0f, opcode], RAX, HostOperand::Host(RAX));
        // The store preserves the host flags.
        self.put(dst, RAX, 8);
        if flags {
            self.capture_only(CF | ZF);
        }
    }

    /// CRC32, of an operand of `size` bytes.
    pub(super) fn checksum(&mut self, index: usize, dst: u8, from: RegOrMem, size: u64) {
        self.load_operand(index, RCX, from, size);
        let sum = self.source(dst, 4, RDX);
        self.asm.push(0xf2);
        self.instruction(
            size,
            &[0x0f, 0x38, 0xf0 | u8::from(size > 1)],
            sum,
            HostOperand::Host(RCX),
        );
        self.put(dst, sum, 4);
    }

    /// Emits ADOX or ADCX.
    pub(super) fn add_by_flag(
        &mut self,
        index: usize,
        overflow: bool,
        (dst, from): (u8, RegOrMem),
        size: u64,
        flags: bool,
    ) {
        self.require(index, JitFeature::V3);
        self.load_operand(index, RCX, from, size);
        if self.host_flags.consumes || self.host_flags.produces {
            if !self.flags_in_host {
                self.restore_flags();
            }
            let sum = self.source(dst, size, RDX);
            self.asm.push(if overflow { 0xf3 } else { 0x66 });
            self.instruction(size, &[0x0f, 0x38, 0xf6], sum, HostOperand::Host(RCX));
            self.put(dst, sum, size);
            if flags {
                self.capture_flags();
            }
            return;
        }
        // ADC works on any host. In the stored flags, OF and CF are bit 0 of separate bytes, so the
        // two carry chains do not depend on each other.
        self.flags_in_host = false;
        let flag = field::FLAGS + i8::from(!overflow);
        asm!(self, movzx eax, BYTE [BYTE rdi + flag]; shr eax, 1);
        self.change_register(dst, size, |this, first| {
            this.instruction(size, &[0x11], RCX, first)
        });
        asm!(self, adc eax, eax; mov BYTE [BYTE rdi + flag], al);
    }

    pub(super) fn compare_exchange_pair(&mut self, index: usize, operand: &Op, flags: bool) {
        self.load_host_address(
            index,
            MemOperand {
                is_aligned: true,
                ..MemOperand::new(*operand, MemAccess::Write, 16)
            },
        );
        let (differ, done) = (self.asm.new_dynamic_label(), self.asm.new_dynamic_label());
        asm!(self, mov r11, rax; mov rcx, QWORD [r11]; mov rdx, QWORD [r11 + 8]);
        self.compare(RCX, LOW, 8);
        asm!(self, jne =>differ);
        self.compare(RDX, HIGH, 8);
        asm!(self, jne =>differ);
        for (position, register) in [gpr::RBX, gpr::RCX].into_iter().enumerate() {
            let from = self.source(register as u8 * 8, 8, RAX);
            self.save(from, 8, HostOperand::At(R11, 8 * position as i32));
        }
        asm!(self, jmp =>done; =>differ);
        self.put(LOW, RCX, 8);
        self.put(HIGH, RDX, 8);
        asm!(self, =>done);
        if flags {
            self.replace_flag(ZF, ZERO);
        }
    }

    /// Compares a host register with a guest register.
    fn compare(&mut self, host: u8, with: u8, size: u64) {
        let operand = self.guest_operand(with);
        self.instruction(size, &[0x3b], host, operand);
    }

    pub(super) fn read_segment(&mut self, dst: u8, segment: usize, size: u64) {
        let selector = field::selector(segment);
        asm!(self, movzx eax, WORD [rdi + selector]);
        self.put(dst, RAX, size);
    }
}
