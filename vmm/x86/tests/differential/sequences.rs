//! Differential tests of short random programs against the host CPU.
//!
//! Single instructions cannot exercise lazy flags, fused compare-and-branch pairs or block
//! chaining. Each program is executed once by the host and, from the same state, four times by the
//! emulator: single-stepped, interpreted as a whole, compiled as a whole, and in random slices.
//! Everything that the SDM defines must match the host, and the emulated runs must match each other
//! exactly. `DIFF_SEED`, `DIFF_CASES` and `DIFF_CASE` select other programs.

mod forms;
mod generate;
mod program;
mod trace;

use std::fmt::Write as _;
use std::panic::{AssertUnwindSafe, catch_unwind};

use forms::FormCatalog;
use program::SequenceProgram;
use trace::{ProgramTrace, RejectReason};

use crate::emulated::EmulatedCpu;
use crate::native::NativeCpu;
use crate::state::{CaseOutcome, DiffCase};
use crate::values::{self, Gen};
use crate::{DEFAULT_SEED, builder, compare, setting};
use chaosrun_cpu_vendor::{self as vendor, Quirk};

/// The random streams for generating programs and for slicing them.
const STREAMS: [u64; 2] = [8, 9];

/// The number of programs per run. The generator is slow in unoptimized builds.
const PROGRAMS: u64 = if cfg!(debug_assertions) {
    3_000
} else {
    20_000
};

/// The masks of two exceptions in MXCSR (Intel SDM vol. 1, 10.2.3).
const OVERFLOW_MASK: u32 = 1 << 10;
const UNDERFLOW_MASK: u32 = 1 << 11;

/// A budget that covers any program and its final exception.
const WHOLE: u64 = 10_000;

/// The maximum number of repairs to a program that reads undefined flags.
const REPAIRS: usize = 24;

/// The host CPU, the emulated CPU and the instruction forms for generating programs.
struct SequenceTester {
    native: NativeCpu,
    emulated: EmulatedCpu,
    background: Vec<u8>,
    forms: [FormCatalog; 2],
    /// Whether the CPU model is x86-64-v3.
    v3: bool,
    /// The number of instructions removed from programs because of host quirks.
    left_out: u64,
}

/// The result of checking one program.
struct ProgramResult {
    trace: ProgramTrace,
    differences: Vec<String>,
}

impl SequenceTester {
    fn new(v3: bool) -> Self {
        Self {
            native: NativeCpu::acquire(),
            emulated: machine(v3),
            background: values::background(),
            forms: [FormCatalog::new(32, v3), FormCatalog::new(64, v3)],
            v3,
            left_out: 0,
        }
    }

    /// Generates program `index`, ensuring that it reads no undefined flags.
    fn program(&mut self, seed: u64, index: u64) -> Result<SequenceProgram, RejectReason> {
        let mut random = Gen::new(seed, STREAMS[0], index);
        let bits = if random.chance(80) { 64 } else { 32 };
        let forms = &self.forms[usize::from(bits == 64)];
        let mut program = generate::generate(&mut random, forms, bits);
        if self.v3 {
            // The x86-64-v3 instructions model these exceptions only when they are masked.
            program.regs.fp.mxcsr |= OVERFLOW_MASK | UNDERFLOW_MASK;
        }
        for _ in 0..REPAIRS {
            let Some((case, addresses)) = program.assemble() else {
                return Err(RejectReason::TooLong);
            };
            self.emulated.load(&case);
            let result = trace::follow(&mut self.emulated, &case, &self.background);
            self.emulated.unload(&case);
            let place = |at| {
                addresses
                    .iter()
                    .position(|address| *address == at)
                    .expect("programs execute their own instructions")
            };
            let position = match result {
                Ok(_) => return Ok(program),
                Err(RejectReason::ReadsUndefined(at)) => place(at),
                Err(RejectReason::HostQuirk(at)) => {
                    self.left_out += 1;
                    program = program.without(place(at));
                    continue;
                }
                Err(reject) => return Err(reject),
            };
            let definer = generate::SequenceGenerator::definer(&mut random, forms, &program);
            program.insert(position, definer);
        }
        Err(RejectReason::TooLong)
    }

