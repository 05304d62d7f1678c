//! String instructions (MOVS, STOS, LODS, CMPS, SCAS, INS, OUTS) and how they are charged to the
//! instruction budget.
//!
//! REP MOVS and REP STOS execute many iterations per step. Each is charged one instruction when it
//! completes, plus one for every 64 bytes processed. The count of uncharged bytes carries over
//! between instructions and is part of the CPU state. The total charge is therefore independent of
//! where a run was interrupted, and a step ends exactly when the budget runs out. Other repeated
//! instructions, and iterations that access a device, are charged one instruction per iteration.

use iced_x86::{Instruction, Mnemonic, Register};

use super::operand::mask;
use super::{DecodedInsn, InsnOutcome};
use crate::cpu::{Cpu, gpr, seg, slot};
use crate::flags::{DF, LazyFlags, TF, borrows};
use crate::memory::PAGE_SIZE;
use crate::mmu::{ExecResult, PhysicalTarget};
use crate::state::BYTES_PER_INSTRUCTION;
use crate::tlb::AccessKind;
use crate::word::OperandInt;

/// The operand size, addressing and REP prefix of a string instruction.
#[derive(Clone, Copy)]
struct StringOp {
    size: u64,
    /// The address size in bytes, which is also the width of the count.
    address: u8,
    /// Slot of the source's segment base.
    segment: usize,
    repeat: RepPrefix,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum RepPrefix {
    Once,
    /// REP and REPE.
    Equal,
    /// REPNE.
    NotEqual,
}

fn string_op(cpu: &Cpu, ins: &Instruction) -> StringOp {
    let kinds = [ins.op0_kind(), ins.op1_kind()];
    let address = kinds
        .iter()
        .find_map(|kind| {
            use iced_x86::OpKind::*;
            match kind {
                MemorySegSI | MemorySegDI | MemoryESDI => Some(2),
                MemorySegESI | MemorySegEDI | MemoryESEDI => Some(4),
                MemorySegRSI | MemorySegRDI | MemoryESRDI => Some(8),
                _ => None,
            }
        })
        .unwrap_or(cpu.mode.bits / 8);
    let repeat = if ins.has_repne_prefix() {
        RepPrefix::NotEqual
    } else if ins.has_rep_prefix() {
        RepPrefix::Equal
    } else {
        RepPrefix::Once
    };
    let segment = match ins.memory_segment() {
        Register::None => seg::DS,
        other => other.number(),
    };
    StringOp {
        size: super::operand::memory_size(ins),
        address,
        segment: slot::SEGMENTS + segment,
        repeat,
    }
}

impl Cpu {
    fn string_reg(&self, index: usize, shape: &StringOp) -> u64 {
        self.regs[index] & mask(shape.address)
    }

    fn set_string_reg(&mut self, index: usize, shape: &StringOp, value: u64) {
        let offset = index as u8 * 8;
        match shape.address {
            2 => self.set_reg(offset, value as u16),
            4 => self.set_reg(offset, value as u32),
            _ => self.set_reg(offset, value),
        }
    }

    /// In 64-bit mode with 32-bit addresses, a repeated instruction writes these registers, and so
    /// clears their upper halves, even if it ends before its first iteration.
    fn narrow_registers(&mut self, shape: &StringOp, indices: &[usize]) {
        if shape.address != 4 || self.mode.bits != 64 {
            return;
        }
        for &index in indices {
            self.set_reg(index as u8 * 8, self.regs[index] as u32);
        }
    }

    /// The signed step of the index registers.
    fn string_step(&self, shape: &StringOp) -> u64 {
        if self.rflags & DF == 0 {
            shape.size
        } else {
            shape.size.wrapping_neg()
        }
    }

    fn source(&self, shape: &StringOp) -> u64 {
        self.wrap_linear(
            self.string_reg(gpr::RSI, shape)
                .wrapping_add(self.regs[shape.segment]),
        )
    }

    fn destination(&self, shape: &StringOp) -> u64 {
        let base = self.regs[slot::SEGMENTS + seg::ES];
        self.wrap_linear(self.string_reg(gpr::RDI, shape).wrapping_add(base))
    }

