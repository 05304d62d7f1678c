//! JIT code generation for shifts, rotates, multiplications and bit tests.

use dynasmrt::{DynasmApi, DynasmLabelApi};

use super::binary::top;
use super::eflags::CARRY;
use super::emit::{Emitter, R11, RAX, RCX, RDX, asm};
use super::encode::HostOperand;
use crate::flags::CF;

/// The kind of a shift.
#[derive(Clone, Copy)]
pub(super) enum ShiftKind {
    Left,
    Right,
    Arithmetic,
}

/// The modification of a tested bit: BT, BTS, BTR or BTC.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum BitOp {
    Test,
    Set,
    Reset,
    Complement,
}

impl Emitter<'_> {
    /// RDX = RAX shifted by `count`, which is nonzero and less than the operand width.
    pub(super) fn shift(&mut self, shift: ShiftKind, count: u8, size: u64, flags: bool) {
        let count = count as i8;
        asm!(self, mov rdx, rax);
        match (shift, size) {
            (ShiftKind::Left, 1) => asm!(self, shl dl, BYTE count),
            (ShiftKind::Left, 2) => asm!(self, shl dx, BYTE count),
            (ShiftKind::Left, 4) => asm!(self, shl edx, BYTE count),
            (ShiftKind::Left, _) => asm!(self, shl rdx, BYTE count),
            (ShiftKind::Right, 1) => asm!(self, shr dl, BYTE count),
            (ShiftKind::Right, 2) => asm!(self, shr dx, BYTE count),
            (ShiftKind::Right, 4) => asm!(self, shr edx, BYTE count),
            (ShiftKind::Right, _) => asm!(self, shr rdx, BYTE count),
            (ShiftKind::Arithmetic, 1) => asm!(self, sar dl, BYTE count),
            (ShiftKind::Arithmetic, 2) => asm!(self, sar dx, BYTE count),
            (ShiftKind::Arithmetic, 4) => asm!(self, sar edx, BYTE count),
            (ShiftKind::Arithmetic, _) => asm!(self, sar rdx, BYTE count),
        }
        if flags {
            self.shift_flags(Some(shift), size);
        }
    }

    /// Shifts `operand` in place by a constant, without storing flags.
    pub(super) fn shift_operand(
        &mut self,
        shift: ShiftKind,
        count: u8,
        size: u64,
        operand: HostOperand,
    ) {
        // The opcode extension within the shift group (Intel SDM vol. 2, table A-6).
        let number = match shift {
            ShiftKind::Left => 4,
            ShiftKind::Right => 5,
            ShiftKind::Arithmetic => 7,
        };
        self.instruction(size, &[0xc0 | u8::from(size > 1)], number, operand);
        self.asm.push(count);
    }

    /// RDX = RAX shifted by the low bits of CL; 4 or 8 bytes. A count of zero leaves the flags alone.
    pub(super) fn shift_by_cl(&mut self, shift: ShiftKind, size: u64, flags: bool) {
        let done = self.asm.new_dynamic_label();
        asm!(self, mov rdx, rax; test cl, BYTE top(size) as i8; jz =>done);
        match (shift, size) {
            (ShiftKind::Left, 4) => asm!(self, shl edx, cl),
            (ShiftKind::Left, _) => asm!(self, shl rdx, cl),
            (ShiftKind::Right, 4) => asm!(self, shr edx, cl),
            (ShiftKind::Right, _) => asm!(self, shr rdx, cl),
            (ShiftKind::Arithmetic, 4) => asm!(self, sar edx, cl),
            (ShiftKind::Arithmetic, _) => asm!(self, sar rdx, cl),
        }
        if flags {
            self.shift_flags(Some(shift), size);
        }
        asm!(self, =>done);
    }

    /// Rotates a host register by a constant.
    pub(super) fn rotate(&mut self, left: bool, count: u8, size: u64, host: u8) {
        self.instruction(size, &[0xc1], u8::from(!left), HostOperand::Host(host));
        self.asm.push(count);
    }

    /// Stores the flags of a rotation whose result is in R11, by undoing and redoing its last
    /// one-bit step, which defines CF and OF.
    pub(super) fn rotate_flags(&mut self, left: bool, size: u64) {
        self.instruction(size, &[0xd1], u8::from(left), HostOperand::Host(R11));
        self.restore_flags();
        self.instruction(size, &[0xd1], u8::from(!left), HostOperand::Host(R11));
        self.capture_flags();
    }

    /// RDX:RAX = RAX * RCX; 4 or 8 bytes.
    pub(super) fn multiply_pair(&mut self, signed: bool, size: u64) {
        match (signed, size) {
            (false, 4) => asm!(self, mul ecx),
            (false, _) => asm!(self, mul rcx),
            (true, 4) => asm!(self, imul ecx),
            (true, _) => asm!(self, imul rcx),
        }
    }

    /// Guest register `dst` = RAX * RCX, signed; 4 or 8 bytes.
    pub(super) fn multiply(&mut self, dst: u8, size: u64, flags: bool) {
        self.instruction(size, &[0x0f, 0xaf], RAX, HostOperand::Host(RCX));
        self.put(dst, RAX, size);
        if flags {
            self.product_flags(size);
        }
    }

    /// Sets the guest's CF to bit RCX of RAX, and preserves the other flags.
    pub(super) fn bit_test(&mut self, size: u64) {
        match size {
            2 => asm!(self, bt ax, cx),
            4 => asm!(self, bt eax, ecx),
            _ => asm!(self, bt rax, rcx),
        }
        self.replace_flag(CF, CARRY);
    }

    /// RDX = RAX with bit RCX modified. Preserves RAX and RCX.
    pub(super) fn change_bit(&mut self, change: BitOp, size: u64) {
        asm!(self, mov rdx, rax);
        match (change, size) {
            (BitOp::Test, _) => {}
            (BitOp::Set, 2) => asm!(self, bts dx, cx),
            (BitOp::Set, 4) => asm!(self, bts edx, ecx),
            (BitOp::Set, _) => asm!(self, bts rdx, rcx),
            (BitOp::Reset, 2) => asm!(self, btr dx, cx),
            (BitOp::Reset, 4) => asm!(self, btr edx, ecx),
            (BitOp::Reset, _) => asm!(self, btr rdx, rcx),
            (BitOp::Complement, 2) => asm!(self, btc dx, cx),
            (BitOp::Complement, 4) => asm!(self, btc edx, ecx),
            (BitOp::Complement, _) => asm!(self, btc rdx, rcx),
        }
    }

    /// RDX = RAX shifted by `count`, with bits of R11 shifted in; 4 or 8 bytes.
    pub(super) fn shift_double(&mut self, left: bool, count: u8, size: u64, flags: bool) {
        let count = count as i8;
        asm!(self, mov rdx, rax);
        match (left, size) {
            (true, 4) => asm!(self, shld edx, r11d, BYTE count),
            (true, _) => asm!(self, shld rdx, r11, BYTE count),
            (false, 4) => asm!(self, shrd edx, r11d, BYTE count),
            (false, _) => asm!(self, shrd rdx, r11, BYTE count),
        }
        if flags {
            self.shift_flags(None, size);
        }
    }

    /// Like [`Self::shift_double`], by the low bits of CL. A count of zero leaves the flags alone.
    pub(super) fn shift_double_by_cl(&mut self, left: bool, size: u64) {
        let done = self.asm.new_dynamic_label();
        asm!(self, mov rdx, rax; test cl, BYTE top(size) as i8; jz =>done);
        match (left, size) {
            (true, 4) => asm!(self, shld edx, r11d, cl),
            (true, _) => asm!(self, shld rdx, r11, cl),
            (false, 4) => asm!(self, shrd edx, r11d, cl),
            (false, _) => asm!(self, shrd rdx, r11, cl),
        }
        self.shift_flags(None, size);
        asm!(self, =>done);
    }

    /// Stores the result in RDX to guest register `dst`.
    pub(super) fn finish(&mut self, dst: u8, size: u64) {
        self.put(dst, RDX, size);
    }
}
