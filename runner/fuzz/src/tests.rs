//! The seeded run of every target, and tests of the harness itself.

use std::collections::BTreeSet;
use std::hint::black_box;
use std::os::unix::process::ExitStatusExt;
use std::process::Command;

use super::*;

#[test]
fn machine_targets_survive_mutated_seeds() {
    machine::TARGETS.iter().for_each(seeded::run);
}

#[cfg(feature = "files")]
#[test]
#[ignore = "merge: takes seconds"]
fn file_targets_survive_mutated_seeds() {
    files::TARGETS.iter().for_each(seeded::run);
}

#[test]
fn targets_and_binaries_match() {
    let targets = machine::TARGETS.iter();
    #[cfg(feature = "files")]
    let targets = targets.chain(files::TARGETS);
    let targets: BTreeSet<_> = targets.map(|target| target.name).collect();
    let binaries: BTreeSet<_> = include_str!("../Cargo.toml")
        .split("[[bin]]\nname = \"")
        .skip(1)
        .filter(|entry| cfg!(feature = "files") || !entry.contains("\"files\""))
        .filter_map(|entry| entry.split('"').next())
        .collect();
    assert_eq!(targets, binaries);
}

#[test]
#[should_panic(expected = "`planted` failed on b\"\\xff")]
fn the_seeded_run_finds_and_prints_a_failing_input() {
    seeded::run(&FuzzTarget {
        name: "planted",
        run: |input| assert_ne!(input.first(), Some(&0xff)),
        seeds: || vec![b"seed".to_vec()],
        max_len: 8,
        test_runs: 1000,
    });
}

#[test]
fn exceeding_the_heap_limit_aborts() {
    const IS_CHILD: &str = "CHAOSRUN_FUZZ_TEST_CHILD";
    let reserve = |bytes| black_box(Vec::<u8>::with_capacity(bytes));
    let half = allocator::HEAP_LIMIT / 2;
    if env::var_os(IS_CHILD).is_some() {
        drop(reserve(half));
        drop((reserve(half), reserve(half + 1)));
        return;
    }
    let child = Command::new(env::current_exe().unwrap())
        .arg("exceeding_the_heap_limit_aborts")
        .env(IS_CHILD, "1")
        .output()
        .unwrap();
    let message = String::from_utf8_lossy(&child.stderr);
    let expected = format!("unbounded allocation: {} bytes", half + 1);
    assert!(message.contains(&expected), "{message}");
    assert!(child.status.signal().is_some());
}
