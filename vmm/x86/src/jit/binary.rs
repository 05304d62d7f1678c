//! Arithmetic and logic of two operands: the host's instruction, on where the guest's operands are.

use super::access::Access;
use super::emit::{Emitter, RCX, RDX, goal, whole};
use super::encode::Operand;
use crate::lower::Form;

/// An operation on two operands.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Binary {
    Add,
    Sub,
    Cmp,
    And,
    Test,
    Or,
    Xor,
}

impl Binary {
    /// Whether the result replaces the first operand.
    pub(super) fn writes(self) -> bool {
        !matches!(self, Self::Cmp | Self::Test)
    }

    /// What it does to its first operand.
    pub(super) fn access(self) -> Access {
        if self.writes() {
            Access::Write
        } else {
            Access::Read
        }
    }

    /// Whether it works bit by bit, so that there are no carries.
    pub(super) fn is_logic(self) -> bool {
        !matches!(self, Self::Add | Self::Sub | Self::Cmp)
    }

    /// The opcode of the host's instruction on a byte and a register, and on a byte and a constant with its
    /// extension (Intel SDM vol. 2, tables ).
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
pub(super) enum Second {
    /// The guest's register at this offset.
    Register(u8),
    /// Memory of the host.
    Memory(Operand),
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
        kind: Binary,
        form: Form,
        size: u64,
        flags: bool,
    ) {
        let op = self.ops[index];
        let second = match form {
            Form::RR | Form::MR => Second::Register(op.src),
            Form::RM => Second::Memory(self.own_operand(index, Access::Read, size)),
            _ => Second::Constant(op.imm as i32),
        };
        match form {
            Form::RR | Form::RI | Form::RM => self.with_register(kind, op.dst, second, size, flags),
            _ => self.with_memory(index, kind, second, size, flags),
        }
    }

    /// The first operand is a register.
    pub(super) fn with_register(
        &mut self,
        kind: Binary,
        dst: u8,
        second: Second,
        size: u64,
        flags: bool,
    ) {
        if kind.writes() {
            self.change_register(dst, size, |this, first| {
                this.combine(kind, size, first, second)
            });
        } else if flags {
            let first = self.place(dst);
            self.combine(kind, size, first, second);
        }
        if flags {
            self.take_flags();
        }
    }

    /// The first operand is in memory.
    fn with_memory(&mut self, index: usize, kind: Binary, second: Second, size: u64, flags: bool) {
        let first = self.own_operand(index, kind.access(), size);
        self.combine(kind, size, first, second);
        if flags {
            self.take_flags();
        }
    }

    /// Has `change` emit an instruction of the host on `size` bytes of a register of the guest. The host's
    /// flags go to it and come from it as they are. Changes RDX.
    pub(super) fn change_register(
        &mut self,
        register: u8,
        size: u64,
        change: impl FnOnce(&mut Self, Operand),
    ) {
        if let Some(home) = whole(register) {
            return change(self, Operand::Host(home));
        }
        self.get(RDX, register, size);
        change(self, Operand::Host(RDX));
        self.put(register, RDX, size);
    }

    /// The host's instruction. Changes RCX.
    fn combine(&mut self, kind: Binary, size: u64, first: Operand, second: Second) {
        let ((by_register, by_constant), long) = (kind.opcodes(), u8::from(size > 1));
        let second = match second {
            Second::Constant(value) => return self.with_constant(by_constant, size, first, value),
            // A plain load gets what was just stored at once on some hosts, and one within an operation does
            // not.
            Second::Register(from) => Operand::Host(self.source(from, size, RCX)),
            Second::Memory(place) => place,
        };
        match (first, second) {
            (_, Operand::Host(host)) => self.instruction(size, &[by_register | long], host, first),
            (Operand::Host(host), _) => {
                let turned = if kind == Binary::Test { 0 } else { 2 };
                self.instruction(size, &[by_register | turned | long], host, second);
            }
            _ => {
                self.load(RCX, size, second);
                self.instruction(size, &[by_register | long], RCX, first);
            }
        }
    }

    /// An instruction on an operand and a constant, by the opcode for a byte and its extension.
    pub(super) fn with_constant(
        &mut self,
        (opcode, extension): (u8, u8),
        size: u64,
        operand: Operand,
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

    /// A register of the guest becomes zero.
    pub(super) fn zero(&mut self, dst: u8, flags: bool) {
        let host = goal(dst, 8, RDX);
        self.instruction(4, &[0x31], host, Operand::Host(host));
        self.put(dst, host, 8);
        if flags {
            self.take_flags();
        }
    }
}
