//! Conversion of the emulator's outcome, which follows Intel, into the outcome expected from the
//! host's vendor. No difference is ignored: each known quirk is applied to the outcome, which is
//! then compared in full.

mod access;
mod dot;
mod strings;

use iced_x86::{Code, Instruction, Mnemonic as M, OpKind};

use crate::builder::{self, RSP};
use crate::layout::{CODE, CODE_SIZE, WINDOW, WINDOW_SIZE};
use crate::state::{CaseOutcome, DiffCase};
use access::{CaseAccess, fault};
use chaosrun_cpu_vendor::{Quirk, Vendor, host};
pub use dot::sum_differs;

/// The RFLAGS bits that quirks affect.
const TF: u64 = 1 << 8;
const TF_TO_RF: u64 = 1 << 16;
const UNORDERED: u64 = 0x45;

/// The outcome expected from the host for `case`, given the `emulated` one, and the quirk that
/// applies.
pub fn expected(
    case: &DiffCase,
    background: &[u8],
    emulated: &CaseOutcome,
) -> (CaseOutcome, Option<Quirk>) {
    let mut outcome = emulated.clone();
    if host() == Vendor::Intel {
        return (outcome, None);
    }
    let before = CaseInput::new(case, background);
    let quirk = apply_quirk(&before, &mut outcome);
    let quirk = quirk.filter(|_| outcome != *emulated);
    (outcome, quirk)
}

/// A case with the data derived from it.
struct CaseInput<'a> {
    case: &'a DiffCase,
    instruction: Instruction,
    /// The data window.
    window: Vec<u8>,
}

impl<'a> CaseInput<'a> {
    fn new(case: &'a DiffCase, background: &[u8]) -> Self {
        let mut window = background.to_vec();
        crate::state::apply_patches(case, &mut window);
        Self {
            case,
            instruction: builder::decode(&case.native_bytes(), case.regs.rip, case.bits),
            window,
        }
    }

    /// The linear address of the memory operand.
    fn address(&self) -> Option<u64> {
        let address = builder::memory_address(self.case, &self.instruction)?;
        Some(if self.case.bits == 32 {
            address & 0xffff_ffff
        } else {
            address
        })
    }

    /// The bytes at an address in the data window or in the read-only page.
    fn read(&self, address: u64, size: usize) -> Option<Vec<u8>> {
        let in_window = usize::try_from(address.wrapping_sub(WINDOW)).ok();
        if let Some(bytes) = in_window.and_then(|at| self.window.get(at..at.checked_add(size)?)) {
            return Some(bytes.to_vec());
        }
        let at = usize::try_from(address.wrapping_sub(crate::layout::READ_ONLY)).ok()?;
        let page = crate::values::read_only_page();
        Some(page.get(at..at.checked_add(size)?)?.to_vec())
    }

    /// Whether the whole instruction lies within the mapped code.
    fn is_fetched(&self) -> bool {
        self.case.regs.rip + self.instruction.len() as u64 <= CODE + CODE_SIZE
    }

    /// Whether the instruction, which does not branch, completed. The case then ended with a trap,
    /// with the following INT3, or with a fault on the next fetch.
    fn completed(&self, outcome: &CaseOutcome) -> bool {
        outcome.regs.rip != self.case.regs.rip
    }

    /// The outcome if the instruction faults.
    fn faulted(&self, (vector, error, cr2): (u8, u64, u64)) -> CaseOutcome {
        let mut regs = self.case.regs.clone();
        regs.rflags |= TF_TO_RF;
        CaseOutcome {
            vector,
            error,
            cr2,
            regs,
            window: self.window.clone(),
        }
    }

    /// An access to the memory operand, which is one to the stack if its base register says so.
    fn access(&self, write: bool) -> CaseAccess {
        use iced_x86::Register::{EBP, ESP, FS, GS, RBP, RSP};
        let instruction = &self.instruction;
        let stack = matches!(instruction.memory_base(), RSP | RBP | ESP | EBP)
            && !matches!(instruction.memory_segment(), FS | GS);
        match (stack, write) {
            (false, false) => CaseAccess::Read,
            (false, true) => CaseAccess::Write,
            (true, false) => CaseAccess::StackRead,
            (true, true) => CaseAccess::StackWrite,
        }
    }

    /// If an access that only AMD makes would fault, puts that fault into `outcome`.
    fn apply_fault(&self, address: u64, size: u64, access: CaseAccess, outcome: &mut CaseOutcome) {
        if let Some(fault) = fault(self.case, address, size, access) {
            *outcome = self.faulted(fault);
        }
    }
}

