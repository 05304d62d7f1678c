//! Schedule search on uninstrumented C and Go programs: it finds their data race, and finds nothing
//! once they use a lock.

use std::fs;
use std::path::Path;

use chaosrun_test_support::ScratchDir;

use super::programs;
use crate::program::{self, output_text};

const PASSED: Option<i32> = Some(0);
const PROPERTY_FAILED: Option<i32> = Some(1);

/// Searches a bank program that reports missing money. Returns the exit code and the output.
fn search(program: &Path, args: &str, rounds: &str) -> (Option<i32>, String) {
    let dir = program.parent().expect("the path has a parent");
    let program = program.display();
    let scenario = format!(
        r#"scenario "bank" schema=1 {{
    kernel "tiny"
    guest "bank" binary="{program}" {{ {args} }}
    node "n1" {{ guest "bank"; vcpus 2; interleave "random" min=1 max=2000; memory "96MiB"; }}
    ready console="the bank opens"
    properties {{ never "money is missing" console="money is missing"; }}
    run duration="1s"
    explore mode="schedule" branches=8 checkpoint-every="100ms" minimize=#false
}}"#
    );
    let file = dir.join("bank.kdl");
    fs::write(&file, scenario).unwrap();
    let mut command = program::command();
    command
        .arg("explore")
        .arg(file)
        .args(["--rounds", rounds, "--out"]);
    let output = command.arg(dir.join("out")).output().unwrap();
    (output.status.code(), output_text(&output))
}

fn assert_race_found(program: &Path) {
    let (code, text) = search(program, "", "200");
    assert_eq!(code, PROPERTY_FAILED, "{text}");
    let (code, text) = search(program, "args \"locked\";", "3");
    assert_eq!(code, PASSED, "{text}");
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn a_race_of_a_few_instructions_in_c_is_found() {
    let scratch = ScratchDir::under(env!("CARGO_TARGET_TMPDIR"));
    assert_race_found(&programs::c_program(scratch.path(), "bank"));
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn a_race_of_goroutines_is_found() {
    let scratch = ScratchDir::under(env!("CARGO_TARGET_TMPDIR"));
    assert_race_found(&programs::go_program(scratch.path(), "bank"));
}
