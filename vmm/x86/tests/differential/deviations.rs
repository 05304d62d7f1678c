//! The corner cases in which the emulator does not follow Intel's CPUs, as seen on signature 0x50654, or the
//! first generation of AMD's Zen. On other AMD hosts, these cases are compared in full.

use chaosrun_cpu_vendor::{Vendor, host};
use iced_x86::{Code, Instruction, Mnemonic as M, Register};

use crate::builder::{self, RAX, RDI};
use crate::compare::compare;
use crate::host_limits;
use crate::layout::WINDOW;
use crate::state::{CaseOutcome, DiffCase};

const STEP: u8 = 1;
const BREAKPOINT: u8 = 3;
const SS: u8 = 12;
const GP: u8 = 13;
const PF: u8 = 14;
const AC: u8 = 17;

/// The known deviation that explains why two outcomes differ, if any.
pub fn explain(
    case: &DiffCase,
    native: &CaseOutcome,
    emulated: &CaseOutcome,
) -> Option<&'static str> {
    let instruction = builder::decode(&case.native_bytes(), case.regs.rip, case.bits);
    if host() != Vendor::Intel {
        return explain_on_first_zen(case, &instruction, native, emulated);
    }
    let address = builder::memory_address(case, &instruction).unwrap_or(0);
    let is_misaligned = |to| !address.is_multiple_of(to);
    let checks_alignment = case.regs.rflags & builder::ALIGNMENT_CHECK != 0;
    let ends_normally = |outcome: &CaseOutcome| matches!(outcome.vector, STEP | BREAKPOINT);
    let is_xsave = matches!(
        instruction.mnemonic(),
        M::Xsave | M::Xsave64 | M::Xsaveopt | M::Xsaveopt64
    );
    let (applies, reason) = match (instruction.mnemonic(), native.vector, emulated.vector) {
        (_, _, AC) => (
            checks_alignment
                && instruction.memory_size().size() == 16
                && is_misaligned(16)
                && ends_normally(native),
            "only the emulator raises #AC for a misaligned vector",
        ),
        (M::Maskmovq, AC, _) => (
            ends_normally(emulated),
            "only the host raises #AC for MASKMOVQ",
        ),
        (M::Maskmovq, GP, _) => (
            ends_normally(emulated)
                && !builder::is_canonical(case.regs.gpr[RDI])
                && native.window == emulated.window,
            "only the host checks the address of a MASKMOVQ that stores nothing",
        ),
        (M::Pop, PF, GP) => (
            instruction.memory_segment() == Register::CS && case.bits == 32,
            "the host's POP reads the stack before it checks that CS is not writable",
        ),
        (_, SS, GP) => (
            is_xsave && is_misaligned(64)
                || instruction.memory_size().size() == 512 && is_misaligned(16),
            "the host checks that a save area is canonical before it checks its alignment",
        ),
        (_, STEP | BREAKPOINT, PF) => (
            is_xsave && case.regs.gpr[RAX] & 7 == 0 && emulated.cr2.wrapping_sub(address) < 512,
            "only the emulator accesses the legacy region in an XSAVE of no component",
        ),
        (_, PF, PF) => (
            differs_by_partial_store(&instruction, address, native, emulated),
            "the host stores eight of ten bytes before a page fault",
        ),
        (M::Fpatan, ..) => (
            differs_by_underflow(native, emulated),
            "an arctangent at the least normal number underflows only in the emulator",
        ),
        _ => return None,
    };
    applies.then_some(reason)
}

fn explain_on_first_zen(
    case: &DiffCase,
    instruction: &Instruction,
    native: &CaseOutcome,
    emulated: &CaseOutcome,
) -> Option<&'static str> {
    // Linux marks the processors on which a null selector may leave the base.
    if !host_limits::has_cpu_flag("null_seg") {
        return None;
    }
    let mut expected = emulated.clone();
    let reason = if instruction.code() == Code::VEX_Vmovddup_ymm_ymmm256 {
        if native.cr2.wrapping_sub(emulated.cr2) <= 8 {
            expected.cr2 = native.cr2;
        }
        "the host's VMOVDDUP reads only the elements that it duplicates"
    } else {
        let is_null = |selector: u16| selector < 4;
        if is_null(emulated.regs.selectors.fs) {
            expected.regs.fs_base = case.regs.fs_base;
        }
        if is_null(emulated.regs.selectors.gs) {
            expected.regs.gs_base = case.regs.gs_base;
        }
        "the host keeps a segment's base when it loads a null selector"
    };
    compare(case, native, &expected)
        .is_empty()
        .then_some(reason)
}

fn differs_by_partial_store(
    instruction: &Instruction,
    address: u64,
    native: &CaseOutcome,
    emulated: &CaseOutcome,
) -> bool {
    let mut bytes = (WINDOW..).zip(native.window.iter().zip(&emulated.window));
    matches!(instruction.code(), Code::Fstp_m80fp | Code::Fbstp_m80bcd)
        && (native.error, native.cr2) == (emulated.error, emulated.cr2)
        && native.regs.fp.st == emulated.regs.fp.st
        && bytes.all(|(at, (one, other))| one == other || at.wrapping_sub(address) < 8)
}

fn differs_by_underflow(native: &CaseOutcome, emulated: &CaseOutcome) -> bool {
    const UNDERFLOW: u16 = 0x10;
    let (native, emulated) = (&native.regs.fp, &emulated.regs.fp);
    let (mantissa, top) = native.st[0];
    (mantissa, top & 0x7fff) == (1 << 63, 1)
        && emulated.st[0] == (mantissa - 1, top & 0x8000)
        && emulated.status == native.status | UNDERFLOW
}