/// Applies the quirk that affects this case, if any.
fn apply_quirk(before: &CaseInput, outcome: &mut CaseOutcome) -> Option<Quirk> {
    let instruction = &before.instruction;
    let mnemonic = instruction.mnemonic();
    match mnemonic {
        M::Push if is_segment(instruction) => pushed_selector(before, outcome),
        M::Pop if is_segment(instruction) => popped_selector(before, outcome),
        M::Bound => bounds(before, outcome),
        M::Call => non_canonical_call(before, outcome),
        M::Iret | M::Iretd | M::Iretq => returned_stack(before, outcome),
        M::Fsin | M::Fsincos => sine_of_least_normal(before, outcome),
        M::Fst | M::Fstp | M::Fist | M::Fistp | M::Fisttp | M::Fbstp => {
            suppressed_store(before, outcome)
        }
        M::Movsxd if instruction.code() == Code::Movsxd_r16_rm16 => {
            let address = before.address()?;
            before.apply_fault(address, 4, before.access(false), outcome);
            Some(Quirk::SignExtendedWord)
        }
        M::Ud0 | M::Ud1 => undefined_operand(before, outcome),
        M::Fcomi | M::Fcomip | M::Fucomi | M::Fucomip => compared_to_flags(before, outcome),
        M::Dpps | M::Dppd | M::Vdpps | M::Vdppd => dot::apply_quirk(before, outcome),
        M::Vgatherdps | M::Vgatherqps | M::Vpgatherdd | M::Vpgatherqd => {
            gathered::<4>(before, outcome)
        }
        M::Vgatherdpd | M::Vgatherqpd | M::Vpgatherdq | M::Vpgatherqq => {
            gathered::<8>(before, outcome)
        }
        M::Vcvtps2ph if instruction.op0_kind() == OpKind::Memory && before.is_fetched() => {
            let size = instruction.memory_size().size() as u64;
            let address = before.address()?;
            before.apply_fault(address, size, before.access(true), outcome);
            Some(Quirk::HalvesNotStored)
        }
        _ if instruction.is_string_instruction()
            && (instruction.has_rep_prefix() || instruction.has_repne_prefix()) =>
        {
            strings::apply_quirk(before, outcome)
        }
        _ => None,
    }
}

/// The mask of `SIZE`-byte elements after a gather faults: unchanged from the unreadable element
/// on.
fn gathered<const SIZE: usize>(before: &CaseInput, outcome: &mut CaseOutcome) -> Option<Quirk> {
    if before.completed(outcome) || !before.is_fetched() {
        return None;
    }
    let mask = before.instruction.op2_register();
    let (number, quads) = (mask.number(), mask.size() / 8);
    let bytes = |fp: &crate::state::Fp| {
        let both = [fp.xmm[number], fp.ymm_high[number]];
        let quads = both.into_iter().flatten().take(quads);
        quads.flat_map(u64::to_le_bytes).collect::<Vec<u8>>()
    };
    let (old, new) = (bytes(&before.case.regs.fp), bytes(&outcome.regs.fp));
    let pending = new.chunks(SIZE).position(|element| element[0] == 0xff)?;
    let signs = old.chunks(SIZE).take(pending);
    if before.case.regs.rflags & TF != 0 && signs.clone().any(|one| one[SIZE - 1] >> 7 != 0) {
        // A single step ends after the last element that was read.
        (outcome.vector, outcome.error, outcome.cr2) = (1, 0, 0);
        outcome.regs.rflags &= !TF_TO_RF;
        outcome.regs.fp.ymm_high = before.case.regs.fp.ymm_high;
    }
    let left = [&vec![0; pending * SIZE], &old[pending * SIZE..]].concat();
    for (at, quad) in left.chunks(8).enumerate() {
        let quad = u64::from_le_bytes(quad.try_into().expect("eight bytes"));
        match at {
            0 | 1 => outcome.regs.fp.xmm[number][at] = quad,
            _ => outcome.regs.fp.ymm_high[number][at - 2] = quad,
        }
    }
    Some(Quirk::GatheredMask)
}

fn is_segment(instruction: &Instruction) -> bool {
    instruction.op0_kind() == OpKind::Register && instruction.op0_register().is_segment_register()
}

fn pushed_selector(before: &CaseInput, outcome: &mut CaseOutcome) -> Option<Quirk> {
    let size = before.instruction.stack_pointer_increment().unsigned_abs();
    if size != 4 {
        return None;
    }
    let address = (before.case.regs.gpr[RSP] & 0xffff_ffff).wrapping_sub(4);
    before.apply_fault(address, 4, CaseAccess::StackWrite, outcome);
    if before.completed(outcome) {
        let upper = (address + 2 - WINDOW) as usize;
        outcome.window[upper..upper + 2].fill(0);
    }
    Some(Quirk::PushedSelector)
}

fn popped_selector(before: &CaseInput, outcome: &mut CaseOutcome) -> Option<Quirk> {
    let size = before.instruction.stack_pointer_increment().unsigned_abs();
    let address = before.case.regs.gpr[RSP];
    before.apply_fault(address, size.into(), CaseAccess::StackRead, outcome);
    Some(Quirk::PoppedSelector)
}