    /// Checks an element at RSI in the source's segment.
    fn check_source(&mut self, shape: &StringOp) -> ExecResult<()> {
        let segment = shape.segment - slot::SEGMENTS;
        self.check_segment(segment, self.string_reg(gpr::RSI, shape), shape.size, false)
    }

    /// Checks an element at RDI in ES.
    fn check_destination(&mut self, shape: &StringOp, write: bool) -> ExecResult<()> {
        self.check_segment(seg::ES, self.string_reg(gpr::RDI, shape), shape.size, write)
    }

    fn advance(&mut self, index: usize, shape: &StringOp, count: u64) {
        let step = self.string_step(shape).wrapping_mul(count);
        let value = self.string_reg(index, shape).wrapping_add(step);
        self.set_string_reg(index, shape, value);
    }

    /// Whether a debug trap can occur between iterations. If so, all repeated instructions are
    /// charged per iteration, so that a trap never separates an iteration from its charge.
    /// Watchpoints set by the host do not count, because they must not change a run's instruction
    /// count.
    fn steps_iterations(&self) -> bool {
        self.rflags & TF != 0 || self.watches_data() && self.host_breakpoints.is_none()
    }

    /// The remaining budget, including the current instruction.
    fn remaining_budget(&self) -> i64 {
        self.budget + self.reserve + 1
    }

    /// The number of iterations that would exhaust the remaining budget exactly.
    fn iterations_in_budget(&self, shape: &StringOp) -> u64 {
        let bytes = (self.remaining_budget() as u64).saturating_mul(BYTES_PER_INSTRUCTION)
            - self.string_bytes;
        bytes.div_ceil(shape.size)
    }

    /// Charges the budget for `bytes` processed bytes.
    fn charge(&mut self, bytes: u64) {
        let bytes = self.string_bytes + bytes;
        self.string_bytes = bytes % BYTES_PER_INSTRUCTION;
        self.budget -= (bytes / BYTES_PER_INSTRUCTION) as i64;
    }
}

/// The registers that a repeated instruction writes when its count is zero, as observed on Intel
/// CPUs.
fn written_on_zero_count(ins: &Instruction) -> &'static [usize] {
    use Mnemonic::*;
    match ins.mnemonic() {
        Movsb | Movsw | Movsd | Movsq => &[gpr::RCX, gpr::RSI, gpr::RDI],
        Stosb | Stosw | Stosd | Stosq => &[gpr::RCX, gpr::RDI],
        _ => &[gpr::RCX],
    }
}

/// The registers that a repeated instruction writes when its first access faults, as observed on
/// Intel CPUs.
fn written_on_fault(ins: &Instruction) -> &'static [usize] {
    use Mnemonic::*;
    match ins.mnemonic() {
        Lodsb | Lodsw | Lodsd | Lodsq | Scasb | Scasw | Scasd | Scasq => &[gpr::RCX],
        Stosb | Stosw | Stosd | Stosq | Insb | Insw | Insd => &[gpr::RCX, gpr::RDI],
        Outsb | Outsw | Outsd => &[gpr::RCX, gpr::RSI],
        _ => &[gpr::RCX, gpr::RSI, gpr::RDI],
    }
}

/// One iteration of an instruction. Returns whether the condition of REPE or REPNE still holds.
type Iteration = fn(&mut Cpu, &StringOp) -> ExecResult<bool>;

/// Executes up to the given number of iterations at once and returns how many, or zero if they must
/// run singly. Stores to decoded code always run singly: the instruction may overwrite itself, and
/// the next iteration must not depend on where a run was interrupted.
type Bulk = fn(&mut Cpu, &StringOp, u64) -> ExecResult<u64>;

/// Runs MOVS or STOS, whose repetition ends only when the count reaches zero.
fn run_counted(
    cpu: &mut Cpu,
    ins: &DecodedInsn,
    one: Iteration,
    bulk: Bulk,
) -> ExecResult<InsnOutcome> {
    let shape = string_op(cpu, ins);
    if shape.repeat == RepPrefix::Once {
        one(cpu, &shape)?;
        return Ok(InsnOutcome::Next);
    }
    let result = if cpu.steps_iterations() {
        iterate(cpu, &shape, one)
    } else {
        repeat_in_bulk(cpu, &shape, one, bulk)
    };
    finish_repetition(cpu, ins, &shape, result)
}

