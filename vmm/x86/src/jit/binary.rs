//! JIT code generation for two-operand arithmetic and logic. The matching host instruction is
//! applied directly to the guest operands.

use super::access::MemAccess;
use super::emit::{Emitter, RCX, RDX};
use super::encode::HostOperand;
use crate::lower::OperandForm;

/// An operation on two operands.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum BinaryKind {
    Add,
    Sub,
    Cmp,
    And,
    Test,
    Or,
    Xor,
}

impl BinaryKind {
    /// Whether the result replaces the first operand.
    pub(super) fn writes(self) -> bool {
        !matches!(self, Self::Cmp | Self::Test)
    }

    /// The kind of access to the first operand.
    pub(super) fn access(self) -> MemAccess {
        if self.writes() {
            MemAccess::Write
        } else {
            MemAccess::Read
        }
    }

    /// Whether the operation is bitwise and so has no carries.
    pub(super) fn is_logic(self) -> bool {
        !matches!(self, Self::Add | Self::Sub | Self::Cmp)
    }

    /// The host opcodes of the byte-sized forms: with a register, and with an immediate (opcode and
    /// extension). See Intel SDM vol. 2, tables.
    fn opcodes(self) -> (u8, (u8, u8)) {
        let number = match self {
            Self::Test => return (0x84, (0xf6, 0)),
            Self::Add => 0,
            Self::Or => 1,
            Self::And => 4,
            Self::Sub => 5,
            Self::Xor => 6,
            Self::Cmp => 7,
        };
        (number << 3, (0x80, number))
    }
}

/// The second operand of an operation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SecondOperand {
    /// The guest register at this byte offset.
    Register(u8),
    /// Host memory.
    Memory(HostOperand),
    /// A constant that is sign-extended from 32 bits or from the operand's size.
    Constant(i32),
}

/// The index of the top bit.
pub(super) fn top(size: u64) -> u8 {
    size as u8 * 8 - 1
}

impl Emitter<'_> {
    /// Emits the code of an operation on two operands.
    pub(super) fn two_operands(
        &mut self,
        index: usize,
        kind: BinaryKind,
        form: OperandForm,
        size: u64,
        flags: bool,
    ) {
        let op = self.ops[index];
        let second = match form {
            OperandForm::RR | OperandForm::MR => SecondOperand::Register(op.src),
            OperandForm::RM => {
                SecondOperand::Memory(self.own_operand(index, MemAccess::Read, size))
            }
            _ => SecondOperand::Constant(op.imm as i32),
        };
        match form {
            OperandForm::RR | OperandForm::RI | OperandForm::RM => {
                self.with_register(kind, op.dst, second, size, flags)
            }
            _ => self.with_memory(index, kind, second, size, flags),
        }
    }

    /// Emits a binary operation whose first operand is a guest register.
    pub(super) fn with_register(
        &mut self,
        kind: BinaryKind,
        dst: u8,
        second: SecondOperand,
        size: u64,
        flags: bool,
    ) {
        if kind.writes() {
            self.change_register(dst, size, |this, first| {
                this.combine(kind, size, first, second)
            });
        } else if flags {
            let first = self.guest_operand(dst);
            self.combine(kind, size, first, second);
        }
        if flags {
            self.capture_flags();
        }
    }

    /// Emits a binary operation whose first operand is in memory.
    fn with_memory(
        &mut self,
        index: usize,
        kind: BinaryKind,
        second: SecondOperand,
        size: u64,
        flags: bool,
    ) {
        let first = self.own_operand(index, kind.access(), size);
        self.combine(kind, size, first, second);
        if flags {
            self.capture_flags();
        }
    }

    /// Lets `change` emit a host instruction that modifies `size` bytes of a guest register. The
    /// surrounding moves preserve the host flags. Clobbers RDX.
    pub(super) fn change_register(
        &mut self,
        register: u8,
        size: u64,
        change: impl FnOnce(&mut Self, HostOperand),
    ) {
        if let Some(pinned) = self.pinned_whole(register) {
            return change(self, HostOperand::Host(pinned));
        }
        self.get(RDX, register, size);
        change(self, HostOperand::Host(RDX));
        self.put(register, RDX, size);
    }

    /// Emits the host instruction. Clobbers RCX.
    fn combine(&mut self, kind: BinaryKind, size: u64, first: HostOperand, second: SecondOperand) {
        let ((by_register, by_constant), long) = (kind.opcodes(), u8::from(size > 1));
        let second = match second {
            SecondOperand::Constant(value) => {
                return self.with_constant(by_constant, size, first, value);
            }
            // Use a separate load: some hosts forward a recent store to a plain load without
            // latency, but not to a load-and-operate instruction.
            SecondOperand::Register(from) => HostOperand::Host(self.source(from, size, RCX)),
            SecondOperand::Memory(operand) => operand,
        };
        match (first, second) {
            (_, HostOperand::Host(host)) => {
                self.instruction(size, &[by_register | long], host, first)
            }
            (HostOperand::Host(host), _) => {
                let reversed = if kind == BinaryKind::Test { 0 } else { 2 };
                self.instruction(size, &[by_register | reversed | long], host, second);
            }
            _ => {
                self.load(RCX, size, second);
                self.instruction(size, &[by_register | long], RCX, first);
            }
        }
    }

    /// Emits an instruction with an immediate, given the opcode of its byte form and the opcode
    /// extension.
    pub(super) fn with_constant(
        &mut self,
        (opcode, extension): (u8, u8),
        size: u64,
        operand: HostOperand,
        value: i32,
    ) {
        let (opcode, bytes) = match size {
            1 => (opcode, 1),
            _ if opcode == 0x80 && i8::try_from(value).is_ok() => (0x83, 1),
            _ => (opcode | 1, size.min(4) as usize),
        };
        self.instruction(size, &[opcode], extension, operand);
        self.asm.extend(&value.to_le_bytes()[..bytes]);
    }

    /// Zeroes a guest register.
    pub(super) fn zero(&mut self, dst: u8, flags: bool) {
        let host = self.dest_register(dst, 8, RDX);
        self.instruction(4, &[0x31], host, HostOperand::Host(host));
        self.put(dst, host, 8);
        if flags {
            self.capture_flags();
        }
    }
}