fn bounds(before: &CaseInput, outcome: &mut CaseOutcome) -> Option<Quirk> {
    if outcome.vector != 5 {
        return None;
    }
    let size = before.instruction.op0_register().size() as u64;
    let upper = before.address()?.wrapping_add(size) & 0xffff_ffff;
    before.apply_fault(upper, size, CaseAccess::Read, outcome);
    Some(Quirk::Bounds)
}

fn non_canonical_call(before: &CaseInput, outcome: &mut CaseOutcome) -> Option<Quirk> {
    let instruction = &before.instruction;
    let target = match instruction.code() {
        Code::Call_rm64 if instruction.op0_kind() == OpKind::Register => {
            before.case.regs.gpr[instruction.op0_register().number()]
        }
        Code::Call_rm64 => {
            let bytes = before.read(before.address()?, 8)?;
            u64::from_le_bytes(bytes.try_into().ok()?)
        }
        _ => return None,
    };
    if builder::is_canonical(target) {
        return None;
    }
    *outcome = before.faulted((13, 0, 0));
    Some(Quirk::NonCanonicalCall)
}

fn returned_stack(before: &CaseInput, outcome: &mut CaseOutcome) -> Option<Quirk> {
    let size: u64 = match before.instruction.mnemonic() {
        M::Iret => 2,
        M::Iretd => 4,
        _ => 8,
    };
    let refused = matches!(outcome.vector, 11 | 13) && !before.completed(outcome);
    if !refused || before.case.bits != 64 {
        return None;
    }
    let frame = before.case.regs.gpr[RSP];
    let fault = (0..5)
        .map(|i| frame.wrapping_add(i * size))
        .find_map(|at| fault(before.case, at, size, CaseAccess::StackRead))?;
    *outcome = before.faulted(fault);
    Some(Quirk::IretCheckOrder)
}

/// The sine is in ST(0) after FSIN; FSINCOS has pushed the cosine on top of it.
fn sine_of_least_normal(before: &CaseInput, outcome: &mut CaseOutcome) -> Option<Quirk> {
    const LEAST: u64 = 1 << 63;
    let (mantissa, top) = before.case.regs.fp.st[0];
    let fp = &mut outcome.regs.fp;
    let place = usize::from(before.instruction.mnemonic() == M::Fsincos);
    let rounding = fp.control >> 10 & 3;
    let downwards = match rounding {
        0 => false,
        3 => true,
        other => (other == 1) == (top & 0x8000 == 0),
    };
    // As a pseudo-denormal it has an exponent of zero.
    let least = mantissa == LEAST && top & 0x7fff <= 1;
    let unchanged = fp.st[place] == (LEAST, top & 0x8000 | 1);
    if !completed_x87(fp.status, fp.control) || !least || !unchanged {
        return None;
    }
    if downwards {
        const UNDERFLOW: u16 = 0x10;
        let masked = fp.control & UNDERFLOW != 0;
        fp.st[place] = if masked {
            (LEAST - 1, top & 0x8000)
        } else {
            (u64::MAX, top & 0x8000 | 24576)
        };
        fp.status |= UNDERFLOW;
    }
    Some(Quirk::SineOfLeastNormal)
}

/// Whether no exception kept an x87 instruction from its result: neither an invalid operation nor a
/// denormal is pending.
fn completed_x87(status: u16, control: u16) -> bool {
    status & !control & 3 == 0
}

fn suppressed_store(before: &CaseInput, outcome: &mut CaseOutcome) -> Option<Quirk> {
    let size = before.instruction.memory_size().size() as u64;
    let address = before.address()?;
    if !before.completed(outcome) {
        return None;
    }
    before.apply_fault(address, size, before.access(true), outcome);
    Some(Quirk::SuppressedStore)
}

fn compared_to_flags(before: &CaseInput, outcome: &mut CaseOutcome) -> Option<Quirk> {
    let fp = &outcome.regs.fp;
    if !before.completed(outcome) || fp.status & !fp.control & 1 == 0 {
        return None;
    }
    outcome.regs.rflags |= UNORDERED;
    Some(Quirk::ComparedToFlags)
}

fn undefined_operand(before: &CaseInput, outcome: &mut CaseOutcome) -> Option<Quirk> {
    const FETCH: u64 = 0x10;
    let bytes = &before.case.bytes;
    let opcode = bytes.iter().position(|byte| *byte == 0x0f)? as u64 + 2;
    let room = CODE + CODE_SIZE - before.case.regs.rip;
    if outcome.vector == 14 && outcome.error & FETCH != 0 && opcode <= room {
        *outcome = before.faulted((6, 0, 0));
    }
    Some(Quirk::UndefinedOperand)
}

/// The end of the data window.
const END: u64 = WINDOW + WINDOW_SIZE;