/// Applies the register side effects of a repeated instruction that completed or faulted.
fn finish_repetition(
    cpu: &mut Cpu,
    ins: &DecodedInsn,
    shape: &StringOp,
    result: ExecResult<InsnOutcome>,
) -> ExecResult<InsnOutcome> {
    match result {
        Ok(InsnOutcome::Sync) => {
            cpu.narrow_registers(shape, written_on_zero_count(ins));
            // The instruction is alone in its block, and the next block checks the remaining budget
            // itself.
            return Ok(InsnOutcome::Next);
        }
        Ok(_) => {}
        Err(_) => cpu.narrow_registers(shape, written_on_fault(ins)),
    }
    result
}

/// Repeats with as many iterations at once as possible.
fn repeat_in_bulk(
    cpu: &mut Cpu,
    shape: &StringOp,
    one: Iteration,
    bulk: Bulk,
) -> ExecResult<InsnOutcome> {
    loop {
        if cpu.remaining_budget() <= 0 || cpu.exit_block {
            return Ok(InsnOutcome::Restart);
        }
        let count = cpu.string_reg(gpr::RCX, shape);
        if count == 0 {
            return Ok(InsnOutcome::Sync);
        }
        let calls = cpu.bus_calls;
        let mut done = bulk(cpu, shape, cpu.iterations_in_budget(shape).min(count))?;
        if done == 0 {
            one(cpu, shape)?;
            done = 1;
        }
        cpu.set_string_reg(gpr::RCX, shape, count - done);
        if cpu.bus_calls != calls {
            // Each device access costs a whole instruction, so that a guest cannot make millions of
            // them in almost no virtual time.
            cpu.budget -= 1;
        } else {
            cpu.charge(done * shape.size);
        }
    }
}

/// Runs LODS, CMPS, SCAS, INS or OUTS, charging one instruction per iteration.
fn run_single(cpu: &mut Cpu, ins: &DecodedInsn, one: Iteration) -> ExecResult<InsnOutcome> {
    let shape = string_op(cpu, ins);
    if shape.repeat == RepPrefix::Once {
        one(cpu, &shape)?;
        return Ok(InsnOutcome::Next);
    }
    if matches!(
        ins.mnemonic(),
        Mnemonic::Insb
            | Mnemonic::Insw
            | Mnemonic::Insd
            | Mnemonic::Outsb
            | Mnemonic::Outsw
            | Mnemonic::Outsd
    ) {
        // The I/O permission is checked even if the count is zero.
        cpu.check_port(cpu.regs[gpr::RDX] as u16, shape.size as u8)?;
    }
    let result = iterate(cpu, &shape, one);
    finish_repetition(cpu, ins, &shape, result)
}

/// Iterates, charging one instruction each time. A comparison updates the flags only in its last
/// iteration, so an interruption sees the flags from before the instruction, as the SDM specifies
/// for page faults (vol. 2, REP).
fn iterate(cpu: &mut Cpu, shape: &StringOp, one: Iteration) -> ExecResult<InsnOutcome> {
    loop {
        let count = cpu.string_reg(gpr::RCX, shape);
        if count == 0 {
            return Ok(InsnOutcome::Sync);
        }
        let flags = cpu.lazy;
        let repeats = one(cpu, shape)?;
        cpu.set_string_reg(gpr::RCX, shape, count - 1);
        if !repeats || count == 1 {
            return Ok(InsnOutcome::Sync);
        }
        cpu.lazy = flags;
        if cpu.remaining_budget() <= 1 || cpu.exit_block || cpu.steps_iterations() {
            return Ok(InsnOutcome::Repeat);
        }
        cpu.budget -= 1;
    }
}

