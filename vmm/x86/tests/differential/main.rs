//! Differential tests of every implemented instruction form against the host CPU.
//!
//! Each case is one instruction with random operands, registers and memory. It is executed natively
//! in this process and by the emulated CPU, and everything that the SDM defines must be equal:
//! registers, flags, memory and the final exception. Environment variables select other cases:
//! `DIFF_FORM` (an iced-x86 code), `DIFF_CASES` (the number per form), `DIFF_SEED`, `DIFF_CASE` (a
//! single case), `DIFF_LENIENT` (no single-stepping, no comparison of RF) and `DIFF_REPORT` (a file
//! for the full report).

mod builder;
mod compare;
mod deviations;
mod emulated;
mod exclusions;
mod fixups;
mod forms;
mod host_limits;
mod layout;
mod native;
mod operands;
mod quirks;
mod recorded;
mod report;
mod sequences;
mod state;
mod values;

use std::collections::BTreeMap;
use std::hash::Hasher;
use std::panic::{AssertUnwindSafe, catch_unwind};

use std::time::Duration;

use chaosrun_test_support::{HostFeature, not_checked};
use iced_x86::Code;

use chaosrun_cpu_vendor::{self as vendor, QuirkCounts};
use emulated::EmulatedCpu;
use exclusions::FormPolicy;
use native::NativeCpu;
use report::DiffReport;
use state::{CaseOutcome, DiffCase};

/// The seed if `DIFF_SEED` is not set.
const DEFAULT_SEED: u64 = 1;

fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|value| {
        value
            .parse()
            .unwrap_or_else(|_| panic!("{name} is not a number"))
    })
}

/// Whether the CPU implements an encoding of the form, of the few that are tried.
fn is_implemented(form: Code) -> bool {
    (0..8)
        .filter_map(|index| builder::generate(form, DEFAULT_SEED, index))
        .any(|case| {
            let instruction = builder::decode(&case.bytes, case.regs.rip, case.bits);
            chaosrun_x86::is_implemented(&instruction, &case.bytes, case.bits as u8)
        })
}

fn implemented() -> Vec<Code> {
    Code::values()
        .filter(|code| is_implemented(*code))
        .collect()
}

/// Both sides of the comparison.
struct CpuPair {
    native: NativeCpu,
    emulated: EmulatedCpu,
    background: Vec<u8>,
    /// The host's expected differences from Intel.
    quirks_seen: QuirkCounts,
    /// The number of comparisons that were left out, by reason.
    obstacles: BTreeMap<&'static str, u64>,
}

impl CpuPair {
    fn new() -> Self {
        Self {
            native: NativeCpu::acquire(),
            emulated: EmulatedCpu::new(),
            background: values::background(),
            quirks_seen: QuirkCounts::default(),
            obstacles: BTreeMap::new(),
        }
    }

    /// Runs a case interpreted and then compiled. Returns the kinds of the differences and their
    /// description; both are empty if there are none.
    fn differences(&mut self, case: &DiffCase, absent: bool) -> (Vec<String>, String) {
        if !absent && let Some(why) = host_limits::skip_reason(case, &self.background) {
            *self.obstacles.entry(why).or_default() += 1;
            return (vec![], String::new());
        }
        let mut native = None;
        for compiled in [false, true] {
            self.emulated.compile_after(compiled.into());
            let (kinds, details) = self.differences_once(case, absent, &mut native);
            if !kinds.is_empty() {
                let how = if compiled { "compiled" } else { "interpreted" };
                return (kinds, format!("{how}:\n{details}"));
            }
        }
        (vec![], String::new())
    }

    /// Like `differences`, with the emulated CPU's current JIT setting. `native` caches the host's
    /// outcome.
    fn differences_once(
        &mut self,
        case: &DiffCase,
        absent: bool,
        native: &mut Option<CaseOutcome>,
    ) -> (Vec<String>, String) {
        let run = catch_unwind(AssertUnwindSafe(|| {
            self.emulated.run(case, &self.background)
        }));
        let emulated = match run {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(why)) => return (vec![first_words(&why)], why),
            Err(_) => {
                self.emulated = EmulatedCpu::new();
                return (
                    vec!["panic".to_owned()],
                    "the emulated CPU panicked".to_owned(),
                );
            }
        };
        if absent {
            let refused =
                emulated.vector == 6 || emulated.vector == 14 && emulated.error & 0x10 != 0;
            let kinds = if refused {
                vec![]
            } else {
                vec!["not #UD".to_owned()]
            };
            return (kinds, format!("ended with vector {}", emulated.vector));
        }
        if native.is_none() {
            match self.native.run(case, &self.background) {
                Ok(outcome) => *native = Some(outcome),
                Err(hang) => return (vec!["hang".to_owned()], hang.to_string()),
            }
        }
        let native = native.as_ref().expect("it was run just now");
        let (expected, quirk) = quirks::expected(case, &self.background, &emulated);
        if let Some(quirk) = quirk {
            self.quirks_seen.record(quirk);
        }
        let found = compare::compare(case, native, &expected);
        if !found.is_empty()
            && let Some(why) = deviations::explain(case, native, &expected)
        {
            *self.obstacles.entry(why).or_default() += 1;
            return (vec![], String::new());
        }
        let mut kinds: Vec<String> = found
            .iter()
            .map(|difference| difference.kind.clone())
            .collect();
        kinds.dedup();
        let details: Vec<String> = found
            .into_iter()
            .map(|difference| difference.detail)
            .collect();
        (kinds, details.join("\n"))
    }
}