    /// Runs a program natively and in all emulated modes, and compares the outcomes.
    fn check(
        &mut self,
        program: &SequenceProgram,
        mut cuts: Gen,
    ) -> Result<ProgramResult, RejectReason> {
        let (case, _) = program.assemble().ok_or(RejectReason::TooLong)?;
        let emulated = &mut self.emulated;
        let background = &self.background;
        emulated.load(&case);
        let trace = trace::follow(emulated, &case, background);
        let single = emulated.fingerprint();
        emulated.compile_after(0);
        emulated.load(&case);
        let interpreted = emulated.execute(&case, background, |_| Some(WHOLE));
        let interpreted_print = emulated.fingerprint();
        emulated.compile_after(1);
        emulated.load(&case);
        let whole = emulated.execute(&case, background, |_| Some(WHOLE));
        let print = emulated.fingerprint();
        // Half of the programs reuse the blocks decoded in the previous run.
        if cuts.chance(50) {
            emulated.load(&case);
        }
        let pieces = emulated.execute(&case, background, |_| Some(1 + cuts.below(5)));
        let pieces_print = emulated.fingerprint();
        emulated.unload(&case);
        let trace = trace?;
        let mut differences = Vec::new();
        compare_runs(
            "single steps",
            &Ok(trace.outcome.clone()),
            &whole,
            &mut differences,
        );
        compare_runs("interpreted", &interpreted, &whole, &mut differences);
        compare_runs("pieces", &pieces, &whole, &mut differences);
        for (name, other) in [
            ("single steps", single),
            ("interpreted", interpreted_print),
            ("pieces", pieces_print),
        ] {
            if differences.is_empty() && other != print {
                differences.push(format!("{name}: the rest of the CPU's state differs"));
            }
        }
        if let Ok(whole) = whole {
            match self.native.run(&case, background) {
                Ok(native) => {
                    let undefined = trace.undefined;
                    let found = compare::compare_sequence(&case, &native, &whole, undefined);
                    differences.extend(found.into_iter().map(|difference| difference.detail));
                }
                Err(hang) => differences.push(hang.to_string()),
            }
        }
        Ok(ProgramResult { trace, differences })
    }

    /// Like `check`, but reports a panic of the emulator as a difference.
    fn check_catching_panics(
        &mut self,
        program: &SequenceProgram,
        cuts: Gen,
    ) -> Result<Vec<String>, RejectReason> {
        match catch_unwind(AssertUnwindSafe(|| self.check(program, cuts))) {
            Ok(checked) => checked.map(|checked| checked.differences),
            Err(_) => {
                self.emulated = machine(self.v3);
                Ok(vec!["the emulated CPU panicked".to_owned()])
            }
        }
    }

    /// Removes instructions from a failing program as long as it still fails.
    fn shrink(
        &mut self,
        mut program: SequenceProgram,
        seed: u64,
        index: u64,
    ) -> (SequenceProgram, Vec<String>) {
        let cuts = || Gen::new(seed, STREAMS[1], index);
        let mut differences = self
            .check_catching_panics(&program, cuts())
            .expect("this program has been checked before");
        let mut position = program.items.len();
        while position > 0 {
            position -= 1;
            let shorter = program.without(position);
            if let Ok(found) = self.check_catching_panics(&shorter, cuts())
                && !found.is_empty()
            {
                (program, differences) = (shorter, found);
                // An instruction that was needed before may be removable now.
                position = program.items.len();
            }
        }
        (program, differences)
    }
}

fn machine(v3: bool) -> EmulatedCpu {
    if v3 {
        EmulatedCpu::v3()
    } else {
        EmulatedCpu::new()
    }
}

fn compare_runs(
    name: &str,
    other: &Result<CaseOutcome, String>,
    whole: &Result<CaseOutcome, String>,
    differences: &mut Vec<String>,
) {
    match (other, whole) {
        (Ok(other), Ok(whole)) if other == whole => {}
        (Ok(other), Ok(whole)) => {
            let what = if other.window == whole.window {
                format!("{:x?} instead of {:x?}", other.regs, whole.regs)
            } else {
                "memory".to_owned()
            };
            differences.push(format!("{name} differ from the whole: {what}"));
        }
        _ => differences.push(format!(
            "{name} ended with {:?}, the whole with {:?}",
            other.as_ref().err(),
            whole.as_ref().err()
        )),
    }
}