/// How many elements lie between `linear` and the end of its page, in the direction of travel.
fn in_page(cpu: &Cpu, shape: &StringOp, linear: u64) -> u64 {
    let position = linear % PAGE_SIZE;
    if cpu.rflags & DF == 0 {
        (PAGE_SIZE - position) / shape.size
    } else if position + shape.size <= PAGE_SIZE {
        position / shape.size + 1
    } else {
        0
    }
}

/// Whether the index register wraps around within `count` steps.
fn wraps(cpu: &Cpu, shape: &StringOp, index: usize, count: u64) -> bool {
    if shape.address == 8 {
        return false;
    }
    let value = cpu.string_reg(index, shape);
    let span = (count - 1) * shape.size;
    if cpu.rflags & DF == 0 {
        value + span + shape.size - 1 > mask(shape.address)
    } else {
        value < span
    }
}

fn movs_one(cpu: &mut Cpu, shape: &StringOp) -> ExecResult<bool> {
    cpu.check_source(shape)?;
    cpu.check_destination(shape, true)?;
    let (from, to) = (cpu.source(shape), cpu.destination(shape));
    let value = cpu.load_slow(from, shape.size)?;
    cpu.store_slow(to, shape.size, value)?;
    cpu.advance(gpr::RSI, shape, 1);
    cpu.advance(gpr::RDI, shape, 1);
    Ok(true)
}

fn movs_bulk(cpu: &mut Cpu, shape: &StringOp, max_count: u64) -> ExecResult<u64> {
    let (from, to) = (cpu.source(shape), cpu.destination(shape));
    let count = max_count
        .min(in_page(cpu, shape, from))
        .min(in_page(cpu, shape, to));
    if count < 2 || cpu.rflags & DF != 0 || !cpu.plain_access() {
        return Ok(0);
    }
    if wraps(cpu, shape, gpr::RSI, count) || wraps(cpu, shape, gpr::RDI, count) {
        return Ok(0);
    }
    let user = cpu.cpl == 3;
    // Faults of the source take priority, as in a single iteration.
    cpu.check_string(from)?;
    let source = cpu.translate(from, AccessKind::Read, user)?;
    cpu.check_string(to)?;
    let target = cpu.translate(to, AccessKind::Write, user)?;
    let (PhysicalTarget::Ram(source), PhysicalTarget::Ram(target)) = (source, target) else {
        return Ok(0);
    };
    let bytes = count * shape.size;
    // An overlapping copy to a higher address replicates a pattern, so it needs single iterations.
    if target > source && target < source + bytes {
        return Ok(0);
    }
    if cpu.memory().holds_code(target, bytes) {
        return Ok(0);
    }
    cpu.memory().note_write(target, bytes);
    // SAFETY: both ranges lie within a page of the mapping.
    unsafe {
        std::ptr::copy(
            cpu.ram.add(source as usize),
            cpu.ram.add(target as usize),
            bytes as usize,
        )
    };
    cpu.advance(gpr::RSI, shape, count);
    cpu.advance(gpr::RDI, shape, count);
    Ok(count)
}

fn stos_one(cpu: &mut Cpu, shape: &StringOp) -> ExecResult<bool> {
    cpu.check_destination(shape, true)?;
    let to = cpu.destination(shape);
    cpu.store_slow(to, shape.size, cpu.regs[gpr::RAX])?;
    cpu.advance(gpr::RDI, shape, 1);
    Ok(true)
}

fn stos_bulk(cpu: &mut Cpu, shape: &StringOp, max_count: u64) -> ExecResult<u64> {
    let to = cpu.destination(shape);
    let count = max_count.min(in_page(cpu, shape, to));
    if count < 2
        || cpu.rflags & DF != 0
        || !cpu.plain_access()
        || wraps(cpu, shape, gpr::RDI, count)
    {
        return Ok(0);
    }
    cpu.check_string(to)?;
    let user = cpu.cpl == 3;
    let PhysicalTarget::Ram(target) = cpu.translate(to, AccessKind::Write, user)? else {
        return Ok(0);
    };
    let bytes = count * shape.size;
    if cpu.memory().holds_code(target, bytes) {
        return Ok(0);
    }
    cpu.memory().note_write(target, bytes);
    // SAFETY: the range lies within a page of the mapping, which nothing else refers to now.
    let range =
        unsafe { std::slice::from_raw_parts_mut(cpu.ram.add(target as usize), bytes as usize) };
    fill(range, cpu.regs[gpr::RAX], shape.size);
    cpu.advance(gpr::RDI, shape, count);
    Ok(count)
}

