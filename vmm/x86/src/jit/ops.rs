//! The code of operations that do not branch.

use dynasmrt::{DynasmApi, DynasmLabelApi};

use super::access::Access;
use super::arith::Bit;
use super::emit::{AT_RAX, Emitter, R11, RAX, RCX, RDX, asm, goal, whole};
use super::encode::Operand;
use super::field;
use super::integer::POPCNT;
use super::owed::Fate;
use super::running::Part;
use super::select::Act;
use crate::cpu::gpr;
use crate::flags;
use crate::lower::Form;

const RBP: u8 = gpr::RBP as u8 * 8;
const RSP: u8 = gpr::RSP as u8 * 8;

impl Emitter<'_> {
    /// Emits the code of operation `index`, which does not end the block.
    pub(super) fn operation(&mut self, index: usize, act: Act, fate: Fate) {
        if let (Act::Shift(_, size), Fate::Owed) = (act, fate) {
            // That is lost otherwise.
            let before = self.source(self.ops[index].dst, size, RAX);
            self.save(before, 8, Operand::At(field::CPU, field::SHIFTED.into()));
        }
        match act {
            Act::Nop => {}
            _ => self.moves(index, act, fate == Fate::Stored),
        }
    }

    /// Moves, extensions, addresses.
    fn moves(&mut self, index: usize, act: Act, flags: bool) {
        let op = self.ops[index];
        match act {
            Act::Move(form, size) => self.r#move(index, form, size),
            Act::Extend {
                signed,
                memory,
                to,
                from,
            } => self.extend(index, signed, memory, to, from),
            Act::Address(size) => {
                let to = goal(op.dst, size, RAX);
                self.effective(&op, to, size);
                self.put(op.dst, to, size);
            }
            Act::Exchange(size) => {
                self.get(RAX, op.dst, size);
                self.get(RCX, op.src, size);
                self.put(op.dst, RCX, size);
                self.put(op.src, RAX, size);
            }
            Act::Choose { memory, size } => self.choose(index, memory, size),
            Act::Set => {
                let code = self.condition(op.aux);
                if op.dst.is_multiple_of(8) {
                    let place = self.place(op.dst);
                    self.instruction(1, &[0x0f, 0x90 | code], 0, place);
                } else {
                    self.set(code);
                    self.put(op.dst, RAX, 1);
                }
            }
            Act::SetMemory => {
                self.locate(index, Access::Write, 1);
                asm!(self, mov r11, rax);
                let code = self.condition(op.aux);
                self.set(code);
                asm!(self, mov BYTE [r11], al);
            }
            Act::WidenA { to } => {
                self.get_signed(RAX, 0, to / 2);
                if to == 4 {
                    asm!(self, mov eax, eax);
                }
                self.put(0, RAX, to);
            }
            Act::WidenD(size) => {
                self.get_signed(RDX, 0, size);
                asm!(self, sar rdx, BYTE 63);
                if size == 4 {
                    asm!(self, mov edx, edx);
                }
                self.put(gpr::RDX as u8 * 8, RDX, size);
            }
            Act::Swap(size) => {
                self.get(RAX, op.dst, size);
                match size {
                    4 => asm!(self, bswap eax),
                    _ => asm!(self, bswap rax),
                }
                self.put(op.dst, RAX, size);
            }
            Act::Sse(op) => self.sse(index, &op, flags),
            _ => self.arithmetic(index, act, flags),
        }
    }

    /// Arithmetic and logic.
    fn arithmetic(&mut self, index: usize, act: Act, flags: bool) {
        let op = self.ops[index];
        match act {
            Act::Binary(kind, form, size) => self.two_operands(index, kind, form, size, flags),
            Act::Zero => {
                self.zero(op.dst, flags);
            }
            Act::Step { up, memory, size } => self.step_one(index, up, memory, size, flags),
            Act::Negate(size) => {
                self.unary(op.dst, size, (0xf6, 3));
                if flags {
                    self.take_flags();
                }
            }
            Act::Not(size) => self.unary(op.dst, size, (0xf6, 2)),
            Act::WithCarry { add, form, size } => self.add_with_carry(index, add, form, size),
            Act::Multiply(form, size) => {
                if form == Form::RM {
                    self.locate(index, Access::Read, size);
                    self.read(RCX, size);
                } else {
                    self.get(RCX, op.src, size);
                }
                self.get(RAX, op.dst, size);
                self.multiply(op.dst, size, flags);
            }
            Act::MultiplyBy { memory, size } => {
                if memory {
                    self.locate(index, Access::Read, size);
                    self.read(RAX, size);
                } else {
                    self.get(RAX, op.src, size);
                }
                self.constant(RCX, op.imm);
                self.multiply(op.dst, size, flags);
            }
            _ => self.shifts(index, act, flags),
        }
    }

    /// Shifts and rotations.
    fn shifts(&mut self, index: usize, act: Act, flags: bool) {
        let op = self.ops[index];
        match act {
            Act::Shift(kind, size) if !flags => {
                self.change_register(op.dst, size, |this, place| {
                    this.shift_operand(kind, op.aux, size, place)
                });
            }
            Act::Shift(kind, size) => {
                self.get(RAX, op.dst, size);
                self.shift(kind, op.aux, size, flags);
                self.finish(op.dst, size);
            }
            Act::ShiftMemory(kind, size) => {
                self.locate(index, Access::Write, size);
                asm!(self, mov r11, rax);
                self.read(RAX, size);
                self.shift(kind, op.aux, size, flags);
                self.save(RDX, size, Operand::At(R11, 0));
            }
            Act::ShiftByCl(kind, size) => {
                self.get(RAX, op.dst, size);
                self.get(RCX, gpr::RCX as u8 * 8, 1);
                self.shift_by_cl(kind, size, flags);
                self.finish(op.dst, size);
            }
            Act::ShiftDouble {
                left,
                dst,
                src,
                count,
                size,
            } => {
                self.get(RAX, dst, size);
                self.get(R11, src, size);
                match count {
                    Some(count) => self.shift_double(left, count, size, flags),
                    None => {
                        self.get(RCX, gpr::RCX as u8 * 8, 1);
                        self.shift_double_by_cl(left, size);
                    }
                }
                self.finish(dst, size);
            }
            Act::Rotate { left, size } => {
                let to = if flags { R11 } else { goal(op.dst, size, R11) };
                if to == R11 {
                    self.get(R11, op.dst, size);
                }
                self.rotate(left, op.aux, size, to);
                if flags {
                    self.rotate_flags(left, size);
                }
                self.put(op.dst, to, size);
            }
            _ => self.decoded_form(index, act, flags),
        }
    }

    /// What the interpreter executes from its decoded form.
    fn decoded_form(&mut self, index: usize, act: Act, flags: bool) {
        match act {
            Act::MultiplyPair { signed, by, size } => self.product(index, signed, by, size, flags),
            Act::Divide { signed, by, size } => self.quotient(index, signed, by, size),
            Act::Scan {
                forward,
                may_count,
                dst,
                from,
                size,
            } => {
                if may_count {
                    self.count_or_scan(index, forward, (dst, from), size, flags);
                } else {
                    self.scan(index, forward, (dst, from), size, flags);
                }
            }
            Act::CountOnes { dst, from, size } => {
                self.count(index, POPCNT, (dst, from), size, flags);
            }
            Act::Checksum { dst, from, size } => self.checksum(index, dst, from, size),
            Act::AddByFlag {
                overflow,
                dst,
                from,
                size,
            } => self.add_by_flag(index, overflow, (dst, from), size),
            Act::CompareExchangePair(op) => self.compare_exchange_pair(index, &op, flags),
            Act::ReadSegment { dst, segment, size } => self.read_segment(dst, segment, size),
            Act::Hosted(op) => self.hosted(index, &op, flags),
            Act::ZeroUpper => {
                self.need(index, Part::Ymm);
                asm!(self, vzeroupper);
            }
            Act::Errand(errand) => self.errand(index, errand),
            Act::SwapGs => self.swap_gs(index),
            Act::ClearDirection => asm!(self, and DWORD [rdi + field::RFLAGS], !flags::DF as i32),
            _ => self.stack(index, act, flags),
        }
    }

    /// The stack.
    fn stack(&mut self, index: usize, act: Act, flags: bool) {
        let op = self.ops[index];
        match act {
            // Other registers than RSP are pushed and popped in rows.
            Act::PushRegister => {
                self.get(R11, op.src, 8);
                let room = self.push_room(index, 1);
                self.save(R11, 8, room);
            }
            Act::PushConstant => {
                let room = self.push_room(index, 1);
                self.constant(RCX, op.imm);
                self.save(RCX, 8, room);
            }
            Act::PushMemory => {
                self.locate(index, Access::Read, 8);
                self.read(R11, 8);
                let room = self.push_room(index, 1);
                self.save(R11, 8, room);
            }
            Act::PushFlags => {
                let room = self.push_room(index, 1);
                self.pushed_flags();
                self.save(RCX, 8, room);
            }
            Act::Pop => {
                let room = self.pop_room(index, 1);
                self.load(RCX, 8, room);
                self.put(op.dst, RCX, 8);
            }
            Act::Leave => {
                self.get(RAX, RBP, 8);
                self.translate(index, Access::Read, 8);
                self.read(RCX, 8);
                self.get(RDX, RBP, 8);
                asm!(self, add rdx, BYTE 8);
                self.put(RSP, RDX, 8);
                self.put(RBP, RCX, 8);
            }
            _ => self.special(index, act, flags),
        }
    }

    /// Bits, atomic operations, the interrupt flag.
    fn special(&mut self, index: usize, act: Act, flags: bool) {
        let op = self.ops[index];
        match act {
            Act::BitTest(_) if !flags => {}
            Act::BitTest(size) => {
                self.get(RAX, op.dst, size);
                self.bit_index(index, op.aux == 255, size);
                self.bit_test(size);
            }
            Act::BitRegister(change, size) => {
                self.get(RAX, op.dst, size);
                self.bit_index(index, op.aux == 255, size);
                self.change_bit(change, size);
                self.put(op.dst, RDX, size);
                if flags {
                    self.bit_test(size);
                }
            }
            Act::BitMemory {
                change,
                by_register,
                size,
            } => self.bit_in_memory(index, change, (by_register, size), flags),
            Act::CompareExchange(size) => self.compare_exchange(index, size),
            Act::ExchangeAdd(size) => {
                self.locate(index, Access::Write, size);
                self.read(RDX, size);
                self.get(RCX, op.src, size);
                self.put(op.src, RDX, size);
                self.instruction(size, &[u8::from(size > 1)], RCX, AT_RAX);
                self.take_flags();
            }
            Act::ExchangeMemory(size) => {
                self.locate(index, Access::Write, size);
                self.read(RCX, size);
                self.get(RDX, op.src, size);
                self.write(RDX, size);
                self.put(op.src, RCX, size);
            }
            Act::ClearInterrupts => {
                self.prefer(index, Part::Kernel);
                asm!(self, and QWORD [rdi + field::RFLAGS], !flags::IF as i32);
            }
            Act::SetInterrupts if self.ops[index + 1].is_plain() => {
                self.prefer(index, Part::Sti);
                asm!(self, or QWORD [rdi + field::RFLAGS], flags::IF as i32);
            }
            _ => self.leave_to_handler(index),
        }
    }

    fn add_with_carry(&mut self, index: usize, add: bool, form: Form, size: u64) {
        let op = self.ops[index];
        match form {
            Form::RM => {
                self.locate(index, Access::Read, size);
                self.read(RCX, size);
            }
            Form::RI => self.immediate(RCX, op.imm, size),
            _ => self.get(RCX, op.src, size),
        }
        self.give_carry();
        let opcode = if add { 0x10 } else { 0x18 } | u8::from(size > 1);
        self.change_register(op.dst, size, |this, first| {
            this.instruction(size, &[opcode], RCX, first)
        });
        self.take_flags();
    }

    /// RCX becomes the index of a bit.
    fn bit_index(&mut self, index: usize, by_register: bool, size: u64) {
        let op = self.ops[index];
        if by_register {
            self.get_signed(RCX, op.src, size);
        } else {
            self.constant(RCX, op.aux.into());
        }
    }

    fn bit_in_memory(
        &mut self,
        index: usize,
        change: Bit,
        (by_register, size): (bool, u64),
        flags: bool,
    ) {
        let op = self.ops[index];
        let access = if change == Bit::Test {
            Access::Read
        } else {
            Access::Write
        };
        self.address(&op, true);
        if by_register {
            // The index reaches beyond the operand: so many operands, of so many bytes.
            let (bits, bytes) = (size.trailing_zeros() + 3, size.trailing_zeros());
            self.bit_index(index, true, size);
            asm!(self, sar rcx, BYTE bits as i8; shl rcx, BYTE bytes as i8; add rax, rcx);
        }
        self.translate(index, access, size);
        asm!(self, mov r11, rax);
        self.read(RAX, size);
        self.bit_index(index, by_register, size);
        if change != Bit::Test {
            self.change_bit(change, size);
            match size {
                2 => asm!(self, mov WORD [r11], dx),
                4 => asm!(self, mov DWORD [r11], edx),
                _ => asm!(self, mov QWORD [r11], rdx),
            }
        }
        if flags {
            self.bit_test(size);
        }
    }

    fn compare_exchange(&mut self, index: usize, size: u64) {
        let op = self.ops[index];
        self.locate(index, Access::Write, size);
        self.read(RCX, size);
        self.get(RDX, 0, size);
        self.instruction(size, &[0x38 | u8::from(size > 1)], RCX, Operand::Host(RDX));
        let (differ, done) = (self.asm.new_dynamic_label(), self.asm.new_dynamic_label());
        asm!(self, jne =>differ);
        self.get(RCX, op.src, size);
        self.write(RCX, size);
        asm!(self, jmp =>done; =>differ);
        self.put(0, RCX, size);
        asm!(self, =>done);
        self.take_flags();
    }

    fn r#move(&mut self, index: usize, form: Form, size: u64) {
        let op = self.ops[index];
        let to = goal(op.dst, size, RCX);
        match form {
            Form::RR => match whole(op.src) {
                Some(own) if size == 8 => self.put(op.dst, own, 8),
                _ => {
                    self.get(to, op.src, size);
                    self.put(op.dst, to, size);
                }
            },
            Form::RI => {
                self.immediate(to, op.imm, size);
                self.put(op.dst, to, size);
            }
            Form::RM => {
                let place = self.own_operand(index, Access::Read, size);
                self.load(to, size, place);
                self.put(op.dst, to, size);
            }
            Form::MR => {
                let place = self.own_operand(index, Access::Write, size);
                let from = self.source(op.src, size, RCX);
                self.save(from, size, place);
            }
            _ => {
                let place = self.own_operand(index, Access::Write, size);
                self.with_constant((0xc6, 0), size, place, op.imm as i32);
            }
        }
    }

    /// A constant of the operand's size, zero-extended.
    pub(super) fn immediate(&mut self, host: u8, value: u64, size: u64) {
        self.constant(host, value & u64::MAX >> (64 - 8 * size));
    }

    fn extend(&mut self, index: usize, signed: bool, memory: bool, to: u64, from: u64) {
        let op = self.ops[index];
        let place = if memory {
            self.own_operand(index, Access::Read, from)
        } else {
            self.place(op.src)
        };
        let host = goal(op.dst, to, RCX);
        if signed {
            self.load_signed(host, to.max(4), from, place);
        } else {
            self.load(host, from, place);
        }
        self.put(op.dst, host, to);
    }

    /// INC or DEC, which leave CF as it is.
    fn step_one(&mut self, index: usize, up: bool, memory: bool, size: u64, flags: bool) {
        if memory {
            self.locate(index, Access::Write, size);
        }
        if flags {
            self.give_carry();
        }
        self.flags_at_hand = false;
        match memory {
            true => self.instruction(size, &[0xfe | u8::from(size > 1)], u8::from(!up), AT_RAX),
            false => self.unary(self.ops[index].dst, size, (0xfe, u8::from(!up))),
        }
        if flags {
            self.take_flags();
        }
    }

    /// An instruction on one register, by the opcode for a byte and its extension.
    fn unary(&mut self, register: u8, size: u64, (opcode, extension): (u8, u8)) {
        self.change_register(register, size, |this, operand| {
            this.instruction(size, &[opcode | u8::from(size > 1)], extension, operand);
        });
    }

    fn swap_gs(&mut self, index: usize) {
        self.need(index, Part::Kernel);
        asm!(self, mov rax, QWORD [rdi + field::GS_BASE]; mov rcx, QWORD [rdi + field::KERNEL_GS_BASE]);
        asm!(self, mov QWORD [rdi + field::KERNEL_GS_BASE], rax; mov QWORD [rdi + field::GS_BASE], rcx);
        asm!(self, mov QWORD [BYTE rdi + field::GS], rcx);
    }

    fn choose(&mut self, index: usize, memory: bool, size: u64) {
        let op = self.ops[index];
        let mut place = if memory {
            self.locate(index, Access::Read, size);
            AT_RAX
        } else {
            self.place(op.src)
        };
        if size == 2 {
            // The host's instruction is one of 4 bytes.
            self.load(RAX, size, place);
            place = Operand::Host(RAX);
        }
        let code = self.condition(op.aux);
        let to = goal(op.dst, size, RCX);
        if to == RCX {
            self.get(RCX, op.dst, size);
        }
        // CMOVcc, which clears the upper half of 64 bits also if the condition does not hold.
        self.instruction(size.max(4), &[0x0f, 0x40 | code], to, place);
        self.put(op.dst, to, size);
    }

    /// AL becomes whether the host's condition `code` holds: SETcc.
    pub(super) fn set(&mut self, code: u8) {
        self.asm.extend(&[0x0f, 0x90 | code, 0xc0]);
    }
}
