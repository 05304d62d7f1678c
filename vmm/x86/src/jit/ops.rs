//! JIT code generation for ops (pre-decoded instructions) that do not branch.

use dynasmrt::{DynasmApi, DynasmLabelApi};

use super::access::MemAccess;
use super::arith::BitOp;
use super::emit::{AT_RAX, Emitter, R11, RAX, RCX, RDX, asm};
use super::encode::HostOperand;
use super::field;
use super::integer::POPCNT;
use super::liveness::FlagLiveness;
use super::select::JitOp;
use super::state::JitFeature;
use crate::cpu::gpr;
use crate::flags;
use crate::lower::OperandForm;

const RBP: u8 = gpr::RBP as u8 * 8;
const RSP: u8 = gpr::RSP as u8 * 8;

impl Emitter<'_> {
    /// Emits op `index`, which is not the block's terminator.
    pub(super) fn operation(&mut self, index: usize, jit_op: JitOp, liveness: FlagLiveness) {
        if let (JitOp::Shift(_, size), FlagLiveness::Deferred) = (jit_op, liveness) {
            // Save the input, which the deferred flags need and the shift destroys.
            let before = self.source(self.ops[index].dst, size, RAX);
            self.save(
                before,
                8,
                HostOperand::At(field::CPU, field::SHIFTED.into()),
            );
        }
        match jit_op {
            JitOp::Nop => {}
            _ => self.moves(index, jit_op, liveness == FlagLiveness::Live),
        }
    }

    /// Moves, extensions, addresses.
    fn moves(&mut self, index: usize, jit_op: JitOp, flags: bool) {
        let op = self.ops[index];
        match jit_op {
            JitOp::Move(form, size) => self.r#move(index, form, size),
            JitOp::Extend {
                signed,
                memory,
                to,
                from,
            } => self.extend(index, signed, memory, to, from),
            JitOp::Lea(size) => {
                let to = self.dest_register(op.dst, size, RAX);
                self.effective(&op, to, size);
                self.put(op.dst, to, size);
            }
            JitOp::Exchange(size) => {
                self.get(RAX, op.dst, size);
                self.get(RCX, op.src, size);
                self.put(op.dst, RCX, size);
                self.put(op.src, RAX, size);
            }
            JitOp::Cmov { memory, size } => self.cmov(index, memory, size),
            JitOp::Set => {
                let code = self.condition(op.aux);
                if op.dst.is_multiple_of(8) {
                    let operand = self.guest_operand(op.dst);
                    self.instruction(1, &[0x0f, 0x90 | code], 0, operand);
                } else {
                    self.set(code);
                    self.put(op.dst, RAX, 1);
                }
            }
            JitOp::SetMemory => {
                self.load_own_host_address(index, MemAccess::Write, 1);
                asm!(self, mov r11, rax);
                let code = self.condition(op.aux);
                self.set(code);
                asm!(self, mov BYTE [r11], al);
            }
            JitOp::WidenA { to } => {
                self.get_signed(RAX, 0, to / 2);
                if to == 4 {
                    asm!(self, mov eax, eax);
                }
                self.put(0, RAX, to);
            }
            JitOp::WidenD(size) => {
                self.get_signed(RDX, 0, size);
                asm!(self, sar rdx, BYTE 63);
                if size == 4 {
                    asm!(self, mov edx, edx);
                }
                self.put(gpr::RDX as u8 * 8, RDX, size);
            }
            JitOp::Swap(size) => {
                self.get(RAX, op.dst, size);
                match size {
                    4 => asm!(self, bswap eax),
                    _ => asm!(self, bswap rax),
                }
                self.put(op.dst, RAX, size);
            }
            JitOp::Sse(op) => self.sse(index, &op, flags),
            _ => self.arithmetic(index, jit_op, flags),
        }
    }

    /// Arithmetic and logic.
    fn arithmetic(&mut self, index: usize, jit_op: JitOp, flags: bool) {
        let op = self.ops[index];
        match jit_op {
            JitOp::Binary(kind, form, size) => self.two_operands(index, kind, form, size, flags),
            JitOp::Zero => {
                self.zero(op.dst, flags);
            }
            JitOp::IncDec { up, memory, size } => self.inc_dec(index, up, memory, size, flags),
            JitOp::Negate(size) => {
                self.unary(op.dst, size, (0xf6, 3));
                if flags {
                    self.capture_flags();
                }
            }
            JitOp::Not(size) => self.unary(op.dst, size, (0xf6, 2)),
            JitOp::WithCarry { add, form, size } => {
                self.add_with_carry(index, add, form, size, flags)
            }
            JitOp::Multiply(form, size) => {
                if form == OperandForm::RM {
                    self.load_own_host_address(index, MemAccess::Read, size);
                    self.read(RCX, size);
                } else {
                    self.get(RCX, op.src, size);
                }
                self.get(RAX, op.dst, size);
                self.multiply(op.dst, size, flags);
            }
            JitOp::MultiplyBy { memory, size } => {
                if memory {
                    self.load_own_host_address(index, MemAccess::Read, size);
                    self.read(RAX, size);
                } else {
                    self.get(RAX, op.src, size);
                }
                self.constant(RCX, op.imm);
                self.multiply(op.dst, size, flags);
            }
            _ => self.shifts(index, jit_op, flags),
        }
    }

    /// Shifts and rotations.
    fn shifts(&mut self, index: usize, jit_op: JitOp, flags: bool) {
        let op = self.ops[index];
        match jit_op {
            JitOp::Shift(kind, size) if !flags => {
                self.change_register(op.dst, size, |this, operand| {
                    this.shift_operand(kind, op.aux, size, operand)
                });
            }
            JitOp::Shift(kind, size) => {
                self.get(RAX, op.dst, size);
                self.shift(kind, op.aux, size, flags);
                self.finish(op.dst, size);
            }
            JitOp::ShiftMemory(kind, size) => {
                self.load_own_host_address(index, MemAccess::Write, size);
                asm!(self, mov r11, rax);
                self.read(RAX, size);
                self.shift(kind, op.aux, size, flags);
                self.save(RDX, size, HostOperand::At(R11, 0));
            }
            JitOp::ShiftByCl(kind, size) => {
                self.get(RAX, op.dst, size);
                self.get(RCX, gpr::RCX as u8 * 8, 1);
                self.shift_by_cl(kind, size, flags);
                self.finish(op.dst, size);
            }
            JitOp::ShiftDouble {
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
            JitOp::Rotate { left, size } => {
                let to = if flags {
                    R11
                } else {
                    self.dest_register(op.dst, size, R11)
                };
                if to == R11 {
                    self.get(R11, op.dst, size);
                }
                self.rotate(left, op.aux, size, to);
                if flags {
                    self.rotate_flags(left, size);
                }
                self.put(op.dst, to, size);
            }
            _ => self.decoded_form(index, jit_op, flags),
        }
    }

    /// Instructions without a specialized interpreter handler.
    fn decoded_form(&mut self, index: usize, jit_op: JitOp, flags: bool) {
        match jit_op {
            JitOp::MultiplyPair { signed, by, size } => {
                self.product(index, signed, by, size, flags)
            }
            JitOp::Divide { signed, by, size } => self.quotient(index, signed, by, size),
            JitOp::Scan {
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
            JitOp::CountOnes { dst, from, size } => {
                self.count(index, POPCNT, (dst, from), size, flags);
            }
            JitOp::Crc32 { dst, from, size } => self.checksum(index, dst, from, size),
            JitOp::AddByFlag {
                overflow,
                dst,
                from,
                size,
            } => self.add_by_flag(index, overflow, (dst, from), size, flags),
            JitOp::CompareExchangePair(op) => self.compare_exchange_pair(index, &op, flags),
            JitOp::ReadSegment { dst, segment, size } => self.read_segment(dst, segment, size),
            JitOp::Native(op) => self.native(index, &op, flags),
            JitOp::ZeroUpper => {
                self.require(index, JitFeature::Ymm);
                asm!(self, vzeroupper);
            }
            JitOp::Helper(helper) => self.call_helper(index, helper),
            JitOp::SwapGs => self.swap_gs(index),
            JitOp::ClearDirection => asm!(self, and DWORD [rdi + field::RFLAGS], !flags::DF as i32),
            _ => self.stack(index, jit_op, flags),
        }
    }

    /// Stack instructions.
    fn stack(&mut self, index: usize, jit_op: JitOp, flags: bool) {
        let op = self.ops[index];
        match jit_op {
            // Only PUSH RSP gets here; pushes and pops of other registers are emitted as a
            // `StackRun`.
            JitOp::PushRegister => {
                self.get(R11, op.src, 8);
                let slots = self.reserve_push_slots(index, 1);
                self.save(R11, 8, slots);
            }
            JitOp::PushConstant => {
                let slots = self.reserve_push_slots(index, 1);
                self.constant(RCX, op.imm);
                self.save(RCX, 8, slots);
            }
            JitOp::PushMemory => {
                self.load_own_host_address(index, MemAccess::Read, 8);
                self.read(R11, 8);
                let slots = self.reserve_push_slots(index, 1);
                self.save(R11, 8, slots);
            }
            JitOp::PushFlags => {
                let slots = self.reserve_push_slots(index, 1);
                self.pushed_flags();
                self.save(RCX, 8, slots);
            }
            JitOp::Pop => {
                let slots = self.release_pop_slots(index, 1);
                self.load(RCX, 8, slots);
                self.put(op.dst, RCX, 8);
            }
            JitOp::Leave => {
                self.get(RAX, RBP, 8);
                self.translate(index, MemAccess::Read, 8);
                self.read(RCX, 8);
                self.get(RDX, RBP, 8);
                asm!(self, add rdx, BYTE 8);
                self.put(RSP, RDX, 8);
                self.put(RBP, RCX, 8);
            }
            _ => self.special(index, jit_op, flags),
        }
    }

    /// Bits, atomic operations, the interrupt flag.
    fn special(&mut self, index: usize, jit_op: JitOp, flags: bool) {
        let op = self.ops[index];
        match jit_op {
            JitOp::BitTest(_) if !flags => {}
            JitOp::BitTest(size) => {
                self.get(RAX, op.dst, size);
                self.bit_index(index, op.aux == 255, size);
                self.bit_test(size);
            }
            JitOp::BitRegister(change, size) => {
                self.get(RAX, op.dst, size);
                self.bit_index(index, op.aux == 255, size);
                self.change_bit(change, size);
                self.put(op.dst, RDX, size);
                if flags {
                    self.bit_test(size);
                }
            }
            JitOp::BitMemory {
                change,
                by_register,
                size,
            } => self.bit_in_memory(index, change, (by_register, size), flags),
            JitOp::CompareExchange(size) => self.compare_exchange(index, size),
            JitOp::ExchangeAdd(size) => {
                self.load_own_host_address(index, MemAccess::Write, size);
                self.read(RDX, size);
                self.get(RCX, op.src, size);
                self.put(op.src, RDX, size);
                self.instruction(size, &[u8::from(size > 1)], RCX, AT_RAX);
                self.capture_flags();
            }
            JitOp::ExchangeMemory(size) => {
                self.load_own_host_address(index, MemAccess::Write, size);
                self.read(RCX, size);
                self.get(RDX, op.src, size);
                self.write(RDX, size);
                self.put(op.src, RCX, size);
            }
            JitOp::ClearInterrupts => {
                self.require_or_retry(index, JitFeature::Kernel);
                asm!(self, and QWORD [rdi + field::RFLAGS], !flags::IF as i32);
            }
            JitOp::SetInterrupts if self.ops[index + 1].is_specialized() => {
                self.require_or_retry(index, JitFeature::Sti);
                asm!(self, or QWORD [rdi + field::RFLAGS], flags::IF as i32);
            }
            _ => self.fall_back(index),
        }
    }

    fn add_with_carry(
        &mut self,
        index: usize,
        add: bool,
        form: OperandForm,
        size: u64,
        flags: bool,
    ) {
        let op = self.ops[index];
        match form {
            OperandForm::RM => {
                self.load_own_host_address(index, MemAccess::Read, size);
                self.read(RCX, size);
            }
            OperandForm::RI => self.immediate(RCX, op.imm, size),
            _ => self.get(RCX, op.src, size),
        }
        self.restore_carry();
        let opcode = if add { 0x10 } else { 0x18 } | u8::from(size > 1);
        self.change_register(op.dst, size, |this, first| {
            this.instruction(size, &[opcode], RCX, first)
        });
        self.flags_in_host = false;
        if flags {
            self.capture_flags();
        }
    }

    /// Loads the bit index into RCX.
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
        change: BitOp,
        (by_register, size): (bool, u64),
        flags: bool,
    ) {
        let op = self.ops[index];
        let access = if change == BitOp::Test {
            MemAccess::Read
        } else {
            MemAccess::Write
        };
        self.address(&op, true);
        if by_register {
            // The bit index can address memory outside the operand, so add the offset of the word
            // that it selects.
            let (bits, bytes) = (size.trailing_zeros() + 3, size.trailing_zeros());
            self.bit_index(index, true, size);
            asm!(self, sar rcx, BYTE bits as i8; shl rcx, BYTE bytes as i8; add rax, rcx);
        }
        self.translate(index, access, size);
        asm!(self, mov r11, rax);
        self.read(RAX, size);
        self.bit_index(index, by_register, size);
        if change != BitOp::Test {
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
        self.load_own_host_address(index, MemAccess::Write, size);
        self.read(RCX, size);
        self.get(RDX, 0, size);
        self.instruction(
            size,
            &[0x38 | u8::from(size > 1)],
            RCX,
            HostOperand::Host(RDX),
        );
        let (differ, done) = (self.asm.new_dynamic_label(), self.asm.new_dynamic_label());
        asm!(self, jne =>differ);
        self.get(RCX, op.src, size);
        self.write(RCX, size);
        asm!(self, jmp =>done; =>differ);
        self.put(0, RCX, size);
        asm!(self, =>done);
        self.capture_flags();
    }

    fn r#move(&mut self, index: usize, form: OperandForm, size: u64) {
        let op = self.ops[index];
        let to = self.dest_register(op.dst, size, RCX);
        match form {
            OperandForm::RR => match self.pinned_whole(op.src) {
                Some(own) if size == 8 => self.put(op.dst, own, 8),
                _ => {
                    self.get(to, op.src, size);
                    self.put(op.dst, to, size);
                }
            },
            OperandForm::RI => {
                self.immediate(to, op.imm, size);
                self.put(op.dst, to, size);
            }
            OperandForm::RM => {
                let operand = self.own_operand(index, MemAccess::Read, size);
                self.load(to, size, operand);
                self.put(op.dst, to, size);
            }
            OperandForm::MR => {
                let operand = self.own_operand(index, MemAccess::Write, size);
                let from = self.source(op.src, size, RCX);
                self.save(from, size, operand);
            }
            _ => {
                let operand = self.own_operand(index, MemAccess::Write, size);
                self.with_constant((0xc6, 0), size, operand, op.imm as i32);
            }
        }
    }

    /// Loads an immediate of `size` bytes, zero-extended.
    pub(super) fn immediate(&mut self, host: u8, value: u64, size: u64) {
        self.constant(host, value & u64::MAX >> (64 - 8 * size));
    }

    fn extend(&mut self, index: usize, signed: bool, memory: bool, to: u64, from: u64) {
        let op = self.ops[index];
        let operand = if memory {
            self.own_operand(index, MemAccess::Read, from)
        } else {
            self.guest_operand(op.src)
        };
        let host = self.dest_register(op.dst, to, RCX);
        if signed {
            self.load_signed(host, to.max(4), from, operand);
        } else {
            self.load(host, from, operand);
        }
        self.put(op.dst, host, to);
    }

    /// INC or DEC, which preserve CF.
    fn inc_dec(&mut self, index: usize, up: bool, memory: bool, size: u64, flags: bool) {
        if memory {
            self.load_own_host_address(index, MemAccess::Write, size);
        }
        if flags {
            self.restore_carry();
        }
        self.flags_in_host = false;
        match memory {
            true => self.instruction(size, &[0xfe | u8::from(size > 1)], u8::from(!up), AT_RAX),
            false => self.unary(self.ops[index].dst, size, (0xfe, u8::from(!up))),
        }
        if flags {
            self.capture_flags();
        }
    }

    /// Emits a unary instruction on a guest register, given the opcode of its byte form and the
    /// opcode extension.
    fn unary(&mut self, register: u8, size: u64, (opcode, extension): (u8, u8)) {
        self.change_register(register, size, |this, operand| {
            this.instruction(size, &[opcode | u8::from(size > 1)], extension, operand);
        });
    }

    fn swap_gs(&mut self, index: usize) {
        self.require(index, JitFeature::Kernel);
        asm!(self, mov rax, QWORD [rdi + field::GS_BASE]; mov rcx, QWORD [rdi + field::KERNEL_GS_BASE]);
        asm!(self, mov QWORD [rdi + field::KERNEL_GS_BASE], rax; mov QWORD [rdi + field::GS_BASE], rcx);
        asm!(self, mov QWORD [BYTE rdi + field::GS], rcx);
    }

    fn cmov(&mut self, index: usize, memory: bool, size: u64) {
        let op = self.ops[index];
        let mut operand = if memory {
            self.load_own_host_address(index, MemAccess::Read, size);
            AT_RAX
        } else {
            self.guest_operand(op.src)
        };
        if size == 2 {
            // The host instruction has a 4-byte operand size, so load the two bytes first.
            self.load(RAX, size, operand);
            operand = HostOperand::Host(RAX);
        }
        let code = self.condition(op.aux);
        let to = self.dest_register(op.dst, size, RCX);
        if to == RCX {
            self.get(RCX, op.dst, size);
        }
        // CMOVcc, which clears the upper half of a 64-bit register even if the condition is false.
        self.instruction(size.max(4), &[0x0f, 0x40 | code], to, operand);
        self.put(op.dst, to, size);
    }

    /// Emits SETcc AL with host condition `code`.
    pub(super) fn set(&mut self, code: u8) {
        self.asm.extend(&[0x0f, 0x90 | code, 0xc0]);
    }
}
