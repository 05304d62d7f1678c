//! Random programs with loops, calls and branches of all kinds: compiled or not, they do the same.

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
    compare(TestMachine::new, &forms, 0..40);
}

/// The old forms and the new ones. Of these the few that go by general registers and flags count many times.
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
    compare(TestMachine::with_avx, &mixed_forms(), 0..40);
}

#[test]
fn they_do_so_on_hosts_without_it_or_without_sha() {
    for level in ["v2", "v3"] {
        let mut again = std::process::Command::new(std::env::current_exe().unwrap());
        again.args(["random_programs_of_x86_64_v3_do", "sha_and_adx_fault"]);
        let output = again.env("CHAOSRUN_HOST_CPU", level).output().unwrap();
        let said = String::from_utf8(output.stdout).unwrap();
        assert!(said.contains("ok. 2 passed"), "{said}");
    }
}

#[test]
#[ignore = "a campaign of two minutes"]
fn many_random_programs_of_x86_64_v3_do_the_same_compiled() {
    compare(TestMachine::with_avx, &mixed_forms(), 40..2000);
}