fn describe(program: &SequenceProgram, differences: &[String], seed: u64, index: u64) -> String {
    let (case, addresses) = program.assemble().expect("it was checked");
    let DiffCase {
        bits, bytes, regs, ..
    } = &case;
    let hex: Vec<String> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    let mut text = format!("{bits}-bit program [{}]\n", hex.join(" "));
    for address in addresses {
        let instruction = builder::decode(&bytes[(address - regs.rip) as usize..], address, *bits);
        _ = writeln!(text, "    {address:#x}: {instruction}");
    }
    for line in differences {
        _ = writeln!(text, "  - {line}");
    }
    _ = writeln!(text, "  gpr {:x?} rflags {:#x}", regs.gpr, regs.rflags);
    _ = writeln!(
        text,
        "  fs {:#x} gs {:#x} mxcsr {:#x}",
        regs.fs_base, regs.gs_base, regs.fp.mxcsr
    );
    _ = writeln!(text, "  xmm {:x?}", regs.fp.xmm);
    _ = write!(text, "  repeat: DIFF_SEED={seed} DIFF_CASE={index}");
    text
}

/// Failures that are shrunk and reported; the others are only counted.
const REPORTED: usize = 10;

#[test]
fn random_programs_agree_with_the_processor_however_they_are_cut() {
    vendor::announce();
    check_programs(false);
}

#[test]
fn random_programs_of_x86_64_v3_agree_with_the_processor() {
    if crate::has_v3() {
        check_programs(true);
    }
}

fn check_programs(v3: bool) {
    let seed = setting("DIFF_SEED").unwrap_or(DEFAULT_SEED);
    let count = setting("DIFF_CASES").unwrap_or(chaosrun_test_support::cases(PROGRAMS));
    let range = setting("DIFF_CASE").map_or(0..count, |case| case..case + 1);
    let mut bench = SequenceTester::new(v3);
    let mut reports = Vec::new();
    let (mut programs, mut steps, mut faults, mut rejected) = (0_u64, 0, 0_u64, 0_u64);
    let mut failed = 0;
    for index in range {
        let Ok(program) = bench.program(seed, index) else {
            rejected += 1;
            continue;
        };
        programs += 1;
        let cuts = || Gen::new(seed, STREAMS[1], index);
        let checked = catch_unwind(AssertUnwindSafe(|| bench.check(&program, cuts())));
        if let Ok(Ok(checked)) = &checked {
            steps += checked.trace.steps;
            faults += u64::from(checked.trace.outcome.vector != 3);
            if checked.differences.is_empty() {
                continue;
            }
        }
        failed += 1;
        if reports.len() == REPORTED {
            continue;
        }
        let (program, differences) = bench.shrink(program, seed, index);
        reports.push(describe(&program, &differences, seed, index));
    }
    println!(
        "{programs} programs, {steps} instructions, {faults} ended by a fault; {rejected} attempts dropped; \
         {} instructions left out that would split a lock or meet one of these: {}; {}; {}",
        bench.left_out,
        Quirk::DotProduct.reason(),
        Quirk::HalvesNotStored.reason(),
        Quirk::MisalignedSha.reason(),
    );
    assert!(rejected * 10 <= programs, "the generator fails too often");
    assert!(
        failed == 0,
        "{failed} programs differ\n{}",
        reports.join("\n")
    );
}

#[test]
fn undefined_flags_last_until_they_are_written() {
    let after = |bytes: &[u8], rcx, before| {
        trace::undefined_after(&builder::decode(bytes, 0, 64), rcx, before)
    };
    const AF: u64 = 1 << 4;
    const OF: u64 = 1 << 11;
    assert_eq!(after(&[0x21, 0xc8], 0, 0), AF, "AND");
    assert_eq!(after(&[0xff, 0xc0], 0, AF | 1), 1, "INC leaves CF alone");
    assert_eq!(after(&[0x39, 0xc8], 0, 0x8d5), 0, "CMP");
    assert_eq!(after(&[0xd3, 0xe0], 0, 0x8d5), 0x8d5, "SHL by zero");
    assert_eq!(after(&[0xd3, 0xe0], 5, 0), AF | OF, "SHL by five");
    assert_eq!(after(&[0xd1, 0xc0], 0, 0x8d5), 0xd4, "ROL by one");
}
