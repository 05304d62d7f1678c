//! Tests that the JIT matches the interpreter on random programs with loops, calls and branches.

use std::ops::Range;

use iced_x86::{Code, CpuidFeature};

use crate::generator::{forms, forms_of_v3, machine};
use crate::harness::TestMachine;
use crate::modes;

fn compare(new: fn() -> TestMachine, forms: &[Code], seeds: Range<u64>) {
    for seed in seeds {
        let what = format!("program {seed}");
        let budgets: &[u64] = match seed % 20 {
            0 => &[1, 3, 7],
            1 => &[2, 5, 13],
            _ => &[],
        };
        let build = || machine(new(), seed, forms);
        modes::check(&what, build, modes::skip_faulting, budgets);
    }
}

#[test]
fn random_programs_do_the_same_compiled() {
    let forms = forms();
    assert!(forms.len() > 300, "{} forms", forms.len());
    compare(
        TestMachine::new,
        &forms,
        0..chaosrun_test_support::cases(40),
    );
}

/// The x86-64-v2 and v3 forms. The few v3 forms that use general registers and flags are weighted
/// more heavily.
fn mixed_forms() -> Vec<Code> {
    use CpuidFeature::{ADX, BMI1, BMI2, SHA};
    let new = forms_of_v3();
    assert!(new.len() > 600, "{} forms", new.len());
    let often = new.iter().flat_map(|form| match form.cpuid_features() {
        [ADX] => vec![*form; 30],
        [BMI1 | BMI2 | SHA] => vec![*form; 5],
        _ => vec![*form],
    });
    often.chain(forms().repeat(2)).collect()
}

#[test]
fn random_programs_of_x86_64_v3_do_the_same_compiled() {
    compare(
        TestMachine::with_avx,
        &mixed_forms(),
        0..chaosrun_test_support::cases(40),
    );
}

#[test]
fn jit_matches_on_hosts_without_v3_or_sha() {
    for level in ["v2", "v3"] {
        let mut again = std::process::Command::new(std::env::current_exe().unwrap());
        again.args(["random_programs_of_x86_64_v3_do", "sha_and_adx_fault"]);
        let output = again.env("CHAOSRUN_HOST_CPU", level).output().unwrap();
        let stdout = String::from_utf8(output.stdout).unwrap();
        assert!(stdout.contains("ok. 2 passed"), "{stdout}");
    }
}

#[test]
#[ignore = "a campaign of two minutes"]
fn many_random_programs_of_x86_64_v3_do_the_same_compiled() {
    compare(TestMachine::with_avx, &mixed_forms(), 40..2000);
}