fn first_words(text: &str) -> String {
    text.split([':', ' ']).next().unwrap_or_default().to_owned()
}

/// Runs `cases` cases of every testable form. Returns the report, the forms for which no case could
/// be generated, and notes on the host's quirks.
fn run(
    mut pair: CpuPair,
    forms: &[Code],
    cases: u64,
    plan: fn(Code) -> FormPolicy,
) -> (DiffReport, Vec<Code>, String) {
    let seed = setting("DIFF_SEED").unwrap_or(DEFAULT_SEED);
    let only = std::env::var("DIFF_FORM").ok();
    let cases = setting("DIFF_CASES").unwrap_or(cases);
    let range = setting("DIFF_CASE").map_or(0..cases, |case| case..case + 1);
    let mut report = DiffReport::default();
    let mut impossible = Vec::new();
    for form in forms {
        if only
            .as_ref()
            .is_some_and(|only| *only != format!("{form:?}"))
        {
            continue;
        }
        let plan = plan(*form);
        if matches!(plan, FormPolicy::Excluded(_)) {
            continue;
        }
        let range = if plan == FormPolicy::Absent {
            range.start..range.end.min(range.start + 3)
        } else {
            range.clone()
        };
        for index in range {
            let Some(case) = builder::generate(*form, seed, index) else {
                impossible.push(*form);
                break;
            };
            report.count(*form);
            let (kinds, details) = pair.differences(&case, plan == FormPolicy::Absent);
            if !kinds.is_empty() {
                report.fail(&case, index, seed, &kinds, &details);
            }
            if kinds == ["hang"] {
                // Wait for only one hanging case per form.
                break;
            }
        }
    }
    let mut host_notes = pair.quirks_seen.text();
    for (why, count) in &pair.obstacles {
        host_notes += &format!("    not compared on this host, {count} times: {why}\n");
    }
    (report, impossible, host_notes)
}

fn check(cases: u64) {
    let forms = implemented();
    vendor::announce();
    let (report, impossible, host_notes) = run(CpuPair::new(), &forms, cases, exclusions::policy);
    let excluded: Vec<(Code, &str)> = forms
        .iter()
        .filter_map(|form| match exclusions::policy(*form) {
            FormPolicy::Excluded(why) => Some((*form, why)),
            _ => None,
        })
        .collect();
    let absent = forms
        .iter()
        .filter(|form| exclusions::policy(**form) == FormPolicy::Absent)
        .count();
    let refused = forms
        .iter()
        .filter(|form| exclusions::policy(**form) == FormPolicy::Refusal)
        .count();
    let implemented = forms.len() - absent;
    let tested = implemented - excluded.len() - impossible.len();
    println!(
        "{implemented} forms implemented, {tested} tested in {} cases (of {refused} \
         only that user mode may not), {absent} absent forms raise #UD, {} excluded:",
        report.cases(),
        excluded.len(),
    );
    for (form, why) in &excluded {
        println!("    {form:?}: {why}");
    }
    println!("expected differences between the host CPU and Intel's:\n{host_notes}");
    if let Ok(path) = std::env::var("DIFF_REPORT") {
        std::fs::write(path, report.text()).expect("the report can be written");
    }
    assert!(
        impossible.is_empty(),
        "implemented, but neither tested nor excepted: {impossible:?}"
    );
    assert!(
        report.failed_forms() == 0,
        "{} forms differ\n{}",
        report.failed_forms(),
        report.text()
    );
}

/// Whether the host is x86-64-v3. Prints a notice if not.
fn has_v3() -> bool {
    let model = chaosrun_x86::CpuModel::v3();
    let missing = model.missing();
    if !missing.is_empty() {
        not_checked(
            HostFeature::Cpu,
            &format!("this host lacks {}", missing.join(", ")),
        );
    }
    missing.is_empty()
}