/// Fills memory with the lowest `size` bytes of a value.
fn fill(range: &mut [u8], value: u64, size: u64) {
    let differences = value ^ u64::from_le_bytes([value as u8; 8]);
    if differences << (64 - 8 * size) == 0 {
        return range.fill(value as u8);
    }
    for chunk in range.chunks_exact_mut(size as usize) {
        chunk.copy_from_slice(&value.to_le_bytes()[..size as usize]);
    }
}

fn lods_one(cpu: &mut Cpu, shape: &StringOp) -> ExecResult<bool> {
    cpu.check_source(shape)?;
    let value = cpu.load_slow(cpu.source(shape), shape.size)?;
    match shape.size {
        1 => cpu.set_reg(0, value as u8),
        2 => cpu.set_reg(0, value as u16),
        4 => cpu.set_reg(0, value as u32),
        _ => cpu.set_reg(0, value),
    }
    cpu.advance(gpr::RSI, shape, 1);
    Ok(true)
}

/// Sets the flags of `a - b` and returns whether the repetition continues.
fn compare(cpu: &mut Cpu, shape: &StringOp, a: u64, b: u64) -> bool {
    fn flags<T: OperandInt>(a: u64, b: u64) -> LazyFlags {
        let (a, b) = (T::low(a), T::low(b));
        let r = T::low(a.wide().wrapping_sub(b.wide()));
        LazyFlags::arith(r, borrows(a, b, r))
    }
    cpu.lazy = match shape.size {
        1 => flags::<u8>(a, b),
        2 => flags::<u16>(a, b),
        4 => flags::<u32>(a, b),
        _ => flags::<u64>(a, b),
    };
    cpu.lazy.zf() == (shape.repeat != RepPrefix::NotEqual)
}

fn cmps_one(cpu: &mut Cpu, shape: &StringOp) -> ExecResult<bool> {
    cpu.check_source(shape)?;
    cpu.check_destination(shape, false)?;
    let a = cpu.load_slow(cpu.source(shape), shape.size)?;
    let b = cpu.load_slow(cpu.destination(shape), shape.size)?;
    let repeats = compare(cpu, shape, a, b);
    cpu.advance(gpr::RSI, shape, 1);
    cpu.advance(gpr::RDI, shape, 1);
    Ok(repeats)
}

fn scas_one(cpu: &mut Cpu, shape: &StringOp) -> ExecResult<bool> {
    cpu.check_destination(shape, false)?;
    let b = cpu.load_slow(cpu.destination(shape), shape.size)?;
    let repeats = compare(cpu, shape, cpu.regs[gpr::RAX], b);
    cpu.advance(gpr::RDI, shape, 1);
    Ok(repeats)
}

fn ins_one(cpu: &mut Cpu, shape: &StringOp) -> ExecResult<bool> {
    let port = cpu.regs[gpr::RDX] as u16;
    let size = shape.size as u8;
    cpu.check_port(port, size)?;
    cpu.check_destination(shape, true)?;
    let to = cpu.destination(shape);
    // The port must not be read if the store is going to fault.
    cpu.probe_write(to, shape.size)?;
    cpu.check_io_breakpoints(port, size);
    let value = cpu.with_bus(|bus, at| bus.read_port(at, port, size));
    cpu.store_slow(to, shape.size, u64::from(value))?;
    cpu.advance(gpr::RDI, shape, 1);
    Ok(true)
}

