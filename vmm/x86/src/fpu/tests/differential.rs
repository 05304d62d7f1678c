//! Differential tests of x87 instructions against the host's FPU, from random states. They compare
//! registers, tags, control and status word, RFLAGS, AX and memory. Last-instruction pointers
//! differ between vendors and are not compared. The transcendental instructions have separate
//! tests.

use super::host::{AX, HostX87, X87Input, X87Output};
use super::operands::X87Rng;
use super::{decode, encodings};
use crate::fpu::{EnvFormat, FpuEffect, FpuMemOperand, FpuOp, execute, restore, save};
use crate::state::{F80, X87};
use chaosrun_cpu_vendor::{self as vendor, Quirk, QuirkCounts, Vendor};
use iced_x86::Code;

pub(super) const WIDE: EnvFormat = EnvFormat {
    wide: true,
    real: false,
};
const ARITHMETIC_FLAGS: u64 = 0x8d5;
const POINTERS: std::ops::Range<usize> = 12..28;

pub(super) fn is_transcendental(code: Code) -> bool {
    use Code::{F2xm1, Fcos, Fpatan, Fptan, Fsin, Fsincos, Fyl2x, Fyl2xp1};
    matches!(
        code,
        F2xm1 | Fyl2x | Fptan | Fpatan | Fyl2xp1 | Fsincos | Fsin | Fcos
    )
}

pub(super) fn image(fpu: &X87) -> [u8; 108] {
    let mut bytes = [0; 108];
    save(&mut fpu.clone(), WIDE, &mut bytes);
    bytes
}

/// Runs `input` on the emulated FPU.
pub(super) fn interpret(op: &FpuOp, input: &X87Input) -> X87Output {
    let mut fpu = X87::default();
    restore(&mut fpu, WIDE, &input.state);
    let mut mem = FpuMemOperand {
        bytes: input.memory,
        address: 0,
    };
    let effect = execute(&mut fpu, op, &mut mem, input.rflags, 0);
    let mut output = X87Output {
        state: image(&fpu),
        memory: input.memory,
        rflags: input.rflags,
        ax: AX,
    };
    match effect {
        FpuEffect::None => {}
        FpuEffect::StoreMem(len) => {
            let len = usize::from(len);
            output.memory[..len].copy_from_slice(&mem.bytes[..len]);
        }
        FpuEffect::SetAx(value) => output.ax = value,
        FpuEffect::SetFlags { mask, value } => output.rflags = output.rflags & !mask | value,
    }
    output
}

pub(super) fn comparable(mut output: X87Output) -> ([u8; 108], [u8; 16], u64, u16) {
    output.state[POINTERS].fill(0);
    (
        output.state,
        output.memory,
        output.rflags & ARITHMETIC_FLAGS,
        output.ax,
    )
}

/// Formats a state image for failure messages.
pub(super) fn show(state: &[u8; 108]) -> String {
    let word = |at: usize| u16::from_le_bytes([state[at], state[at + 1]]);
    let mut text = format!("cw {:04x} sw {:04x} tw {:04x}", word(0), word(4), word(8));
    for i in 0..8 {
        let at = 28 + 10 * i;
        let mantissa = u64::from_le_bytes(std::array::from_fn(|k| state[at + k]));
        text += &format!("\n  st{i} {:04x}:{mantissa:016x}", word(at + 8));
    }
    text
}

/// Adjusts `ours` to the known behavior of the host's vendor where that differs from Intel's.
/// Returns the quirk that applied.
fn apply_quirk(code: Code, input: &X87Input, ours: &mut X87Output) -> Option<Quirk> {
    use Code::{Fcomi_st0_sti, Fcomip_st0_sti, Fscale, Fucomi_st0_sti, Fucomip_st0_sti};
    if vendor::host() == Vendor::Intel {
        return None;
    }
    let word = |at: usize, state: &[u8; 108]| u16::from_le_bytes([state[at], state[at + 1]]);
    let control = word(0, &input.state);
    match code {
        Fcomi_st0_sti | Fcomip_st0_sti | Fucomi_st0_sti | Fucomip_st0_sti => {
            let unmasked = word(4, &ours.state) & !control & 1 != 0;
            ours.rflags |= if unmasked { 0x45 } else { 0 };
            unmasked.then_some(Quirk::ComparedToFlags)
        }
        Fscale => scale_by_zero(input, ours),
        _ => None,
    }
}