#[test]
fn every_new_form_of_x86_64_v3_agrees_with_the_processor() {
    if !has_v3() {
        return;
    }
    let pair = CpuPair {
        emulated: EmulatedCpu::v3(),
        ..CpuPair::new()
    };
    let (lacked, forms): (Vec<_>, Vec<_>) =
        (forms::v3_forms().into_iter()).partition(|form| forms::host_lacks(*form));
    if !lacked.is_empty() {
        not_checked(HostFeature::Cpu, &format!("this host lacks {lacked:?}"));
    }
    let (report, impossible, host_notes) = run(pair, &forms, 60, |_| FormPolicy::Compare);
    println!(
        "{} forms in {} cases\n{host_notes}",
        forms.len(),
        report.cases()
    );
    assert!(impossible.is_empty(), "not tested: {impossible:?}");
    let failed = report.failed_forms();
    assert!(failed == 0, "{failed} forms differ\n{}", report.text());
}

/// Golden results of the x86-64-v3 forms, recorded on an AMD EPYC of family 25 and a Xeon with
/// signature 0x50654 (SHA and ADX on the EPYC only). Each line has a form's name and a hash of the
/// outcomes of twenty cases. Every host must produce the same.
const V3_GOLDEN: &str = include_str!("../golden/v3.txt");

#[test]
fn new_forms_of_x86_64_v3_are_the_same_on_every_host() {
    let (mut emulated, background) = (EmulatedCpu::v3(), values::background());
    let mut made = String::new();
    for form in forms::v3_forms() {
        let mut hash = twox_hash::XxHash3_64::new();
        for number in 0..20 {
            let case = builder::generate(form, DEFAULT_SEED, number).expect("a case exists");
            let outcome = emulated.run(&case, &background).expect("the case ends");
            // The golden hashes cover the `Debug` text, with `Outcome` as the type's name.
            let text = format!("{outcome:?}").replacen("CaseOutcome", "Outcome", 1);
            hash.write(text.as_bytes());
        }
        made += &format!("{form:?} {:016x}\n", hash.finish());
    }
    if let Ok(path) = std::env::var("DIFF_WRITE") {
        std::fs::write(path, &made).expect("DIFF_WRITE is writable");
    }
    let others = made.lines().zip(V3_GOLDEN.lines());
    let others: Vec<&str> = others.filter(|(a, b)| a != b).map(|(a, _)| a).collect();
    assert!(
        others.is_empty() && made.len() == V3_GOLDEN.len(),
        "{others:#?}"
    );
}

#[test]
#[ignore = "merge: takes seconds"]
fn hosts_without_v3_or_sha_give_the_same_results() {
    for level in ["v2", "v3"] {
        let output = std::process::Command::new(std::env::current_exe().unwrap())
            .arg("new_forms_of_x86_64_v3_are_the_same_on_every_host")
            .env("CHAOSRUN_HOST_CPU", level)
            .env_remove("DIFF_WRITE")
            .output();
        let stdout = String::from_utf8(output.unwrap().stdout).unwrap();
        assert!(stdout.contains("ok. 1 passed"), "{stdout}");
    }
}

#[test]
fn zeros_are_counted_as_by_the_processor() {
    if !has_v3() {
        return;
    }
    let mut emulated = EmulatedCpu::v3();
    // LZCNT and TZCNT of RAX, EAX and AX by RCX, ECX and CX.
    let prefixes: [&[u8]; 3] = [&[0xf3, 0x48], &[0xf3], &[0x66, 0xf3]];
    for (opcode, prefix) in [0xbc, 0xbd]
        .into_iter()
        .flat_map(|op| prefixes.map(|p| (op, p)))
    {
        for value in [
            0,
            1,
            0x8000,
            0x1_0000,
            1 << 31,
            1 << 63,
            u64::MAX,
            0x0ff0_0000_0000_0ff0,
        ] {
            let case = plain_case(
                &[prefix, &[0x0f, opcode, 0xc1]].concat(),
                0x1234_5678_9abc_def0,
                value,
            );
            let native = run_natively(&case);
            for compiled in [0, 1] {
                emulated.compile_after(compiled);
                let found = emulated
                    .run(&case, &values::background())
                    .expect("the case ends");
                assert_eq!(
                    found.regs.gpr[0], native.regs.gpr[0],
                    "{:x?} of {value:#x}",
                    case.bytes
                );
                assert_eq!(
                    found.regs.rflags & 0x41,
                    native.regs.rflags & 0x41,
                    "{value:#x}"
                );
            }
        }
    }
}