fn outs_one(cpu: &mut Cpu, shape: &StringOp) -> ExecResult<bool> {
    let port = cpu.regs[gpr::RDX] as u16;
    let size = shape.size as u8;
    cpu.check_port(port, size)?;
    cpu.check_source(shape)?;
    let value = cpu.load_slow(cpu.source(shape), shape.size)?;
    cpu.check_io_breakpoints(port, size);
    cpu.with_bus(|bus, at| bus.write_port(at, port, size, value as u32));
    cpu.advance(gpr::RSI, shape, 1);
    Ok(true)
}

impl Cpu {
    /// Fast path for JIT code: executes a whole REP MOVS or REP STOS with 64-bit addresses and no
    /// segment override. It must run forwards, stay within single data pages and fit into the
    /// budget. Otherwise this returns `None`, having done at most the translations that the
    /// interpreter would start with.
    #[inline]
    pub(crate) fn try_fast_rep(&mut self, size: u64, copies: bool) -> Option<()> {
        let bytes = self.regs[gpr::RCX].saturating_mul(size);
        let is_simple = bytes <= PAGE_SIZE && self.rflags & (DF | TF) == 0;
        if !is_simple || ((self.string_bytes + bytes) / BYTES_PER_INSTRUCTION) as i64 > self.budget
        {
            return None;
        }
        if bytes == 0 {
            return Some(());
        }
        let (from, to, len) = (self.regs[gpr::RSI], self.regs[gpr::RDI], bytes as usize);
        if copies {
            let source = self.host_address_cached(from, bytes, AccessKind::Read)?;
            let target = self.host_address_cached(to, bytes, AccessKind::Write)?;
            if target.addr().wrapping_sub(source.addr()) < len {
                return None;
            }
            // SAFETY: both ranges lie within a page of the mapping.
            unsafe { std::ptr::copy(source, target, len) };
            self.regs[gpr::RSI] = from.wrapping_add(bytes);
        } else {
            let target = self.host_address_cached(to, bytes, AccessKind::Write)?;
            // SAFETY: the range lies within a page of the mapping, which nothing else refers to now.
            let range = unsafe { std::slice::from_raw_parts_mut(target, len) };
            fill(range, self.regs[gpr::RAX], size);
        }
        (self.regs[gpr::RDI], self.regs[gpr::RCX]) = (to.wrapping_add(bytes), 0);
        self.charge(bytes);
        Some(())
    }

    /// Whether memory accesses need no checks beyond translation.
    fn plain_access(&self) -> bool {
        !self.watches_data() && !self.checks_alignment() && self.non_flat_segments == 0
    }

    fn check_string(&mut self, linear: u64) -> ExecResult<()> {
        if self.mode.bits == 64 && !crate::mmu::is_canonical(linear) {
            self.fault = crate::cpu::PendingFault::NotCanonical;
            return Err(crate::mmu::FaultRaised);
        }
        Ok(())
    }
}

/// MOVS, STOS, LODS, CMPS, SCAS, INS and OUTS.
pub(crate) fn string(cpu: &mut Cpu, ins: &DecodedInsn) -> ExecResult<InsnOutcome> {
    match ins.mnemonic() {
        Mnemonic::Movsb | Mnemonic::Movsw | Mnemonic::Movsd | Mnemonic::Movsq => {
            run_counted(cpu, ins, movs_one, movs_bulk)
        }
        Mnemonic::Stosb | Mnemonic::Stosw | Mnemonic::Stosd | Mnemonic::Stosq => {
            run_counted(cpu, ins, stos_one, stos_bulk)
        }
        Mnemonic::Lodsb | Mnemonic::Lodsw | Mnemonic::Lodsd | Mnemonic::Lodsq => {
            run_single(cpu, ins, lods_one)
        }
        Mnemonic::Cmpsb | Mnemonic::Cmpsw | Mnemonic::Cmpsd | Mnemonic::Cmpsq => {
            run_single(cpu, ins, cmps_one)
        }
        Mnemonic::Scasb | Mnemonic::Scasw | Mnemonic::Scasd | Mnemonic::Scasq => {
            run_single(cpu, ins, scas_one)
        }
        Mnemonic::Insb | Mnemonic::Insw | Mnemonic::Insd => run_single(cpu, ins, ins_one),
        _ => run_single(cpu, ins, outs_one),
    }
}