/// FSCALE of a denormal by less than two in magnitude, with underflow unmasked.
fn scale_by_zero(input: &X87Input, ours: &mut X87Output) -> Option<Quirk> {
    const BIAS: u16 = 0x3fff;
    const UNDERFLOW: u16 = 0x10;
    let mut fpu = X87::default();
    restore(&mut fpu, WIDE, &input.state);
    let (top, factor) = (fpu.st(0), fpu.st(1));
    let denormal = top.sign_exponent & 0x7fff == 0 && top.mantissa >> 63 == 0 && top.mantissa != 0;
    let normal_factor = factor.mantissa >> 63 != 0 || factor.mantissa == 0;
    let by_zero = factor.sign_exponent & 0x7fff < BIAS && normal_factor;
    let exceptions = fpu.control & UNDERFLOW == 0 && fpu.control & 2 != 0;
    if fpu.is_empty(0) || fpu.is_empty(1) || !(denormal && by_zero && exceptions) {
        return None;
    }
    let mut after = X87::default();
    restore(&mut after, WIDE, &ours.state);
    let shift = top.mantissa.leading_zeros();
    after.set_st(
        0,
        F80 {
            mantissa: top.mantissa << shift,
            sign_exponent: top.sign_exponent | (1 + 24576 - shift as u16),
        },
    );
    after.load_status(after.status | UNDERFLOW);
    ours.state = image(&after);
    Some(Quirk::ScaledByZero)
}

/// Masks the results of FCOMI and its variants that have not been verified on Intel CPUs: C1 (the
/// SDM says cleared, reports say preserved), and the flags after an unmasked invalid operation.
fn mask_unverified(code: Code, output: &mut X87Output) {
    use Code::{Fcomi_st0_sti, Fcomip_st0_sti, Fucomi_st0_sti, Fucomip_st0_sti};
    let compares = matches!(
        code,
        Fcomi_st0_sti | Fcomip_st0_sti | Fucomi_st0_sti | Fucomip_st0_sti
    );
    if compares && vendor::host() == Vendor::Intel {
        output.state[5] &= !2;
        let pending = output.state[4] & !output.state[0];
        output.rflags &= if pending & 1 != 0 { !0x45 } else { !0 };
    }
}

fn compare(bytes: [u8; 2], rounds: u64, failures: &mut Vec<String>, quirks: &mut QuirkCounts) {
    let (code, op) = decode(&bytes);
    let op = op.expect("filtered");
    let native = HostX87::new(&bytes);
    let mut random = X87Rng(u64::from(bytes[0]) << 8 | u64::from(bytes[1]));
    let mut shown = 0;
    for round in 0..rounds {
        let input = X87Input {
            state: image(&random.state()),
            memory: random.memory(op.mem_size),
            rflags: 0x202 | random.next() & ARITHMETIC_FLAGS,
        };
        let (mut expected, mut actual) = (native.run(&input), interpret(&op, &input));
        mask_unverified(code, &mut expected);
        mask_unverified(code, &mut actual);
        if let Some(quirk) = apply_quirk(code, &input, &mut actual) {
            quirks.record(quirk);
        }
        if comparable(expected) != comparable(actual) {
            shown += 1;
            if shown > 2 {
                continue;
            }
            failures.push(format!(
                "{code:?} ({bytes:02x?}) round {round}, memory {:02x?} flags {:x}\n\
                 from {}\nhost {} memory {:02x?} flags {:x} ax {:x}\nours {} memory \
                 {:02x?} flags {:x} ax {:x}",
                input.memory,
                input.rflags,
                show(&input.state),
                show(&expected.state),
                expected.memory,
                expected.rflags & ARITHMETIC_FLAGS,
                expected.ax,
                show(&actual.state),
                actual.memory,
                actual.rflags & ARITHMETIC_FLAGS,
                actual.ax,
            ));
        }
    }
    if shown > 0 {
        failures.push(format!("=== {code:?} {bytes:02x?}: {shown} of {rounds}"));
    }
}

#[test]
#[ignore = "merge: takes seconds"]
fn every_exact_instruction_agrees_with_the_host() {
    let rounds = std::env::var("CHAOSRUN_X87_ROUNDS")
        .ok()
        .and_then(|v| v.parse().ok())
        .unwrap_or(2_000);
    vendor::announce();
    let mut failures = Vec::new();
    let mut quirks = QuirkCounts::default();
    let mut count = 0;
    for bytes in encodings().filter(|bytes| !is_transcendental(decode(bytes).0)) {
        compare(bytes, rounds, &mut failures, &mut quirks);
        count += 1;
    }
    assert!(count > 400, "only {count} encodings");
    println!(
        "expected differences between the host CPU and Intel's:\n{}",
        quirks.text()
    );
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