/// A case with nothing but an instruction and two registers.
fn plain_case(bytes: &[u8], rax: u64, rcx: u64) -> DiffCase {
    let mut case =
        builder::generate(Code::Nopd, DEFAULT_SEED, 0).expect("a NOP case can be generated");
    case.bytes = bytes.to_vec();
    case.regs.rip = layout::CODE;
    case.regs.rflags = 0x202;
    case.regs.gpr[0] = rax;
    case.regs.gpr[1] = rcx;
    case
}

fn run_natively(case: &DiffCase) -> CaseOutcome {
    let outcome = NativeCpu::acquire().run(case, &values::background());
    outcome.expect("it ends at once")
}

#[test]
fn a_case_that_never_ends_is_ended_by_the_watchdog() {
    let case = plain_case(&[0xeb, 0xfe], 0, 0);
    let mut native = NativeCpu::acquire();
    let hang = native.run_for(&case, &values::background(), Duration::from_millis(20));
    assert_eq!(
        hang.expect_err("it jumps to itself").to_string(),
        "the host CPU did not finish `Nopd` within 20ms"
    );
    // The host CPU is still usable.
    let case = plain_case(&[0x48, 0x01, 0xc8], 1, 1);
    let outcome = native.run(&case, &values::background());
    assert_eq!(outcome.expect("it ends at once").regs.gpr[0], 2);
}

#[test]
fn native_addition_overflows_into_sign_and_overflow_flags() {
    let case = plain_case(&[0x48, 0x01, 0xc8], i64::MAX as u64, 1);
    let outcome = run_natively(&case);
    assert_eq!((outcome.vector, outcome.regs.rip), (3, layout::CODE + 4));
    assert_eq!(outcome.regs.gpr[0], 1 << 63);
    assert_eq!(outcome.regs.rflags & 0x8d5, 0x894);
}

#[test]
fn native_load_beyond_the_window_reports_the_page_fault() {
    let case = plain_case(
        &[0x48, 0x8b, 0x01],
        7,
        layout::WINDOW + layout::WINDOW_SIZE - 4,
    );
    let outcome = run_natively(&case);
    assert_eq!((outcome.vector, outcome.error), (14, 4));
    assert_eq!(outcome.cr2, layout::WINDOW + layout::WINDOW_SIZE);
    assert_eq!((outcome.regs.rip, outcome.regs.gpr[0]), (layout::CODE, 7));
}

#[test]
fn comparison_sees_a_wrong_register_and_a_wrong_byte() {
    let mut pair = CpuPair::new();
    let case = plain_case(&[0x48, 0x89, 0x01], 7, layout::WINDOW + 64);
    let right = pair
        .native
        .run(&case, &pair.background)
        .expect("it ends at once");
    let mut wrong = right.clone();
    wrong.regs.gpr[2] ^= 1;
    wrong.window[64] ^= 1;
    let kinds: Vec<String> = compare::compare(&case, &right, &wrong)
        .into_iter()
        .map(|found| found.kind)
        .collect();
    assert_eq!(kinds, ["gpr", "memory", "memory at"]);
    assert!(compare::compare(&case, &right, &right).is_empty());
}

#[test]
fn an_alignment_fault_is_a_known_deviation_only_for_a_misaligned_vector_under_checks() {
    const MOVUPS: [u8; 3] = [0x0f, 0x10, 0x01];
    const MOV: [u8; 3] = [0x48, 0x8b, 0x01];
    let is_intel = chaosrun_cpu_vendor::host() == chaosrun_cpu_vendor::Vendor::Intel;
    for (bytes, offset, flags, is_known) in [
        (MOVUPS, 1, builder::ALIGNMENT_CHECK, is_intel),
        (MOVUPS, 0, builder::ALIGNMENT_CHECK, false),
        (MOVUPS, 1, 0, false),
        (MOV, 1, builder::ALIGNMENT_CHECK, false),
    ] {
        let mut case = plain_case(&bytes, 0, layout::WINDOW + offset);
        let native = run_natively(&case);
        let mut faulted = native.clone();
        faulted.vector = 17;
        case.regs.rflags |= flags;
        let reason = deviations::explain(&case, &native, &faulted);
        assert_eq!(reason.is_some(), is_known, "{bytes:x?} {offset} {flags}");
    }
}

#[test]
fn every_implemented_form_agrees_with_the_processor() {
    check(60);
}

#[test]
#[ignore = "takes minutes"]
fn every_implemented_form_agrees_with_the_processor_in_many_cases() {
    check(2000);
}

#[test]
fn every_form_of_the_modelled_processor_is_implemented() {
    let missing: Vec<Code> = forms::expected()
        .into_iter()
        .filter(|code| !is_implemented(*code))
        .collect();
    assert!(
        missing.is_empty(),
        "{} forms are not implemented: {missing:?}",
        missing.len()
    );
}
