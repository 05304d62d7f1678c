//! Single-steps a program on the emulated CPU to find its path and the flags that are undefined at
//! each point.

use chaosrun_x86::CpuState;
use iced_x86::{Instruction, Mnemonic as M, OpKind, Register, RflagsBits};

use crate::builder::{self, RCX};
use crate::emulated::EmulatedCpu;
use crate::state::{CaseOutcome, DiffCase};
use crate::{host_limits, quirks};
use chaosrun_cpu_vendor::{Vendor, host};

const CF: u64 = 1;
const PF: u64 = 1 << 2;
const AF: u64 = 1 << 4;
const ZF: u64 = 1 << 6;
const SF: u64 = 1 << 7;
const OF: u64 = 1 << 11;
const ALL: u64 = CF | PF | AF | ZF | SF | OF;

/// More instructions than any terminating program executes.
const MAX_STEPS: u64 = 500;

/// The result of stepping through a program.
#[derive(Debug, Clone)]
pub struct ProgramTrace {
    /// How it ended.
    pub outcome: CaseOutcome,
    /// The flags that the last writers left undefined.
    pub undefined: u64,
    /// How many instructions were executed.
    pub steps: u64,
}

/// Why a program can't be compared.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RejectReason {
    /// The instruction at this address reads an undefined flag.
    ReadsUndefined(u64),
    /// The program leaves its code or runs too long.
    Escapes(u64),
    /// The program does not fit into the code area.
    TooLong,
    /// The emulated CPU didn't end in an exception, for this reason.
    Broken(String),
    /// The host's CPU or kernel differs from the model for the instruction at this address. The
    /// single-instruction test covers the difference.
    HostQuirk(u64),
}

/// Follows the program of `case`, which has been loaded.
pub fn follow(
    emulated: &mut EmulatedCpu,
    case: &DiffCase,
    background: &[u8],
) -> Result<ProgramTrace, RejectReason> {
    let mut undefined = 0;
    // The flags that are undefined once the current instruction retires, which it does not if it
    // faults.
    let mut next = 0;
    let mut steps = 0;
    let mut reject = None;
    let result = emulated.execute_with_window(case, background, |state, window| {
        let at = state.rip.wrapping_sub(case.regs.rip) as usize;
        if at > case.bytes.len() {
            // The following instructions belong to an exception handler.
            if state.rip < 1 << 63 {
                reject = Some(RejectReason::Escapes(state.rip));
                return None;
            }
            return Some(1);
        }
        undefined = next;
        if at == case.bytes.len() {
            return Some(1);
        }
        let instruction = builder::decode(&case.bytes[at..], state.rip, case.bits);
        if bits(instruction.rflags_read()) & undefined != 0 {
            reject = Some(RejectReason::ReadsUndefined(state.rip));
            return None;
        }
        if has_host_quirk(&instruction, state, window) {
            reject = Some(RejectReason::HostQuirk(state.rip));
            return None;
        }
        steps += 1;
        if steps > MAX_STEPS {
            reject = Some(RejectReason::Escapes(state.rip));
            return None;
        }
        next = undefined_after(&instruction, state.gpr[RCX], undefined);
        Some(1)
    });
    match (reject, result) {
        (Some(reject), _) => Err(reject),
        (None, Err(why)) => Err(RejectReason::Broken(why)),
        (None, Ok(outcome)) => Ok(ProgramTrace {
            // A single-step trap follows the instruction.
            undefined: if outcome.vector == 1 { next } else { undefined },
            outcome,
            steps,
        }),
    }
}

/// Whether an instruction cannot be part of a program on this host.
fn has_host_quirk(
    instruction: &Instruction,
    state: &CpuState,
    window: &dyn Fn(u64) -> [u64; 2],
) -> bool {
    let address = (0..instruction.op_count())
        .find(|i| instruction.op_kind(*i) == OpKind::Memory)
        .and_then(|i| {
            instruction.virtual_address(i, 0, |register, _, _| match register {
                Register::FS => Some(state.segments[4].base),
                Register::GS => Some(state.segments[5].base),
                _ if register.is_segment_register() => Some(0),
                _ => Some(
                    state.gpr[register.full_register().number()]
                        & (u64::MAX >> (64 - 8 * register.size())),
                ),
            })
        });
    if let Some(address) = address
        && (host_limits::splits_lock(instruction, address)
            || host_limits::takes_misaligned_digest(instruction, address))
    {
        return true;
    }
    if instruction.mnemonic() == M::Vcvtps2ph {
        // If the store faults, that is `Quirk::HalvesNotStored`.
        return address.is_some() && host() != Vendor::Intel;
    }
    if !matches!(instruction.mnemonic(), M::Dpps | M::Dppd) {
        return false;
    }
    let dst = state.xmm[instruction.op0_register().number()];
    let src = match (instruction.op1_kind(), address) {
        (OpKind::Register, _) => state.xmm[instruction.op1_register().number()],
        (_, Some(address)) => window(address),
        (_, None) => return false,
    };
    quirks::sum_differs(instruction, dst, src, state.mxcsr)
}

/// The flags that are undefined after an instruction, given those undefined `before` it.
pub fn undefined_after(instruction: &Instruction, rcx: u64, before: u64) -> u64 {
    if let Some((count, size)) = shift(instruction, rcx) {
        let overflow = if count > 1 { OF } else { 0 };
        let rotates = matches!(instruction.mnemonic(), M::Rol | M::Ror | M::Rcl | M::Rcr);
        if count == 0 {
            return before;
        }
        if matches!(instruction.mnemonic(), M::Rcl | M::Rcr) && count % (size + 1) == 0 {
            // A full rotation leaves the carry flag unchanged.
            return before | overflow;
        }
        if rotates {
            return before & !(CF | OF) | overflow;
        }
        return match instruction.mnemonic() {
            M::Shld | M::Shrd if count > size => ALL,
            M::Shl | M::Sal | M::Shr if count >= size => AF | CF | overflow,
            _ => AF | overflow,
        };
    }
    before & !bits(instruction.rflags_modified()) | bits(instruction.rflags_undefined())
}

/// The masked count and the operand's bits if the instruction is a shift or a rotation.
fn shift(instruction: &Instruction, rcx: u64) -> Option<(u64, u64)> {
    let shifts = matches!(
        instruction.mnemonic(),
        M::Rol | M::Ror | M::Rcl | M::Rcr | M::Shl | M::Sal | M::Shr | M::Sar | M::Shld | M::Shrd
    );
    if !shifts {
        return None;
    }
    let count = match instruction.op_kind(instruction.op_count() - 1) {
        OpKind::Immediate8 => u64::from(instruction.immediate8()),
        _ => rcx,
    };
    let size = 8 * match instruction.op0_kind() {
        OpKind::Register => instruction.op0_register().size() as u64,
        _ => instruction.memory_size().size() as u64,
    };
    Some((count & if size == 64 { 63 } else { 31 }, size))
}

/// The arithmetic flags of a set in iced-x86's encoding, in that of RFLAGS.
fn bits(set: u32) -> u64 {
    [
        (RflagsBits::CF, CF),
        (RflagsBits::PF, PF),
        (RflagsBits::AF, AF),
        (RflagsBits::ZF, ZF),
        (RflagsBits::SF, SF),
        (RflagsBits::OF, OF),
    ]
    .into_iter()
    .filter(|(bit, _)| set & bit != 0)
    .fold(0, |bits, (_, flag)| bits | flag)
}
